//! Callers: random starts, stops, calls and casts from random nodes.

use process_hub_core::config::Distribution;

use super::getters::Getters;
use super::metadata::Editors;
use super::{ClientPlan, Plan};
use crate::base::HostId;
use crate::base::random::{Purpose, Random, Stream};
use crate::world::World;
use crate::world::act::{Act, Declared, Operation, Restarts};
use crate::world::moment::Moment;

/// How often a request is followed by one that is timed to hit a protocol step (a [`Moment`]), in millionths.
const AIMED: u32 = 200_000;

/// In a flurry (a quick series of requests for the same children): the share of operator requests, in millionths, and
/// the weights of start, stop, call and cast.
const FLURRY_STEERS: u32 = 200_000;
const FLURRY: [u64; 4] = [4, 4, 2, 0];

/// The callers of a run.
#[derive(Debug)]
pub(crate) struct Client {
    plan: ClientPlan,
    seed: u64,
    children: usize,
    nodes: usize,
    /// The number of nodes that a caller names for each child under guided distribution; otherwise 0.
    mapped: usize,
    /// Whether some requests are timed to hit a protocol step.
    aims: bool,
    /// The random stream of the request that is being drawn. Each request has a separate stream.
    random: Random,
    drawn: u64,
    next: u64,
    /// The last number that was assigned to a start or an operation.
    last: u64,
    /// The protocol step that the next timed request waits for. Once it has occurred, `sooner` has the request's time
    /// and host.
    awaits: Option<Moment>,
    sooner: Option<(u64, HostId)>,
    /// The children that the current flurry (a quick series of requests) targets, and how many of its requests remain.
    flurry: (Vec<usize>, u64),
    /// The host and the child of the last call.
    called: Option<(HostId, usize)>,
    getters: Getters,
    editors: Editors,
}

impl Client {
    pub(crate) fn new(plan: &Plan) -> Self {
        let seed = plan.world.seed;
        let mut random = Random::new(seed, Stream::Clients);
        let next = plan.client.opening.unwrap_or_else(|| random.log_between(1, 3_000_000));
        let nodes = plan.world.nodes.len();
        let guided = plan.world.hub.distribution == Distribution::Guided;
        let mapped = if guided { plan.world.hub.redundancy.copies(nodes) } else { 0 };
        let getters = Getters::new(plan);
        let editors = Editors::new(plan);
        let (plan, children, aims) = (plan.client.clone(), plan.children, plan.aim > 0);
        Self {
            aims,
            plan,
            seed,
            children,
            nodes,
            mapped,
            random,
            drawn: 0,
            next,
            last: 0,
            awaits: None,
            sooner: None,
            flurry: (Vec::new(), 0),
            called: None,
            getters,
            editors,
        }
    }

    /// When the next request comes.
    pub(crate) fn next_time(&self) -> u64 {
        self.sooner.map_or(self.next, |(at, _)| at.min(self.next)).min(self.getters.next).min(self.editors.next)
    }

    /// Delays all further requests by `span` microseconds.
    pub(crate) fn postpone(&mut self, span: u64) {
        self.editors.next = self.editors.next.saturating_add(span);
        for at in [&mut self.next, &mut self.getters.next].into_iter().chain(self.sooner.as_mut().map(|(at, _)| at)) {
            *at = at.saturating_add(span);
        }
    }

    /// Whether a request is waiting for a protocol step to occur.
    pub(crate) fn waits(&self) -> bool {
        self.awaits.is_some()
    }

    /// If the awaited protocol step is among `moments`, schedules a request shortly afterwards on the host where the
    /// step occurred.
    pub(crate) fn aim(&mut self, now: u64, moments: &[(HostId, Moment)]) {
        let Some((host, moment)) = moments.iter().find(|(_, moment)| Some(*moment) == self.awaits) else { return };
        self.awaits = None;
        let mut random = Random::keyed(self.seed, Purpose::Clients, [self.drawn, 1]);
        self.sooner = Some((now + random.log_between(1, moment.lasts()), *host));
    }

    /// The next request, or a burst of them.
    pub(crate) fn run_one(&mut self, world: &mut World) -> Vec<Act> {
        if self.editors.next == self.next_time() {
            return self.editors.run_one(world).into_iter().collect();
        }
        if self.getters.next == self.next_time() {
            return self.getters.run_one(&world.up()).into_iter().collect();
        }
        self.begin();
        if let Some((_, host)) = self.sooner.take_if(|(at, _)| *at < self.next) {
            world.count("request_aimed");
            return self.one(&[host]).into_iter().filter(|_| world.is_up(host)).collect();
        }
        self.next += self.random.wait(self.plan.every);
        if self.plan.opening.take().is_some() {
            return self.random.pick(&world.up()).map(|host| self.start_all(host)).into_iter().collect();
        }
        self.flurry(world);
        let mut random = Random::keyed(self.seed, Purpose::Clients, [self.drawn, 0]);
        if self.aims && self.awaits.is_none() && random.chance(AIMED) {
            self.awaits = random.pick(&Moment::ALL);
        }
        let storm = self.random.chance(self.plan.storms);
        let times = if storm { self.random.log_between(10, 200) } else { 1 };
        if storm {
            world.count("storm");
        }
        let up = world.up();
        (0..times).filter_map(|_| self.one(&up)).collect()
    }

    /// Occasionally starts a flurry: a quick series of requests for the same one or two children, from random hosts.
    fn flurry(&mut self, world: &mut World) {
        let mut random = Random::keyed(self.seed, Purpose::Clients, [self.drawn, 2]);
        if self.flurry.1 == 0 && random.chance(self.plan.flurries) {
            world.count("flurry");
            let mut children: Vec<_> = (0..random.between(1, 2)).map(|_| random.below(self.children)).collect();
            children.dedup();
            self.flurry = (children, random.between(2, 8));
        }
        self.flurry.1 = self.flurry.1.saturating_sub(1);
        if self.flurry.1 > 0 {
            self.next = self.next.min(world.now + random.log_between(1, 200_000));
        }
    }

    fn start_all(&mut self, host: HostId) -> Act {
        let children = (0..self.children).map(|child| self.declared(child)).collect();
        let (timeout, mapped) = (self.plan.timeout, self.mapped);
        Act::Start { host, children, wait: true, timeout, check_existing: false, rollback: false, mapped }
    }

    fn begin(&mut self) {
        self.drawn += 1;
        self.random = Random::keyed(self.seed, Purpose::Clients, [self.drawn]);
    }

    fn one(&mut self, up: &[HostId]) -> Option<Act> {
        self.begin();
        let host = self.random.pick(up)?;
        let steering = if self.flurry.1 > 0 { self.plan.steering.max(FLURRY_STEERS) } else { self.plan.steering };
        let steers = self.random.chance(steering);
        Some(if steers { self.steer(host) } else { self.request(host) })
    }

    fn request(&mut self, host: HostId) -> Act {
        let weights = if self.flurry.1 > 0 { FLURRY } else { self.plan.weights };
        let total: u64 = weights.iter().sum();
        let mut drawn = self.random.between(0, total - 1);
        let which = weights.iter().position(|weight| {
            let here = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            here
        });
        let timeout = self.random.log_between(self.plan.shortest, self.plan.timeout);
        match which {
            Some(0) => {
                let wait = self.random.chance(700_000);
                let check_existing = self.random.coin();
                let rollback = self.random.chance(300_000);
                let children = self.some().into_iter().map(|child| self.declared(child)).collect();
                Act::Start { host, children, wait, timeout, check_existing, rollback, mapped: self.mapped }
            }
            Some(1) => {
                let wait = self.random.chance(700_000);
                Act::Stop { host, children: self.some(), wait, timeout }
            }
            Some(2) => {
                let operation = self.number();
                // Some calls use the longest timeout. The oracles allow a serving child almost that long to answer, so
                // they cannot judge calls that time out sooner.
                let timeout = if operation.is_multiple_of(4) { self.plan.timeout } else { timeout };
                // Only a repeated call finds a shortcut.
                let again = self.called.filter(|_| self.flurry.1 == 0 && self.random.coin());
                let (host, child) = again.unwrap_or_else(|| (host, self.child()));
                self.called = Some((host, child));
                Act::Call { host, child, operation, timeout }
            }
            _ => Act::Cast { host, child: self.child(), operation: self.number() },
        }
    }

    /// Draws an operator's request, such as a migration, a cordon, a drain or a query.
    fn steer(&mut self, host: HostId) -> Act {
        let timeout = self.random.log_between(self.plan.shortest, self.plan.timeout);
        let (child, to) = (self.child(), self.random.below(self.nodes));
        if self.plan.moves > 0 && self.random.chance(self.plan.moves) {
            return Act::Migrate { host, child, to, timeout };
        }
        // With `plan.operators`, cordons, drains, weights and labels replace the migrations.
        let which = self.random.below(18);
        let what = match if self.plan.operators && which < 8 { [8, 8, 8, 10, 10, 9, 14, 15][which] } else { which } {
            0..=7 => return Act::Migrate { host, child, to, timeout },
            8 => Operation::Cordon,
            9 => Operation::Uncordon,
            10 => return Act::Drain { host, deadline: timeout },
            11 => Operation::Undrain,
            12 => Operation::Pause,
            13 => Operation::Resume,
            14 => return Act::Weight { host, weight: u32::try_from(self.random.below(4)).unwrap_or(1) },
            15 => return Act::Labels { host, labels: self.random.below(3) },
            16 => return Act::Explain { host, child },
            _ => return Act::Plan { host, leaves: to },
        };
        Act::Operate { host, what }
    }

    /// Picks the children for a request: those of the current flurry, or else a random subset in random order.
    fn some(&mut self) -> Vec<usize> {
        if self.flurry.1 > 0 {
            return self.flurry.0.clone();
        }
        let count = self.random.log_between(1, self.plan.batch as u64) as usize;
        let mut children: Vec<_> = (0..self.children).collect();
        self.random.shuffle(&mut children);
        children.truncate(count);
        children
    }

    fn declared(&mut self, child: usize) -> Declared {
        let restart = match self.random.below(10) {
            0 | 1 => Restarts::Transient,
            2 => Restarts::Temporary,
            _ => Restarts::Permanent,
        };
        Declared { child, version: self.number(), restart, tagged: self.random.coin() }
    }

    fn child(&mut self) -> usize {
        let any = self.random.below(self.children);
        if self.flurry.1 > 0 { self.flurry.0[0] } else { any }
    }

    /// Returns a number that is unique within the run.
    fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

//! Callers: random starts, stops, calls and casts from random nodes.

use process_hub_core::config::Distribution;

use super::get_or_start::GetOrStartCallers;
use super::metadata::MetadataEditors;
use super::{ClientPlan, Plan};
use crate::base::HostId;
use crate::base::random::{Purpose, Random, Stream};
use crate::world::World;
use crate::world::act::{Act, Declared, Operation, Restarts};
use crate::world::moment::Moment;

/// How often a request is followed by one that is timed to hit a protocol step (a [`Moment`]), in millionths.
const TIMED_SHARE: u32 = 200_000;

/// In a flurry (a quick series of requests for the same children): the share of operator requests, in millionths, and
/// the weights of start, stop, call and cast.
const FLURRY_STEERING_SHARE: u32 = 200_000;
const FLURRY: [u64; 4] = [4, 4, 2, 0];

/// The callers of a run.
#[derive(Debug)]
pub(crate) struct Client {
    plan: ClientPlan,
    seed: u64,
    children: usize,
    nodes: usize,
    /// The number of nodes that a caller names for each child under guided distribution; otherwise 0.
    nodes_per_child: usize,
    /// Whether some requests are timed to hit a protocol step.
    has_timed_requests: bool,
    /// The random stream of the request that is being drawn. Each request has a separate stream.
    random: Random,
    drawn: u64,
    next_at: u64,
    /// The last number that was assigned to a start or an operation.
    last_number: u64,
    /// The protocol step that the next timed request waits for. Once it has occurred, `timed_request` has the request's
    /// time and host.
    awaited_moment: Option<Moment>,
    timed_request: Option<(u64, HostId)>,
    /// The children that the current flurry (a quick series of requests) targets, and how many of its requests remain.
    flurry: (Vec<usize>, u64),
    /// The host and the child of the last call.
    last_call: Option<(HostId, usize)>,
    get_or_start_callers: GetOrStartCallers,
    metadata_editors: MetadataEditors,
}

impl Client {
    pub(crate) fn new(plan: &Plan) -> Self {
        let seed = plan.world.seed;
        let mut random = Random::new(seed, Stream::Clients);
        let next = plan.client.start_all_at.unwrap_or_else(|| random.log_between(1, 3_000_000));
        let nodes = plan.world.nodes.len();
        let guided = plan.world.hub.distribution == Distribution::Guided;
        let mapped = if guided { plan.world.hub.redundancy.copies(nodes) } else { 0 };
        let getters = GetOrStartCallers::new(plan);
        let editors = MetadataEditors::new(plan);
        let (plan, children, aims) = (plan.client.clone(), plan.children, plan.timed_share > 0);
        Self {
            has_timed_requests: aims,
            plan,
            seed,
            children,
            nodes,
            nodes_per_child: mapped,
            random,
            drawn: 0,
            next_at: next,
            last_number: 0,
            awaited_moment: None,
            timed_request: None,
            flurry: (Vec::new(), 0),
            last_call: None,
            get_or_start_callers: getters,
            metadata_editors: editors,
        }
    }

    /// When the next request comes.
    pub(crate) fn next_time(&self) -> u64 {
        self.timed_request
            .map_or(self.next_at, |(at, _)| at.min(self.next_at))
            .min(self.get_or_start_callers.next_at)
            .min(self.metadata_editors.next_at)
    }

    /// Delays all further requests by `span` microseconds.
    pub(crate) fn postpone(&mut self, span: u64) {
        self.metadata_editors.next_at = self.metadata_editors.next_at.saturating_add(span);
        for at in [&mut self.next_at, &mut self.get_or_start_callers.next_at]
            .into_iter()
            .chain(self.timed_request.as_mut().map(|(at, _)| at))
        {
            *at = at.saturating_add(span);
        }
    }

    /// Whether a request is waiting for a protocol step to occur.
    pub(crate) fn awaits_moment(&self) -> bool {
        self.awaited_moment.is_some()
    }

    /// If the awaited protocol step is among `moments`, schedules a request shortly afterwards on the host where the
    /// step occurred.
    pub(crate) fn on_moments(&mut self, now: u64, moments: &[(HostId, Moment)]) {
        let Some((host, moment)) = moments.iter().find(|(_, moment)| Some(*moment) == self.awaited_moment) else {
            return;
        };
        self.awaited_moment = None;
        let mut random = Random::keyed(self.seed, Purpose::Clients, [self.drawn, 1]);
        self.timed_request = Some((now + random.log_between(1, moment.fault_window()), *host));
    }

    /// The next request, or a burst of them.
    pub(crate) fn run_one(&mut self, world: &mut World) -> Vec<Act> {
        if self.metadata_editors.next_at == self.next_time() {
            return self.metadata_editors.run_one(world).into_iter().collect();
        }
        if self.get_or_start_callers.next_at == self.next_time() {
            return self.get_or_start_callers.run_one(&world.running_hosts()).into_iter().collect();
        }
        self.begin();
        if let Some((_, host)) = self.timed_request.take_if(|(at, _)| *at < self.next_at) {
            world.count("request_aimed");
            return self.one(&[host]).into_iter().filter(|_| world.is_up(host)).collect();
        }
        self.next_at += self.random.draw_wait(self.plan.mean_interval);
        if self.plan.start_all_at.take().is_some() {
            return self.random.pick(&world.running_hosts()).map(|host| self.start_all(host)).into_iter().collect();
        }
        self.maybe_start_flurry(world);
        let mut random = Random::keyed(self.seed, Purpose::Clients, [self.drawn, 0]);
        if self.has_timed_requests && self.awaited_moment.is_none() && random.chance(TIMED_SHARE) {
            self.awaited_moment = random.pick(&Moment::ALL);
        }
        let storm = self.random.chance(self.plan.burst_share);
        let times = if storm { self.random.log_between(10, 200) } else { 1 };
        if storm {
            world.count("storm");
        }
        let up = world.running_hosts();
        (0..times).filter_map(|_| self.one(&up)).collect()
    }

    /// Occasionally starts a flurry: a quick series of requests for the same one or two children, from random hosts.
    fn maybe_start_flurry(&mut self, world: &mut World) {
        let mut random = Random::keyed(self.seed, Purpose::Clients, [self.drawn, 2]);
        if self.flurry.1 == 0 && random.chance(self.plan.flurry_share) {
            world.count("flurry");
            let mut children: Vec<_> = (0..random.between(1, 2)).map(|_| random.below(self.children)).collect();
            children.dedup();
            self.flurry = (children, random.between(2, 8));
        }
        self.flurry.1 = self.flurry.1.saturating_sub(1);
        if self.flurry.1 > 0 {
            self.next_at = self.next_at.min(world.now + random.log_between(1, 200_000));
        }
    }

    fn start_all(&mut self, host: HostId) -> Act {
        let children = (0..self.children).map(|child| self.declared(child)).collect();
        let (timeout, mapped) = (self.plan.max_timeout, self.nodes_per_child);
        Act::Start { host, children, wait: true, timeout, check_existing: false, rollback: false, mapped }
    }

    fn begin(&mut self) {
        self.drawn += 1;
        self.random = Random::keyed(self.seed, Purpose::Clients, [self.drawn]);
    }

    fn one(&mut self, up: &[HostId]) -> Option<Act> {
        self.begin();
        let host = self.random.pick(up)?;
        let steering = if self.flurry.1 > 0 {
            self.plan.steering_share.max(FLURRY_STEERING_SHARE)
        } else {
            self.plan.steering_share
        };
        let steers = self.random.chance(steering);
        Some(if steers { self.draw_operator_request(host) } else { self.request(host) })
    }

    fn request(&mut self, host: HostId) -> Act {
        let weights = if self.flurry.1 > 0 { FLURRY } else { self.plan.request_weights };
        let total: u64 = weights.iter().sum();
        let mut drawn = self.random.between(0, total - 1);
        let which = weights.iter().position(|weight| {
            let here = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            here
        });
        let timeout = self.random.log_between(self.plan.min_timeout, self.plan.max_timeout);
        match which {
            Some(0) => {
                let wait = self.random.chance(700_000);
                let check_existing = self.random.coin();
                let rollback = self.random.chance(300_000);
                let children = self.pick_children().into_iter().map(|child| self.declared(child)).collect();
                Act::Start { host, children, wait, timeout, check_existing, rollback, mapped: self.nodes_per_child }
            }
            Some(1) => {
                let wait = self.random.chance(700_000);
                Act::Stop { host, children: self.pick_children(), wait, timeout }
            }
            Some(2) => {
                let operation = self.next_number();
                // Some calls use the longest timeout. The oracles allow a serving child almost that long to answer, so
                // they cannot judge calls that time out sooner.
                let timeout = if operation.is_multiple_of(4) { self.plan.max_timeout } else { timeout };
                // Only a repeated call finds a shortcut.
                let again = self.last_call.filter(|_| self.flurry.1 == 0 && self.random.coin());
                let (host, child) = again.unwrap_or_else(|| (host, self.child()));
                self.last_call = Some((host, child));
                Act::Call { host, child, operation, timeout }
            }
            _ => Act::Cast { host, child: self.child(), operation: self.next_number() },
        }
    }

    /// Draws an operator's request, such as a migration, a cordon, a drain or a query.
    fn draw_operator_request(&mut self, host: HostId) -> Act {
        let timeout = self.random.log_between(self.plan.min_timeout, self.plan.max_timeout);
        let (child, to) = (self.child(), self.random.below(self.nodes));
        if self.plan.migration_share > 0 && self.random.chance(self.plan.migration_share) {
            return Act::Migrate { host, child, to, timeout };
        }
        // With `plan.steers_nodes`, cordons, drains, weights and labels replace the migrations.
        let which = self.random.below(18);
        let operation =
            match if self.plan.steers_nodes && which < 8 { [8, 8, 8, 10, 10, 9, 14, 15][which] } else { which } {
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
        Act::Operate { host, what: operation }
    }

    /// Picks the children for a request: those of the current flurry, or else a random subset in random order.
    fn pick_children(&mut self) -> Vec<usize> {
        if self.flurry.1 > 0 {
            return self.flurry.0.clone();
        }
        let count = self.random.log_between(1, self.plan.max_batch as u64) as usize;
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
        Declared { child, version: self.next_number(), restart, tagged: self.random.coin() }
    }

    fn child(&mut self) -> usize {
        let any = self.random.below(self.children);
        if self.flurry.1 > 0 { self.flurry.0[0] } else { any }
    }

    /// Returns a number that is unique within the run.
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

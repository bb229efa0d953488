//! Drivers on virtual time, and the rules that hold after each of their turns.

use core::time::Duration;
use std::boxed::Box;
use std::collections::BTreeMap;
use std::format;
use std::string::ToString;
use std::vec::Vec;

use process_hub_core::config::{HubConfig, Migration, NodeConfig, Partition};
use process_hub_core::driver::{Reply, Request, SendOptions};
use process_hub_core::id::{Boot, ChildId, HubId, NodeId, RequestId};
use process_hub_core::request::Target;
use process_hub_core::wire::Cookie;
use process_hub_core::{Hub, Time};
use process_hub_history::checks::{Event, Outcome, Part};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::case::{CHILD_NAMES, CHILDREN};
use super::failure::BrokenRule;
use super::files::SimFiles;
use super::history;
use super::loops::AnyLoop;
use super::net::{NAMES, Net, SHARED_NAME};
use super::probes::{Probes, Stage, number, start_of};
use super::{Driver, Faults, Next, Rule, Start};
use crate::Setup;

/// The time that a turn takes, and how many turns a driver may ask for without a pause.
const TURN_TIME: Duration = Duration::from_micros(100);
const MAX_TURNS: u32 = 10_000;
/// How often the test looks at the nodes.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a driver may take to act on an effect, or on the outcome of a write.
const MAX_REACTION_TIME: Duration = Duration::from_secs(1);
/// The timeout of each request. A cluster has three times as long to come to rest.
pub(super) const TIMEOUT: Duration = Duration::from_secs(25);

/// The user's code under test.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Driver,
    /// A message then has bytes for the scenario after its number.
    Children,
    /// The loop makes its own requests, and has its own children and settings.
    Loop,
}

pub(super) struct World<'a> {
    start: Start<'a>,
    pub(super) has_disk: bool,
    /// Whether the nodes join one name, which has a record for each running node.
    shares_name: bool,
    pub(super) subject: Subject,
    pub(super) config: HubConfig,
    pub(super) ids: [ChildId; CHILDREN],
    pub(super) rng: ChaCha8Rng,
    pub(super) net: Net,
    pub(super) hosts: Vec<Host>,
    /// The children, with the clock and the history.
    pub(super) probes: Probes,
    /// The last number of a start or a message.
    pub(super) last_number: u64,
    /// When the next message is sent, and until when messages follow each other closely. `None` while callers pause.
    pub(super) traffic: Option<(Time, Time)>,
    next_check_at: Time,
}

pub(super) struct Host {
    pub(super) name: NodeId,
    pub(super) files: SimFiles,
    pub(super) process: Option<Process>,
}

pub(super) struct Process {
    driver: Box<dyn Driver>,
    began_at: Time,
    /// The time that the driver has asked for, and the earliest time at which it can run.
    wakes_at: Option<Time>,
    pub(super) runs_from: Time,
    turns: u32,
    /// False for a loop that sleeps until its next frame.
    awaits_sockets: bool,
    confirmed: u64,
    listed: [Option<u64>; CHILDREN],
    pub(super) open: BTreeMap<RequestId, OpenRequest>,
    /// The index of each monitor's child. A monitor may stay open in a cluster at rest.
    monitors: BTreeMap<RequestId, usize>,
    /// Callers avoid a node before it is ready and while it leaves, as a load balancer does.
    was_ready: bool,
    pub(super) is_leaving: bool,
    pub(super) has_left: bool,
}

/// A request that awaits its reply, with the index of its child and its number.
pub(super) enum OpenRequest {
    Start(usize, u64),
    Stop(usize),
    Message(usize, u64),
    Other,
}

#[expect(clippy::expect_used, reason = "the test's names are valid")]
fn valid<T>(name: Result<T, impl core::fmt::Debug>) -> T {
    name.expect("a valid name")
}

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, nodes: usize, has_disk: bool, subject: Subject, start: Start<'a>) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let is_cold = seed % 3 == 2;
        let mut config = HubConfig::new(valid(HubId::new("test")));
        config.partition =
            Partition::MajorityQuorum { initial_cluster_size: valid(nodes.try_into()), track_max_size: true };
        config.migration = if is_cold { Migration::cold_swap() } else { Migration::hot_swap() };

        // Checks can only be turned off, so a loop begins with all that its settings may allow.
        let mut probes = Probes::new(is_cold || subject == Subject::Loop);
        let shares_name = subject == Subject::Loop && seed % 2 == 1;
        if subject == Subject::Loop {
            probes.checker.keep_only(history::CHECKS);
        } else {
            let swap = if is_cold { "cold" } else { "hot" };
            probes.add_line(format_args!("The hub has `majority:{nodes}`, and {swap} swap"));
        }

        let host = |name| Host {
            name: valid(NodeId::new(name)),
            files: SimFiles::new(rng.random()),
            process: None,
        };
        let hosts = NAMES.into_iter().take(nodes).map(host).collect();
        let ids = CHILD_NAMES.map(|id| valid(ChildId::new(id)));
        let net = Net::new(rng.random());
        Self {
            start,
            has_disk,
            shares_name,
            subject,
            config,
            ids,
            rng,
            net,
            hosts,
            probes,
            last_number: 0,
            traffic: None,
            next_check_at: Time::ZERO,
        }
    }

    pub(super) fn hub(&self, node: usize) -> Option<&Hub> {
        self.hosts[node].process.as_ref()?.driver.node().hub(&self.config.id)
    }

    /// Starts a node's process, unless it runs.
    pub(super) fn start_process(&mut self, node: usize) -> Result<(), BrokenRule> {
        let seeds = if self.shares_name {
            &[SHARED_NAME]
        } else {
            &NAMES[..self.hosts.len()]
        };
        let join = seeds.iter().copied().map(Into::into).collect();
        let (now, Host { name, files, process: process @ None }) = (self.probes.now, &mut self.hosts[node]) else {
            return Ok(());
        };

        self.probes.add_line(format_args!("{name} starts"));
        let mut config = NodeConfig::new(name.clone(), NAMES[node]);
        config.join = join;

        let cookie = valid(Cookie::new("the secret of the conformance test"));
        let boot = Boot(now.0 / 1_000 + 1);
        let setup = Setup::with_seed(config, self.config.clone(), cookie, boot, self.rng.random());
        files.storage().advance(now);

        let driver = (self.start)(setup, Box::new(files.clone()));
        let driver = driver.map_err(|error| (Rule::Error, format!("{name} cannot start: {error}")))?;

        *process = Some(Process {
            driver,
            began_at: now,
            wakes_at: Some(now),
            runs_from: now,
            turns: 0,
            awaits_sockets: true,
            confirmed: 0,
            listed: [None; CHILDREN],
            open: BTreeMap::new(),
            monitors: BTreeMap::new(),
            was_ready: false,
            is_leaving: false,
            has_left: false,
        });
        self.net.listens[node] = true;
        Ok(())
    }

    /// Ends a node's process.
    pub(super) fn kill(&mut self, node: usize) {
        let Host { name, files, process } = &mut self.hosts[node];
        let Some(process) = process.take() else { return };
        self.probes.checker.process_ended(name, !process.has_left);
        self.probes.stages.retain(|pid, _| pid.node != *name);
        files.storage().end_process();
        self.net.listens[node] = false;
        self.net.break_all(self.probes.now, node);
    }

    pub(super) fn ask(&mut self, node: usize, request: Request, open: OpenRequest) {
        let Host { name, process: Some(process), .. } = &mut self.hosts[node] else { return };
        let is_awaited = matches!(request, Request::Call { .. } | Request::Send { .. });
        let id = process.driver.request(request);
        match open {
            OpenRequest::Start(child, start) => self.probes.record(&self.ids[child], Event::Start { start }),
            OpenRequest::Stop(child) => self.probes.record(&self.ids[child], Event::Stop { node: name, request: id.0 }),
            OpenRequest::Message(child, operation) => {
                self.probes.record(&self.ids[child], Event::Send { node: name, operation });
                if is_awaited {
                    self.probes.record(&self.ids[child], Event::Awaited { node: name, operation });
                }
            }
            OpenRequest::Other => {}
        }

        process.open.insert(id, open);
        process.wakes_at = Some(self.probes.now);
    }

    /// Lets a caller on `node` watch the instance of a child that the node lists.
    pub(super) fn monitor(&mut self, node: usize, child: usize) {
        let hub = self.config.id.clone();
        let id = self.ids[child].clone();
        let Some(copy) = self.hub(node).and_then(|hub| hub.registry().lookup(&id)?.placements.pop()) else { return };
        let Host { name, process: Some(process), .. } = &mut self.hosts[node] else { return };

        let request = process
            .driver
            .request(Request::Monitor { hub, id: id.clone(), pid: copy.pid.clone() });
        self.probes
            .record(&id, Event::Monitor { node: name, request: request.0, instance: &copy.pid });
        process.monitors.insert(request, child);
        process.wakes_at = Some(self.probes.now);
    }

    /// Lets time pass.
    pub(super) fn run(&mut self, span: Duration) -> Result<(), BrokenRule> {
        let end = self.probes.now + span;
        loop {
            let turn = (0..self.hosts.len()).filter_map(|node| Some((self.due(node)?, node))).min();
            let times = [turn.map(|(at, _)| at), Some(self.next_check_at), self.traffic.map(|(next, _)| next)];
            let Some(now) = times.into_iter().flatten().min().filter(|next| *next <= end) else {
                self.probes.now = end;
                return Ok(());
            };
            self.probes.now = self.probes.now.max(now);

            match turn.filter(|(at, _)| *at == now) {
                Some((_, node)) => self.turn(node)?,
                None if self.next_check_at == now => {
                    self.next_check_at = now + CHECK_INTERVAL;
                    (0..self.hosts.len()).try_for_each(|node| self.check_duties(node))?;
                }
                None => self.send_message(),
            }
            self.probes.broken.clone().map_or(Ok(()), Err)?;
        }
    }

    /// Lets time pass until `check` passes. Returns its last complaint if that takes too long.
    pub(super) fn run_until(&mut self, check: impl Fn(&mut Self) -> Result<(), BrokenRule>) -> Result<(), BrokenRule> {
        let end = self.probes.now + TIMEOUT * 3;
        loop {
            self.run(CHECK_INTERVAL)?;
            match check(self) {
                Err(_) if self.probes.now < end => {}
                outcome => return outcome,
            }
        }
    }

    fn due(&self, node: usize) -> Option<Time> {
        let Host { files, process: Some(process), .. } = &self.hosts[node] else { return None };
        let child = Some(self.probes.busy_until).filter(|until| *until + TURN_TIME > process.runs_from);
        let sockets = if process.awaits_sockets { self.net.due(node) } else { None };
        let events = [process.wakes_at, sockets, files.storage().due(), child];
        events.into_iter().flatten().min().map(|at| at.max(process.runs_from))
    }

    fn turn(&mut self, node: usize) -> Result<(), BrokenRule> {
        let nodes = self.hosts.len();
        let (now, Host { name, files, process: Some(process) }) = (self.probes.now, &mut self.hosts[node]) else {
            return Ok(());
        };
        files.storage().advance(now);
        let age = Time::ZERO + now.since(process.began_at);
        let mut sockets = self.net.sockets(now, node);
        let replies = process.driver.turn(age, &mut sockets, &mut self.probes);
        let replies = replies.map_err(|error| (Rule::Error, format!("the turn of {name} fails: {error}")))?;
        drop(sockets);
        process.turns = if now == process.runs_from { process.turns + 1 } else { 0 };
        process.wakes_at = process.driver.next_timeout().map(|at| process.began_at + at.since(Time::ZERO));
        process.runs_from = now + TURN_TIME;

        let core = process.driver.node();
        if self.subject == Subject::Loop
            && let Some(hub) = core.hubs().next().filter(|_| !process.was_ready)
        {
            self.config.id = hub.config().id.clone();
            self.probes
                .change_premises(|premises| history::narrow(premises, hub.config(), nodes));
        }
        if let Some(breach) = core.breaches().first() {
            return Err((Rule::Breach(breach.kind), format!("on {name}, {breach}")));
        }
        if let Some(overdue) = core.overdue().first() {
            return Err((Rule::Overdue(overdue.effect), format!("on {name}, {overdue}")));
        }
        if process.turns > MAX_TURNS {
            return Err((Rule::BusyLoop, format!("{name} needs turn after turn: check `next_timeout`, and the reads")));
        }
        if let Some(hub) = core.hub(&self.config.id) {
            process.was_ready |= hub.readiness().is_ok();
            let confirmed = hub.confirmed_write();
            let succeeded_at = files.storage().succeeded_at;
            if core::mem::replace(&mut process.confirmed, confirmed) < confirmed
                && succeeded_at.is_none_or(|at| now.since(at) > MAX_REACTION_TIME)
            {
                let text = format!("{name} sends `Input::Persisted` for write {confirmed}, but no write has succeeded");
                return Err((Rule::ConfirmedEarly, text));
            }

            let ids = if self.subject == Subject::Loop { &[][..] } else { &self.ids };
            for (id, listed) in ids.iter().zip(&mut process.listed) {
                let start = hub
                    .registry()
                    .lookup(id)
                    .and_then(|found| found.spec)
                    .map(|spec| start_of(&spec));
                if core::mem::replace(listed, start) != start {
                    self.probes.record(id, Event::Listed { node: name, start });
                }
            }
        }
        for (id, reply) in replies {
            self.answered(node, id, &reply);
        }
        self.end_turn_of_loop(node)
    }

    fn end_turn_of_loop(&mut self, node: usize) -> Result<(), BrokenRule> {
        let Host { name, process: Some(process), .. } = &mut self.hosts[node] else { return Ok(()) };
        let Some(user) = process.driver.as_loop() else { return Ok(()) };
        let (next, took) = user.last_turn();
        process.runs_from += took;
        if took > history::MAX_TURN_TIME {
            self.probes.change_premises(|premises| premises.has_long_pauses = true);
        }
        process.awaits_sockets = matches!(next, Next::Wait(_));

        if next == Next::Exit {
            process.has_left = user.has_left();
            if !process.has_left {
                self.probes
                    .change_premises(|premises| premises.faults = premises.faults.max(Faults::Crashes));
            }
            self.probes.add_line(format_args!("{name} exits"));
            self.kill(node);
        }
        self.probes.broken.clone().map_or_else(|| self.check_loops(None), Err)
    }

    /// Runs the checks of a user's loop, if there is one.
    fn check_loops(&mut self, at_rest: Option<Faults>) -> Result<(), BrokenRule> {
        let mut loops = self.hosts.iter_mut().filter_map(|host| host.process.as_mut()?.driver.as_loop());
        let Some(first) = loops.next() else { return Ok(()) };
        let checked = first.check(loops.collect(), at_rest);
        checked.map_err(|error| (Rule::Scenario, format!("the cluster fails your check: {error}")))
    }

    /// Calls a method of a user's loop, and wakes the loop. Returns whether the node has such a loop.
    pub(super) fn signal(&mut self, node: usize, call: impl FnOnce(&mut dyn AnyLoop)) -> bool {
        let Some(process) = &mut self.hosts[node].process else { return false };
        let Some(user) = process.driver.as_loop() else { return false };
        call(user);
        process.wakes_at = Some(self.probes.now);
        true
    }

    fn answered(&mut self, node: usize, id: RequestId, reply: &Reply) {
        let Host { name: node, process: Some(process), .. } = &mut self.hosts[node] else { return };
        process.has_left |= matches!(reply, Reply::Left(_));

        let (child, event) = match (process.open.remove(&id), reply) {
            (Some(OpenRequest::Start(child, start)), Reply::Start(reply)) => {
                (child, Event::Started { node, start, outcome: Outcome::of_start(reply, &self.ids[child]) })
            }
            (_, Reply::Ended(outcome)) => {
                let Some(&child) = process.monitors.get(&id) else { return };
                (child, Event::Reported { node, request: id.0, reason: outcome.as_ref().ok() })
            }
            (Some(OpenRequest::Stop(child)), Reply::Stop(reply)) => {
                (child, Event::Stopped { node, request: id.0, outcome: Outcome::of_stop(reply, &self.ids[child]) })
            }
            (Some(OpenRequest::Message(child, operation)), Reply::Call(Ok(reply))) => {
                (child, Event::Replied { operation, to: number(reply) })
            }
            (Some(OpenRequest::Message(child, operation)), Reply::Cast(Ok(()))) if self.probes.sees_mail => {
                (child, Event::Accepted { operation })
            }
            (Some(OpenRequest::Message(child, operation)), Reply::Call(Err(error))) => {
                self.probes.narrate_failed_call(&self.ids[child], node, error);
                let was_sound = self.probes.broken.is_none();
                let may_have_been_handled = error.may_have_been_handled();
                self.probes
                    .record(&self.ids[child], Event::Failed { operation, may_have_been_handled });

                if let Some((_, text)) = self.probes.broken.as_mut()
                    && was_sound
                {
                    *text += &format!(" on {node}: {error}");
                }
                return;
            }
            _ => return,
        };
        self.probes.record(&self.ids[child], event);
    }

    /// Sends a call or a cast through some node. The children are then sometimes busy, so that mailboxes fill.
    fn send_message(&mut self) {
        let (now, Some((next, is_dense_until))) = (self.probes.now, &mut self.traffic) else { return };
        *next = now + Duration::from_millis(self.rng.random_range(if now < *is_dense_until { 1..12 } else { 50..500 }));
        if self.rng.random_ratio(1, 4) && self.subject != Subject::Loop {
            self.probes.busy_until = now + Duration::from_millis(self.rng.random_range(1..60));
        }

        let node = self.rng.random_range(0..self.hosts.len());
        let child = self.rng.random_range(0..CHILDREN);
        if self.takes_messages(node) {
            let is_cast = self.rng.random_ratio(1, 4);
            let len = if self.subject == Subject::Driver {
                0
            } else {
                self.rng.random_range(1..=17)
            };
            let bytes = Vec::from_iter((0..len).map(|_| self.rng.random()));
            self.send(node, child, is_cast, &bytes);
        }
    }

    fn takes_messages(&self, node: usize) -> bool {
        self.hosts[node]
            .process
            .as_ref()
            .is_some_and(|process| process.was_ready && !process.is_leaving)
    }

    pub(super) fn send(&mut self, node: usize, child: usize, is_cast: bool, bytes: &[u8]) {
        if !self.takes_messages(node) || self.signal(node, |user| user.event(bytes)) {
            return;
        }

        self.probes.planned_messages += u64::from(self.probes.premises.faults == Faults::Planned);
        self.last_number += 1;
        let hub = self.config.id.clone();
        let to = Target::Child(self.ids[child].clone());
        let payload =
            [&self.last_number.to_le_bytes()[..], if self.subject == Subject::Children { bytes } else { &[] }]
                .concat()
                .into();
        let request = match is_cast {
            true if self.probes.sees_mail && self.last_number.is_multiple_of(2) => {
                let mut options = SendOptions::cast();
                options.timeout = TIMEOUT;
                Request::Send { hub, to, payload, options }
            }
            true => Request::Send { hub, to, payload, options: SendOptions::cast_or_drop() },
            false => Request::Call { hub, to, payload, timeout: TIMEOUT },
        };
        self.ask(node, request, OpenRequest::Message(child, self.last_number));
    }

    /// Checks the duties for which a driver has some time.
    fn check_duties(&mut self, node: usize) -> Result<(), BrokenRule> {
        let (now, Host { name, process: Some(process), .. }) = (self.probes.now, &self.hosts[node]) else {
            return Ok(());
        };
        let Some(hub) = process.driver.node().hub(&self.config.id) else { return Ok(()) };
        if self.has_disk && !hub.has_disk() && now.since(process.began_at) > MAX_REACTION_TIME {
            let text = "without `Input::Disk`, so its quorum will not return from a stop of all nodes";
            return Err((Rule::NoDisk, format!("{name} has opened its hub {text}")));
        }

        if self.subject == Subject::Loop {
            return Ok(());
        }

        for (id, found) in hub.registry().iter() {
            for copy in found.placements.iter().filter(|copy| copy.pid.node == *name) {
                if let Some(Stage::Standby(listed_at)) = self.probes.stages.get_mut(&copy.pid)
                    && now.since(*listed_at.get_or_insert(now)) > MAX_REACTION_TIME
                {
                    let text = "carry out `Effect::Serve`, and call `Children::serve`";
                    return Err((Rule::NotServing, format!("{id} on {name} should serve, but stands by: {text}")));
                }
            }
        }

        Ok(())
    }

    /// Checks that the running nodes are at rest, and judges their lookups.
    pub(super) fn check_at_rest(&mut self) -> Result<(), BrokenRule> {
        let up = || self.hosts.iter().filter_map(|host| Some((&host.name, host.process.as_ref()?)));
        let mut part = Part::new(up().map(|(name, _)| name.clone())).knows_all(true).one_active(true);
        for (name, process) in up() {
            let stuck = |text: &str| Err((Rule::Stuck, format!("{name} does not come to rest: {text}")));
            let Some(hub) = process.driver.node().hub(&self.config.id) else { return stuck("its hub is not open") };
            match hub.readiness() {
                Err(why) => return stuck(&why.to_string()),
                Ok(()) if hub.view().len() != up().count() => return stuck("its view differs from the nodes that run"),
                Ok(()) if !hub.is_settled() => return stuck("children still start, stop or move"),
                Ok(()) if !process.open.is_empty() => return stuck("a request has no reply"),
                Ok(()) if self.subject == Subject::Loop => continue,
                Ok(()) => {}
            }

            for (id, found) in hub.registry().iter() {
                let start = found.spec.as_deref().map(start_of);
                self.probes.record(id, Event::Listed { node: name, start });
                part.lists(name, id, start, &found.placements);
            }
        }

        self.probes
            .checker
            .judge(&part)
            .map_err(|violation| (Rule::Check(violation.check), violation.to_string()))?;
        self.check_loops(Some(self.probes.premises.faults))
    }
}

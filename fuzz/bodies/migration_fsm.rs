//! Moves a child between two nodes. After any step the link may break, an instance may fail or reject a request, or one
//! node's clock may run ahead. Checks that
//!
//! - while the nodes are linked, cold swap (stop, then start) never has two serving copies, and hot swap (start, then
//!   stop) always has a copy that is serving or frozen for handover;
//! - a copy receives at most one state, which is its predecessor's;
//! - once faults stop, the child runs exactly once, on its owner, and nothing is left of the move.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::config::{HubConfig, Migration, NodeConfig, Synchronization};
use process_hub_core::driver::testing::{Draw, Host, Traffic, hub, name};
use process_hub_core::driver::{Input, LinkEvent, Packet, Request};
use process_hub_core::id::{ChildId, Kind, NodeId};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::Steer;

const NAMES: [&str; 2] = ["n1", "n2"];
/// How long the two nodes may take to settle after the last fault.
const REST: Duration = Duration::from_secs(120);
/// The maximum number of steps in one run.
const MOST: usize = 200;

/// One step of a run. The `usize` is the index of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Delivers the oldest message in transit to this node. If there is none, delivers the oldest pending answer from
    /// the node's child instances.
    Step(usize),
    /// Breaks the link and drops the messages in transit. `Link` restores it.
    Cut,
    Link,
    /// Advances only this node's clock by the given duration.
    Late(usize, Duration),
    /// Turns the oldest pending answer of this node's instances into a failure or refusal.
    Fail(usize),
}

impl fmt::Display for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Next::Step(at) => write!(f, "{} gets its next message or answer.", NAMES[at]),
            Next::Cut => write!(f, "The link breaks."),
            Next::Link => write!(f, "The link is restored."),
            Next::Late(at, span) => write!(f, "{span:?} pass on {}.", NAMES[at]),
            Next::Fail(at) => write!(f, "The next answer on {} is a failure.", NAMES[at]),
        }
    }
}

/// Runs one fuzz input: the first byte chooses the strategy, and each further byte is a step.
pub fn run(bytes: &[u8]) {
    let mut draw = Draw::new(&bytes[..bytes.len().min(1 + MOST)]);
    let mut pair = Pair::new(draw.byte());
    draw.note(format!("A child begins to move, with migration = {}.", pair.migration));

    while !draw.is_empty() {
        let step = draw.byte();
        let side = usize::from(step & 1);
        let next = match step >> 1 {
            0..90 => Next::Step(side),
            90..96 => Next::Cut,
            96..106 => Next::Link,
            106..112 => Next::Fail(side),
            112..120 => Next::Late(side, Duration::from_millis(100)),
            120..126 => Next::Late(side, Duration::from_secs(6)),
            _ => Next::Late(side, Duration::from_secs(40)),
        };

        draw.note(next);
        pair.next(next);
    }
    pair.rest();
}

/// The number of migration strategies that `Pair::new` chooses from.
pub const STRATEGIES: u8 = 5;

pub struct Pair {
    migration: Migration,
    child: ChildId,
    hosts: [Host; 2],
    linked: bool,
    /// Whether the guarantees for linked nodes still apply: the link never broke, and nothing failed.
    whole: bool,
    ways: [VecDeque<Packet>; 2],
}

impl Pair {
    /// Starts the child on one node, and requests its move to the other.
    pub fn new(strategy: u8) -> Self {
        let migration = match strategy % STRATEGIES {
            0 => Migration::cold_swap().without_handover(),
            1 => Migration::cold_swap().with_handover(),
            2 => Migration::hot_swap().without_handover(),
            3 => Migration::hot_swap().with_handover(),
            _ => Migration::Autonomous,
        };

        let synchronization = Synchronization::PubSub { sync_interval: Duration::from_secs(1) };
        let config = HubConfig { migration: migration.clone(), synchronization, ..HubConfig::new(hub()) };
        let host = |at: usize| {
            let mut node = NodeConfig::new(name(NAMES[at]), NAMES[at]);
            node.join = vec![NAMES[1 - at].into()];
            let mut host = Host::new(node, at as u64);
            host.ask(Request::open_hub(config.clone()));
            host
        };

        let child = ChildId::new("c").expect("a name");
        let hosts = [host(0), host(1)];
        let mut pair = Self {
            migration,
            child: child.clone(),
            hosts,
            linked: false,
            whole: false,
            ways: [VecDeque::new(), VecDeque::new()],
        };

        pair.next(Next::Link);
        pair.settle(Duration::from_secs(5));
        let children = vec![ChildSpec::new(child.clone(), Kind::new("k").expect("a name"), vec![])];
        pair.hosts[0].ask(Request::Start { hub: hub(), children, options: StartOptions::default() });
        pair.settle(Duration::from_secs(3));

        let here = pair
            .hosts
            .iter()
            .position(|host| host.copies(&child) == (1, 0))
            .expect("it runs");
        pair.whole = pair.migration != Migration::Autonomous;

        let to: NodeId = name(NAMES[1 - here]);
        let act = Steer::Migrate { id: child, to, timeout: Duration::from_secs(60) };
        pair.hosts[here].ask(Request::Steer { hub: hub(), act });
        pair.collect();
        pair
    }

    pub fn host(&self, at: usize) -> &Host {
        &self.hosts[at]
    }

    /// Whether a message is in transit or an instance has yet to answer.
    pub fn is_busy(&self) -> bool {
        self.ways.iter().any(|way| !way.is_empty()) || self.hosts.iter().any(|host| !host.due.is_empty())
    }

    pub fn next(&mut self, next: Next) {
        match next {
            Next::Step(at) => self.step(at, 0),
            Next::Fail(at) => {
                self.whole &= self.hosts[at].due.is_empty();
                self.step(at, 3);
            }
            Next::Cut if self.linked => {
                self.linked = false;
                self.whole = false;
                self.ways.iter_mut().for_each(VecDeque::clear);

                for at in 0..2 {
                    let member = self.hosts[1 - at].node.member().clone();
                    self.hosts[at].step(Input::Link(LinkEvent::Down { member }));
                }
            }
            Next::Link if !self.linked => {
                self.linked = true;

                // For each node, the boot (incarnation number) under which its peer knows it. Read both values before
                // either node handles the new link.
                let known = [0, 1].map(|at: usize| self.hosts[1 - at].node.known_boot(&name(NAMES[at])));
                for (at, known) in known.into_iter().enumerate() {
                    let member = self.hosts[1 - at].node.member().clone();
                    let addr = NAMES[1 - at].into();
                    self.hosts[at].step(Input::Link(LinkEvent::Up { member, addr, dialled: None, known }));
                }
            }
            Next::Late(at, span) => {
                // After a long clock jump the link counts as silent, so the guarantees for linked nodes no longer
                // apply.
                self.whole &= span < Duration::from_secs(1);
                let until = self.hosts[at].now + span;
                self.time(at, until);
            }
            Next::Cut | Next::Link => {}
        }
        self.collect();
    }

    /// Delivers to node `at` the oldest message in transit, or else the oldest pending answer from its instances. A
    /// non-zero `how` skips the messages, and turns that answer into a failure.
    fn step(&mut self, at: usize, how: u8) {
        if how == 0
            && let Some(message) = self.ways[at].pop_front()
        {
            let from = self.hosts[1 - at].node.member().clone();
            return self.hosts[at].step(Input::Message { from, message });
        }

        if let Some(due) = self.hosts[at].due.pop_front() {
            self.hosts[at].answer(due, how);
        }
    }

    fn time(&mut self, at: usize, until: Time) {
        while let Some(next) = self.hosts[at].node.next_timeout().filter(|next| *next <= until) {
            let next = next.max(self.hosts[at].now);
            self.hosts[at].run_to(next);
            self.collect();
        }
        self.hosts[at].run_to(until);
    }

    /// Queues the messages that the nodes have sent, if they are linked, and checks the invariants.
    fn collect(&mut self) {
        for at in 0..2 {
            let now = self.hosts[at].now;
            self.hosts[at].run_to(now);

            let mut hung_up = false;
            for traffic in std::mem::take(&mut self.hosts[at].traffic) {
                match traffic {
                    Traffic::Send(_, message) if self.linked => self.ways[1 - at].push_back(message),
                    Traffic::Hangup(_) => hung_up = true,
                    _ => {}
                }
            }

            if hung_up && self.linked {
                return self.next(Next::Cut);
            }
        }

        let states = self.hosts.iter().flat_map(|host| &host.states);
        for state in states {
            assert_eq!(state, "state", "the state equals the snapshot (HANDOVER)");
        }

        if self.whole {
            let copies = self.hosts.iter().map(|host| host.copies(&self.child));
            let (serving, frozen) = copies.fold((0, 0), |all, here| (all.0 + here.0, all.1 + here.1));
            assert!(serving <= 1 || !matches!(self.migration, Migration::ColdSwap { .. }), "two copies (COLD)");
            assert!(serving + frozen >= 1 || !matches!(self.migration, Migration::HotSwap { .. }), "no copy");
        }
    }

    /// Runs both nodes in turns for `span`, without faults.
    fn settle(&mut self, span: Duration) {
        let end = self.hosts[0].now.max(self.hosts[1].now) + span;
        while self.hosts[0].now < end {
            while self.is_busy() {
                self.next(Next::Step(0));
                self.next(Next::Step(1));
            }

            let next = self
                .hosts
                .iter()
                .filter_map(|host| host.node.next_timeout())
                .min()
                .unwrap_or(end);

            let latest = self.hosts[0].now.max(self.hosts[1].now);
            for at in 0..2 {
                self.time(at, next.max(latest).min(end));
            }

            self.collect();
            if !self.linked {
                self.next(Next::Link);
            }
        }
    }

    /// Restores the link and runs until the move is over. Panics if that takes longer than `REST`.
    pub fn rest(&mut self) {
        self.next(Next::Link);
        let mut waited = Duration::ZERO;
        while let Some(problem) = self.problem() {
            assert!(waited < REST, "{:?}: {problem}", self.migration);
            self.settle(Duration::from_secs(2));
            waited += Duration::from_secs(2);
        }
    }

    fn problem(&self) -> Option<String> {
        let id = hub();
        let hubs = [self.hosts[0].node.hub(&id)?, self.hosts[1].node.hub(&id)?];
        if hubs[0].view_hash() != hubs[1].view_hash() || !hubs.iter().all(|hub| hub.is_settled()) {
            let views = hubs.map(|hub| (hub.view(), hub.is_settled(), hub.phase()));
            return Some(format!("they have not settled: {views:?}"));
        }

        if hubs.iter().any(|hub| hub.migrations() > 0 || hub.open_requests() > 0) {
            return Some("the move is not over".to_owned());
        }
        if hubs[0].registry().is_empty() {
            // The child's start failed and its caller got the error, so no copy may be left.
            let left = self.hosts.iter().any(|host| host.copies(&self.child) != (0, 0));
            return left.then(|| "it is not declared and runs".to_owned());
        }

        let owner = hubs[0].owner(&self.child)?.clone();
        let right = |host: &Host| host.copies(&self.child) == (usize::from(host.node.member().node == owner), 0);
        let copies = [0, 1].map(|at| self.hosts[at].copies(&self.child));
        (!self.hosts.iter().all(right)).then(|| format!("serving and frozen {copies:?}, it belongs to {owner}"))
    }
}

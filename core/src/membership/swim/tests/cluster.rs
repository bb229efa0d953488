//! Runs `FailureDetector` without hubs on the simulated network.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use rand::RngExt;

use crate::config::NodeConfig;
use crate::driver::{Input, LinkEvent, Packet};
use crate::hashing::stable_hash;
use crate::id::{Addr, Boot, Member, NodeId};
use crate::membership::swim::{Fact, FailureDetector};
use crate::testing::fuzzing::{Machine, Network, Traffic};
use crate::time::Time;
use crate::wire::protocol::Message;

pub(super) type Cluster = Network<Detector>;

/// A `FailureDetector`, with the state needed to check every fact that it reports.
pub(super) struct Detector {
    pub(super) detector: FailureDetector,
    up: BTreeMap<NodeId, Boot>,
    linked: BTreeSet<Member>,
    dialling: BTreeSet<Addr>,
    traffic: Vec<Traffic>,
    /// The reported `MemberUp`, `MemberDown` and `MemberLeft` facts, in order.
    pub(super) history: Vec<(Time, Fact)>,
    pub(super) raised: usize,
    /// How many frames this node has sent.
    pub(super) frames: usize,
    /// A running hash of all reported facts. A test enables it by setting `Some`.
    pub(super) trace: Option<u64>,
}

pub(super) fn name(index: usize) -> NodeId {
    NodeId::new(format!("n{index:03}")).unwrap()
}

fn addr(index: usize) -> Addr {
    Addr::new(format!("host{index}:7400"))
}

impl Detector {
    /// Creates node number `at`, with the first node as its seed.
    fn new(at: usize, boot: u64, seed: u64) -> Self {
        let mut config = NodeConfig::new(name(at), addr(at));
        config.join = alloc::vec![addr(0)];
        Self {
            detector: FailureDetector::new(&config, Boot(boot), seed),
            up: BTreeMap::new(),
            linked: BTreeSet::new(),
            dialling: BTreeSet::new(),
            traffic: Vec::new(),
            history: Vec::new(),
            raised: 0,
            frames: 0,
            trace: None,
        }
    }

    fn input(&mut self, now: Time, run: impl FnOnce(&mut FailureDetector, Time, &mut Vec<Fact>)) {
        let mut facts = Vec::new();
        run(&mut self.detector, now, &mut facts);
        if let Some(trace) = &mut self.trace {
            *trace = stable_hash(format!("{trace} {now} {facts:?}").as_bytes());
        }

        for fact in facts {
            self.carry_out(now, fact);
        }
    }

    fn carry_out(&mut self, now: Time, fact: Fact) {
        let me = self.detector.me();
        match fact {
            Fact::MemberUp(ref member) => {
                assert_ne!(member.node, me.node);
                assert_eq!(self.up.insert(member.node.clone(), member.boot), None, "{me}: {member} is up twice");
                self.history.push((now, fact));
            }
            Fact::MemberDown(ref member) | Fact::MemberLeft(ref member) => {
                assert_eq!(self.up.remove(&member.node), Some(member.boot), "{me}: {member} was not up");
                self.history.push((now, fact));
            }
            Fact::LinkUp(member) => assert!(self.linked.insert(member.clone()), "{me}: {member} linked twice"),
            Fact::BootConfirmed(member) => assert!(self.linked.contains(&member), "{me}: {member} is not linked"),
            Fact::GraceEnded(member) => assert!(!self.linked.contains(&member), "{me}: {member} is linked"),
            Fact::LinkDown(member) => assert!(self.linked.remove(&member), "{me}: {member} was not linked"),
            Fact::BootRaised(boot) => {
                assert_eq!(me.boot, boot);
                self.raised += 1;
            }
            Fact::Send { to, message } => {
                self.frames += 1;
                self.traffic.push(Traffic::Send(to, Packet(message)));
            }
            Fact::Dial { addr } => {
                assert!(self.dialling.insert(addr.clone()), "{me}: one dial at a time");
                self.traffic.push(Traffic::Dial(addr));
            }
            Fact::Hangup { member, .. } => self.traffic.push(Traffic::Hangup(member)),
            _ => {}
        }
    }
}

impl Machine for Detector {
    fn member(&self) -> &Member {
        self.detector.me()
    }

    fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        self.detector.known_boot(node)
    }

    fn next_timeout(&self) -> Option<Time> {
        self.detector.next_timeout()
    }

    fn handle(&mut self, now: Time, input: Input) {
        if let Input::Link(LinkEvent::Up { addr, .. } | LinkEvent::Failed { addr, .. }) = &input {
            self.dialling.remove(addr);
        }

        self.input(now, |detector, now, facts| match input {
            Input::Tick => {
                detector.tick(now, facts);
                assert!(detector.next_timeout().is_none_or(|next| next > now), "a tick leaves nothing that is due");
            }
            Input::Link(event) => detector.link(now, event, facts),
            Input::Message { from, message: Packet(message) } => {
                detector.frame_received(now, &from, &message);
                match message {
                    Message::Swim(bytes) => detector.receive_datagram(now, &from, &bytes, facts),
                    Message::Ping => detector.answer_ping(&from, facts),
                    Message::Refused { member } => detector.on_refusal_report(now, &from, &member, facts),
                    _ => {}
                }
            }
            other => panic!("the network gives no {other:?}"),
        });
    }

    fn take_traffic(&mut self) -> Vec<Traffic> {
        core::mem::take(&mut self.traffic)
    }
}

impl Cluster {
    /// Creates a cluster of `count` machines that have just started.
    pub(super) fn joining(count: usize, seed: u64) -> Self {
        let mut cluster = Self::new(seed);
        cluster.latency = 150..800;
        for _ in 0..count {
            cluster.join();
        }
        cluster
    }

    pub(super) fn join(&mut self) -> usize {
        let at = self.machines.len();
        let machine = Detector::new(at, 1_000 + at as u64, self.rng.random());
        self.add(addr(at), machine)
    }

    pub(super) fn formed(count: usize, seed: u64) -> Self {
        let mut cluster = Self::joining(count, seed);
        cluster.run_until(Duration::from_secs(20), "the cluster to form", |cluster| cluster.agree());
        cluster.run(Duration::from_secs(2));
        cluster.forget_history();
        cluster
    }

    pub(super) fn restart(&mut self, at: usize, boot: u64) {
        let machine = Detector { trace: self.machines[at].trace, ..Detector::new(at, boot, self.rng.random()) };
        self.replace(at, machine);
    }

    pub(super) fn input(&mut self, at: usize, run: impl FnOnce(&mut FailureDetector, Time, &mut Vec<Fact>)) {
        self.with(at, |machine, now| machine.input(now, run));
    }

    pub(super) fn leave(&mut self, at: usize) {
        self.input(at, FailureDetector::leave);
    }

    pub(super) fn forget_history(&mut self) {
        for machine in &mut self.machines {
            machine.history.clear();
        }
    }

    pub(super) fn member(&self, at: usize) -> Member {
        self.machines[at].member().clone()
    }

    pub(super) fn sees(&self, at: usize, other: usize) -> bool {
        self.machines[at].detector.is_up(&self.member(other))
    }

    /// Whether every running node considers exactly the running nodes up.
    pub(super) fn agree(&self) -> bool {
        let running: Vec<usize> = self.running().collect();
        running.iter().all(|at| self.sees_exactly(*at, &running))
    }

    pub(super) fn sees_exactly(&self, at: usize, others: &[usize]) -> bool {
        others.iter().all(|other| self.sees(at, *other)) && self.machines[at].up.len() + 1 == others.len()
    }

    pub(super) fn deaths(&self) -> usize {
        let histories = self.machines.iter().map(|machine| &machine.history);
        histories
            .flatten()
            .filter(|(_, fact)| matches!(fact, Fact::MemberDown(_)))
            .count()
    }

    /// Runs until `done` holds and returns the elapsed time. Panics after `most`.
    pub(super) fn run_until(&mut self, most: Duration, goal: &str, done: impl Fn(&Self) -> bool) -> Duration {
        let begin = self.now;
        while !done(self) {
            assert!(self.now.since(begin) <= most, "waited {most:?} for {goal}\n{}", self.report());
            self.run(Duration::from_millis(5));
        }
        self.now.since(begin)
    }

    pub(super) fn report(&self) -> String {
        self.running()
            .map(|at| format!("{}: up {:?}\n", name(at), self.machines[at].up))
            .collect()
    }
}

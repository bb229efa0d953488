//! Three drivers in memory, on virtual time. Every message passes through `wire::encode` and `wire::decode`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use process_hub_core::id::{NodeId, RequestId};
use process_hub_core::message::HubMessage;
use process_hub_core::request::{Reply, Request, StartOutcome, Status, StopOptions, StopOutcome};
use process_hub_core::steering::Steered;
use process_hub_core::wire::record::{Beginning, Entry, Fingerprint};
use process_hub_core::{DialFailure, Effect, Effects, Input, LinkEvent, Message, Node, Time, wire};

use crate::Outcome;
use crate::driver::{Driver, TIMEOUT, add, hub, id, migrate, name, node_config, spec, start, value};

/// Nodes whose addresses are their names.
struct Cluster {
    now: Time,
    drivers: BTreeMap<NodeId, Driver>,
    inputs: VecDeque<(NodeId, Input)>,
    links: BTreeSet<(NodeId, NodeId)>,
    /// The number of `HubMessage::Call`s that crossed the network.
    calls: usize,
}

impl Cluster {
    fn run_until(&mut self, goal: &str, reached: impl Fn(&Self) -> bool) {
        let deadline = self.now + TIMEOUT;
        while !reached(self) {
            assert!(self.now < deadline, "timed out: {goal}");
            self.now = Time(self.now.0 + 10_000);
            self.inputs.extend(self.drivers.keys().map(|node| (node.clone(), Input::Tick)));
            while let Some((node, input)) = self.inputs.pop_front() {
                let Some(driver) = self.drivers.get_mut(&node) else { continue };
                driver
                    .step(self.now, input)
                    .into_iter()
                    .for_each(|effect| self.carry_out(&node, effect));
            }
        }
    }

    fn carry_out(&mut self, at: &NodeId, effect: Effect) {
        match effect {
            Effect::Send { to, lane: _, message } if self.links.contains(&(at.clone(), to.node.clone())) => {
                let mut bytes = Vec::new();
                wire::encode(&message, &mut bytes).unwrap();
                let decoded = wire::decode(&bytes).unwrap();
                assert_eq!(decoded, message);
                self.calls += usize::from(matches!(decoded, Message::Hub { body: HubMessage::Call { .. }, .. }));
                let from = self.drivers[at].node.member().clone();
                self.inputs.push_back((to.node, Input::Message { from, message: decoded }));
            }
            Effect::Dial { addr } => {
                let other = name(&addr);
                let (reason, node) = if !self.drivers.contains_key(&other) {
                    (DialFailure::Refused, None)
                } else if self.links.contains(&(at.clone(), other.clone())) {
                    (DialFailure::Duplicate, Some(other))
                } else {
                    return self.connect(at, &other);
                };
                self.inputs
                    .push_back((at.clone(), Input::Link(LinkEvent::Failed { addr, reason, node })));
            }
            Effect::Hangup { member, reason: _ } => self.disconnect(at, &member.node),
            _ => {}
        }
    }

    fn connect(&mut self, from: &NodeId, to: &NodeId) {
        for (at, other) in [(from, to), (to, from)] {
            let peer = &self.drivers[other].node;
            let up = LinkEvent::Up {
                member: peer.member().clone(),
                addr: other.as_str().into(),
                dialled: (at == from).then(|| other.as_str().into()),
                known: peer.known_boot(at),
            };
            self.links.insert((at.clone(), other.clone()));
            self.inputs.push_back((at.clone(), Input::Link(up)));
        }
    }

    fn disconnect(&mut self, one: &NodeId, two: &NodeId) {
        for (at, other) in [(one, two), (two, one)] {
            if self.links.remove(&(at.clone(), other.clone())) {
                let member = self.drivers[other].node.member().clone();
                self.inputs.push_back((at.clone(), Input::Link(LinkEvent::Down { member })));
            }
        }
    }

    fn ask(&mut self, at: &NodeId, request: Request) -> Reply {
        let id = self.drivers.get_mut(at).unwrap().request(request);
        self.run_until("a reply", |cluster| cluster.drivers[at].replies.contains_key(&id));
        self.drivers.get_mut(at).unwrap().replies.remove(&id).unwrap()
    }

    fn running(&self) -> usize {
        self.drivers.values().map(|driver| driver.counters.len()).sum()
    }
}

/// The nodes join; children start, answer, move, outlive their node and stop; a node's record replays.
pub(crate) fn run() -> Outcome {
    let [n1, n2, n3] = ["n1", "n2", "n3"].map(name);
    let driver = |node, join: &[&str]| (name(node), Driver::new(node_config(node, node, join), None));
    let drivers = [driver("n1", &[]), driver("n2", &["n1"]), driver("n3", &["n1"])].into();
    let mut cluster = Cluster {
        now: Time::ZERO,
        drivers,
        inputs: VecDeque::new(),
        links: BTreeSet::new(),
        calls: 0,
    };
    cluster.run_until("all nodes join", |cluster| cluster.drivers.values().all(|driver| driver.has_joined(3)));
    assert_eq!(cluster.drivers[&n1].replies[&RequestId(1)], Reply::Opened(Ok(())));

    let reply = cluster.ask(&n1, start((1..=12).map(|n| spec(&format!("c{n}"), 10, None)).collect()));
    let Reply::Start(Ok(StartOutcome::Done(result))) = reply else { panic!("{reply:?}") };
    assert_eq!((result.status, result.started.len(), cluster.running()), (Status::Ok, 12, 12));
    let (child, _) = result
        .started
        .iter()
        .find(|(_, pids)| pids[0].node == n3)
        .ok_or("n3 runs no child")?;
    assert_eq!(cluster.ask(&n1, add(child.as_str(), 5)), value(15));
    assert_eq!(cluster.calls, 1);

    let reply = cluster.ask(&n1, migrate(child.as_str(), &n2));
    assert!(matches!(&reply, Reply::Steered(Ok(Steered::Migrated(pid))) if pid.node == n2), "{reply:?}");
    assert_eq!(cluster.ask(&n1, add(child.as_str(), 1)), value(16));

    [&n1, &n2].into_iter().for_each(|other| cluster.disconnect(&n3, other));
    cluster.drivers.remove(&n3);
    cluster.run_until("n1 and n2 take over", |cluster| cluster.running() == 12);

    let stop = Request::Stop {
        hub: hub(),
        ids: vec![id("c1")],
        options: StopOptions { wait: true, timeout: TIMEOUT },
    };
    let reply = cluster.ask(&n2, stop);
    assert!(
        matches!(&reply, Reply::Stop(Ok(StopOutcome::Done(result))) if result.errors.is_empty()),
        "{reply:?}"
    );
    assert_eq!(cluster.ask(&n2, Request::Leave { deadline: Duration::from_secs(10) }), Reply::Left(0));
    assert_eq!(cluster.drivers[&n1].counters.len(), 11);
    replay(&cluster.drivers[&n1].record)
}

/// A new node that gets the recorded inputs has the recorded effects.
fn replay(record: &[u8]) -> Outcome {
    let (Beginning { config, boot, seed }, mut at) = Beginning::decode(record)?;
    let (mut node, mut fingerprint) = (Node::new(config, boot, seed)?, Fingerprint::default());
    while at < record.len() {
        let (Entry { now, input, effects: recorded }, len) = Entry::decode(&record[at..])?;
        let mut effects = Effects::new();
        node.handle(now, input, &mut effects);
        fingerprint.add(&effects);
        assert_eq!(fingerprint.value(), recorded, "the step at byte {at}");
        at += len;
    }
    assert_eq!(node.hub(&hub()).map(|hub| hub.local_len()), Some(11));
    Ok(())
}

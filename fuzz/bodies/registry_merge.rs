//! Fuzzes registry merging. Three nodes (the authors) make starts, stops and assignments, which reach the registry's
//! replicas in any order, repeated, in arbitrary batches or only in part. The set of declared children must then match
//! a simple reference model. This shows that merging is commutative, associative and idempotent, that a stop is never
//! undone, and that anti-entropy repairs missed changes. The set must also stay the same after an operator has the
//! cluster forget the authors and their history is compacted, even if a peer then replays all changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{HubConfig, Synchronization};
use process_hub_core::driver::testing::{Draw, hub, name};
use process_hub_core::driver::{Effect, Effects, Packet, Request};
use process_hub_core::id::{Boot, ChildId, Member, NodeId, RequestId};
use process_hub_core::internals::{
    Assignment, Batch, Hello, HubInput, HubMessage, Message, Snapshot, WireAssign, WireContext, WireDot, WireEntry,
    WireMemory, WireStop,
};
use process_hub_core::status::{Attributes, Phase};
use process_hub_core::steering::Steer;
use process_hub_core::{Hub, Time};

/// The cluster-wide identity of a start: its counter, and the incarnation that declared it.
type Name = (u64, Member);

#[derive(Clone)]
enum Change {
    Start(Name, WireEntry),
    Stop(ChildId, Vec<Name>),
    Assign(ChildId, Name, Assignment),
}

/// The generated changes, and the reference model of their outcome.
#[derive(Default)]
struct History {
    changes: Vec<Change>,
    starts: BTreeMap<Name, (ChildId, u8)>,
    stopped: BTreeSet<Name>,
}

/// Runs one fuzz input.
pub fn run(bytes: &[u8]) {
    let mut draw = Draw::new(bytes);
    let history = History::draw(&mut draw);
    // `plain` applies the changes in order. `mixed` applies them shuffled, some of them twice.
    let mut plain = Replica::new("r1");
    for change in &history.changes {
        plain.apply(0, std::slice::from_ref(change));
    }
    history.check(&plain);
    let mut mixed = Replica::new("r2");
    let again: Vec<Change> = draw.some(|draw| history.any(draw)).into_iter().flatten().collect();
    let mut order: Vec<Change> = history.changes.iter().cloned().chain(again).collect();
    for at in (1..order.len()).rev() {
        order.swap(at, draw.below(at + 1));
    }
    let mut rest = &order[..];
    while !rest.is_empty() {
        let (now, later) = rest.split_at(rest.len().min(1 + draw.below(4)));
        mixed.apply(draw.below(PEERS.len()), now);
        rest = later;
    }
    history.check(&mixed);
    assert_eq!(mixed.digest(), plain.digest(), "the digest does not depend on the order");

    // Two replicas each miss different changes, and a third misses all. Anti-entropy must repair all three.
    let mut one = Replica::new("r3");
    let mut other = Replica::new("r4");
    let mut third = Replica::new("r5");
    for change in &history.changes {
        let who = draw.below(3);
        let change = std::slice::from_ref(change);
        if who != 0 {
            one.apply(draw.below(PEERS.len()), change);
        }

        if who != 1 {
            other.apply(draw.below(PEERS.len()), change);
        }
    }
    meet(&mut [&mut one, &mut other, &mut third]);
    for replica in [&one, &other, &third] {
        history.check(replica);
        assert_eq!(replica.digest(), plain.digest(), "anti-entropy repairs missed changes");
    }
    // Test compaction in only a quarter of the runs, since it takes as long as everything above.
    if draw.below(4) == 0 {
        // The last incarnation of a forgotten author stays open, so only an author with two has one to close.
        let all = || history.starts.keys().map(|(_, author)| author);
        let has_later = |author: &&Member| all().any(|later| later.node == author.node && later.boot > author.boot);
        let authors = all().filter(has_later).map(|author| author.node.clone()).collect();
        assert_eq!(retire(&mut [&mut one, &mut other, &mut third]), authors, "each counts as one number");

        one.welcome(LATECOMER);
        one.apply(LATECOMER, &history.changes);
        for replica in [&one, &other, &third] {
            history.check(replica);
            assert_eq!(replica.digest(), plain.digest(), "the same once its authors are forgotten");
        }
    }
}

impl History {
    fn draw(draw: &mut Draw<'_>) -> Self {
        let mut history = Self::default();
        let mut numbers = BTreeMap::new();
        for _ in 0..24 {
            if draw.is_empty() {
                break;
            }

            let id = draw.child();
            let declared: Vec<Name> = history.declared(&id).map(|(name, _)| name.clone()).collect();
            match draw.below(4) {
                0 | 1 => {
                    let author = Member { node: name(draw.one(&PEERS)), boot: draw.one(&[Boot(7), Boot(7), Boot(3)]) };
                    let number: &mut u64 = numbers.entry(author.clone()).or_default();
                    // Sometimes skip a counter value, to model a start that no replica ever receives.
                    *number += 1 + u64::from(draw.byte() > 239);

                    let args = u8::try_from(history.starts.len()).unwrap_or(u8::MAX);
                    let mut spec = draw.spec(vec![args]);
                    spec.id = id.clone();

                    let entry = WireEntry { dot: WireDot { origin: 0, counter: *number }, spec: Arc::new(spec) };
                    history.starts.insert((*number, author.clone()), (id, args));
                    history.changes.push(Change::Start((*number, author), entry));
                }
                2 => {
                    let seen: Vec<Name> = declared.into_iter().filter(|_| draw.byte() > 63).collect();
                    history.stopped.extend(seen.iter().cloned());
                    history.changes.push(Change::Stop(id, seen));
                }
                _ if !declared.is_empty() => {
                    let to = draw.one(&declared);
                    let version = draw.number() % (1 << 48);
                    let assignment =
                        Assignment { version, by: draw.node(), nodes: vec![draw.node()], is_preference: false };
                    history.changes.push(Change::Assign(id, to, assignment));
                }
                _ => {}
            }
        }

        history
    }

    fn any(&self, draw: &mut Draw<'_>) -> Option<Change> {
        (!self.changes.is_empty()).then(|| draw.one(&self.changes))
    }

    /// The starts of `id` that no stop has removed, in order. The first of them determines the child's spec.
    fn declared(&self, id: &ChildId) -> impl Iterator<Item = (&Name, u8)> {
        let of = self
            .starts
            .iter()
            .filter(move |(name, (of, _))| of == id && !self.stopped.contains(*name));
        of.map(|(name, (_, args))| (name, *args))
    }

    fn check(&self, replica: &Replica) {
        let ids: BTreeSet<&ChildId> = self.starts.values().map(|(id, _)| id).collect();
        let mut declared = 0;
        for id in ids {
            let expected = self.declared(id).next().map(|(_, args)| args);
            let lookup = replica.hub.registry().lookup(id).and_then(|lookup| lookup.spec);
            assert_eq!(lookup.map(|spec| spec.args[0]), expected, "{id} at {}", replica.me);
            declared += usize::from(expected.is_some());
        }
        assert_eq!(replica.hub.registry().len(), declared);
    }
}

/// The nodes that declare starts and forward changes to the replicas.
const PEERS: [&str; 3] = ["a", "b", "c"];
/// The index of one more peer, which replays the changes after `PEERS` are gone.
const LATECOMER: usize = PEERS.len();

fn peer(at: usize) -> Member {
    Member { node: name(PEERS.get(at).copied().unwrap_or("d")), boot: Boot(7) }
}

struct Replica {
    me: Member,
    hub: Hub,
    now: Time,
    next_batch: [u64; PEERS.len() + 1],
    sent: Vec<(Member, HubMessage)>,
}

impl Replica {
    fn new(node: &str) -> Self {
        let mut config = HubConfig::new(hub());
        config.synchronization = Synchronization::PubSub { sync_interval: Duration::from_secs(1) };

        let me = Member { node: name(node), boot: Boot(1) };
        let now = Time::from_millis(1);
        let hub = Hub::new(config, me.clone(), true, now).expect("in bounds");
        let mut replica = Self { me, hub, now, next_batch: [0; PEERS.len() + 1], sent: Vec::new() };
        for at in 0..PEERS.len() {
            replica.welcome(at);
        }

        replica
    }

    /// Connects the peer with index `at` to this replica.
    fn welcome(&mut self, at: usize) {
        let from = peer(at);
        self.input(HubInput::MemberUp(from.clone()));

        let hello = Hello {
            config: self.hub.config().digest(),
            terms: Default::default(),
            phase: Phase::Ready,
            minted: from.boot,
            position: None,
            told: (0, 0),
            answer: false,
            attributes: Attributes::default(),
            memory: WireMemory::default(),
            known: None,
        };
        self.input(HubInput::Message { from, body: HubMessage::Hello(Box::new(hello)) });
    }

    fn digest(&self) -> u64 {
        self.hub.registry().declared_digest()
    }

    fn input(&mut self, input: HubInput) {
        let mut effects = Effects::new();
        self.hub.step(self.now, input, &mut effects);
        for effect in effects {
            if let Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } = effect {
                self.sent.push((to, body));
            }
        }
    }

    /// Delivers `changes` as one batch from the peer `through`, and then delivers that batch again.
    fn apply(&mut self, through: usize, changes: &[Change]) {
        let mut batch = Batch { snapshot: Snapshot::Last, ..Batch::default() };
        for change in changes {
            let mut origin = |member: &Member| {
                let at = batch.origins.iter().position(|origin| origin == member);
                let at = at.unwrap_or_else(|| {
                    batch.origins.push(member.clone());
                    batch.origins.len() - 1
                });
                u16::try_from(at).unwrap_or(u16::MAX)
            };

            let mut dot = |name: &Name| WireDot { origin: origin(&name.1), counter: name.0 };
            match change {
                Change::Start(name, entry) => {
                    let dot = dot(name);
                    batch.starts.push(WireEntry { dot, spec: entry.spec.clone() });
                }
                Change::Stop(id, names) => {
                    let dots = names.iter().map(dot).collect();
                    batch.stops.push(WireStop { id: id.clone(), dots });
                }
                Change::Assign(id, name, assignment) => {
                    let dot = dot(name);
                    batch
                        .assigns
                        .push(WireAssign { id: id.clone(), dot, assignment: assignment.clone() });
                }
            }
        }

        let number = self.next_batch[through];
        self.next_batch[through] += 1;
        if number > 0 {
            batch.snapshot = Snapshot::Not;
        }

        let batch = Arc::new(batch);
        for _ in 0..2 {
            let body = HubMessage::Batch { epoch: 1, number, batch: batch.clone() };
            self.input(HubInput::Message { from: peer(through), body });
        }
    }
}

/// Connects the replicas to each other and lets them synchronize.
fn meet(replicas: &mut [&mut Replica]) {
    let members: Vec<Member> = replicas.iter().map(|replica| replica.me.clone()).collect();
    for replica in &mut *replicas {
        let others: Vec<Member> = members.iter().filter(|member| **member != replica.me).cloned().collect();
        for other in others {
            replica.input(HubInput::MemberUp(other));
        }
    }
    talk(replicas, &mut |_| {});
}

/// Reports the nodes in `PEERS` as down, and has an operator forget them. Returns the nodes whose history was
/// compacted: for each of these, the replicas now record only that all of its starts were seen (`upto == u64::MAX`).
fn retire(replicas: &mut [&mut Replica]) -> BTreeSet<NodeId> {
    for at in 0..PEERS.len() {
        for replica in replicas.iter_mut() {
            replica.input(HubInput::MemberDown(peer(at)));
        }
        let request = Request::Steer { hub: hub(), act: Steer::Forget { node: peer(at).node } };
        replicas[0].input(HubInput::Request { id: RequestId(1), request });
    }

    let mut retired = BTreeSet::new();
    talk(replicas, &mut |context| {
        let all = context.seen.iter().filter(|seen| seen.upto == u64::MAX);
        retired.extend(all.map(|seen| seen.origin.node.clone()));
    });
    retired
}

/// Runs anti-entropy between the replicas for four seconds. Calls `look` with each `WireContext` that they exchange,
/// which summarizes the starts that its sender has seen.
fn talk(replicas: &mut [&mut Replica], look: &mut impl FnMut(&WireContext)) {
    let members: Vec<Member> = replicas.iter().map(|replica| replica.me.clone()).collect();
    // Long enough for three comparisons with each peer, including their follow-up messages.
    for _ in 0..400 {
        for at in 0..replicas.len() {
            replicas[at].now += Duration::from_millis(10);
            replicas[at].input(HubInput::Tick);
            for (to, body) in std::mem::take(&mut replicas[at].sent) {
                if let HubMessage::Same { context, .. } | HubMessage::Digests { context, .. } = &body {
                    look(context);
                }

                let from = members[at].clone();
                match members.iter().position(|member| *member == to) {
                    Some(other) => replicas[other].input(HubInput::Message { from, body }),
                    None => answer(replicas[at], to, &body),
                }
            }
        }
    }
}

/// Answers an anti-entropy `Pull` for a peer that only forwards messages. That peer has no registry, so it knows of no
/// children.
fn answer(replica: &mut Replica, from: Member, body: &HubMessage) {
    if let HubMessage::Pull { round, .. } = body {
        let body = HubMessage::Same { round: *round, context: WireContext::default() };
        replica.input(HubInput::Message { from, body });
    }
}

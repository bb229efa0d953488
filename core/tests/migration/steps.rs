//! Moves a child between two hubs step by step, and checks the effects of each input.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{HubConfig, Migration, Redundancy, limits};
use process_hub_core::driver::{
    ChildEvent, Effect, Effects, ExitReason, Packet, Queued, Reply, Request, StateUse, StopReason,
};
use process_hub_core::id::{Boot, Member, Token};
use process_hub_core::internals::{HandoverStep, HubInput, HubMessage, Message, WireOffer};
use process_hub_core::request::{CallError, Target};
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::Steer;

use crate::world::{World, hub_id, id, node, spec};

/// Two hubs and one child. The test plays the child's instances by hand and records the hubs' effects.
pub(crate) struct Moving {
    pub(crate) world: World,
    /// Effects that concern the child, by node.
    pub(crate) seen: Vec<(String, Effect)>,
    /// Whether the receiver's progress reports (`HandoverStep::Ack`) are dropped.
    pub(crate) drops_acks: bool,
    /// Whether the sender's `HandoverStep::Abort` is lost.
    pub(crate) drops_aborts: bool,
    /// Whether receivers answer every offered state as if they had no room for it.
    pub(crate) busy: bool,
    /// Whether the test answers `Effect::BeginServing`. Otherwise each instance succeeds at once, without a record.
    pub(crate) begins_by_hand: bool,
    pub(crate) from: String,
    pub(crate) to: String,
}

impl Moving {
    /// The child runs on `from`, and an operator has just requested its move to `to`.
    pub(crate) fn new(migration: Migration) -> Self {
        Self::among(&["n1", "n2"], migration)
    }

    pub(crate) fn among(names: &[&str], migration: Migration) -> Self {
        let mut moving = Self::at_rest(names, migration);
        moving.request_move();
        moving
    }

    /// The child runs on its owner `from`, and no move has begun.
    pub(crate) fn at_rest(names: &[&str], migration: Migration) -> Self {
        Self::of(names, migration, spec("c"))
    }

    /// Like `at_rest`, with a custom child spec.
    pub(crate) fn of(names: &[&str], migration: Migration, child: ChildSpec) -> Self {
        Self::with(names, HubConfig { migration, ..HubConfig::new(hub_id()) }, child)
    }

    pub(crate) fn with(names: &[&str], config: HubConfig, child: ChildSpec) -> Self {
        let needs_leases = config.partition.is_leased();
        let mut world = World::with(names, config);
        if needs_leases {
            world.run_for(15_000);
        }

        world.start("n1", vec![child], Default::default()).unwrap();
        let from = world.live.keys().next().unwrap().1.as_str().to_owned();
        let to = if from == "n1" { "n2" } else { "n1" }.to_owned();
        Self {
            world,
            seen: Vec::new(),
            drops_acks: false,
            drops_aborts: false,
            busy: false,
            begins_by_hand: false,
            from,
            to,
        }
    }

    /// Requests the child's move to `to`, as an operator would.
    pub(crate) fn request_move(&mut self) {
        let act = Steer::Migrate { id: id("c"), to: node(&self.to), timeout: Duration::from_secs(60) };
        self.world.next += 1;
        let request = process_hub_core::id::RequestId(self.world.next);
        let from = self.from.clone();
        self.input(&from, HubInput::Request { id: request, request: Request::Steer { hub: hub_id(), act } });
        self.run();
    }

    /// Passes an input to a hub. Queues the messages that it sends, and records its other effects.
    pub(crate) fn input(&mut self, name: &str, input: HubInput) {
        let mut effects = Effects::new();
        let now = self.world.now;
        let Some(hub) = self.world.hubs.get_mut(&node(name)) else { return };
        hub.step(now, input, &mut effects);

        let me = self.world.member(name).unwrap();
        let mut beginning = Vec::new();
        for effect in effects {
            match effect {
                Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } => {
                    if self.drops_acks && matches!(body, HubMessage::Handover { step: HandoverStep::Ack { .. }, .. }) {
                        continue;
                    }
                    if self.drops_aborts && matches!(body, HubMessage::Handover { step: HandoverStep::Abort, .. }) {
                        continue;
                    }
                    self.world.wires.push_back((me.clone(), to, body));
                }
                Effect::Reply { id, reply } => drop(self.world.replies.insert(id, reply)),
                Effect::BeginServing { sequence, .. } if !self.begins_by_hand => beginning.push(sequence),
                effect => self.seen.push((name.to_owned(), effect)),
            }
        }

        for sequence in beginning {
            self.input(name, HubInput::Child { sequence, event: ChildEvent::ServingBegun { result: Ok(()) } });
        }
    }

    /// Delivers messages and due ticks until the hubs are idle.
    pub(crate) fn run(&mut self) {
        loop {
            if let Some((from, to, body)) = self.world.wires.pop_front() {
                if self.busy
                    && let HubMessage::Handover { id, source, to: at, attempt, step: HandoverStep::Offer(_) } = &body
                {
                    let step = HandoverStep::Ack { upto: 0, granted: 0 };
                    let none =
                        HubMessage::Handover { id: id.clone(), source: *source, to: *at, attempt: *attempt, step };
                    self.world.wires.push_back((to, from, none));
                    continue;
                }

                if !self.world.cut.contains(&(from.node.clone(), to.node.clone())) {
                    let to = to.node.as_str().to_owned();
                    self.input(&to, HubInput::Message { from, body });
                }
                continue;
            }

            let Some(due) = self.world.due_hubs() else { return };
            for name in due {
                self.input(name.as_str(), HubInput::Tick);
            }
        }
    }

    /// Cuts the links between `some` and `others`, and reports each side as down to the other.
    pub(crate) fn partition(&mut self, some: &[&Member], others: &[&Member]) {
        for (one, other) in some.iter().flat_map(|one| others.iter().map(move |other| (*one, *other))) {
            for (at, gone) in [(one, other), (other, one)] {
                self.world.cut.insert((at.node.clone(), gone.node.clone()));
                self.input(at.node.as_str(), HubInput::MemberDown(gone.clone()));
            }
        }
    }

    pub(crate) fn wait(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(50) {
            self.world.now += Duration::from_millis(50);
            self.run();
        }
    }

    pub(crate) fn child(&mut self, name: &str, sequence: u64, event: ChildEvent) {
        self.input(name, HubInput::Child { sequence, event });
        self.run();
    }

    /// Takes the effects on the child since the last call, as short strings such as `"old: serve"`.
    pub(crate) fn take_effects(&mut self) -> Vec<String> {
        let mut words = Vec::new();
        for (name, effect) in self.seen.drain(..) {
            let word = match effect {
                Effect::Start { standby, .. } => format!("start{}", if standby { " standby" } else { "" }),
                Effect::Stop { why, .. } => format!("stop {why:?}"),
                Effect::TakeState { .. } => "take".to_owned(),
                Effect::GiveState { state, why, .. } => {
                    format!("give {}{}", state.len(), if why == StateUse::Handover { "" } else { " merge" })
                }
                Effect::BeginServing { .. } => "begin".to_owned(),
                Effect::Serve { .. } => "serve".to_owned(),
                Effect::Deliver { payload, .. } => format!("deliver {}", String::from_utf8_lossy(&payload)),
                _ => continue,
            };
            let side = if name == self.from { "old" } else { "new" };
            words.push(format!("{side}: {word}"));
        }

        words
    }

    pub(crate) fn old(&mut self, event: ChildEvent) {
        let from = self.from.clone();
        let sequence = 1;
        self.child(&from, sequence, event);
    }

    pub(crate) fn new_copy(&mut self, event: ChildEvent) {
        let to = self.to.clone();
        let sequence = self.world.hubs[&node(&to)].local().next().unwrap().1;
        self.child(&to, sequence, event);
    }

    pub(crate) fn state(&mut self, attempt: u32, state: &[u8], queued: Vec<Queued>) {
        self.old(ChildEvent::State { attempt, state: Ok(Bytes::copy_from_slice(state)), queued });
    }

    pub(crate) fn call(&mut self, at: &str, payload: &'static str) -> process_hub_core::id::RequestId {
        self.call_to(at, Target::Child(id("c")), payload)
    }

    pub(crate) fn call_to(&mut self, at: &str, to: Target, payload: &'static str) -> process_hub_core::id::RequestId {
        self.world.next += 1;
        let request = process_hub_core::id::RequestId(self.world.next);
        let call = Request::Call { hub: hub_id(), to, payload: payload.into(), timeout: Duration::from_secs(30) };
        self.input(at, HubInput::Request { id: request, request: call });
        self.run();
        request
    }
}

pub(crate) fn hot() -> Migration {
    Migration::hot_swap().with_handover()
}

pub(crate) fn cold() -> Migration {
    Migration::cold_swap().with_handover()
}

#[test]
fn a_hub_with_replicas_has_no_handover() {
    let redundancy = Redundancy::Replication {
        factor: process_hub_core::config::Factor::Copies(2),
        model: process_hub_core::config::Model::ActiveActive,
        signal: process_hub_core::config::Signal::None,
    };

    for migration in [hot(), cold()] {
        let config = HubConfig { migration, redundancy: redundancy.clone(), ..HubConfig::new(hub_id()) };
        assert!(!config.hands_over());

        let world = World::with(&["n1"], config);
        assert!(!world.hubs["n1"].config().migration.hands_over());
    }
}

#[test]
fn hot_swap_goes_step_by_step() {
    let mut moving = Moving::new(hot());
    assert_eq!(moving.take_effects(), ["new: start standby"]);
    moving.new_copy(ChildEvent::Started);
    assert_eq!(moving.take_effects(), ["old: take"]);

    moving.state(1, b"state", Vec::new());
    assert_eq!(moving.take_effects(), ["new: give 5"]);
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    assert_eq!(moving.take_effects(), ["new: serve", "old: stop Moved"]);

    moving.old(ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.wait(1_000);
    assert_eq!(moving.take_effects(), [""; 0]);
    assert!(moving.world.hubs.values().all(|hub| hub.migrations() == 0));
}

#[test]
fn cold_swap_stops_before_it_starts() {
    let mut moving = Moving::new(cold());
    assert_eq!(moving.take_effects(), ["old: take"]);
    moving.state(1, b"state", Vec::new());
    assert_eq!(moving.take_effects(), ["old: stop Moved"]);

    moving.old(ChildEvent::Exited { reason: ExitReason::Shutdown });
    assert_eq!(moving.take_effects(), ["new: start standby"]);
    moving.new_copy(ChildEvent::Started);
    assert_eq!(moving.take_effects(), ["new: give 5"]);

    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    assert_eq!(moving.take_effects(), ["new: serve"]);
    moving.wait(1_000);
    assert!(moving.world.hubs.values().all(|hub| hub.migrations() == 0));
}

/// The target of a move is lost, so the child returns to the node that keeps its state. That node must keep the state
/// until a new copy serves with it, even if earlier attempts fail.
#[test]
fn kept_state_outlasts_failed_standbys() {
    let mut moving = Moving::new(cold());
    moving.state(1, b"state", Vec::new());
    moving.old(ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.take_effects();

    let from = moving.from.clone();
    let to = moving.to.clone();
    let gone = moving.world.member(&to).unwrap();
    moving.input(&from, HubInput::MemberDown(gone));
    moving.run();
    assert_eq!(moving.take_effects(), ["old: start standby"]);

    moving.child(&from, 2, ChildEvent::StartFailed { reason: "not now".into() });
    moving.wait(300);
    assert_eq!(moving.take_effects(), ["old: start standby"]);
    moving.child(&from, 3, ChildEvent::Started);
    assert_eq!(moving.take_effects(), ["old: give 5"]);

    moving.child(&from, 3, ChildEvent::StateTaken { result: Err("not now".into()) });
    assert_eq!(moving.take_effects(), ["old: stop NotNeeded"]);

    moving.child(&from, 3, ChildEvent::Exited { reason: ExitReason::Shutdown });
    moving.wait(1_100);
    assert_eq!(moving.take_effects(), ["old: start standby"]);

    moving.child(&from, 4, ChildEvent::Started);
    moving.child(&from, 4, ChildEvent::StateTaken { result: Ok(()) });
    assert_eq!(moving.take_effects(), ["old: give 5", "old: serve"]);

    moving.wait(1_000);
    assert_eq!(moving.world.hubs[&node(&from)].migrations(), 0);
}

/// After a partition, one node runs a copy of the child and another keeps a stopped copy's state. They must not each be
/// discarded in favour of the other, which would lose both states.
#[test]
fn copy_and_kept_state_never_both_yield() {
    for has_begun in [false, true] {
        let mut moving = Moving::at_rest(&["n1", "n2", "n3"], cold());
        let from = moving.from.clone();
        let to = moving.to.clone();
        let third = ["n1", "n2", "n3"]
            .into_iter()
            .find(|name| *name != from && *name != to)
            .unwrap();
        let [old, taker, cut_off] = [&from, &to, third].map(|name| moving.world.member(name).unwrap());
        moving.partition(&[&old, &taker], &[&cut_off]);
        moving.run();
        moving.child(third, 1, ChildEvent::Started);
        // The old copy restarts twice, so it has a higher token than the copy on the node that is cut off.
        for sequence in 1..3 {
            moving.child(&from, sequence, ChildEvent::Exited { reason: ExitReason::Error("failed".into()) });
            moving.wait(1_000);
            moving.child(&from, sequence + 1, ChildEvent::Started);
        }
        moving.request_move();
        let state =
            |state: &'static [u8]| ChildEvent::State { attempt: 1, state: Ok(state.into()), queued: Vec::new() };
        moving.child(&from, 3, state(b"state"));
        moving.child(&from, 3, ChildEvent::Exited { reason: ExitReason::Shutdown });
        moving.take_effects();

        // The move's target is lost, and the node that was cut off is back.
        moving.world.cut.clear();
        if has_begun {
            moving.partition(&[&old], &[&taker]);
        }
        for (at, back) in [(&old, &cut_off), (&cut_off, &old)] {
            moving.input(at.node.as_str(), HubInput::MemberUp(back.clone()));
        }
        moving.partition(&[&old], &[&taker]);
        moving.run();
        moving.child(third, 1, state(b"another"));
        moving.child(third, 1, ChildEvent::Exited { reason: ExitReason::Shutdown });
        let [begins, ends] = ["old: start standby", if has_begun { "new: stop Moved" } else { "new: stop Superseded" }];
        let steps = if has_begun {
            [begins, "new: take", ends]
        } else {
            ["new: take", ends, begins]
        };
        assert_eq!(moving.take_effects(), steps);
        moving.child(&from, 4, ChildEvent::Started);
        assert_eq!(moving.take_effects(), ["old: give 5"]);
        moving.child(&from, 4, ChildEvent::StateTaken { result: Ok(()) });
        assert_eq!(moving.take_effects(), ["old: serve", "old: give 7 merge"]);
    }
}

#[test]
fn kept_state_waits_although_every_copy_rejects_it() {
    let mut moving = Moving::new(cold());
    moving.state(1, b"state", Vec::new());
    moving.old(ChildEvent::Exited { reason: ExitReason::Shutdown });

    let from = moving.from.clone();
    let to = moving.to.clone();
    let gone = moving.world.member(&to).unwrap();
    moving.input(&from, HubInput::MemberDown(gone));
    moving.run();

    let mut last_try = moving.world.now;
    let limit = moving.world.now + Duration::from_secs(700);
    while moving.world.now < limit {
        moving.wait(100);
        let Some((_, sequence)) = moving.world.hubs[&node(&from)].local().next() else { continue };
        for word in moving.take_effects() {
            match word.as_str() {
                "old: start standby" => moving.child(&from, sequence, ChildEvent::Started),
                "old: start" => panic!("a copy begins without the state"),
                "old: stop NotNeeded" => {
                    moving.child(&from, sequence, ChildEvent::Exited { reason: ExitReason::Shutdown });
                }
                word if word.starts_with("old: give") => {
                    last_try = moving.world.now;
                    moving.child(&from, sequence, ChildEvent::StateTaken { result: Err("never".into()) });
                }
                _ => {}
            }
        }
    }
    assert!(limit.since(last_try) < Duration::from_secs(10));
}

/// A copy is frozen (handles no messages) during its handover. A call that waits too long for it is returned to the
/// caller's node, which holds the call until that copy serves again.
#[test]
fn remote_call_reaches_a_resumed_copy() {
    let mut moving = Moving::among(&["n1", "n2", "n3"], hot());
    let from = moving.from.clone();
    let to = moving.to.clone();
    let caller = ["n1", "n2", "n3"]
        .into_iter()
        .find(|name| *name != from && *name != to)
        .unwrap();

    moving.new_copy(ChildEvent::Started);
    moving.state(1, b"state", Vec::new());
    moving.call(caller, "x");
    moving.world.cut.insert((node(&from), node(&to)));
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    moving.wait(10_000);
    moving.take_effects();

    let gone = moving.world.member(&to).unwrap();
    for name in [&*from, caller] {
        moving.input(name, HubInput::MemberDown(gone.clone()));
    }
    moving.wait(100);
    assert_eq!(moving.take_effects(), ["old: serve", "old: deliver x"]);
}

#[test]
fn refused_snapshot_resumes_and_retries() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    moving.take_effects();
    moving.old(ChildEvent::State { attempt: 1, state: Err("not now".into()), queued: Vec::new() });
    assert_eq!(moving.take_effects(), ["old: serve"]);

    moving.wait(1_100);
    assert_eq!(moving.take_effects(), ["old: take"]);
}

/// If a snapshot arrives after its timeout, its queued messages are delivered again and its state is ignored.
#[test]
fn a_late_answer_changes_nothing() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    moving.take_effects();
    moving.wait(5_100);
    assert_eq!(moving.take_effects(), ["old: serve"]);

    let queued = vec![Queued::new(None, "late".into(), None)];
    moving.state(1, b"state", queued);
    assert_eq!(moving.take_effects(), ["old: deliver late"]);

    moving.wait(1_100);
    assert_eq!(moving.take_effects(), ["old: take"], "a second attempt begins");

    moving.state(1, b"state", Vec::new());
    assert_eq!(moving.take_effects(), [""; 0], "the snapshot of the cancelled attempt is ignored");
    moving.state(2, b"state", Vec::new());
    assert_eq!(moving.take_effects(), ["new: give 5"]);
}

#[test]
fn messages_wait_and_follow() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    let from = moving.from.clone();
    let to = moving.to.clone();
    moving.take_effects();

    let here = moving.call(&from, "here");
    let there = moving.call(&to, "there");
    assert_eq!(moving.take_effects(), [""; 0], "the old copy is handed nothing");

    let queued = vec![Queued::new(None, "cast".into(), None)];
    moving.state(1, b"state", queued);
    moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
    let wanted = moving.take_effects();
    assert_eq!(wanted[..3], ["new: give 5", "new: serve", "old: stop Moved"]);

    let mut delivered: Vec<&str> = wanted[3..].iter().map(String::as_str).collect();
    delivered.sort_unstable();
    assert_eq!(delivered, ["new: deliver cast", "new: deliver here", "new: deliver there"]);
    assert!([here, there].iter().all(|request| !moving.world.replies.contains_key(request)));
}

#[test]
fn a_frozen_childs_backlog_is_bounded_in_bytes() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);

    let from = moving.from.clone();
    let large: &str = "x".repeat(limits::PAYLOAD).leak();
    let calls: Vec<_> = (0..limits::BACKLOG_BYTES / 16 / limits::PAYLOAD)
        .map(|_| moving.call(&from, large))
        .collect();
    let last = calls.last().unwrap();
    assert_eq!(moving.world.replies.remove(last), Some(Reply::Call(Err(CallError::Overloaded(id("c"))))));
    assert!(calls.iter().all(|call| !moving.world.replies.contains_key(call)));
}

/// On a timeout before `Commit`, the old copy resumes and receives the messages that were queued meanwhile.
#[test]
fn slow_move_is_aborted() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);

    let from = moving.from.clone();
    moving.call(&from, "x");
    moving.state(1, b"state", Vec::new());
    moving.take_effects();
    moving.wait(5_100);
    assert_eq!(moving.take_effects(), ["new: stop NotNeeded", "old: serve", "old: deliver x"]);
}

/// After `Commit` there is no timeout: the old copy stays frozen until its node learns the new copy's fate.
#[test]
fn old_copy_stays_frozen_on_unknown_outcome() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    moving.state(1, b"state", Vec::new());

    let from = moving.from.clone();
    let to = moving.to.clone();
    moving.take_effects();
    moving.world.cut.insert((node(&from), node(&to)));

    let taken = ChildEvent::StateTaken { result: Ok(()) };
    moving.new_copy(taken);
    moving.wait(3_000);
    assert_eq!(moving.take_effects(), [""; 0], "it stays frozen");

    let gone = moving.world.member(&to).unwrap();
    moving.input(&from, HubInput::MemberDown(gone));
    moving.wait(100);
    assert_eq!(moving.take_effects(), ["old: serve"], "the new copy's node counts as crashed");
}

/// While the successor's fate is unknown, a call to the old copy's pid waits for `retention` and then fails as not
/// handled. (A call to the child's id would be sent again by the caller's hub.)
#[test]
fn queued_calls_expire_after_retention() {
    let hot = |retention| match hot() {
        Migration::HotSwap { handover, state_query_timeout, child_migration_timeout, .. } => {
            Migration::HotSwap { handover, state_query_timeout, child_migration_timeout, retention }
        }
        other => other,
    };

    for retention in [2, 8] {
        let mut moving = Moving::new(hot(Duration::from_secs(retention)));
        moving.new_copy(ChildEvent::Started);
        moving.state(1, b"state", Vec::new());

        let from = moving.from.clone();
        let to = moving.to.clone();
        let pid = moving.world.hubs[&node(&from)].registry().lookup(&id("c")).unwrap().placements[0]
            .pid
            .clone();
        let call = moving.call_to(&from, Target::Pid(id("c"), pid), "x");
        moving.world.cut.insert((node(&from), node(&to)));

        moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
        moving.take_effects();
        moving.wait(retention * 1_000 - 100);
        assert!(!moving.world.replies.contains_key(&call), "{retention} s are not over");

        moving.wait(200);
        let reply = moving.world.replies.remove(&call);
        assert_eq!(reply, Some(Reply::Call(Err(CallError::NotFound(id("c"))))), "it was not handled");
        assert_eq!(moving.take_effects(), [""; 0], "the copy itself stays frozen");
    }
}

#[test]
fn oversized_or_corrupt_state_is_rejected() {
    let mut moving = Moving::new(hot());
    moving.new_copy(ChildEvent::Started);
    moving.take_effects();

    let from = moving.from.clone();
    let to = moving.to.clone();
    let source = moving.world.member(&from).unwrap();
    let at = moving.world.hubs[&node(&to)].local().next().unwrap().1;
    let send_step = |moving: &mut Moving, from: &Member, step: HandoverStep| {
        let body = HubMessage::Handover { id: id("c"), source: 1, to: at, attempt: 7, step };
        moving.input(&to, HubInput::Message { from: from.clone(), body });
        moving.run();
    };

    let offer = |len: u64| HandoverStep::Offer(WireOffer::plain(len, 1, StateUse::Handover, 1));
    send_step(&mut moving, &source, offer(limits::STATE as u64 + 1));
    send_step(&mut moving, &source, HandoverStep::Commit);
    send_step(&mut moving, &source, HandoverStep::Chunk { offset: 0, bytes: "x".into() });

    let stranger = Member { node: node("n9"), boot: Boot(1) };
    send_step(&mut moving, &stranger, offer(1));
    assert_eq!(moving.take_effects(), [""; 0]);

    send_step(&mut moving, &source, offer(4));
    send_step(&mut moving, &source, HandoverStep::Chunk { offset: 2, bytes: "te".into() });
    send_step(&mut moving, &source, HandoverStep::Chunk { offset: 0, bytes: "state".into() });
    assert_eq!(moving.take_effects(), [""; 0], "parts that do not fit are dropped");

    send_step(&mut moving, &source, HandoverStep::Chunk { offset: 0, bytes: "stat".into() });
    assert_eq!(moving.take_effects(), [format!("new: stop {:?}", StopReason::NotNeeded)], "its checksum is wrong");
}

/// A copy's snapshot is not taken while the copy is merging another copy's state into its own. Otherwise the successor
/// would lack the merged state.
#[test]
fn snapshot_waits_for_a_pending_merge() {
    let mut moving = Moving::new(hot());
    moving.take_effects();

    let from = moving.from.clone();
    let to = moving.to.clone();
    let other = moving.world.member(&to).unwrap();
    let token = Token { lineage: 0, counter: 1, node: other.node.clone(), boot: other.boot };
    let offer = |moving: &mut Moving, source: u64| {
        for step in [
            HandoverStep::Offer(WireOffer::plain(
                4,
                process_hub_core::hashing::stable_hash(b"lost"),
                StateUse::Merge { token: token.clone() },
                source,
            )),
            HandoverStep::Chunk { offset: 0, bytes: "lost".into() },
        ] {
            let body = HubMessage::Handover { id: id("c"), source, to: 1, attempt: 7, step };
            moving.input(&from, HubInput::Message { from: other.clone(), body });
        }
        moving.run();
    };

    offer(&mut moving, 90);
    assert_eq!(moving.take_effects(), ["old: give 4 merge"]);
    moving.new_copy(ChildEvent::Started);
    assert_eq!(moving.take_effects(), [""; 0], "a snapshot would lack the pending merge");

    moving.old(ChildEvent::StateTaken { result: Ok(()) });
    assert_eq!(moving.take_effects(), ["old: take"]);

    offer(&mut moving, 91);
    moving.state(1, b"state", Vec::new());
    offer(&mut moving, 92);
    assert_eq!(moving.take_effects(), ["new: give 5"], "a frozen copy merges no state");
}

/// If several sources offer their states to one copy at once, the offers are queued. They cannot be ignored, because a
/// source may drop its state before it repeats its offer.
#[test]
fn concurrent_merge_offers_are_queued() {
    let mut moving = Moving::new(hot());
    moving.take_effects();

    let from = moving.from.clone();
    let to = moving.to.clone();
    let other = moving.world.member(&to).unwrap();
    let token = |counter| Token { lineage: 0, counter, node: other.node.clone(), boot: other.boot };
    let send_step = |moving: &mut Moving, source: u64, step: HandoverStep| {
        let body = HubMessage::Handover { id: id("c"), source, to: 1, attempt: 7, step };
        moving.input(&from, HubInput::Message { from: other.clone(), body });
        moving.run();
    };

    let checksum = process_hub_core::hashing::stable_hash(b"lost");
    let offer =
        |source| HandoverStep::Offer(WireOffer::plain(4, checksum, StateUse::Merge { token: token(source) }, source));
    let chunk = HandoverStep::Chunk { offset: 0, bytes: "lost".into() };
    send_step(&mut moving, 90, offer(90));

    for source in [91, 92, 91] {
        send_step(&mut moving, source, offer(source));
        send_step(&mut moving, source, chunk.clone());
    }
    assert_eq!(moving.take_effects(), [""; 0], "each waits until the first has come");

    send_step(&mut moving, 90, chunk.clone());
    assert_eq!(moving.take_effects(), ["old: give 4 merge"]);

    for source in [91, 92] {
        moving.old(ChildEvent::StateTaken { result: Ok(()) });
        send_step(&mut moving, source, chunk.clone());
        assert_eq!(moving.take_effects(), ["old: give 4 merge"], "{source} is next");
    }
}

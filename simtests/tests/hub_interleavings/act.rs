//! The actions of the model and their effects. They stand in for the driver, the network and the membership layer.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::driver::testing::{Instances, Output};
use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Request};
use process_hub_core::id::{Boot, ChildId, Kind, Member, RequestId};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::{StartOptions, StopOptions};
use process_hub_core::spec::{ChildSpec, Role};

use crate::cluster::{Ask, Cluster, node};
use crate::state::{InFlight, Instance, InstancePhase, NODES, PeerStatus, State};

/// One transition of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    /// The oldest message on a link arrives. If a past incarnation sent it, `from` is the sender's index plus
    /// [`NODES`].
    Deliver { from: usize, to: usize },
    /// The oldest due action moves to the back of the queue, `State::agenda`.
    Delay,
    /// The oldest message on a link is lost.
    Lose { from: usize, to: usize },
    /// The oldest message on a link arrives, and stays queued to arrive again.
    Repeat { from: usize, to: usize },
    /// The second message on a link arrives before the first.
    Overtake { from: usize, to: usize },
    /// A node's next timer fires.
    Wake { at: usize },
    /// An instance is up.
    Up { at: usize, sequence: u64 },
    /// An instance that was asked to stop has exited.
    Ended { at: usize, sequence: u64 },
    /// The client makes the next request of its script.
    Ask,
    /// A node crashes. Messages that it has already sent may still arrive.
    Crash { at: usize },
    /// A node starts a new incarnation with no state.
    Boot { at: usize },
    /// A node is cut off from all others. Messages in flight are lost.
    Cut { at: usize },
    /// All links are back.
    Heal,
    /// The membership layer of node `at` reports node `of` as down.
    Down { at: usize, of: usize },
    /// The membership layer of node `at` reports node `with` as up, or as reachable again.
    Meet { at: usize, with: usize },
}

/// The model fires a timer at once if it is due within this time. The hub uses such short timers to batch its
/// broadcasts.
const SOON: Duration = Duration::from_millis(2);

impl Cluster {
    /// Applies an action to a state.
    pub(crate) fn apply(&self, state: &mut State, action: Action) {
        match action {
            Action::Deliver { from, to } => {
                // Remove this delivery from the agenda (the queue of due actions), so that the link's next message
                // joins at the back.
                state.agenda.retain(|next| *next != action);
                if let Some(letter) = take(state, (from, to), 0) {
                    self.deliver(state, from, to, &letter);
                }
            }
            Action::Delay => {
                state.budget.delays -= 1;
                state.agenda.rotate_left(1);
            }
            Action::Lose { from, to } => {
                state.budget.losses -= 1;
                take(state, (from, to), 0);
            }
            Action::Repeat { from, to } => {
                state.budget.repeats -= 1;
                if let Some(letter) = state.wires.get(&(from, to)).and_then(|letters| letters.front()).cloned() {
                    self.deliver(state, from, to, &letter);
                }
            }
            Action::Overtake { from, to } => {
                state.budget.overtakes -= 1;
                if let Some(letter) = take(state, (from, to), 1) {
                    self.deliver(state, from, to, &letter);
                }
            }
            Action::Wake { at } => {
                state.budget.wakes = state.budget.wakes.saturating_sub(1);
                if let Some(side) = &mut state.nodes[at] {
                    side.now = side.hub.next_timeout().map_or(side.now, |due| due.max(side.now));
                }
                self.feed(state, at, HubInput::Tick);
            }
            Action::Up { at, sequence } => {
                self.feed(state, at, HubInput::Child { sequence, event: ChildEvent::Started });
            }
            Action::Ended { at, sequence } => self.ended(state, at, sequence),
            Action::Ask => self.ask(state),
            Action::Crash { at } => {
                state.budget.crashes -= 1;
                state.nodes[at] = None;
                break_links(state, at, false);
            }
            Action::Boot { at } => self.begin_incarnation(state, at),
            Action::Cut { at } => {
                state.budget.cuts -= 1;
                break_links(state, at, true);
            }
            Action::Heal => state.linked = [[true; NODES]; NODES],
            Action::Down { at, of } => {
                state.peer_status[at][of] = PeerStatus::Down;
                state.wires.remove(&(of, at));
                self.feed(state, at, HubInput::MemberDown(member(state, of)));
            }
            Action::Meet { at, with } => {
                let before = std::mem::replace(&mut state.peer_status[at][with], PeerStatus::Up);
                let other = member(state, with);
                let input = if before == PeerStatus::Broken {
                    HubInput::Reachable(other)
                } else {
                    HubInput::MemberUp(other)
                };
                self.feed(state, at, input);
            }
        }
        self.prune_shared_views(state);
    }

    fn deliver(&self, state: &mut State, from: usize, to: usize, letter: &InFlight) {
        // A message reaches only the incarnation that it was sent to.
        if state.nodes[to].is_some() && letter.boots.0 == state.boots[to] {
            let from = Member { node: node(from % NODES), boot: letter.boots.1 };
            self.feed(state, to, HubInput::Message { from, body: letter.body.clone() });
        }
    }

    fn ended(&self, state: &mut State, at: usize, sequence: u64) {
        let event = match instance(state, at, sequence).map(|instance| instance.phase) {
            Some(InstancePhase::Ending { was_up: false }) => {
                ChildEvent::StartFailed { reason: "was told to end".into() }
            }
            _ => ChildEvent::Exited { reason: ExitReason::Shutdown },
        };
        self.feed(state, at, HubInput::Child { sequence, event });
    }

    fn ask(&self, state: &mut State) {
        let Some(ask) = self.scenario.script.get(state.asked).copied() else { return };
        let id = RequestId(state.asked as u64);
        state.asked += 1;

        let hub = self.scenario.config.id.clone();
        let child = |name: &str| ChildId::new(name).unwrap();
        let patient = Duration::from_secs(24 * 3_600);
        let request = match ask {
            Ask::Leave(at) => return self.feed(state, at, HubInput::Leave),
            Ask::LeaveSoon(at) => {
                if let Some(side) = &mut state.nodes[at] {
                    Arc::make_mut(&mut side.hub).plan_leave(side.now, side.now + 6 * SOON);
                }
                return self.feed(state, at, HubInput::Leave);
            }
            Ask::Start(_, name) => Request::Start {
                hub,
                children: vec![ChildSpec::new(child(name), Kind::new("k").unwrap(), [])],
                options: StartOptions { timeout: patient, ..StartOptions::default() },
            },
            Ask::Stop(_, name) => Request::Stop {
                hub,
                ids: vec![child(name)],
                options: StopOptions { timeout: patient, ..StopOptions::default() },
            },
        };

        self.feed(state, ask.at(), HubInput::Request { id, request });
    }

    fn begin_incarnation(&self, state: &mut State, at: usize) {
        state.budget.restarts -= 1;
        state.boots[at] = Boot(state.boots[at].0 + 1);
        let boot = state.boots[at];
        state.nodes[at] = Some(self.boot(at, boot, false));

        for other in (0..NODES).filter(|other| *other != at) {
            state.linked[at][other] = true;
            state.linked[other][at] = true;
            state.peer_status[at][other] = PeerStatus::Down;
            // Set the node to `Down` at each peer, so that peers that still know its previous incarnation will meet the
            // new one.
            state.peer_status[other][at] = PeerStatus::Down;
            state.wires.remove(&(other, at));

            // The previous incarnation's last messages get a separate queue, so they may arrive at any time.
            if let Some(late) = state.wires.remove(&(at, other)) {
                state.wires.insert((at + NODES, other), late);
            }
        }
    }

    /// Feeds one input to a hub, fires the timers that are due within [`SOON`], and carries out the effects.
    fn feed(&self, state: &mut State, at: usize, input: HubInput) {
        let Some(side) = &state.nodes[at] else { return };
        let mut hub = Hub::clone(&side.hub);
        let mut host = Instances::clone(&side.host);

        let mut now = side.now;
        let soon = now + SOON;
        let mut answers = VecDeque::new();
        let mut next = Some((now, input));
        while let Some((due, input)) = next {
            now = now.max(due);
            let mut outputs = Vec::new();
            let step = || host.step(&mut hub, now, input, |output, _| outputs.push(output));
            // A panic becomes a violation, so that the checker prints the actions that lead to it.
            if catch_unwind(AssertUnwindSafe(step)).is_err() {
                state.broken.insert("LOCAL, ROBUST");
                return;
            }

            answers.extend(outputs.iter().filter_map(answer_of_handover));
            self.carry_out(state, at, &hub, outputs);

            // Acknowledgements stay deferred only while a row may come to carry them, or no state would be at rest.
            let mut instances = state.nodes[at].iter().flat_map(|side| side.instances.values());
            if instances.all(|instance| instance.phase != InstancePhase::Starting) {
                hub.hurry_acks();
            }

            let tick = hub.next_timeout().filter(|due| *due <= soon).map(|due| (due, HubInput::Tick));
            next = answers.pop_front().map(|answer| (now, answer)).or(tick);
        }

        self.note_removed(state, at, &hub);
        if let Some(side) = &mut state.nodes[at] {
            side.advance(hub, host, now);
        }
    }

    fn carry_out(&self, state: &mut State, at: usize, hub: &Hub, outputs: Vec<Output>) {
        let members = hub.view();
        let sees = (0..NODES).filter(|&other| members.contains(&member(state, other)));
        let sees = sees.fold(0, |sees, other| sees | 1 << other);
        if let Some(side) = &mut state.nodes[at] {
            side.sees = sees;
        }
        self.prune_shared_views(state);

        let locked = hub.is_locked();
        for output in outputs {
            match output {
                Output::Ended(ended) => {
                    if let Some(side) = &mut state.nodes[at] {
                        side.instances.remove(&ended.pid.sequence);
                    }
                }
                Output::Send(to, body) => self.send(state, at, &to, body),
                Output::Effect(Effect::Start { spec, pid, role, standby, .. }, _) => {
                    if locked {
                        state.broken.insert("LOCKED");
                    }
                    if !standby && self.must_keep_states(state) {
                        state.broken.insert("HANDOVER");
                    }
                    self.begin_instance(state, at, (pid.sequence, &spec.id), role);
                }
                Output::Effect(Effect::SetRole { sequence, role, .. }, _) => {
                    let promoted = instance(state, at, sequence).is_some_and(|instance| instance.role != role);
                    if promoted && role == Role::Active {
                        self.activate(state, at, sequence);
                    }
                    if let Some(instance) = instance(state, at, sequence) {
                        instance.role = role;
                    }
                }
                Output::Effect(Effect::Reply { id, .. }, _) => {
                    let answers = state.answers.entry(id.0).or_default();
                    *answers += 1;
                    if *answers > 1 {
                        state.broken.insert("ANSWERED");
                    }
                }
                _ => {}
            }
        }
    }

    /// Whether the children run with handover, and no node has crashed, so that no child may start from its arguments.
    fn must_keep_states(&self, state: &State) -> bool {
        let scenario = &self.scenario;
        scenario.config.migration.hands_over() && state.asked > scenario.before.len() && state.alive().count() == NODES
    }

    fn send(&self, state: &mut State, at: usize, to: &Member, body: HubMessage) {
        let Some(side) = &state.nodes[at] else { return };
        if let HubMessage::Listing { entries, .. } = &body
            && entries.iter().any(|entry| side.removed.contains(&entry.spec.id))
        {
            state.broken.insert("UNDONE");
        }

        let Some(other) = (0..NODES).find(|&other| node(other) == to.node) else { return };
        if state.linked[at][other] && state.nodes[other].is_some() {
            let letter = InFlight::new(body, (to.boot, state.boots[at]));
            state.wires.entry((at, other)).or_default().push_back(Arc::new(letter));
        }
    }

    fn begin_instance(&self, state: &mut State, at: usize, (sequence, child): (u64, &ChildId), role: Role) {
        let beside = mutual(state, at);
        let others = state
            .alive()
            .filter(|(other, _)| *other != at)
            .flat_map(|(_, side)| side.instances_of(child));
        let elsewhere = others.filter(|instance| instance.shared_view & (1 << at) != 0).count();
        if elsewhere >= self.copies() {
            state.broken.insert("COLD");
        }

        let Some(side) = &mut state.nodes[at] else { return };
        if side.removed.contains(child) {
            state.broken.insert("UNDONE");
        }

        let instance = Instance {
            child: child.clone(),
            phase: InstancePhase::Starting,
            role,
            shared_view: beside,
            active_shared_view: beside,
        };

        side.instances.insert(sequence, instance);
        if role == Role::Active && self.has_one_active() {
            self.activate(state, at, sequence);
        }
    }

    /// Records that a copy becomes active, and checks invariant SINGLE of `simtests/README.md`.
    fn activate(&self, state: &mut State, at: usize, sequence: u64) {
        let beside = mutual(state, at);
        let Some(mine) = instance(state, at, sequence) else { return };
        mine.active_shared_view = beside;

        let child = mine.child.clone();
        let other_active = state.alive().filter(|(other, _)| *other != at).any(|(_, side)| {
            let mut copies = side.instances_of(&child);
            copies.any(|copy| copy.role == Role::Active && copy.active_shared_view & (1 << at) != 0)
        });
        if other_active {
            state.broken.insert("SINGLE");
        }
    }

    /// Records the stops that a node has learnt of in this step, and checks that no stopped child is
    /// declared again (UNDONE in `simtests/README.md`).
    fn note_removed(&self, state: &mut State, at: usize, hub: &Hub) {
        let Some(side) = &mut state.nodes[at] else { return };
        let is_declared = |hub: &Hub, child| hub.registry().lookup(child).is_some_and(|found| found.spec.is_some());
        for child in &self.children {
            if is_declared(hub, child) {
                if side.removed.contains(child) {
                    state.broken.insert("UNDONE");
                }
            } else if is_declared(&side.hub, child) {
                side.removed.insert(child.clone());
            }
        }
    }

    /// Removes from each instance's `shared_view` and `active_shared_view` the nodes that no longer share a view with
    /// its node.
    fn prune_shared_views(&self, state: &mut State) {
        for at in 0..NODES {
            let beside = mutual(state, at);
            let Some(side) = &mut state.nodes[at] else { continue };
            for instance in side.instances.values_mut() {
                instance.shared_view &= beside;
                instance.active_shared_view &= beside;
            }
        }
    }
}

/// The callbacks of a handover succeed at once.
fn answer_of_handover(output: &Output) -> Option<HubInput> {
    let (sequence, event) = match *output {
        Output::Effect(Effect::TakeState { sequence, attempt, .. }, _) => {
            (sequence, ChildEvent::State { attempt, state: Ok("state".into()), queued: Vec::new() })
        }
        Output::Effect(Effect::GiveState { sequence, .. }, _) => (sequence, ChildEvent::StateTaken { result: Ok(()) }),
        Output::Effect(Effect::BeginServing { sequence, .. }, _) => {
            (sequence, ChildEvent::ServingBegun { result: Ok(()) })
        }
        _ => return None,
    };
    Some(HubInput::Child { sequence, event })
}

/// A bit mask of the nodes that are in the view of `at` and have `at` in theirs.
fn mutual(state: &State, at: usize) -> u8 {
    (0..NODES)
        .filter(|&other| other != at && state.is_mutual(at, other))
        .fold(0, |mask, other| mask | 1 << other)
}

fn instance(state: &mut State, at: usize, sequence: u64) -> Option<&mut Instance> {
    state.nodes[at].as_mut()?.instances.get_mut(&sequence)
}

fn member(state: &State, at: usize) -> Member {
    Member { node: node(at), boot: state.boots[at] }
}

fn take(state: &mut State, ends: (usize, usize), place: usize) -> Option<Arc<InFlight>> {
    let letters = state.wires.get_mut(&ends)?;
    let letter = letters.remove(place);
    if letters.is_empty() {
        state.wires.remove(&ends);
    }
    letter
}

/// Breaks the links of a node and drops the messages to it. With `both`, also drops the messages from it.
fn break_links(state: &mut State, at: usize, both: bool) {
    for other in (0..NODES).filter(|other| *other != at) {
        state.linked[at][other] = false;
        state.linked[other][at] = false;
        state.wires.remove(&(other, at));
        if both {
            state.wires.remove(&(at, other));
        }

        for (a, b) in [(at, other), (other, at)] {
            if state.peer_status[a][b] == PeerStatus::Up {
                state.peer_status[a][b] = PeerStatus::Broken;
            }
        }
    }
}

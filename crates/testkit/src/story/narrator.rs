//! Writes the story's lines about children. Only a run that explains a failure has a narrator.

use std::collections::BTreeMap;
use std::fmt::{Arguments, Debug, Display};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::{Outgoing, Topic};
use process_hub_typed::core::Node;
use process_hub_typed::core::driver::{CallKey, ChildEvent, DropCause, Effect, Effects, ExitReason, Input, StateUse};
use process_hub_typed::{ChildId, ChildSpec, HubId, StopReason};

use super::LineKind;
use super::states::{Answers, differences};
use crate::history::hands_over;
use crate::log::{Event, format_span};
use crate::notes;
use crate::platform::name;
use crate::process::Process;
use crate::transcript::Content;
use crate::world::{World, lock};

#[derive(Default)]
pub(crate) struct Narrator {
    instances: BTreeMap<(usize, HubId, u64), Instance>,
    /// The words for each message that awaits a reply.
    open_calls: BTreeMap<(HubId, CallKey), String>,
    /// The children that have sent each message that is still on its way to this receiver, oldest first.
    senders: BTreeMap<(ChildId, Bytes), Vec<ChildId>>,
    answers: BTreeMap<ChildId, Answers>,
    /// Each child's `Debug` form at its latest snapshot.
    states: BTreeMap<ChildId, String>,
}

struct Instance {
    spec: Arc<ChildSpec>,
    is_standby: bool,
    is_merging: bool,
    /// Whether the state that the instance was last given is empty.
    is_given_nothing: bool,
}

impl Process {
    pub(crate) fn narrator(&self) -> Option<MutexGuard<'_, Narrator>> {
        (self.world.keeps_events && !self.is_killed()).then(|| lock(&self.world.narrator))
    }
}

impl World {
    /// Adds a line about an instance. `act` completes a sentence that begins with the child's name.
    pub(crate) fn narrate(&self, machine: usize, child: &ChildId, kind: LineKind, act: impl Display) {
        if self.keeps_events {
            lock(&self.log).children.insert(child.clone());
            self.log(machine, Event::Custom(kind, format!("{child} on {} {act}.", name(machine))));
        }
    }

    /// The name of a machine, after that of the child for which the present task works.
    pub(crate) fn actor(&self, machine: usize) -> String {
        match notes::current_owner() {
            Some(owner) => format!("{} on {}", owner.1, self.name(machine)),
            None => self.name(machine),
        }
    }
}

impl Narrator {
    pub(crate) fn message_sent(&mut self, sender: &ChildId, message: &Outgoing<'_>) {
        let key = (message.to.clone(), message.payload.clone());
        self.senders.entry(key).or_default().push(sender.clone());
    }

    /// A message that has failed must not lend its sender to a later, equal message.
    pub(crate) fn message_failed(&mut self, sender: &ChildId, message: &Outgoing<'_>) {
        if let Some(senders) = self.senders.get_mut(&(message.to.clone(), message.payload.clone())) {
            senders.retain(|other| other != sender);
        }
    }

    /// The child has had an input that no answer shows.
    pub(crate) fn state_may_change(&mut self, child: &ChildId) {
        self.answers.entry(child.clone()).or_default().may_change();
    }

    pub(crate) fn child_acts(&mut self, process: &Process, child: &ChildId, topic: Topic<'_>, act: Arguments<'_>) {
        if matches!(topic, Topic::Expiry | Topic::Event(_) | Topic::WatchEnd(..)) {
            self.state_may_change(child);
        }

        let (kind, act) = match topic {
            Topic::Event(event) => (LineKind::Traffic, format!("{act}: {}", text(event))),
            Topic::Loss | Topic::WatchEnd(..) => (LineKind::Milestone, act.to_string()),
            Topic::Timer(span) => (LineKind::Belonging, round_span(&act.to_string(), span)),
            _ => (LineKind::Belonging, act.to_string()),
        };
        process.world.narrate(process.machine, child, kind, act);
    }

    pub(crate) fn compare_state(&mut self, process: &Process, child: &ChildId, state: &dyn Debug, is_successor: bool) {
        let state = format!("{state:#?}");
        if !is_successor {
            self.states.insert(child.clone(), state);
        } else if let Some(before) = self.states.get(child) {
            for difference in differences(before, &state) {
                let act = format_args!("differs after its handover, perhaps by design: {difference}");
                process.world.narrate(process.machine, child, LineKind::Remark, act);
            }
        }
    }

    pub(crate) fn observe_input(&mut self, process: &Process, input: &Input) {
        let Input::Child { hub, sequence, event } = input else { return };
        let Some(it) = self.instances.get(&(process.machine, hub.clone(), *sequence)) else { return };
        let spec = it.spec.clone();
        let (kind, act) = match event {
            ChildEvent::Started if it.is_standby => (LineKind::Routine, "starts as a standby".to_owned()),
            ChildEvent::Started => {
                self.answers.remove(&spec.id);
                (LineKind::Routine, "starts".to_owned())
            }
            ChildEvent::StartFailed { reason } => (LineKind::Failure, format!("fails to start: {reason}")),
            ChildEvent::Exited { reason: ExitReason::Error(error) } => (LineKind::Failure, format!("fails: {error}")),
            ChildEvent::Exited { .. } => (LineKind::Routine, "stops".to_owned()),
            ChildEvent::State { state, .. } => {
                let act = match state {
                    Ok(state) if state.is_empty() => {
                        "has no state to hand over, so its successor starts afresh".to_owned()
                    }
                    Ok(state) => format!("hands its state over (`prepare_handover`): {}", text(state)),
                    Err(error) => format!("cannot hand its state over: {error}"),
                };
                (LineKind::Milestone, act)
            }
            // The predecessor's line has said that there is no state.
            ChildEvent::StateTaken { result: Ok(()) } if it.is_given_nothing => {
                return self.answers.entry(spec.id.clone()).or_default().handed_over();
            }
            ChildEvent::StateTaken { result } => {
                let act = match result {
                    Ok(()) if it.is_merging => "is given the state of another instance (`merge`)".to_owned(),
                    Ok(()) => {
                        self.answers.entry(spec.id.clone()).or_default().handed_over();
                        "takes that state over (`accept_handover`)".to_owned()
                    }
                    Err(error) => format!("rejects that state: {error}"),
                };
                (LineKind::Milestone, act)
            }
            ChildEvent::Replied { call, reply } => {
                // A call on a direct path has only its caller's line.
                let Some(message) = self.open_calls.remove(&(hub.clone(), call.clone())) else { return };
                match reply {
                    Ok(reply) => return self.answered(process, &spec, &message, text(reply)),
                    Err(error) => (LineKind::FailedCall, format!("cannot answer {message}: {error}")),
                }
            }
            _ => return,
        };

        tell(process, &spec, kind, act);
    }

    fn answered(&mut self, process: &Process, spec: &ChildSpec, message: &str, reply: String) {
        tell(process, spec, LineKind::Answer, format_args!("answers {message} with {reply}"));
        if let Some(before) = self.answers.entry(spec.id.clone()).or_default().record(message, reply) {
            let act = format_args!("gives another answer after its handover: before, the reply was {before}");
            tell(process, spec, LineKind::Milestone, act);
        }
    }

    pub(crate) fn observe_effects(&mut self, process: &Process, node: &Node, effects: &Effects) {
        for effect in effects {
            self.observe_effect(process, node, effect);
        }
    }

    fn observe_effect(&mut self, process: &Process, node: &Node, effect: &Effect) {
        let key = |hub: &HubId, sequence: &u64| (process.machine, hub.clone(), *sequence);
        match effect {
            Effect::Start { hub, spec, pid, standby, .. } => {
                let it = Instance {
                    spec: spec.clone(),
                    is_standby: *standby,
                    is_merging: false,
                    is_given_nothing: false,
                };
                self.instances.insert(key(hub, &pid.sequence), it);
            }
            Effect::Serve { hub, sequence, .. } => {
                let Some(it) = self.instances.get_mut(&key(hub, sequence)) else { return };
                if !std::mem::take(&mut it.is_standby) {
                    let act = "serves again (`ServeCause::Resumed`): its move is aborted";
                    tell(process, &it.spec, LineKind::Milestone, act);
                }
            }
            Effect::GiveState { hub, sequence, why, state, .. } => {
                let Some(it) = self.instances.get_mut(&key(hub, sequence)) else { return };
                it.is_merging = *why != StateUse::Handover;
                it.is_given_nothing = state.is_empty();
            }
            Effect::Stop { hub, sequence, why: StopReason::Moved | StopReason::Leaving, .. } => {
                let Some((it, core)) = self.instances.get(&key(hub, sequence)).zip(node.hub(hub)) else { return };
                if !hands_over(core.config(), &it.spec) {
                    let act = "moves without its state, because the hub has no handover";
                    tell(process, &it.spec, LineKind::Milestone, act);
                }
            }
            Effect::Dropped { id, cause, count, .. } if *cause != DropCause::Ended => {
                let node = name(process.machine);
                let line = format!("{node} drops {count} of the messages or timers of {id}, because {cause}.");
                process.world.log(process.machine, Event::Custom(LineKind::Milestone, line));
            }
            Effect::Deliver { hub, sequence, call, payload, .. } => {
                let Some(spec) = self.instances.get(&key(hub, sequence)).map(|it| it.spec.clone()) else { return };
                let message = self.describe(&spec.id, payload);
                match call {
                    Some(call) => drop(self.open_calls.insert((hub.clone(), call.clone()), message)),
                    None => {
                        self.state_may_change(&spec.id);
                        tell(process, &spec, LineKind::Traffic, format_args!("receives {message}"));
                    }
                }
            }
            _ => {}
        }
    }

    /// The words for a message that has arrived, with its sender if that is a child.
    fn describe(&mut self, receiver: &ChildId, payload: &Bytes) -> String {
        match self.senders.get_mut(&(receiver.clone(), payload.clone())) {
            Some(senders) if !senders.is_empty() => format!("{} from {}", text(payload), senders.remove(0)),
            _ => text(payload),
        }
    }
}

/// Shards (the children that host durable children) appear in the story only if they fail.
fn tell(process: &Process, spec: &ChildSpec, kind: LineKind, act: impl Display) {
    let is_shard = lock(&process.world.log).is_shard(spec);
    if !is_shard || kind == LineKind::Failure {
        process.world.narrate(process.machine, &spec.id, kind, act);
    }
}

/// Rounds the span with which the driver ends its sentence about a timer.
fn round_span(act: &str, span: Duration) -> String {
    let Some(start) = act.strip_suffix(&format!("{span:?}")) else { return act.to_owned() };
    match start.strip_suffix("for ") {
        Some(start) if span.is_zero() => format!("{start}to fire at once"),
        _ => format!("{start}{}", format_span(span)),
    }
}

/// Formats a message, a reply, an event or a state.
fn text(bytes: &Bytes) -> String {
    Content::of_bytes(bytes).text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_has_a_round_span() {
        assert_eq!(round_span("sets timer 0 for 0ns", Duration::ZERO), "sets timer 0 to fire at once");
        assert_eq!(round_span("due in 7.686362s", Duration::from_micros(7_686_362)), "due in 7.686s");
    }
}

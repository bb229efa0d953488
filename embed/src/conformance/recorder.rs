//! Reads the facts about a user's requests and children from the inputs and effects of their node.
//!
//! The user's messages and states stay as they are, unless a state is to be lost.
//! The number of a message travels as its trace, which no embedded
//! child can see.

use core::mem;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use process_hub_core::Node;
use process_hub_core::driver::{
    ChildEvent, Effect, Input, Reply, Request, SendOptions, StateUse, StopReason, Trace, TraceContext,
};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{ChildId, HubId, Pid, RequestId};

use super::history::{Fact, Facts};
use crate::Instances;
use crate::instances::Key;

#[derive(Default)]
pub(super) struct Recorder {
    pub(super) last_operation: u64,
    pub(super) loses_snapshot: bool,
    /// The child and the number of each unanswered message.
    messages: BTreeMap<RequestId, (ChildId, u64)>,
    /// The child of each unanswered get-or-start.
    starts: BTreeMap<RequestId, ChildId>,
    running: BTreeMap<Key, Running>,
    /// The messages in each mailbox that is not empty, with their numbers.
    mailboxes: BTreeMap<Key, VecDeque<(u64, Bytes)>>,
    /// The number of the next delivery.
    traced_operation: u64,
    /// The instance that the effect in progress may let begin or serve.
    changing: Option<Key>,
}

struct Running {
    id: ChildId,
    pid: Pid,
    /// The hash of a predecessor's state, until the instance has loaded that state.
    offered: Option<u64>,
}

fn lists(node: &Node, hub: &HubId, id: &ChildId) -> bool {
    node.hub(hub).is_some_and(|hub| hub.registry().declared(id).next().is_some())
}

/// Gives a message this trace, and leaves any other request as it is.
fn with_trace(request: Request, trace: Trace) -> Request {
    let (hub, to, payload, mut options) = match request {
        Request::Call { hub, to, payload, timeout } => (hub, to, payload, SendOptions::call(timeout)),
        Request::Cast { hub, to, payload } => (hub, to, payload, SendOptions::cast_or_drop()),
        Request::Send { hub, to, payload, options } => (hub, to, payload, options),
        other => return other,
    };

    options.trace = Some(trace);
    Request::Send { hub, to, payload, options }
}

impl Recorder {
    /// Returns the input that the node is about to take.
    pub(super) fn input(&mut self, input: Input, node: &Node, facts: &mut Facts) -> Input {
        match input {
            Input::Request { id, request } => Input::Request { id, request: self.request(id, request, node, facts) },
            Input::Child { hub, sequence, mut event } => {
                self.child_event(&(hub.clone(), sequence), &mut event, facts);
                Input::Child { hub, sequence, event }
            }
            other => other,
        }
    }

    fn request(&mut self, id: RequestId, request: Request, node: &Node, facts: &mut Facts) -> Request {
        let (hub, to, is_awaited) = match &request {
            Request::Call { hub, to, .. } => (hub, to, true),
            Request::Cast { hub, to, .. } => (hub, to, false),
            Request::Send { hub, to, options, .. } => (hub, to, options.is_call || options.waits_for_room),
            other => {
                if let Request::GetOrStart { spec, .. } = other {
                    self.starts.insert(id, spec.id.clone());
                }
                note_starts_and_stops(other, node, facts);
                return request;
            }
        };

        self.last_operation += 1;
        let operation = self.last_operation;
        let is_listed = lists(node, hub, to.id());
        self.messages.insert(id, (to.id().clone(), operation));
        facts.push((to.id().clone(), Fact::Sent { operation, is_listed, is_awaited }));

        let context = TraceContext::new([1; 16], operation.to_le_bytes(), 0, "");
        with_trace(request, Trace::new(context, ()))
    }

    fn child_event(&mut self, key: &Key, event: &mut ChildEvent, facts: &mut Facts) {
        let Some(Running { id, pid, offered }) = self.running.get_mut(key) else { return };
        let fact = match event {
            ChildEvent::State { state, .. } => match state {
                Ok(_) if self.loses_snapshot => {
                    self.loses_snapshot = false;
                    *state = Err("the test loses this state".into());
                    Fact::SnapshotLost
                }
                Ok(state) => Fact::Saved(pid.clone(), (!state.is_empty()).then(|| stable_hash(state))),
                Err(error) => Fact::ChildFailed("save", error.clone()),
            },
            ChildEvent::StateTaken { result } => match (offered.take(), result) {
                (Some(snapshot), Ok(())) => Fact::Loaded(pid.clone(), snapshot),
                (Some(_), Err(error)) => Fact::ChildFailed("load", error.clone()),
                (None, _) => return,
            },
            ChildEvent::Idle => Fact::MayBeRemoved,
            ChildEvent::StartFailed { reason } => {
                facts.push((id.clone(), Fact::StartFailed(pid.clone(), reason.clone())));
                self.running.remove(key);
                return;
            }
            ChildEvent::Exited { .. } => return self.end(key, None, facts),
            _ => return,
        };
        facts.push((id.clone(), fact));
    }

    /// The driver is about to carry out this effect.
    pub(super) fn begin_effect(&mut self, effect: &Effect, facts: &mut Facts) {
        match effect {
            Effect::Start { hub, spec, pid, .. } => {
                let key = (hub.clone(), pid.sequence);
                facts.push((spec.id.clone(), Fact::Began(pid.clone())));
                self.running
                    .insert(key.clone(), Running { id: spec.id.clone(), pid: pid.clone(), offered: None });
                self.changing = Some(key);
            }
            Effect::BeginServing { hub, sequence, .. }
            | Effect::Serve { hub, sequence, .. }
            | Effect::SetRole { hub, sequence, .. } => {
                self.changing = Some((hub.clone(), *sequence));
            }
            Effect::TakeState { hub, sequence, .. } => {
                let key = (hub.clone(), *sequence);
                self.mailboxes.remove(&key);
                facts.extend(self.running.get(&key).map(|it| (it.id.clone(), Fact::Frozen(it.pid.clone()))));
            }
            Effect::GiveState { hub, sequence, state, why: StateUse::Handover, .. } if !state.is_empty() => {
                if let Some(running) = self.running.get_mut(&(hub.clone(), *sequence)) {
                    running.offered = Some(stable_hash(state));
                }
            }
            Effect::Stop { hub, sequence, why, .. } => self.end(&(hub.clone(), *sequence), Some(*why), facts),
            Effect::Abandon { .. } => self.mailboxes.clear(),
            Effect::HubClosed { .. } | Effect::Reply { reply: Reply::Left(_), .. } => {
                self.mailboxes.clear();
                for Running { id, pid, .. } in mem::take(&mut self.running).into_values() {
                    facts.push((id, Fact::Abandoned(pid)));
                }
            }
            Effect::Trace(trace) => {
                self.traced_operation = trace.context().map_or(0, |context| u64::from_le_bytes(context.span_id()));
            }
            Effect::Reply { id, reply } => self.answered(*id, reply, facts),
            _ => {}
        }
    }

    pub(super) fn end_effect<C>(&mut self, instances: &Instances<C>, facts: &mut Facts) {
        let serving = self.changing.take().filter(|key| instances.serves(key));
        if let Some((instance, _)) = serving.and_then(|key| instances.mailbox(&key)) {
            let fact = Fact::Serves(instance.pid.clone(), instance.role, instance.token.clone());
            facts.push((instance.spec.id.clone(), fact));
        }
    }

    fn answered(&mut self, id: RequestId, reply: &Reply, facts: &mut Facts) {
        if let (Some(child), Reply::GetOrStart(Err(error))) = (self.starts.remove(&id), reply) {
            facts.push((child, Fact::NotStarted(error.clone())));
        }

        let Some((child, operation)) = self.messages.remove(&id) else { return };
        let fact = match reply {
            Reply::Call(Ok(_)) => Fact::Replied(operation),
            Reply::Cast(Ok(())) => Fact::Accepted(operation),
            Reply::Call(Err(error)) => Fact::Failed(operation, error.clone()),
            _ => return,
        };
        facts.push((child, fact));
    }

    pub(super) fn take_traced_operation(&mut self) -> u64 {
        mem::take(&mut self.traced_operation)
    }

    pub(super) fn delivered(&mut self, key: Key, operation: u64, message: Bytes) {
        self.mailboxes.entry(key).or_default().push_back((operation, message));
    }

    /// The messages that have left a mailbox while the children ran were handled.
    pub(super) fn children_ran<C>(&mut self, instances: &Instances<C>, facts: &mut Facts) {
        self.mailboxes.retain(|key, operations| {
            let Some((instance, queued)) = instances.mailbox(key) else { return false };
            for (operation, message) in operations.drain(..operations.len().saturating_sub(queued)) {
                facts.push((instance.spec.id.clone(), Fact::Handled(instance.pid.clone(), operation, message)));
            }
            !operations.is_empty()
        });
    }

    /// `why` is `None` if the user has ended the instance.
    fn end(&mut self, key: &Key, why: Option<StopReason>, facts: &mut Facts) {
        self.mailboxes.remove(key);
        facts.extend(self.running.remove(key).map(|it| (it.id, Fact::Ended(it.pid, why))));
    }
}

fn note_starts_and_stops(request: &Request, node: &Node, facts: &mut Facts) {
    let (hub, specs) = match request {
        Request::Start { hub, children, .. } => (hub, &children[..]),
        Request::GetOrStart { hub, spec, .. } => (hub, core::slice::from_ref(spec)),
        Request::Stop { ids, .. } => return facts.extend(ids.iter().map(|id| (id.clone(), Fact::MayBeRemoved))),
        _ => return,
    };

    let unlisted = specs.iter().filter(|spec| !lists(node, hub, &spec.id));
    facts.extend(unlisted.map(|spec| (spec.id.clone(), Fact::StartRequested)));
}

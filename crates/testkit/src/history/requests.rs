//! Records the requests to a hub, and their replies.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub_history::checks::contract::MIN_PLANNED_TIMEOUT;
use process_hub_history::checks::{Event, Outcome};
use process_hub_typed::core::driver::{CallKey, Reply, Request, Trace, TraceContext};
use process_hub_typed::core::id::RequestId;
use process_hub_typed::core::request::{CallError, GetOrStartOutcome};
use process_hub_typed::core::steering::Steer;
use process_hub_typed::{ChildId, ChildSpec, Target};

use super::hub::{HubHistory, InstanceKey, node};
use crate::world::World;

#[derive(Default)]
pub(super) struct Requests {
    pub(super) open: BTreeMap<(usize, RequestId), OpenRequest>,
    /// The number of the latest message, and (`last_sent_at`) its time.
    last_operation: u64,
    pub(super) last_sent_at: Duration,
    /// The unhandled casts and the open calls that have reached a mailbox, each with its reply once there is one.
    pub(super) delivered: BTreeMap<u64, Option<Bytes>>,
    /// The message whose trace is the latest effect. Its delivery is the next effect.
    pub(super) next_delivered: Option<u64>,
    /// The calls that instances are handling.
    pub(super) calls_in_progress: BTreeMap<CallKey, u64>,
}

pub(super) enum OpenRequest {
    Start(Vec<(ChildId, u64)>),
    GetOrStart(ChildId, u64),
    Stop(Vec<ChildId>),
    Message { child: ChildId, operation: u64, has_time: bool },
    Monitor(ChildId),
    Leave,
}

fn trace_of(operation: u64) -> Option<Trace> {
    TraceContext::new(u128::from(operation).to_le_bytes(), operation.to_le_bytes(), 0, "").map(Trace::from)
}

pub(super) fn operation_of(trace: &Trace) -> Option<u64> {
    let (context, operation) = trace.context().map(|it| (it, u64::from_le_bytes(it.span_id())))?;
    (u128::from_le_bytes(context.trace_id()) == u128::from(operation)).then_some(operation)
}

impl HubHistory {
    /// Labels a message that the core is about to get.
    pub(super) fn label_message(&mut self, world: &World, machine: usize, id: RequestId, request: &mut Request) {
        let Request::Send { to: Target::Child(child), options, .. } = request else { return };
        let Some(operation) = self.label(world, machine, child, &mut options.trace) else { return };

        if options.is_call || options.waits_for_room {
            self.record(world, child, Event::Awaited { node: &node(machine), operation });
        }

        let has_time = options.timeout >= MIN_PLANNED_TIMEOUT;
        self.requests
            .open
            .insert((machine, id), OpenRequest::Message { child: child.clone(), operation, has_time });
    }

    /// Labels a cast on credit. Its sender has `Ok`, so the checks treat it as any confirmed cast.
    pub(crate) fn label_owed(&mut self, world: &World, machine: usize, child: &ChildId, trace: &mut Option<Trace>) {
        if let Some(operation) = self.label(world, machine, child, trace) {
            self.record(world, child, Event::Awaited { node: &node(machine), operation });
            self.record(world, child, Event::Accepted { operation });
        }
    }

    /// Numbers a message to an ordinary child, and puts the number into its trace, unless it has a trace already.
    fn label(&mut self, world: &World, machine: usize, child: &ChildId, trace: &mut Option<Trace>) -> Option<u64> {
        if trace.is_some() || !self.ordinary_children.contains(child) {
            return None;
        }

        let operation = self.requests.last_operation + 1;
        *trace = Some(trace_of(operation)?);
        self.requests.last_operation = operation;
        self.requests.last_sent_at = world.now();
        self.contract.may_fail_messages |= !self.contract.is_ready(machine);
        self.record(world, child, Event::Send { node: &node(machine), operation });
        Some(operation)
    }

    pub(crate) fn record_handling(&mut self, world: &World, key: InstanceKey, call: Option<&CallKey>, trace: &Trace) {
        let Some((it, operation)) = self.instances.get_mut(&key).zip(operation_of(trace)) else { return };
        it.operations.insert(operation);

        let child = it.spec.id.clone();
        let instance = &it.pid.clone();
        match call {
            Some(call) => drop(self.requests.calls_in_progress.insert(call.clone(), operation)),
            None => drop(self.requests.delivered.remove(&operation)),
        }
        self.record(world, &child, Event::Handled { instance, operation });
    }

    pub(super) fn record_request(&mut self, world: &World, machine: usize, id: RequestId, request: &Request) {
        let open = match request {
            Request::OpenHub(config, _) if config.id == self.id => {
                return self.contract.hub_opened(machine, config);
            }
            Request::Start { hub, children, .. } if *hub == self.id => {
                let starts = children
                    .iter()
                    .map(|spec| (spec.id.clone(), self.requested(world, machine, spec, 1)));
                OpenRequest::Start(starts.collect())
            }
            // One get-or-start may declare its child several times.
            Request::GetOrStart { hub, spec, .. } if *hub == self.id => {
                OpenRequest::GetOrStart(spec.id.clone(), self.requested(world, machine, spec, 2))
            }
            Request::Stop { hub, ids, .. } if *hub == self.id => {
                for child in ids {
                    self.child(child).record_possible_removal();
                    self.record(world, child, Event::Stop { node: &node(machine), request: id.0 });
                }
                OpenRequest::Stop(ids.clone())
            }
            Request::Watch { hub, id: child, .. } if *hub == self.id => {
                self.record(world, child, Event::Watch { node: &node(machine), request: id.0 });
                OpenRequest::Monitor(child.clone())
            }
            Request::Monitor { hub, id: child, pid } if *hub == self.id && self.child(child).begun.contains(pid) => {
                self.record(world, child, Event::Monitor { node: &node(machine), request: id.0, instance: pid });
                OpenRequest::Monitor(child.clone())
            }
            Request::LeaveHub { hub, .. } | Request::TryLeave { hub: Some(hub), .. } if *hub != self.id => return,
            Request::Leave { deadline } | Request::LeaveHub { deadline, .. } | Request::TryLeave { deadline, .. } => {
                self.contract.record_leave(machine, *deadline);
                OpenRequest::Leave
            }
            Request::ResetClusterSize { hub, .. } if *hub == self.id => return self.contract.record_override(),
            Request::Steer { hub, act } if *hub == self.id => {
                return match act {
                    Steer::Cordon | Steer::Drain { .. } | Steer::Weight(_) => self.contract.record_cordon(machine),
                    Steer::Forget { .. } | Steer::Set { .. } => self.contract.record_override(),
                    _ => {}
                };
            }
            _ => return,
        };
        self.requests.open.insert((machine, id), open);
    }

    fn requested(&mut self, world: &World, machine: usize, spec: &ChildSpec, declarations: u32) -> u64 {
        if !spec.requires.is_empty() {
            self.contract.record_disturbance();
        }

        let start = self.child(&spec.id).start_number(spec);
        if self.child(&spec.id).adjust_declaration_count(start, declarations.into()) == u64::from(declarations) {
            // This also replaces the refusal of an earlier request with the same spec.
            self.record(world, &spec.id, Event::Started { node: &node(machine), start, outcome: Outcome::Unknown });
        }

        start
    }

    pub(super) fn record_reply(&mut self, world: &World, machine: usize, id: RequestId, reply: &Reply) {
        let Some(open) = self.requests.open.remove(&(machine, id)) else { return };
        let node = &node(machine);
        match (open, reply) {
            (OpenRequest::Start(starts), Reply::Start(reply)) => {
                for (child, start) in starts {
                    let outcome = Outcome::of_start(reply, &child);
                    let is_refused = outcome == Outcome::Refused;
                    let is_only = self.child(&child).adjust_declaration_count(start, -i64::from(is_refused))
                        == u64::from(!is_refused);
                    if is_only || outcome == Outcome::Succeeded {
                        self.record(world, &child, Event::Started { node, start, outcome });
                    }
                }
            }
            (OpenRequest::GetOrStart(child, start), Reply::GetOrStart(Ok(GetOrStartOutcome::Started))) => {
                self.record(world, &child, Event::Started { node, start, outcome: Outcome::Succeeded });
            }
            (OpenRequest::Stop(children), Reply::Stop(reply)) => {
                for child in children {
                    let outcome = Outcome::of_stop(reply, &child);
                    self.record(world, &child, Event::Stopped { node, request: id.0, outcome });
                }
            }
            (OpenRequest::Message { child, operation, .. }, Reply::Call(Ok(reply))) => {
                let is_own = self.requests.delivered.remove(&operation).flatten().as_ref() == Some(reply);
                self.record(world, &child, Event::Replied { operation, to: if is_own { operation } else { 0 } });
            }
            (
                OpenRequest::Message { child, operation, has_time },
                Reply::Call(Err(error)) | Reply::Cast(Err(error)),
            ) => {
                // The hub answers for the way to a mailbox, and not for a child that is slow or overloaded.
                self.contract.may_fail_messages |= self.requests.delivered.contains_key(&operation)
                    || matches!(error, CallError::Overloaded(_) | CallError::TooLarge { .. })
                    || !has_time;
                let may_have_been_handled = error.may_have_been_handled();
                self.record(world, &child, Event::Failed { operation, may_have_been_handled });
            }
            (OpenRequest::Message { child, operation, .. }, Reply::Cast(Ok(()))) => {
                self.record(world, &child, Event::Accepted { operation });
            }
            (OpenRequest::Monitor(child), Reply::Ended(reply)) => {
                self.record(world, &child, Event::Reported { node, request: id.0, reason: reply.as_ref().ok() });
                // The check must see a second answer too.
                self.requests.open.insert((machine, id), OpenRequest::Monitor(child));
            }
            (OpenRequest::Leave, Reply::Stayed(_)) => self.contract.record_disturbance(),
            _ => {}
        }
    }
}

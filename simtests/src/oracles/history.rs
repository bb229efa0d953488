//! Tells the checks from outside (`process_hub_history::checks`) of the requests, replies, lookups and children of a run.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Input, Reply, Request, StopReason};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, NodeId, Pid, RequestId};
use process_hub_core::request::GetOrStartOutcome;
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::status::Phase;
use process_hub_history::checks::{Check, Checker, Event, Outcome};

use super::ledger::{attempt_versions, version};
use super::payload::{operation_of, replied_operation};
use super::seen::{Seen, Violation};
use super::truth::Truth;
use crate::base::HostId;

#[derive(Debug)]
pub(crate) struct History {
    pub(crate) checker: Checker,
    open: BTreeMap<(HostId, RequestId), OpenRequest>,
    /// The children to which callers have sent messages.
    receivers: BTreeSet<ChildId>,
    /// The host whose node has just left in order.
    just_left: Option<HostId>,
    /// The last instance of each child whose spec a host's handlers were asked to alter.
    altered: BTreeMap<(HostId, ChildId), Pid>,
    violations: Vec<(HostId, process_hub_history::checks::Violation)>,
}

/// A request that awaits its reply.
#[derive(Debug)]
enum OpenRequest {
    Start(Vec<(ChildId, u64)>),
    Stop(Vec<ChildId>),
    Call(ChildId, u64),
    Change(ChildId),
    GetOrStart(ChildSpec),
    Monitor(ChildId),
}

impl Violation {
    pub(crate) fn of_check(found: process_hub_history::checks::Violation, time: u64, host: Option<HostId>) -> Self {
        Self {
            oracle: found.check.name(),
            time,
            host,
            child: Some(found.child.to_string()),
            text: found.text,
        }
    }
}

impl History {
    pub(crate) fn new(checks: Vec<Check>) -> Self {
        Self {
            checker: Checker::new(checks),
            open: BTreeMap::new(),
            receivers: BTreeSet::new(),
            just_left: None,
            altered: BTreeMap::new(),
            violations: Vec::new(),
        }
    }

    pub(crate) fn receivers(&self) -> impl Iterator<Item = &ChildId> {
        self.receivers.iter()
    }

    fn record(&mut self, host: HostId, child: &ChildId, event: Event<'_>) {
        self.violations
            .extend(self.checker.record(child, event).err().map(|violation| (host, violation)));
    }

    /// Handles an event that `truth` already reflects.
    pub(super) fn see(&mut self, seen: &Seen<'_>, truth: &Truth, violations: &mut Vec<Violation>) {
        let node = |host: HostId| &truth.names[host];
        match *seen {
            Seen::Input { host, input: Input::Request { id, request } } => {
                self.on_request(host, node(host), *id, request)
            }
            Seen::Effect { host, effect: Effect::Reply { id, reply } } => self.on_reply(host, *id, reply, truth),
            Seen::Row { host, id, lookup, .. } => {
                let start = lookup.and_then(|row| row.spec.as_deref()).map(version);
                self.record(host, id, Event::Listed { node: node(host), start });
                if let Some(spec) = lookup.and_then(|row| row.spec.as_deref()) {
                    self.record(host, id, Event::ListedMetadata { node: node(host), metadata: &spec.metadata });
                }
            }
            Seen::Died { host } => {
                self.open.retain(|(at, _), _| *at != host);
                self.checker.process_ended(node(host), self.just_left.take() != Some(host));
            }
            Seen::Healed { .. } => self.checker.wake(),
            Seen::Effect { host, effect: Effect::Alter { pid, spec, .. } } => {
                self.altered.insert((host, spec.id.clone()), pid.clone());
            }
            Seen::Effect {
                host,
                effect: Effect::Hook { event: HookEvent::PostChildrenStart { children }, .. },
            } => {
                for child in children {
                    self.on_start_ended(host, &child.id, truth);
                }
            }
            Seen::Effect { host, effect: Effect::Start { pid, .. } } => {
                self.on_child_event(host, pid.sequence, seen, truth)
            }
            Seen::Effect {
                host,
                effect:
                    &(Effect::BeginServing { sequence, .. }
                    | Effect::Serve { sequence, .. }
                    | Effect::SetRole { sequence, .. }),
            }
            | Seen::Input { host, input: &Input::Child { sequence, .. } }
            | Seen::Serving { host, sequence }
            | Seen::Frozen { host, sequence }
            | Seen::Applied { host, sequence, .. }
            | Seen::StateAdopted { host, sequence, .. }
            | Seen::Ended { host, sequence } => self.on_child_event(host, sequence, seen, truth),
            _ => return,
        }

        let found = self.violations.drain(..);
        violations.extend(found.map(|(host, found)| Violation::of_check(found, truth.now, Some(host))));
    }

    /// A leave can end an instance while its spec is altered. No driver has started that instance, or reports its end.
    fn on_start_ended(&mut self, host: HostId, child: &ChildId, truth: &Truth) {
        let Some(instance) = &self.altered.remove(&(host, child.clone())) else { return };
        if truth.instance(host, instance.sequence).is_none() && truth.hosts[host].phase == Some(Phase::Leaving) {
            let event = &ChildEvent::Exited { reason: ExitReason::Shutdown };
            self.record(host, child, Event::Observed { instance, event, order: Some(StopReason::Leaving) });
        }
    }

    fn on_request(&mut self, host: HostId, node: &NodeId, id: RequestId, request: &Request) {
        let open = match request {
            Request::Start { children, .. } => {
                for spec in children {
                    self.record(host, &spec.id, Event::Start { start: version(spec) });
                }
                OpenRequest::Start(children.iter().map(|spec| (spec.id.clone(), version(spec))).collect())
            }
            Request::Stop { ids, .. } => {
                for child in ids {
                    self.record(host, child, Event::Stop { node, request: id.0 });
                }
                OpenRequest::Stop(ids.clone())
            }
            Request::Call { to, payload, .. }
            | Request::Cast { to, payload, .. }
            | Request::Send { to, payload, .. } => {
                let operation = operation_of(payload);
                self.receivers.insert(to.id().clone());
                self.record(host, to.id(), Event::Send { node, operation });

                let is_awaited = match request {
                    Request::Send { options, .. } => options.is_call || options.waits_for_room,
                    other => matches!(other, Request::Call { .. }),
                };
                if is_awaited {
                    self.record(host, to.id(), Event::Awaited { node, operation });
                }

                OpenRequest::Call(to.id().clone(), operation)
            }
            Request::ChangeMetadata { id: child, change, .. } => {
                self.record(host, child, Event::Change { node, request: id.0, change });
                OpenRequest::Change(child.clone())
            }
            Request::GetOrStart { spec, .. } => OpenRequest::GetOrStart(spec.clone()),
            Request::Watch { id: child, .. } => {
                self.record(host, child, Event::Watch { node, request: id.0 });
                OpenRequest::Monitor(child.clone())
            }
            Request::Monitor { id: child, pid, .. } => {
                self.record(host, child, Event::Monitor { node, request: id.0, instance: pid });
                OpenRequest::Monitor(child.clone())
            }
            _ => return,
        };
        self.open.insert((host, id), open);
    }

    fn on_reply(&mut self, host: HostId, id: RequestId, reply: &Reply, truth: &Truth) {
        let node = &truth.names[host];
        match (self.open.remove(&(host, id)), reply) {
            (Some(OpenRequest::Start(starts)), Reply::Start(reply)) => {
                for (child, start) in starts {
                    let outcome = Outcome::of_start(reply, &child);
                    self.record(host, &child, Event::Started { node, start, outcome });
                }
            }
            (Some(OpenRequest::GetOrStart(spec)), Reply::GetOrStart(Ok(GetOrStartOutcome::Started))) => {
                let Some((&start, _)) = truth.ledger.starts.range(attempt_versions(&spec)).next_back() else { return };
                self.record(host, &spec.id, Event::Started { node, start, outcome: Outcome::Succeeded });
            }
            (Some(OpenRequest::Change(child)), Reply::MetadataChanged(reply)) => {
                let outcome = if reply.is_ok() { Outcome::Succeeded } else { Outcome::Unknown };
                self.record(host, &child, Event::Changed { node, request: id.0, outcome });
            }
            (Some(OpenRequest::Stop(children)), Reply::Stop(reply)) => {
                for child in children {
                    let outcome = Outcome::of_stop(reply, &child);
                    self.record(host, &child, Event::Stopped { node, request: id.0, outcome });
                }
            }
            (Some(OpenRequest::Call(child, operation)), Reply::Call(reply)) => {
                let event = match reply {
                    Ok(reply) => Event::Replied { operation, to: replied_operation(reply) },
                    Err(error) => Event::Failed { operation, may_have_been_handled: error.may_have_been_handled() },
                };
                self.record(host, &child, event);
            }
            (Some(OpenRequest::Call(child, operation)), Reply::Cast(reply)) => {
                let event = match reply {
                    Ok(()) => Event::Accepted { operation },
                    Err(error) => Event::Failed { operation, may_have_been_handled: error.may_have_been_handled() },
                };
                self.record(host, &child, event);
            }
            (Some(OpenRequest::Monitor(child)), Reply::Ended(outcome)) => {
                self.record(host, &child, Event::Reported { node, request: id.0, reason: outcome.as_ref().ok() });
                // Keep the request, so that the check sees a second answer.
                self.open.insert((host, id), OpenRequest::Monitor(child));
            }
            (_, Reply::Left(_) | Reply::HubLeft(Ok(_))) => self.just_left = Some(host),
            _ => {}
        }
    }

    /// Handles an event of the instance with this number.
    fn on_child_event(&mut self, host: HostId, sequence: u64, seen: &Seen<'_>, truth: &Truth) {
        let Some(this) = truth.instance(host, sequence) else { return };
        let instance = &this.pid;
        let token = &this.token;
        let mut record = |event| self.record(host, &this.id, event);
        let serves = Event::Serves { instance, role: this.role, token };
        if let Seen::Input { input: Input::Child { event, .. }, .. } = *seen {
            record(Event::Observed { instance, event, order: this.stop_reason });
        }

        match *seen {
            Seen::Effect { effect, .. } => {
                // A standby's token counts once the standby is to serve. A resumed instance may keep its token.
                let is_new = match effect {
                    Effect::Start { standby, .. } => {
                        record(Event::Began { instance, start: this.version });
                        !standby
                    }
                    Effect::BeginServing { .. } => this.up_at.is_none(),
                    Effect::Serve { .. } => false,
                    _ => true,
                };

                if is_new && this.role == Role::Active {
                    record(Event::Granted { token });
                }
                if matches!(effect, Effect::SetRole { .. }) && this.serves() {
                    record(serves);
                }
            }
            Seen::Serving { .. } => record(serves),
            Seen::Frozen { .. } => record(Event::Frozen { instance }),
            Seen::Applied { operation, .. } => record(Event::Handled { instance, operation }),
            Seen::StateAdopted { operations, merge: false, .. } => {
                record(Event::Adopted { instance, state: operations })
            }
            Seen::StateAdopted { operations, state, .. } => {
                let Some(from) = truth.instances.get(&state.source) else { return };
                record(Event::Merged { instance, from: &from.pid, state: operations });
            }
            Seen::Ended { .. } => record(Event::Ended { instance, by_itself: this.stop_reason.is_none() }),
            Seen::Input { input: Input::Child { event: ChildEvent::Idle, .. }, .. } => {
                record(Event::Finished { node: &instance.node })
            }
            Seen::Input { input: Input::Child { event, .. }, .. } => {
                let (ChildEvent::Ending { reason } | ChildEvent::Exited { reason }) = event else { return };
                if !matches!(reason, ExitReason::Shutdown | ExitReason::Killed) && this.ends_its_child(reason) {
                    record(Event::Finished { node: &instance.node });
                }
            }
            _ => {}
        }
    }
}

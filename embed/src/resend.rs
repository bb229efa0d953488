//! Calls that start their child. Each alternates between a get-or-start and a call, under one request id. Only a
//! message that was certainly not handled is sent again.

use alloc::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_core::__private::host::resend::Attempts;
use process_hub_core::Time;
use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{ChildId, HubId, RequestId};
use process_hub_core::request::{CallError, GetOrStartError, Target};
use process_hub_core::spec::ChildSpec;
use smol_str::format_smolstr;

pub(crate) struct Resends {
    hub: HubId,
    /// Each of these is in `due`, in the node's queue of requests, or in the core. All three have a limit.
    open: BTreeMap<RequestId, OpenCall>,
    /// The calls whose next request is for this part to make, each with its time.
    due: BTreeSet<(Time, RequestId)>,
}

struct OpenCall {
    spec: ChildSpec,
    payload: Bytes,
    /// Set when the node takes the first request, because the time is unknown between pumps.
    deadline: Option<Time>,
    /// Whether a get-or-start has found the child since the last attempt.
    is_found: bool,
    is_cancelled: bool,
    sent_at: Time,
    attempts: Attempts,
}

impl Resends {
    pub(crate) fn new(hub: HubId) -> Self {
        Self { hub, open: BTreeMap::new(), due: BTreeSet::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Lets a call follow the get-or-start `id`.
    pub(crate) fn add(&mut self, id: RequestId, spec: ChildSpec, payload: Bytes) {
        let call = OpenCall {
            spec,
            payload,
            deadline: None,
            is_found: false,
            is_cancelled: false,
            sent_at: Time::ZERO,
            attempts: Attempts::default(),
        };
        self.open.insert(id, call);
    }

    /// The node is about to take this input.
    pub(crate) fn note(&mut self, now: Time, input: &Input) {
        match input {
            Input::Cancel { id, .. } => {
                if let Some(call) = self.open.get_mut(id) {
                    call.is_cancelled = true;
                }
            }
            Input::Request { id, request: Request::GetOrStart { timeout, .. } } => {
                // Later attempts keep the deadline of the first.
                if let Some(call) = self.open.get_mut(id) {
                    call.deadline.get_or_insert(now + *timeout);
                }
            }
            _ => {}
        }
    }

    /// Takes a reply after which its call goes on, and hands all other effects back.
    pub(crate) fn apply(&mut self, now: Time, effect: Effect, has_left: bool) -> Option<Effect> {
        let Effect::Reply { id, reply } = effect else { return Some(effect) };
        let Some(call) = self.open.get_mut(&id) else { return Some(Effect::Reply { id, reply }) };

        let has_room = self.due.len() < limits::OPEN_REQUESTS;
        let reply = match reply {
            Reply::GetOrStart(_) if has_left => Reply::Call(Err(CallError::Gone(call.spec.id.clone()))),
            Reply::GetOrStart(Ok(_)) => {
                call.is_found = true;
                self.due.insert((now, id));
                return None;
            }
            Reply::GetOrStart(Err(error)) => Reply::Call(Err(call_error(call.spec.id.clone(), error))),
            Reply::Call(Err(CallError::NotFound(_))) if has_room && !call.is_cancelled => {
                call.attempts.note_duration(now.since(call.sent_at));
                if let Some(pause) = call.attempts.next_pause(now, call.deadline.unwrap_or(now)) {
                    call.is_found = false;
                    self.due.insert((now + pause, id));
                    return None;
                }
                reply
            }
            last => last,
        };

        self.open.remove(&id);
        Some(Effect::Reply { id, reply })
    }

    /// The next request that is due. A cancelled call starts no further child, and makes one last attempt.
    #[inline]
    pub(crate) fn next_input(&mut self, now: Time) -> Option<Input> {
        self.next_timeout().filter(|at| *at <= now)?;
        let (_, id) = self.due.pop_first()?;
        let call = self.open.get_mut(&id)?;

        let hub = self.hub.clone();
        let timeout = call.deadline.unwrap_or(now).since(now);
        let request = if call.is_found || call.is_cancelled {
            call.sent_at = now;
            Request::Call {
                hub,
                to: Target::Child(call.spec.id.clone()),
                payload: call.payload.clone(),
                timeout,
            }
        } else {
            Request::GetOrStart { hub, spec: call.spec.clone(), timeout }
        };
        Some(Input::Request { id, request })
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }
}

/// The error of a call whose child could not be started.
fn call_error(child: ChildId, error: GetOrStartError) -> CallError {
    match error {
        GetOrStartError::UnknownHub(hub) => CallError::UnknownHub(hub),
        GetOrStartError::Locked(hub) => CallError::Locked(hub),
        GetOrStartError::Overloaded(_) => CallError::Overloaded(child),
        // A call's own `Timeout` would say that the child may have handled the message.
        GetOrStartError::Timeout(_) => CallError::NotFound(child),
        // Only this variant has room for the reason.
        other => CallError::Failed(child, format_smolstr!("{other}")),
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use process_hub_core::request::GetOrStartOutcome;

    use super::*;

    const ID: RequestId = RequestId(1);

    /// A call with a deadline of 50 ms that was sent at time 0, and the reply that it has found no child.
    fn sent_call() -> (Resends, Effect) {
        let hub = HubId::new("h").unwrap();
        let spec = ChildSpec::new("c".parse().unwrap(), "k".parse().unwrap(), []);
        let missed = Effect::Reply { id: ID, reply: Reply::Call(Err(CallError::NotFound(spec.id.clone()))) };
        let mut resends = Resends::new(hub.clone());
        resends.add(ID, spec.clone(), Bytes::new());

        let request = Request::GetOrStart { hub, spec, timeout: Duration::from_millis(50) };
        resends.note(Time::ZERO, &Input::Request { id: ID, request });
        let found = Effect::Reply { id: ID, reply: Reply::GetOrStart(Ok(GetOrStartOutcome::Found)) };
        assert!(resends.apply(Time::ZERO, found, false).is_none());
        assert!(matches!(resends.next_input(Time::ZERO), Some(Input::Request { request: Request::Call { .. }, .. })));
        (resends, missed)
    }

    #[test]
    fn cancelled_call_starts_no_child() {
        let (mut resends, missed) = sent_call();
        assert!(resends.apply(Time::ZERO, missed.clone(), false).is_none());

        resends.note(Time::ZERO, &Input::Cancel { hub: resends.hub.clone(), id: ID });
        assert!(matches!(resends.next_input(Time::ZERO), Some(Input::Request { request: Request::Call { .. }, .. })));
        assert!(resends.apply(Time::ZERO, missed, false).is_some());
    }

    #[test]
    fn a_start_that_may_succeed_later_leaves_the_message_safe_to_send_again() {
        let hub = HubId::new("h").unwrap();
        let child = ChildId::new("c").unwrap();
        for error in
            [GetOrStartError::Locked(hub), GetOrStartError::Overloaded(1), GetOrStartError::Timeout(child.clone())]
        {
            assert!(!call_error(child.clone(), error).may_have_been_handled());
        }
    }

    #[test]
    fn no_attempt_begins_that_is_likely_to_time_out() {
        let is_repeated = [10, 20].map(|took| {
            let (mut resends, missed) = sent_call();
            resends.apply(Time::from_millis(took), missed, false).is_none()
        });
        assert_eq!(is_repeated, [true, false]);
    }
}

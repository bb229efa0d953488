//! Calls that start their child. Each alternates between a get-or-start and a call, under one request id. Only a
//! message that was certainly not handled is sent again.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{HubId, RequestId};
use process_hub_core::request::{CallError, Target};
use process_hub_core::spec::ChildSpec;

/// The pause between two attempts, in which the removal can reach this node's registry.
const PAUSE: Duration = Duration::from_millis(5);

pub(crate) struct Resends {
    hub: HubId,
    /// Each of these is paused, or is a request that the core limits.
    open: BTreeMap<RequestId, OpenCall>,
    /// When each pause ends. All pauses are equally long, so the first entry is the earliest.
    paused: VecDeque<(Time, RequestId)>,
}

struct OpenCall {
    spec: ChildSpec,
    payload: Bytes,
    /// Set when the node takes the first request, because the time is unknown between pumps.
    deadline: Option<Time>,
    is_cancelled: bool,
}

impl OpenCall {
    fn request(&self, hub: &HubId, now: Time) -> Request {
        Request::Call {
            hub: hub.clone(),
            to: Target::Child(self.spec.id.clone()),
            payload: self.payload.clone(),
            timeout: self.time_left(now),
        }
    }

    fn time_left(&self, now: Time) -> Duration {
        self.deadline.unwrap_or(now).since(now)
    }
}

impl Resends {
    pub(crate) fn new(hub: HubId) -> Self {
        Self { hub, open: BTreeMap::new(), paused: VecDeque::new() }
    }

    /// Lets a call follow the get-or-start `id`.
    pub(crate) fn add(&mut self, id: RequestId, spec: ChildSpec, payload: Bytes) {
        self.open
            .insert(id, OpenCall { spec, payload, deadline: None, is_cancelled: false });
    }

    /// The node is about to take this input. A cancelled call starts no further child, and makes one last attempt.
    pub(crate) fn note(&mut self, now: Time, input: &mut Input) {
        match input {
            Input::Cancel { id, .. } => {
                if let Some(call) = self.open.get_mut(id) {
                    call.is_cancelled = true;
                }
            }
            Input::Request { id, request } => {
                let Request::GetOrStart { timeout, .. } = *request else { return };
                let Some(call) = self.open.get_mut(id) else { return };

                // Later attempts keep the deadline of the first.
                call.deadline.get_or_insert(now + timeout);
                if call.is_cancelled {
                    *request = call.request(&self.hub, now);
                }
            }
            _ => {}
        }
    }

    /// Takes a reply after which its call goes on, and hands all other effects back.
    pub(crate) fn apply(
        &mut self,
        now: Time,
        effect: Effect,
        has_left: bool,
        inputs: &mut VecDeque<Input>,
    ) -> Option<Effect> {
        let Effect::Reply { id, reply } = effect else { return Some(effect) };
        let Some(call) = self.open.get(&id) else { return Some(Effect::Reply { id, reply }) };

        let child = call.spec.id.clone();
        let may_resend = !call.is_cancelled && call.time_left(now) > PAUSE && self.paused.len() < limits::OPEN_REQUESTS;
        let reply = match reply {
            Reply::GetOrStart(_) if has_left => Reply::Call(Err(CallError::Gone(child))),
            Reply::GetOrStart(Ok(_)) => {
                inputs.push_back(Input::Request { id, request: call.request(&self.hub, now) });
                return None;
            }
            Reply::Call(Err(CallError::NotFound(_))) if may_resend => {
                self.paused.push_back((now + PAUSE, id));
                return None;
            }
            last => last,
        };

        self.open.remove(&id);
        Some(Effect::Reply { id, reply })
    }

    /// Begins the attempts whose pause is over.
    pub(crate) fn resume(&mut self, now: Time, inputs: &mut VecDeque<Input>) {
        while let Some((_, id)) = self.paused.pop_front_if(|(at, _)| *at <= now) {
            let Some(call) = self.open.get(&id) else { continue };
            let request =
                Request::GetOrStart { hub: self.hub.clone(), spec: call.spec.clone(), timeout: call.time_left(now) };
            inputs.push_back(Input::Request { id, request });
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.paused.front().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_call_starts_no_child() {
        let hub = HubId::new("h").unwrap();
        let id = RequestId(1);
        let mut inputs = VecDeque::new();
        let spec = ChildSpec::new("c".parse().unwrap(), "k".parse().unwrap(), []);
        let missed = Effect::Reply { id, reply: Reply::Call(Err(CallError::NotFound(spec.id.clone()))) };
        let mut resends = Resends::new(hub.clone());
        resends.add(id, spec.clone(), Bytes::new());
        let request = Request::GetOrStart { hub: hub.clone(), spec, timeout: PAUSE * 10 };
        resends.note(Time::ZERO, &mut Input::Request { id, request });
        assert!(resends.apply(Time::ZERO, missed.clone(), false, &mut inputs).is_none());

        let now = Time::ZERO + PAUSE;
        resends.resume(now, &mut inputs);
        resends.note(now, &mut Input::Cancel { hub, id });
        resends.note(now, &mut inputs[0]);
        assert!(matches!(inputs[0], Input::Request { request: Request::Call { .. }, .. }));
        assert!(resends.apply(now, missed, false, &mut inputs).is_some());
    }
}

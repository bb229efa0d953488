//! Passes the handles' messages and monitors to the core.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::{Input, Reply, Request};
use process_hub_core::id::{ChildId, HubId, Pid, RequestId};
use process_hub_core::monitor::{MonitorError, WatchFrom};
use tokio::sync::oneshot;

use crate::event_loop::callback_waits::CallbackWait;
use crate::event_loop::{Caller, Driver};
use crate::instance::current::CurrentInstance;
use crate::shared::error::CallError;
use crate::shared::{AwaitedEnd, OpenedWatch};

impl Driver {
    pub(super) fn send_to_child(
        &mut self,
        now: Time,
        sent_at: Time,
        mut request: Request,
        sender: Option<CurrentInstance>,
        answer: oneshot::Sender<Result<Reply, CallError>>,
    ) {
        // A caller's timeout began when it sent the command. Timers count whole milliseconds.
        if let Request::Send { options, .. } = &mut request
            && (options.is_call || options.waits_for_room)
        {
            let waited = Duration::from_millis(now.0.saturating_sub(sent_at.0) / 1_000);
            options.timeout = options.timeout.saturating_sub(waited);
        }

        match sender {
            Some(sender) => self.send_from_callback(now, request, sender, answer),
            None => self.request(now, request, Caller::Message(answer)),
        }
    }

    fn send_from_callback(
        &mut self,
        now: Time,
        mut request: Request,
        sender: CurrentInstance,
        answer: oneshot::Sender<Result<Reply, CallError>>,
    ) {
        let asks_for_room = matches!(&request, Request::Send { options, .. } if options.waits_for_room);
        if let Some(outcome) = self.children.intercept_self_send(&self.node, &mut request, sender) {
            return drop(answer.send(outcome.map(|()| Reply::Cast(Ok(())))));
        }

        // `Self::request` assigns this id next.
        let id = RequestId(self.next_request);
        if let Request::Send { hub, options, .. } = &mut request {
            options.mark_from_callback();
            if asks_for_room {
                // A cast to the sender's own instance has lost its right to wait.
                let is_last_attempt = !options.waits_for_room;
                self.callback_waits
                    .insert(id, CallbackWait { sender, hub: hub.clone(), is_last_attempt });
            }
        }
        self.request(now, request, Caller::Message(answer));

        if self.children.is_hurried(sender)
            && let Some(input) = self.callback_waits.hurry(id)
        {
            self.handle(now, input);
        }
    }

    pub(super) fn monitor(&mut self, now: Time, hub: HubId, id: ChildId, pid: Pid) -> Result<AwaitedEnd, MonitorError> {
        let Some(handle) = self.children.hub(&hub).cloned() else { return Err(MonitorError::UnknownHub(hub)) };

        // `Self::request` assigns this id next.
        let request = RequestId(self.next_request);
        let (answer, reply) = oneshot::channel();
        self.request(now, Request::Monitor { hub, id, pid }, Caller::Handle(answer));
        AwaitedEnd::new(handle, request, reply)
    }

    pub(super) fn watch(
        &mut self,
        now: Time,
        hub: HubId,
        id: ChildId,
        from: WatchFrom,
    ) -> Result<OpenedWatch, MonitorError> {
        let Some(handle) = self.children.hub(&hub).cloned() else { return Err(MonitorError::UnknownHub(hub)) };

        // `Self::request` assigns this id next.
        let request = RequestId(self.next_request);
        let (answer, reply) = oneshot::channel();
        self.request(now, Request::Watch { hub, id, from }, Caller::Handle(answer));

        let mark = self.node.hub(handle.id()).and_then(|hub| hub.watch_mark(request));
        Ok(OpenedWatch { mark, end: AwaitedEnd::new(handle, request, reply)? })
    }

    pub(super) fn cancel_monitor(&mut self, now: Time, hub: HubId, id: RequestId) {
        if self.callers.contains_key(&id) {
            self.handle(now, Input::Cancel { hub, id });
        }
    }
}

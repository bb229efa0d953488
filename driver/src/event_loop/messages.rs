//! Passes the handles' messages and monitors to the core.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::{Input, Reply, Request};
use process_hub_core::id::{ChildId, HubId, Pid, RequestId};
use process_hub_core::monitor::{MonitorError, WatchFrom};
use tokio::sync::oneshot;

use crate::event_loop::{Caller, Driver};
use crate::shared::{AwaitedEnd, MailboxCheck, OpenedWatch};

impl Driver {
    pub(super) fn send_to_child(
        &mut self,
        now: Time,
        sent_at: Time,
        mut request: Request,
        mailbox_check: Option<MailboxCheck>,
        answer: oneshot::Sender<Reply>,
    ) {
        if let Some(MailboxCheck { sender, refused }) = mailbox_check {
            match self.children.intercept_self_send(&self.node, &mut request, sender) {
                Some(Ok(())) => return drop(answer.send(Reply::Cast(Ok(())))),
                Some(Err(refusal)) => return drop(refused.send(refusal)),
                None => {}
            }
            if let Request::Send { options, .. } = &mut request {
                options.mark_from_callback();
            }
        }

        // A caller's timeout began when it sent the command. Timers count whole milliseconds.
        if let Request::Send { options, .. } = &mut request
            && (options.is_call || options.waits_for_room)
        {
            let waited = Duration::from_millis(now.0.saturating_sub(sent_at.0) / 1_000);
            options.timeout = options.timeout.saturating_sub(waited);
        }

        self.request(now, request, Caller::Handle(answer));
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

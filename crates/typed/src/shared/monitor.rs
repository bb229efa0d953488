//! The open requests of monitors and watches. The driver makes them, and a handle wraps them in public futures.

use std::pin::Pin;
use std::task::{self, Poll};

use process_hub_core::driver::Reply;
use process_hub_core::id::{HubId, RequestId};
use process_hub_core::monitor::{EndReason, MonitorError, WatchMark};
use tokio::sync::oneshot;

use crate::shared::{Awaited, Hub, Report};

/// The driver's answer to [`Command::Watch`](super::Command::Watch).
#[derive(Debug)]
pub(crate) struct OpenedWatch {
    pub(crate) mark: Option<WatchMark>,
    pub(crate) end: AwaitedEnd,
}

/// The open request of a monitor or a watch.
#[derive(Debug)]
pub(crate) struct AwaitedEnd {
    hub: Hub,
    pub(crate) request: RequestId,
    reply: oneshot::Receiver<Reply>,
    reason: Option<EndReason>,
    /// Whether the loop has checked that no callback awaits its own end.
    is_checked: bool,
}

impl AwaitedEnd {
    /// Wraps a request that the core has just handled.
    pub(crate) fn new(hub: Hub, request: RequestId, mut reply: oneshot::Receiver<Reply>) -> Result<Self, MonitorError> {
        let reason = if let Ok(Reply::Ended(outcome)) = reply.try_recv() {
            Some(outcome?)
        } else {
            None
        };
        Ok(Self { hub, request, reply, reason, is_checked: false })
    }

    pub(crate) fn poll(
        &mut self,
        cx: &mut task::Context<'_>,
        awaited: impl FnOnce(HubId) -> Awaited,
    ) -> Poll<EndReason> {
        if self.reason.is_none()
            && let Poll::Ready(reply) = Pin::new(&mut self.reply).poll(cx)
        {
            self.reason = Some(if let Ok(Reply::Ended(Ok(reason))) = reply {
                reason
            } else {
                EndReason::Lost
            });
        }

        if self.reason.is_none() && !self.is_checked {
            self.is_checked = Awaited::warn_in_callback(self.hub.commands(), || awaited(self.hub.id().clone()));
        }
        self.reason.clone().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for AwaitedEnd {
    fn drop(&mut self) {
        if self.reason.is_none() {
            self.hub.shared().report(0, Report::MonitorDropped(self.request));
        }
    }
}

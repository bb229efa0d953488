//! The open requests of monitors and watches. The driver makes them, and a handle wraps them in public futures.

use std::pin::Pin;
use std::task::{self, Poll};

use process_hub_core::driver::Reply;
use process_hub_core::id::RequestId;
use process_hub_core::monitor::{EndReason, MonitorError, WatchMark};
use tokio::sync::oneshot;

use crate::shared::{Hub, Report};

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
}

impl AwaitedEnd {
    /// Wraps a request that the core has just handled.
    pub(crate) fn new(hub: Hub, request: RequestId, mut reply: oneshot::Receiver<Reply>) -> Result<Self, MonitorError> {
        let reason = if let Ok(Reply::Ended(outcome)) = reply.try_recv() {
            Some(outcome?)
        } else {
            None
        };
        Ok(Self { hub, request, reply, reason })
    }

    pub(crate) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<EndReason> {
        if self.reason.is_none()
            && let Poll::Ready(reply) = Pin::new(&mut self.reply).poll(cx)
        {
            self.reason = Some(if let Ok(Reply::Ended(Ok(reason))) = reply {
                reason
            } else {
                EndReason::Lost
            });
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

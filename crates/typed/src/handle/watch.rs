//! Watches: awaiting the real end of a child, wherever the child moves.

use std::pin::Pin;
use std::task::{self, Poll};

use process_hub_core::id::ChildId;
use process_hub_core::monitor::{EndReason, MonitorError, WatchFrom, WatchMark};
use tokio::sync::oneshot;

use crate::shared::{Awaited, AwaitedEnd, Command, Hub, OpenedWatch, await_answer};

/// A future for the real end of a child, from [`Hub::watch`]. Dropping this value ends the watch.
///
/// If this node shuts down or leaves the hub first, the reason is [`EndReason::Lost`].
#[derive(Debug)]
#[must_use = "dropping a watch ends it"]
pub struct ChildWatch {
    pub(crate) id: ChildId,
    pub(crate) mark: Option<WatchMark>,
    pub(crate) end: AwaitedEnd,
}

impl ChildWatch {
    /// The watched child.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.id
    }
}

impl Future for ChildWatch {
    type Output = EndReason;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<EndReason> {
        let Self { id, end, .. } = &mut *self;
        end.poll(cx, |hub| Awaited::Children(hub, vec![id.clone()]))
    }
}

impl Hub {
    /// Follows a child by its name. The watch waits for a child that is still starting, passes over moves, and reports
    /// the first real end: a stop, an exit, a failure, or the loss of the child's node.
    ///
    /// If the hub has no such child for two seconds, the watch reports the name's last end, or [`EndReason::Unknown`].
    ///
    /// # Errors
    /// When this node has left the hub, or has too many watches.
    pub async fn watch(&self, id: &ChildId) -> Result<ChildWatch, MonitorError> {
        self.watch_from(id, WatchFrom::Now).await
    }

    pub(crate) async fn watch_from(&self, id: &ChildId, from: WatchFrom) -> Result<ChildWatch, MonitorError> {
        let closed = || MonitorError::UnknownHub(self.id().clone());
        let (answer, watch) = oneshot::channel();
        let command = Command::Watch { hub: self.id().clone(), id: id.clone(), from, answer };
        self.commands().send(command).await.map_err(|_| closed())?;
        let OpenedWatch { mark, end } = await_answer(self.commands(), watch).await.map_err(|_| closed())??;
        Ok(ChildWatch { id: id.clone(), mark, end })
    }
}

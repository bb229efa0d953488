//! Keeps the events that a child under test publishes or sends.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::streams::Position;
use crate::streams::observer::{Observer, Seen};
use crate::{ChildId, HubBuilder, SubscriberId};

/// An event, with its subscriber if it has only one.
pub(super) type Recorded = (Option<SubscriberId>, Bytes);

struct Recorder(mpsc::UnboundedSender<Recorded>);

pub(super) fn record(builder: HubBuilder) -> (HubBuilder, mpsc::UnboundedReceiver<Recorded>) {
    let (sender, events) = mpsc::unbounded_channel();
    let observer: Arc<dyn Observer> = Arc::new(Recorder(sender));
    (builder.resource(observer), events)
}

impl Observer for Recorder {
    fn published(&self, _: &ChildId, _: Position, event: &Bytes) {
        let _ = self.0.send((None, event.clone()));
    }

    fn sent(&self, to: SubscriberId, event: &Bytes) {
        let _ = self.0.send((Some(to), event.clone()));
    }

    fn subscribed(&self, _: Option<&str>, _: &ChildId) -> u64 {
        0
    }

    fn polled(&self, _: u64, _: Seen<'_>) {}
}

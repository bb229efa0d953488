//! Keeps the events that a child under test publishes.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::streams::Position;
use crate::streams::observer::{Observer, Seen};
use crate::{ChildId, HubBuilder};

struct Recorder(mpsc::UnboundedSender<Bytes>);

pub(super) fn record(builder: HubBuilder) -> (HubBuilder, mpsc::UnboundedReceiver<Bytes>) {
    let (sender, events) = mpsc::unbounded_channel();
    let observer: Arc<dyn Observer> = Arc::new(Recorder(sender));
    (builder.resource(observer), events)
}

impl Observer for Recorder {
    fn published(&self, _: &ChildId, _: Position, event: &Bytes) {
        let _ = self.0.send(event.clone());
    }

    fn subscribed(&self, _: Option<&str>, _: &ChildId) -> u64 {
        0
    }

    fn polled(&self, _: u64, _: Seen<'_>) {}
}

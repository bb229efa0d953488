//! The stream of a hub's events.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use process_hub_core::status::Phase;
use tokio::sync::{broadcast, mpsc};

use crate::handle::Pending;
use crate::runtime::wait::unless;
use crate::runtime::watch;
use crate::shared::Command;
use crate::shared::error::Closed;
use crate::shared::hub_event::HubEvent;

/// A receiver of the [`HubEvent`]s that occur after its creation. It is also a `Stream`.
#[cfg_attr(not(doctest), doc = include_str!("../examples/events.md"))]
#[derive(Debug)]
pub struct Events {
    events: broadcast::Receiver<HubEvent>,
    node: mpsc::Sender<Command>,
    hub_phase: watch::Receiver<Option<Phase>>,
    /// Completes at the next event or at the end, while the stream has nothing to return.
    wake_up: Option<Pending<(), Closed>>,
}

// The boxed future would take these away. That future is this crate's own, and only waits for a channel.
impl std::panic::UnwindSafe for Events {}
impl std::panic::RefUnwindSafe for Events {}

impl Events {
    pub(crate) fn new(
        events: broadcast::Receiver<HubEvent>,
        node: mpsc::Sender<Command>,
        phase: watch::Receiver<Option<Phase>>,
    ) -> Self {
        Self { events, node, hub_phase: phase, wake_up: None }
    }

    /// The next event; `None` once the node was shut down or has left the hub. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<HubEvent> {
        // Any `Hub` handle keeps the sender alive, so the end of the hub or node must be detected separately.
        let left = async { drop(self.hub_phase.wait_for(Option::is_none).await) };
        let Ok(Ok(event)) = unless(self.node.closed(), unless(left, self.events.recv())).await else {
            return self.try_next();
        };
        match event {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(missed)) => Some(HubEvent::Lagged(missed)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }

    /// The next event, if one is already queued. Never waits.
    pub fn try_next(&mut self) -> Option<HubEvent> {
        match self.events.try_recv() {
            Ok(event) => Some(event),
            Err(broadcast::error::TryRecvError::Lagged(missed)) => Some(HubEvent::Lagged(missed)),
            Err(_) => None,
        }
    }
}

impl Stream for Events {
    type Item = HubEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<HubEvent>> {
        loop {
            if let Some(event) = self.try_next() {
                self.wake_up = None;
                return Poll::Ready(Some(event));
            }

            // A second receiver does the waiting, so that this one stays free for the other methods.
            let Some(wake_up) = &mut self.wake_up else {
                let mut second = Self::new(self.events.resubscribe(), self.node.clone(), self.hub_phase.clone());
                self.wake_up = Some(Pending::new(async move { second.next().await.map(drop).ok_or(Closed) }));
                continue;
            };

            let has_ended = ready!(Pin::new(wake_up).poll(cx)).is_err();
            self.wake_up = None;
            if has_ended {
                return Poll::Ready(self.try_next());
            }
        }
    }
}

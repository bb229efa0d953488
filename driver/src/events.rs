//! The stream of a hub's events.

use process_hub_core::Phase;
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::Member;
use smol_str::SmolStr;
use tokio::sync::{broadcast, mpsc};

use crate::shared::Command;
use crate::wait::unless;
use crate::watch;

/// An event in a hub on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HubEvent {
    /// An event of the sort that hook handlers receive, such as a node joining or a child failing to start.
    Hook(HookEvent),
    /// The hub's membership has changed. These are the current members, this node included, sorted by name.
    View(Vec<Member>),
    /// A hook handler panicked, timed out, or returned an invalid spec; it stays registered.
    HandlerFailed {
        /// The kind of event that the handler is registered for.
        kind: HookKind,
        /// The handler's id.
        id: SmolStr,
        /// Why the handler failed.
        why: SmolStr,
    },
    /// This many events were dropped because this receiver was slow: read the registry again.
    Lagged(u64),
}

/// A receiver of the [`HubEvent`]s that occur after its creation.
#[derive(Debug)]
pub struct Events {
    events: broadcast::Receiver<HubEvent>,
    node: mpsc::Sender<Command>,
    phase: watch::Receiver<Option<Phase>>,
}

impl Events {
    pub(crate) fn new(
        events: broadcast::Receiver<HubEvent>,
        node: mpsc::Sender<Command>,
        phase: watch::Receiver<Option<Phase>>,
    ) -> Self {
        Self { events, node, phase }
    }

    /// The next event; `None` once the node was shut down or has left the hub. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<HubEvent> {
        // Any `Hub` handle keeps the sender alive, so the end of the hub or node must be detected separately.
        let left = async { drop(self.phase.wait_for(Option::is_none).await) };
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

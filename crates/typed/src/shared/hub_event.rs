//! The events that the loop sends to the handles of a hub.

use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::Member;
use smol_str::SmolStr;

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

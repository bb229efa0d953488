//! The interface through which a simulation checks subscriptions. It may change in any release.

use bytes::Bytes;
use process_hub_core::id::ChildId;

use super::{Position, SubscriberId};

/// Sees the events of instances, and everything that subscribers get. A hub finds it among its resources, as an
/// `Arc<dyn Observer>`.
pub trait Observer: Send + Sync {
    /// An instance has published `event`. `position` is the position right after that event.
    fn published(&self, child: &ChildId, position: Position, event: &Bytes);
    /// The instance with this epoch has inherited the events up to `from`, in place of any that it has published.
    fn continued(&self, _child: &ChildId, _from: Position, _epoch: u64) {}
    /// An instance has sent `event` to one subscriber.
    fn sent(&self, _to: SubscriberId, _event: &Bytes) {}
    /// A subscription has begun. `kind` is set for a stored (durable) child. Returns a number that identifies the
    /// subscription in calls to [`Observer::polled`].
    fn subscribed(&self, kind: Option<&str>, child: &ChildId) -> u64;
    /// A subscriber has asked for its next update, or has gone.
    fn polled(&self, subscription: u64, seen: Seen<'_>);
}

/// The result of a subscriber's poll.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a> {
    /// An event, with the position right after it.
    Event(Position, &'a Bytes),
    /// An event for this subscriber alone.
    Private,
    /// A gap: the subscriber may have missed events.
    Gap,
    /// No update yet: the subscriber waits.
    Waiting,
    /// The subscription has ended, or was dropped.
    Ended,
}

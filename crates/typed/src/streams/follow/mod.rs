//! The subscribers' side of a subscription, as state machines called followers. One follower serves all subscribers of
//! a child on a node. It fetches events from the child's node, drops duplicates, and decides when the subscribers get a
//! gap (a notice that they may have missed events).
//!
//! A follower names the fetch that it wants after each batch, and again from time to time. Its feed sends such a fetch
//! only if the child's node is not already pushing those very events.

mod instance;
mod stored;

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::Pid;

pub(super) use self::instance::{Cursor, InstanceFollower};
pub(super) use self::stored::StoredFollower;
use super::wire::{Batch, Position, Topic};

/// How often a follower repeats a fetch that has lapsed.
pub(super) const REFETCH_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) enum Input {
    /// The registry may have changed. The value is the child's current instance, if any; for a durable child, it is the
    /// instance of the shard that hosts the child.
    Located(Option<Pid>),
    /// In place of `Located(None)` for an ordinary child that is still declared.
    Awaited,
    /// The registry no longer lists the follower's source. That news may have overtaken the source's last events.
    SourceEnded,
    Batch(Batch),
    /// The result of [`Output::Check`]; `None` if the store has failed.
    Checked(Option<Position>),
    /// The last fetch is lost.
    Refetch,
    /// A caller waits for its subscription to begin.
    Hurry,
    Tick,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Output {
    Fetch(Pid, Topic, Option<Position>),
    /// Read from the store how far the child's events have advanced (its position).
    Check,
    /// The events after this position.
    Events(Position, Vec<Bytes>),
    /// The follower has a new position, and may have skipped events. The first gap marks the subscription's start.
    Gap,
}

pub(super) trait Follower: Send + 'static {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>);

    /// When the follower next needs an `Input::Tick`, other than to repeat its fetch.
    fn deadline(&self) -> Option<Time>;

    /// When the follower would repeat its fetch.
    fn refetch_at(&self) -> Option<Time>;

    /// The instance from which the follower fetches.
    fn source(&self) -> Option<&Pid>;

    /// How far the follower has read an ordinary child's events.
    fn cursor(&self) -> Option<&Cursor> {
        None
    }

    /// Whether the cursor lies among the events of the instance that the registry shows, and that instance runs.
    fn is_settled(&self) -> bool {
        false
    }
}

/// Outputs the events of a batch that come after `position`, and returns whether the position has advanced. The
/// position and the batch must have the same epoch, that is, use the same numbering of events.
pub(super) fn advance(
    position: &mut Position,
    Batch { before, mut events, .. }: Batch,
    outputs: &mut Vec<Output>,
) -> bool {
    let after = before.plus(events.len());
    if after.number <= position.number {
        return false;
    }

    if before.number > position.number {
        outputs.push(Output::Gap);
        *position = before;
    }

    events.drain(..(position.number - before.number) as usize);
    outputs.extend((!events.is_empty()).then_some(Output::Events(*position, events)));
    *position = after;
    true
}

//! The subscribers' side of a subscription, as state machines called followers. One follower serves all subscribers of
//! a child on a node. It fetches events from the child's node, drops duplicates, and decides when the subscribers get a
//! gap (a notice that they may have missed events).
//!
//! A follower asks for the next batch of events only after it has received the previous batch, so each event is sent to
//! the follower's node once. It repeats an unanswered fetch, which makes up for any lost datagram.

mod instance;
mod stored;

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::{NodeId, Pid};

pub(super) use self::instance::{Cursor, InstanceFollower};
pub(super) use self::stored::StoredFollower;
use super::wire::{Batch, Position, Topic};

/// How often a follower repeats an unanswered fetch.
pub(super) const REFETCH_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) enum Input {
    /// The registry may have changed. The value is the child's current instance, if any; for a durable child, it is the
    /// instance of the shard that hosts the child.
    Located(Option<Pid>),
    /// In place of `Located(None)` for an ordinary child that is still declared.
    Awaited,
    Batch(Batch),
    /// The result of [`Output::Check`]; `None` if the store has failed.
    Checked(Option<Position>),
    Tick,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Output {
    Fetch(NodeId, Topic, Option<Position>),
    /// Read from the store how far the child's events have advanced (its position).
    Check,
    /// The events after this position.
    Events(Position, Vec<Bytes>),
    /// The follower has a new position, and may have skipped events. The first gap marks the subscription's start.
    Gap,
}

pub(super) trait Follower: Send + 'static {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>);

    /// When the follower next needs an `Input::Tick`, if at all.
    fn deadline(&self) -> Option<Time>;
}

/// Outputs the events of a batch that come after `position`, and returns whether the position has advanced. The
/// position and the batch must have the same epoch, that is, use the same numbering of events.
fn advance(position: &mut Position, Batch { before, mut events, .. }: Batch, outputs: &mut Vec<Output>) -> bool {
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

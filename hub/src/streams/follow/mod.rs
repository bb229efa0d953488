//! The subscribers' side of a subscription, as state machines. One follower serves all subscribers of a child on a
//! node. It fetches from the child's node, drops repeats, and decides when the subscribers get a gap.
//!
//! A follower asks for the next batch only when it has the last one, so each event crosses to its node once. It repeats
//! an unanswered fetch, which makes up for any lost datagram.

mod instance;
mod stored;

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::{NodeId, Pid};

pub(super) use self::instance::InstanceFollower;
pub(super) use self::stored::StoredFollower;
use super::wire::{Batch, Position, Topic};

/// How often a follower repeats an unanswered fetch.
pub(super) const REPEAT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) enum Input {
    /// The registry may have changed, and now shows this instance of the child, or of its shard.
    Located(Option<Pid>),
    Batch(Batch),
    /// The result of [`Output::Check`]; `None` if the store has failed.
    Checked(Option<Position>),
    Tick,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Output {
    Fetch(NodeId, Topic, Option<Position>),
    /// Read the child's position from the store.
    Check,
    /// The events after this position.
    Events(Position, Vec<Bytes>),
    /// The follower has a new position, and may have skipped events. The first gap marks the subscription's start.
    Gap,
}

pub(super) trait Follower: Send + 'static {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>);

    /// When the follower wants a tick.
    fn deadline(&self) -> Option<Time>;
}

/// Outputs the events of a batch that come after `position`, which must have the batch's epoch. Returns whether the
/// position has advanced.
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

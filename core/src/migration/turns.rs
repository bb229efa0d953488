//! Spaces the tries of waiting states while they keep failing.
//!
//! Each try changes rows on all members. So in an outage, thousands of states with pauses of their own would use up the
//! processor time that a leave needs for its deposits. A failed state therefore also takes a *turn* behind the other
//! failed states of its kind. A success shows that the outage is over, and voids the kind's turns.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::id::Kind;
use crate::time::Time;

/// The time between two turns of one kind. It delays nothing while fewer than 500 states wait for long.
const SPACING: Duration = Duration::from_millis(16);

/// The last turn of each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Turns(BTreeMap<Kind, Time>);

impl Turns {
    pub(super) fn take(&mut self, now: Time, kind: &Kind) -> Time {
        self.0.retain(|_, last| *last > now);
        let last = self.0.entry(kind.clone()).or_insert(now);
        *last += SPACING;
        *last
    }

    pub(super) fn void(&mut self, kind: &Kind) {
        self.0.remove(kind);
    }

    pub(super) fn has_queue(&self, now: Time, kind: &Kind) -> bool {
        self.0.get(kind).is_some_and(|last| *last > now + SPACING)
    }

    /// Whether a turn is yet to come, and has not been voided.
    pub(super) fn is_ahead(&self, now: Time, kind: &Kind, turn: Time) -> bool {
        now < turn && self.0.get(kind).is_some_and(|last| turn <= *last)
    }
}

//! Waits for the link to a member that has just come up.
//!
//! Of two nodes, the one with the smaller name dials at once. During a grace period the other node does not dial, and
//! neither node sends its hello through a relay. Both would only repeat work, and most of all on busy machines. So the
//! period follows the time that dials take, and restarts with each expected link that opens.

use alloc::vec::Vec;
use core::time::Duration;

use super::names::NodeRecord;
use super::{Due, Fact, FailureDetector};
use crate::id::{Member, NodeId};
use crate::time::Time;

/// The grace period among idle nodes.
const MIN_GRACE: Duration = Duration::from_millis(300);
/// The longest time from a member's coming up to the end of its grace period.
const MAX_GRACE: Duration = Duration::from_secs(10);

/// The pace at which the expected links open.
#[derive(Debug, Default)]
pub(super) struct LinkPace {
    /// When the last expected link opened, and how long this node had waited for that link.
    opened_at: Time,
    last_wait: Duration,
}

impl LinkPace {
    /// Records that a link has opened, which this node has expected `since` then.
    pub(super) fn link_opened(&mut self, now: Time, since: Time) {
        self.opened_at = now;
        self.last_wait = now.since(since);
    }

    /// The end of a grace period that began at `since`.
    fn grace_until(&self, since: Time, factor: u32) -> Time {
        (since.max(self.opened_at + self.last_wait) + MIN_GRACE * factor).min(since + MAX_GRACE)
    }
}

impl NodeRecord {
    /// Ends the grace period, although no link has opened.
    pub(super) fn end_grace(&mut self) -> Option<Fact> {
        self.link_expected_since.take().map(|_| Fact::GraceEnded(self.id.member()))
    }
}

impl FailureDetector {
    /// Whether the link to a member that has just come up is probably about to open.
    pub(crate) fn expects_link(&self, member: &Member) -> bool {
        self.names
            .get(&member.node)
            .is_some_and(|name| name.link_expected_since.is_some())
    }

    /// Begins the grace period of a member that is up without a link.
    pub(super) fn expect_link(&mut self, node: &NodeId) {
        let Some(name) = self.names.get_mut(node) else { return };
        if self.me.node < *node {
            self.dials.schedule_at(&name.id.addr, self.now, &mut self.timers);
        }

        if name.link_expected_since.is_none() {
            name.link_expected_since = Some(self.now);
            self.timers.push(self.now + MIN_GRACE, Due::Grace(node.clone()));
        }
    }

    /// Extends the grace period of a member, or ends the period and dials the member.
    pub(super) fn review_grace(&mut self, node: NodeId, facts: &mut Vec<Fact>) {
        let factor = self.timeout_factor();
        let Some(name) = self.names.get_mut(&node) else { return };
        let Some(until) = name.link_expected_since.map(|since| self.link_pace.grace_until(since, factor)) else {
            return;
        };
        if until > self.now {
            self.timers.push(until, Due::Grace(node));
        } else {
            facts.extend(name.end_grace());
            self.dials.schedule_at(&name.id.addr, self.now, &mut self.timers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_links_extend_only_the_grace_periods_of_their_time() {
        let mut meeting = LinkPace::default();
        let at = Time::from_millis;
        assert_eq!([1, 4].map(|factor| meeting.grace_until(at(1_000), factor)), [at(1_300), at(2_200)]);

        meeting.link_opened(at(1_200), at(1_000));
        assert_eq!([1_000, 5_000].map(|since| meeting.grace_until(at(since), 1)), [at(1_700), at(5_300)]);
        meeting.link_opened(at(9_000), at(1_000));
        assert_eq!(meeting.grace_until(at(1_000), 1), at(1_000) + MAX_GRACE);
    }
}

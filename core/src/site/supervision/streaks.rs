//! Counts the failures in a row of children that move when they keep failing.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::registry::{Dot, Key};
use crate::time::Time;

/// An instance that stays up this long ends its child's streak.
const STABLE_UPTIME: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Streak {
    start: Dot,
    failures: u32,
    /// When an instance came up, if one has since the last failure.
    up_since: Option<Time>,
}

/// At most one streak for each declared child that has failed on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FailureStreaks(BTreeMap<Key, Streak>);

impl FailureStreaks {
    pub(crate) fn record_up(&mut self, key: &Key, now: Time) {
        if let Some(streak) = self.0.get_mut(key) {
            streak.up_since = Some(now);
        }
    }

    /// Counts a failure of the start `of`. Returns whether it is the `limit`th in a row; the count then starts again.
    pub(crate) fn record_failure(&mut self, key: &Key, of: Dot, now: Time, limit: u32) -> bool {
        let goes_on =
            |streak: &Streak| streak.start == of && streak.up_since.is_none_or(|up| now.since(up) < STABLE_UPTIME);
        let failures = self.0.remove(key).filter(goes_on).map_or(0, |streak| streak.failures) + 1;
        invariant!(failures <= limit.max(1), "a streak of failures has passed its limit");

        if failures < limit {
            self.0.insert(key.clone(), Streak { start: of, failures, up_since: None });
        }

        failures >= limit
    }

    pub(crate) fn end(&mut self, key: &Key) {
        self.0.remove(key);
    }
}

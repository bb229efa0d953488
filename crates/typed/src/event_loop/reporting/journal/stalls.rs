//! Detects stalls, in which the node did not run: its process was stopped or starved of CPU, or user code blocked its
//! thread.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::SearchEvent;

use super::seconds;
use crate::observe::log_backoff::Trouble;

const STALL_THRESHOLD: Duration = SearchEvent::STALL;
/// If a hub loses its quorum within this time after a stall, the log names the stall as the cause. The node needs a
/// moment to notice that its peers have given up on it.
const RECENT_WINDOW: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Stalls {
    /// When the loop was last seen to run.
    pub(crate) ran_at: Option<Time>,
    /// The end and the length of the last stall.
    last: Option<(Time, Duration)>,
    log_backoff: Trouble,
    pub(crate) count: u64,
    pub(crate) total: Duration,
    pub(crate) longest: Duration,
}

impl Stalls {
    /// Records that the driver has woken from a sleep that should have ended by `wake`, which is zero if the driver
    /// has not slept. Returns whether the node has stalled.
    pub(crate) fn record_wake(&mut self, now: Time, wake: Time) -> bool {
        let Some(ran) = self.ran_at.replace(now) else { return false };
        let late = now.since(ran.max(wake));
        if late < STALL_THRESHOLD {
            return false;
        }

        self.last = Some((now, late));
        self.count += 1;
        self.total += late;
        self.longest = self.longest.max(late);

        if let Some(times) = self.log_backoff.happened(now) {
            crate::log::warn!(
                seconds = seconds(late),
                times,
                "this node has stalled, so others may take it for dead: look for CPU limits, swapping, a paused \
                 machine or a child that blocks its thread"
            );
        }

        true
    }

    /// The length of a stall that has just ended.
    pub(super) fn recent(&self, now: Time) -> Option<Duration> {
        self.last
            .filter(|(ended, _)| now.since(*ended) <= RECENT_WINDOW)
            .map(|(_, lasted)| lasted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unplanned_delays_are_stalls() {
        let mut stalls = Stalls::default();
        let at = Time::from_millis;
        stalls.record_wake(at(5_000), at(0));
        stalls.record_wake(at(15_900), at(15_000));
        stalls.record_wake(at(16_000), at(30_000));
        stalls.record_wake(at(40_000), at(40_000));
        assert_eq!((stalls.count, stalls.recent(at(40_000))), (0, None));

        stalls.record_wake(at(44_000), at(41_000));
        stalls.record_wake(at(44_001), Time::ZERO);
        stalls.record_wake(at(45_001), Time::ZERO);
        assert_eq!((stalls.count, stalls.total.as_secs(), stalls.longest.as_secs()), (2, 4, 3));
        assert_eq!([47_000, 48_000].map(|ms| stalls.recent(at(ms))), [Some(STALL_THRESHOLD), None]);
    }
}

//! Restart delays for the programs that have ended on this node. Programs need longer delays than the hub's own
//! back-off, which is made for children that start in microseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_typed::ChildId;

pub(super) const FIRST_DELAY: Duration = Duration::from_secs(1);
/// The longest restart delay. After a program has run for at least this long, its delay is reset to [`FIRST_DELAY`].
const MAX_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// Each child's latest delay and the time at which it ends. The child's next instance removes the entry.
    delays: BTreeMap<ChildId, (Duration, Time)>,
}

impl Backoff {
    /// Sets the next restart delay of a program that has ended. `ran` is how long it ran, and `waited` is the delay
    /// that preceded that run.
    pub(super) fn record_exit(&mut self, now: Time, id: &ChildId, waited: Duration, ran: Duration) {
        // Drop long-expired entries. They belong to children that were removed or have moved to another node.
        self.delays.retain(|_, (_, until)| now < *until + MAX_DELAY);
        let delay = if ran >= MAX_DELAY {
            FIRST_DELAY
        } else {
            (waited * 2).clamp(FIRST_DELAY, MAX_DELAY)
        };
        self.delays.insert(id.clone(), (delay, now + delay));
    }

    /// Removes and returns the child's pending restart delay, with the time at which the delay ends.
    pub(super) fn take(&mut self, id: &ChildId) -> Option<(Duration, Time)> {
        self.delays.remove(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_until_a_long_run() {
        let mut backoff = Backoff::default();
        let id = ChildId::new("a").unwrap();
        let mut waited = Duration::ZERO;
        let delays = [0, 0, 0, 0, 0, 0, 29, 30, 0].map(|ran| {
            backoff.record_exit(Time::ZERO, &id, waited, Duration::from_secs(ran));
            waited = backoff.take(&id).unwrap().0;
            waited.as_secs()
        });
        assert_eq!(delays, [1, 2, 4, 8, 16, 30, 30, 1, 2]);
    }

    #[test]
    fn old_entries_are_dropped() {
        let mut backoff = Backoff::default();
        let [a, b] = ["a", "b"].map(|id| ChildId::new(id).unwrap());
        backoff.record_exit(Time::ZERO, &a, Duration::ZERO, Duration::ZERO);
        backoff.record_exit(Time::from_millis(31_000), &b, Duration::ZERO, Duration::ZERO);
        assert_eq!((backoff.take(&a), backoff.take(&b)), (None, Some((FIRST_DELAY, Time::from_millis(32_000)))));
    }
}

//! Decides which calls an instance handles: none whose caller has given up, and under lasting overload only recent ones.
//!
//! To skip the expired calls is not enough. With a standing queue, the oldest living call is always about to expire, so
//! its reply comes just too late. But a long queue is no proof of overload, since a burst may still be answered in time.
//! So the instance refuses calls only once others have expired again and again.

use std::time::Duration;

use process_hub_core::Time;

/// Expiries that lie this far apart show an overload. Those after one slow callback come all at once.
const LASTING: Duration = Duration::from_millis(500);

/// In an overload, a call may wait for one part in this many of its timeout.
const WAIT_DIVISOR: u32 = 10;

/// Refusals end this long after the last expiry. A fixed number of callers may keep a queue that harms none of them.
const LONGEST_SHEDDING: Duration = Duration::from_secs(30);

/// The time that a call has in a mailbox.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallWindow {
    pub(crate) since: Time,
    pub(crate) deadline: Time,
}

impl CallWindow {
    fn timeout(self) -> Duration {
        self.deadline.since(self.since)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Handle,
    /// The caller has given up.
    Skip,
    /// The call fails with `Overloaded`.
    Refuse,
}

/// The recent losses of an instance's calls. Boxed, because most instances never have any.
#[derive(Debug, Default)]
pub(super) struct Overload(Option<Box<Episode>>);

#[derive(Debug)]
struct Episode {
    first_expiry: Time,
    last_expiry: Time,
    /// When a call last expired or was refused.
    last_loss: Time,
    /// The longest timeout that has proved too short.
    timeout: Duration,
}

impl Overload {
    /// Judges the call whose turn has come. `has_successor` tells whether another call waits right behind it.
    pub(super) fn judge(&mut self, now: Time, call: CallWindow, has_successor: impl FnOnce() -> bool) -> Verdict {
        self.0.take_if(|episode| episode.is_over(now));

        if now >= call.deadline {
            let first = || Episode { first_expiry: now, last_expiry: now, last_loss: now, timeout: Duration::ZERO };
            let episode = self.0.get_or_insert_with(|| Box::new(first()));
            episode.last_expiry = now;
            episode.last_loss = now;
            episode.timeout = episode.timeout.max(call.timeout());
            return Verdict::Skip;
        }

        // A refusal helps only if a more recent call takes the turn.
        match &mut self.0 {
            Some(episode) if episode.is_against(now, call) && has_successor() => {
                episode.last_loss = now;
                Verdict::Refuse
            }
            _ => Verdict::Handle,
        }
    }
}

impl Episode {
    fn is_over(&self, now: Time) -> bool {
        now.since(self.last_loss) > self.timeout || now.since(self.last_expiry) > LONGEST_SHEDDING
    }

    fn is_against(&self, now: Time, call: CallWindow) -> bool {
        let is_lasting = self.last_expiry.since(self.first_expiry) >= LASTING;
        // The expiries of impatient callers say nothing about the chances of a patient one.
        let is_at_risk = call.timeout() <= self.timeout.saturating_mul(2);
        is_lasting && is_at_risk && now.since(call.since) > call.timeout() / WAIT_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Handle, Refuse, Skip};
    use super::*;

    /// Each call has the time of its turn, its wait and its timeout in milliseconds, and its expected verdict.
    fn check(calls: &[(u64, u64, u64, Verdict)]) {
        let mut overload = Overload::default();
        for &(now, wait, timeout, expected) in calls {
            let [now, since, deadline] = [now, now - wait, now - wait + timeout].map(|millis| Time(millis * 1_000));
            assert_eq!(overload.judge(now, CallWindow { since, deadline }, || true), expected, "at {now}");
        }
    }

    #[test]
    fn one_stall_refuses_nothing() {
        check(&[(6_000, 6_000, 5_000, Skip), (6_000, 5_000, 5_000, Skip), (7_000, 4_999, 5_000, Handle)]);
    }

    #[test]
    fn repeated_expiries_refuse_old_calls_until_the_losses_end() {
        check(&[
            (6_000, 5_000, 5_000, Skip),
            (6_500, 5_000, 5_000, Skip),
            (6_500, 501, 5_000, Refuse),
            (6_500, 500, 5_000, Handle),
            (6_500, 9, 60_000, Handle),
            (7_000, 7_000, 60_000, Handle),
            (11_501, 4_000, 5_000, Handle),
        ]);
    }

    #[test]
    fn refusals_alone_do_not_go_on_for_ever() {
        let mut calls = vec![(6_000, 5_000, 5_000, Skip), (7_000, 5_000, 5_000, Skip)];
        calls.extend((8..=37).map(|second| (second * 1_000, 1_000, 5_000, Refuse)));
        calls.push((38_000, 1_000, 5_000, Handle));
        check(&calls);
    }
}

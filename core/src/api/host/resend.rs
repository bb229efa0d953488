//! When to send a message again that was certainly not handled.

use core::time::Duration;

use crate::Time;

/// The second attempt follows at once. Then the pause doubles between these values.
const MIN_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_millis(16);

/// The attempts to send one message.
#[derive(Debug, Default)]
pub struct Attempts {
    pause: Duration,
    slowest: Duration,
}

impl Attempts {
    /// Records how long an attempt has taken.
    pub fn note_duration(&mut self, took: Duration) {
        self.slowest = self.slowest.max(took);
    }

    /// The pause before the next attempt; `None` if the sender must give up. An attempt that times out would leave the
    /// caller in doubt, so none begins that is likely to.
    pub fn next_pause(&mut self, now: Time, deadline: Time) -> Option<Duration> {
        let pause = self.pause;
        if now + pause + self.slowest * 2 >= deadline {
            return None;
        }

        self.pause = (pause * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_and_end_before_the_deadline() {
        let deadline = Time::from_millis(100);
        let mut attempts = Attempts::default();
        let pauses = [(); 7].map(|()| attempts.next_pause(Time::ZERO, deadline).map(|pause| pause.as_millis()));
        assert_eq!(pauses, [0, 1, 2, 4, 8, 16, 16].map(Some));

        attempts.note_duration(Duration::from_millis(10));
        attempts.note_duration(Duration::from_millis(1));
        assert_eq!([63, 64].map(|now| attempts.next_pause(Time::from_millis(now), deadline).is_some()), [true, false]);
    }
}

//! When to save a hub, to repeat a failed write, and to call a disk hung.

use core::time::Duration;

use crate::Time;

/// The shortest pause between two saves of a hub's declared children.
pub const MIN_SAVE_PAUSE: Duration = Duration::from_secs(1);

/// The pause after a save of the declared children, which limits the share of time that saving takes.
#[must_use]
pub fn pause_after(took: Duration) -> Duration {
    MIN_SAVE_PAUSE.max(took * 4)
}

/// The two files of a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum File {
    /// The hub's small state. Votes for a quorum wait for this file.
    State,
    /// The declared children.
    Children,
}

impl File {
    /// How long a write may stay without an outcome before the driver logs an error.
    #[must_use]
    pub const fn hang_timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::State => 5,
            Self::Children => 10,
        })
    }

    /// The pause before a failed write is repeated.
    #[must_use]
    pub const fn retry_delay(self) -> Duration {
        match self {
            Self::State => Duration::from_millis(200),
            Self::Children => MIN_SAVE_PAUSE,
        }
    }
}

/// The latest write of a file, until that write succeeds.
#[derive(Debug)]
pub struct Write {
    file: File,
    has_failed: bool,
    due_at: Time,
}

/// The driver's next job for a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Begin a new write.
    Repeat,
    /// Log that the disk hangs, and keep waiting.
    LogHang,
}

impl Write {
    /// A write that begins now.
    #[must_use]
    pub fn begin(now: Time, file: File) -> Self {
        Self { file, has_failed: false, due_at: now + file.hang_timeout() }
    }

    /// Records that the write has failed.
    pub fn fail(&mut self, now: Time) {
        self.has_failed = true;
        self.due_at = now + self.file.retry_delay();
    }

    /// Whether the write has failed, and waits to be repeated.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// When [`poll`](Self::poll) next has a job.
    #[must_use]
    pub fn due_at(&self) -> Time {
        self.due_at
    }

    /// The job that is due.
    pub fn poll(&mut self, now: Time) -> Option<Due> {
        if now < self.due_at {
            return None;
        }
        if self.has_failed {
            return Some(Due::Repeat);
        }

        self.due_at = now + self.file.hang_timeout();
        Some(Due::LogHang)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_write_is_repeated() {
        let mut write = Write::begin(Time::ZERO, File::State);
        assert_eq!(
            [4_999, 5_000, 5_001].map(|now| write.poll(Time::from_millis(now))),
            [None, Some(Due::LogHang), None]
        );

        write.fail(Time::from_millis(6_000));
        assert_eq!([6_199, 6_200].map(|now| write.poll(Time::from_millis(now))), [None, Some(Due::Repeat)]);
    }

    #[test]
    fn slow_saves_are_rare() {
        assert_eq!([0, 250, 1_000].map(|took| pause_after(Duration::from_millis(took)).as_secs()), [1, 1, 4]);
    }
}

//! Keeps the real time of a run, on another thread: madsim hides the real clock from the run's own.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::interrupt::Interrupt;

/// How often in each `slow_after` the watchdog reads the simulated clock.
const LOOKS: u32 = 10;

pub(crate) struct Watchdog<'a> {
    pub(crate) interrupt: &'a Interrupt,
    /// The real time after which the run is asked to end.
    pub(crate) limit: Duration,
    /// The real time for which the simulated clock may stand still. A run that lasts as long counts as slow.
    pub(crate) slow_after: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RunEnd {
    Ended,
    /// The run's thread is blocked, or spins. Nothing can end it.
    StandsStill,
}

impl Watchdog<'_> {
    /// Waits for the end of a run, which closes `ended`. Calls `on_slow` once if the run is slow.
    pub(crate) fn watch(&self, ended: &Receiver<()>, on_slow: impl FnOnce()) -> RunEnd {
        let began = Instant::now();
        let mut on_slow = Some(on_slow);
        let mut clock = self.interrupt.clock();
        let mut still_looks = 0;
        loop {
            let time_left = self.limit.checked_sub(began.elapsed());
            if time_left.is_none() {
                self.interrupt.raise();
            }

            let pause = (self.slow_after / LOOKS).min(time_left.unwrap_or(Duration::MAX));
            if ended.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                return RunEnd::Ended;
            }

            // Counting the looks spares a run whose whole process was suspended.
            let before = std::mem::replace(&mut clock, self.interrupt.clock());
            still_looks = if clock == before { still_looks + 1 } else { 0 };
            if still_looks == LOOKS {
                return RunEnd::StandsStill;
            }

            if let Some(on_slow) = on_slow.take_if(|_| began.elapsed() >= self.slow_after) {
                on_slow();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn watchdog(interrupt: &Interrupt) -> Watchdog<'_> {
        Watchdog { interrupt, limit: Duration::MAX, slow_after: Duration::ZERO }
    }

    #[test]
    fn a_slow_run_is_named_and_goes_on() {
        let (running, ended) = mpsc::channel();
        assert_eq!(watchdog(&Interrupt::default()).watch(&ended, || drop(running)), RunEnd::Ended);
    }

    #[test]
    fn a_run_whose_clock_stands_still_is_given_up() {
        let (_running, ended) = mpsc::channel();
        assert_eq!(watchdog(&Interrupt::default()).watch(&ended, || {}), RunEnd::StandsStill);
    }
}

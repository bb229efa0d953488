//! Reports passed and failing seeds, and the progress of shrinking, while the test still runs.
//! Limits the time for shrinking.

use std::fmt;
use std::io::{Write, stderr};
use std::time::{Duration, Instant};

/// The longest time between two lines of progress, unless one run takes longer.
pub(crate) const PRINT_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Progress {
    began_at: Instant,
    limit: Duration,
    /// When the last line was printed, counted from `began_at`.
    printed_at: Duration,
    runs: usize,
    is_out_of_time: bool,
}

impl Progress {
    /// Starts the clock for the time limit on shrinking.
    pub(crate) fn begin(limit: Duration) -> Self {
        Self {
            began_at: Instant::now(),
            limit,
            printed_at: Duration::ZERO,
            runs: 0,
            is_out_of_time: false,
        }
    }

    /// Whether there is time for another run. Prints `state` now and then, and once when the time is over.
    pub(crate) fn allows_run(&mut self, state: fmt::Arguments<'_>) -> bool {
        if self.is_out_of_time {
            return false;
        }

        let elapsed = self.began_at.elapsed();
        self.is_out_of_time = elapsed >= self.limit;
        if self.is_out_of_time || elapsed >= self.printed_at + PRINT_INTERVAL {
            self.printed_at = elapsed;
            print(format_args!("after {} runs and {} s, {state}", self.runs, elapsed.as_secs()));
        }
        self.runs += 1;
        !self.is_out_of_time
    }

    /// Whether a run was skipped because the time limit had passed.
    pub(crate) fn is_out_of_time(&self) -> bool {
        self.is_out_of_time
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.limit.saturating_sub(self.began_at.elapsed())
    }
}

/// The name of the running test. Rust's test runner names each thread after its test.
pub(crate) fn test_name() -> String {
    std::thread::current().name().unwrap_or("simulation").to_owned()
}

/// Writes directly to standard error. The test runner holds back the output of `eprintln!` until the test ends, and
/// loses it if the test is killed.
pub(crate) fn print(line: fmt::Arguments<'_>) {
    // Ignore write errors: a panic over a closed standard error would hide the real failure.
    let _ = stderr().write_all(format!("{}: {line}\n", test_name()).as_bytes());
}

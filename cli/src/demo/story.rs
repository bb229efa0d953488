//! The demo's output: numbered and timed steps, tables, and checks that end the demo if they fail.

use std::io::IsTerminal;
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;

use crate::client::table;
use crate::failure::{Failure, Outcome};
use crate::output::{line, painted_line};

/// The polling interval of [`until`].
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// ANSI styles.
const BOLD: u8 = 1;
const RED: u8 = 31;
const GREEN: u8 = 32;

/// Prints a scenario's progress, and counts its steps and checks.
pub(crate) struct Story {
    began_at: Instant,
    step_count: u32,
    check_count: u32,
    uses_colours: bool,
}

impl Story {
    pub(crate) fn begin(title: &str) -> Story {
        let colours = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        let story = Story { began_at: Instant::now(), step_count: 0, check_count: 0, uses_colours: colours };
        story.paint(BOLD, title, "");
        story
    }

    /// Prints the heading of the next step.
    pub(crate) fn step(&mut self, title: &str) {
        self.step_count += 1;
        let at = self.began_at.elapsed().as_secs_f64();
        line("");
        self.paint(BOLD, &format!("{at:>5.1} s  {}. {title}", self.step_count), "");
    }

    /// Prints an indented line of information.
    pub(crate) fn print(&self, text: &str) {
        line(format_args!("         {text}"));
    }

    /// Prints an indented table.
    pub(crate) fn table(&self, rows: &Table) {
        for row in table::lines(rows) {
            line(format_args!("         {row}"));
        }
    }

    /// Prints the result of a check. Returns an error if the check failed, which ends the scenario.
    pub(crate) fn check(&mut self, holds: bool, text: &str) -> Outcome {
        self.check_count += 1;
        let (style, word) = if holds { (GREEN, "ok") } else { (RED, "FAILED") };
        self.paint(style, &format!("     {word}"), &format!("  {text}"));

        if holds {
            Ok(())
        } else {
            Err(Failure::failed(format!("this does not hold: {text}")))
        }
    }

    pub(crate) fn end(&self) {
        let took = self.began_at.elapsed().as_secs_f64();
        line("");
        self.paint(BOLD, &format!("All {} checks held, in {took:.1} s.", self.check_count), "");
    }

    fn paint(&self, style: u8, painted: &str, rest: &str) {
        if self.uses_colours {
            painted_line(style, painted, rest)
        } else {
            line(format_args!("{painted}{rest}"))
        }
    }
}

/// Polls `look` until it succeeds. Returns its value and the elapsed time.
///
/// # Errors
/// Fails with the last error of `look` if it does not succeed within `limit`.
pub(crate) fn until<T>(
    description: &str,
    limit: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> Outcome<(T, Duration)> {
    let began = Instant::now();
    loop {
        match look() {
            Ok(found) => return Ok((found, began.elapsed())),
            Err(lacks) if began.elapsed() > limit => {
                return Err(Failure::failed(format!("{description}: not within {} s; {lacks}", limit.as_secs())));
            }
            Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Formats a duration for display.
pub(crate) fn format_duration(time: Duration) -> String {
    match time.as_millis() {
        0 => "under 1 ms".to_owned(),
        ms @ 1..1_000 => format!("{ms} ms"),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

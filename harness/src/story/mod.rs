//! The story of a failed run: its events as sentences, and the excerpt that the report prints.
//!
//! | file | job |
//! |---|---|
//! | `narrator` | writes the lines about children, while the run is repeated |
//! | `states` | compares a child's state before and after a handover |
//! | `subject` | finds the children and values that the failure is about |
//! | `folding` | folds repeated lines |
//! | `excerpt` | chooses the report's lines |
//! | `page` | writes the HTML page |

mod excerpt;
mod folding;
mod narrator;
mod page;
mod states;
mod subject;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::Duration;

pub(crate) use self::narrator::Narrator;
use crate::failure::{Failure, Promise};
use crate::log::{Event, Log};
use crate::run::Runner;
use crate::seeds::Case;

/// The maximum length of a line, in characters.
const MAX_LINE_CHARS: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineKind {
    /// An injected fault.
    Fault,
    /// A child fails or fails to start, or a task panics.
    Failure,
    /// A note that the scenario has added.
    Scenario,
    /// A note that code on a node has added, such as a child or a fake service.
    NodeNote,
    /// A handover, a takeover, a gap, the end of a watch, or the loss of a state, a timer or a task.
    Milestone,
    /// A field differs after a handover, which may be harmless.
    Remark,
    /// A child starts or stops.
    Routine,
    /// A child uses a timer, or begins a watch or a subscription.
    Belonging,
    /// A child's call fails.
    FailedCall,
    /// A child answers a call.
    Answer,
    /// The caller's side of a message whose receiver has a line of its own.
    Echo,
    /// A cast, an event, a read or a fragment.
    Traffic,
    /// Any other step, such as a write.
    Step,
}

#[derive(Clone, Debug)]
struct Line {
    /// The index of the line's event in the log.
    event: usize,
    at: Duration,
    kind: LineKind,
    text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:7.3} s  {}", self.at.as_secs_f64(), self.text)
    }
}

/// Fills in the story of a failure, and writes the run's HTML page into `dir` if one is given.
pub(crate) fn add_to(failure: &mut Failure, log: &Log, case: &Case, runner: &Runner, dir: Option<&Path>) {
    let mut lines = lines(log);
    if failure.promise == Promise::NoPanic {
        // The run notices a panic a little later, and the lines since then are only its consequences.
        let first_panic = lines
            .iter()
            .position(|line| line.kind == LineKind::Failure && line.text.contains(" panics"));
        lines.truncate(first_panic.map_or(lines.len(), |at| at + 1));
    }

    let children: BTreeSet<&str> = log.children.iter().map(|id| id.as_str()).collect();
    let excerpt = excerpt::choose(&lines, &failure.message, &children);

    failure.story = lines.iter().map(Line::to_string).collect();
    failure.excerpt = excerpt.lines.iter().map(Line::to_string).collect();
    failure.excerpt.extend(excerpt.remark.clone());
    if !case.is_recorded() {
        let remark = "(This run uses the direct paths, so the story lacks some messages between children.)";
        failure.excerpt.push(remark.to_owned());
    }

    failure.page = dir.map(|dir| page::write_page(failure, log, &excerpt, runner, dir));
}

fn lines(log: &Log) -> Vec<Line> {
    let lines = log.events.iter().enumerate().filter_map(|(number, (at, _, event))| {
        let (kind, text) = match event {
            Event::Fault(text) => (LineKind::Fault, text),
            Event::Note(text) => (LineKind::Step, text),
            Event::Custom(kind, text) => (*kind, text),
            _ => return None,
        };
        Some(Line { event: number, at: *at, kind, text: printable(text) })
    });

    lines.collect()
}

/// Makes one line of bounded length from a user's text, with control characters escaped.
pub(crate) fn printable(text: &str) -> String {
    let mut line = String::new();
    for (count, c) in text.chars().enumerate() {
        match c {
            _ if count == MAX_LINE_CHARS => return line + "…",
            c if c.is_control() => line.extend(c.escape_default()),
            c => line.push(c),
        }
    }

    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_on_one_line() {
        assert_eq!(printable("a\n\u{1b}[2J"), "a\\n\\u{1b}[2J");
        assert_eq!(printable(&"é".repeat(9_999)).chars().count(), MAX_LINE_CHARS + 1);
    }
}

//! Chooses the lines of a failed run that a report prints, for the simulations of typed and embedded nodes.
//!
//! | file | job |
//! |---|---|
//! | `subject` | finds the children and values that the failure is about |
//! | `folding` | folds repeated lines |
//! | `excerpt` | chooses the report's lines |

mod excerpt;
mod folding;
mod subject;

use std::fmt;
use std::time::Duration;

pub use self::excerpt::{Excerpt, choose};

/// The maximum length of a line, in characters.
const MAX_LINE_CHARS: usize = 500;

/// The subject of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineKind {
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
    /// A write to a database. The first quoted text is its key.
    Write,
    /// Any other step.
    Step,
}

/// One sentence of a story.
#[derive(Clone, Debug)]
pub struct Line {
    /// The index of the line's event in the log.
    pub event: usize,
    /// The time since the run began.
    pub at: Duration,
    /// The subject of the line.
    pub kind: LineKind,
    /// The sentence. One about a child begins with "CHILD on NODE".
    pub text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:7.3} s  {}", self.at.as_secs_f64(), self.text)
    }
}

/// Makes one line of bounded length from a user's text, with control characters escaped.
#[must_use]
pub fn printable(text: &str) -> String {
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

//! The story of a run: one sentence for each event, whether the children are the test's, a scenario's or a loop's.

use core::fmt::{self, Display};
use std::collections::BTreeSet;
use std::format;
use std::string::{String, ToString};
use std::vec::Vec;

use process_hub_core::Time;
use process_hub_core::driver::StopReason;
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::monitor::EndReason;
use process_hub_history::__private::story::{Line, LineKind, choose, printable};

use super::Probes;

/// How many bytes of a message a story shows.
const MAX_SHOWN_BYTES: usize = 60;

#[derive(Debug, Default)]
pub(super) struct Story {
    lines: Vec<Line>,
    children: BTreeSet<ChildId>,
}

/// An action of an instance. A number counts the messages that went into a state.
pub(super) enum Action<'a> {
    Starts,
    FailsToStart(&'a str),
    Serves,
    Resumes,
    Handles(&'a [u8]),
    LearnsOfEnd(&'a ChildId, &'a EndReason),
    Saves(usize),
    Loads(usize),
    Merges(usize),
    /// The test lets this method fail.
    FailsByFault(&'a str),
    Stops(StopReason),
    IsEndedByLoop,
    IsAbandoned,
}

impl Action<'_> {
    fn kind(&self) -> LineKind {
        match self {
            Self::Starts | Self::Serves | Self::Stops(_) => LineKind::Routine,
            Self::Handles(_) => LineKind::Traffic,
            Self::FailsToStart(_) | Self::IsAbandoned => LineKind::Failure,
            Self::FailsByFault(_) => LineKind::Fault,
            Self::Saves(_) | Self::Loads(_) | Self::Merges(_) => LineKind::Milestone,
            Self::Resumes | Self::LearnsOfEnd(..) | Self::IsEndedByLoop => LineKind::Milestone,
        }
    }
}

impl Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starts => write!(f, "starts"),
            Self::FailsToStart(error) => write!(f, "fails to start: {error}"),
            Self::Serves => write!(f, "serves"),
            Self::Resumes => write!(f, "serves again: its move is aborted"),
            Self::Handles(message) => write!(f, "handles {}", show(message)),
            Self::LearnsOfEnd(id, reason) => write!(f, "learns of the end of {id} ({reason:?})"),
            Self::Saves(messages) => write!(f, "saves a state of {messages} messages"),
            Self::Loads(messages) => write!(f, "loads a state of {messages} messages"),
            Self::Merges(messages) => write!(f, "merges a state of {messages} messages"),
            Self::FailsByFault(method) => write!(f, "fails to {method}, by a fault of the test"),
            Self::Stops(why) => write!(f, "stops ({why:?})"),
            Self::IsEndedByLoop => write!(f, "is ended by the loop"),
            Self::IsAbandoned => write!(f, "still runs at the deadline of the leave"),
        }
    }
}

pub(super) fn show(message: &[u8]) -> String {
    let (shown, rest) = message.split_at(message.len().min(MAX_SHOWN_BYTES));
    format!("`{}{}`", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

impl Story {
    /// The lines that the report of this failure prints.
    pub(super) fn excerpt(&self, failure: &str) -> Vec<String> {
        let children = self.children.iter().map(ChildId::as_str).collect();
        let excerpt = choose(&self.lines, failure, &children, &BTreeSet::new());
        excerpt.lines.iter().map(Line::to_string).chain(excerpt.remark).collect()
    }
}

impl Probes {
    pub(super) fn narrate(&mut self, id: &ChildId, node: &NodeId, action: Action<'_>) {
        self.aborted_moves += u64::from(matches!(action, Action::Resumes));
        self.add_about(id, action.kind(), format_args!("{id} on {node} {action}"));
    }

    pub(super) fn narrate_failed_call(&mut self, id: &ChildId, node: &NodeId, error: impl Display) {
        self.add_about(id, LineKind::FailedCall, format_args!("A call to {id} through {node} fails: {error}"));
    }

    /// Adds a line about a fault, or about an operator's act.
    pub(super) fn add_fault(&mut self, text: impl Display) {
        self.push_line(LineKind::Fault, text);
    }

    pub(super) fn add_line(&mut self, text: impl Display) {
        self.push_line(LineKind::Step, text);
    }

    fn add_about(&mut self, id: &ChildId, kind: LineKind, text: impl Display) {
        self.story.children.insert(id.clone());
        self.push_line(kind, text);
    }

    /// The story ends at the first broken rule, so that its last lines are those that led there.
    fn push_line(&mut self, kind: LineKind, text: impl Display) {
        if self.broken.is_some() {
            return;
        }

        let lines = &mut self.story.lines;
        let text = printable(&format!("{text}."));
        lines.push(Line { event: lines.len(), at: self.now.since(Time::ZERO), kind, text });
    }
}

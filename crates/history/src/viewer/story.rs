//! The summary with which the page of a failed run opens.

use serde::Serialize;

/// A summary of a failure in a few sentences. If a field is empty, the HTML page derives its content from the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Story {
    /// The promise that the run broke.
    pub promise: String,
    /// The events that led to the failure, in order.
    pub lines: Vec<Line>,
}

/// One sentence of a [`Story`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Line {
    /// The time of the event in microseconds.
    pub t: u64,
    /// The number of the event's step.
    pub step: u64,
    /// The sentence.
    pub text: String,
    /// Whether the line describes a fault. The page highlights such lines.
    pub fault: bool,
    /// Whether the line is a likely cause of the failure. The page makes such lines stand out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cause: bool,
}

impl Story {
    /// Adds a [`Line`].
    pub fn push(&mut self, t: u64, step: u64, text: &str, fault: bool) {
        self.lines.push(Line { t, step, text: text.to_owned(), fault, cause: false });
    }

    /// Marks the latest line as a likely cause of the failure.
    pub fn mark_last_as_cause(&mut self) {
        if let Some(line) = self.lines.last_mut() {
            line.cause = true;
        }
    }
}

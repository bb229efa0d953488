//! The summary with which the page of a failed run opens.

use serde::Serialize;

/// A failure in a few sentences. Where a part is empty, the page derives it from the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Story {
    /// The promise that the run broke.
    pub promise: String,
    /// What led to that, in order.
    pub lines: Vec<Line>,
}

/// One sentence of a [`Story`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Line {
    /// Its time in microseconds.
    pub t: u64,
    /// The number of its step.
    pub step: u64,
    /// The sentence.
    pub text: String,
    /// Whether it is about a fault. The page highlights those.
    pub fault: bool,
}

impl Story {
    /// Adds a [`Line`].
    pub fn push(&mut self, t: u64, step: u64, text: &str, fault: bool) {
        self.lines.push(Line { t, step, text: text.to_owned(), fault });
    }
}

//! Collects the last trace lines that concern a violation.

use std::collections::VecDeque;

use crate::oracles::seen::Violation;

/// How many trace lines are kept for the report of a violation.
const MAX_LINES: usize = 60;

/// Keeps the last trace lines that mention the violation's child or, if the violation names no child, its host.
#[derive(Debug, Default)]
pub(crate) struct Story {
    child: Option<String>,
    host: Option<String>,
    lines: VecDeque<String>,
}

impl Story {
    pub(crate) fn new(violation: &Violation) -> Self {
        let host = violation.host.map(|host| format!(" n{} ", host + 1));
        Self { child: violation.child.clone(), host, lines: VecDeque::new() }
    }

    pub(crate) fn into_lines(self) -> Vec<String> {
        self.lines.into()
    }

    /// Adds a line if it concerns the violation or if `always` is set.
    pub(crate) fn add_line(&mut self, line: String, always: bool) {
        let concerns = match (&self.child, &self.host) {
            (Some(child), _) => mentions(&line, child),
            (None, Some(host)) => line.contains(host),
            (None, None) => true,
        };

        if always || concerns {
            if self.lines.len() == MAX_LINES {
                self.lines.pop_front();
            }
            self.lines.push_back(line.chars().take(600).collect());
        }
    }
}

/// Whether `line` contains `child` as a whole word.
fn mentions(line: &str, child: &str) -> bool {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(child).any(|(at, _)| {
        let before = line[..at].chars().next_back().is_none_or(|c| !word(c));
        before && line[at + child.len()..].chars().next().is_none_or(|c| !word(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mentions_matches_whole_names_only() {
        assert!(mentions("Start { id: c1, }", "c1"));
        assert!(!mentions("Start { id: c12, }", "c1"));
        assert!(mentions("c12 and c1", "c1"));
    }
}

//! Which of the durable children's alarms and results have been handled, so that a passing simulation can name the
//! others.

use std::collections::BTreeMap;

/// Alarms can have any number of names.
const MAX_LISTED_PATHS: usize = 12;

/// For each path that a turn has made possible, whether any run has taken it.
#[derive(Debug, Default)]
pub(crate) struct PathCoverage(BTreeMap<String, bool>);

impl PathCoverage {
    pub(crate) fn add(&mut self, path: String, has_run: bool) {
        *self.0.entry(path).or_default() |= has_run;
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (path, has_run) in other.0 {
            self.add(path, has_run);
        }
    }

    /// A list of the paths that no run has taken, if there are any.
    pub(crate) fn missed(&self) -> Option<String> {
        let missed: Vec<_> = self
            .0
            .iter()
            .filter(|(_, has_run)| !**has_run)
            .map(|(path, _)| path.as_str())
            .collect();

        match missed.split_at_checked(MAX_LISTED_PATHS) {
            Some((first, more @ [_, ..])) => Some(format!("{}; and {} more", first.join("; "), more.len())),
            _ => (!missed.is_empty()).then(|| missed.join("; ")),
        }
    }
}

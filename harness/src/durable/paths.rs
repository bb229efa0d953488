//! Which of the children's alarms and results have been handled, so that a passing simulation can name the others.

use std::collections::BTreeMap;

use process_hub_durable::simulation::{Applied, Cause, Order, Pending};

use super::story::request;

/// Alarms can have any number of names.
const MOST_NAMED: usize = 12;

/// For each path that a turn has made possible, whether any run has taken it.
#[derive(Debug, Default)]
pub(crate) struct Paths(BTreeMap<String, bool>);

impl Paths {
    pub(super) fn stored(&mut self, kind: &str, turn: &Applied) {
        let alarm = |name| format!("the alarm \"{name}\" of {kind}");
        let result = |pending: &Pending, is_ok| {
            format!("a {} of {} in {kind}", if is_ok { "success" } else { "final failure" }, request(pending))
        };
        for order in &turn.orders {
            match order {
                Order::SetAlarm { name, .. } => self.add(alarm(name), false),
                Order::Request(_, it) => [true, false].into_iter().for_each(|is_ok| self.add(result(it, is_ok), false)),
                _ => {}
            }
        }
        match &turn.cause {
            Cause::Alarm(name) => self.add(alarm(name), true),
            Cause::Result(_, pending) => self.add(result(pending, matches!(pending.result(), Some(Ok(_)))), true),
            _ => {}
        }
    }

    fn add(&mut self, path: String, has_run: bool) {
        *self.0.entry(path).or_default() |= has_run;
    }

    pub(crate) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(path, has_run)| self.add(path, has_run));
    }

    /// A list of the paths that no run has taken, if there are any.
    pub(crate) fn missed(&self) -> Option<String> {
        let missed: Vec<_> = self.0.iter().filter(|(_, has_run)| !**has_run).map(|(path, _)| path.as_str()).collect();
        match missed.split_at_checked(MOST_NAMED) {
            Some((first, more @ [_, ..])) => Some(format!("{}; and {} more", first.join("; "), more.len())),
            _ => (!missed.is_empty()).then(|| missed.join("; ")),
        }
    }
}

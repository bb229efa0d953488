//! The report of a passed test.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};
use std::format;
use std::string::String;
use std::vec::Vec;

use process_hub_history::checks::Check;

use super::Probes;
use super::world::Subject;

/// The checks whose events only an `Embedded` node shows.
const OF_MAIL: [Check; 4] = [Check::Counted, Check::Mailbox, Check::Ordered, Check::Whole];

/// How much a passed test has tested.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    judged: BTreeMap<Check, u64>,
    aborted_moves: u64,
    runs: u64,
    /// The checks that the runs could have judged.
    expected: BTreeSet<Check>,
    /// The messages that were sent under the premise of [`Check::Served`].
    planned_messages: u64,
    /// The messages that have reached a mailbox, and the moved states. `None` for a driver that does not show them.
    mail: Option<(u64, u64)>,
}

impl Summary {
    /// How often a child has saved its state, and has then served again on the same node.
    #[must_use]
    pub fn aborted_moves(&self) -> u64 {
        self.aborted_moves
    }

    /// How many events this check has judged: for example, [`Check::Moved`] counts the states that have moved.
    #[must_use]
    pub fn judged(&self, check: Check) -> u64 {
        self.judged.get(&check).copied().unwrap_or(0)
    }

    /// A sentence for each part of the test that has judged almost nothing. A run of seeds prints them.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for check in &self.expected {
            let judged = self.judged(*check);
            let is_served_rarely = *check == Check::Served && judged * 2 < self.planned_messages;
            if judged * 10 < self.runs || is_served_rarely {
                let advice = "run more seeds, and let the children stay and take their messages";
                warnings.push(format!(
                    "{} has judged only {judged} cases in {} runs: {advice}",
                    check.name(),
                    self.runs
                ));
            }
        }

        if let Some((deliveries, moved_states)) = self.mail {
            if deliveries < self.runs {
                warnings.push(format!("only {deliveries} messages have reached a child in {} runs", self.runs));
            }
            if moved_states == 0 {
                warnings.push("no state has moved: run more seeds, and give the hub handover".into());
            }
        }

        warnings
    }

    pub(super) fn add_run(&mut self, probes: &Probes, subject: Subject) {
        self.runs += 1;
        self.aborted_moves += probes.aborted_moves;
        self.planned_messages += probes.planned_messages;
        if probes.sees_mail {
            let (deliveries, moved_states) = self.mail.get_or_insert_default();
            *deliveries += probes.deliveries;
            *moved_states += probes.moved_states;
        }

        for check in Check::ALL {
            let judged = probes.checker.judged(*check);
            *self.judged.entry(*check).or_default() += judged;

            let is_expected = match subject {
                // The other checks depend on the loop's messages and settings.
                Subject::Loop => judged > 0 || *check == Check::Calls,
                _ => probes.sees_mail || !OF_MAIL.contains(check),
            };
            if is_expected {
                self.expected.insert(*check);
            }
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} runs pass", self.runs)?;
        if let Some((deliveries, moved_states)) = self.mail {
            write!(f, "; messages delivered: {deliveries}, states moved: {moved_states}")?;
        }
        if self.expected.is_empty() {
            return Ok(());
        }

        write!(f, "; moves aborted: {}; cases judged:", self.aborted_moves)?;
        self.expected
            .iter()
            .try_for_each(|check| write!(f, " {} {}", check.name(), self.judged(*check)))
    }
}

//! Tells the starts and the states of one child apart, and has that child's checker.

use std::collections::BTreeSet;

use bytes::Bytes;
use process_hub_history::checks::Check::{self, *};
use process_hub_history::checks::Checker;
use process_hub_history::checks::contract::Premises;
use process_hub_typed::{ChildSpec, Pid, Token};

/// The checks that one checker makes for a whole hub. It counts an instance only once that has started.
pub(super) const HUB_CHECKS: [Check; 4] = [Local, Agree, Truth, Rest];
/// The checks that hold even if two starts have one number.
const ANY_START_CHECKS: [Check; 4] = [Calls, State, Tokens, Monitors];
/// Further checks that hold if concurrent starts have one number, as long as none of those starts is removed.
const UNREMOVED_START_CHECKS: [Check; 5] = [Started, Undone, Listed, Survives, Stopped];

pub(super) struct Child {
    pub(super) checker: Checker,
    /// The premises to which the checker was last limited.
    premises: Option<Premises>,
    /// The position of a spec, from 1, is the number of its start.
    starts: Vec<Start>,
    /// The machines that list the child.
    pub(super) listed_on: BTreeSet<usize>,
    pub(super) begun: BTreeSet<Pid>,
    /// Whether a start may have been removed.
    is_removed: bool,
    pub(super) snapshots: Vec<Snapshot>,
}

struct Start {
    spec: ChildSpec,
    /// How often the spec may have been declared.
    declaration_count: u64,
}

#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) bytes: Bytes,
    pub(super) instance: Pid,
    pub(super) token: Token,
    pub(super) operations: Vec<u64>,
}

impl Default for Child {
    fn default() -> Self {
        let checker = Checker::new(Check::ALL.iter().copied().filter(|check| !HUB_CHECKS.contains(check)));
        Self {
            checker,
            premises: None,
            starts: Vec::new(),
            listed_on: BTreeSet::new(),
            begun: BTreeSet::new(),
            is_removed: false,
            snapshots: Vec::new(),
        }
    }
}

impl Child {
    /// Turns off the checks whose premises do not hold. Every event asks for this, and premises seldom change.
    pub(super) fn limit_checks(&mut self, is_judged: bool, premises: Option<Premises>) {
        match premises {
            _ if !is_judged => self.checker.keep_only(&[]),
            None => self.checker.keep_only(Check::ALWAYS),
            Some(premises) if self.premises != Some(premises) => self.checker.keep_only(&premises.checks()),
            Some(_) => {}
        }
        self.premises = premises;
    }

    /// The number of the start with this spec. Metadata can change, and so does not count.
    pub(super) fn start_number(&mut self, spec: &ChildSpec) -> u64 {
        let known = self
            .starts
            .iter()
            .position(|it| it.spec.kind == spec.kind && it.spec.args == spec.args);
        if known.is_none() {
            self.starts.push(Start { spec: spec.clone(), declaration_count: 0 });
        }
        known.map_or(self.starts.len(), |at| at + 1) as u64
    }

    /// Changes how often a start may have been declared, and returns the new count.
    pub(super) fn adjust_declaration_count(&mut self, start: u64, change: i64) -> u64 {
        let count = &mut self.starts[start as usize - 1].declaration_count;
        *count = count.saturating_add_signed(change);
        let count = *count;
        self.relax_for_repeats();
        count
    }

    pub(super) fn record_possible_removal(&mut self) {
        self.is_removed = true;
        self.relax_for_repeats();
    }

    /// A node knows several starts of the child at once.
    pub(super) fn has_concurrent_starts(&mut self) {
        if self.has_repeats() {
            self.checker
                .keep_only(&[&ANY_START_CHECKS[..], &UNREMOVED_START_CHECKS].concat());
        }
    }

    fn has_repeats(&self) -> bool {
        self.starts.iter().any(|start| start.declaration_count > 1)
    }

    /// A new start with the spec of a removed one looks like that start's return.
    fn relax_for_repeats(&mut self) {
        if self.is_removed && self.has_repeats() {
            self.checker.keep_only(&ANY_START_CHECKS);
        }
    }

    /// The snapshot with these bytes. Of equal ones, this prefers an instance outside `merged`, and then the latest.
    pub(super) fn find_snapshot(&self, bytes: &Bytes, merged: &[Pid]) -> Option<&Snapshot> {
        self.snapshots
            .iter()
            .filter(|it| it.bytes == bytes)
            .max_by_key(|it| (!merged.contains(&it.instance), &it.token))
    }
}

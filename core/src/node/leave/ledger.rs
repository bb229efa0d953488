//! Collects the losses of one hub while the node leaves it, and decides which of them count.

use alloc::collections::BTreeMap;

use crate::api::status::account::{Accounting, LeaveAccount, Loss, Lost};
use crate::id::{ChildId, HubId, Kind, NodeId};

/// The other nodes, at the time of a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Company {
    /// No other node stays.
    Alone,
    /// No other node is known to stay, but this node has lost members, which may be serving behind a cut.
    Lost,
    /// Other nodes stay, but none takes children.
    NonTakers,
    /// Another node takes children.
    Takers,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    terms: Accounting,
    children: BTreeMap<ChildId, Entry>,
    account: LeaveAccount,
    /// How many children have ended because no node took them.
    unplaced: u64,
    /// How many of those count.
    unplaced_for_good: u64,
    /// Whether other nodes stayed while a child found no node.
    had_company: bool,
}

#[derive(Debug, Default)]
struct Entry {
    is_unplaced: bool,
    /// The child ends with the node as expected, so its lost casts and callbacks only warn.
    is_excused: bool,
    /// The child ends with the hub's last node, so its lost state only warns too.
    is_last: bool,
    is_counted: bool,
    has_lost_state: bool,
}

impl Ledger {
    pub(crate) fn new(terms: Accounting) -> Self {
        Self { terms, ..Self::default() }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(core::mem::take(&mut self.terms));
    }

    pub(crate) fn account(&self) -> LeaveAccount {
        self.account.clone()
    }

    pub(crate) fn set_keepers(&mut self, keepers: BTreeMap<NodeId, u64>) {
        self.account.keepers = keepers;
    }

    pub(crate) fn answers_abandon(&self) -> bool {
        self.terms.answers_abandon
    }

    pub(crate) fn record(&mut self, lost: Lost, company: Company) {
        let Lost { id, kind, loss } = lost;
        if kind.is_some_and(|kind| self.is_harmless(&kind, loss)) {
            return;
        }

        let entry = self.children.entry(id).or_default();
        let is_alone = matches!(company, Company::Alone | Company::Lost);
        if loss == Loss::Unplaced {
            entry.is_last = company == Company::Alone;
            entry.is_excused = is_alone || self.terms.saves_children;
        }
        let is_expected = is_alone || entry.is_excused;

        let account = &mut self.account;
        let counts = match loss {
            Loss::Running => true,
            Loss::Unplaced if entry.is_unplaced => false,
            Loss::Unplaced => {
                // Beside takers, labels or a mapping tie the child to this node, and the child waits for its return.
                let is_for_good = company == Company::NonTakers && !is_expected;
                entry.is_unplaced = true;
                self.unplaced += 1;
                self.unplaced_for_good += u64::from(is_for_good);
                self.had_company |= !is_alone;
                is_for_good
            }
            Loss::State => {
                account.states += u64::from(!entry.has_lost_state);
                entry.has_lost_state = true;
                // A data directory brings the child back, but not its state.
                company != Company::Alone && !entry.is_last
            }
            Loss::Casts(count) => {
                account.casts = account.casts.saturating_add(count);
                !is_expected
            }
            Loss::Callbacks(count) => {
                account.callbacks = account.callbacks.saturating_add(count);
                account.is_failure |= !is_expected;
                false
            }
            Loss::Tasks(count) => {
                account.tasks = account.tasks.saturating_add(count);
                account.is_failure |= !is_expected;
                false
            }
        };

        if counts && !entry.is_counted {
            entry.is_counted = true;
            account.children += 1;
            account.is_failure = true;
        }
    }

    fn is_harmless(&self, kind: &Kind, loss: Loss) -> bool {
        let is_stored = self.terms.stored_kinds.contains(kind);
        match loss {
            Loss::Unplaced => is_stored,
            Loss::State => is_stored || self.terms.kinds_without_handover.contains(kind),
            Loss::Running => false,
            Loss::Casts(count) | Loss::Callbacks(count) | Loss::Tasks(count) => count == 0,
        }
    }

    /// Logs the keepers and the losses, in one line each, if there are any.
    pub(crate) fn log(&self, hub: &HubId) {
        if !self.account.keepers.is_empty() {
            let keepers = self.account.describe_keepers();
            crate::util::log::info!(%hub, %keepers, "other nodes keep states of this node until their children serve");
        }

        let LeaveAccount { children, states, casts, callbacks, tasks, is_failure, .. } = self.account;
        if is_failure {
            let text = if self.unplaced_for_good > 0 {
                "children have ended with this node for good: other nodes are up, and none took them"
            } else {
                "the leave has lost work: keep another node up and in reach, and give the leave more time than the \
                 longest callback, the tasks and the transfers need"
            };
            crate::util::log::error!(%hub, children, states, casts, callbacks, tasks, "{text}");
        } else if self.unplaced > 0 {
            let why = if self.had_company {
                "no other one took them"
            } else {
                "no other node of the hub stays"
            };
            let next = if self.had_company || self.terms.saves_children {
                "; they come back with it, without their state"
            } else {
                ", so they must be started again"
            };
            let children = self.unplaced;
            crate::util::log::warn!(%hub, children, states, casts, callbacks, tasks, "children have ended with this node: {why}{next}");
        } else if !self.account.is_empty() {
            crate::util::log::warn!(%hub, states, casts, callbacks, tasks, "unfinished work has ended with this node");
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::Company::{Alone, NonTakers, Takers};
    use super::Loss::{Callbacks, Casts, Running, State, Tasks, Unplaced};
    use super::*;

    fn account(terms: &Accounting, company: Company, losses: &[Loss]) -> LeaveAccount {
        let mut ledger = Ledger::new(terms.clone());
        for &loss in losses {
            let lost = Lost { id: ChildId::new("c").unwrap(), kind: Some(Kind::new("k").unwrap()), loss };
            ledger.record(lost, company);
        }
        ledger.account()
    }

    #[test]
    fn only_unexpected_losses_count() {
        let plain = Accounting::default();
        let saved = Accounting { saves_children: true, ..Accounting::default() };
        let cases: [(&Accounting, Company, &[Loss], u64, bool); 15] = [
            (&plain, Takers, &[State], 1, true),
            (&plain, Takers, &[Casts(3)], 1, true),
            (&plain, Takers, &[Running, State, Casts(3), Callbacks(1)], 1, true),
            (&plain, Takers, &[Callbacks(1)], 0, true),
            (&plain, Takers, &[Tasks(2)], 0, true),
            (&plain, Takers, &[Unplaced], 0, false),
            (&plain, Takers, &[Unplaced, State], 1, true),
            (&plain, NonTakers, &[Unplaced], 1, true),
            (&plain, Alone, &[Unplaced, State, Casts(3), Callbacks(1)], 0, false),
            (&plain, Alone, &[Unplaced, Running], 1, true),
            (&plain, Company::Lost, &[Unplaced, State], 1, true),
            (&plain, Company::Lost, &[Unplaced, Casts(3)], 0, false),
            (&saved, NonTakers, &[Unplaced, Casts(3)], 0, false),
            (&saved, NonTakers, &[Unplaced, State], 1, true),
            (&saved, Takers, &[State], 1, true),
        ];

        for (terms, company, losses, children, is_failure) in cases {
            let account = account(terms, company, losses);
            assert_eq!((account.children(), account.is_failure()), (children, is_failure), "{company:?} {losses:?}");
        }
    }

    #[test]
    fn totals_include_expected_losses_and_count_a_state_once() {
        let losses = [Unplaced, State, State, Casts(3), Casts(4), Callbacks(1), Tasks(2)];
        let account = account(&Accounting::default(), Alone, &losses);
        assert_eq!(account.to_string(), "children=0 states=1 casts=7 callbacks=1 tasks=2");
    }

    #[test]
    fn kinds_without_a_state_lose_none() {
        let kinds = [Kind::new("k").unwrap()];
        let stored = Accounting { stored_kinds: kinds.clone().into(), ..Accounting::default() };
        let plain = Accounting { kinds_without_handover: kinds.into(), ..Accounting::default() };

        assert!(account(&stored, NonTakers, &[Unplaced, State]).is_empty());
        assert!(account(&plain, Takers, &[State]).is_empty());
        assert_eq!(account(&plain, NonTakers, &[Unplaced, State]).children(), 1);
    }
}

//! The oracles. Each checks one invariant, using the simulator's events and the ground truth (the cluster's real
//! state). The invariants have names such as LOCKED or PLACED, which `simtests/README.md` lists.

pub(crate) mod bounds;
pub(crate) mod census;
mod database;
mod get_or_start;
mod handover;
pub(crate) mod history;
mod hooks;
pub(crate) mod ledger;
mod liveness;
mod moves;
mod needless_loss;
mod offers;
pub(crate) mod outage;
mod outcome;
pub(crate) mod payload;
mod quorum;
mod readiness;
mod requests;
mod restarts;
mod rows;
pub(crate) mod seen;
mod starts;
mod state_arrival;
mod steering;
mod steps;
mod stops;
#[cfg(test)]
mod tests;
pub(crate) mod truth;
mod unfit;

use std::collections::BTreeMap;

use bounds::Bounds;
use history::History;
use process_hub_history::checks::Check;
use seen::{Oracle, Seen, Verdict, Violation, kind};
use truth::Truth;

use crate::proofs::Proofs;

/// The real state of the simulated cluster (the ground truth), and all the oracles that check invariants against it.
#[derive(Debug)]
pub(crate) struct Observer {
    /// The ground truth, passed to the oracles with each event.
    pub(crate) truth: Truth,
    /// The checks from outside.
    pub(crate) history: History,
    oracles: Vec<OracleEntry>,
    wanted: Vec<Vec<usize>>,
    proofs: Proofs,
    /// The violations found so far.
    pub(crate) violations: Vec<Violation>,
}

/// An oracle with its id and the number of checks that it has made.
#[derive(Debug)]
struct OracleEntry {
    id: &'static str,
    check_count: u64,
    oracle: Box<dyn Oracle>,
}

/// The invariants that honest members keep even if a malicious member sends arbitrary messages.
pub(crate) const ORACLES_DESPITE_INSIDER: [&str; 4] = ["LOCAL", "OWNROWS", "BOUNDED", "ROBUST"];
/// Further invariants that hold if the malicious member does not impersonate others.
pub(crate) const ORACLES_WITHOUT_IMPERSONATION: [&str; 4] = ["NEWEST", "INVIEW", "CONVERGED", "FINISHED"];

/// One of each oracle.
fn all() -> Vec<Box<dyn Oracle>> {
    vec![
        Box::new(quorum::TokenOrder::default()),
        Box::new(quorum::NoStartWhenLocked::default()),
        Box::new(rows::Monotonic::default()),
        Box::new(rows::OwnRows::default()),
        Box::new(rows::NoPhantom),
        Box::new(state_arrival::StateArrives::default()),
        Box::new(database::NoStaleRead::default()),
        Box::new(handover::FrozenNeedsSuccessor::default()),
        Box::new(moves::Guided::default()),
        Box::new(moves::DeterministicOwners::default()),
        Box::new(requests::AnsweredOnce::default()),
        Box::new(requests::TruthfulReplies::default()),
        Box::new(hooks::HookOrder::default()),
        Box::new(hooks::HooksFireOnce::default()),
        Box::new(restarts::RestartRule::default()),
        Box::new(steps::BoundedQueues),
        Box::new(steps::NoLoop::default()),
        Box::new(steps::RegistryCounters),
        Box::new(steps::NoNeedlessResend::default()),
        Box::new(starts::UniquePids::default()),
        Box::new(rows::Mirror::default()),
        Box::new(rows::SameSettings),
        Box::new(outcome::Agreement),
        Box::new(outcome::Placed),
        Box::new(liveness::NothingOpen),
        Box::new(liveness::QuietWhenConverged::default()),
        Box::new(liveness::NewNodeJoins),
        Box::new(liveness::PromptReplies),
        Box::new(handover::LastCopyStays::default()),
        Box::new(liveness::BoundedMemory),
        Box::new(get_or_start::DeclaredOnce::default()),
        Box::new(get_or_start::SuccessMeansRan::default()),
        Box::new(needless_loss::SurvivesShortOutage::default()),
        Box::new(needless_loss::KeepsState::default()),
        Box::new(readiness::NoEarlyFounding::default()),
    ]
}

impl Observer {
    /// Creates all oracles for a cluster of `hosts` hosts.
    #[must_use]
    pub(crate) fn new(hosts: usize, bounds: Bounds) -> Self {
        let watcher = |oracle: Box<dyn Oracle>| OracleEntry { id: oracle.id(), check_count: 0, oracle };
        let oracles: Vec<OracleEntry> = all().into_iter().map(watcher).collect();
        let wanted = (0..kind::COUNT)
            .map(|bit| {
                let wants = |watcher: &OracleEntry| watcher.oracle.wants() & (1 << bit) != 0;
                (0..)
                    .zip(&oracles)
                    .filter(|(_, watcher)| wants(watcher))
                    .map(|(index, _)| index)
                    .collect()
            })
            .collect();

        let history = History::new(Vec::new());
        Self {
            truth: Truth::new(hosts, bounds),
            history,
            oracles,
            wanted,
            proofs: Proofs::default(),
            violations: Vec::new(),
        }
    }

    /// The ids of all oracles.
    #[must_use]
    pub(crate) fn ids() -> Vec<&'static str> {
        all()
            .iter()
            .map(|oracle| oracle.id())
            .chain(Check::ALL.iter().map(|check| check.name()))
            .collect()
    }

    /// Passes an event at time `now` to the ground truth, and then to the oracles.
    pub(crate) fn see(&mut self, now: u64, seen: &Seen<'_>) {
        self.truth.now = now;
        self.truth.see(seen);
        self.history.see(seen, &self.truth, &mut self.violations);
        self.proofs.see(seen, &self.truth, &mut self.violations);

        for index in &self.wanted[seen.kind().trailing_zeros() as usize] {
            let OracleEntry { id, check_count: checked, oracle } = &mut self.oracles[*index];
            let mut verdict = Verdict { now, oracle: id, check_count: checked, violations: &mut self.violations };
            oracle.see(seen, &self.truth, &mut verdict);
        }
        self.exempt_insider();
    }

    /// Records a violation of a check from outside.
    pub(crate) fn report(&mut self, violation: Violation) {
        self.violations.push(violation);
        self.exempt_insider();
    }

    /// With a malicious member, only some invariants apply, and only to the honest members.
    fn exempt_insider(&mut self) {
        if self.truth.insider.is_some() && !self.violations.is_empty() {
            let insider = self.truth.insider;
            let of_others = !self.truth.insider_impersonates;
            let asked = |found: &Violation| {
                let asked = ORACLES_DESPITE_INSIDER.contains(&found.oracle)
                    || of_others && ORACLES_WITHOUT_IMPERSONATION.contains(&found.oracle);
                asked && found.host != insider
            };
            self.violations.retain(asked);
        }
    }

    /// Records a violation that was found outside the oracles.
    pub(crate) fn fail(&mut self, oracle: &'static str, now: u64, text: String) {
        self.violations
            .push(Violation { oracle, time: now, host: None, child: None, text });
    }

    /// The number of checks that each oracle has made.
    #[must_use]
    pub(crate) fn check_counts(&self) -> BTreeMap<&'static str, u64> {
        let checks = Check::ALL
            .iter()
            .map(|check| (check.name(), self.history.checker.judged(*check)));
        let oracles = self.oracles.iter().map(|watcher| (watcher.id, watcher.check_count));
        oracles.chain(checks).chain(self.proofs.check_counts()).collect()
    }
}

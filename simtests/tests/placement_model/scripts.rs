//! Scripted runs under leases. Few random walks get through a lock and back.

use stateright::Model;

use crate::cluster::{Budget, Cluster};
use crate::scenario::{Action, Scenario};
use crate::walks::callbacks_under_leases;

pub(crate) struct Script {
    scenario: Scenario,
    pub(crate) cluster: Cluster,
}

impl Script {
    pub(crate) fn new(scenario: Scenario) -> Self {
        let scenario = Scenario { budget: Budget { ticks: 30, ..scenario.budget }, ..scenario };
        Self { cluster: scenario.init_states().remove(0), scenario }
    }

    pub(crate) fn apply(&mut self, action: Action) {
        self.cluster = self.scenario.next_state(&self.cluster, action).unwrap();
    }

    /// Lets so many ticks pass, in which the nodes do all that they can. Callbacks hang, unless they `may_return`.
    pub(crate) fn pass(&mut self, ticks: u8, may_return: bool) {
        for _ in 0..ticks {
            while let Some(action) = self.next_progress(may_return) {
                self.apply(action);
            }
            self.apply(Action::Tick);
        }
    }

    fn next_progress(&self, may_return: bool) -> Option<Action> {
        let mut progress = Vec::new();
        self.scenario.progress_actions(&self.cluster, &mut progress);
        progress.retain(|action| may_return || !matches!(action, Action::Begun(..)));

        let mut all = Vec::new();
        self.scenario.actions(&self.cluster, &mut all);
        all.retain(|action| matches!(action, Action::AskLease(_) | Action::GrantLease(..)));
        progress.into_iter().chain(all).next()
    }

    /// Lets each callback fail that runs now.
    fn fail_callbacks(&mut self) {
        let beginning: Vec<usize> = self
            .cluster
            .up()
            .filter(|node| node.is_beginning(0))
            .map(|node| node.at)
            .collect();
        for at in beginning {
            self.apply(Action::CannotBegin(at, 0));
        }
    }
}

/// Any node is cut off while a standby begins to serve. The callbacks fail at any tick, and the cut heals at any later one.
#[test]
fn a_cut_during_a_failing_callback_loses_no_state_and_revives_none() {
    for cut_off in 0..3 {
        for (fails_after, heals_after) in (0..6).flat_map(|one| (0..6).map(move |other| (one, other))) {
            let mut script = Script::new(callbacks_under_leases());
            script.apply(Action::Split(cut_off));
            script.pass(fails_after, false);
            script.fail_callbacks();
            script.pass(heals_after, true);
            script.apply(Action::Heal);
            script.pass(8, true);

            let truth = script.cluster.truth;
            let serving = script.cluster.up().filter(|node| node.may_serve(0)).count();
            let case = format!("n{} is cut off, ticks: {fails_after} and {heals_after}", cut_off + 1);
            assert_eq!((serving, truth.lost_state, truth.used_stale_state), (1, false, false), "{case}");
        }
    }
}

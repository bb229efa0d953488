//! Scenario helpers for migrations and failing handovers.

use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::steering::{Steer, SteerError, Steered};

use super::{Cluster, id};
use crate::base::names::hub_id;

const ALWAYS: u32 = 1_000_000;

impl Cluster {
    /// Asks `node` to migrate a child to `to`, and waits for the answer.
    ///
    /// # Errors
    /// If the node rejects the request or the migration fails.
    pub fn migrate(&mut self, node: &str, child: &str, to: &str) -> Result<Steered, SteerError> {
        let to = crate::base::names::node_name(self.host(to));
        self.steer(node, Steer::Migrate { id: id(child), to, timeout: Duration::from_secs(20) })
    }

    /// Asks `node` to migrate all `children` to `to` at once, without waiting.
    pub fn migrate_all<S: AsRef<str>>(&mut self, node: &str, children: &[S], to: &str) {
        let to = crate::base::names::node_name(self.host(to));
        for child in children {
            let act = Steer::Migrate { id: id(child.as_ref()), to: to.clone(), timeout: Duration::from_secs(20) };
            self.ask(node, Request::Steer { hub: hub_id(), act });
        }
    }

    /// Sends an operator's command to `node`, and waits for the answer.
    ///
    /// # Errors
    /// If the node rejects the command or it fails.
    pub fn steer(&mut self, node: &str, act: Steer) -> Result<Steered, SteerError> {
        let request = self.ask(node, Request::Steer { hub: hub_id(), act });
        match self.answer(node, request) {
            Reply::Steered(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Sets whether copies refuse requests for their state.
    pub fn states_are_refused(&mut self, on: bool) {
        self.world.child_faults.state_refused = if on { ALWAYS } else { 0 };
    }

    /// Sets whether copies hang when asked for their state.
    pub fn states_never_come(&mut self, on: bool) {
        self.world.child_faults.state_hangs = if on { ALWAYS } else { 0 };
    }

    /// Sets whether the states that children hand over are large (0.3 to 3 MB).
    pub fn states_are_large(&mut self, on: bool) {
        self.world.child_faults.state_big = if on { ALWAYS } else { 0 };
    }

    /// Sets whether copies reject a state that is handed over to them.
    pub fn states_are_not_taken(&mut self, on: bool) {
        self.world.child_faults.adopt_refused = if on { ALWAYS } else { 0 };
    }

    /// Sets whether copies hang when a state is handed over to them.
    pub fn takers_hang(&mut self, on: bool) {
        self.world.child_faults.adopt_hangs = if on { ALWAYS } else { 0 };
    }

    /// The node where a child serves. Panics unless exactly one copy serves.
    #[must_use]
    pub fn host_of(&self, child: &str) -> String {
        match self.placed().get(child).map(Vec::as_slice) {
            Some([pid]) => pid.node.as_str().to_owned(),
            other => panic!("{child} serves as {other:?}"),
        }
    }

    /// Lets time pass until `child` serves on `node`. Panics if that takes longer than `span`.
    pub fn run_until_on(&mut self, child: &str, node: &str, span: Duration) {
        let on = |cluster: &Self| {
            let placed = cluster.placed();
            placed
                .get(child)
                .is_some_and(|pids| pids.iter().any(|pid| pid.node.as_str() == node))
        };

        self.run_until(span, on);
        assert!(on(self), "{child} does not come to {node} within {span:?}: {:?}", self.placed().get(child));
    }

    /// Runs until the simulator's counter `counter`, such as `state_taken`, increases. Panics if that takes over
    /// `span`.
    pub fn run_until_counted(&mut self, counter: &str, span: Duration) {
        let before = self.counted(counter);
        self.run_until(span, |cluster| cluster.counted(counter) > before);
        assert!(self.counted(counter) > before, "no {counter} within {span:?}");
    }
}

//! Scenario helpers for the states that survive a heal.

use process_hub_core::hook::HookEvent;
use process_hub_core::request::CallError;

use super::{Cluster, id};

impl Cluster {
    /// Sets whether children lack a `merge`, so that they refuse the state of a duplicate.
    pub fn children_lack_merge(&mut self, on: bool) {
        self.world.child_faults.lacks_merge = on;
    }

    /// Like [`Cluster::call`], and returns the number that the call has added to the child's [state](Self::state).
    ///
    /// # Errors
    /// If the call fails or times out.
    pub fn change(&mut self, node: &str, child: &str) -> Result<u64, CallError> {
        self.call(node, child).map(|_| self.version)
    }

    /// The changes that a child's state holds. Panics unless exactly one copy serves.
    #[must_use]
    pub fn state(&self, child: &str) -> Vec<u64> {
        let host = self.host(&self.host_of(child));
        self.world.hosts[host].children.operations_of(&id(child)).to_vec()
    }

    /// Makes a child's instance on `node` report that its idle time is over, if the node has one.
    pub fn report_idle(&mut self, node: &str, child: &str) {
        self.world.report_idle(self.host(node), &id(child));
    }

    /// Makes a child's instance on `node` exit with an error, if the node has one.
    pub fn fail_child_on(&mut self, node: &str, child: &str) {
        let host = self.host(node);
        if let Some(sequence) = self.world.hosts[host].children.sequence_of(&id(child)) {
            self.world.fail_child(host, sequence);
        }
    }

    /// Whether a running node has reported that a state of the child did not arrive.
    #[must_use]
    pub fn has_reported_loss(&self, child: &str) -> bool {
        let is_loss =
            |event: &HookEvent| matches!(event, HookEvent::MigrationFailed { id, .. } if id.as_str() == child);
        self.up().iter().any(|node| self.hooks(node).any(is_loss))
    }
}

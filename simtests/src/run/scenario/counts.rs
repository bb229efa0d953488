//! Counters of the work that a scenario has caused.

use super::Cluster;

impl Cluster {
    /// How many inputs all nodes have handled so far.
    #[must_use]
    pub fn inputs(&self) -> u64 {
        self.world.input_count
    }

    /// How many messages all nodes have sent so far.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.world.sent.iter().sum()
    }

    /// How many declared children have no running copy, according to `node`.
    #[must_use]
    pub fn unplaced(&self, node: &str) -> usize {
        let rows = self
            .world
            .hub(self.host(node))
            .into_iter()
            .flat_map(|hub| hub.registry().iter());
        rows.filter(|(_, row)| row.placements.is_empty()).count()
    }

    /// How many instances of children have been started so far.
    #[must_use]
    pub fn started(&self) -> usize {
        self.world.observer.truth.instances.len()
    }
}

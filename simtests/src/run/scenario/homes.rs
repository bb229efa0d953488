//! Scenario helpers that inspect pending placement decisions. A child's *home* is the member that decides where it
//! runs, and a *grant* is its order to run, move or end a copy.

use std::time::Duration;

use process_hub_core::Hub;

use super::Cluster;

/// How long the cluster must stay unchanged to count as idle. It is longer than one round of anti-entropy between two
/// nodes.
const IDLE_PERIOD: Duration = Duration::from_secs(5);

impl Cluster {
    /// Runs until the cluster has been idle for a while. Returns the orders to run, move or end a copy (grants) that
    /// the members in charge of placing each child would still issue then.
    ///
    /// # Panics
    /// When something is still under way after two minutes.
    pub fn pending_grants_when_idle(&mut self) -> Vec<String> {
        let until = self.now() + Duration::from_secs(120);
        let mut lasts = false;
        while !lasts {
            self.run_until(until.saturating_sub(self.now()), Self::is_idle);
            assert!(self.is_idle() && self.now() < until, "something is under way: {}", self.describe_unsettled());

            // Check that nothing changes for `IDLE_PERIOD`. A child may be waiting for the next periodic comparison of
            // registries, which `is_idle` does not count as pending work.
            let before = self.placed();
            self.run_for(IDLE_PERIOD);
            lasts = self.is_idle() && self.placed() == before;
        }

        let hubs = self.world.running_hosts().into_iter().filter_map(|host| self.world.hub(host));
        let of = |hub: &Hub| {
            let children = hub
                .registry()
                .iter()
                .map(|(id, _)| (id.clone(), hub.decides(id).unwrap_or_default()));
            let wants = children.filter(|(_, grants)| !grants.is_empty());
            wants
                .map(|(id, grants)| format!("{:?} for {:?}", grants, hub.explain(&id)))
                .collect::<Vec<_>>()
        };
        hubs.flat_map(of).collect()
    }

    /// Whether all nodes that are up agree and have nothing left to do.
    fn is_idle(&self) -> bool {
        let up = self.world.running_hosts();
        let hubs: Option<Vec<&Hub>> = up.iter().map(|host| self.world.hub(*host)).collect();
        let Some([first, others @ ..]) = hubs.as_deref() else { return false };
        let agrees = |hub: &&Hub| {
            hub.view_hash() == first.view_hash()
                && hub.registry().declared_digest() == first.registry().declared_digest()
                && hub.registry().iter().eq(first.registry().iter())
        };

        // An instance that is starting or stopping also counts as pending work.
        let serves = |hub: &Hub| hub.registry().iter().map(|(_, row)| row.placements.len()).sum::<usize>();
        let instances = hubs.iter().flatten().map(|hub| hub.local_len()).sum::<usize>();
        let rests = |hub: &&Hub| {
            hub.is_settled() && hub.open_requests() == 0 && hub.in_flight() == 0 && serves(hub) == instances
        };
        first.view().len() == up.len() && others.iter().all(agrees) && hubs.iter().flatten().all(rests)
    }
}

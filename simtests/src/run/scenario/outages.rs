//! Scenarios with disks, and measurements of how long children are down.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::config::HubConfig;

use super::Cluster;

impl Cluster {
    /// Like [`Cluster::with`]. With `disks`, each node has a disk that survives its crashes.
    #[must_use]
    pub fn with_disks(nodes: usize, disks: bool, settings: impl FnOnce(&mut HubConfig)) -> Self {
        let mut cluster = Self::unbooted(nodes, settings);
        cluster.world.has_disks = disks;
        cluster.world.disks_lag = false;

        for host in 0..nodes {
            cluster.world.boot(host, false);
        }
        cluster.settle();
        cluster
    }

    /// A node's hub, if its process runs.
    #[must_use]
    pub fn hub(&self, node: &str) -> Option<&Hub> {
        self.world.hub(self.host(node))
    }

    /// The most time that any child has spent without a serving instance since its first one came up.
    #[must_use]
    pub fn downtime(&self) -> Duration {
        let mut uptimes = BTreeMap::<_, Vec<_>>::new();
        let now = self.world.now;
        for instance in self.world.observer.truth.instances.values() {
            uptimes
                .entry(&instance.id)
                .or_default()
                .extend(instance.up_at.map(|up| (up, instance.gone_at.unwrap_or(now))));
        }

        let down = uptimes.into_values().map(|mut uptimes| {
            uptimes.sort_unstable();
            uptimes.push((now, now));
            uptimes.windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].1)).sum()
        });
        Duration::from_micros(down.max().unwrap_or(0))
    }
}

//! Drills: step-by-step sequences of operator actions or faults on a healthy cluster. `run/drills` carries them out.

use process_hub_core::config::{HubConfig, Partition};
use serde::{Deserialize, Serialize};

use super::profile::Profile;
use super::{Options, Plan};
use crate::base::random::{Random, Stream};
use crate::oracles::bounds::Bounds;

/// A procedure that a run ends with, once its cluster has converged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Drill {
    /// Cuts and stalls that a quorum must ride out.
    ShortCuts,
    /// The whole network fails for about as long as a timeout, or much longer.
    Outage,
    /// A new node joins, departs and is forgotten. Then another node restarts.
    Visitor,
    /// A node is replaced by one of another name, and forgotten. Then another restarts.
    Rename,
    /// Nodes are retired and forgotten one by one, while the network fails.
    Shrink,
    /// More nodes than the quorum can spare leave one after the other, and return.
    Evictions,
    /// With disks: all nodes that the quorum can spare are killed, and one more restarts.
    KillAndRestart,
    /// A rolling restart with a new cookie, which waits for each node to become ready.
    Cookie,
    /// An operator changes a setting but not the nodes' command-line flags. Then the nodes restart one by one, or all
    /// at once if they have disks.
    Setting,
    /// With disks: a node is drained and rebooted.
    DrainAndReboot,
    /// The majority is lost for good, and an operator resets the cluster size to the survivors.
    Survivors,
    /// A child fails on one host, on a host that returns, and everywhere. During the whole run, children move when they
    /// keep failing.
    Broken,
}

impl Drill {
    /// Each drill with its weight in the random draw. Drills that fit few clusters have higher weights.
    const WEIGHTS: [(Drill, usize); 12] = [
        (Drill::ShortCuts, 2),
        (Drill::Outage, 1),
        (Drill::Visitor, 2),
        (Drill::Rename, 2),
        (Drill::Shrink, 2),
        (Drill::Evictions, 5),
        (Drill::KillAndRestart, 10),
        (Drill::Cookie, 1),
        (Drill::Setting, 2),
        (Drill::DrainAndReboot, 3),
        (Drill::Survivors, 5),
        (Drill::Broken, 3),
    ];

    /// Whether the drill makes sense on a cluster with this hub configuration, these guarantees (`bounds`), and with or
    /// without disks.
    pub(crate) fn fits(self, hub: &HubConfig, bounds: &Bounds, disks: bool) -> bool {
        let has_quorum = bounds.quorum > 0 && hub.partition.is_leased();
        // Drills that lose nodes need either a quorum with leases or `Divergence`. When a node is replaced, other
        // partition strategies may lock the hub for good, or until an operator resets the cluster size.
        let may_lose_nodes = has_quorum || hub.partition == Partition::Divergence;
        match self {
            Drill::ShortCuts | Drill::Evictions => has_quorum,
            Drill::Outage => has_quorum || bounds.hands_over,
            Drill::Visitor | Drill::Rename | Drill::Shrink | Drill::Cookie | Drill::Setting => may_lose_nodes,
            Drill::Broken => may_lose_nodes && !bounds.guided,
            Drill::KillAndRestart => has_quorum && disks,
            Drill::DrainAndReboot => may_lose_nodes && disks,
            Drill::Survivors => has_quorum && matches!(hub.partition, Partition::MajorityQuorum { .. }),
        }
    }

    /// The name under which a run counts the drill.
    pub(crate) fn counter_name(self) -> &'static str {
        match self {
            Drill::ShortCuts => "drill_short_cuts",
            Drill::Outage => "drill_outage",
            Drill::Visitor => "drill_visitor",
            Drill::Rename => "drill_rename",
            Drill::Shrink => "drill_shrink",
            Drill::Evictions => "drill_evictions",
            Drill::KillAndRestart => "drill_kill_and_restart",
            Drill::Cookie => "drill_cookie",
            Drill::Setting => "drill_setting",
            Drill::DrainAndReboot => "drill_drain_and_reboot",
            Drill::Survivors => "drill_survivors",
            Drill::Broken => "drill_broken",
        }
    }
}

impl Plan {
    /// Draws the drill that a seed's run ends with, if any. A drill needs a cluster that runs a single release and a
    /// single hub, and in which any node can restart.
    pub(super) fn draw_drill(&mut self, options: &Options) {
        if let Some(drill) = options.drill {
            (self.has_second_hub, self.initial_hub, self.drill) = (false, None, Some(drill));
            (self.conditions.two_releases, self.conditions.has_timely_relays, self.conditions.seed_nodes) =
                (false, false, 0);
            self.has_disks |= matches!(drill, Drill::KillAndRestart | Drill::DrainAndReboot);
            return;
        }
        let is_plain = !self.has_second_hub && !self.conditions.two_releases && self.conditions.seed_nodes == 0;
        // Every fourth seed has no drill, so that its run can end with a trial (one more operation or fault on the
        // converged cluster).
        let is_free =
            !options.seed.is_multiple_of(4) && self.initial_hub.is_none() && !self.conditions.has_timely_relays;
        if options.profile != Profile::Swarm || !is_plain || !is_free {
            return;
        }
        let (hub, bounds) = (&self.world.hub, &self.world.bounds);
        let fitting = Drill::WEIGHTS.into_iter().filter(|(drill, _)| drill.fits(hub, bounds, self.has_disks));
        let mut lots: Vec<_> = fitting.flat_map(|(drill, weight)| vec![drill; weight]).collect();
        if bounds.quorum > 0 && bounds.all_hand_over {
            lots.extend([Drill::Outage; 8]);
        }
        if bounds.quorum > 0 && matches!(hub.partition, Partition::MajorityQuorum { track_max_size: true, .. }) {
            lots.extend([Drill::Visitor, Drill::Rename, Drill::Shrink].repeat(4));
        }
        self.drill = Random::new(options.seed, Stream::Drill).pick(&lots);
    }
}

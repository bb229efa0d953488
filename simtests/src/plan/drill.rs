//! Drills: step-by-step sequences of operator actions or faults on a healthy cluster. `run/drills` carries them out.

use process_hub_core::config::{HubConfig, Partition};
use serde::{Deserialize, Serialize};

use super::space::{Feature, Point};
use crate::base::random::Random;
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
    /// The children's callbacks fail, panic or hang during a join, a leave, a drain, a roll or a lock. Or a release that
    /// cannot take the children is rolled out as far as readiness allows, and taken back.
    CallbackOutage,
}

/// Each drill with its counter and its weight. Drills that fit few clusters have higher weights.
pub(crate) const DRILLS: [(Drill, &str, u64); 13] = [
    (Drill::ShortCuts, "drill_short_cuts", 7),
    (Drill::Outage, "drill_outage", 1),
    (Drill::Visitor, "drill_visitor", 3),
    (Drill::Rename, "drill_rename", 3),
    (Drill::Shrink, "drill_shrink", 3),
    (Drill::Evictions, "drill_evictions", 10),
    (Drill::KillAndRestart, "drill_kill_and_restart", 20),
    (Drill::Cookie, "drill_cookie", 2),
    (Drill::Setting, "drill_setting", 2),
    (Drill::DrainAndReboot, "drill_drain_and_reboot", 5),
    (Drill::Survivors, "drill_survivors", 10),
    (Drill::Broken, "drill_broken", 3),
    (Drill::CallbackOutage, "drill_callback_outage", 6),
];

impl Drill {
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
            Drill::CallbackOutage => may_lose_nodes,
            Drill::KillAndRestart => has_quorum && disks,
            Drill::DrainAndReboot => may_lose_nodes && disks,
            Drill::Survivors => has_quorum && matches!(hub.partition, Partition::MajorityQuorum { .. }),
        }
    }

    /// The name under which a run counts the drill.
    pub(crate) fn counter_name(self) -> &'static str {
        DRILLS[self as usize].1
    }
}

/// Draws the drill that a run ends with, if any.
pub(super) fn draw(point: &Point, hub: &HubConfig, bounds: &Bounds, random: &mut Random) -> Option<Drill> {
    let fits = |drill: Drill| drill.fits(hub, bounds, point.has(Feature::Disks));
    let fitting = DRILLS.into_iter().filter(|(drill, ..)| fits(*drill));
    // KEPT judges only an outage of such a cluster.
    let kept = (bounds.quorum > 0 && bounds.all_hand_over).then_some((Drill::Outage, 50));
    let drill = random.weighted(fitting.map(|(drill, _, weight)| (drill, weight)).chain(kept));

    let has_outage = point.has(Feature::CallbackOutage) && fits(Drill::CallbackOutage);
    drill
        .filter(|_| point.has(Feature::Drilled))
        .or(has_outage.then_some(Drill::CallbackOutage))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Options, Plan};

    #[test]
    fn a_tenth_of_the_gates_seeds_draw_an_outage_of_callbacks() {
        let drill = |seed| Plan::draw(&Options { seed, ..Options::default() }).setup.drill;
        let outages = (0..600).filter(|seed| drill(*seed) == Some(Drill::CallbackOutage)).count();
        assert!(outages >= 60, "{outages}");
    }
}

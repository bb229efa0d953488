//! Warnings about quorums under which two sides can serve. None is a default, and each is right for some cluster.

use process_hub_core::config::{HubConfig, Partition};

pub(super) fn warn(config: &HubConfig) {
    let hub = &config.id;
    match config.partition {
        Partition::DynamicQuorum { quorum_size: percent @ ..=50, .. } => {
            crate::log::warn!(%hub, percent, "both halves of a split cluster keep this dynamic quorum and run every child: choose more than 50 percent");
        }
        Partition::MajorityQuorum { initial_cluster_size: 1, .. } => {
            crate::log::warn!(%hub, "the majority is set for one node, so nodes that start apart each run every child: for N nodes, use `majority:N`");
        }
        Partition::StaticQuorum { quorum_size: 2.., startup_confirm: false } => {
            crate::log::warn!(%hub, "a node that starts while cut off serves without its static quorum: give it the option `startup-confirm`");
        }
        _ if config.first_start && config.partition.is_leased() => {
            crate::log::warn!(%hub, "remove `first_start` once the cluster is founded: a node that restarts with that setting while cut off may serve beside the others");
        }
        _ => {}
    }
}

//! `--forget-leavers`: removes nodes that have left gracefully from a majority quorum, once the cluster has grown
//! again.
//!
//! The flag is needed because a hub itself stops counting a leaving node only at the moment of the leave, and only
//! while the cluster is larger than its configured size. If one node restarts while another is removed for good, the
//! hub may drop the restarting node instead. The removed node would then keep counting towards the quorum.

use std::time::Duration;

use process_hub::{Hub, NodeHandle};
use process_hub_core::MemberState;
use process_hub_core::config::Partition;
use process_hub_core::id::NodeId;

/// The interval between checks for a departed node to remove from the quorum. A node is removed only after two checks
/// with the same result, so that removals in progress can finish first.
const EVERY: Duration = Duration::from_secs(2);

/// Removes nodes that have left gracefully from the hub's quorum, one at a time, whenever the quorum counts more nodes
/// than its configured size. Runs until the local node ends.
pub(crate) async fn forget(node: NodeHandle, hub: Hub) {
    let mut before = None;
    while node.is_alive() {
        tokio::time::sleep(EVERY).await;
        let now = hub.operator().margin().filter(|_| !hub.is_locked()).and_then(|margin| {
            let members = node.members();
            let has_left =
                |name: &NodeId| members.iter().any(|info| info.member.node == *name && info.state == MemberState::Left);
            let name = surplus(margin.counting.len(), &margin.absent, configured_size(&hub)?, has_left)?.clone();
            Some((name, margin))
        });
        if let Some((name, _)) = now.as_ref().filter(|_| now == before) {
            match hub.operator().forget_node(name).await {
                Ok(()) => {
                    tracing::info!(hub = %hub.id(), node = %name, "forgot a node that has left: it no longer counts")
                }
                // This fails if the departed node has returned, or if the local node has begun to leave.
                Err(error) => tracing::debug!(hub = %hub.id(), node = %name, %error, "a leaver was not forgotten"),
            }
        }
        before = now;
    }
}

/// The cluster size N of the `majority:N` strategy in effect, which may differ from this node's flags. `None` under any
/// other strategy, or if the quorum does not grow with the cluster.
fn configured_size(hub: &Hub) -> Option<usize> {
    let (settings, mut config) = (hub.operator().settings(), hub.config().clone());
    let (name, value) = settings.effective.iter().find(|(name, _)| name == "partition")?;
    config.set(name, value).ok()?;
    match config.partition {
        Partition::MajorityQuorum { initial_cluster_size, track_max_size: true } => Some(initial_cluster_size as usize),
        _ => None,
    }
}

/// Picks an absent node that has left gracefully, if the quorum counts more than `size` nodes. Every node picks the
/// last candidate in `absent`, so that they do not remove different nodes at once.
fn surplus<T>(counting: usize, absent: &[T], size: usize, has_left: impl Fn(&T) -> bool) -> Option<&T> {
    absent.iter().rfind(|name| has_left(name)).filter(|_| counting + absent.len() > size)
}

#[cfg(test)]
mod tests {
    use super::surplus;

    #[test]
    fn only_leavers_beyond_the_size_are_surplus() {
        let of_three = |counting, absent| surplus(counting, absent, 3, |name: &&str| name.starts_with("left")).copied();
        assert_eq!(of_three(3, &["left"]), Some("left"));
        assert_eq!(of_three(2, &["left"]), None, "the cluster has its configured size");
        assert_eq!(of_three(3, &["lost"]), None, "it may serve behind a cut");
        assert_eq!(of_three(4, &["left1", "left2", "lost"]), Some("left2"));
        assert_eq!(of_three(5, &[]), None);
    }
}

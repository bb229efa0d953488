//! `--forget-leavers`: removes nodes that have left gracefully from a majority quorum, once the cluster has grown
//! again.
//!
//! A hub drops a leaving node's name only at the moment of the leave, and only while the cluster is larger than its
//! configured size. If a restart overlaps a scale-down, the hub may drop the restarting node's name instead. The node
//! that never returns would then keep counting for the quorum.

use std::time::Duration;

use process_hub::{Hub, NodeHandle};
use process_hub_core::MemberState;
use process_hub_core::config::Partition;
use process_hub_core::id::NodeId;

/// The interval between checks. A name is forgotten only after two checks with the same result, so that removals in
/// progress can finish first.
const EVERY: Duration = Duration::from_secs(2);

/// Forgets the surplus leavers of a hub, one at a time, until the node ends.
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
                // The leaver has returned, or the local node has begun to leave.
                Err(error) => tracing::debug!(hub = %hub.id(), node = %name, %error, "a leaver was not forgotten"),
            }
        }
        before = now;
    }
}

/// The N of the hub's effective `majority:N`, which may differ from this node's flags. `None` if the cluster cannot
/// grow.
fn configured_size(hub: &Hub) -> Option<usize> {
    let (settings, mut config) = (hub.operator().settings(), hub.config().clone());
    let (name, value) = settings.effective.iter().find(|(name, _)| name == "partition")?;
    config.set(name, value).ok()?;
    match config.partition {
        Partition::MajorityQuorum { initial_cluster_size, track_max_size: true } => Some(initial_cluster_size as usize),
        _ => None,
    }
}

/// The name to forget. All nodes choose the last one, so that they do not remove several at once.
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

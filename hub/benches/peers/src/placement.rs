//! Checks a node's registry child by child, so that a fast but wrong result does not count.

use std::hash::{DefaultHasher, Hash, Hasher};

use process_hub::core::id::{NodeId, Pid};
use process_hub::prelude::*;

use crate::Result;

/// The members and each child's instance, as this node saw them at the last check.
#[derive(Default)]
pub struct Placement {
    members: Vec<NodeId>,
    pids: Vec<Pid>,
}

impl Placement {
    /// Checks that each child has one instance, and that it has moved only to a new member or from a lost one. Returns
    /// a digest of all instances, for comparison with other nodes.
    pub fn check(&mut self, hub: &Hub, children: usize) -> Result<f64> {
        let members: Vec<NodeId> = hub.members().iter().map(|member| member.node.clone()).collect();
        let mut pids = Vec::new();
        for n in 0..children {
            let found = hub.child(&format!("c{n}").parse()?).pids();
            let [pid] = &found[..] else { return Err(format!("c{n} runs as {found:?}").into()) };
            let needlessly =
                |old: &&Pid| *old != pid && members.contains(&old.node) && self.members.contains(&pid.node);
            if let Some(old) = self.pids.get(n).filter(needlessly) {
                return Err(format!("c{n} has moved from {old} to {pid} without need").into());
            }

            pids.push(pid.clone());
        }

        let mut digest = DefaultHasher::new();
        pids.hash(&mut digest);
        *self = Self { members, pids };
        Ok(f64::from(digest.finish() as u32))
    }
}

//! Watching the members of a cluster.

use std::sync::Arc;

use process_hub_core::status::MemberInfo;
use tokio::sync::mpsc;

use crate::runtime::wait::unless;
use crate::runtime::watch;
use crate::shared::Command;
use crate::shared::error::Closed;

/// Watches a node's list of members. A slow watcher never delays the node.
#[derive(Clone, Debug)]
pub struct WatchMembers {
    members: watch::Receiver<Arc<[MemberInfo]>>,
    node: mpsc::Sender<Command>,
}

impl WatchMembers {
    pub(crate) fn new(members: watch::Receiver<Arc<[MemberInfo]>>, node: mpsc::Sender<Command>) -> Self {
        Self { members, node }
    }

    /// The current members, sorted by name. Marks them as seen for [`WatchMembers::changed`].
    pub fn now(&mut self) -> Arc<[MemberInfo]> {
        self.members.latest()
    }

    /// Waits until the members differ from those last seen. Dropping the future loses nothing.
    ///
    /// # Errors
    /// When the node has ended.
    pub async fn changed(&mut self) -> Result<Arc<[MemberInfo]>, Closed> {
        // Any `NodeHandle` keeps the sender alive, so the end of the node must be detected separately.
        match unless(self.node.closed(), self.members.changed()).await {
            Ok(Ok(members)) => Ok(members),
            _ => Err(Closed),
        }
    }

    /// Waits until `wanted` accepts the members; returns at once if it already does.
    ///
    /// # Errors
    /// When the node has ended.
    pub async fn wait_for(
        &mut self,
        mut wanted: impl FnMut(&[MemberInfo]) -> bool,
    ) -> Result<Arc<[MemberInfo]>, Closed> {
        let mut members = self.now();
        while !wanted(&members) {
            members = self.changed().await?;
        }
        Ok(members)
    }
}

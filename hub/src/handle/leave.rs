//! Leaving one hub while the node stays in the cluster.

use std::time::Duration;

use process_hub_core::driver::{Reply, Request};

use crate::error::{Closed, LeaveHubError};
use crate::shared::{Hub, ask, last_copies};

impl Hub {
    /// Moves this node's children of this hub to other nodes, and leaves the hub. The node stays in the cluster and its
    /// other hubs. Returns how many children ended here: those still running at `deadline`, and those that no remaining
    /// node could take. To rejoin the hub, restart the node.
    ///
    /// Pending operations of this hub on this node end as if they had timed out. Later ones fail with `UnknownHub`, and
    /// lookups find nothing.
    ///
    /// # Errors
    /// When this node has left the hub already, or was shut down: nothing changed.
    pub async fn leave(&self, deadline: Duration) -> Result<u64, LeaveHubError> {
        match ask(self.commands(), Request::LeaveHub { hub: self.id().clone(), deadline }).await? {
            Reply::HubLeft(left) => Ok(left?),
            _ => Err(Closed.into()),
        }
    }

    /// Like [`Hub::leave`], but fails if children would be lost although other nodes stay, as
    /// [`NodeHandle::try_leave`](crate::NodeHandle::try_leave) does.
    ///
    /// # Errors
    /// [`LeaveHubError::LastCopies`], and as [`Hub::leave`]: nothing changed.
    pub async fn try_leave(&self, deadline: Duration) -> Result<u64, LeaveHubError> {
        match last_copies(self.commands(), Some(self.id().clone())).await?.pop() {
            Some(last) => Err(LeaveHubError::LastCopies(last)),
            None => self.leave(deadline).await,
        }
    }
}

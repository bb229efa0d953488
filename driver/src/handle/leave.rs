//! Leaving one hub while the node stays in the cluster.

use std::time::Duration;

use process_hub_core::Stayed;
use process_hub_core::driver::{Reply, Request};

use crate::error::{Closed, LeaveHubError};
use crate::handle::departure::depart;
use crate::shared::Hub;

impl Hub {
    /// Moves this node's children of this hub to other nodes, and leaves the hub. The node stays in the cluster and its
    /// other hubs. Returns how many children ended here: those still running at `deadline`, and those that no remaining
    /// node could take. To rejoin the hub, restart the node. Running activities finish first, as in
    /// [`NodeHandle::leave`](crate::NodeHandle::leave).
    ///
    /// Pending operations of this hub on this node end as if they had timed out. Later ones fail with `UnknownHub`, and
    /// lookups find nothing. This forces the leave, even if it ends the hub's quorum: prefer [`Hub::try_leave`].
    ///
    /// # Errors
    /// When this node has left the hub already, or was shut down: nothing changed.
    pub async fn leave(&self, deadline: Duration) -> Result<u64, LeaveHubError> {
        let hub = self.id().clone();
        let request = move |deadline| Request::LeaveHub { hub: hub.clone(), deadline };
        match depart(&self.shared().node, vec![self.clone()], deadline, request).await? {
            Reply::HubLeft(left) => Ok(left?),
            _ => Err(Closed.into()),
        }
    }

    /// Like [`Hub::leave`], but waits while the hub needs this node for its quorum, and fails rather than end the quorum
    /// or lose children, as [`NodeHandle::try_leave`](crate::NodeHandle::try_leave) does.
    ///
    /// # Errors
    /// [`LeaveHubError::Quorum`], [`LeaveHubError::LastCopies`], or an error of [`Hub::leave`]. In each case the node
    /// stays as it was.
    pub async fn try_leave(&self, deadline: Duration) -> Result<u64, LeaveHubError> {
        let hub = Some(self.id().clone());
        let request = move |deadline| Request::TryLeave { hub: hub.clone(), deadline, guards_last_copies: true };
        let refusal = match depart(&self.shared().node, vec![self.clone()], deadline, request).await? {
            Reply::HubLeft(left) => return Ok(left?),
            Reply::Stayed(Stayed::Quorum(mut needed)) => needed.pop().map(|it| LeaveHubError::Quorum(Box::new(it))),
            Reply::Stayed(Stayed::LastCopies(mut last)) => last.pop().map(LeaveHubError::LastCopies),
            _ => None,
        };

        Err(refusal.unwrap_or(Closed.into()))
    }
}

//! Leaving one hub while the node stays in the cluster.

use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::status::Stayed;

use crate::handle::departure::depart;
use crate::shared::error::{Closed, LeaveHubError};
use crate::shared::{Awaited, Hub};

impl Hub {
    async fn depart(
        &self,
        deadline: Duration,
        request: impl Fn(Duration) -> Request + Send + 'static,
    ) -> Result<Reply, LeaveHubError> {
        let hub = self.clone();
        let steps = async move { depart(&hub.shared().node, vec![hub.clone()], deadline, request).await };
        Ok(Awaited::Hub(self.id().clone())
            .guard_steps(&self.shared().node, steps)
            .await??)
    }

    /// Moves this node's children of this hub to other nodes, and leaves the hub. The node stays in the cluster and its
    /// other hubs. To rejoin the hub, restart the node. As in [`NodeHandle::leave`](crate::NodeHandle::leave), running
    /// activities finish first, and the result is the number of children that have not moved whole.
    ///
    /// Pending operations of this hub on this node end as if they had timed out. Later ones fail with `UnknownHub`, and
    /// lookups find nothing. This forces the leave, even if it ends the hub's quorum: prefer [`Hub::try_leave`].
    ///
    /// # Errors
    /// When this node has left the hub already, or was shut down: nothing changed.
    pub async fn leave(&self, deadline: Duration) -> Result<u64, LeaveHubError> {
        let hub = self.id().clone();
        let request = move |deadline| Request::LeaveHub { hub: hub.clone(), deadline };
        match self.depart(deadline, request).await? {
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
        match self.depart(deadline, request).await? {
            Reply::HubLeft(left) => Ok(left?),
            Reply::Stayed(why) => Err(LeaveHubError::of_refusal(why)),
            _ => Err(Closed.into()),
        }
    }
}

impl LeaveHubError {
    /// The error for the core's refusal to leave one hub.
    fn of_refusal(why: Stayed) -> Self {
        let refusal = match why {
            Stayed::Quorum(mut needed) => needed.pop().map(|it| Self::Quorum(Box::new(it))),
            Stayed::LastCopies(mut last) => last.pop().map(Self::LastCopies),
            _ => None,
        };
        refusal.unwrap_or(Closed.into())
    }
}

//! The handle of a node.

use std::fmt;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use process_hub_core::__private::leave::Situation;
use process_hub_core::config::HubConfig;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{Addr, HubId, Member};
use process_hub_core::status::{LastCopies, LeaveAccount, MemberInfo, Stayed};

use crate::handle::departure::depart;
use crate::handle::{HubBuilder, WatchMembers};
use crate::observe::checkup::Checkup;
use crate::observe::stats::StatsSnapshot;
use crate::shared::error::{Closed, LeaveError, NodeFailure};
use crate::shared::{Awaited, Command, Hub, NodeShared, leave_situation};

/// One node of a cluster. Cheap to clone; the node runs until it leaves or is shut down, even if all handles are
/// dropped.
#[cfg_attr(not(doctest), doc = include_str!("../examples/node_handle.md"))]
#[derive(Clone)]
pub struct NodeHandle(Arc<NodeShared>);

impl NodeHandle {
    pub(crate) fn from_shared(shared: Arc<NodeShared>) -> Self {
        Self(shared)
    }

    pub(crate) fn shared(&self) -> &NodeShared {
        &self.0
    }

    pub(crate) fn clock(&self) -> crate::Clock {
        crate::Clock(self.0.runtime.clone())
    }

    /// The node's name and boot (incarnation number), as they appear in its children's pids. If the cluster already
    /// knew a later incarnation of that name when this node joined, other nodes know this node by a higher boot: see
    /// [`NodeHandle::members`].
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.0.member
    }

    /// The name of the node's cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.0.cluster
    }

    /// The address that the node is bound to.
    #[must_use]
    pub fn listens_at(&self) -> &Addr {
        &self.0.listen_addr
    }

    /// The address at which other nodes reach this node.
    #[must_use]
    pub fn advertises(&self) -> &Addr {
        &self.0.advertised_addr
    }

    /// Every member that the node knows of, itself included, sorted by name.
    #[must_use]
    pub fn members(&self) -> Arc<[MemberInfo]> {
        self.0.members.borrow().clone()
    }

    /// Watches [`NodeHandle::members`] for changes.
    #[must_use]
    pub fn watch_members(&self) -> WatchMembers {
        WatchMembers::new(self.0.members.subscribe(), self.0.commands.clone())
    }

    /// The hubs that the node runs, sorted by name.
    #[must_use]
    pub fn hubs(&self) -> Vec<Hub> {
        let hubs = self.0.hubs.read().unwrap_or_else(PoisonError::into_inner);
        hubs.values().filter(|_| self.is_alive()).cloned().collect()
    }

    /// The hub with this name, if the node runs it.
    #[must_use]
    pub fn get_hub(&self, id: &HubId) -> Option<Hub> {
        self.0
            .hubs
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(id)
            .filter(|_| self.is_alive())
            .cloned()
    }

    /// A new hub on this node: register its kinds of children on the returned value, then start it.
    pub fn hub(&self, config: HubConfig) -> HubBuilder {
        HubBuilder::new(self.0.clone(), config)
    }

    /// Moves this node's children to other nodes, leaves the cluster and shuts down. Returns how many children have
    /// not moved whole: those still running here at `deadline`, those that no remaining node could take, and those
    /// whose states or casts were lost. If no node takes them, children that are saved in a store and the children of a
    /// cluster's last node are not counted; the node logs their number as a warning.
    /// [`leave_account`](Self::leave_account) has all losses.
    ///
    /// The running activities of durable children first get up to two thirds of `deadline` to finish.
    ///
    /// This forces the leave, even if it ends a hub's quorum: prefer [`NodeHandle::try_leave`].
    ///
    /// # Errors
    /// When the node was shut down before or meanwhile. A callback of one of this node's children gets this error at
    /// once, because the leave needs the callback's end; the leave goes on.
    pub async fn leave(&self, deadline: Duration) -> Result<u64, Closed> {
        match self.depart(deadline, |deadline| Request::Leave { deadline }).await {
            Ok(Reply::Left(remaining)) => Ok(remaining),
            _ => Err(Closed),
        }
    }

    /// Asks to leave, and shuts the node down once it has left.
    async fn depart(
        &self,
        deadline: Duration,
        request: impl Fn(Duration) -> Request + Send + 'static,
    ) -> Result<Reply, LeaveError> {
        let node = self.clone();
        let steps = async move {
            let reply = depart(&node.0, node.hubs(), deadline, request).await?;
            if matches!(reply, Reply::Left(_)) {
                node.shutdown().await;
            }
            Ok(reply)
        };

        Ok(Awaited::Node.guard_steps(&self.0, steps).await??)
    }

    /// The children, states, casts, callbacks and tasks that this node's leave from the cluster has lost. `None` until
    /// the node has left, and after a [shutdown](Self::shutdown) without a leave.
    #[must_use]
    pub fn leave_account(&self) -> Option<LeaveAccount> {
        self.0.leave_account.get().cloned()
    }

    /// The children, by hub, that would be lost if this node left now while other nodes stay, with the reason why those
    /// nodes cannot take them. Empty if a leave would lose none. Children that are saved in a store count too: they
    /// would return with this node, but without their states.
    ///
    /// # Errors
    /// When the node was shut down.
    pub async fn last_copies(&self) -> Result<Vec<LastCopies>, Closed> {
        Ok(self.leave_situation().await?.last_copies)
    }

    pub(crate) async fn leave_situation(&self) -> Result<Situation, Closed> {
        leave_situation(&self.0.commands, None).await
    }

    /// Like [`NodeHandle::leave`], but the node keeps running rather than end a quorum or lose children.
    ///
    /// While a hub needs this node for its quorum, the node waits and keeps serving, for up to two thirds of
    /// `deadline`. Nodes that try to leave at the same time take turns. If all nodes of the hub try to leave, they all
    /// do. If the last node that takes children stops doing so during the leave, children with handover keep serving
    /// here until a node takes them, within the same two thirds. Dropping the future does not cancel the leave.
    ///
    /// Running activities finish before all this, and `deadline` then means the time that they have left over. Meanwhile
    /// the node stays ready, and their children move away. No attempt is interrupted while a quorum needs the node. If
    /// the node stays, it runs activities again.
    ///
    /// # Errors
    /// [`LeaveError::Quorum`] if a hub still needs this node after the wait. [`LeaveError::LastCopies`] if other nodes
    /// stay, but have incompatible settings, do not run the hub, or accept no children. After either error the node
    /// keeps running, and [`NodeHandle::leave`] can force the leave. [`LeaveError::Closed`] when the node was shut down
    /// before or during the call.
    pub async fn try_leave(&self, deadline: Duration) -> Result<u64, LeaveError> {
        let request = |deadline| Request::TryLeave { hub: None, deadline, guards_last_copies: true };
        match self.depart(deadline, request).await? {
            Reply::Left(remaining) => Ok(remaining),
            Reply::Stayed(Stayed::Quorum(needed)) => Err(LeaveError::Quorum(needed)),
            Reply::Stayed(Stayed::LastCopies(last)) => Err(LeaveError::LastCopies(last)),
            _ => Err(Closed.into()),
        }
    }

    /// Ends the node at once, and returns when it has ended. Children are dropped without their `stop` callback; links
    /// close after their queues are sent. To other nodes this looks like a crash.
    pub async fn shutdown(&self) {
        if self.0.commands.send(Command::Shutdown).await.is_ok() {
            self.0.commands.closed().await;
        }
    }

    /// Why the node ended, if it did so without being asked to.
    #[must_use]
    pub fn failure(&self) -> Option<NodeFailure> {
        self.0.failure.get().cloned()
    }

    /// Waits until the node has ended. If it ended by itself, [`NodeHandle::failure`] returns the reason.
    pub async fn closed(&self) {
        Awaited::warn_in_callback(&self.0.commands, || Awaited::Node);
        self.0.commands.closed().await;
    }

    /// Whether the node runs.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.0.commands.is_closed()
    }

    /// The node's counters.
    #[must_use]
    pub fn stats(&self) -> StatsSnapshot {
        self.0.stats.snapshot()
    }

    /// The node's report on itself, which `process-hub doctor` reads.
    ///
    /// # Errors
    /// When the node was shut down.
    pub async fn checkup(&self) -> Result<Checkup, Closed> {
        let (answer, report) = tokio::sync::oneshot::channel();
        self.0.commands.send(Command::Checkup { answer }).await.map_err(|_| Closed)?;
        crate::shared::await_answer(&self.0.commands, report).await
    }

    /// Updates this node's values in the recorder of the `metrics` crate, as the node itself does once a second.
    /// Install the recorder before the node is started.
    ///
    /// # Errors
    /// When the node was shut down.
    #[cfg(feature = "metrics")]
    pub async fn publish_metrics(&self) -> Result<(), Closed> {
        let (answer, done) = tokio::sync::oneshot::channel();
        self.0.commands.send(Command::Measure { answer }).await.map_err(|_| Closed)?;
        crate::shared::await_answer(&self.0.commands, done).await
    }
}

impl fmt::Debug for NodeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeHandle")
            .field("member", self.member())
            .finish_non_exhaustive()
    }
}

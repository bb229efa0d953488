//! The handle of one hub on this node.

use process_hub_core::id::{ChildId, Kind, Pid};
use process_hub_core::request::{ChildFailure, Failure};
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::Phase;

use crate::handle::events::Events;
use crate::handle::{StartChildren, StopChildren};
use crate::shared::Hub;
use crate::shared::error::{Closed, StartError, StopError};

impl Hub {
    /// The kinds of children this node knows in this hub, sorted.
    pub fn kinds(&self) -> impl Iterator<Item = &Kind> {
        self.0.kinds.names()
    }

    /// Starts children on the nodes that the hub assigns them to. Configure the returned value, then await it, or call
    /// `initiate` to return without waiting for the children to run.
    #[cfg_attr(not(doctest), doc = include_str!("../examples/start_children.md"))]
    pub fn start_children(&self, children: impl IntoIterator<Item = ChildSpec>) -> StartChildren {
        StartChildren::new(self.clone(), children.into_iter().collect())
    }

    /// Starts one child and waits until it runs. Under replication, waits until each copy runs or has failed.
    ///
    /// # Errors
    /// Returns the outer error when the start was rejected and nothing changed. Returns the inner error when the hub
    /// accepted the child but could not start it.
    pub async fn start_child(&self, child: ChildSpec) -> Result<Result<Pid, Failure>, StartError> {
        let id = child.id.clone();
        let mut result = self.start_children([child]).await?;
        // One running copy counts as success, even if other copies have failed.
        if let Some(pid) = result.pid()
            && !result.rollback
        {
            return Ok(Ok(pid.clone()));
        }

        let unknown = || Failure { id, node: None, reason: ChildFailure::Timeout };
        Ok(Err(result.errors.pop().unwrap_or_else(unknown)))
    }

    /// Stops children wherever they run. Configure the returned value, then await it, or call `initiate` to return
    /// without waiting for the children to end.
    pub fn stop_children(&self, ids: impl IntoIterator<Item = ChildId>) -> StopChildren {
        StopChildren::new(self.clone(), ids.into_iter().collect())
    }

    /// Stops one child and waits until it runs nowhere.
    ///
    /// # Errors
    /// Returns the outer error when the stop was rejected and nothing changed. Returns the inner error when the child
    /// could not be stopped, or its stop could not be confirmed in time.
    pub async fn stop_child(&self, id: ChildId) -> Result<Result<(), Failure>, StopError> {
        let mut result = self.stop_children([id]).await?;
        Ok(result.errors.pop().map_or(Ok(()), Err))
    }

    /// Whether operations are possible: false once this node has left the hub or was shut down.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.commands().is_closed() && self.0.phase.borrow().is_some()
    }

    /// Whether the hub lacks its quorum, and therefore rejects changes. Lookups may be stale meanwhile. Always false
    /// without a quorum strategy or `startup_nodes`.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.0.view.is_locked()
    }

    /// Waits until this node has joined the hub: it then knows which children should exist, and can be assigned some of
    /// them.
    ///
    /// # Errors
    /// When the node leaves or is shut down before it has joined.
    pub async fn joined(&self) -> Result<(), Closed> {
        let mut phase = self.0.phase.subscribe();
        let known = phase
            .wait_for(|phase| *phase != Some(Phase::Joining))
            .await
            .map_err(|_| Closed)?;
        if known == Some(Phase::Ready) { Ok(()) } else { Err(Closed) }
    }

    /// A stream of this hub's events on this node, from now on.
    #[must_use]
    pub fn events(&self) -> Events {
        Events::new(self.0.events.subscribe(), self.commands().clone(), self.0.phase.subscribe())
    }
}

//! Readiness: whether a node can accept requests, and whether a rolling restart can continue with the next node.

use process_hub_core::NotReady;

use crate::error::Closed;
use crate::handle::NodeHandle;
use crate::shared::Hub;
use crate::wait::unless;

impl Hub {
    /// Whether this node has joined the hub, has its registry, and is known to the other members. It can then accept
    /// requests, and another node can be restarted. A ready node stays ready until it loses its quorum, leaves,
    /// or [cannot take the states](NotReady::UndecodableStates) of a kind.
    ///
    /// A node that finds no other member founds the hub, and is then ready too. So a mistyped port to join, or a
    /// mistyped name of the hub, gives a ready cluster of one. To keep such a node unready, set
    /// [`startup_nodes`](crate::HubBuilder::startup_nodes) to 2, or use a [majority quorum](crate::Partition).
    ///
    /// # Errors
    /// The reason why the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        if self.is_alive() {
            *self.shared().readiness.borrow()
        } else {
            Err(NotReady::Leaving)
        }
    }

    /// Waits until this node is [ready](Hub::readiness).
    ///
    /// # Errors
    /// When the node leaves or is shut down before it is ready.
    pub async fn ready(&self) -> Result<(), Closed> {
        let known = self.readiness_when(|now| matches!(now, Ok(()) | Err(NotReady::Leaving))).await;
        known.map_err(|_| Closed)
    }

    /// Waits until `wanted` returns true for the value of [`Hub::readiness`], or the node ends. Returns at once if
    /// `wanted` accepts the current value.
    ///
    /// # Errors
    /// The reason why the node is not ready when the wait ends.
    pub async fn readiness_when(&self, mut wanted: impl FnMut(Result<(), NotReady>) -> bool) -> Result<(), NotReady> {
        let mut readiness = self.shared().readiness.subscribe();
        // Any `Hub` handle keeps the sender alive, so the end of the node must be detected separately.
        let reached = unless(self.commands().closed(), readiness.wait_for(|now| wanted(*now))).await;
        match reached {
            Ok(Ok(now)) => now,
            _ => Err(NotReady::Leaving),
        }
    }
}

impl NodeHandle {
    /// Whether this node is [ready](Hub::readiness) in every hub that it runs.
    ///
    /// # Errors
    /// The reason from the first hub in which the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        if !self.is_alive() {
            return Err(NotReady::Leaving);
        }
        self.hubs().iter().try_for_each(Hub::readiness)
    }

    /// Waits until this node is ready in every hub that it runs.
    ///
    /// # Errors
    /// When the node leaves one of its hubs, or is shut down, before it is ready.
    pub async fn ready(&self) -> Result<(), Closed> {
        while self.readiness().is_err() {
            if !self.is_alive() {
                return Err(Closed);
            }
            for hub in self.hubs() {
                hub.ready().await?;
            }
        }

        Ok(())
    }
}

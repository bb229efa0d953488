//! Whether a node can be sent requests, and whether the next one can be restarted.

use process_hub_core::NotReady;

use crate::error::Closed;
use crate::handle::NodeHandle;
use crate::shared::Hub;
use crate::wait::unless;

impl Hub {
    /// Whether this node has joined the hub, has its registry, and is known to the other members. It can then accept
    /// requests, and another node can be restarted. A ready node stays ready until it loses its quorum or leaves.
    ///
    /// # Errors
    /// The reason why not.
    pub fn readiness(&self) -> Result<(), NotReady> {
        if self.is_alive() { *self.shared().readiness.borrow() } else { Err(NotReady::Leaving) }
    }

    /// Waits until this node is [ready](Hub::readiness).
    ///
    /// # Errors
    /// When the node leaves or was shut down before that.
    pub async fn ready(&self) -> Result<(), Closed> {
        let known = self.readiness_when(|now| matches!(now, Ok(()) | Err(NotReady::Leaving))).await;
        known.map_err(|_| Closed)
    }

    /// Waits until `wanted` accepts [`Hub::readiness`], or the node ends. Returns at once if it already does.
    ///
    /// # Errors
    /// The reason why the node is not ready by then.
    pub async fn readiness_when(&self, mut wanted: impl FnMut(Result<(), NotReady>) -> bool) -> Result<(), NotReady> {
        let mut readiness = self.shared().readiness.subscribe();
        // Who holds the hub holds the sending end: that the node has ended is seen elsewhere.
        let reached = unless(self.commands().closed(), readiness.wait_for(|now| wanted(*now))).await;
        match reached {
            Ok(Ok(now)) => *now,
            _ => Err(NotReady::Leaving),
        }
    }
}

impl NodeHandle {
    /// Whether this node is [ready](Hub::readiness) in every hub that it runs.
    ///
    /// # Errors
    /// The reason why not, of the first hub in which it is not.
    pub fn readiness(&self) -> Result<(), NotReady> {
        if !self.is_alive() {
            return Err(NotReady::Leaving);
        }
        self.hubs().iter().try_for_each(Hub::readiness)
    }

    /// Waits until this node is ready in every hub that it runs.
    ///
    /// # Errors
    /// When it leaves one of them, or was shut down, before that.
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

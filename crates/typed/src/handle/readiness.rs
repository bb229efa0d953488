//! Readiness: whether a node can accept requests, and whether a rolling restart can continue with the next node.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::status::NotReady;

use crate::handle::NodeHandle;
use crate::instance::current::CurrentInstance;
use crate::runtime::wait::unless;
use crate::shared::Hub;
use crate::shared::error::Closed;

const MAX_WAIT_FOR_STARTS: Duration = Duration::from_secs(3);

/// How long [`Hub::ready`] waits for a change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadyWait {
    Over,
    Until(Time),
    Unlimited,
}

impl Hub {
    /// Whether this node has joined the hub, has its registry, and is known to the other members. It can then accept
    /// requests, and another node can be restarted. A ready node stays ready until it loses its quorum or leaves. A
    /// new node must first serve a child of each kind that moves to it, and in its first minute it becomes unready if
    /// such children [fail](NotReady::UndecodableStates).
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

    /// Waits until this node is [ready](Hub::readiness). For the children that move here to start, the wait lasts at most
    /// three seconds, because those starts may need the caller to go on. A child's callback does not wait for moves at
    /// all. So [`Hub::readiness`] may still fail afterwards, and a probe must use that method.
    ///
    /// # Errors
    /// When the node leaves or is shut down before it is ready.
    pub async fn ready(&self) -> Result<(), Closed> {
        loop {
            let now = self.readiness();
            if now == Err(NotReady::Leaving) {
                return Err(Closed);
            }

            let changed = self.readiness_when(|new| new != now);
            match self.wait_for_readiness(now) {
                ReadyWait::Over => return Ok(()),
                ReadyWait::Until(until) => _ = unless(self.runtime().sleep_until(until), changed).await,
                ReadyWait::Unlimited => _ = changed.await,
            }
        }
    }

    fn wait_for_readiness(&self, readiness: Result<(), NotReady>) -> ReadyWait {
        use NotReady::{CannotServe, CannotStart, TryingStates, UndecodableStates};

        match readiness {
            Ok(()) => ReadyWait::Over,
            // The callback may be the very one that the proof waits for.
            Err(TryingStates | CannotStart | CannotServe | UndecodableStates) if CurrentInstance::get().is_some() => {
                ReadyWait::Over
            }
            Err(TryingStates | CannotStart) => {
                let now = self.runtime().now();
                let until = *self.shared().awaits_starts_until.get_or_init(|| now + MAX_WAIT_FOR_STARTS);
                if now < until { ReadyWait::Until(until) } else { ReadyWait::Over }
            }
            Err(_) => ReadyWait::Unlimited,
        }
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

    /// Waits until this node is ready in every hub that it runs, as [`Hub::ready`] does for one.
    ///
    /// # Errors
    /// When the node leaves one of its hubs, or is shut down, before it is ready.
    pub async fn ready(&self) -> Result<(), Closed> {
        // A hub may cease to be ready while this call waits for the next.
        let is_settled = |hub: &Hub| hub.wait_for_readiness(hub.readiness()) == ReadyWait::Over;
        while !(self.is_alive() && self.hubs().iter().all(is_settled)) {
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

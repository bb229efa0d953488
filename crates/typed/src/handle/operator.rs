//! An operator's commands and queries.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, Kind, NodeId, Pid};
use process_hub_core::spec::{Labels, Restart};
use process_hub_core::status::{Lock, Margin, Mismatch};
use process_hub_core::steering::{Change, Explanation, Plan, SharedSettings, Steer, Steered, Steering};

use crate::layer::Layer;
use crate::shared::error::{Closed, ResetError, SteerError};
use crate::shared::{Awaited, Hub, ask};

impl Hub {
    /// Commands and queries for operators: migrate, drain, pause, explain, change settings.
    pub fn operator(&self) -> Operator<'_> {
        Operator { hub: self }
    }
}

/// Controls and explains where the children of a hub run. Returned by [`Hub::operator`].
///
/// The methods that cordon (close to new children), drain, or set a weight or labels apply to this node. Their effect
/// lasts until it is undone. A restart undoes it only if the node has no data directory. The other methods apply to the
/// whole hub and work on any of its nodes.
///
/// Dropping a future after it was polled cancels the wait, never the operation. Each method documents the errors after
/// which nothing has changed.
#[cfg_attr(not(doctest), doc = include_str!("../examples/operator.md"))]
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Operator<'a> {
    hub: &'a Hub,
}

impl Operator<'_> {
    /// The [default restart rule](crate::Child::RESTART) of a kind, if this node has registered the kind.
    #[must_use]
    pub fn default_restart(self, kind: &Kind) -> Option<Restart> {
        self.hub.0.kinds.get(kind).map(|kind| kind.restart())
    }

    /// Moves a child to a node, waits up to `timeout` until a copy runs there, and returns that copy. The child is
    /// pinned to that node until [`Operator::unpin`] or its stop. While the node drains or is down, the hub's
    /// distribution strategy places the child, which then returns, also after the node's restart.
    ///
    /// # Errors
    /// [`NotFound`](process_hub_core::steering::SteerError::NotFound),
    /// [`NotAMember`](process_hub_core::steering::SteerError::NotAMember),
    /// [`SameNode`](process_hub_core::steering::SteerError::SameNode), `Joining`, `Leaving`, `Locked`, `Overloaded`:
    /// nothing changed. `Unanswered`: the child stays where it is. `Timeout`: the move continues. `Superseded`: another
    /// decision about the child won meanwhile. `NotAMember` also ends a move whose target drains, leaves or is lost
    /// meanwhile; the distribution strategy then places the child. `Unreadable`: the target cannot take the child, which
    /// stays where it is.
    pub async fn migrate(self, id: &ChildId, to: &NodeId, timeout: Duration) -> Result<Pid, SteerError> {
        let moved = self.steer(Steer::Migrate { id: id.clone(), to: to.clone(), timeout });
        let awaited = Awaited::Move(self.hub.id().clone(), id.clone());
        match awaited.guard(self.hub.commands(), moved).await?? {
            Steered::Migrated(pid) => Ok(pid),
            _ => Err(Closed.into()),
        }
    }

    /// Removes a child's pin, so that the hub's distribution strategy places the child again. Waits up to `timeout` for
    /// all members to answer, but not for the child's move. A child without a pin stays as it is.
    ///
    /// # Errors
    /// [`PinNeeded`](process_hub_core::steering::SteerError::PinNeeded) in a hub that is guided or has a load balancer,
    /// `NotFound`, `Joining`, `Leaving`, `Locked`, `Overloaded`, `Unanswered`: nothing changed. `Superseded`: another
    /// decision about the child won meanwhile.
    pub async fn unpin(self, id: &ChildId, timeout: Duration) -> Result<(), SteerError> {
        self.steer(Steer::Unpin { id: id.clone(), timeout }).await.map(drop)
    }

    /// Drops a child's state that waits on this node because no instance can begin to serve with it. The child then
    /// starts from its arguments, and the node counts the state as lost. The finding `state_waits` names such a child.
    ///
    /// # Errors
    /// [`NoWaitingState`](process_hub_core::steering::SteerError::NoWaitingState): nothing changed.
    pub async fn drop_state(self, id: &ChildId) -> Result<(), SteerError> {
        self.steer(Steer::DropState { id: id.clone() }).await.map(drop)
    }

    /// Like [`Operator::drop_state`], for each state of a kind that waits on this node. Returns how many it has dropped.
    ///
    /// # Errors
    /// When the node has left the hub or was shut down: nothing changed.
    pub async fn drop_states(self, kind: &Kind) -> Result<u64, SteerError> {
        match self.steer(Steer::DropStates { kind: kind.clone() }).await? {
            Steered::Dropped(count) => Ok(count),
            _ => Err(Closed.into()),
        }
    }

    /// Cordons this node: the hub places no new children on it, but it keeps the children it has. Repeating the command
    /// has no effect.
    ///
    /// If the node has a data directory, then cordons, drains, weights, labels and pauses last across restarts, and the
    /// methods that set them return once the change is saved.
    ///
    /// # Errors
    /// When the node is leaving or was shut down: nothing changed. `NotSaved`: the command is in effect, but could not
    /// be saved to disk.
    pub async fn cordon(self) -> Result<(), SteerError> {
        self.steer(Steer::Cordon).await.map(drop)
    }

    /// Undoes a cordon. Children placed elsewhere meanwhile stay there; new ones may be placed here again.
    ///
    /// # Errors
    /// As [`Operator::cordon`].
    pub async fn uncordon(self) -> Result<(), SteerError> {
        self.steer(Steer::Uncordon).await.map(drop)
    }

    /// Moves all children of this node to other nodes, and waits up to `deadline` until none runs here. Returns how
    /// many still run here; those keep moving. The node stays a member and serves requests, but gets no children until
    /// [`Operator::undrain`].
    ///
    /// The running activities of durable children are awaited and counted too. A drain never interrupts one.
    ///
    /// # Errors
    /// `NoTargetNodes`, `Draining`, `Leaving`, `Locked`: nothing changed.
    pub async fn drain(self, deadline: Duration) -> Result<u64, SteerError> {
        let until = self.hub.runtime().now() + deadline;
        let drained = self.steer(Steer::Drain { deadline });
        let awaited = Awaited::Hub(self.hub.id().clone());
        let Steered::Drained(mut left) = awaited.guard(self.hub.commands(), drained).await?? else {
            return Err(Closed.into());
        };
        for extension in &self.hub.shared().extensions {
            left += extension.clone().after_drain(Layer::of(self.hub), until).await;
        }

        Ok(left)
    }

    /// Undoes a drain: this node gets children again, and a pending [`Operator::drain`] returns.
    ///
    /// # Errors
    /// As [`Operator::cordon`].
    pub async fn undrain(self) -> Result<(), SteerError> {
        self.steer(Steer::Undrain).await.map(drop)
    }

    /// Sets this node's share of the children under consistent hashing: 1 is normal, 0 is none,
    /// [`MAX_WEIGHT`](process_hub_core::hashing::MAX_WEIGHT) the most. Children move accordingly.
    ///
    /// # Errors
    /// `TooHeavy`, `Leaving`: nothing changed.
    pub async fn set_weight(self, weight: u32) -> Result<(), SteerError> {
        self.steer(Steer::Weight(weight)).await.map(drop)
    }

    /// Replaces this node's labels. Children that require a removed label move, or wait for a node that has it.
    ///
    /// # Errors
    /// `BadLabels`, `Leaving`: nothing changed.
    pub async fn set_labels(self, labels: Labels) -> Result<(), SteerError> {
        self.steer(Steer::Labels(labels)).await.map(drop)
    }

    /// Suspends rebalancing in the whole hub until [`Operator::resume`]. New children and those of lost nodes still
    /// start, and nodes that drain or leave are still emptied. Returns once this node has paused; the others follow
    /// shortly.
    ///
    /// # Errors
    /// As [`Operator::cordon`].
    pub async fn pause(self) -> Result<(), SteerError> {
        self.steer(Steer::Pause).await.map(drop)
    }

    /// Undoes a pause: rebalancing continues, and children move to the nodes that the hub assigns them to.
    ///
    /// # Errors
    /// As [`Operator::cordon`].
    pub async fn resume(self) -> Result<(), SteerError> {
        self.steer(Steer::Resume).await.map(drop)
    }

    /// Removes a node that is down and will not return, so that the hub drops the history it kept for that node. Each
    /// remaining node stops listing and dialling the removed node once none of its hubs knows the name. If the removed
    /// node returns without having restarted, it is ignored until it restarts.
    ///
    /// # Errors
    /// `StillHere`, `UnknownName`, `Leaving`: nothing changed.
    pub async fn forget_node(self, node: &NodeId) -> Result<(), SteerError> {
        self.steer(Steer::Forget { node: node.clone() }).await.map(drop)
    }

    /// Whether rebalancing is paused, and each member's weight, labels, cordon and drain, as this node knows them.
    /// Never waits.
    #[must_use]
    pub fn steering(self) -> Arc<Steering> {
        self.hub.shared().view.steering()
    }

    /// The effective values of the [settings that members must agree on](crate::HubConfig::shared_fields), and the
    /// values that members propose but that are not yet in effect. [`Hub::config`] has the values that this node
    /// proposes. The result comes from a copy that is at most a second old.
    #[must_use]
    pub fn settings(self) -> Arc<SharedSettings> {
        self.hub.shared().view.settings()
    }

    /// Changes a shared setting on all members, such as `migration` to `hot:handover`. Returns once this node has
    /// changed; the others follow within a round trip. Only children that must move are restarted.
    ///
    /// This command overrides the values that the members are now configured with, also when they restart. The override
    /// ends with [`Operator::unset_setting`], or when all members are configured with one new value. Without data
    /// directories it is lost when all nodes are down at once.
    ///
    /// # Errors
    /// `BadSetting`, `Hindered`, `Joining`, `Leaving`: nothing changed. `NotSaved`: the setting has changed, but could
    /// not be saved to disk.
    pub async fn change_setting(self, name: &str, value: &str) -> Result<(), SteerError> {
        self.steer(Steer::Set { name: name.into(), value: value.into() })
            .await
            .map(drop)
    }

    /// Removes the override of [`Operator::change_setting`], if there is one. The configured value takes effect once
    /// all members are configured with the same value.
    ///
    /// # Errors
    /// As [`Operator::change_setting`].
    pub async fn unset_setting(self, name: &str) -> Result<(), SteerError> {
        self.steer(Steer::Unset { name: name.into() }).await.map(drop)
    }

    /// The members that cannot agree with this node on the hub's settings, with the differences. This happens when one
    /// of the two nodes lacks the other's custom strategy. Neither node then takes
    /// over the other's children. Each mismatch is logged as an error and reported by a hook when it is detected. Never
    /// waits.
    #[must_use]
    pub fn mismatches(self) -> Arc<[Mismatch]> {
        self.hub.shared().view.mismatches()
    }

    /// The nodes on which the hub's quorum depends, and how many more may fail. `None` under `divergence` or a custom
    /// partition strategy. Never waits.
    #[must_use]
    pub fn margin(self) -> Option<Margin> {
        self.hub.shared().view.quorum_margin()
    }

    /// Why the hub is locked (has no quorum) on this node, and how to unlock it. `None` if it is not locked. Never
    /// waits.
    #[must_use]
    pub fn lock_cause(self) -> Option<Lock> {
        self.hub.shared().view.lock_cause()
    }

    /// The highest protocol version that each current member of the hub speaks. The hub uses the lowest of these
    /// versions.
    #[must_use]
    pub fn protocols(self) -> Arc<std::collections::BTreeMap<NodeId, u16>> {
        self.hub.shared().view.protocols()
    }

    pub(crate) async fn steer(self, act: Steer) -> Result<Steered, SteerError> {
        match ask(self.hub.commands(), Request::Steer { hub: self.hub.id().clone(), act }).await? {
            Reply::Steered(done) => Ok(done?),
            _ => Err(Closed.into()),
        }
    }

    /// Why a child is where it is, as this node sees it. Changes nothing.
    ///
    /// # Errors
    /// `NotFound` when the child is neither registered in the hub nor running.
    pub async fn explain(self, id: &ChildId) -> Result<Explanation, SteerError> {
        match ask(self.hub.commands(), Request::Explain { hub: self.hub.id().clone(), id: id.clone() }).await? {
            Reply::Explained(why) => Ok(why?),
            _ => Err(Closed.into()),
        }
    }

    /// The moves that a change of the members would cause, as this node sees it. Changes nothing.
    ///
    /// # Errors
    /// `NotAMember` when the change concerns a node that is not a member of the hub, or is the join of a node that is
    /// already a member.
    pub async fn plan(self, change: Change) -> Result<Plan, SteerError> {
        match ask(self.hub.commands(), Request::Plan { hub: self.hub.id().clone(), change }).await? {
            Reply::Planned(plan) => Ok(plan?),
            _ => Err(Closed.into()),
        }
    }

    /// Sets the cluster size from which the quorum is computed, on all current members of the hub. Use it when the
    /// cluster has shrunk permanently, or all members have lost their state. If a separated part of the cluster still
    /// serves, both parts will serve.
    ///
    /// # Errors
    /// When the hub's quorum is not based on a known cluster size, or `size` is invalid: nothing changed.
    pub async fn reset_cluster_size(self, size: u32) -> Result<(), ResetError> {
        match ask(self.hub.commands(), Request::ResetClusterSize { hub: self.hub.id().clone(), size }).await? {
            Reply::Reset(done) => Ok(done?),
            _ => Err(Closed.into()),
        }
    }
}

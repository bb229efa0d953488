//! The events that a hub reports, named as in ProcessHub for Elixir.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use smol_str::SmolStr;

use crate::id::{ChildId, Member, NodeId, Pid, Token};
use crate::request::ChildFailure;
use crate::spec::{ChildSpec, Metadata, Role};

/// Whether a member joined or left a hub's view (the set of members that the hub currently works with).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopologyChange {
    /// A member joined.
    NodeUp,
    /// A member left or was lost.
    NodeDown,
}

/// The outcome of one child's start on this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StartedChild {
    /// The child.
    pub id: ChildId,
    /// The child's spec, with its current metadata; `None` if the child has been stopped since.
    pub spec: Option<Arc<ChildSpec>>,
    /// The child's instance, or the reason why it did not start.
    pub outcome: Result<Pid, SmolStr>,
}

/// An event of a hub. A node reports each event once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum HookEvent {
    /// A member is about to own children, because that member joins or is undrained.
    PreNodeJoin {
        /// The member.
        node: Member,
    },
    /// A member has begun to own children, because that member has joined or was undrained. The resulting moves of
    /// children have been planned.
    PostNodeJoin {
        /// The member.
        node: Member,
    },
    /// A member is about to stop owning children, because that member leaves, is lost or drains.
    PreNodeLeave {
        /// The member.
        node: Member,
    },
    /// A member has stopped owning children, because that member leaves, is lost or drains. The resulting moves of
    /// children have been planned.
    PostNodeLeave {
        /// The member.
        node: Member,
    },
    /// Children are about to be moved because nodes have joined or left the hub.
    PreRedistribution {
        /// Whether the nodes joined or left.
        event: TopologyChange,
        /// The nodes that joined or left.
        nodes: Vec<NodeId>,
    },
    /// After nodes have joined or left the hub, all resulting moves of children from or to this node have begun.
    PostRedistribution {
        /// Whether the nodes joined or left.
        event: TopologyChange,
        /// The nodes that joined or left.
        nodes: Vec<NodeId>,
    },
    /// A batch of children is about to be started on this node.
    PreChildrenStart {
        /// The children.
        children: Vec<ChildId>,
    },
    /// Children have finished starting on this node, successfully or not. Each child is reported as soon as it
    /// finishes, without waiting for the rest of its batch.
    PostChildrenStart {
        /// The outcomes.
        children: Vec<StartedChild>,
    },
    /// An instance was added to the registry, or its entry changed.
    ChildRegistered {
        /// The child.
        id: ChildId,
        /// The instance.
        pid: Pid,
    },
    /// An instance was removed from the registry.
    ChildUnregistered {
        /// The child.
        id: ChildId,
        /// The instance that ran.
        pid: Pid,
    },
    /// A child was restarted on its node. Every node reports this.
    ChildPidUpdated {
        /// The child.
        id: ChildId,
        /// The new instance.
        pid: Pid,
    },
    /// This node's copies of these children are about to be ended, because they belong to another node now.
    PreChildrenRedistribution {
        /// Whether a member joined or left; `None` if the move has another cause.
        event: Option<TopologyChange>,
        /// The new owner.
        node: NodeId,
        /// The children.
        children: Vec<ChildId>,
    },
    /// These children were assigned to another node before they had finished starting on this node.
    ChildrenForwarded {
        /// The new owner.
        node: NodeId,
        /// The children.
        children: Vec<ChildId>,
    },
    /// This node has stopped its copies of these children, so that their new owners can start them.
    MigrationCompleted {
        /// The target node.
        node: NodeId,
        /// The children.
        children: Vec<ChildId>,
    },
    /// This node's copy of a child lost a conflict with another copy and is stopped.
    ChildSuperseded {
        /// The child.
        id: ChildId,
        /// The losing instance.
        pid: Pid,
        /// The fencing token of the winning copy, if one runs.
        winner: Option<Token>,
    },
    /// A child failed to start on this node. If a start request is still waiting for the child, that request receives
    /// the failure. Otherwise the child stays declared (the hub still wants it to run) and the start is retried.
    ChildStartFailed {
        /// The child.
        id: ChildId,
        /// The reason.
        reason: ChildFailure,
    },
    /// A child has used up `max_restarts` within `restart_window`. Its next restart waits until the window allows one.
    RestartIntensityReached {
        /// The child.
        id: ChildId,
    },
    /// The state of these children, which ran on this node, has been taken over by their new copies. A state that a
    /// leave deposits has no such event: the account of the leave names its keeper.
    HandoverDelivered {
        /// The node on which the children run now.
        node: NodeId,
        /// The children.
        children: Vec<ChildId>,
    },
    /// A child's move away from this node is delayed.
    MigrationDeferred {
        /// The child.
        id: ChildId,
        /// The target node.
        node: NodeId,
        /// The reason for the delay.
        reason: SmolStr,
    },
    /// Reports one of two failures. Either a move was aborted, so the child stays where it was and the move is retried.
    /// Or this node has dropped the state of a stopped copy without handing it over;
    /// [`Hub::lost_states`](crate::Hub::lost_states) counts these losses.
    MigrationFailed {
        /// The child.
        id: ChildId,
        /// The target, or this node if no other node was left to take the state.
        node: NodeId,
        /// The reason.
        reason: SmolStr,
    },
    /// A copy of a child has changed its role, from active to passive or the reverse.
    ChildRoleChanged {
        /// The child.
        id: ChildId,
        /// The copy.
        pid: Pid,
        /// The new role.
        role: Role,
    },
    /// The load balancer has recomputed the members' load scores.
    ScoreboardUpdated {
        /// The node that computed the scores.
        node: NodeId,
        /// Each member's load score, from 0 (idle) to 1,000 (fully loaded).
        scoreboard: Vec<(NodeId, u32)>,
    },
    /// This node is leaving the hub, or is shutting down.
    CoordinatorShutdown {
        /// The reason.
        reason: SmolStr,
    },
    /// A member runs this hub with an incompatible configuration, so this node does not admit it to the hub.
    ConfigMismatch {
        /// The member.
        node: Member,
        /// The fields that differ, as (name, this node's value, the member's value).
        fields: Vec<(SmolStr, SmolStr, SmolStr)>,
    },
    /// This node's side of the cluster has lost its quorum. The running children are ended, and requests to start or
    /// stop children are rejected.
    QuorumLost {
        /// The number of members that this node currently sees in the hub.
        members: u32,
        /// The number of members needed for a quorum, if the partition strategy has a fixed number.
        needed: Option<u32>,
    },
    /// This node's part of the cluster has a quorum, and the node starts its children.
    QuorumRegained {
        /// The number of members that this node currently sees in the hub.
        members: u32,
    },
    /// A member was rejected because, with one more node in the hub, both sides of a partition could have a quorum.
    JoinerRefused {
        /// The rejected member.
        node: Member,
        /// How many node names the hub has already admitted.
        names: u32,
    },
    /// While this node was unreachable, an operator removed it from the hub with `forget`. If most members have
    /// forgotten this node, it stays out until it is restarted. Otherwise it rejoins as a new incarnation.
    NameForgotten {
        /// The member that reported having forgotten this node.
        by: NodeId,
    },
    /// New shared settings have taken effect on this node. A joining node also reports the settings that it adopts.
    SettingsChanged {
        /// The changed fields, as (name, old value, new value).
        fields: Vec<(SmolStr, SmolStr, SmolStr)>,
    },
    /// The metadata of a declared child has changed. Every node reports this. A node that catches up may report
    /// several changes as one.
    #[non_exhaustive]
    ChildMetadataChanged {
        /// The child.
        id: ChildId,
        /// The whole metadata after the change.
        metadata: Metadata,
    },
}

/// The kinds of [`HookEvent`], plus [`HookKind::ChildDataAlter`] and [`HookKind::Custom`], which have no such event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum HookKind {
    /// A member is about to be added to the hub.
    PreNodeJoin,
    /// A member has been added to the hub.
    PostNodeJoin,
    /// A member is about to be removed from the hub.
    PreNodeLeave,
    /// A member has been removed from the hub.
    PostNodeLeave,
    /// Children are about to be moved because nodes have joined or left the hub.
    PreRedistribution,
    /// After nodes have joined or left the hub, the resulting moves from or to this node have begun.
    PostRedistribution,
    /// Children are about to move away from this node.
    PreChildrenRedistribution,
    /// Children are about to be started on this node.
    PreChildrenStart,
    /// Handlers may alter the spec of a new instance. This is not an event: see [`crate::driver::Effect::Alter`].
    ChildDataAlter,
    /// Children have finished starting on this node, successfully or not.
    PostChildrenStart,
    /// An instance was added to the registry, or its entry changed.
    ChildRegistered,
    /// An instance was removed from the registry.
    ChildUnregistered,
    /// A restarted child has a new instance.
    ChildPidUpdated,
    /// Children that were due to start on this node got another owner before they were up.
    ChildrenForwarded,
    /// This node stopped children so that their new owners can start them.
    MigrationCompleted,
    /// A child's move to another node is delayed.
    MigrationDeferred,
    /// A child's move was aborted.
    MigrationFailed,
    /// New copies have taken over the state of children that ran on this node.
    HandoverDelivered,
    /// A copy of a child has changed its role, from active to passive or the reverse.
    ChildRoleChanged,
    /// This node's copy of a child lost a conflict with another copy.
    ChildSuperseded,
    /// A child could not be started here.
    ChildStartFailed,
    /// A child has failed so often that its next restart is delayed.
    RestartIntensityReached,
    /// The load balancer has recomputed the members' load scores.
    ScoreboardUpdated,
    /// The hub has lost its quorum.
    QuorumLost,
    /// The hub has its quorum again.
    QuorumRegained,
    /// A joining member was rejected, because with it both sides of a partition could have a quorum.
    JoinerRefused,
    /// While this node was unreachable, an operator removed it from the hub with `forget`.
    NameForgotten,
    /// A member runs this hub with another configuration.
    ConfigMismatch,
    /// This node is leaving the hub.
    CoordinatorShutdown,
    /// New shared settings have taken effect.
    SettingsChanged,
    /// The user has dispatched an event of a custom type. The core never reports one.
    Custom,
    /// The metadata of a declared child has changed.
    ChildMetadataChanged,
}

impl HookKind {
    /// Every hook kind, in declaration order.
    pub const ALL: &[HookKind] = &[
        HookKind::PreNodeJoin,
        HookKind::PostNodeJoin,
        HookKind::PreNodeLeave,
        HookKind::PostNodeLeave,
        HookKind::PreRedistribution,
        HookKind::PostRedistribution,
        HookKind::PreChildrenRedistribution,
        HookKind::PreChildrenStart,
        HookKind::ChildDataAlter,
        HookKind::PostChildrenStart,
        HookKind::ChildRegistered,
        HookKind::ChildUnregistered,
        HookKind::ChildPidUpdated,
        HookKind::ChildrenForwarded,
        HookKind::MigrationCompleted,
        HookKind::MigrationDeferred,
        HookKind::MigrationFailed,
        HookKind::HandoverDelivered,
        HookKind::ChildRoleChanged,
        HookKind::ChildSuperseded,
        HookKind::ChildStartFailed,
        HookKind::RestartIntensityReached,
        HookKind::ScoreboardUpdated,
        HookKind::QuorumLost,
        HookKind::QuorumRegained,
        HookKind::JoinerRefused,
        HookKind::NameForgotten,
        HookKind::ConfigMismatch,
        HookKind::CoordinatorShutdown,
        HookKind::SettingsChanged,
        HookKind::Custom,
        HookKind::ChildMetadataChanged,
    ];

    /// The hook's name, as in ProcessHub for Elixir.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            HookKind::PreNodeJoin => "pre_node_join",
            HookKind::PostNodeJoin => "post_node_join",
            HookKind::PreNodeLeave => "pre_node_leave",
            HookKind::PostNodeLeave => "post_node_leave",
            HookKind::PreRedistribution => "pre_redistribution",
            HookKind::PostRedistribution => "post_redistribution",
            HookKind::PreChildrenRedistribution => "pre_children_redistribution",
            HookKind::PreChildrenStart => "pre_children_start",
            HookKind::ChildDataAlter => "child_data_alter",
            HookKind::PostChildrenStart => "post_children_start",
            HookKind::ChildRegistered => "child_registered",
            HookKind::ChildUnregistered => "child_unregistered",
            HookKind::ChildPidUpdated => "child_pid_updated",
            HookKind::ChildrenForwarded => "children_forwarded",
            HookKind::MigrationCompleted => "migration_completed",
            HookKind::MigrationDeferred => "migration_deferred",
            HookKind::MigrationFailed => "migration_failed",
            HookKind::HandoverDelivered => "handover_delivered",
            HookKind::ChildRoleChanged => "child_role_changed",
            HookKind::ChildSuperseded => "child_superseded",
            HookKind::ChildStartFailed => "child_start_failed",
            HookKind::RestartIntensityReached => "restart_intensity_reached",
            HookKind::ScoreboardUpdated => "scoreboard_updated",
            HookKind::QuorumLost => "quorum_lost",
            HookKind::QuorumRegained => "quorum_regained",
            HookKind::JoinerRefused => "joiner_refused",
            HookKind::NameForgotten => "name_forgotten",
            HookKind::ConfigMismatch => "config_mismatch",
            HookKind::CoordinatorShutdown => "coordinator_shutdown",
            HookKind::SettingsChanged => "settings_changed",
            HookKind::Custom => "custom",
            HookKind::ChildMetadataChanged => "child_metadata_changed",
        }
    }
}

impl fmt::Display for HookKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key())
    }
}

/// The error for a text that is not the name of any hook.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no hook `{0}`: see the documentation of HookKind for the names")]
pub struct UnknownHook(pub SmolStr);

crate::debug_as_sentence!(UnknownHook);

impl FromStr for HookKind {
    type Err = UnknownHook;

    fn from_str(key: &str) -> Result<Self, UnknownHook> {
        HookKind::ALL
            .iter()
            .copied()
            .find(|kind| kind.key() == key)
            .ok_or_else(|| UnknownHook(SmolStr::new(key)))
    }
}

impl HookEvent {
    /// The event's kind.
    #[must_use]
    pub fn kind(&self) -> HookKind {
        match self {
            HookEvent::PreNodeJoin { .. } => HookKind::PreNodeJoin,
            HookEvent::PostNodeJoin { .. } => HookKind::PostNodeJoin,
            HookEvent::PreNodeLeave { .. } => HookKind::PreNodeLeave,
            HookEvent::PostNodeLeave { .. } => HookKind::PostNodeLeave,
            HookEvent::PreRedistribution { .. } => HookKind::PreRedistribution,
            HookEvent::PostRedistribution { .. } => HookKind::PostRedistribution,
            HookEvent::PreChildrenRedistribution { .. } => HookKind::PreChildrenRedistribution,
            HookEvent::PreChildrenStart { .. } => HookKind::PreChildrenStart,
            HookEvent::PostChildrenStart { .. } => HookKind::PostChildrenStart,
            HookEvent::ChildRegistered { .. } => HookKind::ChildRegistered,
            HookEvent::ChildUnregistered { .. } => HookKind::ChildUnregistered,
            HookEvent::ChildPidUpdated { .. } => HookKind::ChildPidUpdated,
            HookEvent::ChildrenForwarded { .. } => HookKind::ChildrenForwarded,
            HookEvent::MigrationCompleted { .. } => HookKind::MigrationCompleted,
            HookEvent::MigrationDeferred { .. } => HookKind::MigrationDeferred,
            HookEvent::MigrationFailed { .. } => HookKind::MigrationFailed,
            HookEvent::HandoverDelivered { .. } => HookKind::HandoverDelivered,
            HookEvent::ChildRoleChanged { .. } => HookKind::ChildRoleChanged,
            HookEvent::ChildSuperseded { .. } => HookKind::ChildSuperseded,
            HookEvent::ChildStartFailed { .. } => HookKind::ChildStartFailed,
            HookEvent::RestartIntensityReached { .. } => HookKind::RestartIntensityReached,
            HookEvent::ScoreboardUpdated { .. } => HookKind::ScoreboardUpdated,
            HookEvent::QuorumLost { .. } => HookKind::QuorumLost,
            HookEvent::QuorumRegained { .. } => HookKind::QuorumRegained,
            HookEvent::JoinerRefused { .. } => HookKind::JoinerRefused,
            HookEvent::NameForgotten { .. } => HookKind::NameForgotten,
            HookEvent::ConfigMismatch { .. } => HookKind::ConfigMismatch,
            HookEvent::CoordinatorShutdown { .. } => HookKind::CoordinatorShutdown,
            HookEvent::SettingsChanged { .. } => HookKind::SettingsChanged,
            HookEvent::ChildMetadataChanged { .. } => HookKind::ChildMetadataChanged,
        }
    }

    /// The name of the event's hook, as in ProcessHub for Elixir.
    #[must_use]
    pub fn key(&self) -> &'static str {
        self.kind().key()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_hook_kind_parses_from_its_key() {
        for (at, kind) in HookKind::ALL.iter().enumerate() {
            assert_eq!(*kind as usize, at);
            assert_eq!(kind.key().parse::<HookKind>().as_ref(), Ok(kind));
        }
        assert_eq!("pre_lunch".parse::<HookKind>(), Err(UnknownHook("pre_lunch".into())));
    }
}

//! Operator commands and queries about which nodes children run on.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::api::status::Difference;
use crate::config::node::MAX_WEIGHT;
use crate::config::{ConfigError, limits};
use crate::id::{ChildId, HubId, Kind, NodeId, Pid};
use crate::spec::{Labels, Role};

/// An operator's command to a hub, mostly about which nodes its children run on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Steer {
    /// Move a child to a node, and pin it there: it runs on that node whenever the node is available, until
    /// [`Steer::Unpin`]. Answered by [`Steered::Migrated`] once a copy runs there.
    Migrate {
        /// The child.
        id: ChildId,
        /// The target node.
        to: NodeId,
        /// How long to wait. The move continues after a timeout.
        timeout: Duration,
    },
    /// Place no new children on this node. Its current children stay.
    Cordon,
    /// Undoes a cordon. Children placed elsewhere meanwhile stay there.
    Uncordon,
    /// Move all children away and place none here until [`Steer::Undrain`]. The node stays a member and accepts
    /// requests. Answered by [`Steered::Drained`].
    Drain {
        /// How long to wait until the node is empty. Moves continue after the deadline.
        deadline: Duration,
    },
    /// Undoes a drain: this node owns children again.
    Undrain,
    /// Set this node's relative share under consistent hashing, from 0 (no children) to [`crate::hashing::MAX_WEIGHT`].
    /// Children move accordingly. Other distributions never choose a node of weight 0, but a mapping may name one.
    Weight(u32),
    /// Replace this node's labels. Children that require a removed label move, or wait for a node that has it.
    Labels(Labels),
    /// Suspend rebalancing in the whole hub. New and lost children still start, and nodes that drain or leave are still
    /// emptied.
    Pause,
    /// Resume rebalancing.
    Resume,
    /// Remove a node that is gone for good, so that the hub can compact the history kept for it. A remaining node stops
    /// listing and dialling the removed node once all of its hubs have forgotten it. If the removed node returns
    /// without having restarted, members ignore it until it is restarted. Under a quorum, the removed node stops
    /// counting towards the quorum's size as soon as all members have confirmed the current membership.
    Forget {
        /// The name of the node to forget.
        node: NodeId,
    },
    /// Change one of the [shared settings](crate::config::HubConfig::shared_fields) on all members. The new value
    /// overrides the values that the members are now configured with, even after they restart. Answered once this node
    /// has applied and saved the change; [`SharedSettings::behind`] lists the members that have not applied it.
    Set {
        /// The setting.
        name: SmolStr,
        /// Its value, as for [`HubConfig::set`](crate::config::HubConfig::set).
        value: SmolStr,
    },
    /// Withdraw a [`Steer::Set`]. The setting returns to its configured value once all members are configured with the
    /// same value.
    Unset {
        /// The setting.
        name: SmolStr,
    },
    /// Add or remove labels that describe a current capability of this node, such as its connection to a database. They
    /// are not saved, and [`Steer::Labels`] does not change them.
    Offer {
        /// The labels.
        labels: Labels,
        /// True to add the labels to this node, false to remove them.
        on: bool,
    },
    /// Remove a child's pin, if it has one, so that the distribution places the child again. Answered by
    /// [`Steered::Done`] once the pin is removed. The child then moves as in any rebalancing.
    Unpin {
        /// The child.
        id: ChildId,
        /// How long to wait for all members to answer.
        timeout: Duration,
    },
    /// Drop a child's state that waits on this node because no instance can begin to serve with it. The child then
    /// starts from its arguments. Answered by [`Steered::Done`].
    DropState {
        /// The child.
        id: ChildId,
    },
    /// Like [`Steer::DropState`], for each state of a kind that waits on this node. Answered by [`Steered::Dropped`].
    DropStates {
        /// The kind.
        kind: Kind,
    },
}

/// The outcome of a [`Steer`] that was not refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Steered {
    /// The command has taken effect.
    Done,
    /// The child runs on the target node, as this instance.
    Migrated(Pid),
    /// How many children still ran here at the deadline; 0 if the drain finished.
    Drained(u64),
    /// How many waiting states were dropped.
    Dropped(u64),
}

/// The reason why an operator's `Steer` command was rejected or did not finish.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum SteerError {
    /// The hub is not open on this node. Nothing changed.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
    /// No such child exists in the hub. Nothing changed.
    #[error("no child `{0}` is declared: start it first")]
    NotFound(ChildId),
    /// The target node is not a current member of the hub, is draining or leaving, or lacks a required label. Nothing
    /// changed.
    #[error(
        "node `{0}` is not a member that can own the child: name one that is up, does not drain or leave, and has the \
         required labels"
    )]
    NotAMember(NodeId),
    /// The child is already assigned to the target node. Nothing changed.
    #[error("child `{id}` belongs to node `{node}` already: name another one")]
    SameNode {
        /// The child.
        id: ChildId,
        /// The node.
        node: NodeId,
    },
    /// This node is already draining. Nothing changed.
    #[error("this node is already draining: wait for that, or undrain it first")]
    Draining,
    /// This node is still joining the hub. Nothing changed.
    #[error("this node is still joining hub `{0}`: try again once it is ready")]
    Joining(HubId),
    /// This node is leaving. Nothing changed.
    #[error("this node is leaving the cluster: ask another one")]
    Leaving,
    /// There is no other node that could take the children. Nothing changed.
    #[error("no other node can take this one's children: start or undrain one first")]
    NoTargetNodes,
    /// The hub has no quorum. Nothing changed.
    #[error("hub `{0}` is locked: it has no quorum; try again when enough nodes are up")]
    Locked(HubId),
    /// The move did not finish in time, and continues.
    #[error("child `{0}` does not run there yet: it is still moving; look it up later")]
    Timeout(ChildId),
    /// Not all members have agreed to the move in time: the child stays where it is. Nothing changed.
    #[error("child `{0}` stays where it is: not every member answered in time; try again, or wait until all do")]
    Unanswered(ChildId),
    /// The weight exceeds `MAX_WEIGHT`. Nothing changed.
    #[error("a weight of {0} is out of range: name one from 0 to {MAX_WEIGHT}")]
    TooHeavy(u32),
    /// There are too many labels, or a label is too long. Nothing changed.
    #[error("too many labels, or too long ones: give at most {} of 1 to {} bytes", limits::LABELS, limits::LABEL)]
    BadLabels,
    /// Another request moved or stopped the child meanwhile.
    #[error("child `{0}` was moved or stopped by another request: look it up before you try again")]
    Superseded(ChildId),
    /// The node to be forgotten is still a member and is up. Nothing changed.
    #[error("node `{0}` is up: stop it, and forget it when it is down")]
    StillHere(NodeId),
    /// No node of this name ever joined the hub, or it is forgotten already. Nothing changed.
    #[error("node `{0}` is not known, or forgotten already: name a former member of the hub")]
    UnknownName(NodeId),
    /// Too many requests are open on this node. Nothing changed.
    #[error("{0} requests are open on this node already: wait for some to be answered")]
    Overloaded(usize),
    /// The program on the target node lacks the child's kind, or uses different types for its arguments. Nothing
    /// changed. Or the child has failed to move there: a move that has begun goes on, and that node tries again.
    #[error("node `{node}` cannot run child `{id}` ({reason}): name another node, or give that one a release that can")]
    Unreadable {
        /// The child.
        id: ChildId,
        /// The node.
        node: NodeId,
        /// The reason that the node gave for being unable to run the child.
        reason: SmolStr,
    },
    /// The setting is unknown or not shared, or its value is wrong. Nothing changed.
    #[error(transparent)]
    BadSetting(ConfigError),
    /// The setting cannot take effect now. Nothing changed.
    #[error("the setting cannot take effect: {0}")]
    Hindered(Hindrance),
    /// The command is in effect, but this node's disk has not stored it in time. The node keeps trying.
    #[error(
        "the command is in effect, but this node could not save it, so a restart may undo it: check the node's disk and \
         its log"
    )]
    NotSaved,
    /// The hub is guided or has a load balancer, so a child without a pin would have no node. Nothing changed.
    #[error(
        "child `{0}` keeps its pin, because its hub's distribution places children only by pins: migrate it instead"
    )]
    PinNeeded(ChildId),
    /// The child serves, or its state is on another node. Nothing changed.
    #[error("no state of child `{0}` waits on this node: ask the node whose finding `state_waits` names the child")]
    NoWaitingState(ChildId),
}

crate::debug_as_sentence!(SteerError);

/// The settings that the members of a hub must agree on, as one node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharedSettings {
    /// The names and values that are in effect.
    pub effective: Vec<(SmolStr, SmolStr)>,
    /// The members, this node included, whose configured settings differ from those in effect. Each difference is
    /// (name, effective value, desired value).
    pub waiting: BTreeMap<NodeId, Vec<Difference>>,
    /// If this node is configured with settings that are not in effect yet, the reason why.
    pub hindrance: Option<Hindrance>,
    /// The members that still follow earlier settings, as far as this node knows.
    pub behind: Vec<NodeId>,
    /// The settings whose effective value an operator has set with `Steer::Set`.
    pub ordered: Vec<SmolStr>,
    /// The members, this node included, whose configuration a `Steer::Set` overrides. Each entry is (name, configured
    /// value).
    pub overridden: BTreeMap<NodeId, Vec<(SmolStr, SmolStr)>>,
    /// Whether this node saves the settings. If no member does, the values from `Steer::Set` are lost when all members
    /// are down at once.
    pub is_saved: bool,
}

/// Why settings cannot take effect now.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Hindrance {
    /// These members are configured with different settings.
    #[error("other settings are wished by {}: restart each with the same ones, or change the setting for all", names(.0))]
    OtherWishes(Vec<NodeId>),
    /// These members were lost but may still be running. That blocks the change if they are at least half of all
    /// members.
    #[error("members were lost that may still run ({}): bring them back, or change the setting for all", names(.0))]
    MembersLost(Vec<NodeId>),
    /// The change would switch the hub to guided distribution, which ties children to their nodes for good, while some
    /// nodes are absent or accept no children. The `u32` counts those nodes: the most members that the hub has had
    /// under its current settings, minus the members that can own children now.
    #[error(
        "the hub has had {0} more nodes than take children now: bring them back or undrain them. If they are gone for good, change the setting for all"
    )]
    NodesAway(u32),
    /// The hub has no quorum.
    #[error("the hub is locked: bring enough nodes back first")]
    Locked,
    /// The members would have no quorum under the new partition strategy.
    #[error("{members} members would have no quorum under the new partition strategy: start more nodes first")]
    NoQuorum {
        /// The current number of members.
        members: u32,
        /// The number of members needed for a quorum, if the new partition strategy has a fixed number.
        needed: Option<u32>,
    },
    /// The hub knows more node names than the new partition strategy admits.
    #[error(
        "the hub knows {names} nodes, and the new partition strategy admits {most}: choose a larger quorum, or remove nodes \
         and reset the cluster's size"
    )]
    TooManyNames {
        /// The number of node names that the hub knows.
        names: u32,
        /// The maximum number of names that the strategy admits.
        most: u32,
    },
}

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}

/// The operator's settings that control where a hub's children run, as one node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Steering {
    /// Whether rebalancing is paused.
    pub paused: bool,
    /// The settings of each current member of the hub.
    pub nodes: BTreeMap<NodeId, NodeSteering>,
}

/// The operator's settings that control which children one member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSteering {
    /// Its relative share under consistent hashing.
    pub weight: u32,
    /// Its labels.
    pub labels: Labels,
    /// Whether it takes no new children.
    pub cordoned: bool,
    /// Whether it moves its children away and takes none.
    pub draining: bool,
}

/// An explanation of a child's placement.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Explanation {
    /// The child.
    pub id: ChildId,
    /// The rule that determines the child's owners (the nodes on which it should run).
    pub rule: Rule,
    /// The nodes on which the child should run, with the primary node first.
    pub owners: Vec<NodeId>,
    /// The copies that this node knows of, including those that are starting or stopping.
    pub copies: Vec<Copy>,
    /// Why the child does not run on its owners, most important first. Empty if it does and no member has conflicting
    /// settings.
    pub obstacles: Vec<Obstacle>,
}

/// The rule that determines a child's owners (the nodes on which it should run).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Rule {
    /// Consistent hashing chooses the owners, from the hash of the child's id and the hub's current members.
    Ring {
        /// The hash of the child's id.
        hash: u64,
    },
    /// The caller that started the child named these nodes.
    Mapping(Vec<NodeId>),
    /// The load balancer chose these nodes for the child.
    Balancer(Vec<NodeId>),
    /// The child was assigned to these nodes by an operator, or by a cordon (which keeps a node's current children on
    /// it). If none of the nodes is available, the hub's distribution strategy decides.
    Assigned {
        /// The nodes.
        nodes: Vec<NodeId>,
        /// The assigning node.
        by: NodeId,
    },
    /// The load balancer has yet to choose.
    Unassigned,
    /// Another strategy, such as a custom one, chooses the owners.
    Other,
    /// Like [`Rule::Assigned`], for a child that has failed on other members, or that they cannot run.
    #[non_exhaustive]
    Avoiding {
        /// The nodes.
        nodes: Vec<NodeId>,
        /// The assigning node.
        by: NodeId,
        /// Those other members, each with its last reason.
        avoided: Vec<(NodeId, SmolStr)>,
    },
}

/// One copy of a child.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Copy {
    /// The instance. Its pid also names the node.
    pub pid: Pid,
    /// Its role.
    pub role: Role,
    /// Whether it serves: it is neither starting nor ending.
    pub serves: bool,
}

/// A reason why a child does not run on its owners (the nodes on which it should run).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Obstacle {
    /// This node has lost the hub's quorum, so it cannot know which children run elsewhere.
    Locked,
    /// No eligible node is up and has the required labels.
    NoOwner,
    /// These members have not yet confirmed that they see the same set of members as this node.
    ViewIncomplete(Vec<NodeId>),
    /// Rebalancing is paused in the hub.
    Paused,
    /// A copy still runs on the named node, where it does not belong, and has to end first.
    Occupied(NodeId),
    /// The child failed on this node, and its restart is backing off.
    BackOff,
    /// The local copy has deferred or refused its move, or the move failed. The move will be retried.
    Deferred,
    /// The move is queued behind the limit on concurrent moves from or to this node.
    Queued,
    /// The named node should run the child, but has not started it yet.
    Starting(NodeId),
    /// The child failed on `node` and has not come up since, or `node` has reported that it cannot run the child.
    Failed {
        /// The node.
        node: NodeId,
        /// The reason: the child's own error, if there is one.
        reason: SmolStr,
    },
    /// A member runs the hub with incompatible settings. This node does not admit it to the hub, so that member may run
    /// separate copies of the child.
    OtherSettings {
        /// The member.
        node: NodeId,
        /// The settings that differ.
        fields: Vec<Difference>,
    },
    /// This node delays the child's start to give the named lost node time to return. The core never reports this
    /// obstacle; the driver (the runtime around the core) adds it.
    AwaitsNode(NodeId),
    /// The last attempt to hand the child's state to `node` has failed, and the move will be retried. The node that
    /// gives the state reports this, and so does a node that has refused the state.
    #[non_exhaustive]
    HandoverFailed {
        /// The node that is to get the state.
        node: NodeId,
        /// The reason, with the child's own error if there is one.
        reason: SmolStr,
    },
}

/// A hypothetical change of membership, for which a [`Plan`] lists the moves.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Change {
    /// A node joins, with this weight (its relative share of the children) and these labels.
    Join {
        /// Its name.
        node: NodeId,
        /// The node's weight. The default weight is 1.
        weight: u32,
        /// Its labels.
        labels: Vec<SmolStr>,
    },
    /// A node leaves, drains or is lost.
    Leave(NodeId),
    /// A node's weight (its relative share of the children) changes.
    Weight {
        /// Its name.
        node: NodeId,
        /// Its new weight.
        weight: u32,
    },
}

/// The moves that a change would cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Plan {
    /// The first [`Plan::MOST`] children whose owners would change, in hash order.
    pub moves: Vec<Move>,
    /// The total number of children whose owners would change.
    pub total: u64,
}

impl Plan {
    /// The maximum number of moves that a plan lists.
    pub const MOST: usize = 4_096;
}

/// A child whose owners would change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Move {
    /// The child.
    pub id: ChildId,
    /// Its current owners.
    pub from: Vec<NodeId>,
    /// The child's owners after the change. The list is shorter or empty if the child would have to wait for a suitable
    /// node or for the load balancer's choice.
    pub to: Vec<NodeId>,
}

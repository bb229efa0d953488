//! Reports whether a node is ready to serve in a hub, for use by load balancers and rolling restarts.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::config::HubConfig;
use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Peers, Presence, Topology};
use crate::quorum::Quorum;
use crate::wire::protocol::{Phase, Standing};

/// Why a node is not ready to serve in a hub.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NotReady {
    /// The node is looking for the other nodes of the hub.
    Joining,
    /// The node has found the others, and is fetching the registry.
    Comparing,
    /// Other nodes run the hub with shared settings that this node cannot follow.
    ConfigMismatch,
    /// The hub lacks its quorum or its `startup_nodes`. [`Hub::lock_cause`](crate::Hub::lock_cause) has the reason.
    Locked,
    /// The node is leaving, or has left.
    Leaving,
    /// The node was asked to leave. It keeps serving for now, because the hub would lose its quorum.
    NeededForQuorum,
    /// A handshake with a running process has failed, so a cluster may exist that this node cannot join.
    Rejected,
    /// The first DNS look-up of a join address has not been answered yet.
    LookingUp,
    /// The host name of a join address does not resolve, so the node cannot know whether its cluster exists.
    LookUpFailed,
    /// The hub keeps its durable children in another store than the one that this node was given.
    OtherStore,
    /// The node has crashed repeatedly, and waits before it takes children again.
    BackingOff,
    /// The node cannot join, and its disk has confirmed no write for ten seconds.
    AwaitsDisk,
    /// The hub is locked, and this node does not count towards the quorum: its driver has restored the children, but
    /// has sent no [`Input::Disk`](crate::driver::Input::Disk). The node needs a serving quorum, or all other nodes.
    NoDisk,
    /// The node has joined, and waits until the first child of each kind that moves to it serves. Or the node is
    /// new, and the callbacks of two such children seem to hang.
    TryingStates,
    /// Children that move to this new node cannot take their states: `accept_handover` fails. Either its release is
    /// bad, or something that the children need is away.
    UndecodableStates,
    /// Like [`NotReady::UndecodableStates`], for children whose arguments the node cannot read, or whose start fails.
    CannotStart,
    /// Like [`NotReady::UndecodableStates`], for children whose `begin_serving` fails.
    CannotServe,
}

crate::debug_as_sentence!(NotReady);

impl NotReady {
    /// The reason as one word: its name in snake case, such as `config_mismatch`.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Comparing => "comparing",
            Self::ConfigMismatch => "config_mismatch",
            Self::Locked => "locked",
            Self::Leaving => "leaving",
            Self::NeededForQuorum => "needed_for_quorum",
            Self::Rejected => "rejected",
            Self::LookingUp => "looking_up",
            Self::LookUpFailed => "look_up_failed",
            Self::OtherStore => "other_store",
            Self::BackingOff => "backing_off",
            Self::AwaitsDisk => "awaits_disk",
            Self::NoDisk => "no_disk",
            Self::TryingStates => "trying_states",
            Self::UndecodableStates => "undecodable_states",
            Self::CannotStart => "cannot_start",
            Self::CannotServe => "cannot_serve",
        }
    }

    /// The operator's remedy if the node's search for its cluster is held up; `None` for the other reasons.
    #[must_use]
    pub const fn search_hint(self) -> Option<&'static str> {
        match self {
            Self::Rejected => Some(
                "give it the cookie, certificate authority, cluster name and protocol version of the running nodes; \
                 to found a new cluster on purpose, start it once with `--set first_start=true` (`HubConfig::first_start`)",
            ),
            Self::LookingUp | Self::LookUpFailed => Some(
                "check the names to join and the name servers; a Kubernetes headless service needs \
                 `publishNotReadyAddresses: true`; to found a new cluster on purpose, start the node once with \
                 `--set first_start=true` (`HubConfig::first_start`)",
            ),
            _ => None,
        }
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joining => "the node looks for the others",
            Self::Comparing => "the node is fetching the registry",
            Self::ConfigMismatch => "other nodes run the hub with other settings",
            Self::Locked => "the hub is locked",
            Self::Leaving => "the node leaves",
            Self::NeededForQuorum => "the node waits to leave, because the hub needs it for its quorum",
            Self::Rejected => "the node's handshake with a running node fails",
            Self::LookingUp => "the node is looking up a name to join",
            Self::LookUpFailed => "a name to join does not resolve",
            Self::OtherStore => "the hub keeps its durable children in another store than this node's",
            Self::BackingOff => "the node has crashed repeatedly, and waits before it takes children again",
            Self::AwaitsDisk => "the node waits for its disk to confirm a write",
            Self::TryingStates => "the node waits until the first children that move to it serve",
            Self::CannotStart => "the node cannot start the children that move to it",
            Self::CannotServe => "the children that move to the node cannot begin to serve",
            Self::UndecodableStates => "the node cannot take the states that other nodes hand over",
            Self::NoDisk => {
                "the hub is locked, and the node has no disk for its quorum's state, so it waits for all nodes"
            }
        })
    }
}

impl core::error::Error for NotReady {}

/// Whether the node has ever been ready. The hub's behaviour does not depend on it, so equality and hashing ignore it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WasReady(bool);

impl PartialEq for WasReady {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for WasReady {}

impl core::hash::Hash for WasReady {
    fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
}

/// Whether the nodes that are up are too few for the quorum, so that this node waits for more to be started.
fn lacks_members(peers: &Peers, quorum: &Quorum) -> bool {
    let Some(needed) = quorum.votes_needed() else { return true };
    if quorum.awaits_startup() {
        return true;
    }

    let count = |counts: fn(&Peer) -> bool| peers.values().filter(|peer| counts(peer)).count();
    let serving = count(Peer::takes_part);
    let all = count(Peer::is_accepted) + 1;
    match quorum.standing() {
        Standing::Counted => all < needed as usize,
        // A restarted node must first recover the quorum state that it lost, either from a quorum of members or
        // from all nodes that the cluster may have.
        Standing::Waiting | Standing::Waited => serving < needed as usize && !quorum.is_whole_cluster(all),
    }
}

impl Presence {
    /// See [`Hub::readiness`](crate::Hub::readiness).
    pub(crate) fn readiness(&self, config: &HubConfig, topology: &Topology, quorum: &Quorum) -> Result<(), NotReady> {
        if topology.phase == Phase::Leaving || self.leave_deferred || self.has_withdrawn {
            return Err(NotReady::Leaving);
        }
        if self.wishes_to_leave() && self.needed_for_quorum(config, topology, quorum).is_some() {
            return Err(NotReady::NeededForQuorum);
        }

        // Report a failure to find the cluster in preference to `Locked`, which would prompt the operator to start or
        // restart the next node.
        let joining_obstacle = self
            .founding_obstacle(config, &topology.peers, quorum)
            .filter(|_| topology.phase == Phase::Joining);
        if let Some(obstacle) = joining_obstacle {
            return Err(obstacle);
        }

        if self.back_off.deadline().is_some() {
            return Err(NotReady::BackingOff);
        }
        if quorum.is_locked() && (self.was_ready.0 || lacks_members(&topology.peers, quorum)) {
            return Err(NotReady::Locked);
        }

        if self.was_ready.0 {
            return Ok(());
        }
        if topology.peers.values().any(|peer| peer.has_other_settings()) {
            return Err(NotReady::ConfigMismatch);
        }

        let others_serve = topology.peers.values().any(Peer::has_declared_set);
        Err(if others_serve || topology.phase == Phase::Ready {
            NotReady::Comparing
        } else {
            NotReady::Joining
        })
    }

    /// Records whether this node has become ready.
    pub(crate) fn note_readiness(&mut self, topology: &Topology, quorum: &Quorum) {
        let serves = topology.phase == Phase::Ready && topology.view.is_complete() && !quorum.is_locked();
        // Once ready, this node stays ready: if a node with other settings comes later, that node is not ready.
        if serves && !self.was_ready.0 {
            self.was_ready.0 = !topology.peers.values().any(|peer| peer.has_other_settings());
        }
    }
}

//! The state that placement, handover, requests and calls decide from, and their common questions about a child.

pub(crate) mod supervision;

use crate::children::requests::finishing::FinishingInstances;
use crate::config::{Migration, MoveSettings, Partition, Redundancy};
use crate::driver::StopReason;
use crate::id::{Boot, Member, NodeId, Token};
use crate::membership::Membership;
use crate::membership::peers::peer::Peer;
use crate::migration::InstanceRef;
use crate::registry::{Key, Record, Registry, Row};
use crate::site::supervision::Supervisor;
use crate::sync::Synchronizer;
use crate::wire::protocol::{Act, Phase, RowState};

/// This node as a place where children run. The hub changes this state, and lends it to the deciding parts for reading.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Site {
    pub(crate) membership: Membership,
    pub(crate) registry: Registry,
    pub(crate) sync: Synchronizer,
    pub(crate) supervisor: Supervisor,
    pub(crate) finishing: FinishingInstances,
}

impl core::ops::Deref for Site {
    type Target = Membership;

    fn deref(&self) -> &Membership {
        &self.membership
    }
}

impl Site {
    /// Whether the child exists in the registry and should run on this node.
    pub(crate) fn owns(&self, key: &Key) -> bool {
        let subject = self.registry.record(key).and_then(|record| record.placement_subject(key));
        subject.is_some_and(|subject| self.view.is_owner(&subject))
    }

    /// Whether a member may know of a start, stop or pin of the child that this node has missed. The node then decides
    /// nothing for the child (rule H5 in `docs/internals/placement.md`).
    pub(crate) fn is_stale(&self, key: &Key) -> bool {
        self.sync.pulls().may_lack_changes_at(&self.view, key.hash)
    }

    /// Returns the migration settings that apply to a child, such as whether it hands its state over.
    pub(crate) fn move_settings(&self, key: &Key) -> MoveSettings {
        self.move_settings_of(|| self.registry.record(key))
    }

    pub(crate) fn move_settings_of<'r>(&self, record: impl FnOnce() -> Option<&'r Record>) -> MoveSettings {
        let mut settings = self
            .config()
            .migration
            .move_settings(|| record()?.winner().map(|start| &*start.spec));
        // Handover works only for children that run as a single copy. Enforce that here, since a custom migration
        // strategy cannot be validated in advance.
        settings.hands_over &= self.config().redundancy == Redundancy::Singularity;
        settings
    }

    /// The first of the child's owners that has no remote copy, as far as this node knows.
    pub(crate) fn owner_without_copy(&self, key: &Key) -> Option<&NodeId> {
        let record = self.registry.record(key)?;
        let owners = self.view.owners(&record.placement_subject(key)?);
        let has = |node: &NodeId| record.peer_rows(&self.registry).any(|row| self.registry.node_of(row) == node);
        owners.into_iter().find(|node| !has(node))
    }

    /// The node to which a local child moves: the first of its owners that has no copy yet, or else its first owner,
    /// unless that is this node.
    pub(crate) fn successor(&self, key: &Key) -> Option<NodeId> {
        if let Some(owner) = self.owner_without_copy(key) {
            return Some(owner.clone());
        }

        let record = self.registry.record(key)?;
        self.view
            .owner(&record.placement_subject(key)?)
            .filter(|node| **node != self.me.node)
            .cloned()
    }

    pub(crate) fn serves_elsewhere(&self, key: &Key) -> bool {
        let serves = |row: &Row| row.state == RowState::Running;
        self.registry.peer_rows(key).any(serves)
    }

    /// Whether this node leaves, and no other node takes children or is about to.
    pub(crate) fn leaves_without_taker(&self) -> bool {
        self.phase == Phase::Leaving && !self.expects_taker()
    }

    /// Whether another node takes children, or may be about to.
    pub(crate) fn expects_taker(&self) -> bool {
        let may_join = |peer: &Peer| matches!(peer.phase(), None | Some(Phase::Joining));
        self.has_taker() || self.peers.values().any(may_join)
    }

    /// Whether this node leaves, and no longer starts, stops or changes children.
    pub(crate) fn refuses_requests(&self) -> bool {
        self.phase == Phase::Leaving && !self.presence().lingers()
    }

    /// Whether a serving copy goes on despite an order to end: this node lingers, and no member would run the child.
    pub(crate) fn lingers_with(&self, key: &Key, mine: &Row, act: &Act) -> bool {
        if !self.presence().lingers() || mine.state != RowState::Running {
            return false;
        }

        match act {
            Act::End(why) => *why == StopReason::Leaving,
            Act::Keep { yields: false } | Act::HandOver(..) => self.successor(key).is_none(),
            _ => false,
        }
    }

    /// Whether no copy of a child will serve again before this node has left.
    pub(crate) fn has_ended_for_good(&self, key: &Key) -> bool {
        let may_serve = |row: &Row| row.state == RowState::Running || !self.view.is_leaving(self.registry.node_of(row));
        self.leaves_without_taker()
            && !self.registry.peer_rows(key).any(may_serve)
            && self.registry.own_row(key).is_none_or(|row| row.state != RowState::Running)
    }

    /// Whether other members already have as many copies of the child as are wanted, as they may after a partition.
    pub(crate) fn has_enough_remote_copies(&self, key: &Key) -> bool {
        self.registry.peer_rows(key).count() >= self.view.wanted_copy_count()
            && self.config().migration != Migration::Autonomous
    }

    /// Whether a copy may be running that the registry does not show: either its start was granted and still pending
    /// when the view changed, or it is on a lost member whose lease has not expired. A complete view rules out both.
    pub(crate) fn may_run_unseen(&self, key: &Key) -> bool {
        let is_hidden = |row: &Row| !self.registry.is_visible(row.host);
        let has_hidden = || {
            self.registry
                .record(key)
                .is_some_and(|record| record.rows().iter().any(is_hidden))
        };
        !self.view.is_complete() && (self.view.is_possibly_running(key) || self.quorum().is_leased() && has_hidden())
    }

    /// Whether this node starts and ends its copies without grants, as under `Autonomous`. Never true with leases:
    /// fencing tokens are only sure to grow if a single member orders a child's starts.
    pub(crate) fn is_autonomous(&self) -> bool {
        self.config().migration == Migration::Autonomous && !self.config().partition.is_leased()
    }

    /// Whether a child that should run once can run on two sides of a split.
    fn may_have_rivals(&self) -> bool {
        self.config().partition == Partition::Divergence && self.config().redundancy == Redundancy::Singularity
    }

    pub(crate) fn may_be_taken_over(&self) -> bool {
        self.may_have_rivals() && self.phase != Phase::Joining && self.view.members().len() > 1
    }

    /// Whether two serving copies of the child get ranks. They get none if they also overlap in each ordinary move.
    pub(crate) fn ranks_copies_of(&self, key: &Key) -> bool {
        let way = self.move_settings(key);
        self.may_have_rivals() && !self.is_autonomous() && (way.hands_over || !way.is_hot)
    }

    /// The boot of the row's node, if that node started the instance before it had met another.
    pub(crate) fn started_alone_boot(&self, row: &Row) -> Option<Boot> {
        let node = self.registry.node_of(row);
        self.presence()
            .started_alone(self.config(), &self.peers, &self.supervisor, node, row)
    }

    pub(crate) fn target(&self, row: &Row) -> InstanceRef {
        (self.registry.host(row.host).member.clone(), row.sequence)
    }

    /// The remote instance with this node name and sequence number, if the local registry shows it in `state`.
    pub(crate) fn find_remote(
        &self,
        key: &Key,
        (node, sequence): (&NodeId, u64),
        state: RowState,
    ) -> Option<InstanceRef> {
        let its = |row: &&Row| (row.sequence, row.state) == (sequence, state) && self.registry.node_of(row) == node;
        self.registry.peer_rows(key).find(its).map(|row| self.target(row))
    }

    /// The fencing token of another member's instance, according to the registry.
    pub(crate) fn token_of(&self, key: &Key, target: &InstanceRef) -> Option<Token> {
        let mut theirs = self.registry.peer_rows(key);
        theirs
            .find(|row| self.target(row) == *target)
            .map(|row| self.registry.token(row))
    }

    /// Returns the same instance, identified by the boot with which its node's process started. A running node raises
    /// its boot when it learns that its name has had a higher one, but the ids of its instances keep the original boot.
    pub(crate) fn with_pid_boot(&self, (member, sequence): &InstanceRef) -> InstanceRef {
        let peer = self.peers.of(member);
        let boot = peer.map_or(member.boot, |peer| peer.pid_boot());
        (Member { node: member.node.clone(), boot }, *sequence)
    }

    /// Returns the member `node` with the boot that the ids of its instances carry. Unlike its current boot, this
    /// number never changes while the process runs.
    pub(crate) fn process_of(&self, node: &NodeId) -> Member {
        Member {
            node: node.clone(),
            boot: self.peers.get(node).map_or(self.presence().pid_boot(), |peer| peer.pid_boot()),
        }
    }

    pub(crate) fn is_ending(&self, sequence: u64) -> bool {
        self.supervisor.get(sequence).is_none_or(|local| local.stop_reason.is_some())
    }
}

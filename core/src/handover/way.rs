//! How a child moves, where to, and whether there is room for one more move.

use crate::config::{Redundancy, Way};
use crate::driver::StopReason;
use crate::handover::{Room, Target};
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::RowState;
use crate::registry::{Key, Record, Row};

impl Hub {
    /// Returns the migration settings that apply to a child, such as whether it hands its state over.
    pub(crate) fn way(&self, key: &Key) -> Way {
        self.way_of(|| self.registry.record(key))
    }

    pub(crate) fn way_of<'a>(&self, record: impl FnOnce() -> Option<&'a Record>) -> Way {
        let mut way = self.config.migration.way(|| record()?.winner().map(|start| &*start.spec));
        // Handover works only for children that run as a single copy. Enforce that here, since a custom migration
        // strategy cannot be validated in advance.
        way.hands_over &= self.config.redundancy == Redundancy::Singularity;
        way
    }

    /// Ends a standby, or drops a kept state, if its child no longer uses handover, since no node would ever order the
    /// handover's next step. Returns whether it ended or dropped anything.
    pub(crate) fn drop_handover(&mut self, step: &mut Step<'_>, key: &Key, mine: &Row) -> bool {
        let is_kept = mine.state == RowState::Kept;
        if !(is_kept || self.migrations.stands_by(mine.sequence)) || self.way(key).hands_over {
            return false;
        }
        if is_kept {
            self.lose_state(step, key, mine.sequence, "the hub no longer hands states over");
        } else {
            self.stop_instance(step, key, mine.sequence, StopReason::NotNeeded);
        }
        true
    }

    pub(crate) fn target(&self, row: &Row) -> Target {
        (self.registry.host(row.host).member.clone(), row.sequence)
    }

    /// The first of the child's owners (the nodes on which it should run) that has no remote copy, as far as this node
    /// knows.
    pub(crate) fn heir(&self, key: &Key) -> Option<&NodeId> {
        let record = self.registry.record(key)?;
        let owners = self.view.owners(&record.subject(key)?);
        let has = |node: &NodeId| record.theirs(&self.registry).any(|row| self.registry.node_of(row) == node);
        owners.into_iter().find(|node| !has(node))
    }

    /// The node to which a local child moves: the first of its owners (the nodes on which it should run) that has no
    /// copy yet, or else its first owner, unless that is this node.
    pub(crate) fn successor(&self, key: &Key) -> Option<NodeId> {
        if let Some(heir) = self.heir(key) {
            return Some(heir.clone());
        }
        let record = self.registry.record(key)?;
        self.view.owner(&record.subject(key)?).filter(|node| **node != self.me.node).cloned()
    }

    /// Whether this budget allows one more move.
    pub(crate) fn has_room_to(&self, room: Room) -> bool {
        let most = self.config.concurrent_moves as usize;
        match room {
            Room::Take => self.migrations.may_take_one(most, false),
            Room::Yield => self.migrations.may_take_one(most, true),
            Room::StandBy => self.migrations.may_stand_by(most, false),
            Room::Inherit => self.migrations.may_stand_by(most, true),
            Room::Start => self.migrations.may_start_replacement(most),
            Room::Leave => self.migrations.may_leave(most),
        }
    }

    /// Whether a child is queued for a budget that has room.
    pub(crate) fn has_moves_to_begin(&self) -> bool {
        Room::ALL.into_iter().any(|room| self.migrations.has_waiting_for(room) && self.has_room_to(room))
    }

    pub(super) fn serves_elsewhere(&self, key: &Key) -> bool {
        let serves = |row: &Row| row.state == RowState::Running;
        self.registry.theirs(key).any(serves)
    }

    /// The remote instance with this node name and sequence number, if the local registry shows it in `state`.
    pub(super) fn named(&self, key: &Key, (node, sequence): (&NodeId, u64), state: RowState) -> Option<Target> {
        let its = |row: &&Row| (row.sequence, row.state) == (sequence, state) && self.registry.node_of(row) == node;
        self.registry.theirs(key).find(its).map(|row| self.target(row))
    }
}

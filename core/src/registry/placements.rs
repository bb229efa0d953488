//! Placements: which member runs which child. Each instance has a record, or row, that only the member running it (its
//! host) writes. Readers skip the rows of retired hosts, such as lost members.

use alloc::vec::Vec;

use super::{Dot, Key, Placement, RangeStart, Record, Registry};
use crate::config::limits;
use crate::id::{Boot, ChildId, Member, NodeId, Pid, Token};
use crate::spec::Role;
use crate::wire::protocol::{HealRank, RowState, Stamp};

/// The index of a `Host`: one member's stream of rows. A member that reconnects with a new stream gets a new index.
pub(crate) type HostIx = u32;

/// The index of the `Host` under which this node records its own instances.
pub(crate) const ME: HostIx = 0;

/// The source of a set of rows: one member, for the duration of one stream of its changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Host {
    /// The member that writes these rows.
    pub(crate) member: Member,
    /// The boot number that appears in this host's pids: the number that the member's process started with. It stays
    /// the same even if the member later raises its boot to outrank an earlier incarnation of the same node.
    pid_boot: Boot,
    /// Whether readers see this host's rows.
    visible: bool,
    /// The number of this host's rows. The cleanup of a retired host is done when it reaches zero.
    row_count: usize,
}

impl Host {
    pub(crate) fn new(member: Member, pid_boot: Boot) -> Self {
        Self { member, pid_boot, visible: true, row_count: 0 }
    }
}

/// One member's record that it has, or is about to have, an instance of a child. There is a row for each child, so the
/// fields are ordered to avoid padding.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Row {
    pub(crate) sequence: u64,
    pub(crate) token: u64,
    dot: Dot,
    pub(crate) host: HostIx,
    pub(crate) lineage: u32,
    pub(crate) role: Role,
    pub(crate) state: RowState,
    /// Whether the row has been broadcast. Used only for this node's rows.
    pub(crate) published: bool,
    /// For a standby, that it is a holder, which never serves. For a kept state, that it has never served on this
    /// member, and so gives the member no right to run the child.
    pub(crate) is_deposit: bool,
    /// The right of the instance's state to survive, while its member sees a rival.
    pub(crate) heal_rank: Option<HealRank>,
}

impl Row {
    /// The token of an instance that has not been started yet. Real tokens count from 1.
    pub(crate) const NO_TOKEN: u64 = 0;

    /// Creates the row of an instance that is starting. The row has not been broadcast yet.
    pub(crate) fn new(host: HostIx, dot: Dot, sequence: u64, lineage: u32, token: u64) -> Self {
        Self {
            sequence,
            token,
            dot,
            host,
            lineage,
            role: Role::Active,
            state: RowState::Starting,
            published: false,
            is_deposit: false,
            heal_rank: None,
        }
    }

    /// Whether the same incarnation wrote this row after `other`.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        self.sequence > other.sequence
            || (self.sequence == other.sequence && self.lineage == other.lineage && self.token > other.token)
    }

    /// Whether the row's instance is waiting for its restart back-off to end.
    pub(crate) fn awaits_restart(&self) -> bool {
        self.state == RowState::Starting && self.token == Self::NO_TOKEN
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp { sequence: self.sequence, state: self.state, role: self.role }
    }

    /// The start that this row's instance belongs to.
    pub(crate) fn dot(&self) -> Dot {
        self.dot
    }
}

impl Registry {
    /// Allocates the index under which the rows from a member's new stream of changes are stored.
    pub(crate) fn add_host(&mut self, member: Member, pid_boot: Boot) -> HostIx {
        let host = Host::new(member, pid_boot);
        // Reuse the index of a retired (hidden) host that has no rows left.
        let free = (1..self.hosts.len()).find(|&at| !self.hosts[at].visible && self.hosts[at].row_count == 0);
        let at = free.unwrap_or(self.hosts.len());
        if at == self.hosts.len() {
            self.hosts.push(host);
        } else {
            self.hosts[at] = host;
        }

        HostIx::try_from(at).unwrap_or(HostIx::MAX)
    }

    /// Records that this node has raised its boot number. Its pids keep the original number.
    pub(crate) fn update_own_boot(&mut self, me: Member) {
        self.hosts[ME as usize].member = me;
    }

    /// Hides a host's rows. They are swept later, or overwritten.
    pub(crate) fn retire_host(&mut self, host: HostIx) {
        self.hosts[host as usize].visible = false;
    }

    /// The incarnations whose instances [`Registry::lookup`] can return, with the boots that appear in their pids.
    pub fn shown(&self) -> impl Iterator<Item = Member> {
        let shown = self.hosts.iter().filter(|host| host.visible);
        shown.map(|host| Member { node: host.member.node.clone(), boot: host.pid_boot })
    }

    /// How many instances each member has, including those that are starting or stopping. The cost does not depend on
    /// the number of instances.
    pub fn instances(&self) -> impl Iterator<Item = (&NodeId, usize)> {
        self.hosts
            .iter()
            .filter(|host| host.visible)
            .map(|host| (&host.member.node, host.row_count))
    }

    pub(crate) fn is_visible(&self, host: HostIx) -> bool {
        self.hosts[host as usize].visible || sabotaged!(self.defect, ShowGone)
    }

    pub(crate) fn host(&self, host: HostIx) -> &Host {
        &self.hosts[host as usize]
    }

    /// How many rows `host` has, even if it is retired and they are hidden.
    pub(crate) fn host_row_count(&self, host: HostIx) -> usize {
        self.hosts[host as usize].row_count
    }

    /// Whether a row for child `id` fits the quota of `host`, or replaces an existing row. Members stay within
    /// [`limits::ROWS`], but the quota has some slack because a batch adds rows before it removes any.
    pub(crate) fn has_room_for_row(&self, host: HostIx, id: &ChildId) -> bool {
        self.host_row_count(host) < limits::ROWS + limits::BATCH
            || self
                .record(&Key::new(id))
                .is_some_and(|record| record.rows().iter().any(|row| row.host == host))
    }

    #[cfg(test)]
    pub(crate) fn override_row_count(&mut self, host: HostIx, rows: usize) {
        self.hosts[host as usize].row_count = rows;
    }

    /// Inserts a row. Returns the row that it replaces, if the same host already had one for this child.
    pub(crate) fn put_row(&mut self, key: &Key, row: Row) -> Option<Row> {
        let host = row.host as usize;
        self.origins.add_ref(row.dot);

        let before = self.edit(key, |record| match record.rows.iter_mut().find(|old| old.host == row.host) {
            Some(old) => Some(core::mem::replace(old, row)),
            None => {
                record.rows.push(row);
                None
            }
        });

        match &before {
            Some(before) => self.origins.drop_ref(before.dot),
            None => self.hosts[host].row_count += 1,
        }

        before
    }

    /// Removes a host's row for a child. If `sequence` is given, only the row of that instance is removed.
    pub(crate) fn take_row(&mut self, key: &Key, host: HostIx, sequence: Option<u64>) -> Option<Row> {
        let wanted = |row: &Row| row.host == host && sequence.is_none_or(|sequence| sequence == row.sequence);
        let taken = self.edit(key, |record| record.rows.take(wanted));
        if let Some(row) = &taken {
            self.hosts[host as usize].row_count -= 1;
            self.origins.drop_ref(row.dot);
        }

        taken
    }

    /// Removes and returns a hidden row for this child that the member behind `host` wrote before it raised its boot
    /// number. Such a row needs removing because the member's pids are the same before and after the raise.
    pub(crate) fn take_earlier_boot_row(&mut self, key: &Key, host: HostIx) -> Option<Row> {
        let now = self.host(host);
        if now.member.boot == now.pid_boot {
            return None;
        }

        let is_former = |it: &Host| {
            !it.visible && it.pid_boot == now.pid_boot && it.member.node == now.member.node && it.member != now.member
        };
        let record = self.record(key)?;
        let former = record.rows.iter().find(|row| is_former(self.host(row.host)))?.host;
        self.take_row(key, former, None)
    }

    /// Changes this node's own row for a child, and returns it.
    pub(crate) fn edit_own_row(&mut self, key: &Key, change: impl FnOnce(&mut Row)) -> Option<&Row> {
        let row = self.records.get_mut(key)?.rows.iter_mut().find(|row| row.host == ME)?;
        change(row);
        Some(row)
    }

    /// Removes the rows of retired hosts from up to `most` records between `from` and the hash `to`. Returns the
    /// removed rows, the number of records visited, and the key to resume after (`None` at the end of the range).
    pub(crate) fn sweep_retired_rows(
        &mut self,
        from: &RangeStart,
        to: u64,
        most: usize,
    ) -> (Vec<(Key, Row)>, usize, Option<Key>) {
        let mut looked = 0;
        let mut resume = None;
        let mut affected = Vec::new();
        for (key, record) in self.range(from, to).take(most) {
            looked += 1;
            resume = (looked == most).then(|| key.clone());
            if record.rows.iter().any(|row| !self.hosts[row.host as usize].visible) {
                affected.push(key.clone());
            }
        }

        let mut taken = Vec::new();
        for key in affected {
            let Some(record) = self.records.get_mut(&key) else { continue };
            while let Some(row) = record.rows.take(|row| !self.hosts[row.host as usize].visible) {
                self.hosts[row.host as usize].row_count -= 1;
                if sabotaged!(self.defect, Miscount) {
                    self.origins.add_ref(row.dot);
                }
                self.origins.drop_ref(row.dot);
                taken.push((key.clone(), row));
            }

            if record.is_empty() {
                self.records.remove(&key);
            }
        }

        (taken, looked, resume)
    }

    /// The node that wrote a row.
    pub(crate) fn node_of(&self, row: &Row) -> &NodeId {
        &self.host(row.host).member.node
    }

    pub(crate) fn pid(&self, row: &Row) -> Pid {
        let host = self.host(row.host);
        Pid { node: host.member.node.clone(), boot: host.pid_boot, sequence: row.sequence }
    }

    pub(crate) fn token(&self, row: &Row) -> Token {
        let host = self.host(row.host);
        Token {
            lineage: row.lineage,
            counter: row.token,
            node: host.member.node.clone(),
            boot: host.pid_boot,
        }
    }

    pub(super) fn placement(&self, row: &Row) -> Placement {
        Placement { pid: self.pid(row), role: row.role, token: self.token(row) }
    }

    /// Stores a row that its member has sent. Returns the row that it replaces, and whether that one was hidden.
    pub(crate) fn merge_row(&mut self, key: &Key, row: &mut Row) -> (Option<Row>, bool) {
        invariant!(row.host != ME && self.is_visible(row.host), "[own-rows] a row arrives outside its member's stream");
        let host = row.host;
        let older = self.older_row_host(key, host);
        let hidden = older.is_some_and(|older| !self.is_visible(older));
        let replaced = older.and_then(|older| self.take_row(key, older, None));
        let replaced = replaced.filter(|_| !sabotaged!(self.defect, OlderRowsWin));
        if let Some(newer) = replaced.as_ref().filter(|before| before.is_newer_than(row)) {
            // The initial listing of a stream may be older than a row received by gossip. Keep the newer row until the
            // stream catches up.
            *row = newer.clone();
            row.host = host;
        }

        (self.put_row(key, row.clone()).or(replaced), hidden)
    }

    /// Another index under which the member of `host` has a row for this child. That row came from the listing that is
    /// being replaced, or from an interrupted one.
    pub(crate) fn older_row_host(&self, key: &Key, host: HostIx) -> Option<HostIx> {
        let mut others = self
            .record(key)?
            .rows()
            .iter()
            .map(|row| row.host)
            .filter(|other| ![host, ME].contains(other));

        others.find(|other| self.host(*other).member == self.host(host).member)
    }

    /// Moves the row that is already known for this child to `host`, the index of the member's new stream. Used when a
    /// batch is outdated, so that the row in the batch must not be applied.
    pub(crate) fn move_row_to_host(&mut self, host: HostIx, key: &Key) {
        let older = self.older_row_host(key, host);
        if let Some(mut row) = older.and_then(|older| self.take_row(key, older, None)) {
            row.host = host;
            self.put_row(key, row);
        }
    }
}

impl Record {
    /// The visible rows for the instances that other members have of this child.
    pub(crate) fn peer_rows<'a>(&'a self, registry: &'a Registry) -> impl Iterator<Item = &'a Row> {
        self.rows.iter().filter(|row| row.host != ME && registry.is_visible(row.host))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    /// The number of rows from one member is capped, so that it cannot exhaust the other members' memory. Its existing
    /// rows may still change.
    #[test]
    fn rows_beyond_the_quota_are_rejected() {
        let member = |node: &str| Member { node: NodeId::new(node).unwrap(), boot: Boot(1) };
        let mut registry = Registry::new(member("n1"), Boot(1));
        let host = registry.add_host(member("n2"), Boot(1));
        let [known, new] = ["known", "new"].map(|id| ChildId::new(id).unwrap());
        let dot = registry.intern_origin(&member("n2")).map(|origin| Dot::new(origin, 1)).unwrap();
        registry.put_row(&Key::new(&known), Row::new(host, dot, 1, 0, 1));
        registry.override_row_count(host, limits::ROWS + limits::BATCH - 1);
        assert!(registry.has_room_for_row(host, &new));

        registry.override_row_count(host, limits::ROWS + limits::BATCH);
        assert!(!registry.has_room_for_row(host, &new));
        assert!(registry.has_room_for_row(host, &known));
        let other = registry.add_host(member("n3"), Boot(1));
        assert!(registry.has_room_for_row(other, &new));
    }
}

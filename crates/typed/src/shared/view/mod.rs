//! The read view: a mirror of the registry that any thread reads without asking the driver.
//!
//! Only the driver writes. The rows (one per child) are sharded, so readers rarely contend. A row refers to each member
//! that runs the child through a shared `MemberCell`, which the driver marks dead when the member is no longer in the
//! hub. That hides all of the member's instances at once, however many rows refer to it.

mod index;
mod lookup;
mod page;
mod query;
mod table;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};

use process_hub_core::id::{Boot, ChildId, Kind, Member, NodeId, Pid, Token};
use process_hub_core::registry::{Lookup, Placement};
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::status::{Lock, Margin, Mismatch};
use process_hub_core::steering::{SharedSettings, Steering};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use table::Table;

use crate::child::shards::is_shard;

pub use index::{Tallies, Tally, Term};
pub use lookup::{ChildList, ChildLookup};
pub use page::{RegistryPage, RegistryRow};

pub(crate) const SHARDS: usize = 64;

/// The mirror of one hub's registry.
pub(crate) struct ReadView {
    // The hash seed. It is secret, so that ids cannot be chosen to collide.
    seed: u64,
    shards: Box<[RwLock<Table>]>,
    members: RwLock<Arc<[Member]>>,
    local: Member,
    /// How many copies of each child are to run.
    wanted_copies: AtomicUsize,
    /// The boot leads the key, because numbers are quicker to order than names.
    member_cells: Mutex<BTreeMap<(Boot, NodeId), Arc<MemberCell>>>,
    /// Counts how often the hub was locked or unlocked. The count is odd while the hub is locked for lack of a quorum;
    /// the mirror may then be out of date.
    lock_changes: AtomicU64,
    /// The nodes that the quorum depends on and how many it needs, and the reason why the hub is locked, if it is.
    quorum: RwLock<(Option<Margin>, Option<Lock>)>,
    steering: RwLock<Arc<Steering>>,
    /// The members that can own children.
    eligible_owners: RwLock<Arc<[NodeId]>>,
    settings: RwLock<Arc<SharedSettings>>,
    /// Members that cannot share the hub because their settings conflict.
    mismatches: RwLock<Arc<[Mismatch]>>,
    /// The highest protocol version of each member.
    protocols: RwLock<Arc<BTreeMap<NodeId, u16>>>,
}

/// How a child's entry has changed.
#[derive(Default)]
pub(crate) struct RowChange {
    /// The child's previous node, if the child has just moved to this one.
    pub(crate) came_from: Option<NodeId>,
    /// The child's spec, unless the view had that spec before.
    pub(crate) new_spec: Option<Arc<ChildSpec>>,
}

struct Row {
    id: ChildId,
    spec: Option<Arc<ChildSpec>>,
    copies: SmallVec<PlacedCopy, 1>,
}

struct PlacedCopy {
    member: Arc<MemberCell>,
    sequence: u64,
    token_counter: u64,
    // The member that issued the copy's fencing token. `None` in the usual case that the issuer is `member` itself.
    issuer: Option<Box<Member>>,
    lineage: u32,
    role: Role,
    /// The copy has ended, and no other has replaced it yet. Hidden from readers.
    has_ended: bool,
    /// The copy belongs to an earlier start of this child id, so `predecessor` must not report it as the copy that a
    /// new instance replaces.
    is_of_earlier_start: bool,
    /// Whether a get-or-start request would find the child already running. The value is the same for all copies of a
    /// child; it is stored here because it fits in this struct's padding.
    counts_as_running: bool,
}

/// A member's state, shared by the rows of all children that have a copy on it. Once `is_alive` is false it stays
/// false: a member that returns gets a new cell.
struct MemberCell {
    member: Member,
    /// Whether the member is this node.
    is_local: bool,
    is_alive: AtomicBool,
    /// The number of copies on the member. Counting on demand would block the driver while all rows are read.
    copy_count: AtomicUsize,
    /// How many of those copies are shards.
    shard_count: AtomicUsize,
}

impl ReadView {
    pub(crate) fn new(seed: u64, local: Member) -> Self {
        Self {
            seed,
            shards: (0..SHARDS).map(|_| RwLock::new(Table::new(seed))).collect(),
            local: local.clone(),
            wanted_copies: AtomicUsize::new(1),
            members: RwLock::new(Arc::new([local])),
            member_cells: Mutex::default(),
            lock_changes: AtomicU64::new(0),
            quorum: RwLock::default(),
            steering: RwLock::default(),
            eligible_owners: RwLock::default(),
            settings: RwLock::default(),
            mismatches: RwLock::new(Arc::new([])),
            protocols: RwLock::default(),
        }
    }

    // ---- writing: the driver

    /// Sets whether the hub is locked. The driver sets the flag before it writes any row of a locked hub, and clears it
    /// only after it has written the up-to-date rows, so that every stale result is flagged.
    pub(crate) fn set_locked(&self, locked: bool) {
        let locks = self.lock_changes.load(Ordering::Relaxed);
        if is_odd(locks) != locked {
            self.lock_changes.store(locks + 1, Ordering::Release);
        }
    }

    /// Stores the operators' current settings for where children run, such as pauses, cordons and weights.
    pub(crate) fn set_steering(&self, steering: Steering) {
        *self.steering.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(steering);
    }

    pub(crate) fn set_eligible_owners(&self, nodes: &[NodeId]) {
        *self.eligible_owners.write().unwrap_or_else(PoisonError::into_inner) = nodes.into();
    }

    pub(crate) fn set_settings(&self, settings: SharedSettings) {
        *self.settings.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(settings);
    }

    pub(crate) fn set_quorum(&self, margin: Option<Margin>, lock: Option<Lock>) {
        *self.quorum.write().unwrap_or_else(PoisonError::into_inner) = (margin, lock);
    }

    /// Stores the list of members that cannot share the hub because their settings conflict.
    pub(crate) fn set_mismatches(&self, mismatches: Vec<Mismatch>) {
        if *self.mismatches() != *mismatches {
            *self.mismatches.write().unwrap_or_else(PoisonError::into_inner) = mismatches.into();
        }
    }

    pub(crate) fn set_protocols(&self, protocols: BTreeMap<NodeId, u16>) {
        *self.protocols.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(protocols);
    }

    /// Sets how many copies of each child should run.
    pub(crate) fn set_wanted_copies(&self, copies: usize) {
        self.wanted_copies.store(copies, Ordering::Relaxed);
    }

    /// Mirrors the core's registry entry for `id`. `found` is true if a get-or-start request would find the child
    /// already running.
    pub(crate) fn apply(&self, id: &ChildId, lookup: Option<Lookup>, found: bool) -> RowChange {
        let hash = self.hash(id);
        let Some(Lookup { spec, placements }) = lookup else {
            self.remove(hash, id);
            return RowChange::default();
        };

        let mut new = Row { id: id.clone(), spec, copies: SmallVec::new() };
        for placement in &placements {
            new.copies.push(self.new_copy(placement, found));
        }

        let mut shard = self.shard(hash).write().unwrap_or_else(PoisonError::into_inner);
        let Some(at) = shard.position(hash, id) else {
            update_counts(None, Some(&new));
            let new_spec = new.spec.clone();
            shard.insert(hash, new);
            return RowChange { came_from: None, new_spec };
        };

        shard.update(at, |old| {
            update_counts(Some(old), Some(&new));
            let is_known = old.spec.as_ref().map(Arc::as_ptr) == new.spec.as_ref().map(Arc::as_ptr);
            let new_spec = if is_known { None } else { new.spec.clone() };
            let came_from = new.succeed(old, &self.local.node, self.wanted_copies.load(Ordering::Relaxed));
            *old = new;
            RowChange { came_from, new_spec }
        })
    }

    fn remove(&self, hash: u64, id: &ChildId) {
        let mut shard = self.shard(hash).write().unwrap_or_else(PoisonError::into_inner);
        if let Some(old) = shard.get(hash, id) {
            update_counts(Some(old), None);
            shard.remove(id, |id| self.hash(id));
        }
    }

    /// Replaces a child's spec with another spec of the same start.
    pub(crate) fn replace_spec(&self, spec: &Arc<ChildSpec>) {
        let hash = self.hash(&spec.id);
        let mut table = self.shard(hash).write().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = table.position(hash, &spec.id) {
            table.update(at, |row| row.spec = Some(spec.clone()));
        }
    }

    /// Records the ended copy `pid` as a hidden entry, so that the child's next instance can find its predecessor. The
    /// row may never have listed that copy, if it started and ended between two calls of `apply`.
    pub(crate) fn record_predecessor(&self, id: &ChildId, pid: &Pid) {
        let hash = self.hash(id);
        let member = self.cell(pid);
        let mut shard = self.shard(hash).write().unwrap_or_else(PoisonError::into_inner);
        let Some(at) = shard.position(hash, id) else { return };
        let row = shard.row(at);
        if row.copies.len() < self.wanted_copies.load(Ordering::Relaxed) && !row.is_on(&pid.node) {
            let ended = PlacedCopy {
                member,
                sequence: pid.sequence,
                token_counter: 0,
                issuer: None,
                lineage: 0,
                role: Role::Active,
                has_ended: true,
                is_of_earlier_start: false,
                counts_as_running: false,
            };
            shard.update(at, |row| row.copies.push(ended));
        }
    }

    /// Replaces the list of members, and hides the copies on every member that is not in `shown`. `shown` identifies
    /// each member as its pids do: by the boot that it started with. `members` differs from `shown` if a node has since
    /// raised its boot to supersede an earlier process with the same name.
    pub(crate) fn install_members(&self, members: Vec<Member>, shown: &[Member]) {
        let mut cells = self.member_cells.lock().unwrap_or_else(PoisonError::into_inner);
        let before = cells.len();
        cells.retain(|_, cell| {
            let stays = shown.contains(&cell.member);
            if !stays {
                cell.is_alive.store(false, Ordering::Release);
            }
            stays
        });
        let has_lost_members = cells.len() < before;
        drop(cells);

        if has_lost_members {
            for shard in &self.shards {
                shard.write().unwrap_or_else(PoisonError::into_inner).forget_tallies();
            }
        }
        *self.members.write().unwrap_or_else(PoisonError::into_inner) = members.into();
    }

    /// Removes all members and rows, after this node has left the hub.
    pub(crate) fn close(&self) {
        self.install_members(Vec::new(), &[]);
        for shard in &self.shards {
            *shard.write().unwrap_or_else(PoisonError::into_inner) = Table::new(self.seed);
        }
    }

    fn new_copy(&self, Placement { pid, role, token }: &Placement, found: bool) -> PlacedCopy {
        let is_own_issuer = token.boot == pid.boot && token.node == pid.node;
        let issuer = (!is_own_issuer).then(|| Box::new(Member { node: token.node.clone(), boot: token.boot }));
        PlacedCopy {
            member: self.cell(pid),
            sequence: pid.sequence,
            token_counter: token.counter,
            issuer,
            lineage: token.lineage,
            role: *role,
            has_ended: false,
            is_of_earlier_start: false,
            counts_as_running: found,
        }
    }

    /// The cell of the member that runs `pid`.
    fn cell(&self, pid: &Pid) -> Arc<MemberCell> {
        let key = (pid.boot, pid.node.clone());
        let mut cells = self.member_cells.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cell) = cells.get(&key) {
            return cell.clone();
        }

        let cell = Arc::new(MemberCell {
            member: pid.member(),
            is_local: pid.member() == self.local,
            is_alive: AtomicBool::new(true),
            copy_count: AtomicUsize::new(0),
            shard_count: AtomicUsize::new(0),
        });
        cells.insert(key, cell.clone());
        cell
    }

    // ---- reading: any thread

    pub(crate) fn protocols(&self) -> Arc<BTreeMap<NodeId, u16>> {
        self.protocols.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn is_locked(&self) -> bool {
        is_odd(self.lock_changes.load(Ordering::Acquire))
    }

    pub(crate) fn pid(&self, id: &ChildId) -> Option<Pid> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        shard.get(hash, id)?.live().next().map(PlacedCopy::pid)
    }

    /// The spec of a declared child, and whether a get-or-start request would find the child already running.
    pub(crate) fn declared(&self, id: &ChildId) -> Option<(Arc<ChildSpec>, bool)> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        let row = shard.get(hash, id)?;
        Some((row.spec.clone()?, row.live().any(|placed| placed.counts_as_running)))
    }

    /// The kind of a declared child, unless that kind is `expected`.
    pub(crate) fn other_kind(&self, id: &ChildId, expected: &str) -> Option<Kind> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        let kind = &shard.get(hash, id)?.spec.as_ref()?.kind;
        (kind.as_str() != expected).then(|| kind.clone())
    }

    /// The member that runs or last ran the instance which a new instance on this node would replace.
    pub(crate) fn predecessor(&self, id: &ChildId) -> Option<Member> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        let known = shard.get(hash, id)?.copies.iter().filter(|placed| !placed.is_of_earlier_start);
        let all_run = known.clone().count() >= self.wanted_copies.load(Ordering::Relaxed);
        let replaced = known.filter(|placed| all_run || !placed.is_live());
        Some(
            replaced
                .min_by_key(|placed| (*placed.node() != self.local.node, placed.is_live()))?
                .member
                .member
                .clone(),
        )
    }

    pub(crate) fn pids(&self, id: &ChildId) -> Vec<Pid> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        let row = shard.get(hash, id);
        row.map_or_else(Vec::new, |row| row.live().map(PlacedCopy::pid).collect())
    }

    pub(crate) fn lookup(&self, id: &ChildId) -> Option<ChildLookup> {
        let hash = self.hash(id);
        let (found, stale) = self.read_with_staleness(|| self.read(hash).get(hash, id)?.lookup());
        found.map(|lookup| with_stale_flag(lookup, stale))
    }

    /// Calls `each` with the name and hash of every declared child in `shards` that runs nowhere.
    pub(crate) fn for_each_down(&self, shards: impl Iterator<Item = usize>, mut each: impl FnMut(&ChildId, u64)) {
        for shard in shards {
            let shard = self.shards[shard].read().unwrap_or_else(PoisonError::into_inner);
            let down = shard.iter().filter(|row| row.spec.is_some() && row.live().next().is_none());
            for row in down {
                each(&row.id, self.hash(&row.id));
            }
        }
    }

    /// Runs `read`, and also returns whether the hub was locked at any time during it. The driver updates
    /// `lock_changes` before it writes any data of a locked hub, so a reader that sees such data also sees the change
    /// of `lock_changes`.
    fn read_with_staleness<T>(&self, read: impl FnOnce() -> T) -> (T, bool) {
        let before = self.lock_changes.load(Ordering::Acquire);
        let found = read();
        (found, is_odd(before) || self.lock_changes.load(Ordering::Acquire) != before)
    }

    /// The number of running copies on each current member. Members without copies are omitted.
    pub(crate) fn copy_counts(&self) -> BTreeMap<Member, usize> {
        let cells = self.member_cells.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = cells
            .values()
            .map(|cell| (cell.member.clone(), cell.copy_count.load(Ordering::Relaxed)));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    /// The number of running shards on a member.
    pub(crate) fn shard_count(&self, member: &Member) -> usize {
        let cells = self.member_cells.lock().unwrap_or_else(PoisonError::into_inner);
        let cell = cells.get(&(member.boot, member.node.clone()));
        cell.map_or(0, |cell| cell.shard_count.load(Ordering::Relaxed))
    }

    pub(crate) fn len(&self) -> usize {
        self.tables().map(|table| table.len()).sum()
    }

    pub(crate) fn members(&self) -> Arc<[Member]> {
        self.members.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn mismatches(&self) -> Arc<[Mismatch]> {
        self.mismatches.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn settings(&self) -> Arc<SharedSettings> {
        self.settings.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn quorum_margin(&self) -> Option<Margin> {
        self.quorum.read().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    pub(crate) fn lock_cause(&self) -> Option<Lock> {
        self.quorum.read().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    pub(crate) fn eligible_owners(&self) -> Arc<[NodeId]> {
        self.eligible_owners.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn steering(&self) -> Arc<Steering> {
        self.steering.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn hash(&self, id: &ChildId) -> u64 {
        xxh3_64_with_seed(id.as_str().as_bytes(), self.seed)
    }

    fn shard(&self, hash: u64) -> &RwLock<Table> {
        &self.shards[shard_of(hash)]
    }

    fn read(&self, hash: u64) -> RwLockReadGuard<'_, Table> {
        self.shard(hash).read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Updates the members' counts when `new` replaces `old`.
#[inline]
fn update_counts(old: Option<&Row>, new: Option<&Row>) {
    fn copies(row: Option<&Row>) -> &[PlacedCopy] {
        row.map_or(&[], |row| &row.copies)
    }
    let has_shard = |row: &&Row| row.spec.as_deref().is_some_and(is_shard);

    update_count(copies(old), copies(new), |cell| &cell.copy_count);
    update_count(copies(old.filter(has_shard)), copies(new.filter(has_shard)), |cell| &cell.shard_count);
}

/// Updates one count of each member when `new` replaces `old`. A member with a copy in both rows is not touched, so
/// readers never see its count flicker.
#[inline]
fn update_count(old: &[PlacedCopy], new: &[PlacedCopy], count: impl Fn(&MemberCell) -> &AtomicUsize) {
    // Whether this is the member's first live copy in `copies`, and `others` has none.
    let is_exclusive = |at: usize, copies: &[PlacedCopy], others: &[PlacedCopy]| {
        let placed = &copies[at];
        let is_beside = |other: &PlacedCopy| other.is_live() && Arc::ptr_eq(&other.member, &placed.member);
        placed.is_live() && !copies[..at].iter().any(is_beside) && !others.iter().any(is_beside)
    };

    for (at, placed) in old.iter().enumerate() {
        if is_exclusive(at, old, new) {
            count(&placed.member).fetch_sub(1, Ordering::Relaxed);
        }
    }
    for (at, placed) in new.iter().enumerate() {
        if is_exclusive(at, new, old) {
            count(&placed.member).fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Row {
    fn live(&self) -> impl Iterator<Item = &PlacedCopy> {
        self.copies.iter().filter(|placed| placed.is_live())
    }

    fn is_on(&self, node: &NodeId) -> bool {
        self.copies.iter().any(|placed| placed.node() == node)
    }

    /// Takes over the history of the copies in `before`, the previous version of this row. Returns the node from which
    /// the child has moved to node `here`, if it has.
    fn succeed(&mut self, before: &mut Row, here: &NodeId, wanted: usize) -> Option<NodeId> {
        if before.copies.is_empty() {
            return None;
        }

        let came_from = before.move_source(self, here, wanted);
        self.flag_earlier_starts(before);
        self.keep_ended_copies(before, wanted);
        came_from
    }

    /// If `next`, the updated version of this row, adds a copy on node `here`, returns the node of the replaced copy.
    /// That is a copy that `next` no longer lists or, if only one copy is wanted, the existing copy.
    fn move_source(&self, next: &Row, here: &NodeId, wanted: usize) -> Option<NodeId> {
        if self.is_on(here) || !next.is_on(here) {
            return None;
        }

        let replaced = self.copies.iter().find(|placed| !next.is_on(placed.node()));
        replaced
            .or_else(|| self.copies.first().filter(|_| wanted == 1))
            .map(|placed| placed.node().clone())
    }

    /// `before` is the previous version of this row. If the child has since been stopped or declared again, sets
    /// `is_of_earlier_start` on the copies of the old declaration, in both versions of the row.
    fn flag_earlier_starts(&mut self, before: &mut Row) {
        let removed = before
            .spec
            .as_ref()
            .is_some_and(|old| self.spec.as_ref().is_none_or(|new| !Arc::ptr_eq(old, new)));
        for old in before.copies.iter_mut().filter(|old| removed || old.is_of_earlier_start) {
            old.is_of_earlier_start = true;
            for new in &mut self.copies {
                new.is_of_earlier_start |= new.sequence == old.sequence && new.member.member == old.member.member;
            }
        }
    }

    /// Keeps the ended copies from `before`, the previous version of this row, as hidden entries until other copies
    /// replace them.
    fn keep_ended_copies(&mut self, before: &mut Row, wanted: usize) {
        for mut placed in before.copies.drain(..) {
            if self.copies.len() >= wanted {
                return;
            }

            if !self.is_on(placed.node()) {
                placed.has_ended = true;
                self.copies.push(placed);
            }
        }
    }

    /// A stopped child has no spec. It is hidden from readers once its last copy is gone.
    fn is_shown(&self) -> bool {
        self.spec.is_some() || self.live().next().is_some()
    }

    fn lookup(&self) -> Option<Lookup> {
        let placements: Vec<_> = self.live().map(PlacedCopy::placement).collect();
        (self.spec.is_some() || !placements.is_empty()).then(|| Lookup { spec: self.spec.clone(), placements })
    }
}

impl PlacedCopy {
    fn is_live(&self) -> bool {
        !self.has_ended && self.member.is_alive.load(Ordering::Acquire)
    }

    fn node(&self) -> &NodeId {
        &self.member.member.node
    }

    fn pid(&self) -> Pid {
        let member = &self.member.member;
        Pid { node: member.node.clone(), boot: member.boot, sequence: self.sequence }
    }

    fn placement(&self) -> Placement {
        let issuer = self.issuer.as_deref().unwrap_or(&self.member.member);
        let token = Token {
            lineage: self.lineage,
            counter: self.token_counter,
            node: issuer.node.clone(),
            boot: issuer.boot,
        };

        Placement { pid: self.pid(), role: self.role, token }
    }
}

/// The shard for a hash, chosen by its upper half. The shard's table uses the lower half.
fn shard_of(hash: u64) -> usize {
    usize::try_from(hash >> 32).unwrap_or_default() % SHARDS
}

fn is_odd(locks: u64) -> bool {
    locks % 2 == 1
}

fn with_stale_flag(lookup: Lookup, stale: bool) -> ChildLookup {
    let Lookup { spec, placements } = lookup;
    ChildLookup { spec, placements, stale }
}

impl fmt::Debug for ReadView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadView").field("rows", &self.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;

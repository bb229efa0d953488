//! The read view: a mirror of the registry that any thread reads without asking the driver.
//!
//! Only the driver writes. Readers of different children touch different shards. A row names its member through a
//! cell that the driver marks dead in the moment the member leaves the view, so that no reader is shown an instance of
//! a member that is gone, however many rows it had.

mod lookup;

use std::collections::BTreeMap;
use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};

use hashbrown::HashTable;
use process_hub_core::Mismatch;
use process_hub_core::id::{ChildId, Member, NodeId, Pid, Token};
use process_hub_core::registry::{Lookup, Placement};
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::steering::{SharedSettings, Steering};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use lookup::{ChildList, ChildLookup};

const SHARDS: usize = 64;

/// The mirror of one hub's registry.
pub(crate) struct ReadView {
    // Kept from everybody else, so that ids cannot be chosen to collide.
    seed: u64,
    shards: Box<[RwLock<HashTable<Row>>]>,
    members: RwLock<Arc<[Member]>>,
    local: NodeId,
    /// How many copies of each child are to run.
    wanted: AtomicUsize,
    cells: Mutex<HashMap<Member, Arc<MemberCell>>>,
    /// How often the hub was locked or unlocked: odd while it has no quorum, so that all of this may be out of date.
    locks: AtomicU64,
    steering: RwLock<Arc<Steering>>,
    settings: RwLock<Arc<SharedSettings>>,
    /// Members that do not share the hub.
    mismatches: RwLock<Arc<[Mismatch]>>,
    /// The highest protocol version of each member.
    protocols: RwLock<Arc<BTreeMap<NodeId, u16>>>,
}

struct Row {
    id: ChildId,
    spec: Option<Arc<ChildSpec>>,
    placed: SmallVec<[Placed; 1]>,
}

struct Placed {
    member: Arc<MemberCell>,
    sequence: u64,
    counter: u64,
    // Nearly always the member itself; then nothing is kept.
    issuer: Option<Box<Member>>,
    lineage: u32,
    role: Role,
    /// It runs there no more, and no other copy has taken its place yet. Readers do not see it.
    gone: bool,
    /// It belongs to an earlier start of this name, so it is no predecessor.
    former: bool,
}

/// A member as rows refer to it. Once dead it stays dead: a member that returns gets a new one.
struct MemberCell {
    member: Member,
    alive: AtomicBool,
    /// How many copies run there. A count on demand would lock out the driver, shard by shard, for as long as it takes to read all rows.
    copies: AtomicUsize,
}

impl ReadView {
    pub(crate) fn new(seed: u64, local: Member) -> Self {
        Self {
            seed,
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            local: local.node.clone(),
            wanted: AtomicUsize::new(1),
            members: RwLock::new(Arc::new([local])),
            cells: Mutex::default(),
            locks: AtomicU64::new(0),
            steering: RwLock::default(),
            settings: RwLock::default(),
            mismatches: RwLock::new(Arc::new([])),
            protocols: RwLock::default(),
        }
    }

    // ---- writing: the driver

    /// Whether the hub is locked from here on. What a locked hub knows is put in after this says that it is locked, and what
    /// it knows once it is unlocked before this says so: then no answer lacks its mark.
    pub(crate) fn lock(&self, locked: bool) {
        let locks = self.locks.load(Ordering::Relaxed);
        if is_odd(locks) != locked {
            self.locks.store(locks + 1, Ordering::Release);
        }
    }

    /// What operators have said, as of here.
    pub(crate) fn steer(&self, steering: Steering) {
        *self.steering.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(steering);
    }

    pub(crate) fn set_settings(&self, settings: SharedSettings) {
        *self.settings.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(settings);
    }

    /// The members that do not share the hub, as of here.
    pub(crate) fn set_mismatches(&self, mismatches: Vec<Mismatch>) {
        if *self.mismatches() != *mismatches {
            *self.mismatches.write().unwrap_or_else(PoisonError::into_inner) = mismatches.into();
        }
    }

    pub(crate) fn set_protocols(&self, protocols: BTreeMap<NodeId, u16>) {
        *self.protocols.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(protocols);
    }

    /// How many copies of each child are to run from here on.
    pub(crate) fn want(&self, copies: usize) {
        self.wanted.store(copies, Ordering::Relaxed);
    }

    /// Mirrors what the core's registry answers for `id`. If it has come to this node: the one where it ran before.
    pub(crate) fn apply(&self, id: &ChildId, lookup: Option<Lookup>) -> Option<NodeId> {
        let hash = self.hash(id);
        let row = lookup.map(|lookup| Row {
            id: id.clone(),
            spec: lookup.spec,
            placed: lookup.placements.into_iter().map(|placement| self.placed(placement)).collect(),
        });
        let mut shard = self.shard(hash).write().unwrap_or_else(PoisonError::into_inner);
        let old = shard.find_mut(hash, |row| row.id == *id);
        recount(old.as_deref(), row.as_ref());
        match (old, row) {
            (Some(old), Some(mut new)) => {
                let wanted = self.wanted.load(Ordering::Relaxed);
                let before = old.left_by(&new, &self.local, wanted);
                new.mark_former(old);
                new.remember(old, wanted);
                *old = new;
                return before;
            }
            (None, Some(new)) => {
                shard.insert_unique(hash, new, |row| self.hash(&row.id));
            }
            (Some(_), None) => {
                if let Ok(entry) = shard.find_entry(hash, |row| row.id == *id) {
                    entry.remove();
                }
            }
            (None, None) => {}
        }
        None
    }

    /// A copy has gone that may have come and gone between two looks at the registry.
    pub(crate) fn was_on(&self, id: &ChildId, pid: &Pid) {
        let hash = self.hash(id);
        let member = self.cell(pid.member());
        let mut shard = self.shard(hash).write().unwrap_or_else(PoisonError::into_inner);
        let Some(row) = shard.find_mut(hash, |row| row.id == *id) else { return };
        if row.placed.len() < self.wanted.load(Ordering::Relaxed) && !row.is_on(&pid.node) {
            let (sequence, role) = (pid.sequence, Role::Active);
            row.placed.push(Placed {
                member,
                sequence,
                counter: 0,
                issuer: None,
                lineage: 0,
                role,
                gone: true,
                former: false,
            });
        }
    }

    /// Installs the view: from here on, no row of a life other than those of `shown` is shown. (A member whose boot was
    /// raised goes by another one in `members` than in its pids.)
    pub(crate) fn install(&self, members: Vec<Member>, shown: &[Member]) {
        let mut cells = self.cells.lock().unwrap_or_else(PoisonError::into_inner);
        cells.retain(|member, cell| {
            let stays = shown.contains(member);
            if !stays {
                cell.alive.store(false, Ordering::Release);
            }
            stays
        });
        drop(cells);
        *self.members.write().unwrap_or_else(PoisonError::into_inner) = members.into();
    }

    /// The hub is left: nobody is in it, and nothing is found.
    pub(crate) fn close(&self) {
        self.install(Vec::new(), &[]);
        for shard in &self.shards {
            *shard.write().unwrap_or_else(PoisonError::into_inner) = HashTable::new();
        }
    }

    fn placed(&self, placement: Placement) -> Placed {
        let Placement { pid, role, token } = placement;
        let sequence = pid.sequence;
        let issuer = Member { node: token.node, boot: token.boot };
        let member = self.cell(pid.member());
        let issuer = (issuer != member.member).then(|| Box::new(issuer));
        Placed {
            member,
            sequence,
            counter: token.counter,
            issuer,
            lineage: token.lineage,
            role,
            gone: false,
            former: false,
        }
    }

    fn cell(&self, member: Member) -> Arc<MemberCell> {
        let mut cells = self.cells.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cell) = cells.get(&member) {
            return cell.clone();
        }
        let cell =
            Arc::new(MemberCell { member: member.clone(), alive: AtomicBool::new(true), copies: AtomicUsize::new(0) });
        cells.insert(member, cell.clone());
        cell
    }

    // ---- reading: anybody

    pub(crate) fn protocols(&self) -> Arc<BTreeMap<NodeId, u16>> {
        self.protocols.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn is_locked(&self) -> bool {
        is_odd(self.locks.load(Ordering::Acquire))
    }

    pub(crate) fn pid(&self, id: &ChildId) -> Option<Pid> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        shard.find(hash, |row| row.id == *id)?.live().next().map(Placed::pid)
    }

    /// The spec of a declared child, and whether an instance of it runs.
    pub(crate) fn declared(&self, id: &ChildId) -> Option<(Arc<ChildSpec>, bool)> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        let row = shard.find(hash, |row| row.id == *id)?;
        Some((row.spec.clone()?, row.live().next().is_some()))
    }

    /// The member whose instance a new one on this node replaces.
    pub(crate) fn predecessor(&self, id: &ChildId) -> Option<Member> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        let known = shard.find(hash, |row| row.id == *id)?.placed.iter().filter(|placed| !placed.former);
        let all_run = known.clone().count() >= self.wanted.load(Ordering::Relaxed);
        let replaced = known.filter(|placed| all_run || !placed.is_live());
        Some(replaced.min_by_key(|placed| (*placed.node() != self.local, placed.is_live()))?.member.member.clone())
    }

    pub(crate) fn pids(&self, id: &ChildId) -> Vec<Pid> {
        let hash = self.hash(id);
        let shard = self.read(hash);
        let row = shard.find(hash, |row| row.id == *id);
        row.map_or_else(Vec::new, |row| row.live().map(Placed::pid).collect())
    }

    pub(crate) fn lookup(&self, id: &ChildId) -> Option<ChildLookup> {
        let hash = self.hash(id);
        let (found, stale) = self.marked(|| self.read(hash).find(hash, |row| row.id == *id)?.lookup());
        found.map(|lookup| marked(lookup, stale))
    }

    /// Running children, those of one member or of all, whose recipe passes `wanted`, sorted by name.
    pub(crate) fn list(&self, only: Option<&Member>, wanted: impl Fn(&ChildSpec) -> bool) -> ChildList {
        let (mut children, stale) = self.marked(|| self.running(only, wanted));
        children.sort_unstable();
        ChildList { children, stale }
    }

    fn running(&self, only: Option<&Member>, wanted: impl Fn(&ChildSpec) -> bool) -> Vec<(ChildId, Vec<Pid>)> {
        let mut list = Vec::new();
        for shard in &self.shards {
            let shard = shard.read().unwrap_or_else(PoisonError::into_inner);
            for row in shard.iter().filter(|row| row.spec.as_deref().is_some_and(&wanted)) {
                let here = |placed: &&Placed| only.is_none_or(|only| placed.member.member == *only);
                let pids: Vec<Pid> = row.live().filter(here).map(Placed::pid).collect();
                if !pids.is_empty() {
                    list.push((row.id.clone(), pids));
                }
            }
        }
        list
    }

    pub(crate) fn dump(&self) -> BTreeMap<ChildId, ChildLookup> {
        let (rows, stale) = self.marked(|| {
            let mut rows = Vec::new();
            for shard in &self.shards {
                let shard = shard.read().unwrap_or_else(PoisonError::into_inner);
                rows.extend(shard.iter().filter_map(|row| Some((row.id.clone(), row.lookup()?))));
            }
            rows
        });
        rows.into_iter().map(|(id, lookup)| (id, marked(lookup, stale))).collect()
    }

    /// Reads, and says whether the hub was locked at any moment meanwhile. (Whoever sees a row or a cell that was written
    /// under a lock sees that lock, too: the one was written after the other.)
    fn marked<T>(&self, read: impl FnOnce() -> T) -> (T, bool) {
        let before = self.locks.load(Ordering::Acquire);
        let found = read();
        (found, is_odd(before) || self.locks.load(Ordering::Acquire) != before)
    }

    /// How many copies run on each member of the view that runs any.
    pub(crate) fn copies(&self) -> BTreeMap<Member, usize> {
        let cells = self.cells.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = cells.values().map(|cell| (cell.member.clone(), cell.copies.load(Ordering::Relaxed)));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().unwrap_or_else(PoisonError::into_inner).len()).sum()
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

    pub(crate) fn steering(&self) -> Arc<Steering> {
        self.steering.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn hash(&self, id: &ChildId) -> u64 {
        xxh3_64_with_seed(id.as_str().as_bytes(), self.seed)
    }

    fn shard(&self, hash: u64) -> &RwLock<HashTable<Row>> {
        // The table uses the low bits and the top seven: take others.
        let shard = usize::try_from(hash >> 32).unwrap_or_default() % SHARDS;
        &self.shards[shard]
    }

    fn read(&self, hash: u64) -> RwLockReadGuard<'_, HashTable<Row>> {
        self.shard(hash).read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One row replaces another. The count of a member that has a copy in both is not touched, so no reader sees it flicker.
fn recount(old: Option<&Row>, new: Option<&Row>) {
    fn only<'a>(row: Option<&'a Row>, other: Option<&'a Row>) -> impl Iterator<Item = &'a AtomicUsize> {
        let cells = |row: Option<&'a Row>| row.into_iter().flat_map(Row::live).map(|placed| &placed.member);
        let first = cells(row)
            .enumerate()
            .filter(move |(at, cell)| !cells(row).take(*at).chain(cells(other)).any(|same| Arc::ptr_eq(same, cell)));
        first.map(|(_, cell)| &cell.copies)
    }
    for copies in only(old, new) {
        copies.fetch_sub(1, Ordering::Relaxed);
    }
    for copies in only(new, old) {
        copies.fetch_add(1, Ordering::Relaxed);
    }
}

impl Row {
    fn live(&self) -> impl Iterator<Item = &Placed> {
        self.placed.iter().filter(|placed| placed.is_live())
    }

    fn is_on(&self, node: &NodeId) -> bool {
        self.placed.iter().any(|placed| placed.node() == node)
    }

    /// Where the copy ran whose place one on this node takes in the next row: one that is gone or, where one is to run, the one that there
    /// was.
    fn left_by(&self, next: &Row, here: &NodeId, wanted: usize) -> Option<NodeId> {
        if self.is_on(here) || !next.is_on(here) {
            return None;
        }
        let replaced = self.placed.iter().find(|placed| !next.is_on(placed.node()));
        replaced.or_else(|| self.placed.first().filter(|_| wanted == 1)).map(|placed| placed.node().clone())
    }

    /// Marks the copies of a start that was removed, in both rows.
    fn mark_former(&mut self, before: &mut Row) {
        let removed =
            before.spec.as_ref().is_some_and(|old| self.spec.as_ref().is_none_or(|new| !Arc::ptr_eq(old, new)));
        for old in before.placed.iter_mut().filter(|old| removed || old.former) {
            old.former = true;
            for new in &mut self.placed {
                new.former |= new.sequence == old.sequence && new.member.member == old.member.member;
            }
        }
    }

    /// Copies that have gone are remembered until others run in their place.
    fn remember(&mut self, before: &mut Row, wanted: usize) {
        for mut placed in before.placed.drain(..) {
            if self.placed.len() >= wanted {
                return;
            }
            if !self.is_on(placed.node()) {
                placed.gone = true;
                self.placed.push(placed);
            }
        }
    }

    fn lookup(&self) -> Option<Lookup> {
        let placements: Vec<_> = self.live().map(Placed::placement).collect();
        // A row that a gone member alone upheld says nothing any more.
        (self.spec.is_some() || !placements.is_empty()).then(|| Lookup { spec: self.spec.clone(), placements })
    }
}

impl Placed {
    fn is_live(&self) -> bool {
        !self.gone && self.member.alive.load(Ordering::Acquire)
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
        let (node, boot) = (issuer.node.clone(), issuer.boot);
        let token = Token { lineage: self.lineage, counter: self.counter, node, boot };
        Placement { pid: self.pid(), role: self.role, token }
    }
}

fn is_odd(locks: u64) -> bool {
    locks % 2 == 1
}

fn marked(lookup: Lookup, stale: bool) -> ChildLookup {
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

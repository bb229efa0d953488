//! The registry: which children should exist (the declared set), and where they run (the placements). The two tables
//! have different rules, but share one ordered map because every query is about a child or a range of children.
//!
//! The declared set is a delta observed-remove map (Almeida, Shoker, Baquero: "Delta state replicated data types",
//! 2018). Only a user's start creates a dot (a unique id), and a stop removes the dots that it observed. A causal
//! context records every dot ever seen, in one number for each incarnation. A placement has one writer: the member that
//! runs the instance.

mod attachments;
#[cfg(feature = "buggify")]
mod audit;
mod context;
mod counters;
mod declared;
mod journal;
mod key;
mod key_map;
mod metadata;
mod origins;
mod placements;
mod small_list;
#[cfg(test)]
mod steps;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use crate::hashing::{Subject, stable_hash};
use crate::id::{Boot, ChildId, Member, Pid, Token};
use crate::membership::view::ChildSummary;
use crate::site::supervision::visits::VisitCounter;
use crate::spec::{ChildSpec, Role};
use crate::util::sabotage::InjectedDefect;
use crate::util::uncompared::Uncompared;
use crate::wire::protocol::{Assignment, RowState};

pub(crate) use attachments::AttachOutcome;
pub(crate) use context::{ALL_STARTS, Context};
pub(crate) use declared::{DeclareOutcome, ListingPart, MAX_CONCURRENT_STARTS};
pub(crate) use key::{Dot, Key};
use key_map::KeyMap;
pub(crate) use origins::{MAX_ORIGINS, digest_of_seen};
pub(crate) use placements::{Host, HostIx, ME, Row};
use small_list::SmallList;

/// How many buckets the digest of the declared set has.
pub(crate) const BUCKETS: usize = 1_024;

/// The registry's entry for one child.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lookup {
    /// The child's spec, with its current metadata. `None` if the child is no longer declared, but a copy still runs.
    pub spec: Option<Arc<ChildSpec>>,
    /// The child's running copies on members of the view, the active copy first.
    pub placements: Vec<Placement>,
}

/// One running copy of a child.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Placement {
    /// The instance's id, which also names its node.
    pub pid: Pid,
    /// The copy's role.
    pub role: Role,
    /// The copy's fencing token.
    pub token: Token,
}

/// One start of a child that no stop has removed yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Start {
    pub(crate) dot: Dot,
    /// The spec as it was declared. Strategies read this spec, so a change of metadata moves no child.
    pub(crate) spec: Arc<ChildSpec>,
    attached: Option<Box<attachments::Attachments>>,
}

impl Start {
    /// The nodes that the start is pinned to, if any.
    pub(crate) fn pin(&self) -> Option<&Assignment> {
        self.attached.as_ref()?.pin.as_ref()
    }

    /// Whether the start is pinned to nodes or requires node labels, either of which affects where the child runs.
    pub(crate) fn is_constrained(&self) -> bool {
        self.pin().is_some() || !self.spec.requires.is_empty()
    }
}

/// The declared starts of one child, and its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Record {
    /// Concurrent starts, the winner first.
    starts: SmallList<Start>,
    /// Each member's record of its instance of the child. Includes hidden records, such as those of lost members, until
    /// a sweep removes them.
    rows: SmallList<Row>,
}

impl Record {
    /// The start that wins among the child's concurrent starts. Instances are created from its spec.
    pub(crate) fn winner(&self) -> Option<&Start> {
        self.starts.first()
    }

    /// The inputs that determine which nodes should run the child. `None` if the child is not declared.
    pub(crate) fn placement_subject<'a>(&'a self, key: &Key) -> Option<Subject<'a>> {
        let start = self.winner()?;
        Some(Subject { hash: key.hash, spec: Some(&start.spec), assigned: start.pin() })
    }

    pub(crate) fn starts(&self) -> &[Start] {
        &self.starts
    }

    pub(crate) fn has(&self, dot: Dot) -> bool {
        self.starts.iter().any(|start| start.dot == dot)
    }

    /// The row that records this node's own instance of the child, if any.
    pub(crate) fn own_row(&self) -> Option<&Row> {
        self.rows.iter().find(|row| row.host == ME)
    }

    pub(crate) fn rows(&self) -> &[Row] {
        &self.rows
    }

    fn is_empty(&self) -> bool {
        self.starts.is_empty() && self.rows.is_empty()
    }
}

/// The declared set and the placements, as this node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Registry {
    records: KeyMap<Record>,
    origins: origins::Origins,
    seen: Context,
    early_attachments: attachments::EarlyAttachments,
    bucket_digests: Vec<u64>,
    root_digest: u64,
    metadata_digests: metadata::Digests,
    journal: Uncompared<journal::Journal>,
    declared_count: usize,
    /// How many starts have a pin or require labels.
    constrained_start_count: usize,
    hosts: Vec<Host>,
    /// Counts visited records, so that simulations can bound the work of a step.
    pub(crate) visits: VisitCounter,
    pub(crate) defect: InjectedDefect,
}

impl Registry {
    pub(crate) fn new(me: Member, pid_boot: Boot) -> Self {
        Self {
            records: KeyMap::new(),
            origins: origins::Origins::default(),
            seen: Context::default(),
            early_attachments: attachments::EarlyAttachments::default(),
            bucket_digests: alloc::vec![0; BUCKETS],
            root_digest: 0,
            metadata_digests: metadata::Digests::default(),
            journal: Uncompared::default(),
            declared_count: 0,
            constrained_start_count: 0,
            hosts: alloc::vec![Host::new(me, pid_boot)],
            visits: VisitCounter::default(),
            defect: InjectedDefect::default(),
        }
    }

    /// Looks up a child. Returns `None` if it is neither declared nor running.
    #[must_use]
    pub fn lookup(&self, id: &ChildId) -> Option<Lookup> {
        self.lookup_of(self.record(&Key::new(id))?)
    }

    /// The specs of all declared starts of a child, the winner first. The others are concurrent starts, such as those
    /// from another side of a partition, and stay dormant until a stop removes them. These specs lack later changes of
    /// metadata, which [`Registry::lookup`] has.
    pub fn declared(&self, id: &ChildId) -> impl Iterator<Item = &Arc<ChildSpec>> {
        let starts = self.record(&Key::new(id)).map_or(&[][..], Record::starts);
        starts.iter().map(|start| &start.spec)
    }

    /// Every child that is declared or running, in the order of their hashes.
    pub fn iter(&self) -> impl Iterator<Item = (&ChildId, Lookup)> {
        self.records
            .iter()
            .inspect(|_| self.visits.add(1))
            .filter_map(|(key, record)| Some((&key.id, self.lookup_of(record)?)))
    }

    /// How many children are declared.
    #[must_use]
    pub fn len(&self) -> usize {
        self.declared_count
    }

    /// Whether no child is declared.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.declared_count == 0
    }

    /// A digest of the declared set. It is equal on two nodes that agree.
    #[must_use]
    pub fn declared_digest(&self) -> u64 {
        self.root_digest()
    }

    /// Whether any start has a pin or requires labels.
    pub(crate) fn has_constrained_starts(&self) -> bool {
        self.constrained_start_count > 0
    }

    /// Summarizes the children that have records. Lists their hashes if there are at most `few`, and none has a pin or
    /// requires labels.
    pub(crate) fn children_summary(&self, few: usize) -> ChildSummary {
        if self.has_constrained_starts() {
            ChildSummary::PinnedOrLabelled
        } else if self.records.len() <= few {
            self.visits.add(self.records.len());
            ChildSummary::Few(self.records.iter().map(|(key, _)| key.hash).collect())
        } else {
            ChildSummary::Many
        }
    }

    pub(crate) fn record(&self, key: &Key) -> Option<&Record> {
        self.visits.add(1);
        self.records.get(key)
    }

    /// Prepares for lookups of these children, which are then faster in a large registry.
    pub(crate) fn prefetch<'a>(&self, ids: impl Iterator<Item = &'a ChildId>) {
        self.records.prefetch(ids.map(|id| stable_hash(id.as_str().as_bytes())));
    }

    /// The records from `from` up to and including those with the hash `to`, in order.
    pub(crate) fn range(&self, from: &RangeStart, to: u64) -> impl Iterator<Item = (&Key, &Record)> {
        let records = self.records.iter_from(from).take_while(move |(key, _)| key.hash <= to);
        records.inspect(|_| self.visits.add(1))
    }

    /// `None` if the child is neither declared nor running.
    pub(crate) fn lookup_of(&self, record: &Record) -> Option<Lookup> {
        let mut placements = Vec::with_capacity(record.rows.len());
        let running = record
            .rows
            .iter()
            .filter(|row| row.state == RowState::Running && self.is_visible(row.host));
        for row in running {
            placements.push(self.placement(row));
        }

        placements.sort_unstable_by(|a, b| (a.role, &a.pid).cmp(&(b.role, &b.pid)));
        let spec = record.winner().map(|start| start.current_spec().clone());
        (spec.is_some() || !placements.is_empty()).then_some(Lookup { spec, placements })
    }

    /// Runs `change` on the record of `key`. Creates the record if it is missing, and removes it if it ends up empty.
    fn edit<R>(&mut self, key: &Key, change: impl FnOnce(&mut Record) -> R) -> R {
        self.visits.add(1);
        if let Some(record) = self.records.get_mut(key) {
            let result = change(record);
            if record.is_empty() {
                self.records.remove(key);
            }
            return result;
        }

        let mut record = Record::default();
        let result = change(&mut record);
        if !record.is_empty() {
            self.records.insert(key.clone(), record);
        }

        result
    }

    /// This node's row for a child.
    pub(crate) fn own_row(&self, key: &Key) -> Option<&Row> {
        self.record(key)?.own_row()
    }

    /// The visible rows of other members for a child.
    pub(crate) fn peer_rows(&self, key: &Key) -> impl Iterator<Item = &Row> + use<'_> {
        self.record(key).into_iter().flat_map(|record| record.peer_rows(self))
    }

    /// The start from which a child's instances are started.
    pub(crate) fn winner(&self, key: &Key) -> Option<&Start> {
        self.record(key)?.winner()
    }

    /// The child's start with this id, if it is declared.
    pub(crate) fn start(&self, key: &Key, dot: Dot) -> Option<&Start> {
        self.record(key)?.starts().iter().find(|start| start.dot == dot)
    }
}

/// Where a walk over the registry begins.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RangeStart {
    /// At the first child with this hash or a higher one.
    Hash(u64),
    /// Just after this child.
    After(Key),
}

impl RangeStart {
    fn hash(&self) -> u64 {
        match self {
            RangeStart::Hash(hash) => *hash,
            RangeStart::After(key) => key.hash,
        }
    }

    fn bound(&self) -> Bound<Key> {
        match self {
            RangeStart::Hash(hash) => Bound::Included(Key { hash: *hash, id: lowest_id() }),
            RangeStart::After(key) => Bound::Excluded(key.clone()),
        }
    }

    /// Whether the walk begins after `key`.
    fn is_after(&self, key: &Key) -> bool {
        match self {
            RangeStart::Hash(hash) => key.hash < *hash,
            RangeStart::After(last) => key <= last,
        }
    }
}

/// The smallest possible child id: a space is the lowest character allowed.
fn lowest_id() -> ChildId {
    #[expect(clippy::expect_used, reason = "a constant that passes the check")]
    ChildId::new(" ").expect("a valid id")
}

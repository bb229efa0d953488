//! The indexes of one table of the mirror, with which a query reads only the rows that it returns.
//!
//! The index of terms always exists. Only an admin interface needs the order of ids and the tally, so the first reader
//! builds each, and the driver then keeps them up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use process_hub_core::id::ChildId;
use process_hub_core::spec::{ChildSpec, MetaValue};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Row;
use crate::child::shards::is_shard;

/// A property by which the mirror finds children. All but the kind have an index, which spares it the other children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Term<'a> {
    /// The child's metadata has this key, with this text.
    Text(&'a str, &'a str),
    /// A copy of the child runs on this node.
    Local,
    /// The child is a shard of durable children.
    Shard,
    /// The child is of this kind. An index of kinds would cost every child memory, and spare few rows.
    Kind(&'a str),
}

impl Term<'_> {
    pub(super) fn has_index(self) -> bool {
        !matches!(self, Term::Kind(_))
    }

    /// Two terms may share a hash, so a query still tests each row that it finds. `None` for a term without an index.
    fn hash(self, seed: u64) -> Option<u32> {
        match self {
            Term::Text(key, text) => {
                Some(xxh3_64_with_seed(text.as_bytes(), xxh3_64_with_seed(key.as_bytes(), seed)) as u32)
            }
            Term::Local => Some(0),
            Term::Shard => Some(1),
            Term::Kind(_) => None,
        }
    }
}

impl Row {
    pub(super) fn has_all(&self, terms: &[Term<'_>]) -> bool {
        terms.iter().all(|term| self.has(*term))
    }

    pub(super) fn has(&self, term: Term<'_>) -> bool {
        let spec = self.spec.as_deref();
        match term {
            Term::Text(key, text) => {
                matches!(spec.and_then(|spec| spec.metadata.get(key)), Some(MetaValue::Text(value)) if value == text)
            }
            Term::Local => self.live().any(|placed| placed.member.is_local),
            Term::Shard => spec.is_some_and(is_shard),
            Term::Kind(kind) => spec.is_some_and(|spec| spec.kind.as_str() == kind),
        }
    }
}

/// The properties of a row that the indexes depend on.
pub(super) struct Entry {
    spec: Option<Arc<ChildSpec>>,
    /// Ignores whether the member is alive, which changes without a change of the row.
    is_local: bool,
    is_running: bool,
}

impl Entry {
    pub(super) fn of(row: &Row) -> Self {
        Self {
            spec: row.spec.clone(),
            is_local: row.copies.iter().any(|placed| placed.member.is_local && !placed.has_ended),
            is_running: row.live().next().is_some(),
        }
    }

    fn has_same_terms(&self, other: &Self) -> bool {
        self.is_local == other.is_local && self.spec.as_ref().map(Arc::as_ptr) == other.spec.as_ref().map(Arc::as_ptr)
    }

    fn is_shard(&self) -> bool {
        self.spec.as_deref().is_some_and(is_shard)
    }

    fn for_each_term(&self, mut each: impl FnMut(Term<'_>)) {
        if self.is_local {
            each(Term::Local);
        }
        if self.is_shard() {
            each(Term::Shard);
        }

        let Some(spec) = &self.spec else { return };
        for (key, value) in spec.metadata.iter() {
            if let MetaValue::Text(text) = value {
                each(Term::Text(key, text));
            }
        }
    }
}

/// Numbers of children.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tally {
    /// The children that should run or do run.
    pub total: usize,
    /// The children with a running copy.
    pub running: usize,
}

/// The tallies of the ordinary children and of the shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tallies {
    /// The children that are no shards.
    pub children: Tally,
    /// The shards.
    pub shards: Tally,
}

impl Tallies {
    /// `step` adds or subtracts.
    fn update(&mut self, entry: &Entry, step: fn(usize, usize) -> usize) {
        let tally = if entry.is_shard() { &mut self.shards } else { &mut self.children };
        tally.total = step(tally.total, usize::from(entry.spec.is_some() || entry.is_running));
        tally.running = step(tally.running, usize::from(entry.is_running));
    }

    pub(super) fn add(&mut self, other: Self) {
        for (sum, part) in [(&mut self.children, other.children), (&mut self.shards, other.shards)] {
            sum.total += part.total;
            sum.running += part.running;
        }
    }
}

/// Refers to a row by its position in the table.
pub(super) struct Indexes {
    seed: u64,
    /// The hash of each term of each row, with the row's position.
    terms: BTreeSet<(u32, u32)>,
    order: OnceLock<BTreeMap<ChildId, u32>>,
    tallies: OnceLock<Tallies>,
}

impl Indexes {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, terms: BTreeSet::new(), order: OnceLock::new(), tallies: OnceLock::new() }
    }

    // ---- writing

    pub(super) fn insert(&mut self, at: u32, row: &Row) {
        let entry = Entry::of(row);
        self.insert_terms(at, &entry);
        if let Some(order) = self.order.get_mut() {
            order.insert(row.id.clone(), at);
        }
        if let Some(tallies) = self.tallies.get_mut() {
            tallies.update(&entry, usize::saturating_add);
        }
    }

    pub(super) fn remove(&mut self, at: u32, row: &Row) {
        let entry = Entry::of(row);
        self.remove_terms(at, &entry);
        if let Some(order) = self.order.get_mut() {
            order.remove(&row.id);
        }
        if let Some(tallies) = self.tallies.get_mut() {
            tallies.update(&entry, usize::saturating_sub);
        }
    }

    /// Follows a change of a row that keeps its id and position.
    pub(super) fn replace(&mut self, at: u32, old: &Entry, new: &Entry) {
        if !old.has_same_terms(new) {
            self.remove_terms(at, old);
            self.insert_terms(at, new);
        }

        if let Some(tallies) = self.tallies.get_mut() {
            tallies.update(old, usize::saturating_sub);
            tallies.update(new, usize::saturating_add);
        }
    }

    /// Makes the next reader count again. A member's departure ends copies without a change of their rows.
    pub(super) fn forget_tallies(&mut self) {
        self.tallies.take();
    }

    fn insert_terms(&mut self, at: u32, entry: &Entry) {
        entry.for_each_term(|term| {
            if let Some(hash) = term.hash(self.seed) {
                self.terms.insert((hash, at));
            }
        });
    }

    fn remove_terms(&mut self, at: u32, entry: &Entry) {
        entry.for_each_term(|term| {
            if let Some(hash) = term.hash(self.seed) {
                self.terms.remove(&(hash, at));
            }
        });
    }

    // ---- reading

    /// The positions of the rows that may have the rarest of the terms. `None` if no term has an index.
    pub(super) fn candidates(&self, terms: &[Term<'_>]) -> Option<impl Iterator<Item = u32>> {
        let hashes: SmallVec<u32, 2> = terms.iter().filter_map(|term| term.hash(self.seed)).collect();
        let rarest = match hashes[..] {
            [] => return None,
            [only] => only,
            _ => self.rarest(&hashes),
        };
        Some(self.positions(rarest))
    }

    /// Reads the positions of all terms in turns, so that it stops after those of the rarest. Needs at least one term.
    fn rarest(&self, hashes: &[u32]) -> u32 {
        let mut lists: SmallVec<_, 2> = hashes.iter().map(|hash| self.positions(*hash)).collect();
        loop {
            for (hash, list) in hashes.iter().zip(lists.iter_mut()) {
                if list.next().is_none() {
                    return *hash;
                }
            }
        }
    }

    fn positions(&self, hash: u32) -> impl Iterator<Item = u32> {
        // An open range needs one search of the tree, and a closed one two.
        let from_first = self.terms.range((hash, 0)..);
        from_first.take_while(move |(other, _)| *other == hash).map(|(_, at)| *at)
    }

    /// The positions of the rows whose ids come after `after`, in the order of the ids. `rows` are all rows.
    pub(super) fn in_order<'a>(
        &self,
        after: Option<&ChildId>,
        rows: impl Iterator<Item = &'a Row>,
    ) -> impl Iterator<Item = u32> {
        let order = self.order.get_or_init(|| rows.map(|row| row.id.clone()).zip(0..).collect());
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        order.range::<ChildId, _>((from, Bound::Unbounded)).map(|(_, at)| *at)
    }

    /// `rows` are all rows.
    pub(super) fn tallies<'a>(&self, rows: impl Iterator<Item = &'a Row>) -> Tallies {
        *self.tallies.get_or_init(|| {
            let mut tallies = Tallies::default();
            for row in rows {
                tallies.update(&Entry::of(row), usize::saturating_add);
            }
            tallies
        })
    }
}

//! Lists and counts the children that have all of some [`Term`]s. Without terms, a query reads every row.
//!
//! With [`Term::Local`], a result has only the copies on this node.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLockReadGuard};

use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::registry::Lookup;
use process_hub_core::spec::ChildSpec;

use super::index::Tallies;
use super::table::Table;
use super::{ChildList, ChildLookup, PlacedCopy, ReadView, Row, Term, with_stale_flag};

/// A declared child, and the node that serves it.
type Selected = (Arc<ChildSpec>, Option<NodeId>);

impl ReadView {
    /// Locks one table at a time.
    pub(super) fn tables(&self) -> impl Iterator<Item = RwLockReadGuard<'_, Table>> {
        self.shards
            .iter()
            .map(|table| table.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Calls `each` for the children that should run or do run. Returns whether their rows may be out of date.
    pub(super) fn visit(&self, terms: &[Term<'_>], mut each: impl FnMut(&Row)) -> bool {
        let ((), stale) = self.read_with_staleness(|| {
            for table in self.tables() {
                table.visit(terms, &mut each);
            }
        });
        stale
    }

    /// The declared children that run, sorted by name.
    pub(crate) fn list(&self, terms: &[Term<'_>]) -> ChildList {
        let mut children = Vec::new();
        let stale = self.visit(terms, |row| {
            let pids: Vec<_> = selected_copies(row, terms).map(PlacedCopy::pid).collect();
            if row.spec.is_some() && !pids.is_empty() {
                children.push((row.id.clone(), pids));
            }
        });

        children.sort_unstable();
        ChildList { children, stale }
    }

    /// The declared children, sorted by name, and whether the list may be out of date.
    pub(crate) fn select(&self, terms: &[Term<'_>]) -> (Vec<Selected>, bool) {
        let mut children = Vec::new();
        let stale = self.visit(terms, |row| {
            if let Some(spec) = &row.spec {
                children.push((spec.clone(), row.live().next().map(|placed| placed.node().clone())));
            }
        });

        children.sort_unstable_by(|(one, _), (other, _)| one.id.cmp(&other.id));
        (children, stale)
    }

    pub(crate) fn lookups(&self, terms: &[Term<'_>]) -> BTreeMap<ChildId, ChildLookup> {
        let mut rows = Vec::new();
        let stale = self.visit(terms, |row| {
            let placements = selected_copies(row, terms).map(PlacedCopy::placement).collect();
            rows.push((row.id.clone(), Lookup { spec: row.spec.clone(), placements }));
        });

        rows.into_iter()
            .map(|(id, lookup)| (id, with_stale_flag(lookup, stale)))
            .collect()
    }

    pub(crate) fn count(&self, terms: &[Term<'_>]) -> usize {
        match terms {
            [] => self.len(),
            [Term::Local] => self.copy_counts().get(&self.local).copied().unwrap_or_default(),
            _ => {
                let mut count = 0;
                self.visit(terms, |_| count += 1);
                count
            }
        }
    }

    /// Omits the nodes without copies.
    pub(crate) fn copies_by_node(&self, terms: &[Term<'_>]) -> BTreeMap<NodeId, usize> {
        if let [] | [Term::Local] = terms {
            let counts = self.copy_counts().into_iter();
            let selected = counts.filter(|(member, _)| terms.is_empty() || *member == self.local);
            return selected.map(|(member, count)| (member.node, count)).collect();
        }

        let mut counts = BTreeMap::new();
        self.visit(terms, |row| {
            for placed in selected_copies(row, terms) {
                *counts.entry(placed.node().clone()).or_default() += 1;
            }
        });
        counts
    }

    pub(crate) fn tallies(&self) -> Tallies {
        let mut sum = Tallies::default();
        for table in self.tables() {
            sum.add(table.tallies());
        }
        sum
    }
}

fn selected_copies<'a>(row: &'a Row, terms: &[Term<'_>]) -> impl Iterator<Item = &'a PlacedCopy> + use<'a> {
    let only_local = terms.contains(&Term::Local);
    row.live().filter(move |placed| placed.member.is_local || !only_local)
}

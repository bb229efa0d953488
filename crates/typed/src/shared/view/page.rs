//! Lists the registry a page at a time, sorted by id. A page copies only a few rows, however many it reads.

use std::fmt;

use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::registry::Lookup;
use process_hub_core::spec::ChildSpec;

use super::{ChildLookup, PlacedCopy, ReadView, Row, Term, with_stale_flag};

/// A child in the registry, borrowed for the filter of [`Layer::page`](crate::layer::Layer::page).
#[derive(Clone, Copy)]
pub struct RegistryRow<'a>(&'a Row);

impl<'a> RegistryRow<'a> {
    /// The child's id.
    #[must_use]
    pub fn id(self) -> &'a ChildId {
        &self.0.id
    }

    /// The child's spec. `None` if the child was stopped and one of its instances is still shutting down.
    #[must_use]
    pub fn spec(self) -> Option<&'a ChildSpec> {
        self.0.spec.as_deref()
    }

    /// The nodes of its running copies.
    pub fn nodes(self) -> impl Iterator<Item = &'a NodeId> {
        self.0.live().map(PlacedCopy::node)
    }
}

impl fmt::Debug for RegistryRow<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RegistryRow").field(self.id()).finish()
    }
}

/// The result of [`Layer::page`](crate::layer::Layer::page).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RegistryPage {
    /// The children of this page, sorted by id.
    pub children: Vec<(ChildId, ChildLookup)>,
    /// How many children pass the filter and come before this page.
    pub before: usize,
    /// How many children pass the filter in all.
    pub total: usize,
}

/// Collects the `limit` rows with the lowest ids, and never holds more than twice that many.
struct Lowest {
    limit: usize,
    rows: Vec<(ChildId, Lookup)>,
    /// The lowest id that is known to lie beyond the page.
    beyond: Option<ChildId>,
}

impl Lowest {
    fn new(limit: usize) -> Self {
        Self { limit, rows: Vec::new(), beyond: None }
    }

    fn is_beyond(&self, row: &Row) -> bool {
        self.beyond.as_ref().is_some_and(|beyond| row.id >= *beyond)
    }

    fn offer(&mut self, row: &Row) {
        if self.is_beyond(row) {
            return;
        }

        self.rows.extend(row.lookup().map(|lookup| (row.id.clone(), lookup)));
        if self.rows.len() > self.limit.saturating_mul(2) {
            let (_, (first_dropped, _), _) = self.rows.select_nth_unstable_by(self.limit, |a, b| a.0.cmp(&b.0));
            self.beyond = Some(first_dropped.clone());
            self.rows.truncate(self.limit);
        }
    }

    fn into_children(mut self, stale: bool) -> Vec<(ChildId, ChildLookup)> {
        self.rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let page = self.rows.into_iter().take(self.limit);
        page.map(|(id, lookup)| (id, with_stale_flag(lookup, stale))).collect()
    }
}

impl ReadView {
    pub(crate) fn page(
        &self,
        terms: &[Term<'_>],
        after: Option<&ChildId>,
        limit: usize,
        mut filter: impl FnMut(RegistryRow<'_>) -> bool,
    ) -> RegistryPage {
        let mut lowest = Lowest::new(limit);
        let mut before = 0;
        let mut total = 0;
        let stale = self.visit(terms, |row| {
            if !filter(RegistryRow(row)) {
                return;
            }

            total += 1;
            if after.is_some_and(|after| row.id <= *after) {
                before += 1;
            } else {
                lowest.offer(row);
            }
        });

        RegistryPage { children: lowest.into_children(stale), before, total }
    }

    pub(crate) fn first(
        &self,
        terms: &[Term<'_>],
        after: Option<&ChildId>,
        limit: usize,
        mut filter: impl FnMut(RegistryRow<'_>) -> bool,
    ) -> Vec<(ChildId, ChildLookup)> {
        // The order of ids spares rows only if there is a limit, and no term that narrows the search.
        if terms.iter().any(|term| term.has_index()) || limit >= self.len() {
            return self.page(terms, after, limit, filter).children;
        }

        let mut lowest = Lowest::new(limit);
        let ((), stale) = self.read_with_staleness(|| {
            for table in self.tables() {
                for row in table.in_order(after) {
                    if lowest.is_beyond(row) {
                        break;
                    }
                    if row.is_shown() && row.has_all(terms) && filter(RegistryRow(row)) {
                        lowest.offer(row);
                    }
                }
            }
        });

        lowest.into_children(stale)
    }
}

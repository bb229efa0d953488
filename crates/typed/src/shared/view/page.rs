//! Paginated listing of the registry. The entries are not stored in order, so building a page visits all of them, but
//! copies only a few.

use std::fmt;
use std::sync::PoisonError;

use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::spec::ChildSpec;

use super::{ChildLookup, PlacedCopy, ReadView, Row, with_stale_flag};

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

impl ReadView {
    pub(crate) fn page(
        &self,
        after: Option<&ChildId>,
        limit: usize,
        mut filter: impl FnMut(RegistryRow<'_>) -> bool,
    ) -> RegistryPage {
        let mut rows = Vec::new();
        let mut before = 0;
        let mut total = 0;

        // The lowest id that is known to lie beyond the page.
        let mut beyond: Option<ChildId> = None;
        let ((), stale) = self.read_with_staleness(|| {
            for shard in &self.shards {
                let shard = shard.read().unwrap_or_else(PoisonError::into_inner);
                let shown = shard.iter().filter(|row| row.spec.is_some() || row.live().next().is_some());
                for row in shown.filter(|row| filter(RegistryRow(row))) {
                    total += 1;
                    if after.is_some_and(|after| row.id <= *after) {
                        before += 1;
                    } else if beyond.as_ref().is_none_or(|beyond| row.id < *beyond) {
                        rows.extend(row.lookup().map(|lookup| (row.id.clone(), lookup)));
                        if rows.len() > limit.saturating_mul(2) {
                            let (_, (first_dropped, _), _) = rows.select_nth_unstable_by(limit, |a, b| a.0.cmp(&b.0));
                            beyond = Some(first_dropped.clone());
                            rows.truncate(limit);
                        }
                    }
                }
            }
        });

        rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let children = rows
            .into_iter()
            .take(limit)
            .map(|(id, lookup)| (id, with_stale_flag(lookup, stale)))
            .collect();
        RegistryPage { children, before, total }
    }
}

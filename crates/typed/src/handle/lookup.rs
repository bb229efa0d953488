//! Looking up children in the read view (a local copy of the registry), without waiting for the driver.

use std::collections::BTreeMap;

use process_hub_core::id::{ChildId, NodeId, Pid};
use smallvec::SmallVec;

use crate::child::Child;
use crate::handle::{ChildRef, RawChildRef};
use crate::shared::Hub;
use crate::shared::view::{ChildList, ChildLookup, Term};

impl Hub {
    /// Looks up one child, which need not exist.
    pub fn child<'a>(&'a self, id: &'a ChildId) -> ChildEntry<'a> {
        ChildEntry { hub: self, id }
    }

    /// Looks up all children, or those that pass the filters set on the returned query.
    ///
    /// ```
    /// # fn example(hub: &process_hub::Hub) {
    /// for (id, pids) in hub.children().local().tagged("session").running() {
    ///     println!("{id} runs here as {}", pids[0]);
    /// }
    /// # }
    /// ```
    pub fn children(&self) -> ChildQuery<'_> {
        ChildQuery { hub: self, local: false, kind: None, metadata: Vec::new() }
    }
}

/// One name in this node's registry. Returned by [`Hub::child`]; each lookup reads the current state and never waits.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct ChildEntry<'a> {
    pub(crate) hub: &'a Hub,
    pub(crate) id: &'a ChildId,
}

impl ChildEntry<'_> {
    /// The serving instance; `None` if this node knows of none. To learn whether the result may be stale, use
    /// [`ChildEntry::lookup`].
    #[must_use]
    #[inline]
    pub fn pid(self) -> Option<Pid> {
        self.hub.0.view.pid(self.id)
    }

    /// All running copies, the active one first. To learn whether the result may be stale, use [`ChildEntry::lookup`].
    #[must_use]
    pub fn pids(self) -> Vec<Pid> {
        self.hub.0.view.pids(self.id)
    }

    /// The child's spec, and its copies with their roles and fencing tokens. The result is marked as stale while the
    /// hub is locked (has no quorum). `None` if the child is neither registered nor running.
    #[must_use]
    pub fn lookup(self) -> Option<ChildLookup> {
        self.hub.0.view.lookup(self.id)
    }

    /// A handle that sends messages of the kind `C`. Unlike [`Hub::child_ref`] it cannot fail, as the name is valid.
    #[must_use]
    pub fn typed<C: Child>(self) -> ChildRef<C> {
        ChildRef::new(self.hub.clone(), self.id.clone())
    }

    /// A handle that sends encoded messages, for callers that do not know the child's type.
    #[must_use]
    pub fn raw(self) -> RawChildRef {
        RawChildRef::new(self.hub.clone(), self.id.clone())
    }
}

/// A query of this node's registry. Returned by [`Hub::children`]. A child must pass every filter that is set.
///
/// Each filter except the kind has an index, so a query reads only the children that pass the rarest of those.
#[cfg_attr(not(doctest), doc = include_str!("../examples/child_query.md"))]
#[derive(Clone, Debug)]
#[must_use]
pub struct ChildQuery<'a> {
    pub(crate) hub: &'a Hub,
    pub(crate) local: bool,
    pub(crate) kind: Option<&'a str>,
    /// Metadata filters: each key with the text that it must have.
    pub(crate) metadata: Vec<(&'a str, &'a str)>,
}

impl<'a> ChildQuery<'a> {
    /// Keeps only the children that run on this node, and of their copies only the local ones.
    pub fn local(self) -> Self {
        Self { local: true, ..self }
    }

    /// Keeps only the children of the kind with this name, such as `Game::KIND`.
    pub fn of_kind(self, kind: &'a str) -> Self {
        Self { kind: Some(kind), ..self }
    }

    /// Keeps only the children whose metadata has this text under the key `tag`.
    pub fn tagged(self, tag: &'a str) -> Self {
        self.with_metadata("tag", tag)
    }

    /// Keeps only the children whose metadata has this text under this key.
    pub fn with_metadata(mut self, key: &'a str, text: &'a str) -> Self {
        self.metadata.push((key, text));
        self
    }

    /// The running children with their copies, sorted by name. The list is marked as stale while the hub is locked (has
    /// no quorum).
    #[must_use]
    pub fn running(&self) -> ChildList {
        self.hub.0.view.list(&self.terms())
    }

    /// The children that should run or do run, with their specs and copies. Each is marked as stale while the hub is
    /// locked (has no quorum).
    #[must_use]
    pub fn lookups(&self) -> BTreeMap<ChildId, ChildLookup> {
        self.hub.0.view.lookups(&self.terms())
    }

    /// The first `limit` of the [`lookups`](Self::lookups) whose names come after `after`, sorted by name. For the next
    /// page, pass the last name of this one; that child need not exist any more. A shorter page is the last.
    #[must_use]
    pub fn page(&self, after: Option<&ChildId>, limit: usize) -> Vec<(ChildId, ChildLookup)> {
        let mut page = self.hub.0.view.first(&self.terms(), after, limit, |_| true);
        if self.local {
            for (_, lookup) in &mut page {
                lookup.placements.retain(|copy| copy.pid.node == self.hub.member().node);
            }
        }
        page
    }

    /// How many children should run or do run. Reads no child, unless the query filters by kind or by metadata.
    #[must_use]
    pub fn count(&self) -> usize {
        self.hub.0.view.count(&self.terms())
    }

    /// How many copies of children run on each node; nodes without any are left out. Reads no child, unless the query
    /// filters by kind or by metadata.
    #[must_use]
    pub fn copies_by_node(&self) -> BTreeMap<NodeId, usize> {
        self.hub.0.view.copies_by_node(&self.terms())
    }

    pub(crate) fn terms(&self) -> SmallVec<Term<'a>, 2> {
        let texts = self.metadata.iter().map(|&(key, text)| Term::Text(key, text));
        texts
            .chain(self.local.then_some(Term::Local))
            .chain(self.kind.map(Term::Kind))
            .collect()
    }
}

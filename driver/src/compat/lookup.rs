//! Lookup methods that [`Hub::child`], [`Hub::children`] and [`Hub::members`] replace.

use std::collections::BTreeMap;

use process_hub_core::id::{ChildId, NodeId, Pid};

use crate::shared::Hub;
use crate::view::{ChildList, ChildLookup};

/// Which children a listing includes.
// The glob in `process-hub` ignores a hidden re-export, so the type itself is hidden from other crates. This crate's own
// rustdoc must see the type, or the semver check would miss its auto traits.
#[cfg_attr(not(doc), doc(hidden))]
#[deprecated(note = "use `hub.children()`, with `.local()` for this node")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ListScope {
    /// The children on all nodes that are currently members of the hub.
    #[default]
    Global,
    /// The children on this node.
    Local,
}

impl Hub {
    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).pid()`")]
    #[must_use]
    pub fn get_pid(&self, id: &ChildId) -> Option<Pid> {
        self.child(id).pid()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).pids()`")]
    #[must_use]
    pub fn get_pids(&self, id: &ChildId) -> Vec<Pid> {
        self.child(id).pids()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).lookup()`")]
    #[must_use]
    pub fn child_lookup(&self, id: &ChildId) -> Option<ChildLookup> {
        self.child(id).lookup()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.children().running()` or `hub.children().local().running()`")]
    #[must_use]
    pub fn process_list(&self, scope: ListScope) -> ChildList {
        if scope == ListScope::Local {
            self.children().local()
        } else {
            self.children()
        }
        .running()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.children().tagged(tag).running()`")]
    #[must_use]
    pub fn tag_query(&self, tag: &str) -> ChildList {
        self.children().tagged(tag).running()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.children().with_metadata(key, text).running()`")]
    #[must_use]
    pub fn metadata_query(&self, key: &str, text: &str) -> ChildList {
        self.children().with_metadata(key, text).running()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.children().lookups()`")]
    #[must_use]
    pub fn registry_dump(&self) -> BTreeMap<ChildId, ChildLookup> {
        self.children().lookups()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.children().count()`")]
    #[must_use]
    pub fn child_count(&self) -> usize {
        self.children().count()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.children().copies_by_node()`")]
    #[must_use]
    pub fn copies_by_node(&self) -> BTreeMap<NodeId, usize> {
        self.children().copies_by_node()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.members()`")]
    #[must_use]
    pub fn nodes(&self, include_local: bool) -> Vec<NodeId> {
        self.members()
            .iter()
            .map(|member| &member.node)
            .filter(|node| include_local || **node != self.member().node)
            .cloned()
            .collect()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.is_locked()`")]
    #[must_use]
    pub fn is_partitioned(&self) -> bool {
        self.is_locked()
    }
}

//! The results of lookups, each with a flag for whether it may be out of date.

use std::ops::Deref;
use std::sync::Arc;
use std::{slice, vec};

use process_hub_core::id::{ChildId, Pid};
use process_hub_core::registry::Placement;
use process_hub_core::spec::ChildSpec;

/// One child, as this node's registry shows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ChildLookup {
    /// The child's spec, with its metadata. `None` if the child was stopped and one of its instances is still shutting
    /// down.
    pub spec: Option<Arc<ChildSpec>>,
    /// The child's running copies on the hub's current members, the active copy first.
    pub placements: Vec<Placement>,
    /// Whether the hub was locked (had no quorum) during the lookup, so that the result may be out of date.
    pub stale: bool,
}

/// Running children with their copies, sorted by name. Dereferences to a slice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ChildList {
    /// Each child, and its copies, the active one first.
    pub children: Vec<(ChildId, Vec<Pid>)>,
    /// Whether the hub was locked (had no quorum) during the lookup, so that the result may be out of date.
    pub stale: bool,
}

impl Deref for ChildList {
    type Target = [(ChildId, Vec<Pid>)];

    fn deref(&self) -> &Self::Target {
        &self.children
    }
}

impl IntoIterator for ChildList {
    type Item = (ChildId, Vec<Pid>);
    type IntoIter = vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.children.into_iter()
    }
}

impl<'a> IntoIterator for &'a ChildList {
    type Item = &'a (ChildId, Vec<Pid>);
    type IntoIter = slice::Iter<'a, (ChildId, Vec<Pid>)>;

    fn into_iter(self) -> Self::IntoIter {
        self.children.iter()
    }
}

//! The properties of a child that, together with the view, determine which nodes own it.

use alloc::sync::Arc;

use crate::spec::{ChildSpec, Labels};
use crate::wire::protocol::Assignment;

/// The properties of a child that determine its owners.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    /// The hash of the child's id.
    pub(crate) hash: u64,
    /// The child's spec, if the child is declared, that is, has been started and not stopped.
    pub(crate) spec: Option<&'a Arc<ChildSpec>>,
    /// Its explicit assignment to nodes (pin), which overrides the distribution strategy.
    pub(crate) assigned: Option<&'a Assignment>,
}

impl<'a> Subject<'a> {
    /// The properties of a child for which the registry has no spec: only the hash of its id is known.
    pub(crate) fn undeclared(hash: u64) -> Self {
        Self { hash, spec: None, assigned: None }
    }

    /// The labels that a node must have to run the child; `None` if the child requires none.
    pub(crate) fn required_labels(&self) -> Option<&'a Labels> {
        self.spec.map(|spec| &spec.requires).filter(|labels| !labels.is_empty())
    }
}

//! The properties of a child that, together with the view, determine its owners.

use alloc::sync::Arc;

use crate::protocol::Assignment;
use crate::spec::{ChildSpec, Labels};

/// The properties of a child that determine its owners.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    /// The hash of the child's id.
    pub(crate) hash: u64,
    /// The child's spec, if it is declared.
    pub(crate) spec: Option<&'a Arc<ChildSpec>>,
    /// Its explicit assignment to nodes (pin), which overrides the distribution strategy.
    pub(crate) assigned: Option<&'a Assignment>,
}

impl<'a> Subject<'a> {
    /// A child that is not declared.
    pub(crate) fn undeclared(hash: u64) -> Self {
        Self { hash, spec: None, assigned: None }
    }

    /// The labels that its nodes must have.
    pub(crate) fn requires(&self) -> Option<&'a Labels> {
        self.spec.map(|spec| &spec.requires).filter(|labels| !labels.is_empty())
    }
}

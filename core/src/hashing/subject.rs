//! What, beside the view, decides where a declared child belongs.

use alloc::sync::Arc;

use crate::protocol::Assignment;
use crate::spec::{ChildSpec, Labels};

/// A child, as far as its owners depend on it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    /// Of its id.
    pub(crate) hash: u64,
    /// Its spec, where it is declared.
    pub(crate) spec: Option<&'a Arc<ChildSpec>>,
    /// Its pin, which overrides the distribution.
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

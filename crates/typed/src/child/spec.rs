//! Builds a `ChildSpec` (the description from which a child is started) from a child's Rust type.

use process_hub_core::id::{ChildId, Kind};
use process_hub_core::spec::ChildSpec;

use crate::child::Child;
use crate::child::codec;
use crate::shared::error::SpecError;

/// Adds typed construction to [`ChildSpec`].
pub trait SpecExt: Sized {
    /// Creates the spec for a child of the kind `C`, with these arguments, the restart rule [`Child::RESTART`] and no
    /// metadata.
    ///
    /// # Errors
    /// When the id is invalid, or the arguments cannot be encoded.
    fn of<C: Child>(id: impl AsRef<str>, args: C::Args) -> Result<Self, SpecError>;
}

impl SpecExt for ChildSpec {
    fn of<C: Child>(id: impl AsRef<str>, args: C::Args) -> Result<Self, SpecError> {
        Ok(ChildSpec::new(ChildId::new(id)?, Kind::new(C::KIND)?, codec::encode_args::<C>(&args)?).restart(C::RESTART))
    }
}

//! Reading and changing the metadata of a declared child.

use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::metadata::{MetadataChange, MetadataError as Refusal};
use process_hub_core::spec::Metadata;

use crate::handle::ChildEntry;
use crate::shared::ask;
use crate::shared::error::Closed;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A change of metadata has failed. It is safe to repeat the change.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// The hub has refused the change, or could not confirm the change.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The node was shut down. An awaited change may have been made.
    #[error(transparent)]
    Closed(#[from] Closed),
}

process_hub_core::debug_as_sentence!(MetadataError);

impl ChildEntry<'_> {
    /// The child's current metadata; `None` if the child is not declared.
    #[must_use]
    pub fn metadata(self) -> Option<Metadata> {
        self.hub.0.view.declared(self.id).map(|(spec, _)| spec.metadata.clone())
    }

    /// Sets and removes keys of the child's metadata, and waits up to 10 s until all members have the change. The
    /// child keeps running, and may await this method in its own callbacks.
    ///
    /// # Errors
    /// See [`MetadataRefusal`](crate::MetadataRefusal).
    pub async fn change_metadata(self, change: MetadataChange) -> Result<(), MetadataError> {
        let hub = self.hub.id().clone();
        let id = self.id.clone();
        match ask(self.hub.commands(), Request::ChangeMetadata { hub, id, change, timeout: TIMEOUT }).await? {
            Reply::MetadataChanged(Err(Refusal::UnknownHub(_))) => Err(Closed.into()),
            Reply::MetadataChanged(result) => Ok(result?),
            _ => Err(Closed.into()),
        }
    }
}

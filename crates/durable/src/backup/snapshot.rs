//! A backup that pauses nothing.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use super::{Archive, Maintenance, RecordPage};
use crate::error::DurableError;
use crate::handle::require_own_store;
use crate::store::StateStore;
use crate::tasks::keeper::require_store_of_all_shards;

/// A hub's children as they were at one moment. Returned by [`Archive::snapshot`].
///
/// A snapshot holds a connection, and the store keeps old versions for it, so drop it soon. PostgreSQL ends a snapshot
/// that is not read for two minutes.
#[derive(Debug)]
pub struct Snapshot {
    archive: Archive,
    kinds: Vec<String>,
}

impl Archive {
    /// Takes a snapshot, while calls go on. `None` if the store has no snapshots.
    ///
    /// # Errors
    /// When the store fails or is not the hub's, this node has not joined the hub, a restore is unfinished, or the
    /// children have moved.
    pub async fn snapshot(&self) -> Result<Option<Snapshot>, DurableError> {
        if let Some(node) = self.node() {
            require_own_store(node)?;
            require_store_of_all_shards(node)?;
        }

        // Rule 80: all state between children is in the store, so one read transaction is a consistent cut.
        let snapshot = self.ask(self.store.snapshot()).await?;
        let has_snapshots = snapshot.is_some();
        let store = snapshot.unwrap_or_else(|| self.store.clone());
        let archive = Self { store, ..self.clone() }.with_any_kind();
        let (_, control) = archive.control().await?;
        if let Some(reason @ (Maintenance::Restore | Maintenance::Moved)) = control.reason() {
            return Err(reason.error());
        }
        if !has_snapshots {
            return Ok(None);
        }

        let kinds = archive.kinds_with(&control).await?;
        Ok(Some(Snapshot { archive, kinds }))
    }
}

impl Snapshot {
    /// The hub's [kinds](Archive::kinds).
    #[must_use]
    pub fn kinds(&self) -> &[String] {
        &self.kinds
    }

    /// Like [`Archive::export`], but no child changes meanwhile.
    ///
    /// # Errors
    /// When the store fails, or a later release has written a record. Begin again with a new snapshot.
    pub async fn export(&self, kind: &str, next: Option<&[u8]>) -> Result<RecordPage, DurableError> {
        self.archive.export(kind, next).await
    }
}

//! Backups, restores and moves to another store. The commands of `process-hub durable` are built on this module, and
//! `docs/durable/backup.md` in the project's source describes them.
//!
//! | to | steps |
//! |---|---|
//! | back up | [`Snapshot::export`] each kind of an [`Archive::snapshot`] |
//! | back up a store without snapshots | pause, [`Archive::export`] each kind, then check that [`Archive::versions`] gives the same digest |
//! | restore | pause, hold [`Maintenance::Restore`], [`Archive::import`] all records, then [`Archive::erase`] the other children |
//! | move | pause, [`Archive::open`] the new store, hold [`Maintenance::Moved`], copy [with events](Archive::with_events), compare the digests, then [`Archive::finish_move`] |
//! | retire a kind | [`retire`], and [`Archive::purge`] to erase its children too |
//!
//! [`Durables::begin_maintenance`](crate::Durables::begin_maintenance) pauses the hub.

pub(crate) mod commands;
mod export;
mod import;
mod inbox;
mod kinds;
mod maintenance;
mod moving;
pub(crate) mod restoring;
pub(crate) mod simulated;
mod snapshot;

use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use process_hub_typed::{ChildId, Runtime};
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

pub use self::export::{RecordPage, VersionPage};
pub use self::inbox::INBOX;
pub use self::kinds::retire;
pub use self::maintenance::Pause;
#[cfg(test)]
pub(crate) use self::maintenance::SETTLING;
pub use self::snapshot::Snapshot;
use crate::error::{DurableError, ErrorKind};
pub use crate::machine::Maintenance;
use crate::machine::space;
use crate::record::import::Terms;
use crate::store::{AnyStore, Key, ListPage, Listing, Loaded, Read, StateStore, StoreError, StoreId, Version};
use crate::tasks::{DurableLayer, lock, one_each};
use crate::wire::{Refusal, Why};

/// A hub's children as they are stored, of any of its [kinds](Archive::kinds). No method wakes a child. Returned by
/// [`Durables::archive`](crate::Durables::archive), or by [`Archive::open`] for a store that no node uses yet.
#[derive(Clone)]
pub struct Archive {
    store: AnyStore,
    hub: String,
    via: Via,
    takes_any_kind: bool,
    keeps_events: bool,
}

#[derive(Clone)]
enum Via {
    Node(DurableLayer),
    /// The target of a move.
    Alone(Terms, Arc<Mutex<ChaCha12Rng>>),
}

/// A child's version and stored head.
type Found = Option<(Version, Bytes)>;

impl Archive {
    pub(crate) fn of(node: &DurableLayer) -> Self {
        let store = node.state.storage.heads().clone();
        let hub = node.layer.hub().id().to_string();
        Self {
            store,
            hub,
            via: Via::Node(node.clone()),
            takes_any_kind: false,
            keeps_events: false,
        }
    }

    /// The identity of a node's store, which a backup can name. `None` for the archive of a store without a node.
    #[must_use]
    pub fn identity(&self) -> Option<StoreId> {
        self.node()?.state.condition.identity()
    }

    fn node(&self) -> Option<&DurableLayer> {
        if let Via::Node(node) = &self.via { Some(node) } else { None }
    }

    fn terms(&self) -> Terms {
        let terms = match &self.via {
            Via::Node(node) => node.terms(),
            Via::Alone(terms, _) => *terms,
        };
        Terms { keeps_events: self.keeps_events, ..terms }
    }

    fn random(&self) -> u128 {
        match &self.via {
            Via::Node(node) => u128::from_le_bytes(node.new_version().0),
            Via::Alone(_, random) => lock(random).random(),
        }
    }

    /// Whether a request has taken so long that its page should end.
    fn timer(&self) -> impl Fn() -> bool {
        let began = self.node().map(|node| (node, node.layer.now()));
        move || began.is_some_and(|(node, at)| node.layer.now().since(at).as_secs() >= 2)
    }

    fn key(&self, kind: &str, id: &ChildId) -> Key {
        Key { space: space(&self.hub, kind), id: id.clone() }
    }

    async fn ask<T>(&self, request: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        match self.node() {
            Some(node) => node.ask_store(request).await,
            None => request.await,
        }
    }

    async fn list(&self, kind: &str, after: Option<&ChildId>, limit: usize) -> Result<ListPage, DurableError> {
        if kind == INBOX {
            return self
                .inbox_versions(after)
                .await
                .map(|VersionPage { ids, next, .. }| ListPage { ids, next });
        }

        self.require_kind(kind).await?;
        let listing = Listing { space: space(&self.hub, kind), after: after.cloned(), limit, with_deleted: true };
        Ok(self.ask(self.store.list_page(&listing)).await?)
    }

    async fn load(&self, kind: &str, ids: &[ChildId]) -> Result<Vec<Found>, DurableError> {
        let reads: Vec<_> = ids.iter().map(|id| Read { key: self.key(kind, id), known: None }).collect();
        let found = |loaded| {
            if let Loaded::Found(version, body) = loaded {
                Some((version, body))
            } else {
                None
            }
        };

        Ok(one_each(self.ask(self.store.load(&reads)).await?, reads.len())?
            .into_iter()
            .map(found)
            .collect())
    }
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Archive").field("hub", &self.hub).finish_non_exhaustive()
    }
}

fn invalid(text: impl ToString) -> DurableError {
    DurableError::new(ErrorKind::Invalid, text)
}

fn refused(refusal: Refusal) -> DurableError {
    if refusal.why == Why::BadMessage {
        invalid(refusal.text)
    } else {
        crate::handle::unreadable(refusal)
    }
}

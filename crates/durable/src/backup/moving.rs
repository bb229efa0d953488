//! Prepares the store to which a hub's children move, without a node.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha12Rng;
use serde::{Deserialize, Serialize};

use super::{Archive, INBOX, Via, invalid};
use crate::error::DurableError;
use crate::machine::{CONTROL_ID, CONTROL_KIND, Control, Maintenance};
use crate::record::import::Terms;
use crate::record::{decode_value, millis};
use crate::simulation::Sizes;
use crate::store::{AnyStore, StateStore, StoreId, Version, Write, Written};
use crate::tasks::{DurableLayer, one_each};

/// The content of [`Pause::origin`](super::Pause::origin).
#[derive(Serialize, Deserialize)]
pub(super) struct Origin {
    cluster: String,
    hub: String,
    store: u64,
    control: Control,
}

impl Origin {
    pub(super) fn new(node: &DurableLayer, control: Control) -> Self {
        let store = node.state.condition.identity().map_or(0, |identity| identity.0);
        Self {
            cluster: node.layer.cluster().to_owned(),
            hub: node.layer.hub().id().to_string(),
            store,
            control,
        }
    }
}

impl Archive {
    /// Opens the store to which a hub's children move, and puts it into [`Maintenance::Restore`]. `origin` and `kinds`
    /// are those of the hub's [`Pause`](super::Pause). No request to this store has a timeout.
    ///
    /// # Errors
    /// When the store fails, or is the hub's present one. When it has children of this hub, unless an unfinished or an
    /// earlier move has left them there.
    pub async fn open(store: impl StateStore, origin: &[u8], kinds: &[String]) -> Result<Self, DurableError> {
        let random = ChaCha12Rng::from_seed(std::array::from_fn(|at| RandomState::new().hash_one(at) as u8));
        let wall_ms = millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        Self::open_at(store, origin, kinds, random, wall_ms).await
    }

    pub(super) async fn open_at(
        store: impl StateStore,
        origin: &[u8],
        kinds: &[String],
        mut random: ChaCha12Rng,
        wall_ms: u64,
    ) -> Result<Self, DurableError> {
        let Origin { cluster, hub, store: former, mut control } =
            decode_value(origin).map_err(|_| invalid("the node has another release: use that release's program"))?;
        let identity = store.open(&cluster, StoreId(random.random())).await?;
        if identity.0 == former {
            return Err(invalid("the hub uses that store, or a copy of it, already: name an empty one"));
        }

        let has_rows = match store.rows() {
            Some(rows) => rows.prepare().await.map(|()| true)?,
            None => false,
        };
        let wall_ms = wall_ms.max(control.clock_ms);
        let expiry_ms = control.clock_ms;
        let terms = Terms { wall_ms, expiry_ms, has_rows, keeps_events: false, sizes: Sizes::REAL };
        let via = Via::Alone(terms, Arc::new(Mutex::new(random)));
        let archive = Self { store: AnyStore::new(store), hub, via, takes_any_kind: true, keeps_events: false };
        let (expected, present) = archive.control().await?;
        let kinds = [kinds, &archive.kinds_with(&present).await?].concat();
        control.add_kinds(&Vec::from_iter(kinds.iter().filter(|kind| *kind != INBOX)));

        if !present.is_left_by_move(former) {
            for kind in &kinds {
                let mut page = archive.list(kind, None, 1).await?;
                while let Some(after) = page.next.take_if(|_| page.ids.is_empty()) {
                    page = archive.list(kind, Some(&after), 1).await?;
                }

                if let Some(id) = page.ids.pop() {
                    return Err(invalid(format!(
                        "that store has children already, such as {kind} `{id}`: name an empty one"
                    )));
                }
            }
        }

        archive
            .write_control(expected, &control.for_move(former))
            .await
            .map(|()| archive)
    }

    /// Makes exports include stored events, and imports keep their ids, so that subscribers get no gap. Use this on both
    /// archives of a move, if the new store has [rows](StateStore::rows). A restore must not use it, since the children
    /// would publish other events under ids that subscribers have seen.
    #[must_use]
    pub fn with_events(self) -> Self {
        Self { keeps_events: true, ..self }
    }

    /// Ends the maintenance of a store from [`Archive::open`]. Nodes that start on it then take the shards over from the
    /// former store, which must hold [`Maintenance::Moved`] by now.
    ///
    /// # Errors
    /// When the store fails, or is not the target of an unfinished move.
    pub async fn finish_move(&self) -> Result<(), DurableError> {
        let (expected, mut control) = self.control().await?;
        if self.node().is_some() || control.reason() != Some(Maintenance::Restore) {
            return Err(invalid("no move to this store is under way: begin again"));
        }
        control.end_maintenance(None);
        self.write_control(expected, &control).await
    }

    pub(super) async fn control(&self) -> Result<(Option<Version>, Control), DurableError> {
        let found = self
            .load(CONTROL_KIND, &[CONTROL_ID.parse().map_err(invalid)?])
            .await?
            .pop()
            .flatten();
        let (version, body) = found.unzip();
        Ok((version, body.and_then(|body| decode_value(&body).ok()).unwrap_or_default()))
    }

    async fn write_control(&self, expected: Option<Version>, control: &Control) -> Result<(), DurableError> {
        let key = self.key(CONTROL_KIND, &CONTROL_ID.parse().map_err(invalid)?);
        let write = Write {
            key,
            expected,
            version: Version(self.random().to_le_bytes()),
            row: Some(control.row()),
        };

        match one_each(self.store.write(&[write]).await, 1)?.pop() {
            Some(Written::Done) => Ok(()),
            Some(Written::Unknown(error)) => Err(error.into()),
            _ => Err(invalid("a node has just written to the new store: stop that node, and repeat the move")),
        }
    }
}

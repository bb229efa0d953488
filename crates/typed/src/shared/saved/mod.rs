//! Saves each hub's declared children (the children that should run), so that they survive the loss of all nodes.
//!
//! After a change, and at most once a second, the driver (the node's event loop) passes a hub's declared children to a
//! [`SavedStore`], in parts. When a restarted node opens the hub, the store returns the last save. The hub merges that
//! save as it would merge the registry of an outdated member: children that any node knows to be stopped stay stopped,
//! and children that no other node knows about start after `recovery_grace` at the latest.
//!
//! If all nodes end at once, starts and stops since the last save are lost. A store has one file per hub
//! ([`SavedWriter`], [`SavedFile`]); `process-hub-tcp` keeps these in a directory.
//!
//! A store may also keep a small [`SavedState`] per hub ([`SavedStateStore`], [`StateFile`]). It holds the decisions of
//! operators, and is written at once.

mod file;
mod state;

use std::fmt;
use std::sync::Arc;

pub use file::{SavedFile, SavedFileError, SavedWriter};
use process_hub_core::id::HubId;
pub use process_hub_core::saved::{SavedPart, SavedState};
pub(crate) use state::WriteResult;
pub use state::{SavedStateStore, StateFile, StateFileError, StateWrite};

/// Storage for each hub's declared children (the children that should run).
#[diagnostic::on_unimplemented(note = "the store of durable children belongs to a hub: pass it to `state_store`")]
pub trait SavedStore: Send + Sync + 'static {
    /// All parts of the hub's last save, in order; empty if there is none. The driver calls this once, when the hub is
    /// opened. It must not block, so read the disk beforehand.
    fn load(&self, hub: &HubId) -> Vec<SavedPart>;

    /// Accepts one part of a save, or returns it if there is no room; the driver then retries shortly. Parts come in
    /// order, and a first part starts a new save even if the previous one is incomplete. A save replaces the stored one
    /// only once its last part has arrived. The driver calls this between two steps, so it must not block.
    ///
    /// # Errors
    /// Returns the part if there is no room.
    fn save(&self, part: Box<SavedPart>) -> Result<(), Box<SavedPart>>;

    /// Whether the store takes the changes of a large hub, which spares it a whole save for each. It then appends each
    /// [change](SavedPart::is_change) to the last save, and `load` returns them behind that save's parts. After a lost
    /// part, it must drop all changes until the next first part. Default: false.
    fn appends(&self) -> bool {
        false
    }

    /// Whether the parts accepted for `hub` have been written. If a save is lost, for example because the disk is full,
    /// the driver repeats it.
    fn outcome(&self, hub: &HubId) -> Outcome;

    /// Returns the storage for each hub's `SavedState`, which must be the same on every call. With `None`, the
    /// default, a restarted node remembers only which children should run.
    fn states(&self) -> Option<&dyn SavedStateStore> {
        None
    }
}

/// The state of a save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Some accepted parts are not written yet.
    Pending,
    /// All accepted parts, if any, are durable.
    Written,
    /// The latest save is lost. The previous one is still stored.
    Lost,
}

/// A type-erased [`SavedStore`].
#[derive(Clone)]
pub struct Store(pub(crate) Arc<dyn SavedStore>);

impl Store {
    /// Wraps a store for [`crate::NodeOptions::store`].
    pub fn new(store: impl SavedStore) -> Self {
        Self(Arc::new(store))
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Store")
    }
}

//! The store and the file of a hub's small saved state. The core has the file's format.

use std::fmt;
use std::io::{self, Write};

use process_hub_core::__private::files;
use process_hub_core::__private::files::{BadBlock, BadFile, STATE_VERSION as VERSION};
use process_hub_core::id::HubId;
use process_hub_core::saved::SavedState;
use process_hub_core::wire::DecodeError;
use tokio::sync::mpsc;

/// Storage for each hub's [`SavedState`]. [`SavedStore::states`](super::SavedStore::states) provides it.
///
/// The state belongs to one node, so never share it between nodes. Once a write has been reported as successful, never
/// return an older state.
pub trait SavedStateStore: Send + Sync {
    /// The hub's last state, if there is one. The driver calls this when the hub is opened. It must not block, so read
    /// the disk beforehand.
    fn load_state(&self, hub: &HubId) -> Option<SavedState>;

    /// Starts replacing the hub's state atomically, and calls [`StateWrite::finish`] when done. It must not block. The
    /// hub waits for the result, so write at once: do not queue the write behind a save of the hub's children.
    ///
    /// The writes for one hub must take effect in order. The store may drop a pending write when it receives a newer
    /// write for the same hub.
    fn save_state(&self, write: StateWrite);

    /// The value of [`SavedStateStore::set_last`] from before the node's start. It must not block.
    fn last_seeds(&self, hub: &HubId) -> Option<String> {
        let _ = hub;
        None
    }

    /// Records the node's addresses to join once all other nodes have left the hub in order; `None` removes the record.
    /// It must not block. With the default, the last node of a scale-down reports `peers_missing` after a restart,
    /// until an operator forgets the other nodes.
    fn set_last(&self, hub: &HubId, seeds: Option<String>) {
        let _ = (hub, seeds);
    }
}

/// A request to store a hub's state.
pub struct StateWrite {
    pub(crate) state: Box<SavedState>,
    pub(crate) number: u64,
    pub(crate) results: mpsc::UnboundedSender<WriteResult>,
}

/// The result of a [`StateWrite`], for the driver.
#[derive(Debug)]
pub(crate) struct WriteResult {
    pub(crate) hub: HubId,
    pub(crate) number: u64,
    pub(crate) result: io::Result<()>,
}

impl StateWrite {
    /// The state to store.
    #[must_use]
    pub fn state(&self) -> &SavedState {
        &self.state
    }

    /// Reports the result of the write; can be called from any thread. `Ok` means that the state survives a crash of
    /// the machine. On `Err`, the driver logs the error and repeats the write.
    pub fn finish(self, result: io::Result<()>) {
        // Ignore a failure to send: the node may have ended meanwhile.
        let _ = self
            .results
            .send(WriteResult { hub: self.state.hub().clone(), number: self.number, result });
    }
}

impl fmt::Debug for StateWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateWrite").field("state", &self.state).finish_non_exhaustive()
    }
}

/// The content of a hub's state file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateFile {
    /// The hub's cluster.
    pub cluster: String,
    /// The state.
    pub state: SavedState,
}

/// A hub's state file cannot be read.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateFileError {
    /// The file is not a hub's state file: it does not begin with the magic bytes.
    #[error("it is not a hub's state file: it does not begin with PHSTATE")]
    Mark,
    /// The file has the given format version, which this release cannot read.
    #[error("it has format {0}, and this program reads {VERSION}")]
    Version(u8),
    /// The file is incomplete or damaged.
    #[error("it is damaged at byte {at}: {what}")]
    Damaged {
        /// Where the damaged block begins.
        at: usize,
        /// A description of the damage.
        what: &'static str,
    },
    /// The file is intact, but the state in it cannot be decoded.
    #[error("its state cannot be read: {0}")]
    Unreadable(DecodeError),
}

process_hub_core::debug_as_sentence!(StateFileError);

impl StateFile {
    /// Reads a file with this content.
    ///
    /// # Errors
    /// When the file is damaged, incomplete or in an unknown format.
    pub fn read(bytes: &[u8]) -> Result<Self, StateFileError> {
        let (cluster, state) = files::read_state(bytes).map_err(|bad| match bad {
            BadFile::Mark => StateFileError::Mark,
            BadFile::Version(version) => StateFileError::Version(version),
            BadFile::Block(at, BadBlock::Torn) => StateFileError::Damaged { at, what: "the file ends too early" },
            BadFile::Block(at, BadBlock::Damaged(what)) => StateFileError::Damaged { at, what },
            BadFile::Unreadable(_, error) => StateFileError::Unreadable(error),
        })?;

        Ok(Self { cluster, state })
    }

    /// Writes the file for a hub of this cluster.
    ///
    /// # Errors
    /// When the write fails. A partial file may remain, which a reader rejects.
    pub fn write(mut to: impl Write, cluster: &str, state: &SavedState) -> io::Result<()> {
        to.write_all(&files::write_state(cluster, state).map_err(io::Error::other)?)
    }
}

//! The state files of a data directory, which hold each hub's own saved state. A separate thread writes them, so that
//! a large save of the hub's children does not delay them.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use litemap::LiteMap;
use process_hub_core::id::HubId;
use process_hub_typed::saved::{SavedState, SavedStateStore, StateFile, StateFileError, StateWrite};

use super::{DataDirError, check_file_identity, file_name, join_writer, lock_mutex};
use crate::disk::private;

/// The extension of state files.
pub(super) const EXTENSION: &str = super::files::STATE;

/// The extension of the file that lists the addresses to join, while all other nodes have left a hub in order.
const LAST_NODE_EXTENSION: &str = "phlast";

/// The next pending state write of each hub.
type Queue = Arc<Mutex<LiteMap<HubId, StateWrite>>>;

#[derive(Debug)]
pub(super) struct States {
    /// The states that the directory held when it was opened.
    loaded: LiteMap<HubId, SavedState>,
    /// The `LAST_NODE_EXTENSION` files that the directory held, and the pending changes to such files.
    loaded_last_node: LiteMap<OsString, String>,
    pending_last_node: Arc<Mutex<LiteMap<HubId, Option<String>>>>,
    queue: Queue,
    wake: Option<SyncSender<()>>,
    writer: Option<JoinHandle<()>>,
}

impl States {
    /// Starts the writer, which holds the directory's `lock` until it ends.
    pub(super) fn start(
        dir: PathBuf,
        cluster: String,
        found: LiteMap<HubId, SavedState>,
        lock: Arc<private::Lock>,
    ) -> io::Result<Self> {
        let queue = Queue::default();
        let (wake, woken) = sync_channel(1);
        let names = fs::read_dir(&dir)?.flatten().map(|entry| entry.file_name());
        let mut found_last = LiteMap::new_vec();
        for name in names.filter(|name| Path::new(name).extension().is_some_and(|it| it == LAST_NODE_EXTENSION)) {
            if let Ok(seeds) = fs::read_to_string(dir.join(&name)) {
                found_last.insert(name, seeds);
            }
        }

        let last = Arc::<Mutex<LiteMap<HubId, Option<String>>>>::default();
        let writes = queue.clone();
        let marks = last.clone();
        let writer = thread::Builder::new().name("state".to_owned()).spawn(move || {
            let _lock = lock;
            for () in woken {
                let batch = std::mem::take(&mut *lock_mutex(&writes));
                for (_, write) in batch {
                    let result = replace(&dir, &cluster, write.state());
                    write.finish(result);
                }

                let batch = std::mem::take(&mut *lock_mutex(&marks));
                for (hub, seeds) in batch.iter() {
                    write_last_node_file(&dir, hub, seeds.as_deref());
                }
            }
        })?;

        Ok(Self {
            loaded: found,
            loaded_last_node: found_last,
            pending_last_node: last,
            queue,
            wake: Some(wake),
            writer: Some(writer),
        })
    }
}

impl Drop for States {
    fn drop(&mut self) {
        self.wake = None;
        join_writer(self.writer.as_ref());
    }
}

impl SavedStateStore for States {
    fn load_state(&self, hub: &HubId) -> Option<SavedState> {
        self.loaded.get(hub).cloned()
    }

    fn last_seeds(&self, hub: &HubId) -> Option<String> {
        self.loaded_last_node
            .get(&OsString::from(file_name(hub, LAST_NODE_EXTENSION)))
            .cloned()
    }

    fn set_last(&self, hub: &HubId, seeds: Option<String>) {
        lock_mutex(&self.pending_last_node).insert(hub.clone(), seeds);
        if let Some(wake) = &self.wake {
            _ = wake.try_send(());
        }
    }

    fn save_state(&self, write: StateWrite) {
        let hub = write.state().hub().clone();
        lock_mutex(&self.queue).insert(hub.clone(), write);

        // Wake the writer. A full channel is not an error: the writer then has a wake-up pending, and will find this
        // write in the queue.
        if let Some(Err(TrySendError::Disconnected(()))) = self.wake.as_ref().map(|wake| wake.try_send(()))
            && let Some(write) = lock_mutex(&self.queue).remove(&hub)
        {
            write.finish(Err(io::Error::other("the thread that writes states has ended")));
        }
    }
}

/// Only a finding depends on this file, so the write is not synced, which would delay the votes for leases.
fn write_last_node_file(dir: &Path, hub: &HubId, seeds: Option<&str>) {
    let path = dir.join(file_name(hub, LAST_NODE_EXTENSION));
    let written = match seeds {
        Some(seeds) => private::create(&path).and_then(|_| fs::write(&path, seeds)),
        None => fs::remove_file(&path),
    };
    if let Err(error) = written {
        crate::log::warn!(
            ?path,
            error = error.to_string(),
            "after a restart, the finding `peers_missing` may be wrong: repair the disk"
        );
    }
}

/// Writes a new file, syncs it, and renames it over the old one.
fn replace(dir: &Path, cluster: &str, state: &SavedState) -> io::Result<()> {
    let path = dir.join(file_name(state.hub(), EXTENSION));
    private::replace(&path, |file| StateFile::write(file, cluster, state))
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// Reads the state file at `path`.
pub(super) fn read(path: &Path, cluster: &str) -> Result<SavedState, DataDirError> {
    let bytes = fs::read(path).map_err(|source| DataDirError::Io { path: path.to_owned(), source })?;
    let file = StateFile::read(&bytes).map_err(|source| DataDirError::State { path: path.to_owned(), source })?;
    check_file_identity(path, (&file.cluster, cluster), file.state.hub(), EXTENSION)?;
    Ok(file.state)
}

/// Advice for the operator about a state file that cannot be read. It does not suggest restoring an older copy, because
/// the node would then break the promises that it has made to other nodes since that copy was written.
pub(super) fn remedy(problem: &StateFileError) -> &'static str {
    match problem {
        StateFileError::Version(_) => {
            "start the version that wrote it, and follow docs/operate/upgrading.md to change it"
        }
        _ => "remove it, start the node while the others are up, and repeat any drain or cordon of this node",
    }
}

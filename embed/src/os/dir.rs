//! A data directory, whose files are written and synced on other threads.

use std::borrow::ToOwned;
use std::collections::BTreeMap;
use std::fs::{self, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::string::String;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::time::Duration;
use std::vec::Vec;
use std::{format, thread};

use bytes::Bytes;
use process_hub_codec::__private::files::{self, Lock};

use crate::{BoxError, Files};

/// How long `drop` waits for each write in progress.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The directory of one node, locked against other processes. Each write gets a thread, so a slow disk never stalls
/// your loop. Only the owner can read the files, since children's arguments may hold secrets.
#[derive(Debug)]
pub struct Dir {
    path: PathBuf,
    lock: Arc<Lock>,
    writes: BTreeMap<String, Receiver<io::Result<()>>>,
}

impl Dir {
    /// Creates the directory if needed, and locks it.
    ///
    /// # Errors
    /// When the directory cannot be written to, or another node uses it.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let lock = lock(&path).map_err(|error| {
            let text = format!("{} cannot hold the node's data ({error}): name another directory", path.display());
            io::Error::new(error.kind(), text)
        })?;
        Ok(Self { path, lock: Arc::new(lock), writes: BTreeMap::new() })
    }
}

impl Files for Dir {
    fn read(&mut self, name: &str) -> Result<Option<Vec<u8>>, BoxError> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            content => Ok(Some(content?)),
        }
    }

    fn replace(&mut self, name: &str, content: Bytes) {
        let path = self.path.join(name);
        let lock = self.lock.clone();
        let (done, outcome): (Sender<io::Result<()>>, _) = mpsc::channel();
        let unstarted = done.clone();
        let write = move || {
            let outcome = files::replace(&path, |mut file| file.write_all(&content));
            // No other process may use the directory before the write has ended.
            drop(lock);
            drop(done.send(outcome));
        };

        if let Err(error) = thread::Builder::new().name("data".to_owned()).spawn(write) {
            drop(unstarted.send(Err(error)));
        }
        self.writes.insert(name.to_owned(), outcome);
    }

    fn outcome(&mut self, name: &str) -> Option<Result<(), BoxError>> {
        let outcome = match self.writes.get(name)?.try_recv() {
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Disconnected) => Err("the writing thread has ended".into()),
            Ok(outcome) => outcome.map_err(Into::into),
        };
        self.writes.remove(name);
        Some(outcome)
    }
}

/// Waits for the writes in progress, and so releases the lock. Gives up on a write after a second.
impl Drop for Dir {
    fn drop(&mut self) {
        for write in self.writes.values() {
            drop(write.recv_timeout(FLUSH_TIMEOUT));
        }
    }
}

fn lock(dir: &Path) -> io::Result<Lock> {
    files::create_synced_dir(dir)?;
    Lock::take(&dir.join("lock")).map_err(|error| match error {
        TryLockError::WouldBlock => io::Error::new(ErrorKind::ResourceBusy, "another node uses it"),
        TryLockError::Error(error) => error,
    })
}

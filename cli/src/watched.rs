//! Notices when a file that the node has read is edited or replaced.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The metadata by which a change to a file is detected: its modification time, its length and, on Unix, its inode and
/// ctime. The last two reveal a change of permissions, or a replacement that keeps the modification time.
type Stamp = (Option<SystemTime>, u64, (u64, i64, i64));

/// A file that is watched for changes, with its metadata as of the last read.
pub(crate) struct WatchedFile {
    path: PathBuf,
    stamp: Option<Stamp>,
}

impl WatchedFile {
    /// Starts watching a file; call this before reading it. Returns `None` for a pipe or standard input, which can be
    /// read only once.
    pub(crate) fn new(path: &Path) -> Option<Self> {
        let stamp = stamp(path).filter(|_| path != Path::new("-"))?;
        Some(Self { path: path.to_owned(), stamp: Some(stamp) })
    }

    /// Waits until the file has changed or vanished, and then stayed the same for a moment. Returns its path.
    pub(crate) async fn changed(&mut self) -> PathBuf {
        let mut last = self.stamp;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let path = self.path.clone();
            let now = tokio::task::spawn_blocking(move || stamp(&path)).await.unwrap_or(last);
            if now != self.stamp && now == last {
                self.stamp = now;
                return self.path.clone();
            }

            last = now;
        }
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    let found = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file)?;
    #[cfg(unix)]
    let placed = {
        use std::os::unix::fs::MetadataExt;
        (found.ino(), found.ctime(), found.ctime_nsec())
    };
    #[cfg(not(unix))]
    let placed = (0, 0, 0);
    Some((found.modified().ok(), found.len(), placed))
}

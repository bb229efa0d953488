//! A lock file for each child on each node. A keeper holds the lock until its program is gone, so that after a node
//! restarts, the new keeper waits for the old program to end.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;
use xxhash_rust::xxh3::xxh3_128;

/// The directory of this user's lock files.
pub(crate) fn directory() -> PathBuf {
    std::env::temp_dir().join(format!("process-hub-{}.locks", geteuid().as_raw()))
}

/// The path of a child's lock file. `names` holds the cluster, hub, node and child id. They contain no line breaks, so
/// joining them with one is unambiguous.
pub(crate) fn path(names: [&str; 4]) -> PathBuf {
    directory().join(format!("{:032x}", xxh3_128(names.join("\n").as_bytes())))
}

/// Creates the directory if it is missing. Fails if another user could replace the files in it.
pub(crate) fn prepare(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let found = fs::symlink_metadata(directory)?;
    if found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o022 == 0 {
        return Ok(());
    }
    Err(io::Error::other("it is a link, or other users can write to it"))
}

/// A held lock. Dropping it removes the file.
#[derive(Debug)]
pub(super) struct Lock {
    path: PathBuf,
    _file: File,
}

impl Lock {
    /// Takes the lock. Returns `None` if another keeper has it.
    pub(super) fn try_take(path: &Path) -> io::Result<Option<Self>> {
        path.parent().map_or(Ok(()), prepare)?;
        let file = File::options().create(true).append(true).open(path)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }

        // Check that the path still names the locked file: the previous holder of the lock may have removed the file
        // after this process opened it.
        let locked = file.metadata()?.ino();
        let is_current = fs::metadata(path).is_ok_and(|named| named.ino() == locked);
        Ok(is_current.then(|| Self { path: path.to_owned(), _file: file }))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Ignore errors: a leftover lock file does no harm.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn second_keeper_waits_for_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("locks/child");
        let first = Lock::try_take(&path).unwrap().unwrap();
        assert!(Lock::try_take(&path).unwrap().is_none());

        drop(first);
        assert!(!path.exists());
        assert!(Lock::try_take(&path).unwrap().is_some());
    }

    #[test]
    fn shared_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(prepare(dir.path()).unwrap_err().to_string().contains("other users"));
    }
}

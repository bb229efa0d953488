//! Creates and replaces files so that a crash leaves the old content or the new. On Unix only their owner can access
//! them, because children's arguments may contain secrets. This module is no public promise.
//!
//! Typed and embedded nodes share this code. It stands here because the core does no I/O, and neither kind of node
//! should compile the other's driver.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

/// The extension that is appended to a file's name while its replacement is being written.
pub const TEMP_SUFFIX: &str = "new";

/// Creates or truncates a file. An existing file keeps its mode.
pub fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Creates a directory and any missing parents.
pub fn create_dir(dir: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(dir).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => io::Error::new(io::ErrorKind::NotADirectory, "it is not a directory"),
        _ => error,
    })
}

/// Keeps other processes out of a directory, until it is dropped.
#[derive(Debug)]
pub struct Lock(File);

impl Lock {
    /// Creates the lock file at `path`, and locks it.
    pub fn take(path: &Path) -> Result<Self, TryLockError> {
        let file = create(path).map_err(TryLockError::Error)?;
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough. A process that another thread is just spawning shares it, and so the lock.
        drop(self.0.unlock());
    }
}

/// The path at which the replacement of a file is written.
#[must_use]
pub fn temp_path(path: &Path) -> PathBuf {
    path.with_added_extension(TEMP_SUFFIX)
}

/// Replaces the file at `path` with one that `write` fills.
pub fn replace(path: &Path, write: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let unfinished = temp_path(path);
    let replaced = create(&unfinished).and_then(|file| write(&file).and_then(|()| commit(&file, path)));

    // A partial file would keep a full disk full.
    replaced.inspect_err(|_| drop(fs::remove_file(&unfinished)))
}

/// Syncs `file`, which was written at the [`temp_path`], and renames it over the file at `path`.
pub fn commit(file: &File, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(temp_path(path), path)?;
    holder(path).map_or(Ok(()), sync_dir)
}

/// Checks that `path` still names `file`, and ends where the next write to `file` begins. An open file takes writes even
/// after another program has removed it, renamed a copy over it, or written into it.
pub fn check_appendable(mut file: &File, path: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    if found.len() == file.stream_position()? && is_same_file(&found, &file.metadata()?) {
        Ok(())
    } else {
        Err(io::Error::other(format!("another program has replaced {}", path.display())))
    }
}

#[cfg(unix)]
fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;

    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// The standard library has no identity of a file here. But a copy does not grow with the file.
#[cfg(not(unix))]
fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    one.len() == other.len()
}

/// The directory that has the entry of `path`. The outermost parent of a relative path is the working directory.
fn holder(path: &Path) -> Option<&Path> {
    let parent = path.parent()?;
    Some(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })
}

/// Creates `dir` and any missing parents, and syncs their directory entries. Otherwise a synced file could be
/// unreachable after a crash.
pub fn create_synced_dir(dir: &Path) -> io::Result<()> {
    let holders = dirs_to_sync(dir);
    create_dir(dir)?;
    for holder in holders {
        match sync_dir(&holder) {
            // Ignore this error: the process may have permission to traverse a parent directory, but not to open it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    }

    Ok(())
}

/// The directories to sync after creating `dir`, innermost first: its ancestors up to the first that exists. The parent
/// is included even if `dir` exists, because a previous run may have crashed before syncing it.
fn dirs_to_sync(dir: &Path) -> Vec<PathBuf> {
    let mut holders = Vec::new();
    for holder in dir.ancestors().map_while(holder) {
        holders.push(holder.to_owned());
        if holder.exists() {
            break;
        }
    }

    holders
}

/// Syncs the entries of a directory to disk, on systems that support it.
fn sync_dir(dir: &Path) -> io::Result<()> {
    if cfg!(not(unix)) {
        return Ok(());
    }

    match File::open(dir)?.sync_all() {
        // Some file systems, such as shared folders of virtual machines, cannot sync directories.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_although_its_file_is_still_open() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let lock = Lock::take(&path).unwrap();
        assert!(matches!(Lock::take(&path), Err(TryLockError::WouldBlock)));

        let _inherited = lock.0.try_clone().unwrap();
        drop(lock);
        Lock::take(&path).unwrap();
    }

    #[test]
    fn parents_of_new_directories_are_synced() {
        let dir = tempfile::tempdir().unwrap();
        let at = |names: &str| dir.path().join(names);
        assert_eq!(dirs_to_sync(&at("a/b/c")), [at("a/b"), at("a"), dir.path().to_owned()]);

        create_synced_dir(&at("a/b/c")).unwrap();
        assert_eq!(dirs_to_sync(&at("a/b/c")), [at("a/b")]);
        assert_eq!(dirs_to_sync(Path::new("not-there/data")), [Path::new("not-there"), Path::new(".")]);
        assert!(dirs_to_sync(Path::new("/")).is_empty());
    }
}

//! Creates files and directories that only their owner can access (on Unix), because the child arguments stored in them
//! may contain secrets.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::path::Path;

/// Creates or truncates a file. An existing file keeps its mode.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Creates a directory and any missing parents.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(dir).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => io::Error::new(io::ErrorKind::NotADirectory, "it is not a directory"),
        _ => error,
    })
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use process_hub_core::config::HubConfig;
    use process_hub_core::id::HubId;

    use super::*;
    use crate::Node;

    #[tokio::test]
    async fn node_files_are_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let record = dir.path().join("record");
        let node = Node::builder("n1")
            .data_dir(&data)
            .record(&record, 1 << 20)
            .start()
            .await
            .unwrap();

        node.hub(HubConfig::new(HubId::new("h").unwrap())).start().await.unwrap();
        node.shutdown().await;

        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        // `data` has the lock file and the hub's file. `record` has the first file of the node's recording.
        for (dir, files) in [(data, 2), (record, 1)] {
            assert_eq!(mode(&dir), 0o700);
            let modes: Vec<_> = fs::read_dir(&dir).unwrap().map(|file| mode(&file.unwrap().path())).collect();
            assert_eq!(modes, vec![0o600; files], "{}", dir.display());
        }
    }
}

//! Creates and replaces files that only their owner can access, with the same code as an embedded node.

pub(crate) use process_hub_codec::__private::files::{
    Lock, TEMP_SUFFIX, check_appendable, commit, create, create_dir, create_synced_dir, replace, temp_path,
};

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use process_hub_core::config::HubConfig;
    use process_hub_core::id::HubId;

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

//! A large hub appends its changes to its file.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use process_hub::NodeHandle;
use process_hub::prelude::*;
use process_hub_tcp::Node;

const CHILDREN: usize = 3_000;

#[derive(Default)]
struct Idler;

#[process_hub::child(kind = "idler")]
impl Idler {
    #[call]
    fn poke(&self) {}
}

async fn open(dir: &Path) -> (NodeHandle, Hub) {
    let node = Node::builder("n1").listen("127.0.0.1:0").data_dir(dir).start().await.unwrap();
    let config = HubConfig::new("idlers".parse().unwrap());
    let hub = node.hub(config).child::<Idler>().start().await.unwrap();
    hub.ready().await.unwrap();
    (node, hub)
}

fn spec(number: usize) -> ChildSpec {
    ChildSpec::of::<Idler>(format!("c{number}"), ()).unwrap()
}

fn file_in(dir: &Path) -> PathBuf {
    let mut paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.find(|path| path.extension().is_some_and(|it| it == "phsaved")).unwrap()
}

fn has_changes(file: &[u8]) -> bool {
    file.array_windows().any(|bytes| bytes == b"PHCH")
}

#[tokio::test]
async fn changes_are_appended_and_survive_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (node, hub) = open(dir.path()).await;
    hub.start_children((0..CHILDREN).map(spec)).await.unwrap();
    hub.save(Duration::from_secs(120)).await.unwrap();
    let file = file_in(dir.path());
    let before = fs::read(&file).unwrap();

    hub.stop_child(spec(0).id).await.unwrap().unwrap();
    hub.start_children([spec(CHILDREN)]).wait_for_save(true).await.unwrap();
    let after = fs::read(&file).unwrap();
    assert!(after.starts_with(&before) && has_changes(&after[before.len()..]));
    assert!(after.len() < before.len() + 1_000);

    let after_crash = tempfile::tempdir().unwrap();
    fs::write(after_crash.path().join(file.file_name().unwrap()), after).unwrap();
    node.shutdown().await;

    let (node, hub) = open(after_crash.path()).await;
    let is_declared = |number| hub.child(&spec(number).id).lookup().is_some();
    assert!(!is_declared(0) && (1..=CHILDREN).all(is_declared));
    node.shutdown().await;
}

/// rsync renames a copy over the file, and `cp` writes into it.
#[cfg(unix)]
#[tokio::test]
async fn a_save_that_succeeds_is_in_the_file_although_a_copy_has_replaced_it() {
    let dir = tempfile::tempdir().unwrap();
    let (node, hub) = open(dir.path()).await;
    hub.start_children((0..CHILDREN).map(spec)).await.unwrap();
    let save = async || {
        // The save that finds the copy may fail.
        if hub.save(Duration::from_mins(2)).await.is_err() {
            hub.save(Duration::from_mins(2)).await.unwrap();
        }
    };
    save().await;

    let file = file_in(dir.path());
    let saved_children = || {
        let parts = process_hub::saved::SavedFile::read(&fs::read(&file).unwrap()).unwrap().parts;
        parts.iter().map(|part| part.len()).sum::<usize>()
    };
    let old = fs::read(&file).unwrap();

    let copy = dir.path().join("copy");
    fs::copy(&file, &copy).unwrap();
    fs::rename(&copy, &file).unwrap();
    hub.start_children([spec(CHILDREN)]).await.unwrap();
    save().await;
    assert_eq!(saved_children(), CHILDREN + 1);

    fs::write(&file, old).unwrap();
    hub.start_children([spec(CHILDREN + 1)]).await.unwrap();
    save().await;
    assert_eq!(saved_children(), CHILDREN + 2);
    node.shutdown().await;
}

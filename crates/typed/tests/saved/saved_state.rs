//! The driver stores each hub's saved state (such as operators' decisions) on disk, and confirms only the writes that
//! have succeeded.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::id::HubId;
use process_hub_typed::core::steering::SteerError as Why;
use process_hub_typed::saved::{
    Outcome, SavedPart, SavedState, SavedStateStore, SavedStore, StateFile, StateFileError, StateWrite, Store,
};
use process_hub_typed::{Hub, NodeHandle, SteerError};

use crate::support::{Network, TestRuntime, hub, log, options};

/// A saved state file of node `n1` in hub `demo` of cluster `c`. The node is cordoned: it takes no new children.
const FIXTURE: &[u8] = include_bytes!("../../../../fuzz/seeds/saved_load/cordoned.phstate");

/// An in-memory disk that stores the saved state of one hub, but does not save its children.
#[derive(Clone, Default)]
struct Disk(Arc<Mutex<Content>>);

#[derive(Default)]
struct Content {
    state: Option<SavedState>,
    writes: usize,
    is_full: bool,
    /// If set, writes are held in this list instead of being finished.
    held: Option<Vec<StateWrite>>,
}

impl SavedStore for Disk {
    fn load(&self, _: &HubId) -> Vec<SavedPart> {
        Vec::new()
    }

    fn save(&self, _: Box<SavedPart>) -> Result<(), Box<SavedPart>> {
        Ok(())
    }

    fn outcome(&self, _: &HubId) -> Outcome {
        Outcome::Written
    }

    fn states(&self) -> Option<&dyn SavedStateStore> {
        Some(self)
    }
}

impl SavedStateStore for Disk {
    fn load_state(&self, _: &HubId) -> Option<SavedState> {
        self.0.lock().unwrap().state.clone()
    }

    fn save_state(&self, write: StateWrite) {
        let mut disk = self.0.lock().unwrap();
        if let Some(held) = &mut disk.held {
            held.push(write);
        } else if disk.is_full {
            write.finish(Err(io::ErrorKind::StorageFull.into()));
        } else {
            disk.state = Some(write.state().clone());
            disk.writes += 1;
            write.finish(Ok(()));
        }
    }
}

async fn node_on(name: &str, disk: &Disk) -> (NodeHandle, Hub) {
    let mut options = options(name, &[]);
    options.store = Some(Store::new(disk.clone()));

    let node = process_hub_typed::start(options, TestRuntime::current(), Network::default())
        .await
        .unwrap();
    let hub = hub(&node).await;
    (node, hub)
}

async fn starts_cordoned(name: &str, disk: &Disk) -> bool {
    let (node, hub) = node_on(name, disk).await;
    let cordoned = hub.operator().steering().nodes[name].cordoned;
    node.shutdown().await;
    cordoned
}

#[tokio::test(start_paused = true)]
async fn only_changes_are_written() {
    let disk = Disk::default();
    let (node, hub) = node_on("n1", &disk).await;
    hub.operator().cordon().await.unwrap();

    let writes = disk.0.lock().unwrap().writes;
    hub.operator().cordon().await.unwrap();
    assert_eq!(disk.0.lock().unwrap().writes, writes);

    node.shutdown().await;
    assert!(starts_cordoned("n1", &disk).await);
}

#[tokio::test(start_paused = true)]
async fn failed_writes_are_reported_and_repeated() {
    log::listen();
    let disk = Disk::default();
    let (node, hub) = node_on("n1", &disk).await;
    disk.0.lock().unwrap().is_full = true;
    assert!(matches!(hub.operator().cordon().await, Err(SteerError::Refused(Why::NotSaved))));
    assert_eq!(log::about("state is not saved").len(), 1);

    disk.0.lock().unwrap().is_full = false;
    hub.operator().cordon().await.unwrap();
    node.shutdown().await;
    assert!(starts_cordoned("n1", &disk).await);
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_the_write_of_a_closed_hub() {
    let disk = Disk::default();
    let (node, hub) = node_on("n1", &disk).await;
    disk.0.lock().unwrap().held = Some(Vec::new());
    assert!(matches!(hub.operator().cordon().await, Err(SteerError::Refused(Why::NotSaved))));

    hub.leave(Duration::from_secs(1)).await.unwrap();
    let ending = tokio::spawn(async move { node.shutdown().await });
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!ending.is_finished());

    let held = disk.0.lock().unwrap().held.take().unwrap();
    for write in held {
        disk.save_state(write);
    }
    tokio::time::timeout(Duration::from_secs(1), ending).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_fixture_applies_only_to_its_node() {
    log::listen();
    let file = StateFile::read(FIXTURE).unwrap();
    assert_eq!(file.cluster, "c");

    let disk = || Disk(Arc::new(Mutex::new(Content { state: Some(file.state.clone()), ..Content::default() })));
    assert!(starts_cordoned("n1", &disk()).await);
    assert!(!starts_cordoned("n2", &disk()).await);
    assert_eq!(log::about("a node of another name wrote it").len(), 1);
}

#[test]
fn damaged_state_files_are_rejected() {
    assert!((0..FIXTURE.len()).all(|cut| StateFile::read(&FIXTURE[..cut]).is_err()));
    for bit in 0..FIXTURE.len() * 8 {
        let mut damaged = FIXTURE.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(StateFile::read(&damaged).is_err(), "bit {bit}");
    }
    assert!(StateFile::read(&[FIXTURE, b"x"].concat()).is_err());
    assert_eq!(StateFile::read(b"PHSTATE\0\x02"), Err(StateFileError::Version(2)));
}

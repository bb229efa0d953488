//! Hubs save their declared children in a store, and restore them from it.

#[path = "../../../../fuzz/bodies/saved_load.rs"]
mod saved_load;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_core::spec::{ChildSpec, Metadata};
use process_hub_typed::core::config::HubConfig;
use process_hub_typed::core::id::HubId;
use process_hub_typed::saved::{Outcome, SavedPart, SavedStore, Store};
use process_hub_typed::{Hub, NodeHandle, SpecExt};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::support::{Counter, Network, TestRuntime, hub, hub_with, id, log, options, until};

/// A disk in memory.
#[derive(Clone, Default)]
struct Disk(Arc<Mutex<Content>>);

#[derive(Default)]
struct Content {
    whole: BTreeMap<HubId, Vec<SavedPart>>,
    begun: BTreeMap<HubId, Vec<SavedPart>>,
    savings: usize,
    /// How many more parts of a save the disk will refuse. `loses` is how many more whole saves it will accept but not
    /// store.
    refuses: usize,
    loses: usize,
    lost: BTreeSet<HubId>,
    /// Whether the disk reports every save as still pending.
    is_pending: bool,
}

impl SavedStore for Disk {
    fn load(&self, hub: &HubId) -> Vec<SavedPart> {
        self.0.lock().unwrap().whole.get(hub).cloned().unwrap_or_default()
    }

    fn save(&self, part: Box<SavedPart>) -> Result<(), Box<SavedPart>> {
        let mut disk = self.0.lock().unwrap();
        if disk.refuses > 0 {
            disk.refuses -= 1;
            return Err(part);
        }

        let hub = part.hub().clone();
        let last = part.is_last();

        if part.is_first() {
            disk.begun.remove(&hub);
            disk.lost.remove(&hub);
        }
        disk.begun.entry(hub.clone()).or_default().push(*part);

        if last && disk.loses > 0 {
            disk.loses -= 1;
            disk.lost.insert(hub);
        } else if last {
            disk.savings += 1;
            let parts = disk.begun.remove(&hub).unwrap_or_default();
            disk.whole.insert(hub, parts);
        }

        Ok(())
    }

    fn outcome(&self, hub: &HubId) -> Outcome {
        match self.0.lock().unwrap() {
            disk if disk.is_pending => Outcome::Pending,
            disk if disk.lost.contains(hub) => Outcome::Lost,
            _ => Outcome::Written,
        }
    }
}

impl Disk {
    /// How many children are saved.
    fn kept(&self) -> usize {
        self.0.lock().unwrap().whole.values().flatten().map(SavedPart::len).sum()
    }

    fn savings(&self) -> usize {
        self.0.lock().unwrap().savings
    }
}

async fn node_on(network: &Network, name: &str, join: &[&str], disk: &Disk) -> (NodeHandle, Hub) {
    let mut options = options(name, join);
    options.store = Some(Store::new(disk.clone()));
    let node = process_hub_typed::start(options, TestRuntime::current(), network.clone())
        .await
        .unwrap();
    let hub = hub(&node).await;
    (node, hub)
}

fn counters(range: std::ops::Range<usize>) -> impl Iterator<Item = ChildSpec> {
    range.map(|n| ChildSpec::of::<Counter>(format!("c{n}"), n as i64).unwrap())
}

#[tokio::test(start_paused = true)]
async fn stopped_clusters_are_restored_from_disk() {
    let disks = [Disk::default(), Disk::default()];
    let network = Network::default();
    let (n1, h1) = node_on(&network, "n1", &["n2"], &disks[0]).await;
    let (n2, h2) = node_on(&network, "n2", &["n1"], &disks[1]).await;
    until("they see each other", || h1.members().len() == 2 && h2.members().len() == 2).await;
    h1.start_children(counters(0..40)).await.unwrap();
    h2.stop_children([id("c7")]).await.unwrap();
    until("both have kept it", || disks.iter().all(|disk| disk.kept() == 39)).await;
    n1.shutdown().await;
    n2.shutdown().await;

    let network = Network::default();
    let (_n1, h1) = node_on(&network, "n1", &["n2"], &disks[0]).await;
    let (_n2, h2) = node_on(&network, "n2", &["n1"], &disks[1]).await;
    until("all run again", || [&h1, &h2].iter().all(|hub| hub.children().lookups().len() == 39)).await;
    assert_eq!((h1.child(&id("c7")).pid(), h2.child(&id("c7")).pid()), (None, None), "it was stopped");
    assert_eq!(h1.child(&id("c8")).pid(), h2.child(&id("c8")).pid());
}

/// Two hubs share one disk. Each is saved and restored independently, even if a save of the other hub is lost.
#[tokio::test(start_paused = true)]
async fn hubs_on_one_disk_are_independent() {
    let disk = Disk::default();
    let ids = ["demo", "other"].map(|name| HubId::new(name).unwrap());
    for round in 0..2 {
        let mut options = options("n1", &[]);
        options.store = Some(Store::new(disk.clone()));

        let node = process_hub_typed::start(options, TestRuntime::current(), Network::default())
            .await
            .unwrap();
        let mut hubs = Vec::new();
        for id in &ids {
            hubs.push(hub_with(&node, HubConfig::new(id.clone())).await);
        }

        if round == 0 {
            disk.0.lock().unwrap().loses = 1;
            hubs[0].start_children(counters(0..3)).await.unwrap();
            hubs[1].start_children(counters(10..15)).await.unwrap();
        }

        let counts = [3, 5];
        until("all run", || hubs.iter().map(|hub| hub.children().lookups().len()).eq(counts)).await;
        node.shutdown().await;
        let kept = |hub: &HubId| disk.0.lock().unwrap().whole[hub].iter().map(SavedPart::len).sum::<usize>();
        assert_eq!(ids.each_ref().map(kept), counts);
    }
}

#[tokio::test(start_paused = true)]
async fn only_changes_are_saved_each_second() {
    let disk = Disk::default();
    let (node, hub) = node_on(&Network::default(), "n1", &[], &disk).await;
    let second = || tokio::time::sleep(Duration::from_secs(1));
    second().await;

    let before = disk.savings();
    for n in 0..50 {
        hub.start_children(counters(n..n + 1)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let savings = disk.savings() - before;
    assert!((4..=6).contains(&savings), "{savings} in five seconds");

    second().await;
    let savings = disk.savings();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((disk.savings(), disk.kept()), (savings, 50), "nothing has changed");

    // A change just before the node ends is saved too.
    hub.stop_children([id("c3")]).await.unwrap();
    node.leave(Duration::from_secs(1)).await.unwrap();
    assert_eq!(disk.kept(), 49);
}

#[tokio::test(start_paused = true)]
async fn failed_saves_are_retried() {
    let disk = Disk::default();
    let (_node, hub) = node_on(&Network::default(), "n1", &[], &disk).await;
    disk.0.lock().unwrap().refuses = 20;
    disk.0.lock().unwrap().loses = 2;

    // Large enough that the save has several parts.
    let large = |n| {
        ChildSpec::of::<Counter>(format!("c{n}"), n)
            .unwrap()
            .metadata(Metadata::new().with("large", &"x".repeat(3 << 10)))
    };
    hub.start_children((0..200).map(large)).await.unwrap();
    until("it is kept", || disk.kept() == 200).await;
    assert!(disk.0.lock().unwrap().whole.values().all(|parts| parts.len() > 1));
}

/// Regression: a hanging disk was not logged until the node ended.
#[tokio::test(start_paused = true)]
async fn disk_hangs_and_recoveries_are_logged_once() {
    log::listen();
    let disk = Disk::default();
    let (_node, hub) = node_on(&Network::default(), "n1", &[], &disk).await;
    // The disk either refuses every part, or accepts parts and never writes them.
    let hangs: [fn(&mut Content, bool); 2] =
        [|disk, hangs| disk.refuses = if hangs { usize::MAX } else { 0 }, |disk, hangs| disk.is_pending = hangs];
    for (n, hang) in hangs.into_iter().enumerate() {
        hang(&mut disk.0.lock().unwrap(), true);
        hub.start_children(counters(n..n + 1)).await.unwrap();

        let mut logged = Vec::new();
        for seconds in [8, 4, 60] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            logged.push(log::about("hub=demo").iter().filter(|line| line.starts_with("ERROR")).count());
        }
        assert_eq!(logged, [0, 1, 0]);

        hang(&mut disk.0.lock().unwrap(), false);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(log::about("is saved again").len(), 1);
    }
}

/// A node shuts down in time although its disk refuses every write.
#[tokio::test(start_paused = true)]
async fn stuck_disks_do_not_block_shutdown() {
    let disk = Disk::default();
    let (node, hub) = node_on(&Network::default(), "n1", &[], &disk).await;
    disk.0.lock().unwrap().refuses = usize::MAX;
    hub.start_children(counters(0..3)).await.unwrap();

    let begun = tokio::time::Instant::now();
    node.shutdown().await;
    assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
}

/// The encoded save of a hub with four children.
fn part() -> Vec<u8> {
    use process_hub_core::driver::Request;
    use process_hub_core::id::{Boot, Member, NodeId, RequestId};
    use process_hub_core::request::StartOptions;

    let id = HubId::new("h").unwrap();
    let me = Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) };
    let mut hub =
        process_hub_core::Hub::new(HubConfig::new(id.clone()), me, true, process_hub_core::Time::ZERO).unwrap();

    let options = StartOptions { wait: false, ..StartOptions::default() };
    let children = counters(0..4).collect();
    let request = Request::Start { hub: id, children, options };
    let input = process_hub_core::internals::HubInput::Request { id: RequestId(1), request };
    hub.step(process_hub_core::Time::from_millis(1), input, &mut process_hub_core::driver::Effects::new());

    let mut bytes = Vec::new();
    hub.save_part(&mut hub.begin_saving()).unwrap().encode(&mut bytes).unwrap();
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(crate::size(200, 1_000)) })]

    #[test]
    fn restoring_corrupted_saves_never_panics(
        flips in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        noise in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        for mut bytes in [[vec![1], part()].concat(), include_bytes!("../../../../fuzz/seeds/saved_load/state").to_vec()] {
            for (at, to) in &flips {
                let at = 1 + at.index(bytes.len() - 1);
                bytes[at] = *to;
            }
            saved_load::run(&bytes);
        }
        saved_load::run(&noise);
    }
}

#[tokio::test(start_paused = true)]
async fn restored_children_start_as_recovered() {
    use crate::instance::start_cause::Why;

    let disk = Disk::default();
    for (boot, cause) in [(1, "New"), (2, "Recovered")] {
        let mut options = options("n1", &[]);
        options.store = Some(Store::new(disk.clone()));
        options.boot = Some(process_hub_typed::core::id::Boot(boot));

        let node = process_hub_typed::start(options, TestRuntime::current(), Network::default())
            .await
            .unwrap();
        let hub = node.hub(crate::support::config()).child::<Why>().start().await.unwrap();
        hub.ready().await.unwrap();
        assert_eq!(hub.get_or_start::<Why>("c", ()).await.unwrap().call(false).await.unwrap(), cause);
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn saves_wait_for_the_disk() {
    use process_hub_typed::SaveError;

    let disk = Disk::default();
    let soon = Duration::from_millis(200);
    let (_, saving) = node_on(&Network::default(), "n1", &[], &disk).await;
    for (count, loses, timeout) in [(1, 0, soon), (2, 0, soon), (3, 2, Duration::from_secs(5))] {
        disk.0.lock().unwrap().loses = loses;
        saving.start_children(counters(count - 1..count)).await.unwrap();
        assert_eq!((saving.save(timeout).await, disk.kept()), (Ok(()), count));
    }
    disk.0.lock().unwrap().is_pending = true;
    assert_eq!(saving.save(soon).await, Err(SaveError::Timeout(saving.id().clone())));
    let diskless = hub(&crate::support::node(&Network::default(), "n1", &[]).await).await;
    assert_eq!(diskless.save(soon).await, Err(SaveError::NoStore(diskless.id().clone())));
}

#[tokio::test(start_paused = true)]
async fn durable_requests_wait_for_the_disk() {
    use process_hub_typed::{SaveError, StartError};

    let disk = Disk::default();
    let (_, saving) = node_on(&Network::default(), "n1", &[], &disk).await;
    let start = |number: usize| saving.start_children(counters(number..number + 1)).wait_for_save(true);
    let stop = |number: usize| saving.stop_children(counters(number..number + 1).map(|spec| spec.id));
    start(0).await.unwrap();
    assert_eq!(disk.kept(), 1);
    start(1).submit().await.unwrap().await.unwrap();
    assert_eq!(disk.kept(), 2);
    start(2).initiate().await.unwrap();
    assert_eq!(disk.kept(), 3);
    stop(0).wait_for_save(true).await.unwrap();
    assert_eq!(disk.kept(), 2);
    stop(1).wait_for_save(true).initiate().await.unwrap();
    assert_eq!(disk.kept(), 1);

    disk.0.lock().unwrap().is_pending = true;
    assert_eq!(start(3).await, Err(StartError::NotSaved(SaveError::Timeout(saving.id().clone()))));
    assert_eq!(saving.children().lookups().len(), 2, "the start is in effect");

    let diskless = hub(&crate::support::node(&Network::default(), "n1", &[]).await).await;
    let refused = diskless.start_children(counters(0..1)).wait_for_save(true).await;
    assert_eq!(refused, Err(StartError::NotSaved(SaveError::NoStore(diskless.id().clone()))));
    assert!(diskless.children().lookups().is_empty());
}

/// Returns a disk whose save of the hub `demo` has about 40 parts, and the number of saved children.
async fn large_disk() -> (Disk, usize) {
    let disk = Disk::default();
    let count = 500;
    let (node, hub) = node_on(&Network::default(), "n1", &[], &disk).await;
    let large = Metadata::new().with("large", &"x".repeat(15 << 10));
    hub.start_children(counters(0..count).map(|spec| spec.metadata(large.clone())))
        .await
        .unwrap();
    node.shutdown().await;
    assert_eq!(disk.kept(), count);

    (disk, count)
}

/// Runs `test` as a spawned task, so that it takes turns with the driver's task. The runtime would poll the test
/// function's own future far less often.
async fn in_a_task(test: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(test).await.unwrap();
}

/// Starts a node that restores the hub `demo` from `disk`, with `recovery_grace` set to zero. Returns the node, `demo`,
/// and a second hub on the same node.
async fn restoring(disk: &Disk) -> (NodeHandle, Hub, Hub) {
    let mut options = options("n1", &[]);
    options.store = Some(Store::new(disk.clone()));

    let node = process_hub_typed::start(options, TestRuntime::current(), Network::default())
        .await
        .unwrap();
    let other = hub_with(&node, HubConfig::new(HubId::new("other").unwrap())).await;
    let hub = hub_with(&node, HubConfig { recovery_grace: Duration::ZERO, ..crate::support::config() }).await;
    (node, hub, other)
}

#[tokio::test(start_paused = true)]
async fn node_serves_during_a_large_restore() {
    in_a_task(async {
        let (disk, count) = large_disk().await;
        let (_node, hub, other) = restoring(&disk).await;
        other.start_children(counters(0..1)).await.unwrap();
        assert!(hub.readiness().is_err() && hub.children().lookups().len() < count);

        // A save waits for the restore.
        hub.save(Duration::from_secs(5)).await.unwrap();
        assert_eq!(disk.0.lock().unwrap().whole[hub.id()].iter().map(SavedPart::len).sum::<usize>(), count);

        hub.ready().await.unwrap();
        assert_eq!(hub.children().lookups().len(), count);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn unfinished_restores_overwrite_nothing() {
    in_a_task(async {
        let (disk, _) = large_disk().await;
        let saved = || disk.0.lock().unwrap().whole[&crate::support::config().id].clone();
        let before = saved();
        restoring(&disk).await.0.shutdown().await;
        assert!(saved() == before, "the node ended in the middle");

        for parts in disk.0.lock().unwrap().whole.values_mut() {
            parts.truncate(3);
        }
        let (node, hub, _) = restoring(&disk).await;
        hub.ready().await.unwrap();
        node.shutdown().await;
        assert!(saved() == before[..3], "the last parts are missing");
    })
    .await;
}

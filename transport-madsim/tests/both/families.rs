//! Each family of faults has its effect, and the cluster recovers from it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::core::config::{Migration, Partition, Redundancy};
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, SpecExt};

use crate::sim::{Cluster, Fault, Faults, Simulation};

pub(super) const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

#[derive(Default)]
struct Counts {
    starts: AtomicU64,
    messages: AtomicU64,
}

/// Counts its starts and messages, and answers with its version.
pub(super) struct Probe<const VERSION: u8>(Arc<Counts>);

impl<const VERSION: u8> Child for Probe<VERSION> {
    const KIND: &'static str = "probe";
    type Args = ();
    type Message = u64;
    type Reply = u8;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let counts = Arc::clone(&*ctx.resource::<Arc<Counts>>()?);
        counts.starts.fetch_add(1, Ordering::Relaxed);
        Ok(Self(counts))
    }

    async fn handle(&mut self, _: u64, _: &mut Context<Self>) -> u8 {
        self.0.messages.fetch_add(1, Ordering::Relaxed);
        VERSION
    }
}

pub(super) fn probes(faults: Faults) -> Simulation {
    let simulation = Simulation::of(|hub| hub.child::<Probe<1>>()).faults(faults).seeds(1..3);
    simulation.resources(|hub, machine| hub.resource(machine.shared::<Counts>()))
}

pub(super) async fn start(cluster: &Cluster) {
    cluster
        .hub(0)
        .start_children(NAMES.map(|name| ChildSpec::of::<Probe<1>>(name, ()).unwrap()))
        .await
        .unwrap();
}

/// Collects the symptoms of faults that a scenario observes over a few seeds.
fn symptoms(simulation: Simulation) -> BTreeSet<&'static str> {
    let all = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = all.clone();
    simulation.run(move |cluster| {
        let seen = seen.clone();
        async move {
            let note = |symptom, shows: bool| seen.lock().unwrap().extend(shows.then_some(symptom));
            let boots = || [0, 1, 2].map(|index| cluster.node(index).member().boot);
            cluster.sleep(Duration::from_millis(300)).await;
            start(&cluster).await;

            let before = boots();
            let steering = cluster.hub(0).operator().steering();
            let call = async |id| {
                let mut call = std::pin::pin!(cluster.call::<Probe<1>>(cluster.pick(id, &NAMES), id));
                let mut slow = std::pin::pin!(cluster.sleep(Duration::from_millis(60)));
                std::future::poll_fn(|cx| match call.as_mut().poll(cx) {
                    std::task::Poll::Pending if id % 2 == 0 => slow.as_mut().poll(cx).map(|()| note("delay", true)),
                    other => other.map(drop),
                })
                .await;
                note("steering", cluster.hub(0).operator().steering() != steering);
            };

            let calls = cluster.workload(60, call).await.len() as u64;
            cluster.quiet().await;

            let counts = cluster.shared::<Counts>();
            note("move", counts.starts.load(Ordering::Relaxed) > NAMES.len() as u64);
            note("repeat", counts.messages.load(Ordering::Relaxed) > calls);
            note("reboot", boots() != before);
            note("all reboot", boots().iter().zip(before).all(|(now, before)| *now != before));
            note("earlier boot", boots().iter().zip(before).any(|(now, before)| *now < before));
            assert_eq!(cluster.hub(0).children().count(), NAMES.len());
        }
    });

    all.lock().unwrap().clone()
}

fn only<const N: usize>(families: [Fault; N]) -> Simulation {
    probes(Faults::only(families).between(Duration::from_secs(1)..Duration::from_secs(4)))
}

#[test]
fn each_family_has_its_symptom() {
    use Fault::*;

    for (symptom, families) in [
        ("reboot", &[Crash, Restart, Settings, Upgrade][..]),
        ("all reboot", &[PowerLoss]),
        ("move", &[Partition, Pause, Drain, Migration, InstanceFailure]),
        ("delay", &[Cut, OneWayCut, Slow, Loss]),
        ("repeat", &[LostReplies]),
        ("steering", &[Cordon]),
    ] {
        for family in families {
            let seen = symptoms(only([*family]));
            assert!(seen.contains(symptom), "{family:?} shows {seen:?}");
        }
    }
    assert!(symptoms(only([Clock, Restart]).seeds(1..7)).contains("earlier boot"));
}

#[test]
fn disabled_fault_families_have_no_symptoms() {
    let none = Fault::ALL.iter().copied().fold(Faults::any(), Faults::without);
    assert_eq!(symptoms(probes(none)), BTreeSet::new());
}

#[test]
fn surviving_full_restart_needs_writable_disks() {
    let full = Faults::only([Fault::FullDisk])
        .at_most(60)
        .between(Duration::ZERO..Duration::from_millis(1));
    for (faults, disks, left) in [(Faults::none(), true, NAMES.len()), (Faults::none(), false, 0), (full, true, 0)] {
        probes(faults).nodes(1).disks(disks).run(move |cluster| async move {
            cluster.sleep(Duration::from_millis(10)).await;
            start(&cluster).await;
            cluster.sleep(Duration::from_secs(2)).await;
            cluster.restart(0);
            cluster.quiet().await;
            assert_eq!(cluster.hub(0).children().count(), left);
        });
    }
}

#[test]
fn a_new_version_reaches_all_nodes() {
    only([Fault::Upgrade])
        .upgrade(|hub| hub.child::<Probe<2>>())
        .run(|cluster| async move {
            start(&cluster).await;
            assert_eq!(cluster.call::<Probe<1>>("a", 0).await, 1);
            cluster.quiet().await;
            for name in NAMES {
                assert_eq!(cluster.call::<Probe<2>>(name, 0).await, 2);
            }
        });
}

#[test]
fn new_settings_reach_all_nodes() {
    only([Fault::Settings])
        .reconfigure(|config| config.migration = Migration::hot_swap())
        .run(|cluster| async move {
            start(&cluster).await;
            cluster.quiet().await;
            for hub in (0..3).map(|index| cluster.hub(index)) {
                assert_eq!((&hub.config().migration, hub.children().count()), (&Migration::hot_swap(), NAMES.len()));
                assert_eq!(hub.operator().settings().effective, hub.config().shared_fields());
            }
        });
}

async fn keeps_its_children(cluster: Arc<Cluster>) {
    start(&cluster).await;
    cluster
        .workload(20, async |id| cluster.call::<Probe<1>>(cluster.pick(id, &NAMES), id).await)
        .await;
    cluster.quiet().await;
    assert_eq!(cluster.hub(0).children().count(), NAMES.len());
}

#[test]
fn the_invariants_hold_with_replicas() {
    probes(Faults::any())
        .nodes(5)
        .hub(|config| config.redundancy = Redundancy::replication(2))
        .run(keeps_its_children);
}

#[test]
fn the_invariants_hold_under_a_quorum() {
    probes(Faults::any())
        .hub(|config| config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true })
        .run(keeps_its_children);
}

#[test]
fn a_scenario_without_faults_begins_once_the_quorum_is_ready() {
    probes(Faults::none())
        .hub(|config| config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true })
        .run(async |cluster| assert!((0..3).all(|index| cluster.hub(index).readiness().is_ok())));
}

#[test]
fn a_node_joins_and_another_is_lost_for_good() {
    only([Fault::Join, Fault::NodeLoss]).run(async |cluster| {
        assert_eq!(cluster.size(), 3);
        keeps_its_children(cluster.clone()).await;
        assert_eq!((cluster.size(), cluster.hub(3).members().len()), (4, 3));
    });
}

#[test]
fn the_invariants_hold_while_nodes_come_and_go() {
    probes(Faults::any().with(Fault::Join).with(Fault::NodeLoss)).run(keeps_its_children);
}

#[test]
fn nodes_come_and_go_under_a_quorum() {
    only([Fault::Join, Fault::NodeLoss, Fault::Restart, Fault::Partition])
        .hub(|config| config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true })
        .run(keeps_its_children);
}

#[test]
fn the_invariants_hold_in_tiny_clusters() {
    for nodes in [1, 2] {
        probes(Faults::any()).nodes(nodes).run(keeps_its_children);
    }
}

/// The harness runs every eighth seed twice and compares the runs. A crash closes many sockets at once, and their order
/// must depend only on the seed.
#[test]
fn crashes_repeat_exactly() {
    for seed in [0, 8, 16] {
        only([Fault::Restart]).seeds(seed..seed + 1).run(keeps_its_children);
    }
}

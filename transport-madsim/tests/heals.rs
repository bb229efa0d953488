//! Which copy of a typed child survives a stall or a cut. The child has no `merge`.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::core::hook::HookEvent;
use process_hub::prelude::*;
use process_hub_madsim::{Cluster, Faults, Simulation};
use serde::{Deserialize, Serialize};

const CHILDREN: usize = 12;
/// Long enough for each side to run all children.
const OUTAGE: Duration = Duration::from_secs(15);

/// The entries that each tick of each child has seen.
#[derive(Clone, Default)]
struct Ticks(Arc<Mutex<BTreeMap<ChildId, Vec<Vec<u32>>>>>);

#[derive(Default, Serialize, Deserialize)]
struct Diary {
    entries: Vec<u32>,
}

#[process_hub::child(kind = "diary", handover)]
impl Diary {
    async fn start(ctx: &mut Context<Self>) -> Self {
        ctx.set_interval("tick", Duration::from_millis(500), DiaryMessage::Tick);
        let itself = ctx.hub().child_ref::<Self>(ctx.id().clone()).unwrap();
        itself.cast(DiaryMessage::Tick).await.unwrap();
        Self::default()
    }

    #[call]
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let ticks = ctx.resource::<Ticks>().unwrap();
        ticks
            .0
            .lock()
            .unwrap()
            .entry(ctx.id().clone())
            .or_default()
            .push(self.entries.clone());
    }

    #[call]
    fn write(&mut self, entry: u32) -> Vec<u32> {
        self.entries.push(entry);
        self.entries.clone()
    }

    #[call]
    fn read(&self) -> Vec<u32> {
        self.entries.clone()
    }
}

fn diary(cluster: &Cluster, through: usize, number: usize) -> ChildRef<Diary> {
    cluster.hub(through).child_ref(format!("d{number}")).unwrap()
}

/// Runs `scenario` on three nodes whose diaries have the entry 1. It also gets the diaries of the last node.
fn with_diaries<F: Future<Output = ()> + Send + 'static>(scenario: fn(Arc<Cluster>, Vec<usize>) -> F) {
    let simulation = Simulation::of(|hub| hub.child::<Diary>())
        .nodes(3)
        .faults(Faults::none())
        .seeds(0..3);
    let simulation = simulation.resources(|hub, machine| hub.resource(Ticks::clone(&machine.shared())));
    simulation.run(move |cluster| async move {
        let mut on_last = Vec::new();
        for number in 0..CHILDREN {
            let diary = cluster.hub(0).get_or_start::<Diary>(format!("d{number}"), ()).await.unwrap();
            diary.write(1).await.unwrap();
            if diary.pid().unwrap().node == cluster.node(2).member().node {
                on_last.push(number);
            }
        }

        assert!(!on_last.is_empty());
        scenario(cluster, on_last).await;
    });
}

async fn write(cluster: &Cluster, through: usize, numbers: &[usize], entry: u32) {
    for number in numbers {
        diary(cluster, through, *number).write(entry).await.unwrap();
    }
}

async fn assert_entries(cluster: &Cluster, numbers: impl IntoIterator<Item = usize>, expected: &[u32]) {
    cluster.sleep(OUTAGE).await;
    for number in numbers {
        assert_eq!(diary(cluster, 0, number).read().await.unwrap(), expected, "d{number}");
    }
}

#[test]
fn calls_during_a_stall_survive() {
    with_diaries(|cluster, stalled| async move {
        cluster.pause(2);
        cluster.sleep(OUTAGE).await;
        write(&cluster, 0, &stalled, 2).await;
        cluster.resume(2);
        assert_entries(&cluster, stalled, &[2]).await;
    });
}

#[test]
fn reads_timers_and_own_casts_during_a_stall_cost_no_state() {
    with_diaries(|cluster, stalled| async move {
        cluster.pause(2);
        cluster.sleep(OUTAGE).await;
        for number in stalled {
            assert_eq!(diary(&cluster, 0, number).read().await.unwrap(), [0; 0]);
        }
        cluster.resume(2);
        assert_entries(&cluster, 0..CHILDREN, &[1]).await;
    });
}

#[test]
fn a_waking_node_runs_no_call_and_no_timer_on_a_stale_copy() {
    with_diaries(|cluster, stalled| async move {
        // These calls open the direct routes.
        write(&cluster, 2, &stalled, 2).await;
        cluster.pause(2);
        cluster.sleep(OUTAGE).await;
        write(&cluster, 0, &stalled, 3).await;

        let ticks = cluster.shared::<Ticks>();
        ticks.0.lock().unwrap().clear();
        cluster.resume(2);
        for number in &stalled {
            let diary = diary(&cluster, 2, *number).with_timeout(OUTAGE);
            assert_eq!(diary.write(4).await.unwrap(), [3, 4]);
        }

        assert_entries(&cluster, stalled, &[3, 4]).await;
        let ticks = ticks.0.lock().unwrap();
        assert!(ticks.values().flatten().all(|entries| !entries.contains(&2)), "{ticks:?}");
    });
}

#[test]
fn timers_go_on_after_a_short_stall() {
    with_diaries(|cluster, _| async move {
        cluster.pause(2);
        cluster.sleep(Duration::from_secs(2)).await;
        cluster.resume(2);
        cluster.sleep(OUTAGE).await;

        let ticks = cluster.shared::<Ticks>();
        ticks.0.lock().unwrap().clear();
        assert_entries(&cluster, 0..CHILDREN, &[1]).await;
        assert_eq!(ticks.0.lock().unwrap().len(), CHILDREN);
    });
}

#[test]
fn the_larger_side_of_a_cut_keeps_its_changes_and_the_other_reports_its_loss() {
    with_diaries(|cluster, _| async move {
        let all = Vec::from_iter(0..CHILDREN);
        cluster.isolate(&[2]);
        cluster.sleep(OUTAGE).await;
        write(&cluster, 0, &all, 2).await;
        write(&cluster, 2, &all, 3).await;

        let mut events = cluster.hub(2).events();
        cluster.rejoin(&[2]);
        let mut reported = 0;
        while reported < CHILDREN {
            let event = events.next().await.unwrap();
            reported += usize::from(matches!(event, process_hub::HubEvent::Hook(HookEvent::MigrationFailed { .. })));
        }

        cluster.sleep(OUTAGE).await;
        for number in all {
            assert_eq!(diary(&cluster, 0, number).read().await.unwrap().last(), Some(&2));
        }
    });
}

//! A simulation says what it has tested, and fails if that is less than the test requires.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use process_hub::prelude::*;

use super::stories::in_another_process;
use crate::sim::{Cluster, Fault, Faults, Promise, Reached, Simulation};

struct Lot(SystemTime);

#[process_hub::child(kind = "lot", handover = false, derive(Clone))]
impl Lot {
    fn start(closes_at: SystemTime, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(closes_at))
    }

    #[call]
    fn bid(&mut self, ctx: &mut Context<Self>) -> Result<(), String> {
        (ctx.wall_clock() < self.0)
            .then(|| process_hub::mark("bid"))
            .ok_or_else(|| "closed".to_owned())
    }

    #[call]
    fn follow(&mut self, other: String, ctx: &mut Context<Self>) {
        ctx.monitor(&ctx.hub().child_ref::<Self>(other.as_str()).unwrap(), |_, _, _| {});
    }
}

fn lots() -> Simulation {
    Simulation::of(|hub| hub.child::<Lot>()).nodes(2).seeds(1..3)
}

async fn bid(cluster: Arc<Cluster>, seconds: u64) {
    let closes_at = cluster.wall_clock() + Duration::from_secs(seconds);
    cluster.sleep(Duration::from_millis(5)).await;
    cluster.call_or_start::<Lot>("vase", closes_at, LotMessage::Bid).await;
}

#[test]
fn a_test_that_requires_a_bid_and_places_none_fails() {
    let simulation = lots().require([Reached::Mark("bid"), Reached::Success]);
    simulation.clone().run(|cluster| bid(cluster, 3));

    let failure = simulation.clone().try_run(|cluster| bid(cluster, 0)).unwrap_err();
    assert_eq!(failure.promise, Promise::Reached);
    assert!(
        ["no successful calls", "the mark \"bid\""]
            .iter()
            .all(|it| failure.message.contains(it)),
        "{failure}"
    );

    simulation.case("1").run(|cluster| bid(cluster, 0));
}

#[test]
fn the_summary_counts_and_warns() {
    if std::env::var_os("INNER_TEST").is_some() {
        let faults = Faults::only([Fault::Migration])
            .at_most(1)
            .between(Duration::from_secs(2)..Duration::from_secs(3));
        lots().faults(faults.clone()).run(|cluster| bid(cluster, 3));
        lots().faults(faults).run(async |_| {});
        return;
    }

    let printed = in_another_process();
    assert!(
        printed.contains("tested 0 takeovers, 2 moves, 0 aborted moves, 0 locks, 2 successful calls"),
        "{printed}"
    );
    assert_eq!(printed.matches("no fault has reached a child").count(), 1, "{printed}");
}

#[test]
fn a_story_shows_an_uncalled_child_that_the_failure_names() {
    let failure = lots().try_run(async |cluster| {
        cluster.quiet().await;
        bid(cluster.clone(), 3).await;
        for id in ["urn", "jug"] {
            cluster.hub(0).get_or_start::<Lot>(id, cluster.wall_clock()).await.unwrap();
        }
        panic!("urn is unsold");
    });
    let report = failure.unwrap_err().to_string();
    assert!(report.contains("urn on n") && !report.contains("jug on n"), "{report}");
}

#[test]
fn a_story_shows_a_watch_and_its_end() {
    let failure = lots().try_run(async |cluster| {
        bid(cluster.clone(), 3).await;
        cluster
            .call_or_start::<Lot>("urn", cluster.wall_clock(), LotMessage::Follow("vase".into()))
            .await;
        cluster
            .hub(0)
            .stop_children(["vase".parse::<process_hub::ChildId>().unwrap()])
            .await
            .unwrap();

        cluster.quiet().await;
        panic!("the end");
    });
    let report = failure.unwrap_err().to_string();
    assert!(report.contains("watches vase") && report.contains("ends its watch of vase"), "{report}");
}

#[test]
#[should_panic = "SIM_CASE=7:v3:0:f1,o12 is from another version"]
fn an_old_case_is_refused_by_name() {
    lots().case("7:v3:0:f1,o12").run(async |_| {});
}

#[test]
#[should_panic = "names f1,s0,h0,d, which this simulation lacks: run only the test"]
fn a_case_with_unplanned_faults_is_refused() {
    lots()
        .faults(Faults::only([Fault::Migration]).at_most(1))
        .case("1:v4:0:f0,f1,s0,h0,d")
        .run(async |_| {});
}

#[test]
#[should_panic = "names o2, which this simulation lacks"]
fn a_case_with_operations_beyond_the_workload_is_refused() {
    lots().case("1:v4:0:o1,o2").run(async |cluster| {
        cluster.workload(2, async |number| number).await;
    });
}

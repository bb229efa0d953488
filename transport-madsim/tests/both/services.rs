//! A service with two hubs, the checks that judge it, its marks, and the search over its seeds.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::prelude::*;
use process_hub::{NodeHandle, OpenHubError, Redundancy};

use crate::sim::{Cluster, Fault, Faults, Simulation};

const TILLS: [&str; 4] = ["a", "b", "c", "d"];

#[derive(Default)]
struct Till(u64);

#[process_hub::child(kind = "till")]
impl Till {
    /// The shared counter has the charges that are not saved.
    #[call]
    async fn charge(&mut self, ctx: &mut Context<Self>) -> u64 {
        let unsaved = ctx.resource::<Arc<AtomicU64>>().unwrap();
        unsaved.fetch_add(1, Ordering::Relaxed);
        process_hub::mark("charged, not yet saved");
        ctx.sleep(Duration::from_millis(1)).await;
        unsaved.fetch_sub(1, Ordering::Relaxed);
        self.0 += 1;
        self.0
    }

    #[call]
    fn jam(&mut self) {
        panic!("the drawer is stuck");
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

#[derive(Default)]
struct Clerk;

#[process_hub::child(kind = "clerk")]
impl Clerk {
    #[call]
    fn version(&mut self, ctx: &mut Context<Self>) -> u8 {
        *ctx.resource().unwrap()
    }
}

async fn open<const VERSION: u8>(node: NodeHandle) -> Result<Hub, OpenHubError> {
    let [mut tills, mut clerks] = ["tills", "clerks"].map(|name| HubConfig::new(HubId::new(name).unwrap()));
    tills.set("partition", "majority:3").unwrap();
    tills.migration = Migration::cold_swap().with_handover();
    clerks.redundancy = Redundancy::replication(2);
    node.hub(tills).child::<Till>().start().await?;

    node.hub(clerks)
        .child::<Clerk>()
        .resource(VERSION)
        .static_children(ChildSpec::of::<Clerk>("a", ()))
        .start()
        .await
}

fn shop(faults: Faults) -> Simulation {
    let simulation = Simulation::service(open::<1>).faults(faults).shrink_time(Duration::MAX);
    simulation.resources(|hub, machine| hub.resource(machine.shared::<AtomicU64>()))
}

async fn trade(cluster: Arc<Cluster>) {
    cluster
        .until("the tills' hub is ready", || cluster.hub(0).readiness().is_ok())
        .await;

    let specs = TILLS
        .into_iter()
        .chain(["spare"])
        .map(|id| ChildSpec::of::<Till>(id, ()).unwrap());
    cluster.hub(0).start_children(specs).await.unwrap();

    let _monitor = cluster.hub(0).monitor(&"spare".parse().unwrap()).await;
    cluster.hub(1).stop_children(ChildId::new("spare")).await.unwrap();

    let charge = async |id| {
        cluster
            .ask(cluster.pick(id, &TILLS), async |it: ChildRef<Till>| it.charge().await)
            .await
    };
    cluster.workload(20, charge).await;
    cluster.quiet().await;
}

#[test]
fn two_hubs_keep_their_guarantees() {
    for faults in [Faults::any(), Faults::planned(), Faults::any().at_most(2)] {
        shop(faults).seeds(0..3).run(trade);
    }
}

#[test]
fn a_typed_call_finds_the_hub_of_its_kind_in_each_version() {
    shop(Faults::only([Fault::Upgrade]))
        .upgrade_service(open::<2>)
        .seeds(1..2)
        .run(|cluster| async move {
            let version = async || cluster.ask("a", async |clerk: ChildRef<Clerk>| clerk.version().await).await;
            assert_eq!(version().await, 1);
            cluster.quiet().await;
            assert_eq!((version().await, cluster.hub_named(2, "clerks").children().count()), (2, 1));
        });
}

#[test]
fn every_check_judges_planned_moves() {
    let judges = Arc::new(Mutex::new(BTreeSet::new()));
    let all = judges.clone();
    shop(Faults::only([Fault::Migration])).seeds(0..3).run(move |cluster| {
        let all = all.clone();
        async move {
            trade(cluster.clone()).await;
            all.lock().unwrap().extend(cluster.checks());
        }
    });

    let judges = Vec::from_iter(judges.lock().unwrap().iter().copied()).join(" ");
    let all = "AGREE CALLS COLD FRESH LISTED LOCAL MONITORS MOVED REST SERVED SINGLE STARTED \
               STATE STOPPED SURVIVES TOKENS TRUTH UNDONE";
    assert_eq!(judges, all);
}

#[test]
fn a_child_may_start_again_with_the_same_spec() {
    shop(Faults::none()).seeds(1..2).run(|cluster| async move {
        trade(cluster.clone()).await;
        assert_eq!(cluster.hub(2).get_or_start::<Till>("spare", ()).await.unwrap().charge().await, Ok(1));
    });
}

#[test]
fn a_crash_strikes_at_a_mark_and_threads_find_the_same_case() {
    let scenario = |cluster: Arc<Cluster>| async move {
        trade(cluster.clone()).await;
        assert_eq!(cluster.shared::<AtomicU64>().load(Ordering::Relaxed), 0, "a charge is not saved");
    };
    let simulation = shop(Faults::only([Fault::Restart]).at_most(2)).shrink_runs(0);
    let failure = simulation.clone().try_run(scenario).unwrap_err();

    let mark = failure
        .story
        .iter()
        .position(|line| line.ends_with("reaches the mark \"charged, not yet saved\"."));
    assert!(mark.is_some_and(|at| failure.story[at + 1].contains("crashes")), "{failure}");
    assert!(failure.checks.contains(&"LOCAL") && !failure.to_string().contains("LOCAL"), "{failure}");
    assert!(!failure.to_string().contains("<=="), "{failure}");

    let report = simulation.clone().shrink_runs(100).try_run(scenario).unwrap_err().to_string();
    let marked = Vec::from_iter(report.lines().filter(|line| line.ends_with("<== the failure needs this fault")));
    assert!(matches!(marked[..], [line] if line.contains("crashes")), "{report}");
    assert_eq!(simulation.threads(3).try_run(scenario).unwrap_err().story, failure.story);
}

#[test]
fn a_story_shows_a_permitted_panic() {
    let failure = shop(Faults::none()).may_panic().try_run(|cluster| async move {
        cluster.quiet().await;
        cluster.hub(0).get_or_start::<Till>("a", ()).await.unwrap().jam().await.unwrap();
    });
    let story = failure.unwrap_err().story;
    assert!(
        story
            .iter()
            .any(|line| line.contains("services.rs") && line.ends_with("the drawer is stuck.")),
        "{story:#?}"
    );
}

#[test]
fn a_time_budget_ends_an_endless_search() {
    let simulation = shop(Faults::planned()).marks(["charged, not yet saved", "refunded"]);
    assert_eq!(simulation.seeds(1..u64::MAX).time_budget(Duration::ZERO).run(trade).seeds, 1);
}

#[test]
fn a_passing_search_counts_its_checks_and_names_its_unreached_marks() {
    let mut test = std::process::Command::new(std::env::current_exe().unwrap());
    let report = String::from_utf8(test.arg("a_time_budget_ends_an_endless_search").output().unwrap().stderr).unwrap();
    assert!(
        report.contains("of the hub's guarantees") && report.contains("none has reached the mark \"refunded\""),
        "{report}"
    );
    assert!(!report.contains("charged"), "{report}");
}

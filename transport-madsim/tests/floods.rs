//! Casts of `cast_or_drop` fill a slow link, which the hub's own messages and the states of children share with them.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use futures_util::future::join_all;
use process_hub::__private::leaving::leave_without_signals;
use process_hub::prelude::*;
use process_hub::{NodeHandle, OpenHubError};
use process_hub_madsim::{Cluster, Faults, Simulation};
use process_hub_testkit::__private::Throttle;

const HUBS: [&str; 2] = ["flooded", "quiet"];

#[derive(Default)]
struct Sink(usize);

impl Child for Sink {
    const KIND: &'static str = "sink";
    type Args = ();
    type Message = String;
    type Reply = usize;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self::default())
    }

    async fn handle(&mut self, message: String, ctx: &mut Context<Self>) -> usize {
        if message == "stop" {
            ctx.stop();
        }
        self.0 += 1;
        self.0
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

async fn open_hubs(node: NodeHandle) -> Result<(), OpenHubError> {
    for name in HUBS {
        node.hub(HubConfig::new(name.parse().unwrap())).child::<Sink>().start().await?;
    }
    Ok(())
}

async fn await_hubs(cluster: &Cluster) {
    let is_whole = |hub: &&Hub| hub.readiness().is_ok() && hub.members().len() == cluster.size();
    let is_ready = |machine| cluster.node(machine).hubs().iter().filter(is_whole).count() == HUBS.len();
    cluster.until("all hubs are whole", || (0..cluster.size()).all(is_ready)).await;
}

#[test]
fn a_flood_of_casts_makes_no_child_run_twice() {
    for bytes in [2_000, 20_000] {
        let simulation = Simulation::service(open_hubs).nodes(2).faults(Faults::none()).seeds(0..1);
        simulation.run(move |cluster| async move {
            await_hubs(&cluster).await;

            let mut children = Vec::new();
            for hub in cluster.node(0).hubs() {
                for number in 0..8 {
                    let child = hub.get_or_start::<Sink>(format!("c{number}"), ()).await.unwrap();
                    children.push((child.pid().unwrap(), child));
                }
            }

            // The link needs 12 s for these casts, and `barrier_timeout` is 5 s.
            cluster.throttle(250_000);
            let sender = cluster.node(0).member().node.clone();
            let (_, remote) = children[..8].iter().find(|(pid, _)| pid.node != sender).unwrap();
            let count = 3_000_000 / bytes;
            for _ in 0..count {
                remote.cast_or_drop(" ".repeat(bytes)).await.unwrap();
            }

            for hub in cluster.node(1).hubs() {
                hub.operator().cordon().await.unwrap();
            }
            cluster.sleep(Duration::from_secs(30)).await;

            assert_eq!(remote.call(String::new()).await, Ok(count + 1));
            for (pid, child) in &children {
                assert_eq!(child.pid().as_ref(), Some(pid));
            }
            for machine in 0..2 {
                let started = cluster.node(machine).stats().children_started;
                let name = cluster.node(machine).member().node.clone();
                assert_eq!(started as usize, children.iter().filter(|(pid, _)| pid.node == name).count());
            }
        });
    }
}

#[test]
fn a_started_child_can_be_called_behind_a_flood() {
    let simulation = Simulation::service(open_hubs).nodes(2).faults(Faults::none()).seeds(0..1);
    simulation.run(move |cluster| async move {
        await_hubs(&cluster).await;
        let [near, far] = [0, 1].map(|machine| cluster.node(machine).hubs().remove(0));

        let mut sinks = Vec::new();
        for number in 0..8 {
            sinks.push(far.get_or_start::<Sink>(format!("c{number}"), ()).await.unwrap());
        }
        let sink = sinks
            .iter()
            .find(|sink| sink.pid().unwrap().node == near.member().node)
            .unwrap();

        cluster.throttle(250_000);
        for _ in 0..40 {
            sink.cast_or_drop(" ".repeat(20_000)).await.unwrap();
        }

        let start_and_call = async |number| {
            let child = near.get_or_start::<Sink>(format!("new{number}"), ()).await.unwrap();
            assert_eq!(child.call(String::new()).await, Ok(1));
        };
        join_all((0..8).map(start_and_call)).await;
    });
}

/// Node 1 floods its link to node 2. That link needs 24 s for the casts, and a leave may take 15 s.
async fn leave_behind_a_flood(cluster: &Cluster, leavers: &[usize]) {
    await_hubs(cluster).await;
    let hub_of = |machine| cluster.hub_named(machine, HUBS[0]);

    let mut sinks = Vec::new();
    for number in 0..40 {
        let sink = hub_of(1).get_or_start::<Sink>(format!("c{number}"), ()).await.unwrap();
        assert_eq!(sink.call(String::new()).await, Ok(1));
        sinks.push(sink);
    }
    let receiver = cluster.node(2).member().node.clone();
    let flooded = sinks.iter().position(|sink| sink.pid().unwrap().node == receiver).unwrap();

    cluster.throttle(250_000);
    for _ in 0..60 {
        sinks[flooded].cast_or_drop(" ".repeat(100_000)).await.unwrap();
    }

    let leave = async |machine: &usize| leave_without_signals(&cluster.node(*machine), Duration::from_secs(15)).await;
    for (machine, outcome) in leavers.iter().zip(join_all(leavers.iter().map(leave)).await) {
        // The receiver still passes casts on at its deadline, and reports those as lost.
        assert!(outcome.is_ok() || *machine == 2, "{outcome:?}, when {leavers:?} leave");
    }

    let stayer = (0..cluster.size()).find(|machine| !leavers.contains(machine)).unwrap();
    for number in (0..40).filter(|number| *number != flooded) {
        let sink = hub_of(stayer).child_ref::<Sink>(format!("c{number}")).unwrap();
        assert_eq!(sink.call(String::new()).await, Ok(2), "c{number}, when {leavers:?} leave");
    }
}

#[test]
fn a_leave_keeps_all_states_behind_a_flood() {
    for leavers in [&[3][..], &[1], &[2], &[0, 3], &[1, 2]] {
        let simulation = Simulation::service(open_hubs).nodes(4).faults(Faults::none()).seeds(0..1);
        simulation.run(move |cluster| async move { leave_behind_a_flood(&cluster, leavers).await });
    }
}

/// The leaver's goodbye stays behind its casts, although its own children have moved long before.
#[test]
fn a_leaver_delivers_its_queued_casts() {
    let simulation = Simulation::service(open_hubs).nodes(2).faults(Faults::none()).seeds(0..1);
    simulation.run(move |cluster| async move {
        await_hubs(&cluster).await;
        let [leaver, stayer] = [0, 1].map(|machine| cluster.hub_named(machine, HUBS[0]));

        let start = async |number| leaver.get_or_start::<Sink>(format!("c{number}"), ()).await.unwrap();
        let sinks = join_all((0..8).map(start)).await;
        let is_remote = |sink: &&ChildRef<Sink>| sink.pid().unwrap().node == stayer.member().node;
        let sink = sinks.iter().find(is_remote).unwrap();

        cluster.throttle(250_000);
        for _ in 0..100 {
            sink.cast_or_drop(" ".repeat(20_000)).await.unwrap();
        }
        assert_eq!(leave_without_signals(&cluster.node(0), Duration::from_secs(15)).await, Ok(()));
        cluster.kill(0);

        let sink = stayer.child_ref::<Sink>(sink.id().as_str()).unwrap();
        assert_eq!(sink.call(String::new()).await, Ok(101));
    });
}

/// The call stays open when its instance leaves the registry, and is not repeated to the restarted one.
#[test]
fn a_last_reply_counts_although_the_removal_of_its_row_overtakes_it() {
    let simulation = Simulation::service(open_hubs).nodes(2).faults(Faults::none()).seeds(0..1);
    simulation.run(move |cluster| async move {
        await_hubs(&cluster).await;
        let [near, far] = [0, 1].map(|machine| cluster.hub_named(machine, HUBS[0]));

        let start = async |number| near.get_or_start::<Sink>(format!("c{number}"), ()).await.unwrap();
        let sinks = join_all((0..8).map(start)).await;
        let sink_on = |hub: &Hub| sinks.iter().find(|sink| sink.pid().unwrap().node == hub.member().node);
        let called = sink_on(&far).unwrap().clone().with_timeout(Duration::from_secs(20));
        let flooded = far.child_ref::<Sink>(sink_on(&near).unwrap().id().as_str()).unwrap();
        assert_eq!(called.call(String::new()).await, Ok(1));

        cluster.throttle(250_000);
        for _ in 0..1_000 {
            flooded.cast_or_drop(" ".repeat(2_000)).await.unwrap();
        }

        let pid = called.pid();
        assert_eq!(called.call("stop".to_owned()).await, Ok(2));
        assert_ne!(called.pid(), pid);
        assert_eq!(called.call(String::new()).await, Ok(1));
    });
}

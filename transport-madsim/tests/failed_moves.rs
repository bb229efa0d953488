//! A child's callers and watchers, while its successor fails or is slow. All times are simulated.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use process_hub::__private::leaving::leave_without_signals;
use process_hub::prelude::*;
use process_hub::{ChildRef, Migration, ServeCause};
use process_hub_madsim::{Cluster, Simulation};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Trouble {
    start_fails_on: Option<String>,
    start_takes: Duration,
    /// A room on this node fails to begin serving, and then calls its own name in `stop`.
    begin_serving_fails_on: Option<String>,
    begin_serving_takes: Duration,
}

type Shared = Mutex<Trouble>;

/// Adds each message to its count, and replies with the count.
struct Room(u32);

fn trouble(ctx: &Context<Room>) -> Trouble {
    ctx.resource::<Arc<Shared>>().unwrap().lock().unwrap().clone()
}

fn fails_to_begin(ctx: &Context<Room>) -> bool {
    trouble(ctx).begin_serving_fails_on.as_deref() == Some(ctx.hub().member().node.as_str())
}

impl Child for Room {
    const KIND: &'static str = "room";
    type Args = ();
    type Message = u32;
    type Reply = u32;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let trouble = trouble(ctx);
        if trouble.start_fails_on.as_deref() == Some(ctx.hub().member().node.as_str()) {
            return Err(ChildError::new("wrong password"));
        }

        ctx.sleep(trouble.start_takes).await;
        Ok(Self(0))
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        ctx.sleep(trouble(ctx).begin_serving_takes).await;
        if fails_to_begin(ctx) {
            ctx.fail(ChildError::new("the database is away"));
        }
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        if fails_to_begin(ctx) {
            _ = ctx.hub().child_ref::<Room>("room").unwrap().call(0).await;
        }
    }

    async fn handle(&mut self, amount: u32, _: &mut Context<Self>) -> u32 {
        self.0 += amount;
        self.0
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|count| self.0 = count)
    }
}

fn simulation() -> Simulation {
    Simulation::of(|hub| hub.child::<Room>())
        .resources(|hub, machine| hub.resource(machine.shared::<Shared>()))
        .hub(|config| config.migration = Migration::cold_swap().with_handover())
        .seeds(1..2)
}

fn room(cluster: &Cluster, machine: usize) -> ChildRef<Room> {
    cluster.hub(machine).child_ref("room").unwrap()
}

fn host(cluster: &Cluster) -> usize {
    let pid = cluster.hub(0).child(&"room".parse().unwrap()).pid().unwrap();
    (0..cluster.size())
        .find(|it| cluster.hub(*it).member().node == pid.node)
        .unwrap()
}

/// Starts a room with the count 7, and drains its owner. Returns that machine, whose `undrain` begins a move.
async fn start_away_from_owner(cluster: &Cluster) -> usize {
    cluster.sleep(5 * SECOND).await;
    let room = cluster.hub(0).get_or_start::<Room>("room", ()).await.unwrap();
    room.call(7).await.unwrap();

    let owner = host(cluster);
    assert_eq!(cluster.hub(owner).operator().drain(5 * SECOND).await, Ok(0));
    cluster.sleep(SECOND).await;
    owner
}

fn set_trouble(cluster: &Cluster, trouble: Trouble) {
    *cluster.shared::<Shared>().lock().unwrap() = trouble;
}

fn bad_release(cluster: &Cluster, machine: usize) -> Trouble {
    Trouble {
        start_fails_on: Some(cluster.hub(machine).member().node.to_string()),
        ..Trouble::default()
    }
}

#[test]
fn the_next_try_lets_a_slow_child_start_again_where_it_was() {
    simulation().run(|cluster| async move {
        let owner = start_away_from_owner(&cluster).await;
        set_trouble(&cluster, Trouble { start_takes: 3 * SECOND, ..bad_release(&cluster, owner) });
        cluster.hub(owner).operator().undrain().await.unwrap();

        cluster.sleep(SECOND).await;
        assert_eq!(room(&cluster, owner).with_timeout(4 * SECOND).call(0).await, Ok(7));
        set_trouble(&cluster, Trouble::default());
    });
}

#[test]
fn no_watcher_takes_a_failed_successor_for_the_end_of_the_child() {
    // A node must see the old node's next start before the successor's end, which needs an unlucky order of packets.
    simulation().nodes(5).seeds(1..5).run(|cluster| async move {
        let owner = start_away_from_owner(&cluster).await;
        let mut watches = Vec::new();
        for machine in 0..cluster.size() {
            watches.push(cluster.hub(machine).watch(&"room".parse().unwrap()).await.unwrap());
        }

        set_trouble(&cluster, bad_release(&cluster, owner));
        cluster.hub(owner).operator().undrain().await.unwrap();
        cluster.sleep(20 * SECOND).await;

        for watch in watches {
            let report = watch.into_future().now_or_never();
            assert!(report.is_none(), "{report:?}");
        }
        set_trouble(&cluster, Trouble::default());
    });
}

#[test]
fn a_cast_is_confirmed_however_long_a_successor_takes() {
    let hot = simulation().hub(|config| config.migration = Migration::hot_swap().with_handover());
    hot.run(|cluster| async move {
        let owner = start_away_from_owner(&cluster).await;
        let old = host(&cluster);
        set_trouble(&cluster, Trouble { begin_serving_takes: 30 * SECOND, ..Trouble::default() });
        cluster.hub(owner).operator().undrain().await.unwrap();

        // This is longer than `child_migration_timeout`.
        cluster.sleep(20 * SECOND).await;
        for machine in [old, owner] {
            let room = room(&cluster, machine).with_timeout(SECOND);
            assert_eq!(room.cast(1).await, Ok(()));
        }

        cluster.sleep(15 * SECOND).await;
        assert_eq!(room(&cluster, old).call(0).await, Ok(9));
    });
}

#[test]
fn the_stop_of_a_failed_successor_does_not_wait_for_the_frozen_predecessor() {
    let hot = simulation().hub(|config| config.migration = Migration::hot_swap().with_handover());
    hot.run(|cluster| async move {
        let owner = start_away_from_owner(&cluster).await;
        let begin_serving_fails_on = Some(cluster.hub(owner).member().node.to_string());
        set_trouble(&cluster, Trouble { begin_serving_fails_on, ..Trouble::default() });
        cluster.hub(owner).operator().undrain().await.unwrap();

        cluster.sleep(SECOND / 2).await;
        assert_eq!(room(&cluster, owner).with_timeout(2 * SECOND).call(0).await, Ok(7));
        set_trouble(&cluster, Trouble::default());
    });
}

/// Starts `count` rooms that each have the count 7. Returns their names, each with its machine.
async fn fill(cluster: &Cluster, count: usize) -> Vec<(String, usize)> {
    cluster.sleep(15 * SECOND).await;
    let mut rooms = Vec::new();
    for number in 0..count {
        let name = format!("room{number}");
        let room = cluster.hub(0).get_or_start::<Room>(name.as_str(), ()).await.unwrap();
        room.call(7).await.unwrap();

        let node = room.pid().unwrap().node;
        rooms.push((name, (0..cluster.size()).find(|it| cluster.hub(*it).member().node == node).unwrap()));
    }
    rooms
}

async fn count_of(cluster: &Cluster, machine: usize, room: &str) -> u32 {
    cluster.hub(machine).child_ref::<Room>(room).unwrap().call(0).await.unwrap()
}

/// Node 0 leaves, while node 1 has just fallen silent.
async fn leave_beside_a_silent_member(cluster: &Cluster, timeout: Duration) {
    let rooms = fill(cluster, 400 * cluster.size()).await;
    cluster.isolate(&[1]);
    assert_eq!(leave_without_signals(&cluster.node(0), timeout).await, Ok(()));

    cluster.sleep(SECOND).await;
    cluster.kill(0);
    cluster.kill(1);
    cluster.sleep(30 * SECOND).await;
    for (room, _) in rooms.iter().filter(|(_, machine)| *machine == 0) {
        assert_eq!(count_of(cluster, 2, room).await, 7, "{room}");
    }
}

/// The manual names these timeouts.
#[test]
fn the_shortest_safe_timeout_outlasts_a_silent_member() {
    let majority = simulation().hub(|config| config.set("partition", "majority:5").unwrap());
    for (simulation, timeout) in [(simulation().nodes(3), 5 * SECOND), (majority.nodes(5), 10 * SECOND)] {
        let simulation = simulation.shrink_runs(0);
        simulation.run(move |cluster| async move { leave_beside_a_silent_member(&cluster, timeout).await });
    }
}

/// The three that stay lock, and drop the leaver's name as soon as they have their quorum again.
#[test]
fn a_cut_just_after_a_leave_costs_no_state_under_a_majority() {
    let majority = simulation().hub(|config| config.set("partition", "majority:3").unwrap());
    // The first member must shrink the cluster before its reports arrive, which needs an unlucky order of packets.
    majority.nodes(4).seeds(12..16).shrink_runs(0).run(|cluster| async move {
        let rooms = fill(&cluster, 32).await;
        let leaver = cluster.node(3);
        let leave = async {
            assert_eq!(leave_without_signals(&leaver, 15 * SECOND).await, Ok(()));
            cluster.sleep(SECOND / 10).await;
            cluster.kill(3);
        };
        let cut = async {
            cluster.sleep(Duration::from_millis(170)).await;
            cluster.isolate(&[1]);
            cluster.sleep(12 * SECOND).await;
            cluster.rejoin(&[1]);
        };
        futures_util::future::join(leave, cut).await;

        cluster.sleep(40 * SECOND).await;
        for (room, _) in rooms {
            assert_eq!(count_of(&cluster, 2, &room).await, 7, "{room}");
        }
    });
}

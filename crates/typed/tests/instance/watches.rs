//! Watches follow a name across the moves of either side.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use process_hub_typed::core::spec::Restart;
use process_hub_typed::prelude::*;
use process_hub_typed::{ChildAddress, EndReason, NodeHandle};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::{Ask, Counter, Network, cluster, cluster_of, config, hub_with, id, log, node, until};

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    /// The node on which each `begin_serving` fails.
    static NODE_THAT_FAILS: Cell<Option<&'static str>> = const { Cell::new(None) };
    /// The child that each `prepare_handover` watches, as its last act.
    static WATCHED_IN_SNAPSHOT: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Carries out its arguments in `start`, and replies with the reasons that it has learned.
struct Actor(Vec<EndReason>);

/// How long each start takes on a node.
struct StartTime(Duration);

#[derive(Serialize, Deserialize)]
enum Act {
    Watch(String),
    WatchCounter(ChildAddress<Counter>),
    WatchActor(ChildAddress<Actor>),
    Unwatch(String),
    Monitor(String),
    /// Asks a room to watch this child and to monitor it.
    Enter(String),
    Sleep(u64),
    /// Ends as [`fate`] says for this number.
    End(usize),
    EndSoon(usize),
}

fn fate(number: usize) -> EndReason {
    if number.is_multiple_of(7) {
        EndReason::Failed(number.to_string().into())
    } else {
        EndReason::Finished
    }
}

impl Child for Actor {
    const KIND: &'static str = "actor";
    const RESTART: Restart = Restart::Temporary;
    type Args = Vec<Act>;
    type Message = Vec<Act>;
    type Reply = Vec<EndReason>;

    async fn start(acts: Vec<Act>, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if let Ok(takes) = ctx.resource::<StartTime>() {
            ctx.sleep(takes.0).await;
        }

        let mut actor = Self(Vec::new());
        actor.handle(acts, ctx).await;
        Ok(actor)
    }

    async fn handle(&mut self, acts: Vec<Act>, ctx: &mut Context<Self>) -> Vec<EndReason> {
        let hub = ctx.hub().clone();
        let me = ctx.id().to_string();
        for act in acts {
            match act {
                Act::Watch(name) => ctx.watch(&actor(&hub, &name)),
                Act::WatchCounter(address) => ctx.watch(&address.open(&hub).unwrap()),
                Act::WatchActor(address) => ctx.watch(&address.open(&hub).unwrap()),
                Act::Unwatch(name) => ctx.unwatch(&actor(&hub, &name)),
                Act::Monitor(name) => _ = ctx.monitor(&actor(&hub, &name), |this, end, _| this.0.push(end.unwrap())),
                Act::Enter(room) => actor(&hub, &room)
                    .cast(vec![Act::Watch(me.clone()), Act::Monitor(me.clone())])
                    .await
                    .unwrap(),
                Act::Sleep(ms) => ctx.sleep(Duration::from_millis(ms)).await,
                Act::End(number) if fate(number) == EndReason::Finished => ctx.stop(),
                Act::End(number) => ctx.fail(ChildError::new(number.to_string())),
                Act::EndSoon(number) => ctx.set_timer("end", Duration::from_millis(20), vec![Act::End(number)]),
            }
        }

        self.0.clone()
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        if NODE_THAT_FAILS.get() == Some(ctx.hub().member().node.as_str()) {
            ctx.fail(ChildError::new("the database is away"));
        }
    }

    async fn watch_ended(&mut self, _: ChildId, reason: EndReason, _: &mut Context<Self>) {
        self.0.push(reason);
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        // Leaves time for ends while the watcher is frozen.
        ctx.sleep(Duration::from_millis(200)).await;
        if let Some(name) = WATCHED_IN_SNAPSHOT.get() {
            ctx.watch(&actor(&ctx.hub().clone(), name));
        }
        Ok(Some(State::of(&self.0)?))
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

fn actor(hub: &Hub, name: &str) -> ChildRef<Actor> {
    hub.child_ref(name).unwrap()
}

fn spec(name: impl AsRef<str>, acts: impl Into<Vec<Act>>) -> ChildSpec {
    ChildSpec::of::<Actor>(name, acts.into()).unwrap()
}

async fn three(swap: Migration) -> Vec<(NodeHandle, Hub)> {
    let config = HubConfig { migration: swap.with_handover(), ..config() };
    cluster_of::<Actor>(&Network::slow(Duration::from_millis(2)), 3, config).await
}

async fn learned(hub: &Hub, name: &str) -> Vec<EndReason> {
    actor(hub, name).call(vec![]).await.unwrap()
}

/// Moves a child to another node, and waits for longer than any report takes.
async fn shift(hub: &Hub, name: &str) {
    let to = if actor(hub, name).pid().unwrap().node.as_str() == "n2" {
        "n3"
    } else {
        "n2"
    };
    hub.operator()
        .migrate(&id(name), &to.parse().unwrap(), SECOND * 60)
        .await
        .unwrap();
    sleep(SECOND * 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_start_passes_over_moves_and_reports_once() {
    for swap in [Migration::hot_swap(), Migration::cold_swap()] {
        let nodes = three(swap).await;
        let hub = &nodes[0].1;
        hub.start_children([spec("w", [Act::Watch("t".into())]), spec("t", [])])
            .await
            .unwrap();

        let mut watch = hub.watch(&id("t")).await.unwrap();
        for name in ["t", "w", "t", "w"] {
            shift(hub, name).await;
        }
        assert_eq!(((&mut watch).now_or_never(), learned(hub, "w").await), (None, vec![]));

        hub.stop_child(id("t")).await.unwrap().unwrap();
        assert_eq!(watch.await, EndReason::Stopped);

        for _ in 0..3 {
            shift(hub, "w").await;
            assert_eq!(learned(hub, "w").await, [EndReason::Stopped]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_of_a_thousand_short_jobs_reports_its_reason() {
    let nodes = three(Migration::hot_swap()).await;
    let hub = &nodes[0].1;
    let jobs = (0..1_000).map(|n| spec(n.to_string(), [Act::EndSoon(n)]));
    let (result, watches) = hub.start_children(jobs).watched().await.unwrap();
    assert_eq!(watches.len(), 1_000);

    for ((job, pids), watch) in result.started.iter().zip(watches) {
        let expected = fate(job.as_str().parse().unwrap());
        assert_eq!(watch.await, expected);
        assert_eq!(hub.monitor_pid(job, pids[0].clone()).await.unwrap().await, expected);
    }
    assert_eq!(hub.watch(&id("7")).await.unwrap().await, fate(7));
    assert_eq!(hub.watch(&id("nobody")).await.unwrap().await, EndReason::Unknown);
}

#[tokio::test(start_paused = true)]
async fn watchers_that_move_while_their_targets_end_learn_each_reason_once() {
    for swap in [Migration::hot_swap(), Migration::cold_swap()] {
        let nodes = three(swap).await;
        let hub = &nodes[0].1;
        let leaver = &nodes[2].0;
        let pairs =
            (0..484).flat_map(|n| [spec(format!("t{n}"), []), spec(format!("w{n}"), [Act::Watch(format!("t{n}"))])]);
        hub.start_children(pairs).await.unwrap();

        let ends = async {
            for n in 0..484 {
                actor(hub, &format!("t{n}")).cast(vec![Act::End(n)]).await.unwrap();
                sleep(Duration::from_millis(1)).await;
            }
        };

        tokio::join!(async { leaver.leave(SECOND * 120).await.unwrap() }, ends);
        sleep(SECOND * 5).await;
        for n in 0..484 {
            assert_eq!(learned(hub, &format!("w{n}")).await, [fate(n)], "watcher {n}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn guests_that_enter_during_their_start_count_as_running() {
    let nodes = three(Migration::hot_swap()).await;
    let hub = &nodes[0].1;
    let names = (0..30).map(|n| format!("guest{n}"));

    hub.start_children([spec("room", [])]).await.unwrap();
    sleep(SECOND).await;
    hub.start_children(names.clone().map(|it| spec(it, [Act::Enter("room".into()), Act::Sleep(3_000)])))
        .await
        .unwrap();
    sleep(SECOND * 3).await;
    assert_eq!(learned(hub, "room").await, []);

    hub.stop_children(names.map(|it| id(&it))).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(learned(hub, "room").await, vec![EndReason::Stopped; 60]);
}

#[tokio::test(start_paused = true)]
async fn unwatch_drops_a_waiting_report_for_good() {
    let nodes = three(Migration::hot_swap()).await;
    let hub = &nodes[0].1;
    let acts = [Act::Watch("t".into()), Act::Watch("t".into()), Act::Sleep(500), Act::Unwatch("t".into())];
    hub.start_children([spec("w", acts), spec("t", [Act::EndSoon(1)])])
        .await
        .unwrap();
    shift(hub, "w").await;
    assert_eq!(learned(hub, "w").await, []);
}

/// In actor-ts (see its issue 159), a reused name once inherited its predecessor's report.
#[tokio::test(start_paused = true)]
async fn a_reused_name_does_not_inherit_the_last_end() {
    let nodes = three(Migration::cold_swap()).await;
    let hub = &nodes[0].1;
    hub.start_children([spec("t", [Act::EndSoon(7)])]).await.unwrap();
    sleep(SECOND).await;
    hub.start_children([spec("w", [Act::Watch("t".into())]), spec("t", [])])
        .await
        .unwrap();

    shift(hub, "w").await;
    actor(hub, "t").call(vec![Act::End(1)]).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(learned(hub, "w").await, [EndReason::Finished]);
}

/// In Akka.NET (see its pull request 899), watchers missed the loss of their target's node.
#[tokio::test(start_paused = true)]
async fn a_failure_and_a_lost_node_are_reported_although_the_child_returns() {
    let mut nodes = cluster(&Network::default(), 2).await;
    let pid = nodes[0].1.get_or_start::<Counter>("c", 0).await.unwrap().pid().unwrap();
    let (host, _) = nodes.remove(nodes.iter().position(|(_, hub)| hub.member().node == pid.node).unwrap());
    sleep(SECOND).await;

    let hub = &nodes[0].1;
    let first = hub.watch(&id("c")).await.unwrap();
    hub.child_ref::<Counter>("c").unwrap().cast(Ask::Panic).await.unwrap();
    assert_eq!(first.await, EndReason::Failed("panicked: asked to".into()));

    let second = hub.watch(&id("c")).await.unwrap();
    sleep(SECOND * 5).await;
    host.shutdown().await;
    assert_eq!(second.await, EndReason::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_moved_watch_waits_for_another_hub_that_opens_late() {
    let nodes = three(Migration::hot_swap()).await;
    let hub = &nodes[0].1;
    let open_beside_watcher = async || {
        let host = actor(hub, "w").pid().unwrap().node;
        let (node, _) = nodes.iter().find(|(node, _)| node.member().node == host).unwrap();
        hub_with(node, HubConfig::new(HubId::new("other").unwrap())).await
    };

    hub.start_children([spec("w", [])]).await.unwrap();
    let counter = open_beside_watcher().await.get_or_start::<Counter>("c", 0).await.unwrap();
    actor(hub, "w").call(vec![Act::WatchCounter((&counter).into())]).await.unwrap();
    shift(hub, "w").await;

    let other = open_beside_watcher().await;
    sleep(SECOND * 5).await;
    assert_eq!(learned(hub, "w").await, []);

    other.stop_child(id("c")).await.unwrap().unwrap();
    sleep(SECOND * 3).await;
    assert_eq!(learned(hub, "w").await, [EndReason::Stopped]);
}

/// The room of the manual, or one of its guests.
struct Member(BTreeSet<ChildId>);

#[derive(Serialize, Deserialize)]
enum Visit {
    Enter(ChildAddress<Member>),
    Count,
    Sleep(Duration),
    Panic,
}

impl Child for Member {
    const KIND: &'static str = "member";
    type Args = ();
    type Message = Visit;
    type Reply = usize;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(BTreeSet::new()))
    }

    async fn begin_serving(&mut self, _: process_hub_typed::ServeCause, ctx: &mut Context<Self>) {
        if ctx.id().as_str().starts_with("guest") {
            let room = ctx.hub().child_ref::<Self>("room").unwrap();
            room.call(Visit::Enter(ctx.address())).await.unwrap();
        }
    }

    async fn handle(&mut self, visit: Visit, ctx: &mut Context<Self>) -> usize {
        match visit {
            Visit::Enter(guest) => {
                ctx.watch(&guest.open(ctx.hub()).unwrap());
                self.0.insert(guest.id().clone());
            }
            Visit::Count => {}
            Visit::Sleep(span) => ctx.sleep(span).await,
            Visit::Panic => panic!("asked to"),
        }

        self.0.len()
    }

    async fn watch_ended(&mut self, guest: ChildId, _: EndReason, _: &mut Context<Self>) {
        self.0.remove(&guest);
    }
}

async fn room_with_ten_guests() -> (Vec<(NodeHandle, Hub)>, ChildRef<Member>, Vec<ChildRef<Member>>) {
    let mut nodes = cluster_of::<Member>(&Network::slow(Duration::from_millis(2)), 3, config()).await;
    let host = nodes[0].1.get_or_start::<Member>("room", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(_, hub)| hub.member().node != host);

    let hub = &nodes[0].1;
    let mut guests = Vec::new();
    for number in 0..10 {
        guests.push(hub.get_or_start::<Member>(format!("guest{number}"), ()).await.unwrap());
    }

    let room = hub.child_ref("room").unwrap();
    (nodes, room, guests)
}

#[tokio::test(start_paused = true)]
async fn a_room_keeps_the_guests_that_restart_and_enter_again() {
    let (nodes, room, guests) = room_with_ten_guests().await;
    for busy in [Duration::ZERO, SECOND, Duration::from_millis(5)] {
        room.cast(Visit::Sleep(busy)).await.unwrap();
        for guest in &guests {
            guest.cast(Visit::Panic).await.unwrap();
        }

        sleep(SECOND * 30).await;
        assert_eq!(room.call(Visit::Count).await, Ok(10), "busy for {busy:?}");
    }

    // The watches are still open.
    nodes[0].1.stop_children(guests.iter().map(|it| it.id().clone())).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(room.call(Visit::Count).await, Ok(0));
}

/// A node paces its broadcasts, so after a few restarts in a row the news of the next one waits. In actor-ts (see its
/// issue 1380), the same hazard is a report about a predecessor that reaches the watcher of its successor.
#[tokio::test(start_paused = true)]
async fn a_restarted_guest_does_not_overtake_the_news_of_its_restart() {
    let config = HubConfig { migration: Migration::hot_swap(), ..config() };
    let nodes = cluster_of::<Member>(&Network::default(), 2, config).await;
    let room = nodes[0].1.get_or_start::<Member>("room", ()).await.unwrap();
    let (_, far) = nodes
        .iter()
        .find(|(_, hub)| hub.member().node != room.pid().unwrap().node)
        .unwrap();

    let mut guests = Vec::new();
    for number in 0..60 {
        guests.push(far.get_or_start::<Member>(format!("guest{number}"), ()).await.unwrap());
    }

    for round in 0..3 {
        for guest in &guests {
            guest.call(Visit::Panic).await.unwrap_err();
        }

        sleep(SECOND * 30).await;
        assert_eq!(room.call(Visit::Count).await, Ok(60), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_room_keeps_the_guests_that_are_started_again_or_taken_over() {
    let (nodes, room, guests) = room_with_ten_guests().await;
    let hub = &nodes[0].1;
    room.cast(Visit::Sleep(SECOND)).await.unwrap();
    hub.stop_children(guests.iter().map(|it| it.id().clone())).await.unwrap();
    hub.start_children(guests.iter().map(|it| ChildSpec::of::<Member>(it.id(), ()).unwrap()))
        .await
        .unwrap();
    sleep(SECOND * 5).await;
    assert_eq!(room.call(Visit::Count).await, Ok(10));

    assert!(guests.iter().any(|guest| guest.pid().unwrap().node == nodes[2].1.member().node));
    nodes[2].0.shutdown().await;
    sleep(SECOND * 30).await;
    assert_eq!(room.call(Visit::Count).await, Ok(10));
}

#[tokio::test(start_paused = true)]
async fn watching_again_keeps_the_report_unless_a_newer_instance_runs() {
    let watch_twice = || vec![Act::Watch("t".into()), Act::Sleep(1_000), Act::Watch("t".into())];
    for (restart, backoff, expected) in [
        (Restart::Temporary, Duration::ZERO, vec![fate(7)]),
        (Restart::Permanent, SECOND * 10, vec![fate(7)]),
        (Restart::Permanent, Duration::ZERO, vec![]),
    ] {
        let mut config = config();
        if !backoff.is_zero() {
            config.max_restarts = 0;
            config.restart_window = backoff;
        }

        let nodes = cluster_of::<Actor>(&Network::slow(Duration::from_millis(2)), 3, config).await;
        let hub = &nodes[0].1;
        hub.start_children([spec("w", []), spec("t", []).restart(restart)])
            .await
            .unwrap();
        sleep(SECOND).await;

        actor(hub, "w").cast(watch_twice()).await.unwrap();
        actor(hub, "t").cast(vec![Act::EndSoon(7)]).await.unwrap();
        sleep(SECOND * 4).await;
        assert_eq!(learned(hub, "w").await, expected, "{restart:?} after {backoff:?}");

        // A report that was made does not come back.
        if restart == Restart::Permanent {
            actor(hub, "w").call(watch_twice()).await.unwrap();
            sleep(SECOND * 20).await;
            assert_eq!(learned(hub, "w").await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watches_that_end_with_the_whole_cluster_raise_no_advice() {
    log::listen();
    let nodes = three(Migration::hot_swap()).await;
    let hub = &nodes[0].1;
    let names = || (0..12).map(|at| format!("w{at}"));
    hub.start_children(names().chain(["room".to_owned()]).map(|name| spec(name, [])))
        .await
        .unwrap();
    for name in names() {
        actor(hub, &name).call(vec![Act::Watch("room".into())]).await.unwrap();
    }

    futures_util::future::join_all(nodes.iter().map(|(node, _)| node.leave(10 * SECOND))).await;
    let lines = log::about("WARN");
    assert!(lines.iter().any(|line| line.contains("children have ended with this node")), "{lines:#?}");
    assert!(!lines.iter().any(|line| line.contains("begin_serving")), "{lines:#?}");
}

/// Cold swap. The watchers on n2 stop for a move to n3, where a start takes 400 s. Meanwhile `in_transit` runs. If the
/// `taker` is n4, that node then starts in place of n3. Returns what each watcher has learned of the child `t`.
async fn learned_after_a_slow_move(taker: &str, in_transit: impl AsyncFnOnce(&Hub)) -> Vec<Vec<EndReason>> {
    let network = Network::slow(Duration::from_millis(2));
    let config = HubConfig { migration: Migration::cold_swap().with_handover(), ..config() };
    let open = async |name, labels: &[&'static str], start_time| {
        let node = node(&network, name, &["n1"]).await;
        let hub = node.hub(config.clone()).child::<Actor>().resource(StartTime(start_time));
        let hub = hub.start().await.unwrap();
        hub.joined().await.unwrap();
        hub.operator().set_labels(labels.iter().copied().collect()).await.unwrap();
        (node, hub)
    };

    let (_n1, hub) = open("n1", &["target"], Duration::ZERO).await;
    let (_n2, old) = open("n2", &["target", "watcher"], Duration::ZERO).await;
    sleep(SECOND).await;
    let target = spec("t", []).restart(Restart::Permanent).requires(["target"]);
    hub.start_child(target).await.unwrap().unwrap();
    let names = || (0..9).map(|n| format!("w{n}"));
    let watchers = names().map(|name| spec(name, []).restart(Restart::Permanent).requires(["watcher"]));
    assert!(hub.start_children(watchers).await.unwrap().errors.is_empty());
    for name in names() {
        actor(&hub, &name).call(vec![Act::Watch("t".into())]).await.unwrap();
    }

    // The watches pass over this move, so their instance is no longer the one at which they began.
    let other = if actor(&hub, "t").pid().unwrap().node.as_str() == "n1" {
        "n2"
    } else {
        "n1"
    };
    hub.operator()
        .migrate(&id("t"), &other.parse().unwrap(), SECOND * 5)
        .await
        .unwrap();
    sleep(SECOND * 3).await;

    let (n3, _) = open("n3", &["watcher"], SECOND * 400).await;
    old.operator().set_labels(["target"].into_iter().collect()).await.unwrap();
    until("the states are in transit", || names().all(|name| actor(&hub, &name).pid().is_none())).await;
    in_transit(&hub).await;
    sleep(SECOND).await;

    let _n4 = if taker == "n4" {
        let late = open("n4", &["watcher"], Duration::ZERO).await;
        n3.shutdown().await;
        Some(late)
    } else {
        sleep(SECOND * 400).await;
        None
    };
    sleep(SECOND * 20).await;

    let mut all = Vec::new();
    for name in names() {
        assert_eq!(actor(&hub, &name).pid().unwrap().node.as_str(), taker);
        all.push(learned(&hub, &name).await);
    }
    all
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_during_a_watchers_move_reports_the_end_that_it_has_missed() {
    let crash = async |hub: &Hub| actor(hub, "t").cast(vec![Act::End(7)]).await.unwrap();
    assert_eq!(learned_after_a_slow_move("n4", crash).await, vec![vec![EndReason::Unknown]; 9]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_during_a_watchers_move_reports_no_move_before_the_snapshot() {
    assert_eq!(learned_after_a_slow_move("n4", async |_| {}).await, vec![vec![]; 9]);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_whose_state_waits_for_minutes_learns_the_reason() {
    let crash = async |hub: &Hub| actor(hub, "t").cast(vec![Act::End(7)]).await.unwrap();
    assert_eq!(learned_after_a_slow_move("n3", crash).await, vec![vec![fate(7)]; 9]);
}

#[tokio::test(start_paused = true)]
async fn a_restart_during_the_watchers_snapshot_is_reported() {
    let nodes = three(Migration::hot_swap()).await;
    let hub = &nodes[0].1;
    hub.start_children([spec("w", [Act::Watch("t".into())]), spec("t", []).restart(Restart::Permanent)])
        .await
        .unwrap();
    sleep(SECOND).await;

    let crash = async {
        sleep(Duration::from_millis(100)).await;
        actor(hub, "t").cast(vec![Act::End(7)]).await.unwrap();
    };
    tokio::join!(shift(hub, "w"), crash);
    assert_eq!(learned(hub, "w").await, [fate(7)]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_begins_in_the_snapshot_reports_an_end_during_the_move() {
    let network = Network::slow(Duration::from_millis(2));
    let config = HubConfig { migration: Migration::cold_swap().with_handover(), ..config() };
    let mut nodes = Vec::new();
    for (name, start_time) in [("n1", Duration::ZERO), ("n2", SECOND * 4)] {
        let node = node(&network, name, &["n1"]).await;
        let hub = node.hub(config.clone()).child::<Actor>().resource(StartTime(start_time));
        let hub = hub.start().await.unwrap();
        hub.ready().await.unwrap();
        set_label(&hub, name).await;
        nodes.push((node, hub));
    }

    let hub = &nodes[0].1;
    hub.start_child(spec("w", []).requires(["n1"])).await.unwrap().unwrap();
    WATCHED_IN_SNAPSHOT.set(Some("t"));
    set_label(&nodes[1].1, "n1").await;
    set_label(hub, "target").await;
    sleep(SECOND).await;

    let target = spec("t", []).restart(Restart::Permanent).requires(["target"]);
    hub.start_child(target).await.unwrap().unwrap();
    actor(hub, "t").cast(vec![Act::End(7)]).await.unwrap();
    sleep(SECOND * 10).await;
    assert_eq!(learned(hub, "w").await, [fate(7)]);
}

/// Two nodes with a hub of watchers under cold swap, and a hub of the child `t` under hot swap.
struct TwoHubs {
    network: Network,
    nodes: Vec<NodeHandle>,
    watchers: Hub,
    targets: Hub,
}

async fn open_hub(node: &NodeHandle, name: &str, start_time: Duration) -> Hub {
    let swap = if name == "watchers" {
        Migration::cold_swap()
    } else {
        Migration::hot_swap()
    };
    let config = HubConfig { id: name.parse().unwrap(), migration: swap.with_handover(), ..config() };
    let hub = node.hub(config).child::<Actor>().resource(StartTime(start_time));
    hub.start().await.unwrap()
}

impl TwoHubs {
    /// Only n1 and n2 can run `t`, which is on n1.
    async fn new() -> Self {
        let network = Network::slow(Duration::from_millis(30));
        let nodes = vec![node(&network, "n1", &[]).await, node(&network, "n2", &["n1"]).await];
        let watchers = open_hub(&nodes[0], "watchers", Duration::ZERO).await;
        open_hub(&nodes[1], "watchers", Duration::ZERO).await;

        let targets = open_hub(&nodes[0], "targets", Duration::ZERO).await;
        let other = open_hub(&nodes[1], "targets", Duration::ZERO).await;
        sleep(SECOND * 5).await;
        set_label(&targets, "old").await;

        let target = spec("t", []).restart(Restart::Permanent).requires(["old"]);
        targets.start_child(target).await.unwrap().unwrap();
        set_label(&other, "old").await;

        let hubs = Self { network, nodes, watchers, targets };
        hubs.move_target("n1").await;
        hubs
    }

    /// The move may be needless, or fail.
    async fn move_target(&self, to: &str) {
        _ = self.targets.operator().migrate(&id("t"), &to.parse().unwrap(), SECOND).await;
    }

    async fn start_watchers(&self) {
        for name in (0..12).map(|number| format!("w{number}")) {
            self.watchers.start_child(spec(&name, [])).await.unwrap().unwrap();
            let watch = Act::WatchActor((&actor(&self.targets, "t")).into());
            actor(&self.watchers, &name).call(vec![watch]).await.unwrap();
        }
    }

    /// Lets n3 join the watchers' hub, and waits until some watchers have stopped for their starts there, which take 5 s.
    async fn begin_join(&mut self) -> Hub {
        self.nodes.push(node(&self.network, "n3", &["n1"]).await);
        let new = open_hub(&self.nodes[2], "watchers", SECOND * 5).await;
        sleep(SECOND * 2).await;
        new
    }

    async fn open_targets_on_new_node(&self) {
        open_hub(&self.nodes[2], "targets", Duration::ZERO).await;
    }
}

async fn set_label(hub: &Hub, label: &'static str) {
    hub.operator().set_labels([label].into_iter().collect()).await.unwrap();
    sleep(SECOND).await;
}

/// Checks what each watcher on the hub's node has learned after a while.
async fn assert_all_learn(hub: &Hub, reasons: &[EndReason]) {
    sleep(SECOND * 10).await;
    let watchers = hub.children().local().running();
    assert!(!watchers.is_empty());
    for (name, _) in watchers {
        assert_eq!(learned(hub, name.as_str()).await, reasons, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_into_a_hub_that_opens_late_reports_the_end_that_it_has_missed() {
    for delay in [SECOND, SECOND * 5] {
        let mut hubs = TwoHubs::new().await;
        hubs.start_watchers().await;
        let new = hubs.begin_join().await;

        actor(&hubs.targets, "t").cast(vec![Act::End(7)]).await.unwrap();
        sleep(delay).await;
        hubs.open_targets_on_new_node().await;
        assert_all_learn(&new, &[EndReason::Unknown]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_into_a_hub_that_opens_late_reports_no_move_before_the_snapshot() {
    for delay in [SECOND, SECOND * 5] {
        let mut hubs = TwoHubs::new().await;
        hubs.start_watchers().await;
        hubs.move_target("n2").await;
        sleep(SECOND * 3).await;
        let new = hubs.begin_join().await;

        sleep(delay).await;
        hubs.open_targets_on_new_node().await;
        assert_all_learn(&new, &[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_moving_watch_passes_over_the_new_token_of_an_aborted_move() {
    let mut hubs = TwoHubs::new().await;
    hubs.start_watchers().await;
    let new = hubs.begin_join().await;
    hubs.open_targets_on_new_node().await;
    sleep(SECOND).await;

    NODE_THAT_FAILS.set(Some("n2"));
    hubs.move_target("n2").await;
    assert_all_learn(&new, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_moving_watch_of_a_child_without_an_instance_awaits_the_next_one() {
    let mut hubs = TwoHubs::new().await;
    hubs.targets.operator().unpin(&id("t"), SECOND * 5).await.unwrap();
    for node in hubs.nodes.iter().rev() {
        set_label(&node.get_hub(hubs.targets.id()).unwrap(), "none").await;
    }
    until("no node runs the child", || actor(&hubs.targets, "t").pid().is_none()).await;
    sleep(SECOND).await;

    hubs.start_watchers().await;
    let new = hubs.begin_join().await;
    hubs.open_targets_on_new_node().await;
    sleep(SECOND * 10).await;

    // Another start takes the token that follows the one of the last instance.
    hubs.targets.start_child(spec("other", [])).await.unwrap().unwrap();
    sleep(SECOND).await;
    set_label(&hubs.targets, "old").await;
    assert_all_learn(&new, &[]).await;
    assert!(actor(&hubs.targets, "t").pid().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_watch_passes_over_a_start_that_a_leave_has_ended() {
    let network = Network::slow(Duration::from_millis(2));
    let leaver = node(&network, "n1", &[]).await;
    let slow = open_hub(&leaver, "targets", SECOND * 3_600).await;
    slow.ready().await.unwrap();
    let target = spec("t", []).restart(Restart::Permanent);
    slow.start_children([target]).initiate().await.unwrap();
    sleep(SECOND).await;

    let other = node(&network, "n2", &["n1"]).await;
    let hub = open_hub(&other, "targets", Duration::ZERO).await;
    hub.joined().await.unwrap();
    hub.operator().pause().await.unwrap();
    let mut watch = hub.watch(&id("t")).await.unwrap();

    leaver.leave(SECOND * 15).await.unwrap();
    sleep(SECOND * 3).await;
    assert_eq!(learned(&hub, "t").await, []);
    assert_eq!((&mut watch).now_or_never(), None);
}

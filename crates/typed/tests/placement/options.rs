//! The effect of each strategy option, tested through the public `Hub` and `NodeHandle` API.

use std::time::Duration;

use process_hub_typed::core::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use process_hub_typed::core::hook::HookEvent;
use process_hub_typed::core::id::{ChildId, HubId, NodeId, Pid};
use process_hub_typed::core::spec::{ChildSpec, Role};
use process_hub_typed::{Child, ChildError, Context, Events, Hub, HubEvent, NodeHandle, SpecExt, State};
use serde::{Deserialize, Serialize};

use crate::support::{Counter, Network, cluster_with, config, hub_with, id, node, until};

fn counters(count: usize) -> Vec<ChildSpec> {
    (0..count)
        .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), n as i64).unwrap())
        .collect()
}

fn name(node: &str) -> NodeId {
    NodeId::new(node).unwrap()
}

fn replication(factor: Factor, model: Model, signal: Signal) -> HubConfig {
    HubConfig { redundancy: Redundancy::Replication { factor, model, signal }, ..config() }
}

/// The hook events that are already queued.
fn hooks(events: &mut Events) -> Vec<HookEvent> {
    let mut hooks = Vec::new();
    while let Some(event) = events.try_next() {
        if let HubEvent::Hook(event) = event {
            hooks.push(event);
        }
    }

    hooks
}

// ---- distribution

#[tokio::test(start_paused = true)]
async fn load_is_reported_once_per_push_interval() {
    for (seconds, least, most) in [(1, 28, 31), (10, 2, 3)] {
        let push_interval = Duration::from_secs(seconds);
        let distribution =
            Distribution::CentralizedLoadBalancer(LoadBalancer { push_interval, ..LoadBalancer::default() });
        let node = node(&Network::default(), "n1", &[]).await;
        let hub = hub_with(&node, HubConfig { distribution, ..config() }).await;
        hub.joined().await.unwrap();

        let mut events = hub.events();
        tokio::time::sleep(Duration::from_secs(30)).await;

        let reported = hooks(&mut events);
        let reported = reported
            .iter()
            .filter(|event| matches!(event, HookEvent::ScoreboardUpdated { .. }))
            .count();
        assert!((least..=most).contains(&reported), "{reported} in 30 s, at one in {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn the_load_balancer_places_copies_on_different_nodes() {
    let distribution = Distribution::CentralizedLoadBalancer(LoadBalancer::default());
    let network = Network::default();
    let config = HubConfig { distribution, redundancy: Redundancy::replication(2), ..config() };
    let nodes = cluster_with(&network, 3, config).await;
    let started = nodes[1].1.start_children(counters(30)).await.unwrap();
    assert_eq!(started.errors(), []);
    assert!(
        started
            .started
            .iter()
            .all(|(_, pids)| pids.len() == 2 && pids[0].node != pids[1].node),
        "{started:?}"
    );

    let counts = nodes[0].1.children().copies_by_node();
    assert!(counts.len() == 3 && counts.values().all(|count| *count >= 10), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn two_hubs_are_balanced_independently() {
    let balanced = |name: &str| {
        let distribution = Distribution::CentralizedLoadBalancer(LoadBalancer::default());
        HubConfig { distribution, ..HubConfig::new(HubId::new(name).unwrap()) }
    };
    let network = Network::default();
    let first = cluster_with(&network, 3, balanced("demo")).await;

    let mut second = Vec::new();
    for (node, _) in &first {
        second.push(hub_with(node, balanced("other")).await);
    }

    until("the views are complete", || second.iter().all(|hub| hub.members().len() == 3)).await;
    first[1].1.start_children(counters(30)).await.unwrap();
    second[2].start_children(counters(60)).await.unwrap();

    for (hub, least) in [(&first[0].1, 5), (&second[0], 10)] {
        let counts = hub.children().copies_by_node();
        assert!(counts.len() == 3 && counts.values().all(|count| *count >= least), "{counts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn migrated_guided_children_await_their_new_node() {
    let network = Network::default();
    let guided = HubConfig { distribution: Distribution::Guided, ..config() };
    let nodes = cluster_with(&network, 3, guided).await;
    let first = &nodes[0].1;

    let child = id("c0");
    first
        .start_children(counters(1))
        .child_mapping([(child.clone(), [name("n2")])])
        .await
        .unwrap();

    assert_eq!(
        first
            .operator()
            .migrate(&child, &name("n3"), Duration::from_secs(5))
            .await
            .unwrap()
            .node,
        name("n3")
    );

    nodes[2].0.shutdown().await;
    until("its loss is known", || first.members().len() == 2).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(first.child(&child).pid(), None, "no other node takes the child over");

    let again = hub_with(&node(&network, "n3", &["n1"]).await, first.config().clone()).await;
    until("it is back with its node", || again.child(&child).pid().is_some_and(|pid| pid.node == name("n3"))).await;
}

// ---- redundancy

/// Records the roles passed to `role_changed`.
struct Player(Vec<Role>);

impl Child for Player {
    const KIND: &'static str = "player";
    type Args = ();
    type Message = ();
    type Reply = (Role, Vec<Role>);

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Player(Vec::new()))
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> (Role, Vec<Role>) {
        (ctx.role(), self.0.clone())
    }

    async fn role_changed(&mut self, role: Role, _: &mut Context<Self>) {
        self.0.push(role);
    }
}

/// Starts two copies of a child. Returns each copy's role and its `role_changed` calls, the active copy first.
async fn role_notifications(model: Model, signal: Signal) -> Vec<(Role, Vec<Role>)> {
    let network = Network::default();
    let mut nodes = Vec::new();
    for number in 1..=2 {
        let node = node(&network, &format!("n{number}"), &["n1"]).await;
        let config = replication(Factor::Copies(2), model, signal);
        let hub = node.hub(config).child::<Player>().start().await.unwrap();
        nodes.push((node, hub));
    }

    until("the views are complete", || nodes.iter().all(|(_, hub)| hub.members().len() == 2)).await;
    let hub = &nodes[0].1;
    hub.start_child(ChildSpec::of::<Player>("p", ()).unwrap())
        .await
        .unwrap()
        .unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;

    let mut reported = Vec::new();
    for pid in hub.child(&id("p")).pids() {
        reported.push(
            hub.child(&id("p"))
                .typed::<Player>()
                .with_pid(pid.clone())
                .call(())
                .await
                .unwrap(),
        );
    }

    reported
}

#[tokio::test(start_paused = true)]
async fn role_notifications_follow_the_signal() {
    use Role::{Active, Passive};

    // Under active-active, all copies start as active.
    for (signal, expected) in
        [(Signal::None, vec![]), (Signal::Passive, vec![]), (Signal::Active, vec![Active]), (Signal::All, vec![Active])]
    {
        let each = (Active, expected);
        assert_eq!(role_notifications(Model::ActiveActive, signal).await, [each.clone(), each], "{signal:?}");
    }

    // Under active-passive, both copies start as passive. One is then promoted, and is notified of its promotion
    // whichever `Signal` is configured.
    for (signal, first) in [
        (Signal::None, vec![]),
        (Signal::Active, vec![]),
        (Signal::Passive, vec![Passive]),
        (Signal::All, vec![Passive]),
    ] {
        let expected = [(Active, vec![Active]), (Passive, first)];
        assert_eq!(role_notifications(Model::ActivePassive, signal).await, expected, "{signal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_factor_sets_the_copy_count() {
    let network = Network::default();
    let config = replication(Factor::Copies(3), Model::ActiveActive, Signal::None);
    let nodes = cluster_with(&network, 4, config).await;
    let started = nodes[0].1.start_children(counters(20)).await.unwrap();
    assert!(started.started.iter().all(|(_, pids)| pids.len() == 3), "{started:?}");

    until("another node sees all copies", || {
        nodes[3].1.children().copies_by_node().values().sum::<usize>() == 60
    })
    .await;
}

/// The original ProcessHub counts every connected node, even those without the hub (defect 22 in
/// `simtests/CONFORMANCE.md`).
#[tokio::test(start_paused = true)]
async fn cluster_size_counts_only_hub_members() {
    let network = Network::default();
    let bystander = node(&network, "n9", &["n1"]).await;
    let nodes = cluster_with(&network, 2, replication(Factor::ClusterSize, Model::ActiveActive, Signal::None)).await;
    let other = bystander
        .hub(HubConfig::new(HubId::new("other").unwrap()))
        .start()
        .await
        .unwrap();

    until("all nodes have met", || bystander.members().len() == 3 && nodes[0].0.members().len() == 3).await;
    let started = nodes[0].1.start_children(counters(10)).await.unwrap();
    assert_eq!(started.errors(), [], "no copy is expected on a node without the hub");
    assert!(started.started.iter().all(|(_, pids)| pids.len() == 2), "{started:?}");

    // Once the `bystander` node opens the hub too, it counts towards the cluster size and gets a copy of each child.
    let third = hub_with(&bystander, nodes[0].1.config().clone()).await;
    let full = |hub: &Hub| hub.children().copies_by_node().values().copied().collect::<Vec<_>>() == [10, 10, 10];
    until("a copy of each runs on each", || full(&third) && full(&nodes[0].1)).await;
    assert_eq!(other.children().count(), 0);
}

// ---- synchronization

/// How many frames a node sends in ten idle seconds.
async fn idle_frames(synchronization: Synchronization, size: usize) -> u64 {
    let network = Network::default();
    let nodes = cluster_with(&network, size, HubConfig { synchronization, ..config() }).await;
    nodes[0].1.start_children(counters(20)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(crate::size(3, 30))).await;

    let before = nodes[0].0.stats().frames_sent;
    tokio::time::sleep(Duration::from_secs(10)).await;
    nodes[0].0.stats().frames_sent - before
}

#[tokio::test(start_paused = true)]
async fn members_compare_once_a_sync_interval() {
    let pubsub = |sync_interval| Synchronization::PubSub { sync_interval };
    let gossip = |sync_interval| Synchronization::Gossip { sync_interval, recipients: 3 };
    let hour = Duration::from_secs(3_600);
    let moment = Duration::from_millis(100);
    for (rarely, often) in [(pubsub(hour), pubsub(moment)), (gossip(hour), gossip(moment))] {
        let rarely = idle_frames(rarely, 2).await;
        let often = idle_frames(often, 2).await;
        assert!(often >= rarely + 100, "{often} frames against {rarely}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn gossip_traffic_grows_with_recipients() {
    let gossip = |recipients| Synchronization::Gossip { sync_interval: Duration::from_millis(100), recipients };
    let one = idle_frames(gossip(1), 5).await;
    let four = idle_frames(gossip(4), 5).await;
    assert!(four > one + 200, "{four} frames against {one}");
}

// ---- migration

/// How many milliseconds each callback of a `Mover` takes. On `n1`, `start` and `accept_handover` take no time.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct CallbackTimes {
    start: u64,
    prepare: u64,
    accept: u64,
}

struct Mover {
    count: i64,
    takes: CallbackTimes,
}

/// Sleeps for `millis` milliseconds, except on `n1`, where it does not wait.
fn take_time(ctx: &Context<Mover>, millis: u64) -> impl Future<Output = ()> + Send + 'static {
    ctx.sleep(Duration::from_millis(if ctx.pid().node.as_str() == "n1" { 0 } else { millis }))
}

impl Child for Mover {
    const KIND: &'static str = "mover";
    type Args = CallbackTimes;
    type Message = i64;
    type Reply = i64;

    async fn start(takes: CallbackTimes, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        take_time(ctx, takes.start).await;
        Ok(Mover { count: 0, takes })
    }

    async fn handle(&mut self, n: i64, _: &mut Context<Self>) -> i64 {
        self.count += n;
        self.count
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        ctx.sleep(Duration::from_millis(self.takes.prepare)).await;
        State::of(&self.count).map(Some)
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        take_time(ctx, self.takes.accept).await;
        self.count = state.read()?;
        Ok(())
    }
}

/// Migrates a child that has counted to 7 from `n1` to `n2`. Returns its node and its count ten seconds later, and the
/// reasons, without repeats, why its moves were deferred or failed.
async fn moved(migration: Migration, takes: CallbackTimes) -> (String, i64, Vec<String>) {
    let network = Network::default();
    let mut nodes: Vec<(NodeHandle, Hub)> = Vec::new();
    for number in 1..=2 {
        let node = node(&network, &format!("n{number}"), &["n1"]).await;
        let config = HubConfig { migration: migration.clone(), ..config() };
        let hub = node.hub(config).child::<Mover>().start().await.unwrap();
        nodes.push((node, hub));
    }

    until("the views are complete", || nodes.iter().all(|(_, hub)| hub.members().len() == 2)).await;
    let hub = &nodes[0].1;
    let mut events = hub.events();

    let child = owned_by(hub, "n1").await;
    hub.start_child(ChildSpec::of::<Mover>(&child, takes).unwrap())
        .await
        .unwrap()
        .unwrap();
    hub.child(&child).typed::<Mover>().call(7).await.unwrap();

    let _ = hub.operator().migrate(&child, &name("n2"), Duration::from_secs(10)).await;
    tokio::time::sleep(Duration::from_secs(10)).await;

    let count = hub.child(&child).typed::<Mover>().call(0).await.unwrap();
    let mut reasons: Vec<String> = hooks(&mut events)
        .into_iter()
        .filter_map(|event| match event {
            HookEvent::MigrationFailed { reason, .. } | HookEvent::MigrationDeferred { reason, .. } => {
                Some(reason.to_string())
            }
            _ => None,
        })
        .collect();

    reasons.dedup();
    let at: Option<Pid> = hub.child(&child).pid();
    (at.map_or_else(String::new, |pid| pid.node.as_str().to_owned()), count, reasons)
}

/// Finds a child id that the hub places on `node`.
async fn owned_by(hub: &Hub, node: &str) -> ChildId {
    let probes: Vec<ChildSpec> = (0..40)
        .map(|n| ChildSpec::of::<Mover>(format!("p{n}"), CallbackTimes::default()).unwrap())
        .collect();
    hub.start_children(probes).await.unwrap();

    let child = (0..40)
        .map(|n| id(&format!("p{n}")))
        .find(|child| hub.child(child).pid().unwrap().node.as_str() == node);
    hub.stop_children((0..40).map(|n| id(&format!("p{n}")))).await.unwrap();
    child.unwrap()
}

const S: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn state_query_timeout_limits_snapshots() {
    let takes = CallbackTimes { prepare: 2_000, ..CallbackTimes::default() };
    for handover in [
        |state_query_timeout| Migration::ColdSwap { handover: true, state_ttl: 30 * S, state_query_timeout },
        |state_query_timeout| Migration::HotSwap {
            handover: true,
            state_query_timeout,
            child_migration_timeout: 10 * S,
            retention: 5 * S,
        },
    ] {
        let late = vec!["it took too long".to_owned()];
        assert_eq!(moved(handover(S), takes).await, ("n1".to_owned(), 7, late));
        assert_eq!(moved(handover(3 * S), takes).await, ("n2".to_owned(), 7, vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_state_outlasts_its_ttl_while_its_successor_starts() {
    let cold = Migration::ColdSwap { handover: true, state_ttl: S, state_query_timeout: 5 * S };
    let takes = CallbackTimes { start: 3_000, ..CallbackTimes::default() };
    assert_eq!(moved(cold, takes).await, ("n2".to_owned(), 7, vec![]));
}

#[tokio::test(start_paused = true)]
async fn child_migration_timeout_limits_hot_moves() {
    let hot = |child_migration_timeout| Migration::HotSwap {
        handover: true,
        state_query_timeout: 5 * S,
        child_migration_timeout,
        retention: 5 * S,
    };

    let takes = CallbackTimes { accept: 2_000, ..CallbackTimes::default() };
    let late = vec!["its successor was not ready in time".to_owned()];
    assert_eq!(moved(hot(S), takes).await, ("n1".to_owned(), 7, late));
    assert_eq!(moved(hot(3 * S), takes).await, ("n2".to_owned(), 7, vec![]));
}

// ---- partition tolerance

fn partitioned(partition: Partition) -> HubConfig {
    HubConfig { partition, first_start: true, ..config() }
}

#[tokio::test(start_paused = true)]
async fn startup_confirm_locks_until_the_first_quorum() {
    for startup_confirm in [true, false] {
        let network = Network::default();
        let config = partitioned(Partition::StaticQuorum { quorum_size: 2, startup_confirm });
        let first = node(&network, "n1", &[]).await;
        let hub = hub_with(&first, config.clone()).await;

        tokio::time::sleep(10 * S).await;
        assert_eq!(hub.is_locked(), startup_confirm);
        assert_eq!(hub.start_children(counters(1)).await.is_ok(), !startup_confirm);

        // Once the hub has had a quorum, losing it locks the hub, whether or not `startup_confirm` is set.
        let second = node(&network, "n2", &["n1"]).await;
        let theirs = hub_with(&second, config).await;
        until("there is a quorum", || !hub.is_locked() && !theirs.is_locked() && hub.members().len() == 2).await;
        tokio::time::sleep(10 * S).await;
        second.shutdown().await;
        until("it is lost", || hub.is_locked()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn untracked_sizes_admit_no_extra_nodes() {
    for track_max_size in [true, false] {
        let network = Network::default();
        let config = partitioned(Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size });
        let nodes = cluster_with(&network, 3, config.clone()).await;
        until("there is a quorum", || nodes.iter().all(|(_, hub)| !hub.is_locked())).await;

        let fourth = node(&network, "n4", &["n1"]).await;
        let theirs = hub_with(&fourth, config).await;
        tokio::time::sleep(20 * S).await;

        let seen = (theirs.is_locked(), nodes[0].1.members().len());
        assert_eq!(seen, if track_max_size { (false, 4) } else { (true, 3) }, "{track_max_size}");
        assert_eq!(nodes[0].1.start_children(counters(1)).await.unwrap().errors(), [], "the three go on");

        // Two nodes are a majority of three, but not of four.
        nodes[2].0.shutdown().await;
        fourth.shutdown().await;
        tokio::time::sleep(20 * S).await;
        assert_eq!(nodes[0].1.is_locked(), track_max_size);
    }
}

#[tokio::test(start_paused = true)]
async fn majority_quorums_assume_the_initial_size() {
    for (initial_cluster_size, locked) in [(1, false), (2, true)] {
        let config = partitioned(Partition::MajorityQuorum { initial_cluster_size, track_max_size: true });
        let hub = hub_with(&node(&Network::default(), "n1", &[]).await, config).await;
        tokio::time::sleep(10 * S).await;
        assert_eq!(hub.is_locked(), locked, "{initial_cluster_size}");
    }
}

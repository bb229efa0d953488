//! `pre_*` handlers that run before their action.

use std::time::Duration;

use process_hub_typed::core::hook::{HookEvent, HookKind};
use process_hub_typed::core::steering::Obstacle;
use process_hub_typed::prelude::*;
use process_hub_typed::{HookError, HookHandler, NodeHandle, Partition};
use tokio::time::{Instant, sleep};

use crate::support::notes::Notes;
use crate::support::{Ask, Counter, Network, cluster_of, config, id, node, until};

const LONG: Duration = Duration::from_secs(600);

impl Notes {
    /// A handler that takes `seconds`, and then notes the event and the number of children on its node.
    fn counting(&self, seconds: u64) -> HookHandler {
        let notes = self.clone();
        HookHandler::new(format!("takes {seconds}"), move |hub: Hub, event: HookEvent| {
            let notes = notes.clone();
            async move {
                sleep(Duration::from_secs(seconds)).await;
                notes.add(format!("{} {}", event.key(), local(&hub)));
            }
        })
    }

    fn keys(&self) -> Vec<String> {
        self.all()
            .iter()
            .map(|note| note.split(' ').next().unwrap().to_owned())
            .collect()
    }
}

fn hanging(seconds: u64) -> HookHandler {
    HookHandler::new("hangs", |_, _| std::future::pending())
        .timeout(Duration::from_secs(seconds))
        .before_action()
}

fn counter(name: &str) -> ChildSpec {
    ChildSpec::of::<Counter>(name, 0).unwrap()
}

fn local(hub: &Hub) -> usize {
    hub.children().local().running().len()
}

async fn seconds<T>(operation: impl IntoFuture<Output = T>) -> u64 {
    let began = Instant::now();
    operation.await;
    began.elapsed().as_secs_f64().round() as u64
}

/// Returns a cluster in which each node runs some of 20 children.
async fn filled(network: &Network, size: usize, config: HubConfig) -> Vec<(NodeHandle, Hub)> {
    let nodes = cluster_of::<Counter>(network, size, config).await;
    nodes[0]
        .1
        .start_children((0..20).map(|n| counter(&format!("c{n}"))))
        .wait_for_quorum(true)
        .await
        .unwrap();
    until("all know the children", || nodes.iter().all(|(_, hub)| hub.children().running().len() == 20)).await;
    assert!(nodes.iter().all(|(_, hub)| local(hub) > 0));

    nodes
}

fn migrations() -> [Migration; 5] {
    let cold = Migration::cold_swap().without_handover();
    let hot = Migration::hot_swap().without_handover();
    [cold.clone(), cold.with_handover(), hot.clone(), hot.with_handover(), Migration::Autonomous]
}

#[tokio::test(start_paused = true)]
async fn starts_wait_only_for_handlers_that_ask_for_it() {
    let (_node, hub) = cluster_of::<Counter>(&Network::default(), 1, config()).await.remove(0);
    let notes = Notes::default();
    hub.hooks()
        .register(HookKind::PreChildrenStart, [notes.counting(1)])
        .await
        .unwrap();
    assert_eq!(seconds(hub.start_child(counter("a"))).await, 0);
    until("it has run", || notes.all() == ["pre_children_start 1"]).await;
    hub.hooks().cancel(HookKind::PreChildrenStart, ["takes 1"]).await.unwrap();

    // The handler takes longer than alter handlers may, and they still run after it.
    let notes = Notes::default();
    let slow = Duration::from_secs(9);
    let altered = notes.clone();
    let alter = HookHandler::alter("notes", move |_, spec| {
        altered.add("child_data_alter");
        async { spec }
    });
    hub.hooks().register(HookKind::ChildDataAlter, [alter]).await.unwrap();
    hub.hooks()
        .register(HookKind::PreChildrenStart, [notes.counting(8).timeout(slow).before_action()])
        .await
        .unwrap();
    hub.hooks()
        .register(HookKind::PostChildrenStart, [notes.counting(0)])
        .await
        .unwrap();
    assert_eq!(seconds(hub.start_children(["b", "c"].map(counter))).await, 8);
    until("all have run", || notes.all().len() == 5).await;
    assert_eq!(notes.all()[..3], ["pre_children_start 1", "child_data_alter", "child_data_alter"]);

    hub.hooks().cancel(HookKind::PreChildrenStart, ["takes 8"]).await.unwrap();
    assert_eq!(seconds(hub.start_child(counter("d"))).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_handler_delays_only_its_own_batch() {
    let (node, hub) = cluster_of::<Counter>(&Network::default(), 1, config()).await.remove(0);
    let picky = HookHandler::new("picky", |_, event| async move {
        let HookEvent::PreChildrenStart { children } = event else { return };
        assert!(children != [id("panics")]);
        if children[0].as_str().starts_with("hangs") {
            std::future::pending::<()>().await;
        }
    });

    hub.hooks()
        .register(HookKind::PreChildrenStart, [picky.before_action()])
        .await
        .unwrap();

    let hangs = hub.start_children([counter("hangs")]).submit().await.unwrap();
    hub.start_children([counter("hangs-and-stops")]).initiate().await.unwrap();
    assert_eq!(seconds(hub.start_child(counter("other"))).await, 0);
    assert_eq!(seconds(hub.start_child(counter("panics"))).await, 0);
    assert_eq!(seconds(hub.stop_child(id("hangs-and-stops"))).await, 0);
    assert_eq!(seconds(hangs).await, 5);

    until("all failures are counted", || node.stats().hook_handlers_failed == 3).await;
    assert_eq!((local(&hub), node.stats().children_started), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn children_serve_until_the_handler_of_their_move_ends() {
    for migration in migrations() {
        let nodes = filled(&Network::default(), 2, HubConfig { migration: migration.clone(), ..config() }).await;
        let hub = &nodes[0].1;
        let notes = Notes::default();
        let count = local(hub);

        let served = notes.clone();
        let flush = HookHandler::new("flush", move |hub: Hub, event| {
            let served = served.clone();
            async move {
                let HookEvent::PreChildrenRedistribution { children, node, .. } = event else { return };
                sleep(Duration::from_secs(2)).await;
                for child in children {
                    let why = hub.operator().explain(&child).await.unwrap();
                    let here = hub.child(&child).pids().iter().any(|pid| pid.node == hub.member().node);
                    hub.child(&child).typed::<Counter>().call(Ask::Get).await.unwrap();
                    served.add(format!("{node} {here} {}", why.obstacles.contains(&Obstacle::Deferred)));
                }
            }
        });

        hub.hooks()
            .register(HookKind::PreChildrenRedistribution, [flush.before_action()])
            .await
            .unwrap();
        assert_eq!(seconds(hub.operator().drain(LONG)).await, 2, "{migration}");
        assert_eq!(notes.all(), vec!["n2 true true"; count], "{migration}");
        until("the other node runs all", || local(&nodes[1].1) == 20).await;
    }
}

#[tokio::test(start_paused = true)]
async fn handlers_of_a_join_precede_its_moves() {
    for migration in [Migration::cold_swap().without_handover(), Migration::hot_swap().with_handover()] {
        let network = Network::default();
        let config = HubConfig { migration, ..config() };
        let nodes = filled(&network, 1, config.clone()).await;
        let hub = &nodes[0].1;
        let notes = Notes::default();
        for kind in [HookKind::PreNodeJoin, HookKind::PreRedistribution, HookKind::PreChildrenRedistribution] {
            hub.hooks().register(kind, [notes.counting(1).before_action()]).await.unwrap();
        }
        let ended = notes.clone();
        let post = HookHandler::new("post", move |_, _| {
            ended.add("post_node_join");
            async {}
        });
        hub.hooks().register(HookKind::PostNodeJoin, [post]).await.unwrap();

        let joiner = node(&network, "n2", &["n1"]).await;
        let other = joiner.hub(config).child::<Counter>().start().await.unwrap();
        until("children have moved", || local(&other) > 0).await;
        let all = notes.all();
        assert_eq!(
            all[..4],
            ["pre_node_join 20", "pre_redistribution 20", "post_node_join", "pre_children_redistribution 20"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn handlers_of_a_loss_precede_the_takeover_but_not_other_starts() {
    let nodes = filled(&Network::default(), 2, config()).await;
    let hub = &nodes[0].1;
    let notes = Notes::default();
    let count = local(hub);
    let own = hub.children().local().lookups().into_keys().next().unwrap();
    hub.hooks()
        .register(HookKind::PreNodeLeave, [notes.counting(4).before_action()])
        .await
        .unwrap();
    nodes[1].0.shutdown().await;
    until("the node is lost", || hub.members().len() == 1).await;

    sleep(Duration::from_secs(1)).await;
    assert_eq!(seconds(hub.start_child(counter("new"))).await, 0);
    let pid = hub.child(&own).pid();
    hub.child(&own).typed::<Counter>().call(Ask::Panic).await.unwrap_err();
    assert_eq!(seconds(until("it is back", || hub.child(&own).pid().is_some_and(|new| Some(new) != pid))).await, 0);

    until("all run", || local(hub) == 21).await;
    assert_eq!(notes.all(), [format!("pre_node_leave {}", count + 1)]);
}

#[tokio::test(start_paused = true)]
async fn hanging_handlers_delay_neither_leases_nor_locks() {
    let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: true };
    let nodes = filled(&Network::default(), 3, HubConfig { partition, ..config() }).await;
    let hub = &nodes[0].1;
    let notes = Notes::default();
    for (_, hub) in &nodes {
        hub.hooks().register(HookKind::PreNodeLeave, [hanging(20)]).await.unwrap();
        hub.hooks().register(HookKind::QuorumLost, [notes.counting(0)]).await.unwrap();
    }
    let own = hub.children().local().running();
    nodes[2].0.shutdown().await;
    let took = seconds(until("all run", || local(hub) + local(&nodes[1].1) == 20)).await;
    assert!((20..=23).contains(&took), "{took}");
    let now = hub.children().local().running();
    assert!(own.iter().all(|child| now.contains(child)) && notes.all().is_empty());

    nodes[1].0.shutdown().await;
    let took = seconds(until("the hub is locked", || hub.is_locked() && local(hub) == 0)).await;
    assert!(took <= hub.config().lease.as_secs(), "{took}");
    until("the lock is reported", || notes.keys() == ["quorum_lost"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_hanging_handler_delays_a_leave_by_its_timeout() {
    let nodes = filled(&Network::default(), 2, config()).await;
    nodes[0]
        .1
        .hooks()
        .register(HookKind::PreChildrenRedistribution, [hanging(7)])
        .await
        .unwrap();

    let took = seconds(async { assert_eq!(nodes[0].0.leave(LONG).await, Ok(0)) }).await;
    assert!((7..=8).contains(&took), "{took}");
    assert_eq!(local(&nodes[1].1), 20);
}

#[tokio::test(start_paused = true)]
async fn only_pre_hooks_have_an_action() {
    let (_node, hub) = cluster_of::<Counter>(&Network::default(), 1, config()).await.remove(0);
    for &kind in HookKind::ALL {
        let refusal = (!kind.key().starts_with("pre_")).then(|| HookError::WrongKind { kind, id: "hangs".into() });
        assert_eq!(hub.hooks().register(kind, [hanging(1)]).await.err(), refusal);
    }
}

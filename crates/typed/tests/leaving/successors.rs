//! Leaving nodes: other nodes take over their children, and children that no node can take are reported.

use std::sync::Arc;
use std::time::Duration;

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::core::config::{HubConfig, Migration};
use process_hub_typed::core::status::NotTaking;
use process_hub_typed::core::steering::Obstacle;
use process_hub_typed::core::strategy::Migrate;
use process_hub_typed::{ChildSpec, Hub, LeaveError, LeaveHubError, NodeHandle, SpecExt};

use crate::support::{Counter, Network, cluster, cluster_with, config, hub_with, id, log, node, until};

const SOON: Duration = Duration::from_secs(10);

async fn start(hub: &Hub, count: usize) {
    let children = (0..count).map(|at| ChildSpec::of::<Counter>(format!("c{at}"), 0).unwrap());
    assert!(hub.start_children(children).await.unwrap().errors().is_empty());
}

/// A custom migration strategy. A node that lacks its code cannot switch to it.
struct CustomMigration;

impl Migrate for CustomMigration {
    fn name(&self) -> &str {
        "own"
    }

    fn way(&self, _: &ChildSpec) -> Migration {
        Migration::cold_swap().without_handover()
    }
}

/// Two nodes that cannot agree on the settings.
async fn incompatible_pair() -> ((NodeHandle, Hub), (NodeHandle, Hub)) {
    two(HubConfig { migration: Migration::Custom(Arc::new(CustomMigration)), ..config() }, config()).await
}

/// Starts a node with the configuration `one` and 50 children, and then a second node with the configuration `other`,
/// which joins the first.
async fn two(one: HubConfig, other: HubConfig) -> ((NodeHandle, Hub), (NodeHandle, Hub)) {
    let network = Network::default();
    let n1 = node(&network, "n1", &[]).await;
    let first = hub_with(&n1, one).await;
    start(&first, 50).await;

    let n2 = node(&network, "n2", &["n1"]).await;
    let second = hub_with(&n2, other).await;
    until("they meet", || n1.members().len() == 2).await;
    tokio::time::sleep(SOON).await;
    ((n1, first), (n2, second))
}

#[tokio::test(start_paused = true)]
async fn children_move_despite_different_restart_limits() {
    let ((n1, _), (_, second)) = two(config(), HubConfig { max_restarts: 5, stop_timeout: SOON, ..config() }).await;
    assert_eq!(n1.try_leave(SOON).await, Ok(0));
    until("all run there", || second.children().local().running().len() == 50).await;
}

#[tokio::test(start_paused = true)]
async fn pending_settings_apply_once_other_nodes_leave() {
    log::listen();
    let ((n1, first), (n2, second)) =
        two(config(), HubConfig { migration: Migration::hot_swap().without_handover(), ..config() }).await;
    let wish = vec![("migration".into(), "cold:handover=false".into(), "hot:handover=false".into())];
    assert_eq!(first.operator().settings().waiting, [(n2.member().node.clone(), wish)].into());
    let change = "migration from cold:handover=false to hot:handover=false";
    let lines = log::about(&format!("settings wait ({change}), because other settings are wished by n1"));
    assert!(lines.len() == 1 && lines[0].starts_with("WARN"), "{lines:?}");

    assert_eq!(n1.try_leave(SOON).await, Ok(0));
    until("it is effective", || second.operator().settings().effective == second.config().shared_fields()).await;
    assert_eq!(second.children().local().running().len(), 50);
    assert_eq!(log::about(&format!("settings have changed: {change}")).len(), 1);

    second.operator().change_setting("migration", "cold:handover").await.unwrap();
    assert!(
        second
            .operator()
            .settings()
            .effective
            .contains(&("migration".into(), "cold:handover".into()))
    );
}

#[tokio::test(start_paused = true)]
async fn incompatible_nodes_report_their_differences() {
    log::listen();
    let ((n1, first), (n2, second)) = incompatible_pair().await;
    for (hub, other, ours, theirs) in
        [(&first, &n2, "custom own v1", "cold:handover=false"), (&second, &n1, "cold:handover=false", "custom own v1")]
    {
        let [mismatch] = &*hub.operator().mismatches() else { panic!("{:?}", hub.operator().mismatches()) };
        assert_eq!(mismatch.member.node, other.member().node);
        assert_eq!(mismatch.fields, [("migration".into(), ours.into(), theirs.into())]);
    }

    let why = first.operator().explain(&id("c1")).await.unwrap().obstacles;
    assert!(matches!(&why[..], [Obstacle::OtherSettings { node, .. }] if *node == n2.member().node), "{why:?}");

    let warnings = log::about("do not share this hub");
    for words in
        ["is cold:handover=false here and custom own v1 there", "is custom own v1 here and cold:handover=false there"]
    {
        let lines = warnings.iter().filter(|line| line.contains(words));
        assert!(
            lines.clone().all(|line| line.starts_with("ERROR")) && (1..=2).contains(&lines.count()),
            "{warnings:?}"
        );
    }

    n2.shutdown().await;
    until("it is over", || first.operator().mismatches().is_empty()).await;
    assert_eq!(log::about("no longer conflict").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn try_leave_protects_the_last_copies() {
    let ((n1, first), (n2, second)) = incompatible_pair().await;
    let Err(LeaveError::LastCopies(last)) = n1.try_leave(SOON).await else { panic!("it has left") };
    assert_eq!((last.len(), last[0].children), (1, 50));
    assert!(matches!(&last[0].others[..], [(node, NotTaking::OtherSettings(_))] if *node == n2.member().node));
    assert!(matches!(first.try_leave(SOON).await, Err(LeaveHubError::LastCopies(last)) if last.children == 50));
    assert_eq!(first.children().local().running().len(), 50, "they go on");
    assert_eq!(second.try_leave(SOON).await, Ok(0), "it has none");
    assert_eq!(n1.leave(SOON).await, Ok(50));
}

#[tokio::test(start_paused = true)]
async fn leaving_a_hub_counts_ended_children() {
    let ((_n1, first), _n2) = incompatible_pair().await;
    assert_eq!(first.leave(SOON).await, Ok(50));
}

#[tokio::test(start_paused = true)]
async fn cordoned_and_weightless_nodes_take_no_children() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    start(&nodes[0].1, 60).await;
    nodes[1].1.operator().cordon().await.unwrap();
    nodes[2].1.operator().set_weight(0).await.unwrap();
    until("it has given its own away", || nodes[2].1.children().local().running().is_empty()).await;
    tokio::time::sleep(SOON).await;

    let here = nodes[0].1.children().local().running().len() as u64;
    assert!(here > 10);

    let Err(LeaveError::LastCopies(last)) = nodes[0].0.try_leave(SOON).await else { panic!("it has left") };
    let why: Vec<&NotTaking> = last[0].others.iter().map(|(_, why)| why).collect();
    assert_eq!((last[0].children, why), (here, vec![&NotTaking::Cordoned, &NotTaking::NoShare]));

    nodes[1].1.operator().uncordon().await.unwrap();
    assert_eq!(nodes[0].0.try_leave(SOON).await, Ok(0));
    until("all are there", || nodes[1].1.children().local().running().len() == 60).await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_can_leave_at_once() {
    log::listen();
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    start(&nodes[0].1, 60).await;
    let [one, two, three] = [0, 1, 2].map(|at| nodes[at].0.clone());
    let left = tokio::join!(one.try_leave(SOON), two.try_leave(SOON), three.try_leave(SOON));
    assert_eq!(left, (Ok(0), Ok(0), Ok(0)));

    assert_eq!(log::about("have ended with this node").len(), 3, "each says how many");

    let alone = cluster(&network, 1).await;
    start(&alone[0].1, 7).await;
    assert_eq!(alone[0].0.try_leave(SOON).await, Ok(0));
    let lines = log::about("have ended with this node");
    assert!(matches!(&lines[..], [line] if line.contains("children=7")), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn the_last_node_warns_however_it_ends() {
    log::listen();
    for how in ["leave", "leave the hub", "shutdown"] {
        let nodes = cluster(&Network::default(), 2).await;
        let (node, hub) = &nodes[1];
        start(hub, 7).await;
        assert_eq!(nodes[0].0.leave(SOON).await, Ok(0));

        until("it runs all alone", || hub.children().local().running().len() == 7 && hub.members().len() == 1).await;
        assert_eq!(log::about("have ended with this node"), [""; 0]);

        match how {
            "leave" => assert_eq!(node.leave(SOON).await, Ok(0)),
            "leave the hub" => assert_eq!(hub.leave(SOON).await, Ok(0)),
            _ => {}
        }

        node.shutdown().await;
        let lines = log::about("have ended with this node");
        let warns = |line: &String| line.starts_with("WARN") && line.contains("children=7");
        assert!(matches!(&lines[..], [line] if warns(line)), "{how}: {lines:?}");
    }
}

async fn is_needed(hub: &Hub) -> bool {
    !Layer::of(hub).leave_situation().await.unwrap().needed_by.is_empty()
}

/// The margin alone would call the node needed in the last two situations, and would then blame or refuse its leave.
#[tokio::test(start_paused = true)]
async fn the_quorum_needs_a_node_only_if_its_leave_would_end_the_quorum() {
    let majority = || HubConfig { partition: "majority:3".parse().unwrap(), ..config() };
    let lacks_margin = |hub: &Hub| hub.operator().margin().unwrap().spare_without(&hub.member().node) < 0;

    let nodes = cluster_with(&Network::default(), 3, majority()).await;
    let hub = &nodes[0].1;
    until("the hub serves", || !hub.is_locked()).await;
    assert!(!is_needed(hub).await);

    assert_eq!(nodes[2].0.try_leave(SOON).await, Ok(0));
    until("two nodes remain", || hub.members().len() == 2).await;
    assert!(is_needed(hub).await && lacks_margin(hub));

    nodes[1].0.shutdown().await;
    until("the quorum is lost already", || hub.is_locked()).await;
    assert!(!is_needed(hub).await && lacks_margin(hub));

    let never_formed = cluster_with(&Network::default(), 1, majority()).await;
    assert!(!is_needed(&never_formed[0].1).await && lacks_margin(&never_formed[0].1));
}

//! The effect of a single event, such as a drain or a pause, on an otherwise healthy cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use process_hub_core::driver::Request;
use process_hub_core::id::{ChildId, HubId, NodeId, Pid};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::Role;
use process_hub_core::steering::Steer;
use process_hub_simtests::scenario::Cluster;

const SECOND: Duration = Duration::from_secs(1);
const DRAIN: Steer = Steer::Drain { deadline: Duration::from_secs(5) };

fn migration(child: &str, to: &str) -> Request {
    let (Ok(id), Ok(to), Ok(hub)) = (ChildId::new(child), NodeId::new(to), HubId::new("hub")) else {
        panic!("{child} or {to} is no name");
    };
    Request::Steer { hub, act: Steer::Migrate { id, to, timeout: Duration::from_secs(5) } }
}

fn gossip() -> Synchronization {
    Synchronization::Gossip { sync_interval: 15 * SECOND, recipients: 3 }
}

fn balancer() -> Distribution {
    Distribution::CentralizedLoadBalancer(LoadBalancer::default())
}

fn balanced(hub: &mut HubConfig) {
    hub.distribution = balancer();
    hub.migration = Migration::hot_swap().with_handover();
}

/// The old copy must not stop before the load balancer has chosen the child's next node.
#[test]
fn load_balancer_keeps_state_during_drain() {
    let mut c = Cluster::with(3, balanced);
    c.start("n1", &["a"]);
    c.settle();

    let done = (0..3).map(|_| c.call("n1", "a").expect("it serves")).last();
    for _ in 0..2 {
        let host = c.host_of("a");
        c.steer(&host, DRAIN).expect("others can take it");
        c.settle();
        assert_ne!(c.host_of("a"), host);
    }
    assert!(c.call("n1", "a").ok() > done, "the child has lost its state");
}

/// A child must stop when no node has its required label any more, also under the load balancer.
#[test]
fn child_waits_while_its_label_is_missing() {
    let fast = |some: &[&str]| Steer::Labels(some.iter().collect());
    for distribution in [Distribution::ConsistentHashing, balancer()] {
        let mut c = Cluster::with(3, |hub| hub.distribution = distribution);
        c.steer("n1", fast(&["fast"])).expect("it may have labels");
        let spec = c.spec("a").requires(["fast"]);
        c.start_specs("n2", vec![spec], StartOptions::default()).expect("it is started");
        assert_eq!(c.host_of("a"), "n1");

        c.steer("n1", fast(&[])).expect("it may have none");
        c.run_for_secs(10);
        assert!(c.placed().get("a").is_none_or(Vec::is_empty), "{:?}", c.placed());

        c.steer("n3", fast(&["fast"])).expect("it may have labels");
        c.run_for_secs(10);
        assert_eq!(c.host_of("a"), "n3");
    }
}

/// A partition leaves two copies of a child. After the heal only one may stay, even if all nodes are draining and so
/// none can take the child.
#[test]
fn one_copy_stays_when_all_nodes_drain() {
    for distribution in [Distribution::ConsistentHashing, balancer()] {
        let mut c = Cluster::with(4, |hub| hub.distribution = distribution);
        c.start("n1", &["a"]);
        c.partition(&[&["n1", "n2"], &["n3", "n4"]]);
        c.run_for_secs(20);
        assert_eq!(c.placed()["a"].len(), 2, "each side has one");

        for node in c.up() {
            // Drain all nodes at once. If they drained in turn, the last request would be rejected.
            let hub = HubId::new("hub").expect("a name");
            c.ask(&node, Request::Steer { hub, act: DRAIN });
        }

        c.run_for_secs(5);
        c.heal();
        c.run_for_secs(20);
        assert_eq!(c.placed()["a"].len(), 1, "{:?}", c.placed());
    }
}

/// Children keep running when the last node that could own them gets weight 0.
#[test]
fn children_keep_running_without_eligible_owners() {
    let mut c = Cluster::new(3);
    c.start("n1", &["a", "b", "c"]);
    c.settle();

    for (node, act) in [("n1", DRAIN), ("n2", DRAIN), ("n3", Steer::Weight(0))] {
        c.steer(node, act).expect("the request is valid");
        c.run_for_secs(1);
    }
    assert!(["a", "b", "c"].iter().all(|child| c.call("n2", child).is_ok()));
}

/// While rebalancing is paused, a node that a child is moved to becomes an owner but starts no copy. When the active
/// copy is lost, such owners must not block the promotion of a passive copy, or wait for each other.
#[test]
#[ignore = "long"]
fn pins_do_not_block_promotion_while_paused() {
    for copies in [2, 3] {
        for moves in 0..3 {
            let mut c = Cluster::with(6, |hub| {
                let factor = Factor::Copies(copies);
                hub.redundancy = Redundancy::Replication { factor, model: Model::ActivePassive, signal: Signal::None };
            });
            c.start("n1", &["a"]);
            c.settle();

            let active = |c: &Cluster| c.roles("a").into_iter().find(|(_, role)| *role == Role::Active);
            let (lost, _) = active(&c).expect("one is active");
            let others: Vec<String> = c.up().into_iter().filter(|node| *node != lost).collect();
            c.steer(&others[0], Steer::Pause).expect("the request is valid");

            let free: Vec<String> = others
                .iter()
                .filter(|node| !c.roles("a").contains_key(*node))
                .cloned()
                .collect();

            for to in free.iter().take(moves) {
                // Do not wait for the reply: it comes only once a copy runs on the target, which is after the pause.
                let _ = c.ask(&others[0], migration("a", to));
                c.run_for_secs(1);
            }

            c.crash(&lost);
            c.run_for_secs(20);
            assert!(active(&c).is_some(), "{copies} copies, {moves} moves: {:?}", c.roles("a"));
        }
    }
}

/// n2 joins while rebalancing is paused, so it gets no copies. When n1 drains, n2 must start copies despite the pause,
/// or the drain would never end.
#[test]
fn drain_completes_while_rebalancing_is_paused() {
    let mut c = Cluster::with(3, |hub| {
        hub.migration = Migration::hot_swap().without_handover();
        hub.redundancy =
            Redundancy::Replication { factor: Factor::Copies(2), model: Model::ActiveActive, signal: Signal::None };
    });
    c.crash("n2");
    c.run_for_secs(10);

    let names: Vec<String> = (0..20).map(|child| format!("c{child}")).collect();
    c.start("n1", &names);
    c.steer("n1", Steer::Pause).expect("the request is valid");
    c.boot("n2");
    c.settle();
    assert!(c.placed().values().flatten().all(|pid| pid.node.as_str() != "n2"), "copies stay where they are");

    c.steer("n1", DRAIN).expect("others can take it");
    c.run_for_secs(10);

    let nodes = |copies: &Vec<Pid>| copies.iter().map(|pid| pid.node.to_string()).collect::<BTreeSet<_>>();
    let odd: Vec<_> = c
        .placed()
        .into_iter()
        .filter(|(_, copies)| nodes(copies) != others("n1"))
        .collect();
    assert!(odd.is_empty(), "{odd:?}");
}

fn others(than: &str) -> BTreeSet<String> {
    ["n1", "n2", "n3"]
        .into_iter()
        .filter(|node| *node != than)
        .map(str::to_owned)
        .collect()
}

/// A cordoned node starts no new copies, even of children that it owns. Old copies must not keep running while they
/// wait for it to serve.
#[test]
fn cordoned_owner_leaves_no_surplus_copies() {
    let mut c = Cluster::with(6, |hub| {
        hub.migration = Migration::hot_swap().without_handover();
        hub.redundancy =
            Redundancy::Replication { factor: Factor::Copies(3), model: Model::ActiveActive, signal: Signal::None };
    });
    let names: Vec<String> = (0..20).map(|child| format!("c{child}")).collect();
    c.start("n1", &names);
    c.settle();

    for (node, act) in [("n4", Steer::Cordon), ("n1", DRAIN), ("n2", DRAIN), ("n6", DRAIN)] {
        let hub = HubId::new("hub").expect("a name");
        c.ask(node, Request::Steer { hub, act });
    }
    c.run_for_secs(20);

    let too_many: Vec<_> = c.placed().into_iter().filter(|(_, copies)| copies.len() > 3).collect();
    assert!(too_many.is_empty(), "{too_many:?}");
}

/// The last node to leave must not wait for a quorum, a lease, or a node to receive its states.
#[test]
#[ignore = "long"]
fn full_shutdown_does_not_wait() {
    let quorum = Partition::MajorityQuorum { initial_cluster_size: 5, track_max_size: true };
    for (partition, synchronization) in
        [(quorum.clone(), Synchronization::default()), (quorum, gossip()), (Partition::Divergence, gossip())]
    {
        for migration in [Migration::cold_swap().without_handover(), Migration::cold_swap().with_handover()] {
            let mut c = Cluster::with(5, |hub| {
                hub.partition = partition.clone();
                hub.synchronization = synchronization.clone();
                hub.migration = migration.clone();
            });
            let names: Vec<String> = (0..20).map(|child| format!("c{child}")).collect();
            c.start("n1", &names);
            c.settle();

            let took = c.leave_together(&["n3", "n1", "n5", "n2", "n4"], Duration::from_millis(3));
            assert!(took < SECOND, "{partition:?}, {synchronization:?}, {migration}: {took:?}");
        }
    }
}

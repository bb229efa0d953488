//! Operators move children during faults.

use std::str::FromStr;
use std::time::Duration;

use process_hub_core::config::Migration;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::steering::{Steer, Steered};
use process_hub_simtests::scenario::Cluster;

fn migrate(child: &str, to: &str) -> Request {
    let (Ok(id), Ok(to), Ok(hub)) = (ChildId::new(child), NodeId::new(to), HubId::new("hub")) else {
        panic!("{child} or {to} is no name");
    };
    Request::Steer { hub, act: Steer::Migrate { id, to, timeout: Duration::from_secs(30) } }
}

/// Members acknowledge a move to the node that received the operator's request, not to the move's target node. So the
/// target may not know yet that a copy is running, and it must still not start a second one.
#[test]
fn move_target_waits_for_all_claims() {
    let mut c = Cluster::new(3);
    let owner = c.owners("n1", "a").remove(0);
    let others: Vec<String> = c.up().into_iter().filter(|node| *node != owner).collect();
    let mover = &others[0];

    let heir = &others[1];
    c.cut_one_way(&owner, heir);
    c.declare(mover, &["a"]);
    c.run_for(Duration::from_millis(20));
    assert_eq!(c.placed()["a"].len(), 1, "it runs at its owner, unknown to the target");
    let moved = c.ask(mover, migrate("a", heir));

    // The simulator's check COLD (see `simtests/README.md`) fails the test if the two copies run at the same time.
    c.run_for(Duration::from_millis(200));
    c.heal();
    assert!(matches!(c.answer(mover, moved), Reply::Steered(Ok(Steered::Migrated(pid))) if pid.node.as_str() == heir));

    c.settle();
    c.assert_converged();
}

fn pause(c: &mut Cluster, node: &str, hub: &HubId) {
    let pause = c.ask(node, Request::Steer { hub: hub.clone(), act: Steer::Pause });
    assert!(matches!(c.answer(node, pause), Reply::Steered(Ok(Steered::Done))));
}

/// Two parts of a cluster each run a copy of one child, pause rebalancing, and merge. The child's owner restarts
/// without a copy.
fn meets_while_paused(migration: Migration, hub: &HubId) -> Cluster {
    let mut c = Cluster::with(5, |hub| hub.migration = migration);
    c.start("n1", &["a"]);
    c.settle();

    let owner = c.owners("n1", "a").remove(0);
    let others: Vec<String> = c.up().into_iter().filter(|node| *node != owner).collect();
    let [a, b, x, y] = &others[..] else { panic!("there are five nodes") };

    c.partition(&[&[&owner], &[a, b], &[x, y]]);
    c.run_for_secs(20);
    c.crash(&owner);
    pause(&mut c, a, hub);
    pause(&mut c, x, hub);
    c.heal();
    c.boot(&owner);
    c.run_for_secs(20);
    c
}

/// Comparing the two copies by node name favours one, and comparing them by fencing token favours the other. Still,
/// only one copy may stay (REST in `simtests/README.md`).
#[test]
fn surplus_copy_ends_while_paused() {
    let hub = HubId::new("hub").expect("a name");
    for migration in
        [Migration::cold_swap().without_handover(), Migration::from_str("hot:handover").expect("a strategy")]
    {
        let c = meets_while_paused(migration.clone(), &hub);
        assert_eq!(c.placed()["a"].len(), 1, "{migration}");
    }
}

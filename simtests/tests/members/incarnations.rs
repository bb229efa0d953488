//! Compaction: registries keep as little about past incarnations and stopped children as is safe.

use process_hub_core::hook::HookEvent;
use process_hub_core::request::Status;
use process_hub_core::steering::SteerError;
use process_hub_simtests::scenario::Cluster;

/// Enough seconds for every pair of nodes to run anti-entropy several times.
const ROUNDS: u64 = 16;

/// A cluster that compacts a past incarnation as soon as all nodes have seen its end.
fn compacting_cluster(nodes: usize) -> Cluster {
    Cluster::with(nodes, |hub| hub.past_lives = 0)
}

/// Restarts a node, then starts and stops a child through it, so that registries must track the new incarnation.
fn restart_and_declare(c: &mut Cluster, node: &str, at: usize) {
    c.crash(node);
    c.boot(node);
    // Wait a fixed time instead of settling, since some nodes may be unreachable.
    c.run_for_secs(8);

    let child = format!("{node}-{at}");
    assert_eq!(c.start(node, &[&child]).status, Status::Ok);
    assert_eq!(c.stop("n1", &[&child]).status, Status::Ok);
}

/// Once all nodes agree, each registry replaces its entries for a node's past incarnations with a single number. The
/// children that those incarnations declared stay declared.
#[test]
fn past_incarnations_compact_to_one_number() {
    let mut c = compacting_cluster(3);
    c.start("n3", &["kept"]);
    for at in 0..12 {
        restart_and_declare(&mut c, "n3", at);
        restart_and_declare(&mut c, "n2", at);
    }
    c.run_for_secs(ROUNDS);

    for node in c.up() {
        // Expect at most four incarnations in the registry: the three current ones, and the one that declared `kept`.
        assert!(c.lives(&node) <= 4, "{node}: {} lives", c.lives(&node));
        assert_eq!(c.declared(&node), 1);
    }

    c.settle();
    c.assert_converged();

    // A node that joins now receives only a summary of the earlier incarnations, not an entry for each.
    c.crash("n1");
    c.boot("n1");
    c.settle();
    c.run_for_secs(ROUNDS);
    assert!(c.lives("n1") <= 5, "{} lives", c.lives("n1"));
    assert!(c.lookup("n1", "kept").is_some() && c.lookup("n1", "n3-3").is_none());

    c.stop("n1", &["kept"]);
    c.run_for_secs(ROUNDS);
    assert!(c.up().iter().all(|node| c.lives(node) <= 3), "past incarnations are compacted");

    c.settle();
    c.assert_converged();
}

/// The last `past_lives` incarnations of each node stay uncompacted, because a node that the cluster has not met yet
/// may know children that they declared.
#[test]
fn recent_incarnations_are_not_compacted() {
    let mut c = Cluster::with(3, |hub| hub.past_lives = 3);
    for at in 0..8 {
        restart_and_declare(&mut c, "n3", at);
    }
    c.run_for_secs(ROUNDS);

    for node in c.up() {
        // Expect four or five incarnations in the registry: three past ones of n3, its current one, and possibly one of
        // another node.
        assert!((4..=5).contains(&c.lives(&node)), "{node}: {} lives", c.lives(&node));
    }
    c.assert_converged();
}

/// An unreachable node may have seen starts that no other node has. Nothing is compacted while it may still return.
#[test]
fn nothing_is_compacted_before_all_have_acknowledged_it() {
    let mut c = compacting_cluster(4);
    c.partition(&[&["n1", "n2", "n3"], &["n4"]]);
    c.run_for_secs(20);

    for at in 0..6 {
        restart_and_declare(&mut c, "n2", at);
    }
    c.run_for_secs(ROUNDS);
    assert!(c.lives("n1") >= 6, "{} lives", c.lives("n1"));

    c.heal();
    c.settle();
    c.run_for_secs(ROUNDS);
    assert!(c.up().iter().all(|node| c.lives(node) <= 4));
    c.assert_converged();
}

/// Compaction needs an acknowledgement from every node. Once an operator calls `forget` for a node that will not
/// return, compaction proceeds without it.
#[test]
fn forgotten_node_does_not_block_compaction() {
    let mut c = compacting_cluster(3);
    assert_eq!(c.forget("n1", "n3"), Err(SteerError::StillHere("n3".parse().unwrap())));

    c.switch_off("n3");
    c.run_for_secs(30);
    c.settle();
    for at in 0..6 {
        restart_and_declare(&mut c, "n2", at);
    }

    c.run_for_secs(ROUNDS);
    assert!(c.lives("n1") >= 6, "{} lives", c.lives("n1"));
    assert_eq!(c.forget("n1", "n9"), Err(SteerError::UnknownName("n9".parse().unwrap())));
    assert_eq!(c.forget("n1", "n3"), Ok(()));

    c.run_for_secs(ROUNDS);
    assert!(c.up().iter().all(|node| c.lives(node) <= 3), "{} and {}", c.lives("n1"), c.lives("n2"));

    // The forgotten node returns with no state, like any new node.
    c.boot("n3");
    c.settle();
    c.assert_converged();
}

/// An operator forgets a node that is unreachable but still running. After the heal that node emits `NameForgotten`,
/// and the others ignore it until it restarts.
#[test]
fn running_forgotten_node_is_rejected() {
    let mut c = Cluster::new(3);
    c.start("n1", &["a", "b", "c"]);
    c.partition(&[&["n1", "n2"], &["n3"]]);
    c.run_for_secs(20);
    c.stop("n1", &["a"]);
    c.declare("n3", &["there"]);
    assert_eq!(c.forget("n1", "n3"), Ok(()));

    // Let n2 learn that n3 is forgotten before n3 is reachable again.
    c.run_for_secs(ROUNDS);
    c.heal();
    c.run_for_secs(30);
    assert_eq!(c.view("n1"), ["n1", "n2"]);
    assert!(c.lookup("n1", "there").is_none());

    let reports = c
        .hooks("n3")
        .filter(|event| matches!(event, HookEvent::NameForgotten { .. }))
        .count();
    assert_eq!(reports, 1);

    c.crash("n3");
    c.boot("n3");
    c.settle();
    assert_eq!(c.view("n1"), ["n1", "n2", "n3"]);
    assert!(c.lookup("n3", "a").is_none() && c.lookup("n3", "b").is_some());
    c.assert_converged();
}

/// A node restarts with its clock set back, and declares children before it meets the others. It must keep those
/// children, although its earlier incarnations are compacted. The core's own tests cover the case that its boot number
/// is below that of a compacted incarnation.
#[test]
fn incarnation_with_older_clock_loses_nothing() {
    let mut c = compacting_cluster(3);
    for at in 0..4 {
        restart_and_declare(&mut c, "n3", at);
    }

    c.run_for_secs(ROUNDS);
    c.crash("n3");
    c.partition(&[&["n1", "n2"], &["n3"]]);
    c.boot_with_older_clock("n3");
    c.run_for_secs(10);

    let started = c.start("n3", &["a", "b", "c", "d"]);
    assert_eq!(started.status, Status::Ok);

    c.heal();
    c.settle();
    c.run_for_secs(ROUNDS);

    for node in c.up() {
        assert_eq!(c.declared(&node), 4, "{node}");
    }
    assert_eq!(c.stop("n1", &["a"]).status, Status::Ok);
    assert_eq!(c.start("n3", &["e"]).status, Status::Ok);

    c.settle();
    c.run_for_secs(ROUNDS);
    assert!(c.up().iter().all(|node| c.declared(node) == 4));
    c.assert_converged();
}

/// The `Debug` output of the one struct of this name in a hub's state.
fn printed_struct<'a>(state: &'a str, name: &str) -> &'a str {
    let rest = &state[state.find(name).unwrap()..];
    let mut depth = 0;
    let end = rest.find(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        letter == '}' && depth == 0
    });
    &rest[..=end.unwrap()]
}

/// Invariant MEMORY in `simtests/README.md`: after 10,000 children have been started and stopped (100,000 with
/// `SIM_LONG=1`), the two records of recent ends and the journal of changes keep their limits. The rest of each hub's state is at most 1.2 times
/// as large as before.
#[test]
#[ignore = "long"]
fn churn_leaves_nothing_behind() {
    let mut c = Cluster::new(3);
    let names = |round: usize| (0..100).map(move |at| format!("c{:05}", round * 100 + at)).collect::<Vec<_>>();
    c.start("n1", &names(0));
    c.settle();
    c.run_for_secs(4);

    let before: Vec<usize> = c.up().iter().map(|node| c.state_size(node)).collect();
    let rounds = if crate::long() { 1_000 } else { 100 };
    for round in 1..rounds {
        let from = ["n1", "n2", "n3"][round % 3];
        let to = ["n1", "n2", "n3"][(round / 3) % 3];
        assert_eq!(c.start(from, &names(round)).status, Status::Ok);
        assert_eq!(c.stop(to, &names(round - 1)).status, Status::Ok);
    }

    c.settle();
    c.run_for_secs(4);
    for (node, before) in c.up().iter().zip(before) {
        assert_eq!(c.declared(node), 100);
        let state = format!("{:?}", c.hub(node));
        let [ends, reasons, journal] =
            ["PastEnds {", "RecentReasons {", "Journal {"].map(|name| printed_struct(&state, name));
        assert_eq!(ends.matches(" End {").count(), 8_192, "{node}");
        // An end prints in less than 128 bytes, and a reason in 8.
        assert!(ends.len() <= 8_192 * 128, "{node}: {} bytes of ends", ends.len());
        assert!(reasons.len() <= 65_536 * 8, "{node}: {} bytes of reasons", reasons.len());
        // The journal has 1,024 changes, and one more for each four children.
        assert!(journal.matches(',').count() <= 1_024 + 200 / 4, "{node}: {} bytes of journal", journal.len());

        let now = c.state_size(node) - ends.len() - reasons.len() - journal.len();
        println!("{node}: {before} bytes, then {now}");
        assert!(now * 10 <= before * 12, "{node}: {before} bytes, then {now}");
    }
    c.assert_converged();
}

/// Views must converge even if only one node has forgotten a member that the others still see.
#[test]
fn partly_forgotten_node_rejoins() {
    for nodes in [3, 5] {
        let mut c = compacting_cluster(nodes);
        c.start("n2", &["a", "b", "c", "d", "e", "f"]);

        let rest: Vec<String> = c.up().into_iter().skip(1).collect();
        for node in &rest {
            c.cut("n1", node);
        }

        c.run_for_secs(20);
        c.stop("n2", &["a"]);
        c.declare("n3", &["there"]);
        assert_eq!(c.forget("n1", "n3"), Ok(()));

        c.run_for_secs(ROUNDS);
        c.heal();
        c.settle();
        assert!(c.up().iter().all(|node| c.view(node) == c.up()));
        assert!(c.lookup("n1", "there").is_some() && c.lookup("n3", "a").is_none());
        c.assert_converged();
    }
}

/// Asserts that the view excludes the forgotten node and that each child runs once, elsewhere. Then restarts that node
/// and asserts convergence.
fn assert_runs_without(c: &mut Cluster, forgotten: &str, view: &[&str]) {
    for node in view {
        assert_eq!(c.view(node), view, "{node}");
    }
    for (child, pids) in c.placed() {
        assert_eq!(pids.iter().filter(|pid| pid.node.as_str() != forgotten).count(), pids.len(), "{child}");
        assert_eq!(pids.len(), 1, "{child}");
    }

    c.crash(forgotten);
    c.boot(forgotten);
    c.settle();
    c.assert_converged();
}

/// A new node connects to n3 before it learns that an operator has forgotten n3. It must then drop n3 from its view.
#[test]
fn newcomer_ignores_a_forgotten_node() {
    let mut c = Cluster::unbooted(4, |_| {});
    for node in &["n1", "n2", "n3"] {
        c.boot(node);
    }

    c.settle();
    c.start("n1", &["a", "b", "c", "d", "e", "f"]);
    c.partition(&[&["n1", "n2"], &["n3"]]);
    c.run_for_secs(20);
    assert_eq!(c.forget("n1", "n3"), Ok(()));

    c.run_for_secs(ROUNDS);
    c.heal();
    c.run_for_secs(10);
    c.boot("n4");
    c.run_for_secs(60);
    assert_runs_without(&mut c, "n3", &["n1", "n2", "n4"]);
}

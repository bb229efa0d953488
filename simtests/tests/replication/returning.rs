//! A node that returns to a majority undoes no stop and no move that it has missed.

use process_hub_core::config::Migration;
use process_hub_simtests::scenario::Cluster;

fn cluster(migration: Migration) -> (Cluster, Vec<String>) {
    let mut c = Cluster::with(3, |hub| {
        hub.set("partition", "majority:3").unwrap();
        hub.migration = migration;
    });
    let children: Vec<String> = (0..400).map(|at| format!("c{at}")).collect();
    c.start("n2", &children);
    (c, children)
}

fn cut_off_n1(c: &mut Cluster) {
    c.partition(&[&["n1"], &["n2", "n3"]]);
    c.run_for_secs(20);
}

fn assert_return_starts_nothing(mut c: Cluster) {
    let before = c.started();
    c.heal();
    c.run_for_secs(15);
    c.settle();
    assert_eq!(c.started() - before, 0);
    c.assert_converged();
}

#[test]
fn node_that_was_cut_off_starts_no_stopped_child() {
    for migration in
        [Migration::cold_swap().without_handover(), Migration::hot_swap().with_handover(), Migration::Autonomous]
    {
        let (mut c, children) = cluster(migration);
        cut_off_n1(&mut c);
        assert_eq!(c.stop("n2", &children).errors, []);
        assert_return_starts_nothing(c);
    }
}

#[test]
fn moved_children_do_not_move_back() {
    let (mut c, children) = cluster(Migration::cold_swap().without_handover());
    let own: Vec<&String> = children.iter().filter(|child| c.host_of(child) == "n1").collect();
    cut_off_n1(&mut c);

    for child in own {
        let to = if c.host_of(child) == "n2" { "n3" } else { "n2" };
        c.migrate("n2", child, to).unwrap();
    }
    assert_return_starts_nothing(c);
}

/// A joiner decides nothing before it has compared with all members. A message takes about half a millisecond.
#[test]
fn comparisons_do_not_prolong_a_join() {
    let mut c = Cluster::unbooted(8, |hub| hub.set("partition", "majority:3").unwrap());
    for at in 1..8 {
        c.boot(&format!("n{at}"));
    }

    c.settle();
    c.start("n2", &(0..300).map(|at| format!("c{at}")).collect::<Vec<_>>());
    c.boot("n8");
    let took = c.settle();
    assert!(took.as_millis() <= 25, "{took:?}");
}

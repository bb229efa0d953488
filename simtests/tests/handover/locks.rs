//! Children's states during outages and stalls under a quorum, with default settings.

use std::time::Duration;

use process_hub_core::config::{Migration, Partition};
use process_hub_core::hook::HookKind;
use process_hub_simtests::scenario::Cluster;

const ALL: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

fn names() -> Vec<String> {
    (0..15).map(|number| format!("c{number}")).collect()
}

/// Five nodes under a majority quorum, with children whose counters are all at 1.
fn five(migration: Migration) -> Cluster {
    let mut c = Cluster::with(5, |hub| {
        hub.partition = Partition::MajorityQuorum { initial_cluster_size: 5, track_max_size: true };
        hub.migration = migration.with_handover();
    });
    c.start("n1", &names());
    assert_eq!(count(&mut c), [1; 15]);

    c
}

/// Raises each counter, and returns the values.
fn count(c: &mut Cluster) -> Vec<u64> {
    names().iter().map(|child| c.call("n1", child).unwrap_or(0)).collect()
}

fn reports(c: &Cluster) -> usize {
    ALL.iter()
        .flat_map(|node| c.hooks(node))
        .filter(|event| event.kind() == HookKind::MigrationFailed)
        .count()
}

#[test]
fn states_outlast_outages_that_end_node_by_node() {
    for migration in [Migration::hot_swap(), Migration::cold_swap()] {
        let mut c = five(migration);
        for (value, (seconds, order)) in (2..).zip([(15, ALL), (40, ["n5", "n3", "n4", "n1", "n2"])]) {
            for connected in 1..=5 {
                let groups: Vec<&[&str]> =
                    [&order[..connected]].into_iter().chain(order[connected..].chunks(1)).collect();
                c.heal();
                c.partition(&groups);
                c.run_for_secs(if connected == 1 { seconds } else { 2 });
            }

            c.settle();
            assert_eq!((count(&mut c), reports(&c)), (vec![value; 15], 0));
        }
        c.assert_converged();
    }
}

#[test]
fn absent_node_keeps_its_states_unless_they_were_taken_over() {
    let mut c = five(Migration::hot_swap());
    let stalled: Vec<bool> = names().iter().map(|child| c.host_of(child) == "n5").collect();
    for (value, seconds) in (2..).zip([4, 7, 20]) {
        // A quorum assumes that no node stalls for longer than the others wait before they take over its children. So
        // simulate the long absence with a partition instead of a pause.
        if seconds > 9 {
            c.partition(&[&ALL[..4], &ALL[4..]]);
        } else {
            c.pause("n5", Duration::from_secs(seconds));
        }

        c.run_for_secs(seconds + 1);
        c.heal();
        c.settle();
        let expected = stalled.iter().map(|stalled| if *stalled && seconds > 9 { 1 } else { value });
        assert_eq!(count(&mut c), expected.collect::<Vec<_>>(), "{seconds} s");
    }
    assert_eq!(reports(&c), stalled.iter().filter(|stalled| **stalled).count());
}

/// Four hosts under `majority:3`, of which three run, with children whose counters are all at 1.
fn three_of_four() -> Cluster {
    let mut c = Cluster::unbooted(4, |hub| {
        hub.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
        hub.migration = Migration::cold_swap().with_handover();
    });
    for node in &ALL[..3] {
        c.boot(node);
    }
    c.settle();
    c.start("n1", &names());
    assert_eq!(count(&mut c), [1; 15]);

    c
}

#[test]
fn a_node_that_starts_during_a_lock_waits_for_the_missing_member() {
    let mut c = three_of_four();
    c.partition(&[&["n1"], &["n2"], &["n3"], &["n4"]]);
    c.run_for_secs(15);
    c.boot("n4");
    c.run_for_secs(5);

    c.heal();
    c.partition(&[&["n1"], &["n2", "n3", "n4"]]);
    while c.is_locked("n4") || c.view("n4").len() < 3 {
        c.run_for(Duration::from_millis(100));
    }
    c.run_for_secs(3);

    c.heal();
    c.settle();
    assert_eq!(count(&mut c), [2; 15]);
}

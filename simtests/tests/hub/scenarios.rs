//! The original ProcessHub's basic scenarios, and cases that the original fails.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::config::Partition;
use process_hub_core::hook::{HookEvent, TopologyChange};
use process_hub_core::request::{CallError, Status};
use process_hub_simtests::decisions::{Act, Declared, Restarts, Script};
use process_hub_simtests::scenario::Cluster;

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

/// How many children run on each node.
fn shares(c: &Cluster) -> BTreeMap<String, usize> {
    let mut shares = BTreeMap::new();
    for pid in c.placed().into_values().flatten() {
        *shares.entry(pid.node.as_str().to_owned()).or_insert(0) += 1;
    }
    shares
}

/// Scenario I2 in `simtests/CONFORMANCE.md`: starts and removals reach every node.
#[test]
#[ignore = "long"]
fn started_and_removed_everywhere() {
    let mut c = Cluster::new(6);
    let children = names("c", 1_000);
    let started = c.start("n1", &children);
    assert_eq!((started.status, started.started.len()), (Status::Ok, 1_000));
    c.settle();
    for node in c.up() {
        assert_eq!(c.declared(&node), 1_000);
        let reported = c
            .hooks(&node)
            .filter(|event| matches!(event, HookEvent::ChildRegistered { .. }))
            .count();
        assert_eq!(reported, 1_000, "{node}");
    }
    c.assert_converged();

    let stopped = c.stop("n2", &children);
    assert_eq!((stopped.status, stopped.stopped.len()), (Status::Ok, 1_000));
    c.settle();
    for node in c.up() {
        assert_eq!(c.declared(&node), 0);
        let reported = c
            .hooks(&node)
            .filter(|event| matches!(event, HookEvent::ChildUnregistered { .. }))
            .count();
        assert_eq!(reported, 1_000, "{node}");
    }
}

/// Scenario I4 in `simtests/CONFORMANCE.md`: anti-entropy repairs the changes that a node has missed.
#[test]
fn missed_changes_are_repaired() {
    let mut c = Cluster::new(6);
    let count = if crate::long() { 1_000 } else { 100 };
    let first = names("a", count);
    let second = names("b", count);

    c.start("n1", &first);
    c.partition(&[&["n1", "n2"], &["n3", "n4", "n5", "n6"]]);
    c.run_for_secs(6);
    c.stop("n1", &first);
    c.start("n2", &second);
    assert_eq!((c.declared("n1"), c.declared("n3")), (count, count));
    assert!(c.lookup("n3", "b0").is_none() && c.lookup("n3", "a0").is_some());

    c.heal();
    c.settle();
    c.assert_converged();

    for node in c.up() {
        assert_eq!(c.declared(&node), count);
        assert!(c.lookup(&node, "a0").is_none() && c.lookup(&node, "b0").is_some());
    }
}

/// Scenario I7 in `simtests/CONFORMANCE.md`: children that fail are restarted under new pids, and every node's registry
/// shows the new pids.
#[test]
fn failed_children_are_restarted() {
    let mut c = Cluster::new(6);
    let children = names("c", 100);
    c.start("n1", &children);
    c.settle();

    let before = c.placed();
    for child in &children {
        c.fail_child(child);
    }
    c.run_for_secs(1);
    c.settle();

    let after = c.placed();
    for child in &children {
        assert_eq!(after[child].len(), 1);
        assert_eq!(before[child][0].node, after[child][0].node);
        assert_ne!(before[child], after[child]);
    }

    let updated = |node: &String| {
        c.hooks(node)
            .filter(|event| matches!(event, HookEvent::ChildPidUpdated { .. }))
            .count()
    };

    for node in c.up() {
        assert_eq!(updated(&node), 100, "{node} reports each new instance, wherever it runs");
        for child in &children {
            assert_eq!(c.lookup(&node, child).map(|row| row.placements[0].pid.clone()), Some(after[child][0].clone()));
        }
    }
    c.assert_converged();
}

/// The source node announces a move before it stops the copy, and reports the completion afterwards.
#[test]
fn hooks_fire_before_and_after_moves() {
    let mut c = Cluster::unbooted(2, |_| {});
    c.boot("n1");
    c.settle();
    c.start("n1", &names("c", 40));
    c.boot("n2");
    c.settle();

    let mut announced = Vec::new();
    let mut completed = Vec::new();
    for event in c.hooks("n1") {
        match event {
            HookEvent::PreChildrenRedistribution { event, node, children } => {
                assert_eq!((*event, node.as_str()), (Some(TopologyChange::NodeUp), "n2"));
                announced.extend(children.iter().cloned());
            }
            HookEvent::MigrationCompleted { node, children } => {
                assert_eq!(node.as_str(), "n2");
                assert!(children.iter().all(|id| announced.contains(id)), "completed before it was announced");
                completed.extend(children.iter().cloned());
            }
            _ => {}
        }
    }

    announced.sort();
    completed.sort();
    assert_eq!(announced, completed);

    let moved = c.placed().values().filter(|pids| pids[0].node.as_str() == "n2").count();
    assert!(moved > 5 && announced.len() == moved, "{moved} moved, {} were announced", announced.len());
    c.assert_converged();
}

/// Children that a joiner takes over while they are still starting are reported in `ChildrenForwarded`.
#[test]
fn starting_children_are_reported_as_forwarded() {
    let mut c = Cluster::unbooted(2, |_| {});
    c.boot("n1");
    c.settle();
    c.children_start_slowly(true);
    c.declare("n1", &names("c", 400));
    c.boot("n2");
    c.settle();

    let mut forwarded = 0;
    for event in c.hooks("n1") {
        if let HookEvent::ChildrenForwarded { node, children } = event {
            assert_eq!(node.as_str(), "n2");
            forwarded += children.len();
        }
    }
    assert!(forwarded > 0, "none was still coming up when the joiner took its share");
    c.assert_converged();
}

/// Defect 21 in `simtests/CONFORMANCE.md`: every surviving node emits `ChildUnregistered` once for each instance of a
/// crashed node.
#[test]
fn instances_of_crashed_nodes_are_unregistered() {
    let mut c = Cluster::new(3);
    c.start("n1", &names("c", 60));
    c.settle();

    let theirs: Vec<_> = c
        .placed()
        .into_values()
        .flatten()
        .filter(|pid| pid.node.as_str() == "n3")
        .collect();
    assert!(theirs.len() > 5);

    c.crash("n3");
    c.settle();
    for node in c.up() {
        let gone = c.hooks(&node).filter_map(|event| match event {
            HookEvent::ChildUnregistered { pid, .. } if pid.node.as_str() == "n3" => Some(pid.clone()),
            _ => None,
        });
        let mut gone: Vec<_> = gone.collect();
        let mut theirs = theirs.clone();

        gone.sort();
        theirs.sort();
        assert_eq!(gone, theirs, "{node}");
    }
    c.assert_converged();
}

/// Scenario I9 in `simtests/CONFORMANCE.md`: each child runs once, on the node that the hash ring assigns it to, and
/// every node gets a share of the children.
#[test]
fn each_child_runs_once() {
    let mut c = Cluster::new(6);
    c.start("n3", &names("c", 1_000));
    c.settle();
    assert!(c.placed().values().all(|pids| pids.len() == 1));
    assert!(shares(&c).values().all(|share| (100..=240).contains(share)), "{:?}", shares(&c));
    c.assert_converged();
}

/// Scenario I10 in `simtests/CONFORMANCE.md`: six nodes grow to twelve and shrink again. Each remaining node reports
/// each leave once.
#[test]
#[ignore = "long"]
fn nodes_come_and_go() {
    let mut c = Cluster::unbooted(12, |_| {});
    for node in 1..=6 {
        c.boot(&format!("n{node}"));
    }
    c.settle();
    c.start("n1", &names("c", 120));

    for node in 7..=12 {
        c.boot(&format!("n{node}"));
        c.settle();
        assert_eq!(c.placed().values().filter(|pids| pids.len() == 1).count(), 120);
    }
    assert_eq!(shares(&c).len(), 12);

    for node in (7..=12).rev() {
        c.leave(&format!("n{node}"));
        c.settle();
        assert_eq!(c.placed().values().filter(|pids| pids.len() == 1).count(), 120);
    }

    for node in c.up() {
        let left = c
            .hooks(&node)
            .filter(|event| matches!(event, HookEvent::PostNodeLeave { .. }))
            .count();
        assert_eq!(left, 6, "{node}");
    }
    c.assert_converged();
}

/// How many nodes the `PostRedistribution` events of `node` have listed for this kind of change.
fn redistributed(c: &Cluster, node: &str, wanted: TopologyChange) -> usize {
    let reported = c.hooks(node).map(|event| match event {
        HookEvent::PostRedistribution { event, nodes } if *event == wanted => nodes.len(),
        _ => 0,
    });
    reported.sum()
}

/// How many nodes the `PreRedistribution` events of `node` have listed for this kind of change.
fn redistributing(c: &Cluster, node: &str, wanted: TopologyChange) -> usize {
    let reported = c.hooks(node).map(|event| match event {
        HookEvent::PreRedistribution { event, nodes } if *event == wanted => nodes.len(),
        _ => 0,
    });
    reported.sum()
}

/// Scenario I10 in `simtests/CONFORMANCE.md`: six nodes join six others, then leave or crash one by one. Each node
/// reports a redistribution for all twelve joins, including its own, and each remaining node for all six departures. No
/// node ever loses its quorum.
#[test]
#[ignore = "long"]
fn i10_each_membership_change_reports_redistribution() {
    let mut c = Cluster::unbooted(12, |hub| hub.partition = Partition::Divergence);
    for node in 1..=6 {
        c.boot(&format!("n{node}"));
    }
    c.settle();
    c.start("n1", &names("c", 120));

    let assert_never_locked = |c: &Cluster| {
        let locked =
            |node: &String| c.is_locked(node) || c.hooks(node).any(|it| matches!(it, HookEvent::QuorumLost { .. }));
        assert!(!c.up().iter().any(locked));
    };

    for node in 7..=12 {
        c.boot(&format!("n{node}"));
        c.settle();
        assert_never_locked(&c);
    }

    let up = TopologyChange::NodeUp;
    let down = TopologyChange::NodeDown;
    for node in c.up() {
        assert_eq!((redistributing(&c, &node, up), redistributed(&c, &node, up)), (12, 12), "{node}");
        assert_eq!((redistributing(&c, &node, down), redistributed(&c, &node, down)), (0, 0), "{node}");
    }

    for node in (7..=12).rev() {
        let name = format!("n{node}");
        if node % 2 == 0 {
            c.leave(&name)
        } else {
            c.crash(&name)
        }

        c.settle();
        assert_never_locked(&c);
    }

    let gone: usize = c.up().iter().map(|node| redistributed(&c, node, down)).sum();
    assert_eq!((c.up().len(), gone), (6, 6 * 6));

    for node in c.up() {
        assert_eq!((redistributing(&c, &node, down), redistributed(&c, &node, up)), (6, 12), "{node}");
    }
    assert_eq!(c.placed().values().filter(|pids| pids.len() == 1).count(), 120);
    c.assert_converged();
}

#[test]
fn stop_during_partition_survives_the_heal() {
    let mut c = Cluster::new(5);
    let children = names("c", 50);
    c.start("n1", &children);
    c.settle();
    c.partition(&[&["n1", "n2"], &["n3", "n4", "n5"]]);
    c.run_for_secs(10);
    c.stop("n2", &children[..25]);
    assert_eq!(c.declared("n5"), 50, "the other side cannot know");

    c.run_for_secs(10);
    c.heal();
    c.settle();
    c.run_for_secs(20);

    for node in c.up() {
        assert_eq!(c.declared(&node), 25);
    }
    assert_eq!(c.placed().values().flatten().count(), 25);
    c.assert_converged();
}

#[test]
fn a_node_restarts_under_its_name() {
    let mut c = Cluster::new(4);
    c.start("n1", &names("c", 200));
    c.settle();
    c.crash("n2");
    c.boot("n2");
    c.settle();
    c.assert_converged();
    c.crash("n3");
    c.run_for_secs(5);
    assert_eq!(shares(&c).len(), 3, "the others have taken its children");

    c.boot_with_older_clock("n3");
    c.settle();
    assert_eq!(shares(&c).len(), 4);
    assert!(c.placed().values().all(|pids| pids.len() == 1));
    c.assert_converged();
}

#[test]
fn a_leaving_node_hands_its_children_over() {
    let mut c = Cluster::new(4);
    c.start("n1", &names("c", 200));
    c.settle();
    c.leave("n2");
    c.settle();
    assert!(!shares(&c).contains_key("n2"));
    assert_eq!(c.placed().values().filter(|pids| pids.len() == 1).count(), 200);
    c.assert_converged();
}

/// The last node to leave has no peer that could acknowledge that its children have stopped, so it must not wait for an
/// acknowledgement.
#[test]
fn nodes_that_leave_together_are_gone_at_once() {
    for nodes in [&["n1"][..], &["n1", "n2"], &["n1", "n2", "n3"]] {
        let mut c = Cluster::new(nodes.len());
        c.start("n1", &names("c", 100));
        c.settle();
        let took = c.leave_together(nodes, Duration::ZERO);
        assert!(took < Duration::from_millis(200), "{nodes:?} have left after {took:?}");
    }
}

/// n1 and n2 reach n4 and n5 only through n3. All five still form one cluster.
#[test]
fn a_bridge_is_one_component() {
    let mut c = Cluster::new(5);
    c.start("n1", &names("c", 100));
    c.settle();
    c.partition(&[&["n1", "n2"], &["n4", "n5"]]);
    c.run_for_secs(15);

    for node in c.up() {
        assert_eq!(c.view(&node).len(), 5, "{node}");
    }

    c.start("n1", &names("d", 100));
    c.settle();
    assert!(c.counted("relayed_frame") > 0);
    assert_eq!(shares(&c).len(), 5);
    assert!(c.call("n5", "c0").is_ok());
    c.assert_converged();
}

#[test]
fn relayed_frames_may_come_late_and_twice() {
    let mut c = Cluster::new(5);
    c.relays_misbehave(true, true);
    c.partition(&[&["n1", "n2"], &["n4", "n5"]]);
    c.run_for_secs(5);

    for round in 0..5 {
        let children = names("c", 40);
        c.start("n1", &children);
        c.run_for_secs(2);
        c.stop(if round % 2 == 0 { "n5" } else { "n1" }, &children);
    }

    c.relays_misbehave(false, false);
    c.heal();
    c.settle();
    c.run_for_secs(25);
    assert!(c.counted("relayed_frame_astray") > 0);
    assert!(c.up().iter().all(|node| c.declared(node) == 0));
    assert_eq!(c.placed().values().flatten().count(), 0);
    c.assert_converged();
}

/// A call is handled at most once, even if n3 has lost n1 and reconnected before a relay delivers the call again.
#[test]
fn repeated_call_is_handled_once_after_reconnect() {
    let mut script = Script::new(71_243, 4);
    script.setup(|setup| setup.prompt = false);
    script.quirk("relayed_twice", "n3", "n4", 0);
    script.at(0).boot("n3").boot("n1").boot("n4");

    script.at(0).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 3, version: 365, restart: Restarts::Permanent, tagged: false }],
        wait: true,
        timeout: 393_218,
        check_existing: false,
        rollback: false,
        mapped: 0,
    });

    script.at(3_000).cut("n1", "n3");
    script
        .at(1_761_035)
        .act(Act::Call { host: 0, child: 3, operation: 521, timeout: 225_981 });
    script.at(5_150_560).cut("n1", "n4");
    script.at(8_280_018).uncut("n1", "n4");
    script.until(9_260_327);
    script.assert_holds();
}

#[test]
#[ignore = "long"]
fn join_moves_only_the_joiners_share() {
    let mut c = Cluster::unbooted(4, |_| {});
    for node in &["n1", "n2", "n3"] {
        c.boot(node);
    }

    c.settle();
    c.start("n1", &names("c", 1_000));
    c.settle();

    let before = c.placed();
    c.boot("n4");
    c.settle();

    let after = c.placed();
    let moved: Vec<_> = before.iter().filter(|(child, pids)| after[*child] != **pids).collect();
    assert!(moved.iter().all(|(child, _)| after[*child][0].node.as_str() == "n4"));
    assert!((180..=320).contains(&moved.len()), "{} moved", moved.len());
    assert_eq!(shares(&c)["n4"], moved.len());
    c.assert_converged();
}

/// Children are started and then stopped at once. The original ProcessHub takes ten seconds for that, returns errors
/// and leaves children running.
#[test]
#[ignore = "long"]
fn started_and_stopped_at_once_on_six_nodes() {
    let mut c = Cluster::new(6);
    let children = names("c", 1_000);
    let before = c.now();
    assert_eq!(c.start("n1", &children).status, Status::Ok);

    let stopped = c.stop("n1", &children);
    assert_eq!((stopped.status, stopped.stopped.len()), (Status::Ok, 1_000));
    assert!((c.now() - before).as_secs() < 2);
    assert_eq!(c.placed().values().flatten().count(), 0);

    c.settle();
    c.assert_converged();
}

#[test]
fn calls_reach_a_child_from_every_node() {
    let mut c = Cluster::new(3);
    c.start("n1", &["c"]);
    c.settle();
    for (times, node) in ["n1", "n2", "n3"].into_iter().enumerate() {
        assert_eq!(c.call(node, "c"), Ok(times as u64 + 1));
    }

    let host = c.placed()["c"][0].node.as_str().to_owned();
    c.crash(&host);
    c.settle();

    for node in c.up() {
        assert!(c.call(&node, "c").is_ok());
    }
    assert!(matches!(c.call(&c.up()[0].clone(), "none"), Err(CallError::NotFound(_))));
    c.assert_converged();
}

/// A node that is always busy is not considered down, and does not delay the other nodes.
#[test]
fn slow_node_stays_without_delaying_others() {
    let mut c = Cluster::new(4);
    let children: Vec<String> = (0..20).map(|at| format!("c{at}")).collect();
    c.start("n1", &children);

    let before = c.placed();
    let reported = |c: &Cluster| {
        let left = |event: &&HookEvent| matches!(event, HookEvent::PreNodeLeave { .. });
        ["n1", "n3", "n4"]
            .iter()
            .map(|node| c.hooks(node).filter(left).count())
            .sum::<usize>()
    };
    c.slow("n2", Duration::from_millis(20));

    for round in 0..30 {
        c.run_for_secs(1);
        let begun = c.now();
        for child in children.iter().filter(|child| before[*child][0].node.as_str() != "n2") {
            c.call("n1", child).unwrap();
        }

        let later = vec![format!("later{round}")];
        c.start("n3", &later);
        assert!(c.now() - begun < Duration::from_secs(2), "{:?}", c.now() - begun);
    }
    assert_eq!(reported(&c), 0);

    c.slow("n2", Duration::ZERO);
    c.settle();
    c.assert_converged();
}

/// Two nodes are upgraded to an incompatible version. They must not form a second cluster, and they rejoin the others
/// once they are rolled back to the old version.
#[test]
fn nodes_rejoin_after_upgrade_rollback() {
    let mut c = Cluster::new(4);
    c.start("n4", &["c"]);

    let views = |c: &Cluster| ["n1", "n2", "n3", "n4"].map(|node| c.view(node).join(" "));
    for node in ["n1", "n2"] {
        c.upgrade(node, 1);
    }

    c.run_for_secs(30);
    assert_eq!(views(&c), ["n1", "n2", "n3 n4", "n3 n4"]);
    assert!(c.counted("dial_rejected") > 0);
    assert_eq!((c.declared("n1"), c.declared("n3")), (0, 1));

    for node in ["n1", "n2"] {
        c.upgrade(node, 0);
    }
    c.settle();
    assert_eq!(c.declared("n1"), 1);
    c.assert_converged();
}

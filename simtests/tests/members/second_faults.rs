//! A second fault strikes while the cluster recovers from the first.

use std::time::Duration;

use process_hub_core::driver::Request;
use process_hub_core::hook::HookEvent;
use process_hub_core::steering::Steer;
use process_hub_simtests::scenario::Cluster;

const CHILDREN: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

/// Runs `faults` on five nodes, with several pauses between the two faults. Each child must answer afterwards.
fn assert_recovers(faults: impl Fn(&mut Cluster, Duration)) {
    for partition in ["divergence", "majority:5"] {
        for micros in [200, 1_000, 5_000] {
            let mut c = Cluster::with(5, |hub| hub.set("partition", partition).unwrap());
            c.start("n1", &CHILDREN);
            faults(&mut c, Duration::from_micros(micros));
            c.settle();
            assert!(CHILDREN.iter().all(|child| c.call("n5", child).is_ok()), "{partition}, {micros} us apart");
            c.assert_converged();
        }
    }
}

#[test]
fn oldest_node_returns_during_its_takeover() {
    assert_recovers(|c, pause| {
        c.crash("n1");
        c.run_for(pause);
        c.boot("n1");
    });
}

#[test]
fn next_oldest_node_crashes_during_the_takeover() {
    assert_recovers(|c, pause| {
        c.crash("n1");
        c.run_for(pause);
        c.crash("n2");
    });
}

/// <https://github.com/akka/akka-core/issues/19859>
#[test]
fn node_killed_during_its_leave_joins_again() {
    assert_recovers(|c, pause| {
        // A stalled member acknowledges nothing, so the leave cannot end.
        c.pause("n2", Duration::from_millis(50));
        c.ask("n1", Request::Leave { deadline: Duration::from_secs(10) });
        c.run_for(pause);
        assert_eq!(c.up().len(), 5, "n1 is still leaving");

        c.crash("n1");
        c.boot("n1");
        c.settle();
        assert!(c.up().iter().all(|node| c.view(node).len() == 5));
    });
}

/// <https://github.com/akka/akka-core/pull/27488>
#[test]
fn two_oldest_nodes_leave_while_the_others_stay() {
    assert_recovers(|c, pause| {
        let took = c.leave_together(&["n1", "n2"], pause);
        assert!(took < Duration::from_secs(10), "a leave ran into its deadline");
        assert_eq!(c.up(), ["n3", "n4", "n5"]);
    });
}

/// <https://github.com/akka/akka-core/pull/23595>
#[test]
fn old_incarnation_leaves_before_the_new_one_joins() {
    assert_recovers(|c, pause| {
        c.settle();
        let seen = c.hooks("n5").count();

        // No socket closes, so the members learn of the loss only after the restart.
        c.switch_off("n2");
        c.run_for(pause);
        c.boot("n2");
        c.settle();

        let events = c.hooks("n5").skip(seen).filter_map(|event| match event {
            HookEvent::PreNodeLeave { node } if node.node.as_str() == "n2" => Some("leave"),
            HookEvent::PreNodeJoin { node } if node.node.as_str() == "n2" => Some("join"),
            _ => None,
        });
        assert_eq!(events.collect::<Vec<_>>(), ["leave", "join"]);
    });
}

#[test]
fn last_hook_of_a_node_that_returns_during_a_redistribution_is_its_join() {
    let mut c = Cluster::new(3);
    c.start("n1", &CHILDREN);
    c.settle();
    let seen = c.hooks("n1").count();

    // The stalled member marks no view, so one redistribution covers both changes.
    c.pause("n3", Duration::from_millis(500));
    for act in [Steer::Drain { deadline: Duration::from_secs(10) }, Steer::Undrain] {
        c.ask("n2", Request::Steer { hub: c.hub("n2").unwrap().config().id.clone(), act });
        c.run_for(Duration::from_millis(100));
    }
    c.settle();

    let events = c.hooks("n1").skip(seen).filter_map(|event| match event {
        HookEvent::PreNodeJoin { .. } => Some("returns"),
        HookEvent::PostNodeLeave { .. } => Some("left"),
        HookEvent::PostNodeJoin { .. } => Some("joined"),
        _ => None,
    });
    assert_eq!(events.collect::<Vec<_>>(), ["returns", "left", "joined"]);
}

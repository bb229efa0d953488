//! The messages that changes of the view cost in a large hub, and the time that they take.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::hook::HookKind;
use process_hub_core::steering::Steer;
use process_hub_simtests::scenario::{Cluster, Cost, Load, StaggeredJoins};

/// In a smaller hub, a newcomer's hold can end before the newcomer has met all members.
const NODES: usize = 20;

/// A round is a mark from each node to each other, with its acknowledgement.
fn rounds(cost: &Cost) -> u64 {
    cost.messages() / (2 * NODES * (NODES - 1)) as u64
}

fn cluster() -> Cluster {
    Cluster::for_costs(NODES, &Partition::Divergence)
}

#[test]
fn a_join_costs_one_round_of_marks_and_the_greetings() {
    let mut c = cluster();
    c.cost_of(|c| c.boot_in_turn(NODES - 1));
    c.run_for_secs(2);
    c.joins("n20", &["n1"]);
    let cost = c.cost_of(|c| c.boot("n20"));
    assert!(rounds(&cost) < 3, "{cost:?}");
}

#[test]
fn nodes_that_start_together_share_their_rounds_of_marks() {
    let mut c = cluster();
    let cost = c.cost_of(|c| (1..=NODES).for_each(|node| c.boot(&format!("n{node}"))));
    assert!(rounds(&cost) < NODES as u64, "{cost:?}");
    c.assert_converged();
}

/// The cost of `nodes` nodes that start at once and join at the first one, after `prepare` has run for each. Only a
/// busy node handles many hellos between two broadcasts, so each input takes `service`.
fn cost_of_forming(nodes: usize, service: Duration, prepare: impl Fn(&mut Cluster, &str)) -> Cost {
    let mut c = Cluster::for_costs(nodes, &Partition::Divergence);
    c.cost_of(|c| {
        for node in (1..=nodes).map(|node| format!("n{node}")) {
            c.joins(&node, if node == "n1" { &[] } else { &["n1"] });
            c.slow(&node, service);
            c.boot(&node);
            prepare(c, &node);
        }
    })
}

#[test]
fn the_frames_for_each_pair_do_not_grow_with_a_forming_hub() {
    for (nodes, most_frames) in [(12, 22), (24, 20), (48, 19)] {
        let cost = cost_of_forming(nodes, Duration::from_micros(20), |_, _| {});
        let directions = (nodes * (nodes - 1)) as u64;
        println!("{nodes} nodes: {cost:?}");
        assert!(cost.frames() <= most_frames * directions, "{nodes} nodes: {cost:?}");
        assert!(2 * cost.phases() <= 3 * directions, "{nodes} nodes: {cost:?}");
    }
}

#[test]
fn a_crash_ends_the_hold_of_marks() {
    let cost = cluster().crash_amid_joins(NODES);
    assert!(cost.took().as_millis() < 10, "{cost:?}");
}

/// How long `act` takes, if it begins when two joiners have just met all nodes.
fn time_amid_joins(act: impl FnOnce(&mut Cluster)) -> Duration {
    let mut c = cluster();
    c.meet_two_joiners(NODES);
    let began = c.now();
    act(&mut c);
    c.now() - began
}

#[test]
fn no_request_or_leave_waits_out_a_hold() {
    let children: Vec<String> = (0..100).map(|child| format!("c{child}")).collect();
    let get_or_start = |c: &mut Cluster| {
        // A joiner starts no child before its first complete view.
        let child = children.iter().find(|child| c.owners("n1", child) == [format!("n{NODES}")]);
        c.get_or_start("n1", child.unwrap()).unwrap();
    };
    let drain = Steer::Drain { deadline: Duration::from_secs(5) };

    let times = [
        ("start", time_amid_joins(|c| assert_eq!(c.start("n1", &children).errors, []))),
        ("get-or-start", time_amid_joins(get_or_start)),
        ("drain", time_amid_joins(|c| assert!(c.steer("n2", drain).is_ok()))),
        ("leave", time_amid_joins(|c| c.leave("n2"))),
    ];
    let unhurried = time_amid_joins(|c| _ = c.settle());
    println!("{times:?}, and {unhurried:?} without a request");
    assert!(
        times.iter().all(|(_, took)| *took < unhurried / 2),
        "{times:?}, and {unhurried:?} without a request"
    );
}

#[test]
fn staggered_joins_delay_a_leave_and_starts_by_round_trips_only() {
    for (joins, millis) in [(8, 160), (8, 220), (10, 420)] {
        let round_trip = Duration::from_millis(millis);
        let run = StaggeredJoins::measure(joins, round_trip);
        println!("{round_trip:?}: {run:?}");
        assert_eq!(run.failed_starts, 0, "{round_trip:?}: {run:?}");
        assert!(run.leave.max(run.slowest_start) <= 7 * round_trip, "{round_trip:?}: {run:?}");
    }
}

#[test]
fn forming_nodes_with_open_starts_still_share_their_rounds_of_marks() {
    for nodes in [24, 40] {
        let declare = |c: &mut Cluster, node: &str| c.declare(node, &[format!("of-{node}")]);
        let cost = cost_of_forming(nodes, Duration::from_micros(200), declare);
        println!("{nodes} nodes: {cost:?}");
        assert!(cost.messages() <= 23 * (nodes * (nodes - 1)) as u64, "{nodes} nodes: {cost:?}");
    }
}

#[test]
fn slow_processors_do_not_multiply_dials_or_frames() {
    let load = Load::measure(NODES, 100, &Partition::Divergence, Duration::from_millis(6));
    assert!(load.violations().is_empty(), "{:?}\n{}", load.violations(), load.table());
}

#[test]
fn slow_processors_do_not_multiply_frames_under_a_quorum() {
    let majority = Partition::MajorityQuorum { initial_cluster_size: 15, track_max_size: true };
    let load = Load::measure(15, 100, &majority, Duration::from_millis(2));
    assert!(load.violations().is_empty(), "{:?}\n{}", load.violations(), load.table());
}

/// The survivors' marks come more than `barrier_timeout` apart.
#[test]
fn slow_members_drop_no_survivor_of_several_crashes() {
    let mut c = Cluster::unbooted(NODES, |hub| {
        let usual = HubConfig::new(hub.id.clone());
        hub.synchronization = usual.synchronization;
        hub.barrier_timeout = usual.barrier_timeout;
    });

    c.cost_of(|c| c.boot_in_turn(NODES));
    c.start("n1", &(0..100).map(|child| format!("c{child}")).collect::<Vec<_>>());
    c.run_for_secs(2);
    let nodes = c.up();
    let (survivors, victims) = nodes.split_at(NODES - 4);

    for node in &nodes {
        c.slow(node, Duration::from_millis(16));
    }
    for node in victims {
        c.crash(node);
    }

    c.run_for_secs(60);
    for node in survivors {
        assert_eq!(c.hooks(node).filter(|hook| hook.kind() == HookKind::PreNodeLeave).count(), victims.len(), "{node}");
    }
}

//! Children that are pinned to nodes: by a guided mapping, by the load balancer or by an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{Distribution, HubConfig, LoadBalancer, Migration, Partition, Redundancy};
use process_hub_core::driver::{Effect, Effects, LoadSample, Reply, Request};
use process_hub_core::id::{ChildId, Member, NodeId};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::{StartError, StartOptions, Status};
use process_hub_core::spec::{ChildSpec, Labels};
use process_hub_core::steering::{Change, Obstacle, Rule, Steer, SteerError, Steered};
use process_hub_core::strategy::{Candidate, Distribute, Tolerate};

use crate::world::build::without_handover;
use crate::world::{World, hub_id, id, node, spec};

fn guided() -> HubConfig {
    HubConfig { distribution: Distribution::Guided, ..without_handover() }
}

fn balanced() -> HubConfig {
    let distribution = Distribution::CentralizedLoadBalancer(LoadBalancer::default());
    HubConfig { distribution, ..without_handover() }
}

fn mapped(mapping: &[(&str, &[&str])]) -> StartOptions {
    let nodes = |names: &[&str]| names.iter().map(|name| node(name)).collect();
    let mapping = mapping.iter().map(|(child, names)| (id(child), nodes(names)));
    StartOptions { child_mapping: Some(mapping.collect()), ..StartOptions::default() }
}

impl World {
    fn steer(&mut self, at: &str, act: Steer) -> Result<Steered, SteerError> {
        let request = self.request(at, Request::Steer { hub: hub_id(), act });
        if !self.replies.contains_key(&request) {
            self.run_for(11_000);
        }

        match self.replies.remove(&request) {
            Some(Reply::Steered(reply)) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn migrate(&mut self, at: &str, child: &str, to: &str) -> Result<Steered, SteerError> {
        self.steer(at, Steer::Migrate { id: id(child), to: node(to), timeout: Duration::from_secs(10) })
    }

    fn unpin(&mut self, at: &str, child: &str) -> Result<Steered, SteerError> {
        self.steer(at, Steer::Unpin { id: id(child), timeout: Duration::from_secs(10) })
    }

    fn host_of(&self, child: &str) -> Vec<NodeId> {
        self.live
            .keys()
            .filter(|(name, _)| *name == id(child))
            .map(|(_, node)| node.clone())
            .collect()
    }

    fn hosts(&self) -> BTreeMap<ChildId, NodeId> {
        self.live.keys().cloned().collect()
    }
}

#[test]
fn guided_start_needs_a_valid_mapping() {
    let mut world = World::with(&["n1", "n2"], guided());
    let children = || vec![spec("a"), spec("b")];
    let error = |world: &mut World, options| world.start("n1", children(), options).unwrap_err();
    assert_eq!(error(&mut world, StartOptions::default()), StartError::MissingChildMapping(hub_id()));
    assert_eq!(error(&mut world, mapped(&[("a", &["n1"])])), StartError::ChildMappingMismatch(id("b")));
    assert_eq!(
        error(&mut world, mapped(&[("a", &["n1"]), ("b", &["n1", "n2"])])),
        StartError::ChildReplicationMismatch { id: id("b"), nodes: 2, copies: 1 }
    );

    world.assert_converged(0);
    let mut ring = World::new(&["n1"]);
    let refused = ring
        .start("n1", children(), mapped(&[("a", &["n1"]), ("b", &["n1"])]))
        .unwrap_err();
    assert!(matches!(refused, StartError::InvalidChildMapping(_)), "{refused}");

    let redundancy = Redundancy::replication(2);
    let mut twice = HubConfig { redundancy, ..guided() };
    twice.id = hub_id();

    if twice.check().is_ok() {
        let mut world = World::with(&["n1", "n2"], twice);
        let refused = error(&mut world, mapped(&[("a", &["n1", "n1"]), ("b", &["n1", "n2"])]));
        assert!(matches!(refused, StartError::InvalidChildMapping(_)), "{refused}");
    }
}

#[test]
fn guided_children_wait_for_their_nodes() {
    let mut world = World::with(&["n1", "n2", "n3"], guided());
    let options = mapped(&[("a", &["n1"]), ("b", &["n2"]), ("c", &["n3"]), ("d", &["n3"])]);
    let result = world
        .start("n2", vec![spec("a"), spec("b"), spec("c"), spec("d")], options)
        .unwrap();
    assert_eq!(result.status, Status::Ok);

    world.assert_converged(4);
    let expected = [("a", "n1"), ("b", "n2"), ("c", "n3"), ("d", "n3")].map(|(child, at)| (id(child), node(at)));
    assert_eq!(world.hosts(), expected.clone().into());

    // Guided children do not fail over when their node crashes.
    world.crash("n3");
    world.run_for(3_000);
    assert_eq!(world.hosts(), expected[..2].iter().cloned().collect());

    let explained = world.hubs[&node("n1")].explain(&id("c")).unwrap();
    assert_eq!(explained.rule, Rule::Mapping(vec![node("n3")]));
    assert_eq!(explained.obstacles, [Obstacle::NoOwner]);

    // A late joiner learns the mapping, and a restarted node starts the children that are mapped to it.
    world.join("n4", 1, false);
    world.run_for(3_000);
    assert_eq!(world.hubs[&node("n4")].explain(&id("c")).unwrap().rule, Rule::Mapping(vec![node("n3")]));

    world.join("n3", 2, false);
    world.run_for(3_000);
    assert_eq!(world.hosts(), expected.into());
    world.assert_converged(4);

    // A child that is mapped to an absent node waits until that node joins.
    let waiting = StartOptions { wait: false, ..mapped(&[("e", &["n9"])]) };
    world.request("n1", Request::Start { hub: hub_id(), children: vec![spec("e")], options: waiting });
    world.run_for(1_000);
    assert_eq!(world.host_of("e"), []);

    world.join("n9", 1, false);
    world.run_for(3_000);
    assert_eq!(world.host_of("e"), [node("n9")]);
    world.assert_converged(5);
}

#[test]
fn a_stop_ends_a_mapping_with_its_child() {
    let mut world = World::with(&["n1", "n2"], guided());
    world.start("n1", vec![spec("a")], mapped(&[("a", &["n2"])])).unwrap();
    assert_eq!(world.stop("n2", &["a"]).errors, []);
    world.start("n2", vec![spec("a")], mapped(&[("a", &["n1"])])).unwrap();
    assert_eq!(world.host_of("a"), [node("n1")]);
    world.assert_converged(1);
}

#[test]
fn load_balancer_spreads_by_capacity_without_reshuffling() {
    let mut world = World::with(&["n1", "n2", "n3"], balanced());
    // n3 is fully loaded, so it has a tenth of the others' capacity.
    for (name, cpu_permille, run_queue) in [("n1", 0, 0), ("n2", 0, 0), ("n3", 1_000, 100)] {
        let children = run_queue * 100;
        let memory_bytes = u64::from(run_queue) << 24;
        let sample = LoadSample { cpu_permille, run_queue, children, memory_bytes };
        world.input(name, HubInput::Load(sample));
        world.run();
    }

    world.start_ok("n2", 210);
    world.assert_converged(210);
    for (name, expected) in [("n1", 100), ("n2", 100), ("n3", 10)] {
        assert!(world.count(name).abs_diff(expected) <= 12, "{name}: {}", world.count(name));
    }

    let before = world.hosts();
    world.join("n4", 1, false);
    world.run_for(2_000);
    assert_eq!(world.hosts(), before);
    world.assert_converged(210);

    // Children that are started one at a time are spread too.
    for at in 0..30 {
        world
            .start("n4", vec![spec(format!("late{at}"))], StartOptions::default())
            .unwrap();
    }
    assert!(world.count("n4") >= 5, "{}", world.count("n4"));
    world.assert_converged(240);
}

#[test]
fn load_balancer_survives_loss_of_leader() {
    let mut world = World::with(&["n1", "n2", "n3"], balanced());
    world.start_ok("n2", 90);

    let before = world.hosts();
    world.crash("n1");
    world.run_for(2_000);
    world.assert_converged(90);

    for (child, at) in world.hosts() {
        assert!(before[&child] == at || before[&child] == node("n1"), "{child} was moved from {}", before[&child]);
    }
    assert!(world.count("n2") > 30 && world.count("n3") > 30);

    // n2 is now the oldest member, so it leads and places new children.
    world.start_ok_named("n3", "new", 20);
    world.join("n1", 2, false);
    world.run_for(2_000);
    world.assert_converged(110);
    assert_eq!(world.count("n1"), 0, "running children do not move to a restarted node");
}

#[test]
fn migrated_child_stays_until_node_is_lost() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 30);

    let home = world.host_of("c7")[0].clone();
    let away = ["n1", "n2", "n3"].into_iter().find(|name| node(name) != home).unwrap();
    let other = ["n1", "n2", "n3"]
        .into_iter()
        .find(|name| node(name) != home && *name != away)
        .unwrap();
    let moved = world.migrate(other, "c7", away);
    assert!(matches!(moved, Ok(Steered::Migrated(pid)) if pid.node == node(away)));
    assert_eq!(world.host_of("c7"), [node(away)]);

    world.assert_converged(30);
    let explained = world.hubs[&home].explain(&id("c7")).unwrap();
    assert!(matches!(explained.rule, Rule::Assigned { nodes, .. } if nodes == [node(away)]));
    assert_eq!(explained.obstacles, []);

    // A join moves the new node's share of the children, but not the pinned child.
    world.join("n4", 1, false);
    world.run_for(1_000);
    assert_eq!(world.host_of("c7"), [node(away)]);

    world.assert_converged(30);
    world.crash(away);
    world.run_for(1_000);
    assert_ne!(world.host_of("c7"), [node(away)]);

    world.assert_converged(30);
    let errors = [
        (world.migrate(other, "nobody", other), SteerError::NotFound(id("nobody"))),
        (world.migrate(other, "c7", "n9"), SteerError::NotAMember(node("n9"))),
    ];
    for (got, wanted) in errors {
        assert_eq!(got, Err(wanted));
    }

    let at = world.host_of("c7")[0].clone();
    let same = Err(SteerError::SameNode { id: id("c7"), node: at.clone() });
    assert_eq!(world.migrate(other, "c7", at.as_str()), same);
}

/// Thirty children on three nodes, of which `c7` is pinned away from its owner. Returns that owner and the pinned node.
fn with_a_pin() -> (World, NodeId, &'static str) {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 30);

    let owner = world.host_of("c7")[0].clone();
    let pinned = ["n2", "n3"].into_iter().find(|name| node(name) != owner).unwrap();
    world.migrate("n1", "c7", pinned).unwrap();
    (world, owner, pinned)
}

#[test]
fn a_pin_outlives_the_restart_of_its_node_until_it_is_removed() {
    let (mut world, owner, pinned) = with_a_pin();
    let restart = |world: &mut World, boot| {
        world.crash(pinned);
        world.run_for(1_000);
        world.join(pinned, boot, false);
        world.run_for(2_000);
        world.assert_converged(30);
    };
    restart(&mut world, 2);
    assert_eq!(world.host_of("c7"), [node(pinned)]);

    assert_eq!(world.unpin("n1", "c7"), Ok(Steered::Done));
    world.run_for(1_000);
    assert_eq!(world.host_of("c7"), std::slice::from_ref(&owner));

    restart(&mut world, 3);
    assert_eq!(world.host_of("c7"), [owner]);
    for hub in world.hubs.values() {
        assert!(matches!(hub.explain(&id("c7")).unwrap().rule, Rule::Ring { .. }));
    }

    world.migrate("n1", "c7", pinned).unwrap();
    assert_eq!(world.host_of("c7"), [node(pinned)]);
}

#[test]
fn a_removed_pin_does_not_return_with_a_node_that_was_cut_off() {
    let (mut world, owner, pinned) = with_a_pin();
    let others: Vec<_> = ["n1", "n2", "n3"].into_iter().filter(|name| *name != pinned).collect();
    world.partition(&[pinned], &others);
    world.run_for(1_000);
    assert_eq!(world.unpin("n1", "c7"), Ok(Steered::Done));

    world.heal();
    world.run_for(5_000);
    world.assert_converged(30);
    assert_eq!(world.host_of("c7"), [owner]);
}

#[test]
fn unpin_leaves_other_children_alone() {
    let (mut world, ..) = with_a_pin();
    let before = world.hosts();
    assert_eq!(world.unpin("n1", "c8"), Ok(Steered::Done));
    assert_eq!(world.unpin("n1", "nobody"), Err(SteerError::NotFound(id("nobody"))));
    world.run_for(1_000);
    assert_eq!(world.hosts(), before);
}

#[test]
fn a_distribution_that_places_by_pins_keeps_them() {
    for (config, options) in [(guided(), mapped(&[("a", &["n2"])])), (balanced(), StartOptions::default())] {
        let mut world = World::with(&["n1", "n2"], config);
        world.start("n1", vec![spec("a")], options).unwrap();
        let before = world.hosts();

        assert_eq!(world.unpin("n1", "a"), Err(SteerError::PinNeeded(id("a"))));
        world.run_for(1_000);
        assert_eq!(world.hosts(), before);
    }
}

/// A distribution that ignores weights, and relies on having a member.
struct LastByName;

impl Distribute for LastByName {
    fn name(&self) -> &'static str {
        "last-by-name"
    }

    fn owners(&self, _: &ChildSpec, members: &[Candidate], _: usize) -> Vec<NodeId> {
        vec![members.last().unwrap().node.clone()]
    }
}

#[test]
fn no_distribution_chooses_a_node_of_weight_zero() {
    let custom = HubConfig { distribution: Distribution::Custom(Arc::new(LastByName)), ..without_handover() };
    for config in [balanced(), custom] {
        let mut world = World::with(&["n1", "n2", "n3"], config);
        world.steer("n3", Steer::Weight(0)).unwrap();
        world.start_ok("n1", 12);
        assert_eq!(world.count("n3"), 0);

        world.crash("n2");
        world.run_for(2_000);
        assert_eq!((world.count("n1"), world.count("n3")), (12, 0));
        let drain = Steer::Drain { deadline: Duration::from_secs(1) };
        assert_eq!(world.steer("n1", drain), Err(SteerError::NoTargetNodes));

        world.migrate("n1", "c0", "n3").unwrap();
        world.steer("n1", Steer::Weight(0)).unwrap();
        world.run_for(2_000);
        assert_eq!((world.count("n1"), world.count("n3")), (11, 1), "children stay while no node has a weight");
    }
}

#[test]
fn a_mapping_may_name_a_node_of_weight_zero() {
    let mut world = World::with(&["n1", "n2"], guided());
    world.steer("n2", Steer::Weight(0)).unwrap();
    let result = world.start("n1", vec![spec("a")], mapped(&[("a", &["n2"])])).unwrap();
    assert_eq!((result.status, world.host_of("a")), (Status::Ok, vec![node("n2")]));
}

#[test]
fn a_stopped_child_takes_its_assignment_with_it() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 1);

    let home = world.host_of("c0")[0].clone();
    let away = ["n1", "n2", "n3"].into_iter().find(|name| node(name) != home).unwrap();
    world.migrate("n2", "c0", away).unwrap();
    world.stop("n3", &["c0"]);
    world.start_ok("n2", 1);
    assert_eq!(world.host_of("c0"), [home]);
    world.assert_converged(1);
}

#[test]
fn cordoned_node_keeps_children_but_gains_none() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 60);
    let before = world.hosts();
    assert_eq!(world.steer("n2", Steer::Cordon), Ok(Steered::Done));
    assert_eq!(world.hosts(), before);

    world.start_ok_named("n1", "new", 60);
    world.assert_converged(120);

    let on_n2 = |world: &World| -> BTreeSet<ChildId> {
        world
            .live
            .keys()
            .filter(|(_, at)| *at == node("n2"))
            .map(|(child, _)| child.clone())
            .collect()
    };
    assert!(on_n2(&world).iter().all(|child| before.get(child) == Some(&node("n2"))));
    assert_eq!(on_n2(&world).len(), before.values().filter(|at| **at == node("n2")).count());

    // The cordoned node does not take over the children of a crashed node either.
    world.crash("n3");
    world.run_for(2_000);
    world.assert_converged(120);
    assert!(on_n2(&world).iter().all(|child| before.get(child) == Some(&node("n2"))));

    // If all nodes are cordoned, a new child waits.
    world.steer("n1", Steer::Cordon).unwrap();

    let waiting = StartOptions { wait: false, ..StartOptions::default() };
    let request = Request::Start { hub: hub_id(), children: vec![spec("stuck")], options: waiting };
    world.request("n1", request);
    world.run_for(1_000);
    assert_eq!(world.host_of("stuck"), []);

    world.steer("n2", Steer::Uncordon).unwrap();
    world.run_for(1_000);
    assert_eq!(world.host_of("stuck").len(), 1);
    world.assert_converged(121);
}

#[test]
fn drained_node_empties_and_can_be_undrained() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 60);

    let drain = || Steer::Drain { deadline: Duration::from_secs(5) };
    assert_eq!(world.steer("n2", drain()), Ok(Steered::Drained(0)));
    assert_eq!(world.count("n2"), 0);
    assert_eq!(world.hubs[&node("n1")].view().len(), 3);
    assert_eq!(world.steer("n2", drain()), Err(SteerError::Draining));

    // A drained node still accepts requests, but runs none of the new children.
    world.start_ok_named("n2", "new", 30);
    assert_eq!(world.count("n2"), 0);

    world.assert_converged(90);
    assert_eq!(world.migrate("n1", "c1", "n2"), Err(SteerError::NotAMember(node("n2"))));
    assert_eq!(world.steer("n2", Steer::Undrain), Ok(Steered::Done));

    world.run_for(1_000);
    assert!(world.count("n2") > 15, "{}", world.count("n2"));
    world.assert_converged(90);

    // The last node that can run children cannot be drained.
    world.steer("n1", drain()).unwrap();
    world.steer("n3", drain()).unwrap();
    assert_eq!(world.steer("n2", drain()), Err(SteerError::NoTargetNodes));
    world.assert_converged(90);
}

#[test]
fn pause_blocks_moves_but_not_failover() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 60);
    let before = world.hosts();
    assert_eq!(world.steer("n3", Steer::Pause), Ok(Steered::Done));

    world.join("n4", 1, false);
    world.run_for(1_000);
    assert_eq!(world.hosts(), before);

    let moved = before
        .keys()
        .find(|child| world.hubs[&node("n1")].owner(child) == Some(&node("n4")))
        .unwrap();
    let explained = world.hubs[&node("n4")].explain(moved).unwrap();
    assert!(explained.obstacles.contains(&Obstacle::Paused), "{explained:?}");

    world.crash("n2");
    world.run_for(2_000);
    assert_eq!(world.live.len(), 60);
    assert_eq!(world.steer("n4", Steer::Resume), Ok(Steered::Done));

    world.run_for(2_000);
    world.assert_converged(60);
}

#[test]
fn heal_while_paused_leaves_one_copy() {
    let mut world = World::new(&["n1", "n2", "n3", "n4"]);
    world.start_ok("n1", 60);
    world.partition(&["n1", "n2"], &["n3", "n4"]);
    world.run_for(2_000);
    assert_eq!(world.live.len(), 120);

    world.steer("n1", Steer::Pause).unwrap();
    world.heal();
    world.run_for(3_000);
    assert_eq!(world.live.len(), 60);

    world.steer("n3", Steer::Resume).unwrap();
    world.run_for(2_000);
    world.assert_converged(60);
}

#[test]
fn plan_predicts_actual_moves() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 200);

    let join = Change::Join { node: node("n4"), weight: 1, labels: Vec::new() };
    let plan = world.hubs[&node("n2")].plan(&join).unwrap();
    let before = world.hosts();
    world.join("n4", 1, false);
    world.run_for(2_000);

    let after = world.hosts();
    let moved: BTreeSet<&ChildId> = before.keys().filter(|child| before[*child] != after[*child]).collect();
    assert_eq!(plan.moves.iter().map(|planned| &planned.id).collect::<BTreeSet<_>>(), moved);
    assert_eq!(plan.total as usize, moved.len());
    assert!(
        plan.moves
            .iter()
            .all(|planned| planned.to == [node("n4")] && planned.from == [before[&planned.id].clone()])
    );

    let leave = world.hubs[&node("n2")].plan(&Change::Leave(node("n1"))).unwrap();
    assert_eq!(leave.total as usize, after.values().filter(|at| **at == node("n1")).count());
    let unknown_leaver = Change::Leave(node("n9"));
    assert_eq!(world.hubs[&node("n2")].plan(&unknown_leaver), Err(SteerError::NotAMember(node("n9"))));
}

#[test]
fn weights_and_labels_move_children_while_they_run() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 120);
    let before = world.count("n2");
    assert_eq!(world.steer("n2", Steer::Weight(4)), Ok(Steered::Done));
    world.run_for(1_000);
    assert!(world.count("n2") > before * 3 / 2, "{} of 120, {before} before", world.count("n2"));
    world.assert_converged(120);
    world.steer("n2", Steer::Weight(0)).unwrap();
    world.run_for(1_000);
    assert_eq!(world.count("n2"), 0);
    world.assert_converged(120);
    assert_eq!(world.steer("n2", Steer::Weight(65)), Err(SteerError::TooHeavy(65)));

    let fast = Labels::from_iter(["fast"]);
    let picky = |at: usize| ChildSpec { requires: fast.clone(), ..spec(format!("picky{at}")) };
    let waiting = StartOptions { wait: false, ..StartOptions::default() };
    let children = (0..8).map(picky).collect();
    world.request("n1", Request::Start { hub: hub_id(), children, options: waiting });
    world.run_for(1_000);
    assert_eq!(world.live.len(), 120, "no node has the label");
    world.steer("n1", Steer::Labels(fast.clone())).unwrap();
    world.run_for(1_000);
    assert!((0..8).all(|at| world.host_of(&format!("picky{at}")) == [node("n1")]));
    world.steer("n3", Steer::Labels(fast)).unwrap();
    world.steer("n1", Steer::Labels(Labels::new())).unwrap();
    world.run_for(1_000);
    assert!((0..8).all(|at| world.host_of(&format!("picky{at}")) == [node("n3")]));
    world.assert_converged(128);
    let many: Labels = (0..65).map(|at| at.to_string()).collect();
    assert_eq!(world.steer("n1", Steer::Labels(many)), Err(SteerError::BadLabels));
    let steering = world.hubs[&node("n2")].steering();
    assert_eq!((steering.paused, steering.nodes[&node("n3")].labels.len()), (false, 1));
    assert_eq!((steering.nodes[&node("n2")].weight, steering.nodes[&node("n1")].labels.len()), (0, 0));
}

/// The node that coordinates a move restarts midway. The move must be cancelled, not left pending, although a node of
/// the same name is a member again.
#[test]
fn coordinator_restart_cancels_its_move() {
    let mut world = World::new(&["n1", "n2", "n3", "n4"]);
    world.start_ok("n1", 20);

    let home = world.host_of("c7")[0].clone();
    let others: Vec<&str> = ["n1", "n2", "n3", "n4"].into_iter().filter(|name| node(name) != home).collect();
    let mover = others[0];
    let deaf = others[1];
    // Cut both directions, so that `deaf` never acknowledges the move, even if it learns of it through a third node.
    world.cut.insert((node(mover), node(deaf)));
    world.cut.insert((node(deaf), node(mover)));

    let act = Steer::Migrate { id: id("c7"), to: node(mover), timeout: Duration::from_secs(60) };
    world.request(mover, Request::Steer { hub: hub_id(), act });
    let explanation = world.hubs[others[2]].explain(&id("c7")).unwrap();
    assert!(matches!(&explanation.rule, Rule::Ring { .. }), "{explanation:?}");

    world.crash(mover);
    world.cut.clear();
    world.join(mover, 2, false);
    world.run_for(1_000);
    world.crash(home.as_str());
    world.run_for(2_000);
    assert_eq!(world.host_of("c7").len(), 1, "{:?}", world.hubs[mover].explain(&id("c7")));
    world.assert_converged(20);
}

#[test]
fn unacknowledged_move_is_cancelled() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 20);

    let home = world.host_of("c7")[0].clone();
    let away = ["n1", "n2", "n3"].into_iter().find(|name| node(name) != home).unwrap();
    let deaf = ["n1", "n2", "n3"]
        .into_iter()
        .find(|name| node(name) != home && *name != away)
        .unwrap();
    world.cut.insert((node(away), node(deaf)));
    world.cut.insert((node(deaf), node(away)));

    let act = Steer::Migrate { id: id("c7"), to: node(away), timeout: Duration::from_millis(500) };
    assert_eq!(world.steer(away, act), Err(SteerError::Unanswered(id("c7"))));
    assert_eq!(world.host_of("c7"), [home]);

    world.cut.clear();
    world.run_for(20_000);
    world.assert_converged(20);
}

/// A move must wait until its target has seen the old copy. An acknowledgement alone is not enough: it shows that a
/// member has received a change, not that the member's own changes have arrived.
#[test]
fn move_waits_until_target_sees_old_copy() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 20);
    let home = world.host_of("c7")[0].clone();
    let others: Vec<&str> = ["n1", "n2", "n3"].into_iter().filter(|name| node(name) != home).collect();
    world.stop(others[0], &["c7"]);

    // From here on the owner's messages do not reach the move's target. The target's messages still reach all nodes.
    world.cut.insert((home.clone(), node(others[0])));
    let start = StartOptions { wait: false, ..StartOptions::default() };
    world.request(others[1], Request::Start { hub: hub_id(), children: vec![spec("c7")], options: start });

    let act = Steer::Migrate { id: id("c7"), to: node(others[0]), timeout: Duration::from_secs(10) };
    world.request(others[1], Request::Steer { hub: hub_id(), act });
    assert!(!world.host_of("c7").contains(&node(others[0])), "the target has not seen the copy on {home} yet");

    world.cut.clear();
    world.run_for(20_000);
    assert_eq!(world.host_of("c7"), [node(others[0])]);
    world.assert_converged(20);
}

struct TwoAtLeast;

impl Tolerate for TwoAtLeast {
    fn name(&self) -> &str {
        "two at least"
    }

    fn holds(&self, members: &[Member], _: &[Member]) -> bool {
        members.len() >= 2
    }
}

/// Two members are lost in one step. The hub must not start children because of the first loss, only to stop them
/// because the second loss costs it the quorum.
#[test]
fn double_loss_locks_without_starting_children() {
    let mut world = World::with(
        &["n1", "n2", "n3"],
        HubConfig {
            migration: Migration::Autonomous,
            partition: Partition::Custom(Arc::new(TwoAtLeast)),
            ..HubConfig::new(hub_id())
        },
    );
    world.start_ok("n1", 20);

    let lost = ["n1", "n2"].map(|name| HubInput::MemberDown(world.member(name).unwrap()));
    let mut effects = Effects::new();
    let hub = world.hubs.get_mut("n3").unwrap();
    hub.step_all(world.now, lost, &mut effects);
    assert!(hub.is_locked());

    let started: Vec<Effect> = effects
        .into_iter()
        .filter(|effect| matches!(effect, Effect::Start { .. }))
        .collect();
    assert_eq!(started, []);
}

/// Invariant GUIDED in `simtests/README.md`: a child's mapping to nodes must arrive no later than its start. Otherwise,
/// if the sender crashed between the two, the child would run nowhere.
#[test]
fn a_mapping_arrives_no_later_than_its_start() {
    // Each argument size puts the batch boundaries in different places.
    for args in [0, 10, 20, 30] {
        let mut world = World::with(&["n1", "n2"], guided());
        world.held_links.insert((node("n1"), node("n2")));

        let names: Vec<String> = (0..4_000).map(|at| format!("c{at}")).collect();
        let children = names
            .iter()
            .map(|name| ChildSpec { args: vec![7; args].into(), ..spec(name) })
            .collect();
        let mapping = names.iter().map(|name| (id(name), vec![node("n2")])).collect();
        let options = StartOptions { wait: false, child_mapping: Some(mapping), ..StartOptions::default() };
        world.request("n1", Request::Start { hub: hub_id(), children, options });

        let sent = world.held_messages.iter().filter_map(|(_, _, body)| match body {
            HubMessage::Batch { batch, .. } => Some(batch),
            _ => None,
        });
        let mut mapped = BTreeSet::new();
        let mut started = BTreeSet::new();
        for batch in sent {
            mapped.extend(batch.assigns.iter().map(|assign| assign.id.clone()));
            started.extend(batch.starts.iter().map(|start| start.spec.id.clone()));
            assert!(started.is_subset(&mapped), "{:?}", started.difference(&mapped).next());
        }
        assert_eq!(started.len(), 4_000);
    }
}

//! Custom distributions, redundancies and partition rules: the hub follows their valid results and survives invalid
//! ones. If a strategy panics, the hub falls back to no owner, one copy or no quorum, respectively.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use process_hub_core::config::{Distribution, HubConfig, Model, Partition, Redundancy, Signal};
use process_hub_core::hashing::stable_hash;
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{Member, NodeId};
use process_hub_core::request::{CallError, StartError, StartOptions, StartOutcome, Status};
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::strategy::{Candidate, Distribute, Replicate, Tolerate};
use process_hub_simtests::scenario::Cluster;

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

/// Computes the owners of a child for a test distribution.
type Answer = fn(&ChildSpec, &[Candidate], usize) -> Vec<NodeId>;

/// A distribution that counts how often it is asked.
struct CountingDistribution {
    name: &'static str,
    answer: Answer,
    asked: Arc<AtomicUsize>,
}

impl Distribute for CountingDistribution {
    fn name(&self) -> &str {
        self.name
    }

    fn owners(&self, child: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        (self.answer)(child, members, copies)
    }
}

/// Returns a five-node cluster that places children by `answer`, and a counter of the calls to `answer`.
fn placed_by(name: &'static str, answer: Answer, redundancy: Redundancy) -> (Cluster, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let own = CountingDistribution { name, answer, asked: asked.clone() };
    let settings = move |hub: &mut HubConfig| {
        hub.distribution = Distribution::Custom(Arc::new(own));
        hub.redundancy = redundancy;
    };
    (Cluster::with(5, settings), asked)
}

/// The members, rotated by the hash of the child's id.
fn rotated(child: &ChildSpec, members: &[Candidate]) -> Vec<NodeId> {
    let nodes: Vec<NodeId> = members.iter().map(|member| member.node.clone()).collect();
    let at = stable_hash(child.id.as_str().as_bytes()) as usize % nodes.len().max(1);
    [&nodes[at..], &nodes[..at]].concat()
}

/// The first `copies` members of the list that `rotated` returns.
fn in_turn(child: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId> {
    rotated(child, members).into_iter().take(copies).collect()
}

/// Returns an invalid list of owners: two unknown nodes, then each member twice.
fn invalid_owners(child: &ChildSpec, members: &[Candidate], _: usize) -> Vec<NodeId> {
    let strangers = ["nobody", "n99"].into_iter().filter_map(|name| NodeId::new(name).ok());
    let twice = rotated(child, members).into_iter().flat_map(|node| [node.clone(), node]);
    strangers.chain(twice).collect()
}

/// Like `in_turn`, but children whose names begin with `x` get no owner.
fn no_owner_for_x(child: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId> {
    if child.id.as_str().starts_with('x') {
        Vec::new()
    } else {
        in_turn(child, members, copies)
    }
}

/// Runs starts, a crash, a stop on one side of a partition, and a heal. The cluster must converge after each phase.
fn converges_under_faults(c: &mut Cluster) {
    let children = names("c", 40);
    let before = c.declared("n3");
    assert_eq!(c.start("n3", &children).status, Status::Ok);

    c.settle();
    c.assert_converged();
    c.crash("n2");
    c.settle();
    c.assert_converged();
    c.boot("n2");
    c.settle();
    c.assert_converged();
    c.partition(&[&["n1", "n4"], &["n2", "n3", "n5"]]);

    c.run_for_secs(12);
    c.stop("n1", &children[..10]);
    c.start("n5", &names("late", 10));
    c.heal();
    c.settle();
    c.assert_converged();
    assert_eq!(c.declared("n2"), before + 40);
}

#[test]
#[ignore = "long"]
fn custom_distribution_places_children() {
    for copies in [Redundancy::Singularity, Redundancy::replication(2)] {
        let (mut c, asked) = placed_by("in-turn", in_turn, copies);
        converges_under_faults(&mut c);
        assert!(asked.load(Ordering::Relaxed) > 0, "the strategy was never asked");
        let shares: BTreeSet<_> = c.placed().into_values().flatten().map(|pid| pid.node).collect();
        assert_eq!(shares.len(), 5, "all of them have some");
    }
}

/// The hub skips unknown nodes and duplicates, and uses the first members that remain.
#[test]
#[ignore = "long"]
fn unknown_and_duplicate_owners_are_ignored() {
    for copies in [Redundancy::Singularity, Redundancy::replication(3)] {
        let (mut c, _) = placed_by("nonsense", invalid_owners, copies.clone());
        converges_under_faults(&mut c);
        for (child, pids) in c.placed() {
            let nodes: BTreeSet<_> = pids.iter().map(|pid| &pid.node).collect();
            assert_eq!((pids.len(), nodes.len()), (copies.copies(5), copies.copies(5)), "{child}");
        }
    }
}

/// A child without an owner is declared but runs nowhere. Its start returns an error in time, and a stop removes it.
#[test]
fn ownerless_child_waits_without_blocking_others() {
    let (mut c, _) = placed_by("nobody-has-x", no_owner_for_x, Redundancy::Singularity);
    let children: Vec<_> = ["x1", "a1", "x2", "a2"].into_iter().map(|child| c.spec(child)).collect();
    let options = StartOptions { timeout: Duration::from_secs(2), ..StartOptions::default() };
    let Ok(StartOutcome::Done(started)) = c.start_specs("n1", children, options) else { panic!("it is awaited") };
    assert_eq!((started.status, started.started.len(), started.errors.len()), (Status::Error, 2, 2), "{started:?}");
    assert!(started.errors.iter().all(|failure| failure.id.as_str().starts_with('x')));

    c.declare("n2", &["x3", "x4"]);
    c.settle();
    c.assert_converged();
    converges_under_faults(&mut c);

    let waiting: Vec<_> = names("x", 5)
        .into_iter()
        .filter(|child| c.lookup("n4", child).is_some())
        .collect();
    assert!(waiting.contains(&"x3".to_owned()) && waiting.contains(&"x4".to_owned()), "{waiting:?}");

    for child in &waiting {
        assert_eq!((c.owners("n4", child), c.placed().get(child)), (vec![], None));
        assert!(c.call("n5", child).is_err());
    }

    c.stop("n4", &waiting);
    c.settle();
    assert!(waiting.iter().all(|child| c.lookup("n1", child).is_none()));
    c.assert_converged();
}

/// A custom redundancy whose number of copies is any function of the cluster size, valid or not.
struct Copies {
    name: &'static str,
    copies: fn(usize) -> usize,
    model: Model,
}

impl Replicate for Copies {
    fn name(&self) -> &str {
        self.name
    }

    fn copies(&self, members: usize) -> usize {
        (self.copies)(members)
    }

    fn model(&self) -> Model {
        self.model
    }

    fn signal(&self) -> Signal {
        Signal::All
    }
}

fn with_redundancy(name: &'static str, copies: fn(usize) -> usize, model: Model) -> Cluster {
    let own = Copies { name, copies, model };
    Cluster::with(5, |hub: &mut HubConfig| hub.redundancy = Redundancy::Custom(Arc::new(own)))
}

fn active(c: &Cluster, child: &str) -> usize {
    c.roles(child).into_values().filter(|role| *role == Role::Active).count()
}

/// A majority of the members has a copy, so the number of copies follows the cluster size. One copy is active.
#[test]
fn custom_redundancy_sets_the_copy_count() {
    let mut c = with_redundancy("majority", |members| members / 2 + 1, Model::ActivePassive);
    converges_under_faults(&mut c);
    for (child, pids) in c.placed() {
        assert_eq!((pids.len(), active(&c, &child)), (3, 1), "{child}");
    }

    for node in ["n1", "n2"] {
        c.leave(node);
    }
    c.settle();

    for (child, pids) in c.placed() {
        assert_eq!((pids.len(), active(&c, &child)), (2, 1), "{child}");
    }
    c.assert_converged();
}

/// Zero copies count as one. More copies than members count as one per member.
#[test]
#[ignore = "long"]
fn custom_copy_count_is_clamped() {
    for (name, copies, wanted) in [("none", (|_| 0) as fn(usize) -> usize, 1), ("all", |_| usize::MAX, 5)] {
        let mut c = with_redundancy(name, copies, Model::ActiveActive);
        converges_under_faults(&mut c);
        assert!(c.placed().values().all(|pids| pids.len() == wanted), "{name}");
    }
}

/// A partition rule that always reports a quorum (`true`) or never does (`false`).
struct Always(bool);

impl Tolerate for Always {
    fn name(&self) -> &str {
        if self.0 { "always" } else { "never" }
    }

    fn holds(&self, _: &[Member], _: &[Member]) -> bool {
        self.0
    }
}

fn with_rule(holds: bool) -> Cluster {
    Cluster::with(5, move |hub: &mut HubConfig| hub.partition = Partition::Custom(Arc::new(Always(holds))))
}

/// If the partition rule never reports a quorum, nothing runs, callers get `Locked`, and each node emits `QuorumLost`
/// once.
#[test]
fn never_holding_rule_locks_all_nodes() {
    let mut c = with_rule(false);
    let spec = c.spec("a");
    assert!(matches!(c.start_specs("n1", vec![spec], StartOptions::default()), Err(StartError::Locked(_))));

    c.crash("n2");
    c.run_for_secs(10);
    c.boot("n2");
    c.settle();

    for node in c.up() {
        assert!(c.is_locked(&node) && matches!(c.call(&node, "a"), Err(CallError::Locked(_))), "{node}");
        let lost = c
            .hooks(&node)
            .filter(|event| matches!(event, HookEvent::QuorumLost { .. }))
            .count();
        let regained = c
            .hooks(&node)
            .filter(|event| matches!(event, HookEvent::QuorumRegained { .. }))
            .count();
        // n2 has restarted, so it emits the event once in each incarnation.
        assert_eq!((lost, regained), (if node == "n2" { 2 } else { 1 }, 0), "{node}");
    }
    assert_eq!(c.started(), 0);
}

#[test]
fn always_holding_rule_never_locks() {
    let mut c = with_rule(true);
    converges_under_faults(&mut c);
    assert!(c.up().iter().all(|node| !c.is_locked(node)));
    let locked = |node: &String| c.hooks(node).any(|event| matches!(event, HookEvent::QuorumLost { .. }));
    assert!(!c.up().iter().any(locked));
}

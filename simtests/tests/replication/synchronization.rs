//! Custom synchronization strategies, which choose the recipients of each change.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use process_hub_core::config::{HubConfig, Synchronization};
use process_hub_core::id::NodeId;
use process_hub_core::request::Status;
use process_hub_core::strategy::{Candidate, Synchronize};
use process_hub_simtests::scenario::Cluster;

/// Computes the recipients of a change for a test strategy.
type Answer = fn(&Candidate, &[Candidate]) -> Vec<NodeId>;

/// A strategy that counts how often it is asked.
struct CountingStrategy {
    name: &'static str,
    answer: Answer,
    asked: Arc<AtomicUsize>,
}

impl Synchronize for CountingStrategy {
    fn name(&self) -> &str {
        self.name
    }

    fn sync_interval(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn recipients(&self, sender: &Candidate, _change: u64, open: &[Candidate]) -> Vec<NodeId> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        (self.answer)(sender, open)
    }
}

/// Returns a six-node cluster that sends changes to the nodes from `answer`, and a counter of the calls to `answer`.
fn cluster(name: &'static str, answer: Answer) -> (Cluster, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let own = CountingStrategy { name, answer, asked: asked.clone() };
    let settings = move |hub: &mut HubConfig| hub.synchronization = Synchronization::Custom(Arc::new(own));
    (Cluster::with(6, settings), asked)
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

/// Each member forwards a change to the next member by name.
fn next_in_line(sender: &Candidate, open: &[Candidate]) -> Vec<NodeId> {
    let after = open.iter().find(|other| other.node > sender.node).or(open.first());
    after.map(|other| other.node.clone()).into_iter().collect()
}

/// Forwards changes to no member.
fn no_recipients(_: &Candidate, _: &[Candidate]) -> Vec<NodeId> {
    Vec::new()
}

/// An invalid answer: two unknown nodes, the sender itself, and each candidate twice.
fn invalid_recipients(sender: &Candidate, open: &[Candidate]) -> Vec<NodeId> {
    let strangers = ["nobody", "n99"].into_iter().filter_map(|name| NodeId::new(name).ok());
    let twice = open.iter().chain(open).map(|other| other.node.clone());
    strangers.chain([sender.node.clone()]).chain(twice).collect()
}

/// Runs starts, a crash, a stop on one side of a partition, and a heal. The cluster must converge after each phase.
fn converges_under_faults(mut c: Cluster, asked: &AtomicUsize) {
    let children = names("c", 60);
    assert_eq!(c.start("n3", &children).status, Status::Ok);

    c.settle();
    c.assert_converged();
    c.crash("n2");
    c.run_for_secs(8);
    c.boot("n2");
    c.settle();
    c.assert_converged();
    c.partition(&[&["n1", "n4"], &["n2", "n3", "n5", "n6"]]);
    c.run_for_secs(10);

    c.stop("n1", &children[..20]);
    c.start("n5", &names("late", 10));
    c.heal();
    c.settle();
    c.assert_converged();
    assert_eq!(c.declared("n6"), 50);
    assert!(asked.load(Ordering::Relaxed) > 0, "the strategy was never asked");
}

#[test]
fn custom_synchronization_spreads_changes() {
    let (c, asked) = cluster("next-in-line", next_in_line);
    converges_under_faults(c, &asked);
}

/// A member that the strategy skips still gets the change, either from the node that made it or by anti-entropy.
#[test]
fn unforwarded_changes_are_repaired() {
    let (c, asked) = cluster("nobody", no_recipients);
    converges_under_faults(c, &asked);
}

#[test]
fn unknown_and_duplicate_recipients_are_harmless() {
    let (c, asked) = cluster("nonsense", invalid_recipients);
    converges_under_faults(c, &asked);
}

//! The starts and stops of one child: `STARTED`, `UNDONE`, `LISTED`, `SURVIVES` and `STOPPED`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::id::{NodeId, Pid};

use crate::checks::check::{Check, Verdict};
use crate::checks::event::Outcome;

#[derive(Debug, Default)]
pub(crate) struct Starts {
    starts: BTreeMap<u64, Start>,
    /// The running processes, each with its knowledge of the child.
    nodes: BTreeMap<NodeId, Node>,
}

#[derive(Debug, Default)]
struct Start {
    outcome: Option<Outcome>,
    /// How many stops may have removed this start.
    stops: u32,
    /// Whether a successful stop has certainly removed this start.
    is_stopped: bool,
    has_begun: bool,
    has_served: bool,
}

#[derive(Debug, Default)]
struct Node {
    listed: Option<u64>,
    /// The starts that the node has removed.
    removed: BTreeSet<u64>,
    /// The starts that the node has promised to remove.
    rolled_back: BTreeSet<u64>,
    /// The stops that may still take effect, by request. A child that finishes counts as a stop without a request.
    stops: BTreeMap<Option<u64>, Stop>,
}

#[derive(Debug, Default)]
struct Stop {
    /// The starts that were requested before the stop's answer.
    covered_starts: Vec<u64>,
    /// The start that the stop has removed if it succeeds: the one that its node listed at the request, or else the
    /// child's only start. `None` once another start could be meant.
    target: Option<u64>,
}

impl Starts {
    /// Whether the start has succeeded, and no stop can have removed it.
    pub(crate) fn is_certainly_declared(&self, start: u64) -> bool {
        self.starts
            .get(&start)
            .is_some_and(|start| start.outcome == Some(Outcome::Succeeded) && start.stops == 0)
    }

    pub(crate) fn listed_on(&self, node: &NodeId) -> Option<u64> {
        self.nodes.get(node)?.listed
    }

    /// The record of a start. A start without a request, as from a get-or-start, begins when it is first seen.
    fn start(&mut self, start: u64) -> &mut Start {
        self.starts.entry(start).or_insert_with(|| {
            let mut new = Start::default();
            for node in self.nodes.values_mut() {
                for stop in node.stops.values_mut() {
                    stop.covered_starts.push(start);
                    if node.listed.is_none() {
                        stop.target = None;
                    }
                    new.stops += 1;
                }
            }

            new
        })
    }

    pub(crate) fn requested(&mut self, start: u64) {
        self.start(start);
    }

    pub(crate) fn answered(&mut self, node: &NodeId, number: u64, outcome: Outcome, verdict: &mut Verdict) {
        let start = self.start(number);
        start.outcome = Some(outcome);
        match outcome {
            Outcome::Succeeded => verdict.check(Check::Started, start.has_served, || {
                format!("start {number} has succeeded on {node}, and no instance has come up")
            }),
            Outcome::Refused => verdict.check(Check::Started, !start.has_begun, || {
                format!("{node} has refused start {number}, and an instance has begun")
            }),
            Outcome::RolledBack => drop(self.nodes.entry(node.clone()).or_default().rolled_back.insert(number)),
            Outcome::Initiated | Outcome::Unknown => {}
        }
    }

    pub(crate) fn stop_requested(&mut self, node: &NodeId, request: Option<u64>) {
        for start in self.starts.values_mut() {
            start.stops += 1;
        }

        let node = self.nodes.entry(node.clone()).or_default();
        let covers = Vec::from_iter(self.starts.keys().copied());
        let stop = Stop {
            target: node.listed.or(covers.first().copied().filter(|_| covers.len() == 1)),
            covered_starts: covers,
        };
        node.stops.insert(request, stop);
    }

    /// Returns the start that the stop has certainly removed, if the stop has succeeded.
    pub(crate) fn stop_answered(&mut self, node: &NodeId, request: u64, outcome: Outcome) -> Option<u64> {
        let node = self.nodes.get_mut(node).filter(|_| outcome != Outcome::Unknown)?;
        let stop = node.stops.remove(&Some(request))?;
        if outcome == Outcome::Refused {
            for start in stop.covered_starts {
                self.starts.entry(start).and_modify(|start| start.stops -= 1);
            }
        }

        let start = stop.target.filter(|_| outcome == Outcome::Succeeded)?;
        node.removed.insert(start);
        self.start(start).is_stopped = true;
        Some(start)
    }

    pub(crate) fn listed(&mut self, name: &NodeId, start: Option<u64>, verdict: &mut Verdict) {
        let before = self.listed_on(name);
        if let Some(before) = before.filter(|before| self.is_certainly_declared(*before)) {
            verdict.check(Check::Listed, start.is_some(), || format!("{name} has lost start {before} without a stop"));
        }
        if before == start {
            return;
        }

        if let Some(start) = start {
            self.requested(start);
        }

        let node = self.nodes.entry(name.clone()).or_default();
        node.listed = start;

        let Some(start) = start else { return node.removed.extend(before) };
        for stop in node.stops.values_mut() {
            stop.target = stop.target.filter(|target| *target == start);
        }

        if !node.removed.is_empty() {
            let is_new = !node.removed.contains(&start);
            verdict.check(Check::Undone, is_new, || format!("{name} has removed start {start}, and lists it again"));
        }
    }

    pub(crate) fn began(&mut self, instance: &Pid, number: u64, verdict: &mut Verdict) {
        let is_removed = self
            .nodes
            .get(&instance.node)
            .is_some_and(|node| node.removed.contains(&number));
        let start = self.start(number);
        start.has_begun = true;

        if start.outcome == Some(Outcome::Refused) {
            verdict.check(Check::Started, false, || format!("{instance} begins after start {number} was refused"));
        }
        if start.is_stopped {
            let text = || format!("{instance} begins after a stop of start {number} has succeeded");
            verdict.check(Check::Stopped, false, text);
        }

        if is_removed {
            let text = || format!("{instance} begins after its node has removed start {number}");
            verdict.check(Check::Undone, false, text);
        }
    }

    pub(crate) fn served(&mut self, start: u64) {
        self.start(start).has_served = true;
    }

    /// The node has no request left.
    pub(crate) fn requests_ended(&mut self, node: &NodeId) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.stops.clear();
        }
    }

    pub(crate) fn process_ended(&mut self, node: &NodeId) {
        self.nodes.remove(node);
    }

    /// Judges the start that `node` lists at rest. With `knows_all`, the node must know of every answered request.
    pub(crate) fn check_at_rest(&self, node: &NodeId, listed: Option<u64>, knows_all: bool, verdict: &mut Verdict) {
        if let Some((known, start)) = self.nodes.get(node).zip(listed) {
            let is_undone = known.removed.contains(&start) || known.rolled_back.contains(&start);
            verdict.check(Check::Undone, !is_undone, || format!("{node} has undone start {start}, and lists it"));
        }

        if !knows_all {
            return;
        }

        for (number, start) in &self.starts {
            if start.is_stopped {
                let text = || format!("a stop of start {number} has succeeded, and {node} lists that start");
                verdict.check(Check::Survives, listed != Some(*number), text);
            } else if self.is_certainly_declared(*number) {
                let text = || format!("start {number} has succeeded, and {node} does not list the child");
                verdict.check(Check::Survives, listed.is_some(), text);
            }
        }
    }
}

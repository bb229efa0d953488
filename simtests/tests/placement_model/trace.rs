//! The observable events of a run, and the search for a run of the model with the same events.

use std::collections::HashSet;

use stateright::Model;

use crate::cluster::Cluster;
use crate::properties::is_at_rest;
use crate::scenario::{Action, Ask, Scenario};
use crate::words::Phase;

/// An event of a node, or of its instance of the first child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Seen {
    // Actions of the node:
    Starts,
    StandsBy,
    /// A standby begins to serve.
    Serves,
    /// The node asks the instance to stop.
    Stops,
    Promoted,
    Demoted,
    // Inputs of the node:
    Asked(usize),
    Ended,
    Failed,
    CannotBegin,
    Crashed,
    Suspects(usize),
}

impl Seen {
    /// The event that an action causes directly, with its node. A request to move a child causes none, since the core
    /// records the child's new assignment (its pin) only later.
    pub(crate) fn cause(scenario: &Scenario, action: Action) -> Option<(usize, Self)> {
        match action {
            Action::Ask(which, _) if matches!(scenario.script[which], Ask::Move { .. }) => None,
            Action::Ask(which, at) => Some((at, Self::Asked(which))),
            Action::Ended(at, _) => Some((at, Self::Ended)),
            Action::Fail(at, _) => Some((at, Self::Failed)),
            Action::CannotBegin(at, _) => Some((at, Self::CannotBegin)),
            Action::Crash(at) => Some((at, Self::Crashed)),
            Action::Suspect(at, of) => Some((at, Self::Suspects(of))),
            _ => None,
        }
    }

    /// The event of an instance that goes from one phase to another.
    pub(crate) fn phase(before: Option<Phase>, after: Phase) -> Option<Self> {
        match (before, after) {
            _ if before == Some(after) => None,
            (Some(Phase::Standby | Phase::Inheriting), Phase::Serving) => Some(Self::Serves),
            (_, Phase::Serving) => Some(Self::Starts),
            (_, Phase::Standby | Phase::Inheriting) => Some(Self::StandsBy),
            (_, Phase::Ending { .. }) => Some(Self::Stops),
            (_, Phase::Waiting | Phase::Kept) => None,
        }
    }

    pub(crate) fn role(active: bool) -> Self {
        if active { Self::Promoted } else { Self::Demoted }
    }
}

/// The observable part of a run that has come to rest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Trace {
    /// The events in order, each with its node.
    pub(crate) events: Vec<(usize, Seen)>,
    /// The nodes on which the child should run at the end of the run.
    pub(crate) owners: Vec<usize>,
}

/// The events of one step of the model.
fn events(scenario: &Scenario, before: &Cluster, action: Action, after: &Cluster) -> Vec<(usize, Seen)> {
    let mut events = Vec::from_iter(Seen::cause(scenario, action));
    for (before, after) in before.nodes.iter().zip(&after.nodes) {
        let Some(claim) = after.own().claims[0] else { continue };
        let last = before.claim_of(0, before.at, claim.sequence);
        let phase = Seen::phase(last.map(|last| last.phase), claim.phase);
        let role = (claim.active != last.is_some_and(|last| last.active)).then(|| Seen::role(claim.active));
        events.extend(phase.into_iter().chain(role).map(|seen| (after.at, seen)));
    }

    events
}

impl Trace {
    /// Searches the model for a run that has exactly this trace's events and then comes to rest with this trace's
    /// `owners`. If there is none, the error is the number of events that the model could reproduce.
    pub(crate) fn check(&self, scenario: &Scenario) -> Result<(), usize> {
        let mut open: Vec<(Cluster, usize)> = scenario.init_states().into_iter().map(|first| (first, 0)).collect();
        let mut visited = HashSet::new();
        let mut furthest = 0;
        while let Some((cluster, done)) = open.pop() {
            furthest = furthest.max(done);
            if done == self.events.len() && self.may_end_in(scenario, &cluster) {
                return Ok(());
            }

            let siblings = open.len();
            for (action, next) in scenario.next_steps(&cluster) {
                let events = events(scenario, &cluster, action, &next);
                if self.events[done..].starts_with(&events) && visited.insert((next.clone(), done + events.len())) {
                    open.push((next, done + events.len()));
                }
            }

            // Sort the new states so that those that match the most events of the trace are tried first.
            open[siblings..].sort_by_key(|(_, done)| *done);
        }

        Err(furthest)
    }

    fn may_end_in(&self, scenario: &Scenario, cluster: &Cluster) -> bool {
        let mut wanted = cluster.up().map(|node| node.wanted(&scenario.hub, 0));
        is_at_rest(scenario, cluster) && wanted.all(|wanted| wanted.map_or(vec![], |it| it.owners) == self.owners)
    }
}

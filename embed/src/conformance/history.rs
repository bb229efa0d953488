//! Turns the facts that a node's tap has seen into the events of the history.
//!
//! A loop's specs have no numbers, so two starts of a child look alike. A child's instances therefore count as one start
//! until the child may have been removed. Each later instance counts as a start of its own, which promises nothing about
//! its predecessor.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::format;
use std::vec::Vec;

use bytes::Bytes;
use process_hub_core::config::{Distribution, HubConfig, Migration, Partition, Redundancy, Synchronization};
use process_hub_core::driver::{Belongings, StopReason};
use process_hub_core::id::{ChildId, NodeId, Pid, Token};
use process_hub_core::request::{CallError, GetOrStartError};
use process_hub_core::spec::Role;
use process_hub_history::checks::contract::{Faults, Premises};
use process_hub_history::checks::{Check, Event, Outcome};
use smol_str::SmolStr;

use super::story::Action;
use super::{Probes, Rule};

/// The checks that judge a user's loop. The others need numbered starts, or would forbid a call to fail.
pub(super) const CHECKS: &[Check] = {
    use Check::*;
    &[Calls, Local, State, Single, Cold, Tokens, Fresh, Moved, Counted, Mailbox, Ordered, Whole]
};

/// The shortest `pause_bound` that covers the test's stalls, and the longest turn that fits beside such a stall.
const MIN_PAUSE_BOUND: Duration = Duration::from_secs(1);
pub(super) const MAX_TURN_TIME: Duration = Duration::from_millis(200);
const FIRST_START: u64 = 1;

pub(super) type Facts = Vec<(ChildId, Fact)>;

/// Something that has happened to a child on one node. A lone number is that of a message, or the hash of a state.
pub(super) enum Fact {
    Delivered(u64),
    Overflowed(Pid, u64),
    Dropped(u64),
    Packed(u64, Belongings),
    Unpacked(u64, Belongings),

    // Only a user's loop needs the following facts: elsewhere the test makes the requests, and has its own children.
    /// The node does not list the child, and is asked to start it.
    StartRequested,
    MayBeRemoved,
    Sent {
        operation: u64,
        is_listed: bool,
        is_awaited: bool,
    },
    Accepted(u64),
    Replied(u64),
    Failed(u64, CallError),
    /// The get-or-start before a call has failed.
    NotStarted(GetOrStartError),
    Began(Pid),
    StartFailed(Pid, SmolStr),
    Serves(Pid, Role, Token),
    Handled(Pid, u64, Bytes),
    Frozen(Pid),
    /// An empty state has no hash.
    Saved(Pid, Option<u64>),
    /// The test has lost the state that an instance has saved.
    SnapshotLost,
    Loaded(Pid, u64),
    /// This method of the user's children has returned this error.
    ChildFailed(&'static str, SmolStr),
    Ended(Pid, Option<StopReason>),
    /// The instance still runs when its node has left.
    Abandoned(Pid),
}

/// The knowledge about a loop's children that spans nodes.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) last_operation: u64,
    children: BTreeMap<ChildId, Child>,
}

#[derive(Debug, Default)]
struct Child {
    /// The last number of a start, once the child may have been removed.
    later_start: Option<u64>,
    /// The messages that went into the state of each running instance, and into each saved state.
    states: BTreeMap<Pid, Vec<u64>>,
    snapshots: BTreeMap<u64, Vec<u64>>,
    frozen: BTreeSet<Pid>,
}

/// Takes back the premises that a loop's own settings do not keep.
pub(super) fn narrow(premises: &mut Premises, config: &HubConfig, nodes: usize) {
    let is_alone = config.redundancy == Redundancy::Singularity;
    let is_cold = matches!(config.migration, Migration::ColdSwap { .. });
    let hands_over = is_alone && config.migration.hands_over();
    let usual = if is_cold { Migration::cold_swap() } else { Migration::hot_swap() };

    premises.has_quorum &= matches!(
        config.partition,
        Partition::MajorityQuorum { initial_cluster_size, .. } if initial_cluster_size as usize >= nodes
    );
    premises.has_long_pauses |= config.pause_bound < MIN_PAUSE_BOUND;
    premises.may_delay_children |= matches!(config.distribution, Distribution::Guided | Distribution::Custom(_))
        || matches!(config.synchronization, Synchronization::Custom(_))
        || matches!(config.partition, Partition::Custom(_));
    premises.has_replicas |= !is_alone;
    premises.has_active_replicas |= !is_alone;
    premises.moves_overlap |= !is_cold && !hands_over;
    premises.moves_are_cold &= is_cold;
    premises.some_hand_over &= hands_over;
    premises.all_hand_over &= hands_over;
    premises.moves_may_time_out |= config.migration.clone().with_handover() != usual;
}

impl Probes {
    pub(super) fn add_fact(&mut self, node: &NodeId, id: &ChildId, fact: Fact) {
        match fact {
            Fact::Delivered(operation) => {
                self.deliveries += 1;
                self.record(id, Event::Delivered { operation });
            }
            Fact::Overflowed(instance, operation) => {
                self.record(id, Event::Overflowed { instance: &instance, operation })
            }
            Fact::Dropped(count) => self.record(id, Event::Dropped { count }),
            Fact::Packed(snapshot, belongings) => self.record(id, Event::Packed { snapshot, belongings: &belongings }),
            Fact::Unpacked(snapshot, belongings) => {
                self.moved_states += 1;
                self.record(id, Event::Unpacked { snapshot, belongings: &belongings });
            }
            // After a fault, another node may have declared the child without this node's knowledge.
            Fact::StartRequested if self.premises.faults == Faults::Planned => {}
            Fact::StartRequested | Fact::MayBeRemoved => self.end_first_start(node, id),
            Fact::Sent { operation, is_listed, is_awaited } => {
                self.record(id, Event::Listed { node, start: is_listed.then_some(FIRST_START) });
                self.record(id, Event::Send { node, operation });
                if is_awaited {
                    self.record(id, Event::Awaited { node, operation });
                }
            }
            Fact::Accepted(operation) => self.record(id, Event::Accepted { operation }),
            Fact::Replied(operation) => self.record(id, Event::Replied { operation, to: operation }),
            Fact::Failed(operation, error) => {
                self.narrate_failed_call(id, node, &error);
                self.record(id, Event::Failed { operation, may_have_been_handled: error.may_have_been_handled() });
            }
            Fact::NotStarted(error) => self.narrate_failed_call(id, node, error),
            Fact::Began(pid) => self.began(id, &pid),
            // A start may fail on purpose, for example for the bad arguments of an outside caller.
            Fact::StartFailed(pid, error) => {
                self.narrate(id, node, Action::FailsToStart(&error));
                self.end_first_start(node, id);
                self.record(id, Event::Ended { instance: &pid, by_itself: true });
            }
            Fact::Serves(pid, role, token) => {
                let was_frozen = self.child(id).frozen.remove(&pid);
                self.narrate(id, node, if was_frozen { Action::Resumes } else { Action::Serves });
                self.record(id, Event::Serves { instance: &pid, role, token: &token });
                self.record(id, Event::Started { node, start: FIRST_START, outcome: Outcome::Succeeded });
            }
            Fact::Handled(pid, operation, message) => {
                self.narrate(id, node, Action::Handles(&message));
                self.record(id, Event::Handled { instance: &pid, operation });
                self.child(id).states.entry(pid).or_default().push(operation);
            }
            Fact::Frozen(pid) => {
                self.record(id, Event::Frozen { instance: &pid });
                self.child(id).frozen.insert(pid);
            }
            Fact::SnapshotLost => self.narrate(id, node, Action::FailsByFault("hand its saved state over")),
            Fact::Saved(pid, snapshot) => self.saved(id, &pid, snapshot),
            Fact::Loaded(pid, snapshot) => self.loaded(id, pid, snapshot),
            Fact::ChildFailed(method, error) => {
                self.broken
                    .get_or_insert((Rule::Child, format!("{id} on {node} fails in `{method}`: {error}")));
            }
            Fact::Ended(pid, why) => self.ended(id, &pid, why),
            Fact::Abandoned(pid) => {
                self.narrate(id, node, Action::IsAbandoned);
                self.record(id, Event::Ended { instance: &pid, by_itself: false });
            }
        }
    }

    fn child(&mut self, id: &ChildId) -> &mut Child {
        self.history.children.entry(id.clone()).or_default()
    }

    fn end_first_start(&mut self, node: &NodeId, id: &ChildId) {
        self.child(id).later_start.get_or_insert(FIRST_START);
        self.record(id, Event::Start { start: FIRST_START });
        self.record(id, Event::Finished { node });
    }

    fn began(&mut self, id: &ChildId, pid: &Pid) {
        let child = self.child(id);
        child.later_start = child.later_start.map(|last| last + 1);
        let start = child.later_start.unwrap_or(FIRST_START);

        self.narrate(id, &pid.node, Action::Starts);
        self.record(id, Event::Began { instance: pid, start });
    }

    fn saved(&mut self, id: &ChildId, pid: &Pid, snapshot: Option<u64>) {
        // A child without a state has nothing to lose in a move.
        let Some(snapshot) = snapshot else { return self.end_first_start(&pid.node, id) };
        let child = self.child(id);
        let state = child.states.get(pid).cloned().unwrap_or_default();
        let messages = state.len();
        child.snapshots.insert(snapshot, state);
        self.narrate(id, &pid.node, Action::Saves(messages));
    }

    fn loaded(&mut self, id: &ChildId, pid: Pid, snapshot: u64) {
        let state = self.child(id).snapshots.get(&snapshot).cloned().unwrap_or_default();
        self.narrate(id, &pid.node, Action::Loads(state.len()));
        self.record(id, Event::Adopted { instance: &pid, state: &state });
        self.child(id).states.insert(pid, state);
    }

    fn ended(&mut self, id: &ChildId, pid: &Pid, why: Option<StopReason>) {
        let node = &pid.node;
        self.narrate(id, node, why.map_or(Action::IsEndedByLoop, Action::Stops));

        if matches!(why, None | Some(StopReason::Stopped | StopReason::RolledBack | StopReason::Leaving)) {
            self.end_first_start(node, id);
        }
        self.child(id).states.remove(pid);
        self.child(id).frozen.remove(pid);
        self.record(id, Event::Ended { instance: pid, by_itself: why.is_none() });
    }
}

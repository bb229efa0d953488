//! The events that oracles observe, and the verdicts that they return.

use std::fmt;

use process_hub_core::config::HubConfig;
use process_hub_core::driver::{Effect, Input};
use process_hub_core::id::{ChildId, Member, NodeId, RequestId};
use process_hub_core::internals::Known;
use process_hub_core::registry::Lookup;
use process_hub_core::status::Phase;
use process_hub_core::steering::Steering;

use super::payload::SimState;
use super::truth::Truth;
use crate::base::HostId;

/// An event in the simulation. Oracles get no other input, so tests can write a bad trace by hand.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seen<'a> {
    /// A node started.
    Booted { host: HostId, member: &'a Member },
    /// A host uses this wire encoding from its next start on. Hosts with different encodings cannot communicate.
    EncodingSet { host: HostId, encoding: i8 },
    /// A node died, with all its instances.
    Died { host: HostId },
    /// A host stalls (`on`) or resumes. A stalled host handles nothing.
    Stalled { host: HostId, on: bool },
    /// The network starts to hold back frames from one host to another (`on`), or lets them flow again.
    Cut { from: HostId, to: HostId, on: bool },
    /// A fault affected this host's links or speed. The period for which the host counts as settled (stable and
    /// connected) starts over.
    Disturbed { host: HostId },
    /// A node is handed an input.
    Input { host: HostId, input: &'a Input },
    /// A node is about to carry out a stop request. `starts` lists each start of the requested children that the node
    /// knows of, as child id and version.
    StopObserved { host: HostId, id: RequestId, starts: &'a [(ChildId, u64)] },
    /// A node begins to save its declared children.
    Saving { host: HostId },
    /// The save is complete: the disk holds the children that were declared when the save began.
    Saved { host: HostId },
    /// An operator has copied the host's disk.
    BackedUp { host: HostId },
    /// The host's disk is its backup again.
    BackupRestored { host: HostId },
    /// A write of the host's state file is complete. The file now has this quorum state and these holders of leases.
    StatePersisted { host: HostId, promises: Option<(Known, &'a [Member])> },
    /// A hub's effective settings, and by how many millionths its clock is fast. Precedes
    /// each `View`.
    Configured { host: HostId, config: &'a HubConfig, ppm: i64 },
    /// A node's lease now lasts until this true time.
    Leased { host: HostId, until: u64 },
    /// A quorum has confirmed a node's view under this lineage and ballot.
    Confirmed { host: HostId, ballot: (u32, u64) },
    /// A node emits an effect.
    Effect { host: HostId, effect: &'a Effect },
    /// An instance is frozen for a handover: it handles no messages until it is ordered to serve again.
    Frozen { host: HostId, sequence: u64 },
    /// An instance has taken over this state, or merged it into its own.
    StateAdopted { host: HostId, sequence: u64, state: SimState, operations: &'a [u64], merge: bool },
    /// An instance begins to serve: after its start, after standing by, or after being frozen.
    Serving { host: HostId, sequence: u64 },
    /// An instance has ended, although its node may not know that yet.
    Ended { host: HostId, sequence: u64 },
    /// An instance carried out an operation of a client.
    Applied { host: HostId, sequence: u64, operation: u64 },
    /// A hub's view or phase, or the node's boot number, has changed.
    View { host: HostId, member: &'a Member, view: &'a [Member], hash: u64, phase: Phase },
    /// The cluster size that a hub assumes has changed.
    Size { host: HostId, size: u32 },
    /// A hub's lookup result for a child, after a step that may have changed it.
    Row { host: HostId, id: &'a ChildId, lookup: Option<&'a Lookup>, owners: &'a [NodeId] },
    /// A node has finished a step, which is the handling of one input.
    Step { host: HostId, size: StepSize },
    /// A hub has recomputed its registry's running counters. `mismatch` describes any mismatch.
    Audited { host: HostId, mismatch: Option<&'a str> },
    /// A periodic event that lets oracles check their time limits.
    Probe,
    /// The faults are over. The hosts in `survivors` stay healthy and connected; the others are gone for good.
    Healed { survivors: &'a [HostId] },
    /// A snapshot of the state of a surviving host.
    Census { host: HostId, census: &'a Census },
    /// The time allowed for the cluster to converge has passed. A `Census` event for every surviving host precedes this
    /// event.
    Converged,
    /// Three times the time allowed for convergence has passed.
    Finished,
    /// At the end of the run, a new host joined and a child was started. If either did not finish within the time
    /// allowed for convergence, `problem` describes the problem.
    Joined { host: HostId, problem: Option<&'a str> },
    /// A request was made on a healthy cluster. `problem` gives the reason if it was not carried out at once.
    TrialRequest { host: HostId, description: &'a str, problem: Option<&'a str> },
}

/// The kinds of [`Seen`] as bits, so that an oracle can subscribe to only some events.
pub(crate) mod kind {
    pub(crate) const BOOTED: u32 = 1;
    pub(crate) const DIED: u32 = 1 << 1;
    pub(crate) const FAULT: u32 = 1 << 2;
    /// Inputs: messages, requests, child events, and all others.
    pub(crate) const MESSAGE: u32 = 1 << 3;
    pub(crate) const REQUEST: u32 = 1 << 4;
    pub(crate) const CHILD_EVENT: u32 = 1 << 5;
    pub(crate) const OTHER_INPUT: u32 = 1 << 6;
    /// Effects: messages, commands to children, replies, hooks, and all others.
    pub(crate) const SENT: u32 = 1 << 7;
    pub(crate) const CHILD_EFFECT: u32 = 1 << 8;
    pub(crate) const REPLY: u32 = 1 << 9;
    pub(crate) const HOOK: u32 = 1 << 10;
    const OTHER_EFFECT: u32 = 1 << 11;
    pub(crate) const SERVING: u32 = 1 << 12;
    pub(crate) const ENDED: u32 = 1 << 13;
    pub(crate) const APPLIED: u32 = 1 << 14;
    pub(crate) const VIEW: u32 = 1 << 15;
    pub(crate) const ROW: u32 = 1 << 16;
    pub(crate) const STEP: u32 = 1 << 17;
    pub(crate) const PROBE: u32 = 1 << 18;
    pub(crate) const CENSUS: u32 = 1 << 19;
    pub(crate) const PHASE: u32 = 1 << 20;
    pub(crate) const MOVE: u32 = 1 << 21;
    pub(crate) const AUDITED: u32 = 1 << 22;
    pub(crate) const LEASE: u32 = 1 << 23;
    pub(crate) const COUNT: usize = 24;

    /// The kind of an input.
    pub(super) fn of_input(input: &super::Input) -> u32 {
        match input {
            super::Input::Message { .. } => MESSAGE,
            super::Input::Request { .. } => REQUEST,
            super::Input::Child { .. } => CHILD_EVENT,
            _ => OTHER_INPUT,
        }
    }

    /// The kind of an effect.
    pub(super) fn of_effect(effect: &super::Effect) -> u32 {
        use super::Effect;

        match effect {
            Effect::Send { .. } => SENT,
            Effect::Reply { .. } => REPLY,
            Effect::Hook { .. } => HOOK,
            Effect::Dial { .. }
            | Effect::Hangup { .. }
            | Effect::RegistryChanged { .. }
            | Effect::ViewChanged { .. } => OTHER_EFFECT,
            _ => CHILD_EFFECT,
        }
    }
}

impl Seen<'_> {
    /// The kind of this event, one of the bits of [`kind`].
    #[must_use]
    pub(crate) fn kind(&self) -> u32 {
        match self {
            Seen::Booted { .. } | Seen::Saving { .. } | Seen::Saved { .. } => kind::BOOTED,
            Seen::BackedUp { .. } | Seen::BackupRestored { .. } => kind::BOOTED,
            Seen::StatePersisted { .. } | Seen::Leased { .. } | Seen::Confirmed { .. } => kind::LEASE,
            Seen::Configured { .. } => kind::LEASE,
            Seen::Died { .. } => kind::DIED,
            Seen::Stalled { .. } | Seen::Cut { .. } | Seen::Disturbed { .. } | Seen::EncodingSet { .. } => kind::FAULT,
            Seen::Input { input, .. } => kind::of_input(input),
            Seen::StopObserved { .. } => kind::REQUEST,
            Seen::Effect { effect, .. } => kind::of_effect(effect),
            Seen::Serving { .. } => kind::SERVING,
            Seen::Frozen { .. } | Seen::StateAdopted { .. } => kind::MOVE,
            Seen::Ended { .. } => kind::ENDED,
            Seen::Applied { .. } => kind::APPLIED,
            Seen::View { .. } | Seen::Size { .. } => kind::VIEW,
            Seen::Row { .. } => kind::ROW,
            Seen::Step { .. } => kind::STEP,
            Seen::Probe => kind::PROBE,
            Seen::Audited { .. } => kind::AUDITED,
            Seen::Census { .. } => kind::CENSUS,
            Seen::Healed { .. }
            | Seen::Converged
            | Seen::Finished
            | Seen::Joined { .. }
            | Seen::TrialRequest { .. } => kind::PHASE,
        }
    }
}

/// The work that a node did in one step (the handling of one input), and the backlog that remained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StepSize {
    /// The number of children named in the input, plus the buffered out-of-order changes, which the step may also
    /// apply.
    pub(crate) input_children: usize,
    /// The number of effects emitted.
    pub(crate) effects: usize,
    /// The number of children named in replies and outgoing messages.
    pub(crate) output_children: usize,
    /// Records and instances that the step looked at.
    pub(crate) visited: usize,
    /// The number of requests that are still unanswered after the step.
    pub(crate) open_requests: usize,
    /// The largest count of unacknowledged bytes for one member, and of queued messages for one child.
    pub(crate) backlog: (usize, usize),
    /// The largest count of unacknowledged bytes for one member before the step.
    pub(crate) unacknowledged_bytes: usize,
    /// Ticks in a row without any time passing.
    pub(crate) spins: u32,
}

/// A snapshot of a node's state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Census {
    /// Everything its registry lists, each child with its owners.
    pub(crate) rows: Vec<(ChildId, Lookup, Vec<NodeId>)>,
    /// The wanted number of copies of each child, given enough nodes.
    pub(crate) wanted_copies: usize,
    /// Children with too few owners, each with the actual and the expected number.
    pub(crate) under_replicated: Vec<(ChildId, usize, usize)>,
    /// The operators' settings: cordons, drains, weights, labels and the pause.
    pub(crate) steering: Steering,
    /// The digest of the declared children.
    pub(crate) digest: u64,
    /// Whether the hub reports that it has no work left.
    pub(crate) settled: bool,
    /// Whether the hub lacks its quorum.
    pub(crate) locked: bool,
    /// The number of unanswered requests.
    pub(crate) open_requests: usize,
    /// The number of child migrations in progress.
    pub(crate) moves: usize,
    /// The local instances that the hub lists.
    pub(crate) local_instances: Vec<(ChildId, u64)>,
    /// The size of the hub's `Debug` output in bytes, as a measure of its memory use; `None` if the hub has not yet had
    /// time to discard expired state.
    pub(crate) state_bytes: Option<usize>,
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Violation {
    /// The id of the invariant, as listed in `simtests/README.md`.
    pub oracle: &'static str,
    /// The time of the violation, in simulated microseconds.
    pub time: u64,
    /// The host concerned, if there is a single one.
    pub host: Option<HostId>,
    /// The child concerned, if there is a single one.
    pub child: Option<String>,
    /// A description of the violation.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}.{:06}s", self.oracle, self.time / 1_000_000, self.time % 1_000_000)?;
        if let Some(host) = self.host {
            write!(f, " on n{}", host + 1)?;
        }
        if let Some(child) = &self.child {
            write!(f, " child {child}")?;
        }

        write!(f, ": {}", self.text)
    }
}

/// Collects an oracle's checks and violations.
#[derive(Debug)]
pub(crate) struct Verdict<'a> {
    pub(crate) now: u64,
    pub(crate) oracle: &'static str,
    pub(crate) check_count: &'a mut u64,
    pub(crate) violations: &'a mut Vec<Violation>,
}

impl Verdict<'_> {
    /// Counts one check, which shows that the run exercised the oracle.
    pub(crate) fn count_check(&mut self) {
        *self.check_count += 1;
    }

    /// Records a violation.
    pub(crate) fn fails(&mut self, host: Option<HostId>, child: Option<&ChildId>, text: impl Into<String>) {
        let child = child.map(|id| id.as_str().to_owned());
        self.violations
            .push(Violation { oracle: self.oracle, time: self.now, host, child, text: text.into() });
    }

    /// Counts one check, and records a violation unless `holds`.
    pub(crate) fn check(&mut self, holds: bool, host: HostId, child: &ChildId, text: impl FnOnce() -> String) {
        self.count_check();
        if !holds {
            self.fails(Some(host), Some(child), text());
        }
    }
}

/// Checks one invariant.
pub(crate) trait Oracle: fmt::Debug {
    /// The id of the invariant, as listed in `simtests/README.md`.
    fn id(&self) -> &'static str;

    /// The events that this oracle subscribes to, as bits of [`kind`].
    fn wants(&self) -> u32;

    /// Handles an event. `truth` already reflects it.
    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>);
}

//! What oracles are told, and how they answer.

use std::fmt;

use process_hub_core::driver::{Effect, Input};
use process_hub_core::id::{ChildId, Member, NodeId, RequestId};
use process_hub_core::registry::Lookup;
use process_hub_core::steering::Steering;
use process_hub_core::{Grant, Phase};

use super::payload::SimState;
use super::truth::Truth;
use crate::base::HostId;

/// One thing that the simulator saw. Oracles know nothing else, so a bad trace can be written by hand.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seen<'a> {
    /// A node came to life.
    Booted { host: HostId, member: &'a Member },
    /// From its next life on, a host speaks this encoding: those of different ones never hear each other.
    Speaks { host: HostId, encoding: i8 },
    /// A node's life is over, with all its instances.
    Died { host: HostId },
    /// A host handles nothing from now on, or does so again.
    Stalled { host: HostId, on: bool },
    /// Frames from one host to another are held from now on, or flow again.
    Cut { from: HostId, to: HostId, on: bool },
    /// A fault touched this host's links or speed: what is called settled starts anew.
    Disturbed { host: HostId },
    /// A node is handed an input.
    Input { host: HostId, input: &'a Input },
    /// A node is about to carry out a stop, and knows of these starts of the children.
    Observed { host: HostId, id: RequestId, starts: &'a [(ChildId, u64)] },
    /// A node begins to save what it knows of the declared children.
    Saving { host: HostId },
    /// What it knew of them as it began is on its disk from now on.
    Saved { host: HostId },
    /// A node wants something done.
    Effect { host: HostId, effect: &'a Effect },
    /// An instance handles nothing from here on, until it serves again.
    Frozen { host: HostId, sequence: u64 },
    /// An instance has taken over this state, or merged it into its own.
    Took { host: HostId, sequence: u64, state: SimState, merge: bool },
    /// An instance serves: it is up, or stood by or was frozen until now.
    Serving { host: HostId, sequence: u64 },
    /// An instance is up no longer (its node may not know yet).
    Ended { host: HostId, sequence: u64 },
    /// An instance carried out an operation of a client.
    Applied { host: HostId, sequence: u64, operation: u64 },
    /// A hub's view or phase, or a node's own boot, is another than before.
    View { host: HostId, member: &'a Member, view: &'a [Member], hash: u64, phase: Phase },
    /// How large a hub takes its cluster to be is another than before.
    Size { host: HostId, size: u32 },
    /// What a hub answers about a child, after a step that may have changed it.
    Row { host: HostId, id: &'a ChildId, lookup: Option<&'a Lookup>, owners: &'a [NodeId] },
    /// A step is over.
    Step { host: HostId, size: StepSize },
    /// A hub has worked out anew what its registry counts as it goes, and what is wrong, if anything.
    Audited { host: HostId, wrong: Option<&'a str> },
    /// Some time has passed.
    Probe,
    /// The faults are over; these hosts are whole and connected from now on, the others are gone for good.
    Healed { core: &'a [HostId] },
    /// All that a node of the core holds.
    Census { host: HostId, census: &'a Census },
    /// The convergence bound has passed; a census of every host of the core came before.
    Converged,
    /// Three times the convergence bound has passed.
    Finished,
    /// After all that, a host that nobody had heard of joined, and a child was started: what of it is not done within the
    /// convergence bound.
    Joined { host: HostId, lacks: Option<&'a str> },
    /// Something was asked for where nothing was wrong: why it was not done at once, if it was not.
    Asked { host: HostId, what: &'a str, lacks: Option<&'a str> },
}

/// The sorts of [`Seen`], as bits, so that an oracle is told only what it wants.
pub(crate) mod kind {
    pub(crate) const BOOTED: u32 = 1;
    pub(crate) const DIED: u32 = 1 << 1;
    pub(crate) const FAULT: u32 = 1 << 2;
    /// Inputs: messages, requests, what children say, and all others.
    pub(crate) const MESSAGE: u32 = 1 << 3;
    pub(crate) const REQUEST: u32 = 1 << 4;
    pub(crate) const CHILD_EVENT: u32 = 1 << 5;
    pub(crate) const OTHER_INPUT: u32 = 1 << 6;
    pub(crate) const INPUT: u32 = MESSAGE | REQUEST | CHILD_EVENT | OTHER_INPUT;
    /// Effects: messages, what is done to children, replies, hooks, and all others.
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
    pub(crate) const COUNT: usize = 23;

    /// The sort of an input.
    pub(super) fn of_input(input: &super::Input) -> u32 {
        match input {
            super::Input::Message { .. } => MESSAGE,
            super::Input::Request { .. } => REQUEST,
            super::Input::Child { .. } => CHILD_EVENT,
            _ => OTHER_INPUT,
        }
    }

    /// The sort of an effect.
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
    /// Which sort it is, one of the bits of [`kind`].
    #[must_use]
    pub(crate) fn kind(&self) -> u32 {
        match self {
            Seen::Booted { .. } | Seen::Saving { .. } | Seen::Saved { .. } => kind::BOOTED,
            Seen::Died { .. } => kind::DIED,
            Seen::Stalled { .. } | Seen::Cut { .. } | Seen::Disturbed { .. } | Seen::Speaks { .. } => kind::FAULT,
            Seen::Input { input, .. } => kind::of_input(input),
            Seen::Observed { .. } => kind::REQUEST,
            Seen::Effect { effect, .. } => kind::of_effect(effect),
            Seen::Serving { .. } => kind::SERVING,
            Seen::Frozen { .. } | Seen::Took { .. } => kind::MOVE,
            Seen::Ended { .. } => kind::ENDED,
            Seen::Applied { .. } => kind::APPLIED,
            Seen::View { .. } | Seen::Size { .. } => kind::VIEW,
            Seen::Row { .. } => kind::ROW,
            Seen::Step { .. } => kind::STEP,
            Seen::Probe => kind::PROBE,
            Seen::Audited { .. } => kind::AUDITED,
            Seen::Census { .. } => kind::CENSUS,
            Seen::Healed { .. } | Seen::Converged | Seen::Finished | Seen::Joined { .. } | Seen::Asked { .. } => {
                kind::PHASE
            }
        }
    }
}

/// How much one step did, and what it left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StepSize {
    /// Children that the input tells of, and changes that waited for it.
    pub(crate) input: usize,
    /// Effects.
    pub(crate) effects: usize,
    /// Children that callers and members are told of.
    pub(crate) tells: usize,
    /// Records and instances that the step looked at.
    pub(crate) looked: usize,
    /// Requests open afterwards.
    pub(crate) open: usize,
    /// Bytes sent to one member and not acknowledged, and messages that wait for one child: the most of each.
    pub(crate) waiting: (usize, usize),
    /// Bytes sent to one member that were not acknowledged before the step: the most.
    pub(crate) unacknowledged: usize,
    /// Ticks in a row without any time passing.
    pub(crate) spins: u32,
}

/// All that a node holds at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Census {
    /// Everything its registry lists, each child with its owners.
    pub(crate) rows: Vec<(ChildId, Lookup, Vec<NodeId>)>,
    /// How many copies of each child it wants, if there are nodes for them.
    pub(crate) copies: usize,
    /// Children that belong to fewer nodes than they should and could: how many, and how many it should be.
    pub(crate) lacking: Vec<(ChildId, usize, usize)>,
    /// What this node would grant for each child of which it is the home.
    pub(crate) decides: Vec<(ChildId, Vec<Grant>)>,
    /// What operators have said about nodes.
    pub(crate) steering: Steering,
    /// The digest over what is declared.
    pub(crate) digest: u64,
    /// Whether it thinks that nothing is left to do.
    pub(crate) settled: bool,
    /// Whether it has no quorum.
    pub(crate) locked: bool,
    /// Requests that are open.
    pub(crate) open: usize,
    /// Moves of children that are under way.
    pub(crate) moves: usize,
    /// The instances it thinks it has.
    pub(crate) local: Vec<(ChildId, u64)>,
    /// How large its state is when written out, in bytes; not where it was not given the time to forget what is over.
    pub(crate) size: Option<usize>,
}

/// Something that must not be.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Violation {
    /// Which invariant, as `INVARIANTS.md` numbers it.
    pub oracle: &'static str,
    /// When, in simulated microseconds.
    pub time: u64,
    /// Where, if at one place.
    pub host: Option<HostId>,
    /// Of which child, if of one.
    pub child: Option<String>,
    /// What is wrong.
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

/// Where an oracle puts what it found.
#[derive(Debug)]
pub(crate) struct Verdict<'a> {
    pub(crate) now: u64,
    pub(crate) oracle: &'static str,
    pub(crate) checked: &'a mut u64,
    pub(crate) violations: &'a mut Vec<Violation>,
}

impl Verdict<'_> {
    /// There was something real to check.
    pub(crate) fn checked(&mut self) {
        *self.checked += 1;
    }

    /// It does not hold.
    pub(crate) fn fails(&mut self, host: Option<HostId>, child: Option<&ChildId>, text: impl Into<String>) {
        let child = child.map(|id| id.as_str().to_owned());
        self.violations.push(Violation { oracle: self.oracle, time: self.now, host, child, text: text.into() });
    }

    /// [`Verdict::checked`], and [`Verdict::fails`] unless `holds`.
    pub(crate) fn check(&mut self, holds: bool, host: HostId, child: &ChildId, text: impl FnOnce() -> String) {
        self.checked();
        if !holds {
            self.fails(Some(host), Some(child), text());
        }
    }
}

/// Watches for one thing that must hold.
pub(crate) trait Oracle: fmt::Debug {
    /// Which, as `INVARIANTS.md` numbers it.
    fn id(&self) -> &'static str;

    /// Which sorts of [`Seen`] it wants to be told, bits of [`kind`].
    fn wants(&self) -> u32;

    /// Is told what was seen; `truth` includes it already.
    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>);
}

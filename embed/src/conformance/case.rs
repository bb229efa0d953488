//! A run as data: a seed and a list of acts. Any part of the list is a valid run too, which shrinking relies on.

use core::fmt;
use std::format;
use std::vec::Vec;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{Failure, Rule};

pub(super) const CHILDREN: usize = 4;
pub(super) const CHILD_NAMES: [&str; CHILDREN] = ["ann", "bob", "cyd", "dot"];
const ACTS: usize = 10;
/// The most acts that a fuzzer chooses for a scenario, and the most bytes in one of its messages.
const MAX_SCENARIO_ACTS: usize = 32;
const MAX_MESSAGE_LEN: u8 = 127;
const SEND: &str = "send";
const ABORT: &str = "abort";
const LOST_PEER: &str = "lost-peer";

/// The kinds of act. Each breaks the premises that those before it break, or more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A message that a fuzzer has chosen.
    Send,
    Move,
    /// A move of a loop's child, whose snapshot is lost.
    Abort,
    Start,
    Stop,
    Drain,
    Restart,
    Stranger,
    Crash,
    Break,
    Cut,
    Pause,
    Disk,
    Refuse,
    Outage,
    /// Never drawn: this act needs a hub without a quorum, so the act is a whole case.
    LostPeer,
}

/// The kinds by name. A kind that is listed more often is drawn more often.
const KINDS: [(Kind, &str); 16] = [
    (Kind::Move, "move"),
    (Kind::Move, "move"),
    (Kind::Move, "move"),
    (Kind::Start, "start"),
    (Kind::Stop, "stop"),
    (Kind::Drain, "drain"),
    (Kind::Restart, "restart"),
    (Kind::Stranger, "stranger"),
    (Kind::Crash, "crash"),
    (Kind::Break, "break"),
    (Kind::Cut, "cut"),
    (Kind::Pause, "pause"),
    (Kind::Disk, "disk"),
    (Kind::Disk, "disk"),
    (Kind::Refuse, "refuse"),
    (Kind::Outage, "outage"),
];

fn named_kinds() -> impl Iterator<Item = (Kind, &'static str)> {
    KINDS.into_iter().chain([(Kind::Abort, ABORT)])
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Act {
    pub(super) kind: Kind,
    pub(super) node: usize,
    pub(super) child: usize,
    /// Chooses the act's duration and variety.
    pub(super) amount: u8,
    /// The bytes from which a scenario builds the message of a `Send`.
    pub(super) message: Vec<u8>,
}

impl Act {
    fn new(kind: Kind, [node, child, amount]: [u8; 3]) -> Self {
        Self {
            kind,
            node: usize::from(node),
            child: usize::from(child) % CHILDREN,
            amount,
            message: Vec::new(),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (name, numbers) = text.split_once('.')?;
        let numbers: Vec<u8> = numbers.split('.').map(str::parse).collect::<Result<_, _>>().ok()?;
        if name == SEND {
            let (numbers, message) = numbers.split_first_chunk()?;
            return Some(Self { message: message.into(), ..Self::new(Kind::Send, *numbers) });
        }

        let (kind, _) = named_kinds().find(|(_, known)| *known == name)?;
        Some(Self::new(kind, numbers.try_into().ok()?))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Case {
    /// Decides the kind of swap, the calls, and the timing of the network and the disks.
    pub(super) seed: u64,
    pub(super) acts: Vec<Act>,
}

impl Case {
    /// Half of the seeds have only planned acts, or only crashes beside them, so that the strictest checks stay on.
    pub(super) fn draw(seed: u64) -> Self {
        let worst = [Kind::Outage, Kind::Stranger, Kind::Outage, Kind::Break][(seed % 4) as usize];
        let kinds = KINDS.partition_point(|(kind, _)| *kind <= worst);
        let mut rng = ChaCha8Rng::seed_from_u64(!seed);
        Self {
            seed,
            acts: (0..ACTS)
                .map(|_| Act::new(KINDS[rng.random_range(0..kinds)].0, rng.random()))
                .collect(),
        }
    }

    /// The test cannot make a loop's callbacks fail. So it aborts a move instead, and also a third of the other moves.
    pub(super) fn draw_for_loop(seed: u64) -> Self {
        let mut case = Self::draw(seed);
        for act in &mut case.acts {
            if act.kind == Kind::Refuse || act.kind == Kind::Move && act.amount.is_multiple_of(3) {
                act.kind = Kind::Abort;
            }
        }

        case
    }

    /// The same case, in which each act names one of this many nodes.
    pub(super) fn for_nodes(&self, nodes: usize) -> Self {
        let acts = self.acts.iter().map(|act| Act { node: act.node % nodes, ..act.clone() });
        Self { seed: self.seed, acts: acts.collect() }
    }

    pub(super) fn lost_peer() -> Self {
        Self { seed: 0, acts: [Act::new(Kind::LostPeer, [0; 3])].into() }
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        let (seed, rest) = bytes.split_first().unwrap_or((&0, &[]));
        let act = |[kind, rest @ ..]: &[u8; 4]| Act::new(KINDS[usize::from(*kind) % KINDS.len()].0, *rest);
        Self {
            seed: u64::from(*seed),
            acts: rest.as_chunks().0.iter().take(ACTS).map(act).collect(),
        }
    }

    /// Like `from_bytes`, but half of the acts are messages.
    pub(super) fn with_messages(mut bytes: &[u8]) -> Self {
        let seed = bytes.split_off_first().map_or(0, |seed| u64::from(*seed));
        let mut acts = Vec::new();
        while let Some((&[kind, numbers @ ..], rest)) = bytes.split_first_chunk::<4>()
            && acts.len() < MAX_SCENARIO_ACTS
        {
            let len = usize::from(kind.saturating_sub(MAX_MESSAGE_LEN));
            let kind = if len == 0 {
                KINDS[usize::from(kind) % KINDS.len()].0
            } else {
                Kind::Send
            };
            let (message, rest) = rest.split_at(len.min(rest.len()));
            acts.push(Act { message: message.into(), ..Act::new(kind, numbers) });
            bytes = rest;
        }

        Self { seed, acts }
    }

    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        if text == LOST_PEER {
            return Ok(Self::lost_peer());
        }

        let case = text.split_once(':').and_then(|(seed, acts)| {
            Some(Self {
                seed: seed.parse().ok()?,
                acts: acts.split_terminator(',').map(Act::parse).collect::<Option<_>>()?,
            })
        });

        case.ok_or_else(|| {
            let text = format!("{text:?} is no case: copy one from a failure, such as 7:move.0.1.20,crash.2.0.9");
            Failure::new((Rule::Error, text), &Self { seed: 0, acts: Vec::new() }, Vec::new())
        })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::lost_peer() {
            return f.write_str(LOST_PEER);
        }

        let name = |kind: Kind| named_kinds().find(|(known, _)| *known == kind).map_or(SEND, |(_, name)| name);
        let act = |Act { kind, node, child, amount, message }: &Act| {
            let head = format!("{}.{node}.{child}.{amount}", name(*kind));
            message.iter().fold(head, |text, byte| format!("{text}.{byte}"))
        };
        write!(f, "{}:{}", self.seed, Vec::from_iter(self.acts.iter().map(act)).join(","))
    }
}

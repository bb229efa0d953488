//! The batch of protocol 10. It ends with one of eight tails, and some facts about its rows lie in lists beside them.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::id::{ChildId, Kind, Member};
use crate::spec::Role;
use crate::wire::bounded;
use crate::wire::protocol::{
    self, Attributes, HealRank, Keeping, KnownKinds, Pause, Phase, Prompt, RowState, Snapshot, WireAck, WireAssign,
    WireDot, WireEntry, WireFailure, WireGone, WireGrant, WireMetadata, WireRow, WireStop,
};

/// It does not name its roster.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Mark {
    view: u64,
    number: u64,
    ballot: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Batch {
    origins: List<Member>,
    starts: List<WireEntry>,
    stops: List<WireStop>,
    rows: List<Row>,
    gone: List<WireGone>,
    failures: List<WireFailure>,
    snapshot: Snapshot,
    phase: Option<Phase>,
    installed: Option<Mark>,
    assigns: List<WireAssign>,
    attributes: Option<Attributes>,
    log: u64,
    token: u64,
    /// The sequence numbers of the rows that are restarts.
    restarted: List<u64>,
    tail: Tail,
}

#[derive(Serialize, Deserialize)]
#[serde(bound(serialize = "T: Serialize", deserialize = "T: Deserialize<'de>"))]
struct List<T>(#[serde(with = "bounded::list")] Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

#[derive(Serialize, Deserialize)]
struct Row {
    id: ChildId,
    dot: WireDot,
    sequence: u64,
    lineage: u32,
    token: u64,
    role: Role,
    state: RowState,
}

/// Each variant has the fields of the one before, and more. This release writes only the last.
#[derive(Serialize, Deserialize)]
enum Tail {
    Empty,
    Pause(Pause),
    Grants(Option<Pause>, List<WireGrant>),
    Unreadable(Orders),
    Version5(Orders, Acks),
    Version7(Orders, Acks, List<WireMetadata>),
    Version9(Orders, Acks, List<WireMetadata>, Refusals),
    Version10(WholeTail),
}

#[derive(Default, Serialize, Deserialize)]
struct Orders {
    pause: Option<Pause>,
    grants: List<WireGrant>,
    unreadable: List<WireFailure>,
}

#[derive(Default, Serialize, Deserialize)]
struct Acks {
    prompt: Prompt,
    acks: List<WireAck>,
    failing: List<(WireFailure, u64)>,
}

#[derive(Default, Serialize, Deserialize)]
struct WholeTail {
    orders: Orders,
    acks: Acks,
    metadata: List<WireMetadata>,
    refusals: Option<Refusals>,
    /// The sequence numbers of the rows that stand for deposits.
    deposits: List<u64>,
    waiting: List<WireFailure>,
    keeping: Keeping,
    /// The ranks, each with the position of its row.
    ranks: List<(u32, HealRank)>,
}

#[derive(Serialize, Deserialize)]
struct Refusals {
    version: u64,
    known: Option<KnownKinds>,
    failed: List<Refusal>,
}

#[derive(Serialize, Deserialize)]
struct Refusal {
    kind: Kind,
    reason: SmolStr,
    children: List<ChildId>,
    is_whole: bool,
    unused: bool,
    retried: Option<ChildId>,
}

impl Tail {
    fn into_whole(self) -> WholeTail {
        let empty = WholeTail::default();
        match self {
            Self::Empty => empty,
            Self::Pause(pause) => Self::Grants(Some(pause), List::default()).into_whole(),
            Self::Grants(pause, grants) => WholeTail { orders: Orders { pause, grants, ..Orders::default() }, ..empty },
            Self::Unreadable(orders) => WholeTail { orders, ..empty },
            Self::Version5(orders, acks) => WholeTail { orders, acks, ..empty },
            Self::Version7(orders, acks, metadata) => WholeTail { orders, acks, metadata, ..empty },
            Self::Version9(orders, acks, metadata, refusals) => {
                WholeTail { orders, acks, metadata, refusals: Some(refusals), ..empty }
            }
            Self::Version10(whole) => whole,
        }
    }
}

impl Refusals {
    fn of(refusals: &protocol::Refusals) -> Self {
        let convert = |protocol::Refusal { kind, reason, children, is_whole, retried }| Refusal {
            kind,
            reason,
            children: List(children),
            is_whole,
            unused: false,
            retried,
        };
        let failed = List(refusals.failed.iter().cloned().map(convert).collect());
        Self { version: refusals.version, known: refusals.known.clone(), failed }
    }

    fn into_current(self, keeping: Keeping) -> protocol::Refusals {
        let convert = |Refusal { kind, reason, children, is_whole, retried, .. }| protocol::Refusal {
            kind,
            reason,
            children: children.0,
            is_whole,
            retried,
        };
        let failed = self.failed.0.into_iter().map(convert).collect();
        protocol::Refusals { version: self.version, known: self.known, failed, keeping }
    }
}

impl From<Arc<protocol::Batch>> for Box<Batch> {
    fn from(batch: Arc<protocol::Batch>) -> Self {
        let batch = Arc::unwrap_or_clone(batch);

        let sequences =
            |has: fn(&&WireRow) -> bool| List(batch.rows.iter().filter(has).map(|row| row.sequence).collect());
        let restarted = sequences(|row| row.is_restart);
        let deposits = sequences(|row| row.is_deposit);
        let ranks = (0..).zip(&batch.rows).filter_map(|(position, row)| Some((position, row.rank?)));

        let tail = WholeTail {
            orders: Orders {
                pause: batch.pause,
                grants: List(batch.grants),
                unreadable: List(batch.unreadable),
            },
            acks: Acks { prompt: batch.prompt, acks: List(batch.acks), failing: List(batch.failing) },
            metadata: List(batch.metadata),
            refusals: batch.refusals.as_deref().map(Refusals::of),
            deposits,
            waiting: List(batch.waiting),
            keeping: batch.refusals.map_or_default(|refusals| refusals.keeping),
            ranks: List(ranks.collect()),
        };

        let convert = |WireRow { id, dot, sequence, lineage, token, role, state, .. }| Row {
            id,
            dot,
            sequence,
            lineage,
            token,
            role,
            state,
        };
        Box::new(Batch {
            origins: List(batch.origins),
            starts: List(batch.starts),
            stops: List(batch.stops),
            rows: List(batch.rows.into_iter().map(convert).collect()),
            gone: List(batch.gone),
            failures: List(batch.failures),
            snapshot: batch.snapshot,
            phase: batch.phase,
            installed: batch
                .installed
                .map(|protocol::Mark { view, number, ballot, .. }| Mark { view, number, ballot }),
            assigns: List(batch.assigns),
            attributes: batch.attributes,
            log: batch.log,
            token: batch.token,
            restarted,
            tail: Tail::Version10(tail),
        })
    }
}

impl From<Batch> for Arc<protocol::Batch> {
    fn from(batch: Batch) -> Self {
        let WholeTail { orders, acks, metadata, refusals, deposits, waiting, keeping, ranks } = batch.tail.into_whole();

        let restarted = BTreeSet::from_iter(batch.restarted.0);
        let deposits = BTreeSet::from_iter(deposits.0);
        let ranks = BTreeMap::from_iter(ranks.0);
        let convert = |(position, Row { id, dot, sequence, lineage, token, role, state })| WireRow {
            id,
            dot,
            sequence,
            lineage,
            token,
            role,
            state,
            rank: ranks.get(&position).copied(),
            is_deposit: deposits.contains(&sequence),
            is_restart: restarted.contains(&sequence),
        };

        Arc::new(protocol::Batch {
            origins: batch.origins.0,
            starts: batch.starts.0,
            stops: batch.stops.0,
            rows: (0..).zip(batch.rows.0).map(convert).collect(),
            gone: batch.gone.0,
            failures: batch.failures.0,
            snapshot: batch.snapshot,
            phase: batch.phase,
            installed: batch.installed.map(|Mark { view, number, ballot }| protocol::Mark {
                view,
                roster: 0,
                number,
                ballot,
            }),
            assigns: batch.assigns.0,
            attributes: batch.attributes,
            log: batch.log,
            token: batch.token,
            pause: orders.pause,
            grants: orders.grants.0,
            unreadable: orders.unreadable.0,
            prompt: acks.prompt,
            acks: acks.acks.0,
            failing: acks.failing.0,
            metadata: metadata.0,
            refusals: refusals.map(|refusals| Arc::new(refusals.into_current(keeping))),
            waiting: waiting.0,
        })
    }
}

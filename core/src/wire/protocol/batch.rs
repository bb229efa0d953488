//! One message of a member's stream of changes.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Attributes, HealRank, Keeping, Mark, Pause, Phase, Refusals, WireAssign, WireEntry, WireFailure, WireGone,
    WireGrant, WireMetadata, WireRow, WireStop,
};
use crate::id::{Member, NodeId};
use crate::wire::bounded;

/// Whether a batch is part of the listing that opens a member's stream of changes. The listing contains the records
/// (rows) of all the sender's instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Snapshot {
    /// The batch contains only changes, and is not part of the listing.
    #[default]
    Not,
    /// Part of the listing; more follows.
    Part,
    /// The last part of the listing. The receiver then removes the instance records that came from the sender's older
    /// streams, and that the listing did not include.
    Last,
}

/// The receivers that acknowledge a batch at once. The others may defer that for a short time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Prompt {
    /// Every receiver.
    #[default]
    All,
    /// The sender waits for no acknowledgement.
    Nobody,
    /// The sender waits for one acknowledgement, and asks this node for it.
    Only(NodeId),
}

impl Prompt {
    pub(crate) fn includes(&self, node: &NodeId) -> bool {
        match self {
            Self::All => true,
            Self::Nobody => false,
            Self::Only(only) => only == node,
        }
    }
}

/// An acknowledgement that a batch carries. It counts as a [`BatchAck`](super::HubMessage::BatchAck) right behind that
/// batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireAck {
    /// The node whose stream is acknowledged. Other receivers ignore the acknowledgement.
    pub to: NodeId,
    /// The epoch of that stream.
    pub epoch: u32,
    /// The number of the last applied batch.
    pub number: u64,
}

/// A batch of changes, applied in this order: starts, stops, rows, removed rows, failures, the sender's confirmation
/// (mark) of a view, and placement orders (grants). A row is the registry's entry for one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Batch {
    /// The members that issued the child starts named in this batch. The `origin` of a start's id (dot) is an index
    /// into this list.
    #[serde(with = "bounded::list")]
    pub origins: Vec<Member>,
    /// The children that were added to the registry, with their specs.
    #[serde(with = "bounded::list")]
    pub starts: Vec<WireEntry>,
    /// Children removed.
    #[serde(with = "bounded::list")]
    pub stops: Vec<WireStop>,
    /// The records (rows) of the sender's instances that are new or have changed.
    #[serde(with = "bounded::list")]
    pub rows: Vec<WireRow>,
    /// The records (rows) of the sender's instances that were removed.
    #[serde(with = "bounded::list")]
    pub gone: Vec<WireGone>,
    /// Starts that failed on the sender.
    #[serde(with = "bounded::list")]
    pub failures: Vec<WireFailure>,
    /// Whether `rows` is part of the full listing of the sender's instances that opens its stream.
    pub snapshot: Snapshot,
    /// The sender's phase, if it has changed.
    pub phase: Option<Phase>,
    /// The sender has switched to this view, and the records of all its instances for that view are in this batch or
    /// earlier ones.
    pub installed: Option<Mark>,
    /// Explicit assignments to nodes (pins) for starts in this batch or earlier ones. The receiver applies them before
    /// the starts.
    #[serde(with = "bounded::list")]
    pub assigns: Vec<WireAssign>,
    /// The sender's attributes, if they have changed.
    pub attributes: Option<Attributes>,
    /// Under gossip, the batch's position in the sender's change log, which counts from 1 without gaps and is the same
    /// for all receivers. In a full listing of the sender's instances, the log position that the listing covers.
    /// Otherwise 0.
    pub log: u64,
    /// In the last part of a full listing of instances, the highest fencing token that the sender knows; otherwise 0.
    /// It is sent separately because the instance that held the token may no longer be listed.
    pub token: u64,
    /// The sequence numbers of those `rows` that are restarts of a child that exited on its own.
    #[serde(with = "bounded::list")]
    pub restarted: Vec<u64>,
    /// The new pause state of rebalancing, if it has changed.
    #[serde(skip)]
    pub pause: Option<Pause>,
    /// The placement orders (grants) that the sender issues for the children whose placement it decides.
    #[serde(skip)]
    pub grants: Vec<WireGrant>,
    /// Starts whose specs the sender cannot read, applied with the failures.
    #[serde(skip)]
    pub unreadable: Vec<WireFailure>,
    /// The receivers that acknowledge this batch at once.
    #[serde(skip)]
    pub prompt: Prompt,
    /// The acknowledgements that the sender had deferred.
    #[serde(skip)]
    pub acks: Vec<WireAck>,
    /// Starts that keep failing on the sender, applied with the failures. Each has the version of the start's pin at
    /// that time plus one, or 0 if it had no pin.
    #[serde(skip)]
    pub failing: Vec<(WireFailure, u64)>,
    /// Changed metadata, applied with the pins.
    #[serde(skip)]
    pub metadata: Vec<WireMetadata>,
    /// The children that the sender cannot take, if that has changed. Applied first.
    #[serde(skip)]
    pub refusals: Option<Arc<Refusals>>,
    /// The sequence numbers of those `rows` that stand for a deposit, or for its holder.
    #[serde(skip)]
    pub deposits: Vec<u64>,
    /// Children whose states wait on the sender after a failure there, applied with the failures.
    #[serde(skip)]
    pub waiting: Vec<WireFailure>,
    /// The ranks of those `rows` that have rivals, each with the position of its row.
    #[serde(skip)]
    pub ranks: Vec<(u32, HealRank)>,
}

impl Batch {
    /// The number of changes to children in this batch.
    #[must_use]
    pub fn changes(&self) -> usize {
        let attached = self.assigns.len() + self.metadata.len();
        let declared = self.starts.len() + attached + self.stops.len() + self.failures.len() + self.waiting.len();
        declared + self.rows.len() + self.gone.len() + self.grants.len() + self.unreadable.len() + self.failing.len()
    }

    /// Whether the batch uses a field that [`Tail::Version10`] is the first to have.
    pub(crate) fn needs_version_10(&self) -> bool {
        !self.deposits.is_empty()
            || !self.waiting.is_empty()
            || !self.ranks.is_empty()
            || self.keeping() != Keeping::default()
    }

    fn keeping(&self) -> Keeping {
        self.refusals.as_ref().map(|refusals| refusals.keeping).unwrap_or_default()
    }

    /// Whether the batch uses a field that [`Tail::Version5`] is the first to have.
    pub(crate) fn needs_version_5(&self) -> bool {
        self.prompt != Prompt::All || !self.acks.is_empty() || !self.failing.is_empty()
    }
}

/// The end of an encoded batch: the fields that serde skips above. The first two variants encode like the
/// `Option<Pause>` that ends a batch in older flight records. A new field gets a new variant, so batches without it
/// keep their bytes.
#[derive(Serialize, Deserialize)]
enum Tail {
    Empty,
    Pause(Pause),
    Grants(Option<Pause>, #[serde(with = "bounded::list")] Vec<WireGrant>),
    Unreadable(
        Option<Pause>,
        #[serde(with = "bounded::list")] Vec<WireGrant>,
        #[serde(with = "bounded::list")] Vec<WireFailure>,
    ),
    Version5(
        Option<Pause>,
        #[serde(with = "bounded::list")] Vec<WireGrant>,
        #[serde(with = "bounded::list")] Vec<WireFailure>,
        Prompt,
        #[serde(with = "bounded::list")] Vec<WireAck>,
        #[serde(with = "bounded::list")] Vec<(WireFailure, u64)>,
    ),
    Version7(
        Option<Pause>,
        #[serde(with = "bounded::list")] Vec<WireGrant>,
        #[serde(with = "bounded::list")] Vec<WireFailure>,
        Prompt,
        #[serde(with = "bounded::list")] Vec<WireAck>,
        #[serde(with = "bounded::list")] Vec<(WireFailure, u64)>,
        #[serde(with = "bounded::list")] Vec<WireMetadata>,
    ),
    Version9(
        Option<Pause>,
        #[serde(with = "bounded::list")] Vec<WireGrant>,
        #[serde(with = "bounded::list")] Vec<WireFailure>,
        Prompt,
        #[serde(with = "bounded::list")] Vec<WireAck>,
        #[serde(with = "bounded::list")] Vec<(WireFailure, u64)>,
        #[serde(with = "bounded::list")] Vec<WireMetadata>,
        Arc<Refusals>,
    ),
    Version10(Box<Tail10>),
}

#[derive(Serialize, Deserialize)]
struct Tail10 {
    pause: Option<Pause>,
    #[serde(with = "bounded::list")]
    grants: Vec<WireGrant>,
    #[serde(with = "bounded::list")]
    unreadable: Vec<WireFailure>,
    prompt: Prompt,
    #[serde(with = "bounded::list")]
    acks: Vec<WireAck>,
    #[serde(with = "bounded::list")]
    failing: Vec<(WireFailure, u64)>,
    #[serde(with = "bounded::list")]
    metadata: Vec<WireMetadata>,
    refusals: Option<Arc<Refusals>>,
    #[serde(with = "bounded::list")]
    deposits: Vec<u64>,
    #[serde(with = "bounded::list")]
    waiting: Vec<WireFailure>,
    keeping: Keeping,
    #[serde(with = "bounded::list")]
    ranks: Vec<(u32, HealRank)>,
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Parts<'a>(#[serde(with = "Batch")] &'a Batch, Tail);

        let grants = self.grants.clone();
        let unreadable = self.unreadable.clone();
        let tail = match (self.pause.clone(), grants.is_empty(), unreadable.is_empty()) {
            (pause, ..) if self.needs_version_10() => Tail::Version10(Box::new(Tail10 {
                pause,
                grants,
                unreadable,
                prompt: self.prompt.clone(),
                acks: self.acks.clone(),
                failing: self.failing.clone(),
                metadata: self.metadata.clone(),
                refusals: self.refusals.clone(),
                deposits: self.deposits.clone(),
                waiting: self.waiting.clone(),
                keeping: self.keeping(),
                ranks: self.ranks.clone(),
            })),
            (pause, ..) if !self.metadata.is_empty() || self.refusals.is_some() => {
                let prompt = self.prompt.clone();
                let acks = self.acks.clone();
                let failing = self.failing.clone();
                let metadata = self.metadata.clone();
                match self.refusals.clone() {
                    Some(refusals) => {
                        Tail::Version9(pause, grants, unreadable, prompt, acks, failing, metadata, refusals)
                    }
                    None => Tail::Version7(pause, grants, unreadable, prompt, acks, failing, metadata),
                }
            }
            (pause, ..) if self.needs_version_5() => {
                Tail::Version5(pause, grants, unreadable, self.prompt.clone(), self.acks.clone(), self.failing.clone())
            }
            (None, true, true) => Tail::Empty,
            (Some(pause), true, true) => Tail::Pause(pause),
            (pause, false, true) => Tail::Grants(pause, grants),
            (pause, _, false) => Tail::Unreadable(pause, grants, unreadable),
        };
        Parts(self, tail).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Parts(#[serde(with = "Batch")] Batch, Tail);

        let Parts(batch, tail) = Parts::deserialize(from)?;
        let (pause, grants, unreadable) = match tail {
            Tail::Empty => (None, Vec::new(), Vec::new()),
            Tail::Pause(pause) => (Some(pause), Vec::new(), Vec::new()),
            Tail::Grants(pause, grants) => (pause, grants, Vec::new()),
            Tail::Unreadable(pause, grants, unreadable) => (pause, grants, unreadable),
            Tail::Version5(pause, grants, unreadable, prompt, acks, failing) => {
                return Ok(Batch { pause, grants, unreadable, prompt, acks, failing, ..batch });
            }
            Tail::Version7(pause, grants, unreadable, prompt, acks, failing, metadata) => {
                return Ok(Batch { pause, grants, unreadable, prompt, acks, failing, metadata, ..batch });
            }
            Tail::Version9(pause, grants, unreadable, prompt, acks, failing, metadata, refusals) => {
                let refusals = Some(refusals);
                return Ok(Batch { pause, grants, unreadable, prompt, acks, failing, metadata, refusals, ..batch });
            }
            Tail::Version10(tail) => {
                let Tail10 {
                    pause,
                    grants,
                    unreadable,
                    prompt,
                    acks,
                    failing,
                    metadata,
                    mut refusals,
                    deposits,
                    waiting,
                    keeping,
                    ranks,
                } = *tail;
                if let Some(refusals) = &mut refusals {
                    Arc::make_mut(refusals).keeping = keeping;
                }

                let batch = Batch { pause, grants, unreadable, prompt, acks, failing, metadata, refusals, ..batch };
                return Ok(Batch { deposits, waiting, ranks, ..batch });
            }
        };
        Ok(Batch { pause, grants, unreadable, ..batch })
    }
}

//! One message of a member's stream of changes.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{
    Attributes, Mark, Pause, Phase, Refusals, WireAssign, WireEntry, WireFailure, WireGone, WireGrant, WireMetadata,
    WireRow, WireStop,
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
    /// The new pause state of rebalancing, if it has changed.
    pub pause: Option<Pause>,
    /// The placement orders (grants) that the sender issues for the children whose placement it decides.
    #[serde(with = "bounded::list")]
    pub grants: Vec<WireGrant>,
    /// Starts whose specs the sender cannot read, applied with the failures.
    #[serde(with = "bounded::list")]
    pub unreadable: Vec<WireFailure>,
    /// The receivers that acknowledge this batch at once.
    pub prompt: Prompt,
    /// The acknowledgements that the sender had deferred.
    #[serde(with = "bounded::list")]
    pub acks: Vec<WireAck>,
    /// Starts that keep failing on the sender, applied with the failures. Each has the version of the start's pin at
    /// that time plus one, or 0 if it had no pin.
    #[serde(with = "bounded::list")]
    pub failing: Vec<(WireFailure, u64)>,
    /// Changed metadata, applied with the pins.
    #[serde(with = "bounded::list")]
    pub metadata: Vec<WireMetadata>,
    /// The children that the sender cannot take, if that has changed. Applied first.
    pub refusals: Option<Arc<Refusals>>,
    /// Children whose states wait on the sender after a failure there, applied with the failures.
    #[serde(with = "bounded::list")]
    pub waiting: Vec<WireFailure>,
}

impl Batch {
    /// The number of changes to children in this batch.
    #[must_use]
    pub fn changes(&self) -> usize {
        let attached = self.assigns.len() + self.metadata.len();
        let declared = self.starts.len() + attached + self.stops.len() + self.failures.len() + self.waiting.len();
        declared + self.rows.len() + self.gone.len() + self.grants.len() + self.unreadable.len() + self.failing.len()
    }
}

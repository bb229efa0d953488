//! One message of a member's stream of changes.

use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Attributes, Mark, Pause, Phase, WireAssign, WireEntry, WireFailure, WireGone, WireGrant, WireRow, WireStop,
};
use crate::id::Member;
use crate::wire::bounded;

/// A batch's position in the initial listing of a stream, which contains all of the sender's rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Snapshot {
    /// This batch has only changes.
    #[default]
    Not,
    /// Part of the listing; more follows.
    Part,
    /// The last part of the listing. The receiver removes rows from older streams that the listing did not include.
    Last,
}

/// Changes, in the order in which they are to be applied: starts, stops, rows, rows that are gone, failures, the mark
/// of an installed view, grants. A row is the registry's entry for one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Batch {
    /// The members that issued the starts named in this batch. A dot's `origin` is an index into this list.
    #[serde(with = "bounded::list")]
    pub origins: Vec<Member>,
    /// Children declared.
    #[serde(with = "bounded::list")]
    pub starts: Vec<WireEntry>,
    /// Children removed.
    #[serde(with = "bounded::list")]
    pub stops: Vec<WireStop>,
    /// The sender's rows that appeared or changed.
    #[serde(with = "bounded::list")]
    pub rows: Vec<WireRow>,
    /// The sender's rows that are gone.
    #[serde(with = "bounded::list")]
    pub gone: Vec<WireGone>,
    /// Starts that failed on the sender.
    #[serde(with = "bounded::list")]
    pub failures: Vec<WireFailure>,
    /// Whether the rows are part of the stream's listing.
    pub snapshot: Snapshot,
    /// The sender's phase, if it has changed.
    pub phase: Option<Phase>,
    /// The sender has installed this view, and all of its rows for that view are in this batch or earlier ones.
    pub installed: Option<Mark>,
    /// Explicit assignments to nodes (pins) for starts in this batch or earlier ones. The receiver applies them before
    /// the starts.
    #[serde(with = "bounded::list")]
    pub assigns: Vec<WireAssign>,
    /// The sender's attributes, if they have changed.
    pub attributes: Option<Attributes>,
    /// Under gossip, the batch's position in the sender's change log: from 1, without gaps, and the same for all
    /// receivers. In a listing, the log position that the listing covers. Otherwise 0.
    pub log: u64,
    /// In a listing's last part, the highest fencing token that the sender knows, because the copy that held it may no
    /// longer have a row. Otherwise 0.
    pub token: u64,
    /// The sequence numbers of those `rows` that are restarts of a child that exited on its own.
    #[serde(with = "bounded::list")]
    pub restarted: Vec<u64>,
    /// The new pause state of rebalancing, if it has changed.
    #[serde(skip)]
    pub pause: Option<Pause>,
    /// The grants that the sender issues as the home (the deciding member) of children.
    #[serde(skip)]
    pub grants: Vec<WireGrant>,
    /// Starts whose specs the sender cannot read, applied with the failures. Since protocol version 3.
    #[serde(skip)]
    pub unreadable: Vec<WireFailure>,
}

impl Batch {
    /// The number of changes to children in this batch.
    #[must_use]
    pub fn changes(&self) -> usize {
        let declared = self.starts.len() + self.assigns.len() + self.stops.len() + self.failures.len();
        declared + self.rows.len() + self.gone.len() + self.grants.len() + self.unreadable.len()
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
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Parts<'a>(#[serde(with = "Batch")] &'a Batch, Tail);

        let (grants, unreadable) = (self.grants.clone(), self.unreadable.clone());
        let tail = match (self.pause.clone(), grants.is_empty(), unreadable.is_empty()) {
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
        };
        Ok(Batch { pause, grants, unreadable, ..batch })
    }
}

//! One message of a member's stream of changes.

use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Attributes, Mark, Pause, Phase, WireAssign, WireEntry, WireFailure, WireGone, WireGrant, WireRow, WireStop,
};
use crate::id::Member;
use crate::wire::bounded;

/// Where a stream's first messages, which list all rows of the sender, begin and end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Snapshot {
    /// This batch has only changes.
    #[default]
    Not,
    /// Part of the listing; more follows.
    Part,
    /// The last part: rows of older streams that no part named are gone.
    Last,
}

/// Changes, in the order in which they are to be applied: starts, stops, rows, rows that are gone, failures, marks,
/// grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Batch {
    /// The members that dots refer to.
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
    /// Starts that the sender could not carry out.
    #[serde(with = "bounded::list")]
    pub failures: Vec<WireFailure>,
    /// Whether the rows are part of the stream's listing.
    pub snapshot: Snapshot,
    /// The sender's phase, if it has changed.
    pub phase: Option<Phase>,
    /// "With this, you have all my rows as of this view, which I have installed."
    pub installed: Option<Mark>,
    /// Pins of starts, of this batch or before. They are applied ahead of the starts.
    #[serde(with = "bounded::list")]
    pub assigns: Vec<WireAssign>,
    /// The sender's attributes, if they have changed.
    pub attributes: Option<Attributes>,
    /// Under gossip, its place among the sender's changes, from 1, without gaps, the same for all members; in a
    /// listing, the place up to which changes came before it. Else 0.
    pub log: u64,
    /// In a listing's last part, the highest token that the sender knows of: the copy that had it may be gone, and in
    /// no row. Else 0.
    pub token: u64,
    /// The sequences of those of `rows` whose children ended by themselves and run again.
    #[serde(with = "bounded::list")]
    pub restarted: Vec<u64>,
    /// Whether rebalancing is paused, where that has changed.
    #[serde(skip)]
    pub pause: Option<Pause>,
    /// The sender's grants as the home of children.
    #[serde(skip)]
    pub grants: Vec<WireGrant>,
    /// Starts whose specs the sender cannot read, applied with the failures. Since protocol version 3.
    #[serde(skip)]
    pub unreadable: Vec<WireFailure>,
}

impl Batch {
    /// How many changes of children it carries.
    #[must_use]
    pub fn changes(&self) -> usize {
        let declared = self.starts.len() + self.assigns.len() + self.stops.len() + self.failures.len();
        declared + self.rows.len() + self.gone.len() + self.grants.len() + self.unreadable.len()
    }
}

/// The end of an encoded batch: the fields that serde skips above. Its first two variants have the bytes of an `Option<Pause>`, with which batches end in
/// flight records from before grants. A new field gets a new variant, so batches without it keep their bytes.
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

//! The [`Batch`] of registry changes in the frozen (deprecated) driver interface.
//!
//! The frozen struct has no fields for grants (orders to run or end a child) or for reports of unreadable child specs.
//! In memory, both are packed into a dummy last entry of `failures`, identified by `NO_START`. On the wire they are
//! typed lists like any other change.

#![deprecated(note = "use the opaque `driver::Packet`; the feature `internals` has the current message types")]

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::message::{
    Attributes, Mark, Pause, Phase, WireAssign, WireDot, WireEntry, WireFailure, WireGone, WireGrant, WireRow, WireStop,
};
use crate::id::Member;
use crate::wire::bounded;
use crate::wire::codec::{decode_body, encode_body};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Snapshot {
    #[default]
    Not,
    Part,
    Last,
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Batch {
    #[serde(with = "bounded::list")]
    pub origins: Vec<Member>,
    #[serde(with = "bounded::list")]
    pub starts: Vec<WireEntry>,
    #[serde(with = "bounded::list")]
    pub stops: Vec<WireStop>,
    #[serde(with = "bounded::list")]
    pub rows: Vec<WireRow>,
    #[serde(with = "bounded::list")]
    pub gone: Vec<WireGone>,
    #[serde(serialize_with = "failed_starts", deserialize_with = "bounded::list::deserialize")]
    pub failures: Vec<WireFailure>,
    pub snapshot: Snapshot,
    pub phase: Option<Phase>,
    pub installed: Option<Mark>,
    #[serde(with = "bounded::list")]
    pub assigns: Vec<WireAssign>,
    pub attributes: Option<Attributes>,
    pub log: u64,
    pub token: u64,
    #[serde(with = "bounded::list")]
    pub restarted: Vec<u64>,
    #[serde(skip)]
    pub pause: Option<Pause>,
}

impl Batch {
    #[must_use]
    pub fn changes(&self) -> usize {
        let Extension { grants, unreadable } = self.extension();
        let declared = self.starts.len() + self.assigns.len() + self.stops.len() + self.failed_starts().len();
        declared + self.rows.len() + self.gone.len() + grants.len() + unreadable.len()
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Extension { grants, unreadable } = self.extension();
        f.debug_struct("Batch")
            .field("origins", &self.origins)
            .field("starts", &self.starts)
            .field("stops", &self.stops)
            .field("rows", &self.rows)
            .field("gone", &self.gone)
            .field("failures", &self.failed_starts())
            .field("snapshot", &self.snapshot)
            .field("phase", &self.phase)
            .field("installed", &self.installed)
            .field("assigns", &self.assigns)
            .field("attributes", &self.attributes)
            .field("log", &self.log)
            .field("token", &self.token)
            .field("restarted", &self.restarted)
            .field("pause", &self.pause)
            .field("grants", &grants)
            .field("unreadable", &unreadable)
            .finish()
    }
}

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

fn failed_starts<S: Serializer>(failures: &[WireFailure], to: S) -> Result<S::Ok, S::Error> {
    bounded::list::serialize(split(failures).0, to)
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Parts<'a>(#[serde(with = "Batch")] &'a Batch, Tail);

        let Extension { grants, unreadable } = self.extension();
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
        Ok(Batch { pause, ..batch }.extended(&Extension { grants, unreadable }))
    }
}

/// Identifies the dummy entry of `failures` that holds a packed `Extension`. No real start of a child has this id,
/// because no node's counter gets this high.
const NO_START: WireDot = WireDot { origin: 0, counter: u64::MAX };

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extension {
    pub grants: Vec<WireGrant>,
    pub unreadable: Vec<WireFailure>,
}

impl Extension {
    fn pack(&self) -> Option<WireFailure> {
        let id = self
            .grants
            .first()
            .map(|grant| &grant.id)
            .or(self.unreadable.first().map(|failure| &failure.id))?;

        let mut bytes = Vec::new();
        encode_body(self, usize::MAX, &mut bytes).ok()?;
        let text: String = bytes.into_iter().map(char::from).collect();
        Some(WireFailure { id: id.clone(), dot: NO_START, reason: text.into() })
    }

    fn unpack(packed: &WireFailure) -> Option<Self> {
        let bytes: Option<Vec<u8>> = packed.reason.chars().map(|letter| u8::try_from(letter).ok()).collect();
        decode_body(&bytes?).ok()
    }
}

fn split(failures: &[WireFailure]) -> (&[WireFailure], Option<&WireFailure>) {
    match failures {
        [failed @ .., packed] if packed.dot == NO_START => (failed, Some(packed)),
        failed => (failed, None),
    }
}

impl Batch {
    #[must_use]
    pub fn failed_starts(&self) -> &[WireFailure] {
        split(&self.failures).0
    }

    #[must_use]
    pub fn extension(&self) -> Extension {
        split(&self.failures).1.and_then(Extension::unpack).unwrap_or_default()
    }

    #[must_use]
    pub fn extended(mut self, extension: &Extension) -> Self {
        self.failures.retain(|failure| failure.dot != NO_START);
        self.failures.extend(extension.pack());
        self
    }
}

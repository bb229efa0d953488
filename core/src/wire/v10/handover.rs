//! The steps of a handover in protocol 10, which has four forms of an offer.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::driver::StateUse;
use crate::time::Time;
use crate::util::hash::stable_hash;
use crate::wire::bounded;
use crate::wire::protocol::{HandoverStep as Current, WireOffer, WirePast};

#[derive(Serialize, Deserialize)]
pub(crate) enum HandoverStep {
    Offer(Head),
    Chunk(u64, #[serde(with = "bounded::payload")] Bytes),
    Ack(u64, u64),
    Taken(Result<(), SmolStr>),
    Commit,
    Abort,
    OfferWithId(Head, Identity),
    OfferWhole(Head, Identity, Belongings),
    Keeps,
    OfferWithPast(Head, Identity, Belongings, Box<WirePast>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Head {
    len: u64,
    checksum: u64,
    why: StateUse,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Identity {
    id: u64,
    #[serde(with = "bounded::list")]
    includes: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Belongings {
    sizes: [u64; 3],
    sent_at: Time,
}

impl Head {
    fn with(self, Identity { id, includes }: Identity) -> WireOffer {
        WireOffer { includes, ..WireOffer::plain(self.len, self.checksum, self.why, id) }
    }
}

impl HandoverStep {
    /// `source` is the sequence number of the instance whose state moves.
    pub(super) fn into_current(self, source: u64) -> Current {
        let whole = |offer, Belongings { sizes, sent_at }| WireOffer { belongings: sizes, sent_at, ..offer };
        match self {
            Self::Offer(head) => {
                // Only a hub that merges no states sends this form, so any id will do.
                let id = stable_hash([source, head.checksum].map(u64::to_le_bytes).as_flattened());
                Current::Offer(head.with(Identity { id, includes: Vec::new() }))
            }
            Self::OfferWithId(head, identity) => Current::Offer(head.with(identity)),
            Self::OfferWhole(head, identity, belongings) => Current::Offer(whole(head.with(identity), belongings)),
            Self::OfferWithPast(head, identity, belongings, past) => {
                Current::Offer(WireOffer { past: Some(past), ..whole(head.with(identity), belongings) })
            }
            Self::Chunk(offset, bytes) => Current::Chunk { offset, bytes },
            Self::Ack(upto, granted) => Current::Ack { upto, granted },
            Self::Taken(result) => Current::Taken(result),
            Self::Commit => Current::Commit,
            Self::Abort => Current::Abort,
            Self::Keeps => Current::Keeps,
        }
    }
}

impl From<Current> for HandoverStep {
    fn from(step: Current) -> Self {
        match step {
            Current::Offer(WireOffer { len, checksum, why, id, includes, belongings, sent_at, past }) => {
                let head = Head { len, checksum, why };
                let identity = Identity { id, includes };
                let belongings = Belongings { sizes: belongings, sent_at };
                match past {
                    Some(past) => Self::OfferWithPast(head, identity, belongings, past),
                    None => Self::OfferWhole(head, identity, belongings),
                }
            }
            Current::Chunk { offset, bytes } => Self::Chunk(offset, bytes),
            Current::Ack { upto, granted } => Self::Ack(upto, granted),
            Current::Taken(result) => Self::Taken(result),
            Current::Commit => Self::Commit,
            Current::Abort => Self::Abort,
            Current::Keeps => Self::Keeps,
        }
    }
}

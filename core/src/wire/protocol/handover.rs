//! The parts of messages that move a child's state.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::WirePast;
use crate::driver::StateUse;
use crate::time::Time;
use crate::wire::bounded;

/// A step in the move of a child's state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HandoverStep {
    /// The source offers a state to the target instance. Answered by `Ack`, or by `Taken` if the whole state has
    /// already arrived.
    Offer {
        /// The size of the state, in bytes.
        len: u64,
        /// The state's checksum (XXH3, 64 bits).
        checksum: u64,
        /// Whether the target adopts or merges the state.
        why: StateUse,
    },
    /// A chunk of the state.
    Chunk {
        /// The chunk's offset in the state, in bytes.
        offset: u64,
        /// The data, at most [`crate::config::limits::CHUNK`] bytes.
        #[serde(with = "bounded::payload")]
        bytes: Bytes,
    },
    /// The target acknowledges received bytes, and grants the source credit to send more.
    Ack {
        /// The offset up to which all bytes have arrived.
        upto: u64,
        /// The offset up to which the source may send.
        granted: u64,
    },
    /// Reports that the target instance has accepted the state, or gives the reason why it has not.
    Taken(Result<(), SmolStr>),
    /// Lets the target instance serve. The source will not serve again unless the target is lost. The target
    /// acknowledges this by broadcasting its instance's new state.
    Commit,
    /// Cancels the move: the source keeps serving, and the target instance must end.
    Abort,
    /// An `Offer` that identifies its state, so that no copy merges a state that it already includes.
    OfferWithId {
        /// The size of the state, in bytes.
        len: u64,
        /// The state's checksum (XXH3, 64 bits).
        checksum: u64,
        /// Whether the target adopts or merges the state.
        why: StateUse,
        /// The state's id, which stays the same whichever instance offers it.
        id: u64,
        /// The ids of the most recent other states that this state already includes, oldest first.
        #[serde(with = "bounded::list")]
        includes: Vec<u64>,
    },
    /// An `OfferWithId` whose bytes end with the child's [belongings](crate::driver::Belongings).
    OfferWhole {
        /// The size of the state and the belongings, in bytes.
        len: u64,
        /// Their checksum (XXH3, 64 bits).
        checksum: u64,
        /// Whether the target adopts or merges the state.
        why: StateUse,
        /// The state's id.
        id: u64,
        /// The ids of the states that this state includes.
        #[serde(with = "bounded::list")]
        includes: Vec<u64>,
        /// The size of each field of the belongings, in bytes.
        belongings: [u64; 3],
        /// When this offer was sent, on the clock that the belongings refer to.
        sent_at: Time,
    },
    /// Answers the `Commit` of a deposit: the target's node keeps the state until an instance serves with it.
    Keeps,
    /// An `OfferWhole` from a node that has lost members.
    OfferWithPast {
        /// The size of the state and the belongings, in bytes.
        len: u64,
        /// Their checksum (XXH3, 64 bits).
        checksum: u64,
        /// Whether the target adopts or merges the state.
        why: StateUse,
        /// The state's id.
        id: u64,
        /// The ids of the states that this state includes.
        #[serde(with = "bounded::list")]
        includes: Vec<u64>,
        /// The size of each field of the belongings, in bytes.
        belongings: [u64; 3],
        /// When this offer was sent, on the clock that the belongings refer to.
        sent_at: Time,
        /// The facts by which the state ranks in a heal.
        past: Box<WirePast>,
    },
}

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
    Offer(WireOffer),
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
    /// Answers the `Commit` of a deposit: the target's node keeps the state until an instance serves with it.
    Keeps,
}

/// The description of a state that its source offers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireOffer {
    /// The size of the state and the child's [belongings](crate::driver::Belongings), which follow it, in bytes.
    pub len: u64,
    /// Their checksum (XXH3, 64 bits).
    pub checksum: u64,
    /// Whether the target adopts or merges the state.
    pub why: StateUse,
    /// The state's id, which stays the same whichever instance offers it. No copy merges a state that it includes.
    pub id: u64,
    /// The ids of the most recent other states that this state already includes, oldest first.
    #[serde(with = "bounded::list")]
    pub includes: Vec<u64>,
    /// The size of each field of the belongings, in bytes.
    pub belongings: [u64; 3],
    /// When this offer was sent, on the clock that the belongings refer to.
    pub sent_at: Time,
    /// The facts by which the state ranks in a heal, if its node has lost members.
    pub past: Option<Box<WirePast>>,
}

impl WireOffer {
    /// The offer of a state that has no belongings, and includes no other.
    #[must_use]
    pub fn plain(len: u64, checksum: u64, why: StateUse, id: u64) -> Self {
        Self {
            len,
            checksum,
            why,
            id,
            includes: Vec::new(),
            belongings: [0; 3],
            sent_at: Time::ZERO,
            past: None,
        }
    }
}

//! Streamed replies. The reply to a call holds the address of a task on the child's node. The caller pulls the items
//! from that task in numbered parts (batches of items), one part at a time. Each end gives up if the other end's node
//! is lost, or is silent for [`PEER_SILENCE_TIMEOUT`].

pub(super) mod machine;
mod receive;
mod send;

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::receive::ReplyStream;
use super::wire::Address;
use crate::child::codec::CodecError;
use crate::shared::error::Closed;

const PEER_SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// A reply whose items follow as a stream: see [`Context::stream`](crate::Context::stream). It can be opened once, on
/// any node, within 15 s.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
#[must_use = "a stream yields nothing until it is opened"]
pub struct Streamed<T> {
    sender: Address,
    #[serde(skip)]
    item: PhantomData<fn() -> T>,
}

impl<T> fmt::Debug for Streamed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streamed")
            .field("node", &self.sender.node)
            .finish_non_exhaustive()
    }
}

/// Why a streamed reply is incomplete. No item follows the error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The child's instance has ended, its node was lost, or the stream was opened too late or a second time.
    #[error("the child no longer sends this stream: call it again")]
    Gone,
    /// The child had to move or its node had to leave, and the stream outlasted the wait for it.
    #[error("a move of the child has cut this stream off: call the child again")]
    Moved,
    /// The child's node has not answered for 15 s.
    #[error("the child's node has stopped answering: call the child again")]
    Timeout,
    /// An item could not be encoded or decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// This node was shut down.
    #[error(transparent)]
    Closed(#[from] Closed),
}

process_hub_core::debug_as_sentence!(StreamError);

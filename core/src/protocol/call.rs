//! The messages by which a caller's node learns the outcome of its open calls.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::Boot;
use crate::wire::bounded;

/// Asks a host about calls that the sender has sent there, and that have no answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallInquiry {
    /// The boot with which the sender's process began. It may have sent the calls under any boot since.
    pub first_boot: Boot,
    /// The numbers of the calls.
    #[serde(with = "bounded::list")]
    pub numbers: Vec<u64>,
    /// Whether to send the replies again, instead of listing them in [`CallReport::answered`].
    pub repeat: bool,
}

/// The answer to a [`CallInquiry`]. It omits the calls that the host is still working on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallReport {
    /// The calls that have not arrived. The host drops them if they still do.
    #[serde(with = "bounded::list")]
    pub missed: Vec<u64>,
    /// The calls whose replies the host has sent, and can send again.
    #[serde(with = "bounded::list")]
    pub answered: Vec<u64>,
    /// The calls of which the host no longer knows whether they were handled, or with which reply.
    #[serde(with = "bounded::list")]
    pub unknown: Vec<u64>,
}

//! The changes that the protocol has gained since [`Batch`] was published.
//!
//! Users write literals of `Batch` and match the message enums exhaustively, so none of these can grow. In memory, a
//! batch therefore carries its extension packed into the last entry of `failures`, under a start that cannot exist. On
//! the wire the extension has typed lists like any other change.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Batch, WireDot, WireFailure, WireGrant};
use crate::wire::codec::{decode_body, encode_body};

/// No node mints this counter.
const NO_START: WireDot = WireDot { origin: 0, counter: u64::MAX };

/// More changes of a [`Batch`]. Fill a default value, and pass it to [`Batch::extended`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extension {
    /// The sender's grants as the home of children.
    pub grants: Vec<WireGrant>,
    /// Starts whose specs the sender cannot read, applied with the failures. Since protocol version 3.
    pub unreadable: Vec<WireFailure>,
}

impl Extension {
    /// `None` if it is empty.
    fn pack(&self) -> Option<WireFailure> {
        let id = self.grants.first().map(|grant| &grant.id).or(self.unreadable.first().map(|failure| &failure.id))?;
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

/// Splits [`Batch::failures`] into the failed starts and the packed extension.
pub(super) fn split(failures: &[WireFailure]) -> (&[WireFailure], Option<&WireFailure>) {
    match failures {
        [failed @ .., packed] if packed.dot == NO_START => (failed, Some(packed)),
        failed => (failed, None),
    }
}

impl Batch {
    /// The starts that the sender could not carry out: `failures` without the entry that holds the extension.
    #[must_use]
    pub fn failed_starts(&self) -> &[WireFailure] {
        split(&self.failures).0
    }

    /// Unpacks the changes that have no field of their own.
    #[must_use]
    pub fn extension(&self) -> Extension {
        split(&self.failures).1.and_then(Extension::unpack).unwrap_or_default()
    }

    /// This batch with `extension` in place of the one that it had.
    #[must_use]
    pub fn extended(mut self, extension: &Extension) -> Self {
        self.failures.retain(|failure| failure.dot != NO_START);
        self.failures.extend(extension.pack());
        self
    }
}

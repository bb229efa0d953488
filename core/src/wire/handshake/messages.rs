//! The encoding of handshake messages: a fixed header that every version understands, then the body.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::error::HandshakeError;
use super::secret::HASH_LEN;
use crate::config::limits;
use crate::id::{Addr, Boot, Member};
use crate::util::hash::stable_hash;
use crate::wire::{bounded, codec};

/// The largest message before a link is authenticated, in bytes.
pub const HANDSHAKE_LIMIT: usize = 4 << 10;

const MAGIC: [u8; 4] = *b"PHUB";
/// The size of the header, in bytes.
pub(super) const HEADER_LEN: usize = MAGIC.len() + 5;

/// The type of a handshake message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum MessageKind {
    Hello = 1,
    Proof = 2,
    Taken = 3,
    Refusal = 255,
}

/// A node's introduction, sent before either side is authenticated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) cluster: SmolStr,
    pub(super) member: Member,
    pub(super) addr: Addr,
    pub(super) limits: u64,
    pub(super) nonce: [u8; HASH_LEN],
    /// The highest boot that the sender knows for the receiver's name. `None` in the initiator's hello, which is sent
    /// before the receiver's name is known.
    pub(super) known: Option<Boot>,
}

/// Proves that the sender holds the cluster's cookie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proof {
    /// As in [`Hello`]. If both nodes have the same name, it is instead how long the initiator has held that name, in
    /// milliseconds.
    pub(super) known: Option<Boot>,
    /// The initiator sends one MAC for each of its cookies. The responder sends one, for the cookie that matched.
    #[serde(with = "bounded::list")]
    pub(super) macs: Vec<[u8; HASH_LEN]>,
}

/// Reports which process holds the receiver's name. Sent only to authenticated peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Taken {
    pub(super) holder: Member,
    pub(super) addr: Addr,
    pub(super) mac: [u8; HASH_LEN],
}

/// The digest of the limits that two nodes must share.
pub(super) fn limits_digest() -> u64 {
    let shared = [limits::FRAME, limits::SPEC, limits::METADATA, limits::PAYLOAD, limits::BATCH];
    let bytes: Vec<u8> = shared.iter().flat_map(|limit| (*limit as u64).to_be_bytes()).collect();
    stable_hash(&bytes)
}

/// Encodes a handshake message: the header, then `body`.
pub(super) fn write<T: Serialize>(
    versions: &RangeInclusive<u16>,
    kind: MessageKind,
    body: &T,
) -> Result<Vec<u8>, HandshakeError> {
    let mut bytes = head(versions, kind);
    let room = HANDSHAKE_LIMIT - HEADER_LEN;
    codec::encode_body(body, room, &mut bytes).map_err(|_| HandshakeError::Malformed("it would be too large"))?;
    Ok(bytes)
}

/// Encodes a message header. A refusal is only a header, so it looks the same for every reason.
pub(super) fn head(versions: &RangeInclusive<u16>, kind: MessageKind) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_LEN + 192);
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&versions.start().to_be_bytes());
    bytes.extend_from_slice(&versions.end().to_be_bytes());
    bytes.push(kind as u8);
    bytes
}

/// Parses the header. Returns the negotiated protocol version, the message type, and the body's bytes.
pub(super) fn read_head<'a>(
    ours: &RangeInclusive<u16>,
    bytes: &'a [u8],
) -> Result<(u16, MessageKind, &'a [u8]), HandshakeError> {
    if bytes.len() > HANDSHAKE_LIMIT {
        return Err(HandshakeError::Malformed("a message is too large"));
    }
    let Some((magic, rest)) = bytes.split_first_chunk() else { return Err(HandshakeError::Stranger) };
    if *magic != MAGIC {
        return Err(HandshakeError::Stranger);
    }

    let Some((&[a, b, c, d, kind], body)) = rest.split_first_chunk() else {
        return Err(HandshakeError::Malformed("the header is truncated"));
    };

    let theirs = u16::from_be_bytes([a, b])..=u16::from_be_bytes([c, d]);
    let version = *ours.end().min(theirs.end());
    if theirs.is_empty() || version < *ours.start().max(theirs.start()) {
        return Err(HandshakeError::Version { ours: ours.clone(), theirs });
    }

    let kind = match kind {
        1 => MessageKind::Hello,
        2 => MessageKind::Proof,
        3 => MessageKind::Taken,
        255 => MessageKind::Refusal,
        _ => return Err(HandshakeError::Malformed("unknown message type")),
    };

    Ok((version, kind, body))
}

/// Decodes a message body, which must take up all of `bytes`.
pub(super) fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, HandshakeError> {
    codec::decode_body(bytes).map_err(|_| HandshakeError::Malformed("the body does not decode"))
}

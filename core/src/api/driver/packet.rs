//! A message between two nodes, as a driver sees it.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::{DropCause, Input, Lane};
use crate::id::Member;
use crate::wire::protocol::{Form, Message};
use crate::wire::{DecodeError, EncodeError, PROTOCOL, bounded, codec, tail, v10};

/// A message from one node to another. It is opaque: a driver queues, encodes and decodes it, and only nodes read it.
///
/// The serde implementations are for flight records (saved logs of a node's inputs). They store the encoded message,
/// whose first byte names its protocol version. To send a packet on a link, use [`Packet::encode_frame`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Packet(#[cfg(feature = "internals")] pub Message, #[cfg(not(feature = "internals"))] pub(crate) Message);

/// The kind of a [`Packet`], for logs and viewers. The `Debug` text of a message's body may change with any release.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Contents<'a> {
    /// A message that only keeps the link from being idle.
    Keepalive,
    /// A datagram of the membership protocol, with its length in bytes.
    Datagram(usize),
    /// A message for a hub of the receiver.
    Hub(&'a dyn fmt::Debug),
    /// A hub's message that the receiver is asked to forward to the given member.
    Relay(&'a Member, &'a dyn fmt::Debug),
    /// A hub's message that the sender forwards on behalf of the given member.
    Relayed(&'a Member, &'a dyn fmt::Debug),
    /// Any other message between two nodes.
    Other,
}

impl Packet {
    /// A message without content, which keeps a link from being idle.
    pub const KEEPALIVE: Self = Self(Message::Keepalive);

    /// Decodes the payload of one frame, in any of [`VERSIONS`](crate::wire::VERSIONS).
    ///
    /// # Errors
    /// When `bytes` are not exactly one message. A length field that exceeds the actual data causes no allocation.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(bytes).map(Self)
    }

    /// Appends the message to `out`, encoded in a link's protocol version,
    /// [`Peer::version`](crate::wire::Peer::version).
    ///
    /// # Errors
    /// When the message does not fit into a frame, or this build lacks the version. `out` is then unchanged.
    pub fn encode(&self, version: u16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        codec::encode_in(version, &self.0, out)
    }

    /// Like [`Packet::encode`], but appends a frame: the message preceded by its length.
    ///
    /// # Errors
    /// As for [`Packet::encode`].
    pub fn encode_frame(&self, version: u16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        codec::encode_frame(version, &self.0, out)
    }

    /// Like [`Packet::decode`], but a large payload shares the memory of `frame`.
    #[doc(hidden)]
    #[inline]
    pub fn decode_shared(frame: &Bytes) -> Result<Self, DecodeError> {
        tail::decode(frame).map(Self)
    }

    /// Like [`Packet::encode_frame`], but returns a large payload instead of copying it. Write the payload after `out`.
    #[doc(hidden)]
    #[inline]
    pub fn encode_frame_head(mut self, version: u16, out: &mut Vec<u8>) -> Result<Option<Bytes>, EncodeError> {
        tail::encode_frame(version, &mut self.0, out)
    }

    /// Whether the receiver may handle this packet ahead of its backlog, so that a busy node neither looks dead nor
    /// loses its lease.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.0.is_urgent()
    }

    /// Whether the receiver of a link of this version may handle this packet ahead of the mail that has arrived earlier.
    #[doc(hidden)]
    #[must_use]
    pub fn goes_ahead(&self, version: u16) -> bool {
        self.0.lane() != Lane::Mail && !v10::backlog::lacks_lanes(version)
    }

    /// The input with which a driver reports that its link has dropped this packet. `None` unless the packet has a cast,
    /// since the node repairs all other losses.
    #[must_use]
    pub fn loss_report(&self) -> Option<Input> {
        let (Message::Hub { hub, body } | Message::Relay { hub, body, .. } | Message::Relayed { hub, body, .. }) =
            &self.0
        else {
            return None;
        };

        let cast = body
            .as_call()
            .filter(|call| call.terms.form != Form::Call && !call.terms.waits_for_room())?;
        Some(Input::Dropped { hub: hub.clone(), id: cast.id.clone(), cause: DropCause::Link, count: 1 })
    }

    /// Returns the kind of this packet, for logs and viewers.
    #[must_use]
    pub fn contents(&self) -> Contents<'_> {
        match &self.0 {
            Message::Keepalive | Message::Ping => Contents::Keepalive,
            Message::Swim(bytes) => Contents::Datagram(bytes.len()),
            Message::Hub { body, .. } => Contents::Hub(body),
            Message::Relay { to, body, .. } => Contents::Relay(to, body),
            Message::Relayed { origin, body, .. } => Contents::Relayed(origin, body),
            _ => Contents::Other,
        }
    }
}

impl Serialize for Packet {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        self.encode(PROTOCOL, &mut bytes).map_err(ser::Error::custom)?;
        to.serialize_bytes(&bytes)
    }
}

impl<'de> Deserialize<'de> for Packet {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::decode(&bounded::bytes(from)?).map_err(de::Error::custom)
    }
}

impl fmt::Debug for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

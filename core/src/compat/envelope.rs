//! Envelopes: wrappers that carry newer messages and inputs inside the types of the frozen (deprecated) driver
//! interface.
//!
//! An envelope exists only between a node and an old driver. The frozen codec unwraps it, so the wire has the real
//! message.

use alloc::vec::Vec;

use bytes::Bytes;

use super::input::{Input, Request};
use super::message::{HubMessage, Message};
use crate::driver::{self, Packet};
use crate::id::{ChildId, HubId, RequestId};
use crate::protocol;
use crate::request::Target;
use crate::wire::codec::{decode_body, encode_body};
use crate::wire::{EncodeError, record};

/// The first bytes of an envelope. They distinguish it from a real membership datagram, which begins with the length of
/// a name and therefore never with 0.
const MARK: &[u8] = b"\0envelope";
/// The hub name and child id to which an input's envelope is addressed. That envelope is a cast (a one-way message to a
/// child), so it needs an address.
const ADDRESS: &str = "envelope";

/// Converts between two types with the same encoding: encodes `value`, and decodes the bytes as `T`.
fn transcode<T: serde::de::DeserializeOwned>(value: &impl serde::Serialize) -> Result<T, EncodeError> {
    let mut bytes = Vec::new();
    encode_body(value, usize::MAX, &mut bytes)?;
    decode_body(&bytes).map_err(|error| EncodeError::Unsupported(alloc::format!("{error}")))
}

impl Message {
    /// The message in this envelope; `None` if this is an ordinary message.
    pub(super) fn open(&self) -> Option<Packet> {
        let Self::Swim(bytes) = self else { return None };
        decode_body(bytes.strip_prefix(MARK)?).ok()
    }

    /// Returns `plain`, which is `packet` converted to the frozen (deprecated) type. If `plain` is `None` or would be
    /// mistaken for an envelope, wraps `packet` in an envelope instead.
    pub(super) fn or_envelope(plain: Option<Self>, packet: &Packet) -> Self {
        plain.filter(|plain| plain.open().is_none()).unwrap_or_else(|| {
            let mut bytes = MARK.to_vec();
            // A link would drop a message that cannot be encoded. A keep-alive, which does nothing, replaces it.
            encode_body(packet, usize::MAX, &mut bytes).map_or(Self::Keepalive, |()| Self::Swim(bytes.into()))
        })
    }
}

impl From<&Packet> for Message {
    fn from(packet: &Packet) -> Self {
        Self::or_envelope(transcode(packet).ok(), packet)
    }
}

/// Fails for a message that exceeds the limits of the wire.
impl TryFrom<&Message> for Packet {
    type Error = EncodeError;

    fn try_from(message: &Message) -> Result<Self, EncodeError> {
        if let Some(packet) = message.open() {
            return Ok(packet);
        }

        let mut message: protocol::Message = transcode(message)?;
        message.restore();
        Ok(Packet(message))
    }
}

impl HubMessage {
    /// Converts this message to the current type; `None` if it exceeds the limits of the wire.
    pub(super) fn raise(&self) -> Option<protocol::HubMessage> {
        let mut body: protocol::HubMessage = transcode(self).ok()?;
        body.restore_start();
        Some(body)
    }
}

impl Input {
    /// Converts an input to the frozen (deprecated) type. An input that this type cannot represent is wrapped in an
    /// envelope: a `Request::Cast` with the encoded input as its payload. Peers cannot forge an envelope, because
    /// requests come only from the node's own driver.
    pub(super) fn carrying(input: driver::Input) -> Self {
        Self::try_from(input).unwrap_or_else(|input| {
            let mut payload = MARK.to_vec();
            let encoded = record::encode(&input, &mut payload);
            let (Ok(()), Ok(hub), Ok(child)) = (encoded, HubId::new(ADDRESS), ChildId::new(ADDRESS)) else {
                return Self::Tick;
            };
            let request = Request::Cast { hub, to: Target::Child(child), payload: Bytes::from(payload) };
            Self::Request { id: RequestId(0), request }
        })
    }
}

/// Returns the input wrapped in `request` if that is an envelope; `None` for an ordinary request.
pub(super) fn open_input(request: &Request) -> Option<driver::Input> {
    match request {
        Request::Cast { hub, to, payload } if hub.as_str() == ADDRESS && to.id().as_str() == ADDRESS => {
            record::decode(payload.strip_prefix(MARK)?).ok().map(|(input, _)| input)
        }
        _ => None,
    }
}

/// Whether `input` is an envelope that could not be opened, because the input wrapped in it is unknown or exceeds a
/// limit.
pub(crate) fn is_envelope(input: &driver::Input) -> bool {
    matches!(input, driver::Input::Request { request: driver::Request::Cast { hub, payload, .. }, .. }
        if hub.as_str() == ADDRESS && payload.starts_with(MARK))
}

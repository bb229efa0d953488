//! Encodes and decodes the messages of the frozen (deprecated) driver interface.

use alloc::vec::Vec;

use super::message::{HubMessage, Message};
use crate::driver::Packet;
use crate::wire::codec::{decode_body, encode_versioned, framed};
use crate::wire::version::{FROZEN_TYPES_SINCE, OLDEST};
use crate::wire::{DecodeError, EncodeError, PROTOCOL, VERSIONS};

#[deprecated(note = "use `Packet::encode`")]
pub fn encode(message: &Message, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    encode_in(PROTOCOL, message, out)
}

#[deprecated(note = "use `Packet::encode`")]
pub fn encode_in(version: u16, message: &Message, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    // Encode directly where possible, without converting to `Packet`, so that the fields of a `Hello` message stay in
    // the order in which the caller gave them.
    if version >= FROZEN_TYPES_SINCE && VERSIONS.contains(&version) && message.open().is_none() {
        return encode_versioned(version, message, out);
    }
    Packet::try_from(message)?.encode(version, out)
}

#[deprecated(note = "use `Packet::encode_frame`")]
pub fn encode_frame(version: u16, message: &Message, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    framed(out, |out| encode_in(version, message, out))
}

#[deprecated(note = "use `Packet::decode`")]
pub fn decode(bytes: &[u8]) -> Result<Message, DecodeError> {
    let packet = Packet::decode(bytes)?;
    let plain = bytes.get(1..).and_then(|body| decode_body(body).ok());
    Ok(Message::or_envelope(plain, &packet))
}

impl Message {
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        // Hub messages are never urgent, so skip the conversion to `Packet` for them.
        let is_of_hub = matches!(self, Self::Hub { .. } | Self::Relay { .. } | Self::Relayed { .. });
        !is_of_hub && Packet::try_from(self).is_ok_and(|packet| packet.is_urgent())
    }

    #[must_use]
    pub fn since(&self) -> u16 {
        self.open().map_or(OLDEST, |packet| packet.0.since())
    }
}

impl HubMessage {
    #[must_use]
    pub fn since(&self) -> u16 {
        OLDEST
    }
}

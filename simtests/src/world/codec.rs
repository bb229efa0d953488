//! Encodes messages and decodes them again.

use process_hub_core::driver::{Input, Packet};
use process_hub_core::internals::{Message, decode, encode};
use process_hub_core::wire::{PREFIX, PROTOCOL};

/// Encodes `message` and decodes the result.
pub(crate) fn round_trip(message: &Message) -> Result<Message, String> {
    let mut bytes = Vec::new();
    encode(message, &mut bytes).map_err(|error| error.to_string())?;
    decode(&bytes).map_err(|error| error.to_string())
}

/// Whether the codec that does not copy large payloads agrees with the plain one, which `Links` uses.
pub(crate) fn agrees_without_copy(message: &Message) -> bool {
    let packet = Packet(message.clone());
    let mut plain = Vec::new();
    let mut frame = Vec::new();
    let is_encoded = packet.encode_frame(PROTOCOL, &mut plain).is_ok();
    let Ok(tail) = packet.encode_frame_head(PROTOCOL, &mut frame) else { return !is_encoded };
    frame.extend_from_slice(&tail.unwrap_or_default());
    frame == plain
        && Packet::decode_shared(&frame.split_off(PREFIX).into()).ok() == Packet::decode(&plain[PREFIX..]).ok()
}

/// Encodes `message`, applies `change` to the bytes, and decodes the result.
pub(crate) fn round_trip_mutated(message: &Message, change: impl FnOnce(&mut Vec<u8>)) -> Result<Message, String> {
    let mut bytes = Vec::new();
    encode(message, &mut bytes).map_err(|error| error.to_string())?;
    change(&mut bytes);
    decode(&bytes).map_err(|error| error.to_string())
}

/// Turns a message back into a frame: the oracles need the message, but an embedded driver lets its node decode.
pub(crate) fn undecoded(input: Input) -> Input {
    let mut bytes = Vec::new();
    match input {
        Input::Message { from, message } if encode(&message.0, &mut bytes).is_ok() => {
            Input::Frame { from, bytes: bytes.into() }
        }
        other => other,
    }
}

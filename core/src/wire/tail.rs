//! Encodes and decodes the large payload of a call, reply or datagram without copying it.
//!
//! Such a payload is the tail of its frame. So the head of the frame is the same message with a short payload, except
//! for the payload's length. The bytes on the wire are those of [`codec`]. Links of an older version copy all payloads.

use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::codec::{self, DecodeError, EncodeError};
use super::frame::{PREFIX, prefix};
use super::version::{ENCODING, PROTOCOL};
use crate::config::limits;
use crate::wire::protocol::{HubMessage, Message, WireCall};

/// The smallest payload that is not copied. A decoded payload keeps the whole buffer of its frame alive.
const MIN_ZERO_COPY_LEN: usize = 128 << 10;
/// The most bytes before a payload: the names of a hub and a child, and some numbers.
const MAX_HEAD_LEN: usize = 512;
/// The size of a large payload's encoded length.
const LENGTH_PREFIX_LEN: usize = 5;

/// The payload with which the encoded message ends.
fn tail(message: &mut Message) -> Option<&mut Bytes> {
    let Message::Hub { body, .. } = message else { return None };
    match body {
        HubMessage::Call(WireCall { payload, .. })
        | HubMessage::CallReply { reply: Ok(payload), .. }
        | HubMessage::Datagram { payload } => Some(payload),
        _ => None,
    }
}

/// The bytes with which bincode announces a payload. `None` unless the payload is large and within its limit.
fn length_prefix(len: usize) -> Option<[u8; LENGTH_PREFIX_LEN]> {
    let [a, b, c, d] = u32::try_from(len).ok()?.to_le_bytes();
    (MIN_ZERO_COPY_LEN..=limits::PAYLOAD)
        .contains(&len)
        .then_some([252, a, b, c, d])
}

/// Appends a frame to `out`. Takes a large payload out of `message` and returns it: it belongs after `out`.
pub(crate) fn encode_frame(
    version: u16,
    message: &mut Message,
    out: &mut Vec<u8>,
) -> Result<Option<Bytes>, EncodeError> {
    if version != PROTOCOL {
        return codec::encode_frame(version, message, out).map(|()| None);
    }

    let large = tail(message).and_then(|payload| Some((length_prefix(payload.len())?, mem::take(payload))));
    let start = out.len();
    codec::encode_frame(version, message, out)?;

    let Some((length, payload)) = large else { return Ok(None) };
    out.pop();
    out.extend(length);

    let prefix = prefix(out.len() - start - PREFIX + payload.len()).inspect_err(|_| out.truncate(start));
    out[start..start + PREFIX].copy_from_slice(&prefix.map_err(|_| EncodeError::TooLarge)?);
    Ok(Some(payload))
}

/// Decodes a message, whose large payload shares the memory of `frame`.
pub(crate) fn decode(frame: &Bytes) -> Result<Message, DecodeError> {
    decode_large(frame).map_or_else(|| codec::decode(frame), Ok)
}

fn decode_large(frame: &Bytes) -> Option<Message> {
    if frame.first() != Some(&ENCODING) {
        return None;
    }

    let mut heads = frame
        .get(..MIN_ZERO_COPY_LEN)?
        .windows(LENGTH_PREFIX_LEN)
        .take(MAX_HEAD_LEN)
        .enumerate();
    let (at, _) = heads.find(|(at, bytes)| {
        length_prefix(frame.len() - at - LENGTH_PREFIX_LEN).is_some_and(|length| length == *bytes)
    })?;

    // Try the head with a payload of one byte, which fails if those bytes only look like a length. The length of an
    // empty payload could complete a number that has begun in the head.
    let mut message = codec::decode(&[&frame[..at], &[1, 0]].concat()).ok()?;
    *tail(&mut message).filter(|payload| payload.len() == 1)? = frame.slice(at + LENGTH_PREFIX_LEN..);
    Some(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ChildId, HubId};
    use crate::wire::VERSIONS;

    /// The messages that end with a payload, with the longest names.
    fn messages(number: u64, len: usize) -> [Message; 3] {
        let payload = Bytes::from(alloc::vec![252; len]);
        let id = ChildId::new("c".repeat(ChildId::MAX_LEN)).unwrap();
        let bodies = [
            HubMessage::Call(WireCall::plain(number, id, u64::MAX - 9, payload.clone())),
            HubMessage::CallReply { number, reply: Ok(payload.clone()) },
            HubMessage::Datagram { payload },
        ];
        bodies.map(|body| Message::Hub { hub: HubId::new("h".repeat(HubId::MAX_LEN)).unwrap(), body })
    }

    /// Encodes and decodes in both ways, and returns whether each direction has avoided the copy.
    fn compare(version: u16, mut message: Message) -> (bool, bool) {
        let mut plain = alloc::vec![7];
        let mut head = alloc::vec![7];
        let expected = codec::encode_frame(version, &message, &mut plain);
        let rest = encode_frame(version, &mut message, &mut head);
        assert_eq!(rest.clone().map(drop), expected);
        let rest = rest.ok().flatten();
        assert!([&head, rest.as_deref().unwrap_or_default()].concat() == plain);

        let frame = Bytes::copy_from_slice(plain.get(1 + PREFIX..).unwrap_or_default());
        let mut decoded = decode(&frame);
        assert!(decoded == codec::decode(&frame));
        let payload = decoded.as_mut().ok().and_then(tail);
        (rest.is_some(), payload.is_some_and(|payload| frame.as_ptr_range().contains(&payload.as_ptr())))
    }

    #[test]
    fn large_payloads_have_the_usual_bytes_and_are_not_copied() {
        for len in [0, MIN_ZERO_COPY_LEN - 1, MIN_ZERO_COPY_LEN, limits::PAYLOAD, limits::PAYLOAD + 1] {
            let is_large = length_prefix(len).is_some();
            for message in messages(u64::MAX, len) {
                assert_eq!(compare(*VERSIONS.end(), message.clone()), (is_large, is_large), "{len} bytes");
                compare(*VERSIONS.start(), message);
            }
        }
    }

    #[test]
    fn a_number_that_looks_like_a_length_does_not_mislead() {
        let replies = (MIN_ZERO_COPY_LEN..MIN_ZERO_COPY_LEN + 12)
            .map(|number| messages(number as u64, MIN_ZERO_COPY_LEN)[1].clone());
        let fallbacks = replies.filter(|reply| compare(*VERSIONS.end(), reply.clone()) == (true, false));
        assert_eq!(fallbacks.count(), 1);
    }

    #[test]
    fn damaged_frames_get_the_usual_error() {
        for message in messages(1, MIN_ZERO_COPY_LEN) {
            let mut frame = Vec::new();
            codec::encode(&message, &mut frame).unwrap();
            for at in 0..frame.len() - MIN_ZERO_COPY_LEN {
                let mut damaged = frame.clone();
                damaged[at] ^= 0x81;
                assert!(codec::decode(&damaged) == decode(&damaged.into()), "byte {at}");
            }

            let (head, rest) = frame.split_at(frame.len() - MIN_ZERO_COPY_LEN - LENGTH_PREFIX_LEN);
            for extra in [&[0][..], &[1], &[2], &[251], &[251, 0], &[251, 1], &[252, 0, 0, 0], &[252, 1, 0]] {
                let padded = [head, extra, rest].concat();
                assert!(codec::decode(&padded) == decode(&padded.into()), "{extra:?}");
            }
            frame.push(0);
            assert_eq!(decode(&frame.into()).err(), Some(DecodeError::Trailing(1)));
        }
    }
}

//! Reads the steps of flight records in format 1.4. Nothing writes this format.
//!
//! It has today's bytes, except that a message is stored field by field in the types of protocol 10, and not as a
//! frame. A `max_protocol` that this build does not speak is read as the oldest version that it speaks.

use crate::driver::{Input, Packet, Request};
use crate::id::Member;
use crate::time::Time;
use crate::wire::version::OLDEST;
use crate::wire::{DecodeError, v10};

/// The tag of [`Input::Message`].
const MESSAGE: u32 = 1;

/// Decodes the time and the input at the start of `bytes`. Also returns their length in bytes.
pub(super) fn decode(bytes: &[u8]) -> Result<((Time, Input), usize), DecodeError> {
    if let ((now, MESSAGE), head) = super::decode::<(Time, u32)>(bytes)? {
        let ((from, message), used) = super::decode::<(Member, v10::Message)>(&bytes[head..])?;
        return Ok(((now, Input::Message { from, message: Packet(message.into()) }), head + used));
    }

    let ((now, mut input), used) = super::decode(bytes)?;
    if let Input::Request { request: Request::OpenHub(_, options), .. } = &mut input {
        options.max_protocol = options.max_protocol.max(OLDEST);
    }
    Ok(((now, input), used))
}

//! Marks the arguments that a sender requires, so that a reader without such a parameter refuses the message.
//!
//! A mark is a MessagePack header that is wider than necessary. It changes no value: a reader that does not know marks
//! reads the same message, and a digest of the message stays the same.

use bytes::Bytes;
use process_hub_core::config::limits;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Layout, Parameter, Signature};
use crate::pack::Splitter;
use crate::pack::parts::{self, Parts};
use crate::{Error, PACK_PREFIX, check_size, sealed, write};

/// The headers of a list whose items are all required, or all but the last. With a shorter header only the first is.
const ALL_REQUIRED: u8 = 0xdd;
const LAST_OPTIONAL: u8 = 0xdc;

/// Like [`encode`](crate::encode), and marks the required arguments. `signatures` describe `T`.
///
/// # Errors
/// As [`encode`](crate::encode).
pub fn encode_message<T: Serialize + DeserializeOwned>(message: &T, signatures: &[Signature]) -> Result<Bytes, Error> {
    marked_within(limits::PAYLOAD, signatures, &|room| write(message, room, || sealed(message)))
}

/// Like [`encode_named`](crate::encode_named), and marks the required arguments. `signatures` describe `T`.
///
/// # Errors
/// As [`encode_named`](crate::encode_named).
pub fn encode_named<T: Serialize>(message: &T, signatures: &[Signature], limit: usize) -> Result<Bytes, Error> {
    marked_within(limit, signatures, &|room| write(message, room, || None))
}

/// Encodes a message in the first form that takes at most so many bytes, or else in the shortest.
type Write<'a> = &'a dyn Fn(usize) -> Result<Vec<u8>, Error>;

fn marked_within(limit: usize, signatures: &[Signature], write: Write<'_>) -> Result<Bytes, Error> {
    let plain = write(limit)?;
    let Some(mut bytes) = marked(&plain, signatures) else { return check_size(plain, limit) };

    if plain.len() <= limit && bytes.len() > limit {
        // Only the marks do not fit, and a denser form may have room for them.
        let shortest = write(0)?;
        bytes = marked(&shortest, signatures).unwrap_or(shortest);
    }

    check_size(bytes, limit)
}

/// `None` if the message needs no mark.
fn marked(bytes: &[u8], signatures: &[Signature]) -> Option<Vec<u8>> {
    if signatures.is_empty() {
        return None;
    }

    let (mut splitter, value) = Splitter::new(bytes.strip_prefix(&PACK_PREFIX)?)?;
    let (name, content) = splitter.variant(value)?;
    let method = signatures.iter().find(|it| it.names.contains(&name))?;

    // Only a map can omit an argument for its default.
    let layout = method.layout();
    let is_required = |it: &Parameter| !(it.is_optional() || it.has_default && layout == Layout::Map);
    let last_required = method.parameters.iter().rposition(is_required)?;

    let mut out = Vec::with_capacity(bytes.len() + 4 * (method.parameters.len() + 1));
    out.extend(&bytes[..bytes.len() - value.len()]);
    parts::push_map_header(&mut out, 1);
    parts::push_name(&mut out, name, true);

    match layout {
        Layout::Map => {
            let Parts::Map(entries) = splitter.split(content)? else { return None };
            parts::push_map_header(&mut out, entries.len());
            for entry in entries {
                let name = entry.name?;
                let parameter = method.parameters.iter().find(|it| it.name == name);
                parts::push_name(&mut out, name, parameter.is_some_and(is_required));
                out.extend(entry.value);
            }
        }
        Layout::List if last_required > 0 => {
            let mut items = content;
            let len = rmp::decode::read_array_len(&mut items).ok()?;
            if last_required + 1 == method.parameters.len() {
                out.push(ALL_REQUIRED);
                out.extend(len.to_be_bytes());
            } else {
                out.push(LAST_OPTIONAL);
                out.extend(u16::try_from(len).ok()?.to_be_bytes());
            }
            out.extend(items);
        }
        Layout::Nothing | Layout::Value | Layout::List => out.extend(content),
    }

    Some(out)
}

/// How many of its `len` items a list requires, in a message with a marked name.
pub(super) fn count_in_list(list: &[u8], len: usize) -> usize {
    match list.first() {
        Some(&ALL_REQUIRED) => len,
        Some(&LAST_OPTIONAL) => len.saturating_sub(1),
        _ => 1,
    }
}

//! One child's watches, and the form in which they travel. The typed driver and embedded nodes share both.
//!
//! [`WatchFrom::CurrentMark`] has no tag on the wire. It travels as two entries: the end of the watch, and then its mark.

use alloc::vec::Vec;

use bincode::config::standard;
use bytes::Bytes;

use crate::driver::held::Held;
use crate::id::{ChildId, HubId};
use crate::monitor::WatchFrom;

type Name = (HubId, ChildId);
/// A watch on its way. One that is over has no beginning.
type Packed = (Name, Option<WatchFrom>);
/// The bound on an entry, so that a damaged length allocates little.
const MAX_ENTRY_BYTES: usize = 4_096;

/// The watches of one instance. A watch is open until it has reported to the child.
pub type WatchList<T> = Held<Name, T>;

impl<T> WatchList<T> {
    /// The bytes for [`Belongings::watches`](crate::driver::Belongings::watches).
    pub fn pack(&self, beginning: impl Fn(&T) -> WatchFrom) -> Bytes {
        let over = self.ended().map(|name| (name, None));
        encode(self.open.iter().map(|(name, watch)| (name, Some(beginning(watch)))).chain(over))
    }

    /// Reads a predecessor's watches, for [`inherited`](Self::inherited).
    ///
    /// # Errors
    /// When the bytes are not from [`pack`](Self::pack).
    pub fn unpack(mut bytes: &[u8]) -> Result<Vec<Packed>, &'static str> {
        let mut all: Vec<Packed> = Vec::new();
        while !bytes.is_empty() {
            let (entry, len) = bincode::serde::decode_from_slice(bytes, standard().with_limit::<MAX_ENTRY_BYTES>())
                .map_err(|_| "its watches are in an unknown form: run the same driver on both nodes")?;
            bytes = &bytes[len..];

            match (all.last_mut(), entry) {
                (Some((ended, from @ None)), (name, Some(WatchFrom::Mark(mark)))) if *ended == name => {
                    *from = Some(WatchFrom::CurrentMark(mark));
                }
                (_, entry) => all.push(entry),
            }
        }

        Ok(all)
    }
}

fn encode<'a>(entries: impl Iterator<Item = (&'a Name, Option<WatchFrom>)>) -> Bytes {
    let mut bytes = Vec::new();
    // Names and numbers always encode.
    let mut append = |entry: (&Name, Option<WatchFrom>)| {
        bytes.extend(bincode::serde::encode_to_vec(entry, standard()).unwrap_or_default());
    };

    for (name, from) in entries {
        if let Some(WatchFrom::CurrentMark(mark)) = from {
            append((name, None));
            append((name, Some(WatchFrom::Mark(mark))));
        } else {
            append((name, from));
        }
    }
    bytes.into()
}

/// Replaces the beginnings of packed watches, where `advance` returns one. Leaves a custom driver's own form as it is.
pub(crate) fn advance_marks(packed: &mut Bytes, mut advance: impl FnMut(&Name, WatchFrom) -> Option<WatchFrom>) {
    let Ok(mut entries) = WatchList::<()>::unpack(packed) else { return };

    let mut has_changed = false;
    for (name, from) in &mut entries {
        if let Some(advanced) = from.and_then(|from| advance(name, from)) {
            *from = Some(advanced);
            has_changed = true;
        }
    }

    if has_changed {
        *packed = encode(entries.iter().map(|(name, from)| (name, *from)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::WatchMark;

    #[test]
    fn a_current_mark_travels_as_two_entries() {
        let name = (HubId::new("h").unwrap(), ChildId::new("c").unwrap());
        let entry = Some(WatchFrom::CurrentMark(WatchMark(0, 7)));

        let packed = encode([(&name, entry)].into_iter());
        assert_eq!(&packed[..], b"\x01h\x01c\x00\x01h\x01c\x01\x02\x00\x07");
        assert_eq!(WatchList::<()>::unpack(&packed).unwrap(), [(name, entry)]);
    }
}

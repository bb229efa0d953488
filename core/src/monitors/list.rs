//! One child's watches, and the form in which they travel. The typed driver and embedded nodes share both.

use alloc::vec::Vec;

use bincode::config::standard;
use bytes::Bytes;

use crate::driver::Held;
use crate::id::{ChildId, HubId};
use crate::monitor::{WatchFrom, WatchMark};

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
        let mut all = Vec::new();
        while !bytes.is_empty() {
            let (entry, len) = bincode::serde::decode_from_slice(bytes, standard().with_limit::<MAX_ENTRY_BYTES>())
                .map_err(|_| "its watches are in an unknown form: run the same driver on both nodes")?;
            all.push(entry);
            bytes = &bytes[len..];
        }

        Ok(all)
    }
}

fn encode<'a>(entries: impl Iterator<Item = (&'a Name, Option<WatchFrom>)>) -> Bytes {
    // Names and numbers always encode.
    entries
        .flat_map(|entry| bincode::serde::encode_to_vec(entry, standard()).unwrap_or_default())
        .collect()
}

/// Replaces the marks in packed watches. Leaves a custom driver's own form as it is.
pub(super) fn change_marks(packed: &mut Bytes, change: impl Fn(&Name, WatchMark) -> WatchMark) {
    let Ok(mut entries) = WatchList::<()>::unpack(packed) else { return };

    let mut has_changed = false;
    for (name, from) in &mut entries {
        if let Some(WatchFrom::Mark(mark)) = from {
            let new = change(name, *mark);
            has_changed |= new != *mark;
            *mark = new;
        }
    }

    if has_changed {
        *packed = encode(entries.iter().map(|(name, from)| (name, *from)));
    }
}

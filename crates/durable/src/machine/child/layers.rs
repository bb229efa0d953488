//! A child's rows in memory. A read looks in the open layer, the write under way, the cache, and then the store.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;

use crate::machine::Changes;
use crate::record::ENTRY;
use crate::record::rows::{Name, PREFIX};
use crate::store::{Entry, Version};

#[derive(Debug, Default)]
pub(super) struct Layers {
    /// The changes since the last write began.
    open: Changes,
    /// The write under way: the version that it gives the head, and its changes.
    writing: Option<(Option<Version>, Changes)>,
    reading: Option<Reading>,
    /// Rows as the store has them, and rows that it is known not to have.
    cache: Changes,
    cache_bytes: usize,
    /// The rows that the next call needs. They stay cached, since a read of one could otherwise evict another for ever.
    pub(super) pinned: Vec<Bytes>,
}

/// A read is under way. Rule 24: the store may answer it from before or after any write that was unconfirmed when the
/// read left. So these writes' changes are kept until it returns.
#[derive(Debug)]
struct Reading {
    versions: Vec<Option<Version>>,
    landed: Changes,
    landed_bytes: usize,
}

/// The memory of a row in a layer, whose nodes are about half full.
fn size(key: &Bytes, row: Option<&Entry>) -> usize {
    4 * ENTRY + key.len() + row.map_or(0, |entry| entry.value.len())
}

impl Layers {
    pub(super) fn put(&mut self, entry: Entry) {
        self.open.insert(entry.key.clone(), Some(entry));
    }

    pub(super) fn remove(&mut self, key: Bytes) {
        self.open.insert(key, None);
    }

    /// How many entries the next write appends to logs.
    pub(super) fn appended(&self) -> usize {
        self.open
            .values()
            .flatten()
            .filter(|entry| entry.key.get(PREFIX) == Some(&b'l'))
            .count()
    }

    /// The changes that a read under way may not see, the oldest first. Rule 23: they include the write under way.
    pub(super) fn changes(&self) -> impl DoubleEndedIterator<Item = &Changes> {
        let landed = self.reading.iter().map(|reading| &reading.landed);
        let writing = self.writing.iter().map(|(_, changes)| changes);
        landed.chain(writing).chain([&self.open])
    }

    /// The row with this key, or its absence. `None` if only the store can tell.
    pub(super) fn get(&self, key: &Bytes) -> Option<Option<&Entry>> {
        self.changes()
            .rev()
            .chain([&self.cache])
            .find_map(|layer| layer.get(key))
            .map(Option::as_ref)
    }

    /// Closes the open layer for the write with this version, and returns its puts and removals.
    pub(super) fn begin_write(&mut self, version: Option<Version>) -> (Vec<Entry>, Vec<Bytes>) {
        invariant!(self.writing.is_none(), "a child has two writes under way");
        if let Some(reading) = &mut self.reading {
            reading.versions.push(version);
        }

        let (_, changes) = self.writing.insert((version, std::mem::take(&mut self.open)));
        let removals = changes.iter().filter(|(_, row)| row.is_none()).map(|(key, _)| key.clone());
        (changes.values().flatten().cloned().collect(), removals.collect())
    }

    /// The write under way has landed. The cache keeps about `room` bytes.
    pub(super) fn end_write(&mut self, room: usize) {
        let Some((_, mut changes)) = self.writing.take().filter(|(_, changes)| !changes.is_empty()) else { return };
        for (key, row) in &changes {
            let Some(old) = self.cache.remove(key) else { continue };
            self.cache_bytes -= size(key, old.as_ref());
            // A named key is rarely needed again.
            if !matches!(key.get(PREFIX..).and_then(Name::of), Some(Name::Named(_))) {
                self.remember(key.clone(), row.clone());
            }
        }

        self.trim(2 * room);
        if let Some(reading) = &mut self.reading {
            reading.landed_bytes += changes.iter().map(|(key, row)| size(key, row.as_ref())).sum::<usize>();
            reading.landed.append(&mut changes);
        }
    }

    /// A read leaves while `stored` is the confirmed version of the head.
    pub(super) fn begin_read(&mut self, stored: Option<Version>) {
        let versions = self.writing.iter().map(|(version, _)| *version).chain([stored]).collect();
        self.reading = Some(Reading { versions, landed: Changes::new(), landed_bytes: 0 });
    }

    /// Whether the read under way may use rows that the store had beside a head of this version.
    pub(super) fn accepts(&self, version: Option<Version>) -> bool {
        self.reading.as_ref().is_some_and(|reading| reading.versions.contains(&version))
    }

    /// Caches the result of the read under way, after emptying a cache that has more than `room` bytes.
    pub(super) fn cache(&mut self, rows: Changes, room: usize) {
        self.trim(room);
        for (key, row) in rows {
            let landed = self.reading.as_ref().and_then(|it| it.landed.get(&key)).cloned();
            self.remember(key, landed.unwrap_or(row));
        }
    }

    pub(super) fn end_read(&mut self) {
        self.reading = None;
    }

    pub(super) fn cache_bytes(&self) -> usize {
        self.cache_bytes
    }

    /// The size of the stored changes that are kept for the read under way.
    pub(super) fn landed_bytes(&self) -> usize {
        self.reading.as_ref().map_or(0, |reading| reading.landed_bytes)
    }

    fn remember(&mut self, key: Bytes, row: Option<Entry>) {
        self.cache_bytes += size(&key, row.as_ref());
        self.cache_bytes -= self.cache.insert(key.clone(), row).map_or(0, |old| size(&key, old.as_ref()));
    }

    fn trim(&mut self, room: usize) {
        if self.cache_bytes > room {
            reached!(Cache);
            self.cache.retain(|key, _| self.pinned.contains(key));
            self.cache_bytes = self.cache.iter().map(|(key, row)| size(key, row.as_ref())).sum();
        }
    }
}

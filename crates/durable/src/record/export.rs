//! A child in an export. One without rows is its stored record. One with rows is a sequence of *parts*: `PHP`, the
//! format's number in one byte, a [`Part`] encoded like format 3 of a record, and the same hash as a record has.
//!
//! Format 2 *seals* either form: `PHP`, the number 2, the hash of `KIND/ID` in eight bytes, and the record or part.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;
use process_hub_typed::core::hashing::stable_hash;
use serde::{Deserialize, Serialize};

use super::import::Terms;
use super::rows::{Area, Name, PREFIX, RowIndex};
use super::spill::is_queued;
use super::{ENTRY, LATEST, Record, decode_value, encode_value, is_default};
use crate::store::{Entry, Key, RowPage, RowRead, Select, Version};
use crate::wire::{Refusal, Why};

const MAGIC: &[u8; 3] = b"PHP";
const FORMAT: u8 = 1;
const SEALED: &[u8; 4] = b"PHP\x02";
/// The longest name that a store takes.
const LONGEST_NAME: usize = (2 << 10) - PREFIX;
/// The names of stored events lie from the first to below the second. Only a move copies them.
const EVENTS_START: &[u8] = b"e";
const EVENTS_END: &[u8] = b"f";
/// The system area follows the data, and begins with this name.
const SYSTEM: &[u8] = b"c";

/// A row's name, value and expiry.
pub(crate) type Exported = (Bytes, Bytes, Option<u64>);

/// A place in the export of one child.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mark {
    /// The hash of the exported head's version.
    pub(crate) export: u64,
    /// How many rows precede this place.
    pub(crate) rows: u64,
    /// The lowest name that may follow. Empty at the beginning.
    pub(crate) from: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Part {
    pub(crate) start: Mark,
    pub(crate) rows: Vec<Exported>,
    pub(crate) end: End,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum End {
    /// Where the next part begins.
    More(Mark),
    /// The head, and the count of the rows in all parts.
    Head(Box<Record>, u64),
}

impl Mark {
    pub(crate) fn first(version: Version) -> Self {
        Self { export: stable_hash(&version.0), ..Self::default() }
    }
}

impl Part {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = [MAGIC, &[FORMAT][..], &encode_value(self)].concat();
        bytes.extend(stable_hash(&bytes).to_le_bytes());
        bytes.into()
    }

    /// Reads a part, or a record as a part without rows.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        let invalid = |text| Refusal::new(Why::BadMessage, text);
        let damaged = || invalid("its exported record is damaged: leave it out, or take another export");
        let unless_newer = |refusal: Refusal| if refusal.why == Why::Newer { refusal } else { damaged() };
        let Some([format, ..]) = bytes.strip_prefix(MAGIC) else {
            let record = Record::decode(bytes).map_err(unless_newer)?;
            if !record.is_whole() {
                return Err(invalid("its exported record lacks its rows: export it with this release"));
            }
            return Ok(Self { start: Mark::default(), rows: Vec::new(), end: End::Head(record.into(), 0) });
        };

        if *format > FORMAT {
            return Err(Refusal::new(Why::Newer, "a later release has exported it: upgrade this node"));
        }

        let intact = bytes
            .split_last_chunk()
            .filter(|(hashed, hash)| stable_hash(hashed) == u64::from_le_bytes(**hash));
        let body = intact
            .and_then(|(hashed, _)| hashed.get(MAGIC.len() + 1..))
            .ok_or_else(damaged)?;
        let part: Self = decode_value(body).map_err(unless_newer)?;
        let (End::More(Mark { rows: count, .. }) | End::Head(_, count)) = part.end;
        let fits = |(name, _, expires_ms): &Exported| name.len() <= LONGEST_NAME && *expires_ms <= Some(LATEST);
        let is_counted = part.start.rows.checked_add(part.rows.len() as u64) == Some(count);
        if is_counted && part.rows.iter().all(fits) {
            Ok(part)
        } else {
            Err(damaged())
        }
    }

    /// Moves spilled queues into the head. Returns false if the child has further parts, or its head would exceed `room`
    /// bytes.
    pub(crate) fn unspill(&mut self, room: usize) -> bool {
        let queued: Vec<_> = self.rows.extract_if(.., |(name, ..)| is_queued(name)).collect();
        let is_first = self.is_first();
        match &mut self.end {
            End::Head(head, _) if head.spilled.is_some() => {
                let is_read = queued.iter().all(|(name, value, _)| head.take_item(name, value));
                head.unspill();
                is_first && is_read && head.size() <= room
            }
            _ => queued.is_empty(),
        }
    }

    pub(crate) fn is_first(&self) -> bool {
        self.start.from.is_empty()
    }

    pub(crate) fn head(&self) -> Option<&Record> {
        if let End::Head(head, _) = &self.end { Some(head) } else { None }
    }
}

fn name_hash(kind: &str, id: &str) -> [u8; 8] {
    stable_hash(format!("{kind}/{id}").as_bytes()).to_le_bytes()
}

/// Ties an exported record to its child. Rule 83: a copy under another id would share the original's id as a sender, and
/// receivers would take the original's messages for repeats.
pub(crate) fn seal(kind: &str, id: &str, record: &[u8]) -> Bytes {
    [&SEALED[..], &name_hash(kind, id), record].concat().into()
}

/// The record within a seal, or `None` if `bytes` has no seal.
pub(crate) fn unseal<'a>(kind: &str, id: &str, bytes: &'a [u8]) -> Result<Option<&'a [u8]>, &'static str> {
    let problem =
        "its record was exported under another kind or id: import it under its own, or copy its state with a call";
    bytes
        .strip_prefix(SEALED)
        .map(|rest| rest.strip_prefix(&name_hash(kind, id)).ok_or(problem))
        .transpose()
}

/// Collects the rows of one part, which has room for all rows of a child that would fit one record. Rule 43: all rows of
/// all parts belong to one version of the head.
pub(crate) struct Collector<'a> {
    terms: Terms,
    version: Version,
    head: &'a Record,
    start: Mark,
    rows: Vec<Exported>,
    bytes: usize,
    /// The lowest name that has not been read. `None` after the last.
    next: Option<Bytes>,
}

impl<'a> Collector<'a> {
    /// `None` if the parts before `start` belong to another version.
    pub(crate) fn new(terms: Terms, (version, head): (Version, &'a Record), start: Mark) -> Option<Self> {
        let is_same = start.export == Mark::first(version).export;
        is_same.then(|| Self {
            terms,
            version,
            head,
            next: Some(start.from.clone()),
            start,
            rows: Vec::new(),
            bytes: 0,
        })
    }

    fn room(&self) -> usize {
        2 * self.terms.sizes.record
    }

    /// The size of the rows so far.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn after(&self, from: &[u8], last: Option<&[u8]>) -> Option<Bytes> {
        let name = last.and_then(|key| key.get(PREFIX..)).filter(|_| self.terms.keeps_events);
        name.map(successor).or_else(|| after(from, last))
    }

    /// The next read of the child `key`, unless the part is complete.
    pub(crate) fn read(&mut self, key: &Key) -> Option<RowRead> {
        loop {
            let from = self.next.as_ref().filter(|_| self.bytes < self.room())?;
            if let Some(select) = self.head.rows_from(from) {
                let limit = self.terms.sizes.record / ENTRY + 1;
                return Some(RowRead { key: key.clone(), select, limit, value_bytes: Some(self.room()) });
            }
            self.next = after(from, None);
        }
    }

    /// Takes the result of that read. `None` if the child has changed.
    pub(crate) fn with(mut self, read: &RowRead, page: RowPage) -> Option<Self> {
        if page.version != Some(self.version) {
            return None;
        }

        let from = self.next.take()?;
        let last = page.entries.last().filter(|_| read.is_full(&page.entries));
        self.next = self.after(&from, last.map(|entry| &*entry.key));

        let exported = page
            .entries
            .into_iter()
            .filter(|entry| self.terms.keeps_events || is_counted(entry));
        for entry in exported {
            let key = entry.key.clone();
            self.bytes += ENTRY / 4 + key.len() + entry.value.len();
            self.rows
                .extend(self.head.readable_event(&entry).or_else(|| self.head.exported(entry)));

            if self.bytes >= self.room() {
                self.next = self.after(&from, Some(&key));
                break;
            }
        }

        Some(self)
    }

    pub(crate) fn finish(self) -> Part {
        let Self { head, start, rows, next, .. } = self;
        let count = start.rows.saturating_add(rows.len() as u64);
        let more = |from| End::More(Mark { export: start.export, rows: count, from });
        let end = next.map_or_else(|| End::Head(head.clone().into(), count), more);
        Part { start, rows, end }
    }
}

impl Record {
    /// Whether the record is all of the child.
    pub(crate) fn is_whole(&self) -> bool {
        is_default(&self.rows) && self.outbox.parked_rows == 0 && self.spilled.is_none() && !self.is_importing
    }

    /// The read of the rows that an export takes next, if the area of `from` has any.
    pub(crate) fn rows_from(&self, from: &[u8]) -> Option<Select> {
        let key = |name| self.rows.key_in(area_of(from), name);
        Some(Select::Ascending(key(from)?, key(b"\xff")?))
    }

    /// The row as it is exported, unless it is an event or was trimmed from its log.
    pub(crate) fn exported(&self, Entry { key, value, expires_ms }: Entry) -> Option<Exported> {
        let name = key.slice(PREFIX.min(key.len())..);
        let is_kept = |(log, number): (&[u8], &[u8; 8])| {
            let bounds = str::from_utf8(log.strip_suffix(b"\0")?)
                .ok()
                .and_then(|log| self.rows.logs.get(log))?;
            Some(u64::from_be_bytes(*number) >= bounds.first)
        };
        let is_trimmed = name.strip_prefix(b"l").and_then(<[u8]>::split_last_chunk).and_then(is_kept) == Some(false);
        (!is_trimmed && !name.starts_with(EVENTS_START)).then_some((name, value, expires_ms))
    }

    /// The row as a move exports it, if it is an event that no deletion has ended.
    fn readable_event(&self, entry: &Entry) -> Option<Exported> {
        let Name::Event(at) = Name::of(entry.key.get(PREFIX..)?)? else { return None };
        let is_readable = at.number >= self.rows.first_event(at.epoch);
        is_readable.then(|| (entry.key.slice(PREFIX..), entry.value.clone(), entry.expires_ms))
    }

    /// Takes the child's keys, queues and parked messages back from these rows. Returns false if a row is none of these,
    /// or the record would exceed `room` bytes.
    pub(crate) fn fold(&mut self, rows: &[Exported], expiry_ms: u64, room: usize) -> bool {
        let room = room.max(self.size());
        let take = |(name, value, expires_ms): &Exported| match Name::of(name) {
            Some(Name::Caller(_) | Name::Named(_)) => {
                expires_ms.is_some_and(|at_ms| at_ms <= expiry_ms) || self.keys.move_in(name, value).is_ok()
            }
            Some(Name::Parked(number)) => {
                decode_value(value).map(|sent| self.outbox.parked.insert(number, sent)).is_ok()
            }
            Some(Name::Event(_)) | None => is_queued(name) && self.take_item(name, value),
        };
        rows.iter().all(take) && self.rows.logs.is_empty() && self.size() <= room
    }

    /// The record without its index and its account of rows, after [`Record::fold`] has taken them all.
    pub(crate) fn folded(mut self) -> Self {
        self.rows = RowIndex::default();
        self.outbox.parked_rows = 0;
        self.index = None;
        self.unspill();
        self
    }
}

/// The area in which an export continues at this name.
pub(crate) fn area_of(from: &[u8]) -> Area {
    if from.is_empty() { Area::Data } else { Area::of(from) }
}

fn successor(name: &[u8]) -> Bytes {
    [name, b"\0"].concat().into()
}

/// Where an export continues after the stored key `last`, or else after the area of `from`. `None` at the end.
pub(crate) fn after(from: &[u8], last: Option<&[u8]>) -> Option<Bytes> {
    match last.and_then(|key| key.get(PREFIX..)) {
        Some(name) if name.starts_with(EVENTS_START) => Some(EVENTS_END.into()),
        Some(name) => Some(successor(name)),
        None => (area_of(from) == Area::Data).then(|| SYSTEM.into()),
    }
}

/// Whether a stored row counts towards the size of a part. Events do not, so that they never split a child that a
/// store without rows could take.
fn is_counted(entry: &Entry) -> bool {
    !entry.key.get(PREFIX..).is_some_and(|name| name.starts_with(EVENTS_START))
}

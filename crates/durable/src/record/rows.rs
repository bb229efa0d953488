//! The keys of a child's rows, and the head's account of them.
//!
//! A stored key is the byte of an *area*, the area's *generation* in eight bytes, and a *name*. Numbers are big-endian.
//!
//! | area | name | value |
//! |---|---|---|
//! | `d`, data | `m`, a map's name, a zero byte, the key | the map's version in four bytes, then the value |
//! | | `l`, a log's name, a zero byte, the entry's number | the same |
//! | `s`, system | `c`, a caller's id in 16 bytes | the caller's entry, as in the head |
//! | | `n`, a named key | its entry, as in the head |
//! | | `e`, an epoch, an event's number | the event |
//! | | `p`, a parked message's number | the message, as in the head |
//!
//! Both areas also hold the [queues that have spilled](super::spill).
//!
//! A higher generation makes all rows of an area garbage at once. A deletion renews the data, and an import both areas.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_typed::__private::layer::Position;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::is_default;
use crate::wire::CallKey;

/// The length of the area and the generation, which precede the name in a stored key.
pub(crate) const PREFIX: usize = 9;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RowIndex {
    #[serde(skip_serializing_if = "is_default")]
    data: Generation,
    #[serde(skip_serializing_if = "is_default")]
    system: Generation,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) logs: BTreeMap<SmolStr, Bounds>,
    /// By `map/NAME` or `log/NAME`. A stored map that lacks one gets it with its next `put`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) layouts: BTreeMap<SmolStr, Layout>,
    /// The epoch and the last number of the stored events that a deletion has ended, while their rows may remain.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) ended_events: Option<(u64, u64)>,
    /// When the last key that has moved to a row expires. After that, calls need not look for their keys in rows.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) keys_until_ms: u64,
    /// When rows must next be removed. Set as long as there is garbage or a row that expires.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) clean_at_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Generation {
    /// 0 before the area's first row.
    number: u64,
    /// Whether a row of this generation has been written.
    is_used: bool,
    /// Whether rows of lower generations may remain.
    #[serde(skip_serializing_if = "is_default")]
    has_garbage: bool,
}

/// How the rows of a map or log were written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Layout {
    /// The type of a map's keys.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) key: SmolStr,
    /// The highest version of its own that a row has got.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) version: u32,
    /// The version from which rows were written beside a `migrate` function.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) migrated: Option<u32>,
}

/// A log has the entries from `first` to below `next`. The rows of those from `cleaned` to below `first` are garbage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bounds {
    pub(crate) cleaned: u64,
    pub(crate) first: u64,
    pub(crate) next: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { cleaned: 1, first: 1, next: 1 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Area {
    Data = b'd',
    System = b's',
}

impl Area {
    pub(crate) const ALL: [Self; 2] = [Self::Data, Self::System];

    pub(crate) fn of(name: &[u8]) -> Self {
        if matches!(name.first(), Some(b'm' | b'l' | b'a' | b'r' | b'k' | b't')) {
            Self::Data
        } else {
            Self::System
        }
    }

    fn key(self, generation: u64, name: &[u8]) -> Bytes {
        [&[self as u8][..], &generation.to_be_bytes(), name].concat().into()
    }
}

/// The name of a row in the system area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name<'a> {
    Caller(u128),
    Named(&'a str),
    Event(Position),
    Parked(u64),
}

impl<'a> Name<'a> {
    pub(crate) fn of(name: &'a [u8]) -> Option<Self> {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
        Some(match name.split_first()? {
            (b'c', id) => Self::Caller(u128::from_be_bytes(id.try_into().ok()?)),
            (b'n', name) => Self::Named(str::from_utf8(name).ok()?),
            (b'e', rest) => Self::Event(Position { epoch: number(rest.get(..8)?)?, number: number(&rest[8..])? }),
            (b'p', rest) => Self::Parked(number(rest)?),
            _ => return None,
        })
    }
}

pub(crate) fn map_key(map: &str, key: &[u8]) -> Bytes {
    [b"m", map.as_bytes(), b"\0", key].concat().into()
}

/// A name above those of all keys of this map, and below those of the next map.
pub(crate) fn map_end(map: &str) -> Bytes {
    [b"m", map.as_bytes(), b"\x01"].concat().into()
}

pub(crate) fn log_key(log: &str, number: u64) -> Bytes {
    [b"l", log.as_bytes(), b"\0", &number.to_be_bytes()].concat().into()
}

pub(crate) fn caller_key(id: u128) -> Bytes {
    [&b"c"[..], &id.to_be_bytes()].concat().into()
}

pub(crate) fn named_key(name: &str) -> Bytes {
    [b"n", name.as_bytes()].concat().into()
}

pub(crate) fn call_key(key: &CallKey) -> Bytes {
    match key {
        CallKey::Numbered { caller, .. } => caller_key(*caller),
        CallKey::Named(name) => named_key(name),
    }
}

pub(crate) fn event_key(Position { epoch, number }: Position) -> Bytes {
    [&b"e"[..], &epoch.to_be_bytes(), &number.to_be_bytes()].concat().into()
}

pub(crate) fn parked_key(number: u64) -> Bytes {
    [&b"p"[..], &number.to_be_bytes()].concat().into()
}

impl RowIndex {
    fn generation(&mut self, area: Area) -> &mut Generation {
        if area == Area::Data { &mut self.data } else { &mut self.system }
    }

    /// Whether the child has or had rows.
    pub(crate) fn exists(&self) -> bool {
        self.data.number > 0 || self.system.number > 0
    }

    /// The stored key for a name in `area`. `None` if the area has no rows.
    pub(crate) fn key_in(&self, area: Area, name: &[u8]) -> Option<Bytes> {
        let generation = if area == Area::Data { self.data } else { self.system };
        generation.is_used.then(|| area.key(generation.number, name))
    }

    /// The stored key of the row with this name. `None` if there can be no such row.
    pub(crate) fn key(&self, name: &[u8]) -> Option<Bytes> {
        self.key_in(Area::of(name), name)
    }

    /// The stored key for a row that is about to be written.
    pub(crate) fn key_to_put(&mut self, name: &[u8], wall_ms: u64, random: impl FnOnce() -> u128) -> Bytes {
        let area = Area::of(name);
        let generation = self.generation(Area::of(name));
        if generation.number == 0 {
            generation.number = fresh(wall_ms, random());
        }
        generation.is_used = true;
        area.key(generation.number, name)
    }

    /// Makes all rows of an area garbage.
    pub(crate) fn renew(&mut self, area: Area, wall_ms: u64, random: u128) {
        let generation = self.generation(area);
        let number = fresh(wall_ms, random).max(generation.number.saturating_add(1));
        *generation = Generation { number, is_used: false, has_garbage: true };
        self.ended_events.take_if(|_| area == Area::System);
        self.clean_by(wall_ms);
    }

    pub(super) fn delete_data(&mut self, wall_ms: u64, random: impl FnOnce() -> u128) {
        self.logs.clear();
        self.layouts.clear();
        if self.data.is_used {
            self.renew(Area::Data, wall_ms, random());
        }
    }

    /// Rule 93: makes the stored events up to this one garbage.
    pub(crate) fn end_events(&mut self, last: Position, wall_ms: u64) {
        if self.system.is_used && last.number > 0 {
            self.ended_events = Some((last.epoch, last.number));
            self.clean_by(wall_ms);
        }
    }

    /// The number of the first event of this epoch that subscribers may read.
    pub(crate) fn first_event(&self, epoch: u64) -> u64 {
        self.ended_events
            .filter(|ended| ended.0 == epoch)
            .map_or(0, |(_, last)| last.saturating_add(1))
    }

    pub(super) fn set_log(&mut self, name: SmolStr, first: u64, next: u64) {
        let bounds = self.logs.entry(name).or_default();
        bounds.first = first;
        bounds.next = next;
    }

    /// Brings the next clean-up forward to this time, unless it is earlier already.
    pub(crate) fn clean_by(&mut self, at_ms: u64) {
        self.clean_at_ms = Some(self.clean_at_ms.map_or(at_ms, |planned| planned.min(at_ms)));
    }

    /// The first area that may have rows of lower generations or ended events, and the range of their keys.
    pub(crate) fn garbage(&self) -> Option<(Area, Bytes, Bytes)> {
        let mut areas = Area::ALL.into_iter().zip([self.data, self.system]);
        if let Some((area, generation)) = areas.find(|(_, it)| it.has_garbage) {
            return Some((area, area.key(0, &[]), area.key(generation.number, &[])));
        }

        let (epoch, _) = self.ended_events?;
        let key = |number| Area::System.key(self.system.number, &event_key(Position { epoch, number }));
        Some((Area::System, key(0), key(self.first_event(epoch))))
    }

    pub(crate) fn garbage_removed(&mut self, area: Area) {
        if !std::mem::take(&mut self.generation(area).has_garbage) {
            self.ended_events = None;
        }
    }
}

/// A generation that follows the clock. So it is also above the generations of a head that was lost, whose rows then
/// count as garbage.
fn fresh(wall_ms: u64, random: u128) -> u64 {
    (wall_ms.min(u64::MAX >> 21) << 20 | random as u64 & 0xf_ffff).max(1)
}

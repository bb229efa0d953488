//! Queues that have *spilled*: a child with much queued work keeps all its alarms, requests and messages in rows.
//!
//! Each [`Item`] has a row under its name. An item that waits for a time has a copy in an [`Agenda`], whose rows sort by
//! that time. So one read finds an item by its name, or the items that come next. Numbers are big-endian, and the byte
//! 255 ends a text.
//!
//! | area | name | value |
//! |---|---|---|
//! | data | `a`, an alarm's name | the item |
//! | | `r`, a request's id | the item |
//! | | `k`, the key of an activity that is not cancelled, its id | empty |
//! | | `t`, an agenda, a time, the name of an alarm or request | the item |
//! | system | `u`, an unsent message's number | the item |
//! | | `h`, the number of a parked message that is not reported | the item |
//! | | `q`, a receiver's kind and id | the item: a [`Lane`] |
//! | | `o`, the same, the number of a message that the lane does not list yet | empty |
//! | | `w`, an agenda, a time, the name of a lane or parked message | the item |

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_typed::core::hashing::stable_hash;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::rows::PREFIX;
use super::{
    Backlog, ENTRY, Pending, Receiver, Record, RequestId, Schedule, Sent, Stage, decode_value, encode_value, is_default,
};
use crate::store::{Entry, Select};
use crate::wire::Refusal;

/// The name of a row has this much of an alarm's name, and the hash of a longer one.
const LONGEST_ALARM: usize = 1 << 10;
/// Sorts after every number, id and time that can follow the beginning of a name.
const LAST: [u8; 17] = [0xff; 17];

/// The names from the first to below the second.
pub(crate) type Names = (Bytes, Bytes);
/// A position in an agenda: a time, and the name of an item.
pub(crate) type Place = (u64, Bytes);

/// The items that a record lacks, because only rows have them. A stored head lacks all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Spilled {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) alarms: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) requests: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) messages: u64,
    /// These also count in [`Outbox::parked_rows`](super::Outbox::parked_rows).
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) reports: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) lanes: u64,
    /// For each agenda with such items, a place that none of them precedes.
    pub(crate) agendas: BTreeMap<Agenda, Place>,
    /// When the items need the child awake. This and the next fields describe all items at the last write.
    pub(crate) due_ms: u64,
    /// When the oldest message was sent whose delivery has failed, or an earlier time.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failing_since_ms: Option<u64>,
    /// When the last attempt of an alarm began, which may still run.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tried_ms: Option<u64>,
}

/// Items that are taken in the order of their times. Each sort of work that can wait for long has an agenda of its own,
/// so that it hides no other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Agenda {
    /// The activities with a running attempt.
    Running,
    /// The results that wait for their handler, and the asks by their deadlines.
    Results,
    Reports,
    Alarms,
    /// The activities of this name that wait for an attempt.
    Ready(SmolStr),
    /// The lanes whose first message has not failed, by the time of their last turn.
    Fresh,
    /// The other lanes, by the time of their retry.
    Failing,
}

/// The order of the unsent messages to one receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Lane {
    /// The first messages. An operator may have dropped some.
    pub(crate) numbers: Vec<u64>,
    /// If further messages may follow, the lowest number that they can have.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) more: Option<u64>,
    pub(crate) at_ms: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_failing: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Item {
    Alarm(SmolStr, Schedule),
    Request(RequestId, Pending),
    Message(u64, Sent),
    /// A parked message that its sender's code has yet to see.
    Report(u64, Sent),
    Lane(Receiver, Lane),
}

fn join(parts: &[&[u8]]) -> Bytes {
    parts.concat().into()
}

pub(crate) fn alarm_name(name: &str) -> Bytes {
    match name.as_bytes().split_at_checked(LONGEST_ALARM) {
        Some((start, _)) => join(&[b"a", start, &stable_hash(name.as_bytes()).to_be_bytes()]),
        None => join(&[b"a", name.as_bytes()]),
    }
}

pub(crate) fn is_alarm(name: &[u8]) -> bool {
    name.starts_with(b"a")
}

pub(crate) fn request_name(id: RequestId) -> Bytes {
    join(&[b"r", &id.to_be_bytes()])
}

pub(crate) fn message_name(number: u64) -> Bytes {
    join(&[b"u", &number.to_be_bytes()])
}

pub(crate) fn report_name(number: u64) -> Bytes {
    join(&[b"h", &number.to_be_bytes()])
}

pub(crate) fn lane_name(to: &Receiver) -> Bytes {
    join(&[b"q", to.kind.as_bytes(), b"\xff", to.id.as_str().as_bytes()])
}

/// The items of one sort, from the one with this name on.
pub(crate) fn names_from(name: Bytes) -> Names {
    let end = join(&[&name[..1], &LAST]);
    (name, end)
}

/// The rows of a lane's further messages, from this number on.
pub(crate) fn more_names(to: &Receiver, from: u64) -> Names {
    let start = join(&[b"o", &lane_name(to)[1..], b"\xff"]);
    (join(&[&start, &from.to_be_bytes()]), join(&[&start, &LAST]))
}

/// The rows that name the activities with this key.
pub(crate) fn key_names(key: &str) -> Names {
    let start = join(&[b"k", key.as_bytes(), b"\xff"]);
    (start.clone(), join(&[&start, &LAST]))
}

/// Whether the row of this name is the one by which an item is found.
pub(crate) fn is_item(name: &[u8]) -> bool {
    matches!(name.first(), Some(b'a' | b'r' | b'u' | b'h' | b'q'))
}

/// Whether the row of this name belongs to spilled queues.
pub(crate) fn is_queued(name: &[u8]) -> bool {
    is_item(name) || matches!(name.first(), Some(b'k' | b't' | b'o' | b'w'))
}

impl Agenda {
    fn start(&self) -> Bytes {
        match self {
            Self::Running => join(&[b"tr"]),
            Self::Results => join(&[b"te"]),
            Self::Reports => join(&[b"wp"]),
            Self::Alarms => join(&[b"ta"]),
            Self::Ready(name) => join(&[b"tq", name.as_bytes(), b"\xff"]),
            Self::Fresh => join(&[b"wn"]),
            Self::Failing => join(&[b"wf"]),
        }
    }

    /// The rows from this place on.
    pub(crate) fn names(&self, (at_ms, name): &Place) -> Names {
        let start = self.start();
        (join(&[&start, &at_ms.to_be_bytes(), name]), join(&[&start, &LAST]))
    }

    /// The first place after the row of this name.
    pub(crate) fn after(&self, row: &[u8]) -> Option<Place> {
        let (at_ms, name) = row.get(self.start().len()..)?.split_first_chunk::<8>()?;
        Some((u64::from_be_bytes(*at_ms), join(&[name, b"\0"])))
    }
}

impl Pending {
    pub(crate) fn agenda(&self) -> (Agenda, u64) {
        match self.stage {
            Stage::Running(_) => (Agenda::Running, self.due_ms()),
            _ if self.handling().is_some() || self.key().is_none() => (Agenda::Results, self.due_ms()),
            _ if self.stage == Stage::Queued || self.is_cancelled => (Agenda::Ready(self.name.clone()), self.since_ms),
            _ => (Agenda::Ready(self.name.clone()), self.due_ms()),
        }
    }
}

impl Lane {
    /// When the next delivery may begin.
    pub(crate) fn retry(&self) -> Schedule {
        Schedule { at_ms: if self.is_failing { self.at_ms } else { 0 }, attempts: 0 }
    }
}

impl Item {
    pub(crate) fn name(&self) -> Bytes {
        match self {
            Self::Alarm(name, _) => alarm_name(name),
            Self::Request(id, _) => request_name(*id),
            Self::Message(number, _) => message_name(*number),
            Self::Report(number, _) => report_name(*number),
            Self::Lane(to, _) => lane_name(to),
        }
    }

    /// The item's agenda and time. A message has none, since its lane stands for it.
    pub(crate) fn agenda(&self) -> Option<(Agenda, u64)> {
        Some(match self {
            Self::Alarm(_, alarm) => (Agenda::Alarms, alarm.at_ms),
            Self::Request(_, pending) => pending.agenda(),
            Self::Message(..) => return None,
            Self::Report(_, sent) => (Agenda::Reports, sent.retry.at_ms),
            Self::Lane(_, lane) => (if lane.is_failing { Agenda::Failing } else { Agenda::Fresh }, lane.at_ms),
        })
    }

    /// The names of the rows that hold the item.
    pub(crate) fn names(&self) -> impl Iterator<Item = Bytes> + use<> {
        let name = self.name();
        let copy = self.agenda().map(|(agenda, at_ms)| agenda.names(&(at_ms, name.clone())).0);
        copy.into_iter().chain([name])
    }

    /// The name of the empty row by which a cancellation finds the item.
    pub(crate) fn key_name(&self) -> Option<Bytes> {
        let Self::Request(id, pending) = self else { return None };
        let key = pending.key().filter(|_| !pending.is_cancelled)?;
        Some(join(&[&key_names(key).0, &id.to_be_bytes()]))
    }

    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Alarm(name, _) => ENTRY + name.len(),
            Self::Request(_, pending) => pending.size(),
            Self::Message(_, sent) | Self::Report(_, sent) => sent.size(),
            Self::Lane(to, lane) => ENTRY + to.kind.len() + to.id.as_str().len() + 8 * lane.numbers.len(),
        }
    }

    /// Changes the item in a row, unless the row holds none.
    pub(crate) fn edit(name: &[u8], value: &mut Bytes, change: impl FnOnce(&mut Self)) {
        if is_queued(name)
            && let Ok(mut item) = decode_value::<Self>(value)
        {
            change(&mut item);
            *value = encode_value(&item);
        }
    }
}

impl Spilled {
    fn count_mut(&mut self, item: &Item) -> &mut u64 {
        match item {
            Item::Alarm(..) => &mut self.alarms,
            Item::Request(..) => &mut self.requests,
            Item::Message(..) => &mut self.messages,
            Item::Report(..) => &mut self.reports,
            Item::Lane(..) => &mut self.lanes,
        }
    }

    /// Whether the record lacks any item of the sort that has this name.
    pub(crate) fn may_have(&self, name: &[u8]) -> bool {
        0 < match name.first() {
            Some(b'a') => self.alarms,
            Some(b'r') => self.requests,
            Some(b'u') => self.messages,
            Some(b'h') => self.reports,
            _ => self.lanes,
        }
    }

    pub(crate) fn counts(&self) -> [u64; 5] {
        [self.alarms, self.requests, self.messages, self.reports, self.lanes]
    }

    /// Forgets the agendas that can have no further item.
    pub(super) fn prune(&mut self) {
        let [alarms, requests, _, reports, lanes] = self.counts();
        self.agendas.retain(|agenda, _| match agenda {
            Agenda::Alarms => alarms > 0,
            Agenda::Running | Agenda::Results | Agenda::Ready(_) => requests > 0,
            Agenda::Reports => reports > 0,
            Agenda::Fresh | Agenda::Failing => lanes > 0,
        });
    }

    pub(super) fn size(&self) -> usize {
        ENTRY + self.agendas.values().map(|(_, name)| ENTRY + name.len()).sum::<usize>()
    }
}

impl Record {
    /// The size of the queued work that the record holds itself.
    pub(crate) fn queues_size(&self) -> usize {
        self.alarms_size() + self.pending_size() + self.outbox.size()
    }

    /// How many alarms, requests and unsent messages the child has, also in rows.
    pub(crate) fn queued(&self) -> u64 {
        let own = (self.alarms.len() + self.pending.len() + self.outbox.messages.len()) as u64;
        self.spilled
            .iter()
            .flat_map(|it| [it.alarms, it.requests, it.messages])
            .fold(own, u64::saturating_add)
    }

    pub(crate) fn backlog(&self) -> Backlog {
        let unsent_since_ms = self.spilled.as_ref().and_then(|spilled| spilled.failing_since_ms);
        self.outbox.backlog().plus(Backlog { unsent_since_ms, ..Backlog::default() })
    }

    /// Whether the record holds a request that has this time or an earlier one in this agenda.
    pub(crate) fn has_request_by(&self, agenda: &Agenda, at_ms: u64) -> bool {
        self.pending
            .values()
            .map(Pending::agenda)
            .any(|(own, own_ms)| own == *agenda && own_ms <= at_ms)
    }

    /// The items that the record holds itself. It never holds lanes.
    pub(crate) fn items(&self) -> impl Iterator<Item = Item> {
        let alarms = self.alarms.iter().map(|(name, alarm)| Item::Alarm(name.clone(), *alarm));
        let requests = self.pending.iter().map(|(id, pending)| Item::Request(*id, pending.clone()));
        let messages = self
            .outbox
            .messages
            .iter()
            .map(|(number, sent)| Item::Message(*number, sent.clone()));
        let reports = self
            .outbox
            .parked
            .iter()
            .map(|(number, sent)| Item::Report(*number, sent.clone()));
        alarms.chain(requests).chain(messages).chain(reports)
    }

    /// Takes in an item that only rows have had. The rows stay.
    pub(crate) fn move_in(&mut self, item: Item) {
        if let Some(spilled) = &mut self.spilled {
            let count = spilled.count_mut(&item);
            *count = count.saturating_sub(1);
            spilled.prune();
        }

        match item {
            Item::Alarm(name, alarm) => drop(self.alarms.insert(name, alarm)),
            Item::Request(id, pending) => drop(self.pending.insert(id, pending)),
            Item::Message(number, sent) => drop(self.outbox.messages.insert(number, sent)),
            Item::Report(number, sent) => {
                self.outbox.parked.insert(number, sent);
                self.outbox.parked_rows = self.outbox.parked_rows.saturating_sub(1);
            }
            Item::Lane(..) => {}
        }
    }

    /// Leaves an item to the rows that have it.
    pub(crate) fn move_out(&mut self, item: &Item) {
        match item {
            Item::Alarm(name, _) => drop(self.alarms.remove(name)),
            Item::Request(id, _) => drop(self.pending.remove(id)),
            Item::Message(number, _) => drop(self.outbox.messages.remove(number)),
            Item::Report(number, _) => {
                self.outbox.parked.remove(number);
                self.outbox.parked_rows = self.outbox.parked_rows.saturating_add(1);
            }
            Item::Lane(..) => {}
        }

        let spilled = self.spilled.get_or_insert_default();
        let count = spilled.count_mut(item);
        *count = count.saturating_add(1);

        if let Some((agenda, at_ms)) = item.agenda() {
            let place = (at_ms, item.name());
            let first = spilled.agendas.entry(agenda).or_insert_with(|| place.clone());
            if place < *first {
                *first = place;
            }
        }
    }

    /// The item in a row of this child, unless the row is garbage or no item's own.
    pub(crate) fn item_in(&self, row: &Entry) -> Option<Result<Item, Refusal>> {
        let name = row.key.get(PREFIX..).filter(|name| is_item(name))?;
        (self.rows.key(name)? == row.key).then(|| decode_value(&row.value))
    }

    /// The record with the items in these rows, which belong to its version.
    pub(crate) fn with_rows<'a>(mut self, rows: impl IntoIterator<Item = &'a Entry>) -> Result<Self, Refusal> {
        for row in rows {
            if let Some(item) = self.item_in(row) {
                self.move_in(item?);
            }
        }
        Ok(self)
    }

    /// Takes in the item of an exported row, if the row is an item's own. Returns false if the item cannot be read.
    pub(super) fn take_item(&mut self, name: &[u8], value: &[u8]) -> bool {
        !is_item(name) || decode_value(value).map(|item| self.move_in(item)).is_ok()
    }

    /// Makes the queues short ones again, after all their items were taken in.
    pub(super) fn unspill(&mut self) {
        if let Some(spilled) = self.spilled.take() {
            self.outbox.resend.at_ms = self.outbox.resend.at_ms.min(spilled.due_ms);
        }
    }

    /// The read of the rows with these names. `None` if there can be none.
    pub(crate) fn select(&self, (from, to): &Names) -> Option<Select> {
        Some(Select::Ascending(self.rows.key(from)?, self.rows.key(to)?))
    }
}

//! A child's record, the *head* of its rows: state, alarms, recent keys, unsent messages, and where its rows are.
//!
//! | file | job |
//! |---|---|
//! | `keys` | the calls that have taken effect |
//! | `digest` | recognises a key that is reused for another message |
//! | `outbox` | the messages to other children |
//! | `rejection` | recognises the messages whose handlers have returned an `Err` |
//! | `pending` | the activities and asks whose results the child has not handled |
//! | `notice` | the failed attempts that the child has not handled |
//! | `expediting` | makes an alarm or a retry due now |
//! | `erasing` | the part of the keys that outlasts an erasure |
//! | `rows` | the keys of rows, and the head's account of them |
//! | `spill` | the queues that have moved to rows |
//! | `format` | the stored forms |
//! | `export`, `import` | a child in an export, and the writes that import it |
//! | `info` | summaries for users |

mod digest;
mod erasing;
mod expediting;
pub(crate) mod export;
mod format;
pub(crate) mod import;
mod info;
mod keys;
mod notice;
mod outbox;
mod pending;
pub(crate) mod rejection;
pub(crate) mod rows;
pub(crate) mod spill;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::Position;
use process_hub_typed::ChildId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

pub(crate) use self::digest::{Identity, Origin, digest, is_another_call, request_digest};
pub(crate) use self::erasing::erased_row;
pub(crate) use self::expediting::Scheduled;
pub(crate) use self::format::{decode_value, encode_value};
pub use self::info::{AlarmInfo, PendingInfo, RecordInfo, SentMessage};
pub(crate) use self::keys::{Failing, Keys, Outcome, Seen};
pub(crate) use self::notice::Notice;
pub(crate) use self::outbox::{Backlog, Outbox, REMIND_EVERY, Receiver, Sent};
pub(crate) use self::pending::{AttemptId, BRIEF, Runner, RunnerId, Stage, Target, brief};
pub use self::pending::{Pending, RequestId};
use self::rows::{Layout, RowIndex};
use self::spill::Spilled;
use crate::index::Index;
use crate::store::Row;

/// The largest record that a call may produce, in bytes as counted by [`Record::size`].
pub(crate) const MAX_RECORD: usize = 1 << 20;
/// The most bytes of an encoded record. Deliveries may exceed [`MAX_RECORD`] by a reserve, and the names of fields and the
/// digests and origins of keys do not count towards it.
pub(crate) const MAX_ENCODED: usize = 8 * MAX_RECORD;
/// The bytes counted for one entry of a record (such as an alarm, key or message), besides its names and payload.
pub(crate) const ENTRY: usize = 48;
/// The latest time that can be stored, because SQL integers are signed.
pub(crate) const LATEST: u64 = i64::MAX as u64;

const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_secs(3_600);

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Format 3 omits a field that has its default.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Record {
    /// `None` if the child has no state, as in the record that remains after a deletion (a tombstone).
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) state: Option<State>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) alarms: BTreeMap<SmolStr, Schedule>,
    pub(crate) keys: Keys,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) outbox: Outbox,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) pending: BTreeMap<RequestId, Pending>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) published: Option<Published>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rows: RowIndex,
    /// The values that the store's index has for `state`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) index: Option<Arc<Index>>,
    /// Whether an import has yet to write the child's rows. The child refuses calls meanwhile.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_importing: bool,
    /// The place in the export that the import has reached.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) imported: Option<export::Mark>,
    /// Set while rows hold the alarms, requests and messages.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) spilled: Option<Box<Spilled>>,
}

/// The numbering of a child's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Published {
    /// Random and never 0, so that subscribers can tell this record from an earlier one of the same child.
    pub(crate) epoch: u64,
    count: u64,
    /// A deleted child's record is kept until this time, so that subscribers can learn of its last events even if they
    /// were published together with the deletion.
    pub(crate) expires_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct State {
    pub(crate) version: u32,
    pub(crate) bytes: Bytes,
}

/// When to try something next, and how often it was tried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Schedule {
    pub(crate) at_ms: u64,
    pub(crate) attempts: u32,
}

impl Schedule {
    /// Counts an attempt, and schedules the next one in case it fails.
    pub(crate) fn postpone(&mut self, wall_ms: u64) {
        let at_ms = wall_ms.saturating_add(Self::back_off_ms(self.attempts));
        *self = Self { at_ms, attempts: self.attempts.saturating_add(1) };
    }

    /// When the last attempt began, if there was one.
    pub(crate) fn tried_at_ms(self) -> Option<u64> {
        Some(self.at_ms.saturating_sub(Self::back_off_ms(self.attempts.checked_sub(1)?)))
    }

    pub(crate) fn back_off_ms(attempts: u32) -> u64 {
        millis(FIRST_RETRY.saturating_mul(1 << attempts.min(16)).min(LONGEST_RETRY))
    }

    /// How long a postponed attempt still has to wait. A time beyond the longest back-off comes from a wrong clock, and
    /// counts as reached.
    pub(crate) fn wait_ms(self, wall_ms: u64) -> u64 {
        Some(self.at_ms.saturating_sub(wall_ms))
            .filter(|wait| *wait <= millis(LONGEST_RETRY))
            .unwrap_or(0)
    }

    /// How long it is until a delivery with this schedule needs its sender awake. One whose time has come is under way,
    /// so its stored time only matters if its node crashes.
    pub(crate) fn resend_ms(self, wall_ms: u64) -> u64 {
        Some(self.wait_ms(wall_ms))
            .filter(|wait| *wait > 0)
            .unwrap_or(millis(FIRST_RETRY))
    }
}

/// A change, other than to the state, that a callback has requested.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "only the unstable module `simulation` exports it")]
pub enum Order {
    SetAlarm {
        name: SmolStr,
        at_ms: u64,
    },
    CancelAlarm(SmolStr),
    Send {
        kind: SmolStr,
        id: ChildId,
        message: Bytes,
    },
    /// Starts an activity, or makes the `Send` before it an ask.
    Request(RequestId, Box<Pending>),
    /// Cancels the activities with this key.
    Cancel(SmolStr),
    Delete,
    /// Sets the index of the turn's state.
    Index(Arc<Index>),
    /// An empty event takes a number, and reaches subscribers as a gap.
    Publish {
        event: Bytes,
        kept_until_ms: u64,
    },
    /// Puts or removes a row of a map or log.
    Row {
        key: Bytes,
        value: Option<Bytes>,
    },
    /// Sets the numbers of a log's entries: from `first` to below `next`.
    Log {
        name: SmolStr,
        first: u64,
        next: u64,
    },
    /// Sets the layout of a map or log.
    Layout(SmolStr, Layout),
    /// Gives up the unsent or parked message with this number.
    DropMessage(u64),
    /// An operator fails or removes a request.
    Dismiss {
        request: RequestId,
        fails: bool,
    },
    /// An operator ends the back-off of a request.
    Retry(RequestId),
    /// An operator erases the named keys and the replies: in the head, and in the rows with these names.
    EraseKeys(Vec<Bytes>),
}

impl Order {
    /// By how many bytes the order may enlarge a record. Events count too, which limits those of one turn.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::SetAlarm { name, .. } | Self::Log { name, .. } | Self::Layout(name, _) => ENTRY + name.len(),
            Self::Send { kind, id, message } => ENTRY + kind.len() + id.as_str().len() + message.len(),
            Self::Index(index) => index.size(),
            Self::Publish { event, .. } => ENTRY + event.len(),
            Self::Request(_, pending) => pending.size(),
            Self::CancelAlarm(_) | Self::Cancel(_) | Self::Delete | Self::Row { .. } | Self::DropMessage(_) => 0,
            Self::Dismiss { .. } | Self::Retry(_) | Self::EraseKeys(_) => 0,
        }
    }
}

impl Record {
    pub(crate) fn state_size(&self) -> usize {
        self.state.as_ref().map_or(0, |state| state.bytes.len())
    }

    pub(crate) fn alarms_size(&self) -> usize {
        self.alarms.keys().map(|name| ENTRY + name.len()).sum()
    }

    /// The size of the head's account of maps and logs. Like the state, it ends with a deletion.
    pub(crate) fn names_size(&self) -> usize {
        self.rows
            .logs
            .keys()
            .chain(self.rows.layouts.keys())
            .map(|name| ENTRY + name.len())
            .sum()
    }

    /// The size that counts towards [`MAX_RECORD`], in bytes.
    pub(crate) fn size(&self) -> usize {
        let published = self.published.map_or(0, |_| ENTRY);
        let index = self.index.as_ref().map_or(0, |index| index.size());
        let work = self.queues_size() + self.spilled.as_ref().map_or(0, |spilled| spilled.size());
        2 * ENTRY + index + self.state_size() + self.names_size() + self.keys.size() + work + published
    }

    /// The child's position in its sequence of events: the epoch, and how many events it has published.
    pub(crate) fn position(&self) -> Position {
        self.published
            .map_or_else(Position::default, |it| Position { epoch: it.epoch, number: it.count })
    }

    /// Forgets the event numbering of a deleted child once it has expired.
    pub(crate) fn expire_published(&mut self, expiry_ms: u64) {
        self.published
            .take_if(|published| self.state.is_none() && published.expires_ms <= expiry_ms);
    }

    /// Applies the part of an order that concerns the head. `random` is called if the child needs a new sender id, a
    /// new epoch for its events, or a new generation for its rows.
    pub(crate) fn apply(&mut self, order: Order, wall_ms: u64, random: impl FnOnce() -> u128) {
        match order {
            Order::SetAlarm { name, at_ms } => drop(self.alarms.insert(name, Schedule { at_ms, attempts: 0 })),
            Order::CancelAlarm(name) => drop(self.alarms.remove(&name)),
            Order::Request(id, pending) => self.add_request(id, *pending),
            Order::Cancel(key) => self.cancel_activity(&key),
            Order::Delete => {
                self.state = None;
                self.alarms = BTreeMap::new();
                self.pending = BTreeMap::new();
                self.rows.delete_data(wall_ms, random);
                if let Some(spilled) = &mut self.spilled {
                    spilled.alarms = 0;
                    spilled.requests = 0;
                    spilled.prune();
                }
            }
            Order::Publish { kept_until_ms, .. } => {
                let first = || Published { epoch: (random() as u64).max(1), count: 0, expires_ms: 0 };
                let published = self.published.get_or_insert_with(first);
                published.count = published.count.saturating_add(1);
                published.expires_ms = published.expires_ms.max(kept_until_ms);
            }
            Order::Send { kind, id, message } => self.outbox.push(Receiver { kind, id }, message, random),
            Order::Index(index) => self.index = Some(index),
            Order::Log { name, first, next } => self.rows.set_log(name, first, next),
            Order::Layout(label, layout) => drop(self.rows.layouts.insert(label, layout)),
            Order::DropMessage(number) => self.outbox.remove(number),
            Order::Dismiss { request, fails: true } => {
                self.pending
                    .entry(request)
                    .and_modify(|pending| pending.fail_by_operator(wall_ms));
            }
            Order::Dismiss { request, fails: false } => drop(self.pending.remove(&request)),
            Order::Retry(request) => _ = self.pending.entry(request).and_modify(|it| it.retry_now(wall_ms)),
            Order::EraseKeys(_) => self.keys.erase(),
            Order::Row { .. } => {}
        }
    }

    /// When the child must wake next: for an alarm, a request or its outbox, to clean up rows, or to remove its record
    /// after a deletion. Expiry follows a clock that is `lag_ms` behind the wall clock.
    pub(crate) fn due_ms(&self, lag_ms: u64) -> Option<u64> {
        let late = |at_ms: u64| at_ms.saturating_add(lag_ms);
        let alarms = self
            .alarms
            .values()
            .map(|it| it.at_ms)
            .chain(self.pending.values().map(Pending::due_ms));
        let spilled = self.spilled.as_ref().map(|spilled| spilled.due_ms);
        let work = alarms
            .chain(self.outbox.due_ms())
            .chain(spilled)
            .chain(self.rows.clean_at_ms.map(late))
            .min();

        let expiry = || {
            self.keys
                .last_expiry()
                .max(self.published.map(|published| published.expires_ms))
        };
        work.or_else(|| self.state.is_none().then(expiry).flatten().map(late))
            .map(|at| at.min(LATEST))
    }

    /// The record as a store takes it. `None` if it holds nothing and has no rows, so that it can be removed.
    pub(crate) fn row(&self, lag_ms: u64) -> Option<Row> {
        let due_ms = self.due_ms(lag_ms);
        (self.state.is_some() || due_ms.is_some() || self.is_importing).then(|| Row {
            body: self.encode(),
            due_ms,
            is_deleted: self.state.is_none(),
        })
    }
}

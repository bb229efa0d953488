//! The interface for the simulation harness and for fuzzing. It may change in any release.

use std::sync::Arc;

use bytes::Bytes;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{ChildId, Hub, HubBuilder};
use smol_str::SmolStr;

pub use crate::backup::simulated::{Content, open_archive, receiver_of};
pub use crate::locks::{Holds, time_locks};
use crate::record::export::Part;
pub use crate::record::rows::Layout;
use crate::record::spill::Item;
use crate::record::{MAX_RECORD, Outcome, Record, RecordInfo, decode_value, encode_value};
pub use crate::record::{Order, Pending, RequestId};
use crate::requests::ActivityError;
pub use crate::store::inbox::{First, InboxChange, InboxRead, InboxTable};
pub use crate::store::index_table::IndexTable;
pub use crate::store::memory::Tables;
pub use crate::store::row_table::RowTable;
use crate::store::{AnyStore, Key, StateStore, Version, Write};
use crate::tasks::{DurableLayer, Setup};
use crate::wire::{Answer, CallKey, Request};

/// Receives the events that a simulation needs to check that durable children behave correctly.
pub trait Observer: Send + Sync {
    /// Reports that the write with this version will hold the effects of these callback runs (`turns`).
    fn writing(&self, version: Version, turns: Vec<Applied>);
    /// A query has run on this state.
    fn queried(&self, key: &Key, query: &Bytes, state: Option<&Bytes>, reply: &Bytes);
    /// A caller has begun a call or a query. Returns a number for [`Observer::ended`].
    fn began(&self, key: &Key, asked: Asked) -> u64;
    /// The caller has its result.
    fn ended(&self, number: u64, ended: Ended);
    /// The callback of an alarm begins. Its turn may still be discarded.
    fn fires(&self, _child: &Key, _alarm: &str) {}
    /// An attempt of an activity begins, or has ended with this result.
    fn attempted(&self, _child: &Key, _name: &str, _key: &str, _number: u32, _: Option<&Result<Bytes, ActivityError>>) {
    }
    /// A node drops a running attempt of an activity, because its time to leave is up.
    fn interrupted(&self, _child: &Key, _name: &str) {}
}

/// Identifies a call to one child.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallName {
    /// A caller's id and its number for the call.
    Numbered(u128, u64),
    /// A key that the caller chose.
    Named(SmolStr),
}

impl CallName {
    pub(crate) fn of(key: &CallKey) -> Self {
        match key {
            CallKey::Numbered { caller, number, .. } => Self::Numbered(*caller, *number),
            CallKey::Named(name) => Self::Named(name.clone()),
        }
    }
}

/// The trigger of a turn (one run of a child's callback).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A call with its message, which is empty for a deletion.
    Call(CallName, Bytes),
    /// A message from another child.
    Send(CallName, Bytes),
    /// The alarm of this name.
    Alarm(SmolStr),
    /// The report that the message with this number is parked, or has failed and is dropped.
    Report(u64),
    /// The result of an activity or ask.
    Result(RequestId, Box<Pending>),
    /// The failure of an activity's attempt with this number.
    Notice(RequestId, u32),
}

/// One run of a callback (a turn) whose effects a child has applied to its record.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The call, message or alarm that triggered the callback.
    pub cause: Cause,
    /// The state that the callback got.
    pub before: Option<Bytes>,
    /// The state after the turn.
    pub after: Option<Bytes>,
    /// The changes that the callback requested besides its state, such as alarms and messages.
    pub orders: Vec<Order>,
    /// The reply, or `None` after a failure.
    pub reply: Option<Bytes>,
    /// Until when the key of a call is kept, by the wall clock.
    pub kept_until_ms: u64,
}

/// A caller's request.
#[derive(Clone, Debug)]
pub enum Asked {
    /// A call with its message, which is empty for a deletion.
    Call(CallName, Bytes),
    /// A query that must not be stale.
    Query(Bytes),
}

/// A caller's result.
#[derive(Clone, Debug)]
pub enum Ended {
    /// The reply, or `None` if the callback has failed.
    Done(Option<Bytes>),
    /// An error, and whether the call may have taken effect.
    Error(String, bool),
}

impl Outcome {
    pub(crate) fn reply(&self) -> Option<Bytes> {
        match self {
            Self::Reply(bytes) => Some(bytes.clone()),
            Self::Failed(_) => None,
        }
    }
}

/// Limits that a simulation lowers, so that a few children are enough to reach them. All nodes must use the same
/// values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// How many neighbouring shards one child of the hub hosts: a power of two.
    pub shards_together: u8,
    /// Among how many locks a node divides its awake children: 1 to 64, however many cores it has.
    pub stripes: usize,
    /// How many due records one page of a store scan holds, and how many rows one step of a clean-up removes.
    pub page: usize,
    /// How many children may handle scheduled work at a time. One kind gets at most half of these slots.
    pub alarms: usize,
    /// The largest record that a call may produce, in bytes.
    pub record: usize,
    /// How many bytes of keys stay in a head that has rows.
    pub keys: usize,
    /// How many bytes of alarms, requests and messages stay in a head that has rows.
    pub queues: usize,
    /// How many items of each sort a child with longer queues keeps in memory, besides those under way. At least 1.
    pub window: usize,
    /// With this many alarms, requests and messages, a child refuses calls that add more, and slows other turns.
    pub queued: u64,
    /// How many bytes of unwritten changes make a child wait for its write.
    pub unwritten: usize,
    /// How many bytes of rows one read returns, and how many a child caches.
    pub rows: usize,
    /// How many messages one delivery holds.
    pub batch: usize,
    /// The bytes that count for the task and the open call of a delivery.
    pub delivery: usize,
    /// The most bytes in a delivery, unless its first message is larger.
    pub batch_bytes: usize,
    /// A child's slots for deliveries: how many may be under way, besides those that have stayed silent. At least 2.
    pub deliveries: usize,
    /// An outbox with more messages keeps no errors for unsent ones, so that failures cannot outgrow the record.
    pub explained: usize,
    /// With this many parked messages, a sender drops further rejected ones. So does the inbox, for each kind.
    pub parked: u64,
    /// How many calls may wait for one child.
    pub calls: usize,
    /// The entries of this many nodes stay in a head, so that their calls need no read. At least 1.
    pub callers: usize,
    /// Loads may reserve the size of this many full records at once.
    pub loading: usize,
    /// Once a kind's timers would fill this many pages of a scan, the latest are left for the scans to find.
    pub timer_pages: usize,
    /// The gauges of a kind count the messages of at most this many children.
    pub backlogs: usize,
    /// Once a batch of requests to the store has this many bytes, no further request is added to it.
    pub store_batch: usize,
}

impl Sizes {
    /// The sizes outside simulations.
    pub const REAL: Self = Self {
        shards_together: 1,
        stripes: 16,
        page: 1_000,
        alarms: 512,
        record: MAX_RECORD,
        keys: 1 << 10,
        queues: 32 << 10,
        window: 256,
        queued: 1_000_000,
        unwritten: 4 << 20,
        rows: 256 << 10,
        batch: 256,
        delivery: 4_000,
        batch_bytes: 256 << 10,
        deliveries: 64,
        explained: 1_000,
        parked: 100_000,
        calls: 1_024,
        callers: 16,
        loading: 16,
        timer_pages: 100,
        backlogs: 100_000,
        store_batch: 4 << 20,
    };
}

impl Default for Sizes {
    fn default() -> Self {
        Self::REAL
    }
}

/// If the hub has durable children, gives it a store, an observer and sizes.
pub fn observe(hub: HubBuilder, store: impl StateStore, observer: Arc<dyn Observer>, sizes: Sizes) -> HubBuilder {
    if !hub.has_extension::<Setup>() {
        return hub;
    }

    hub.extension(|setup: &mut Setup| {
        setup.store = Some(AnyStore::new(store));
        setup.observer = Some(observer);
        setup.sizes = sizes;
    })
}

/// Makes a hub leave the rules of `docs/internals/durable-protocol.md` unchecked, as a release does. Benchmarks need this, because
/// they are built with the features of the tests.
pub fn without_audit(hub: HubBuilder) -> HubBuilder {
    hub.extension(|setup: &mut Setup| setup.skips_audit = true)
}

/// How many calls the hub's shards on this node have accepted and not answered. `None` if it has no durable kind.
#[must_use]
pub fn unanswered(hub: &Hub) -> Option<usize> {
    DurableLayer::of(Layer::of(hub)).map(|node| node.state.waiters.unanswered())
}

/// How many durable children of the hub are awake on this node.
#[must_use]
pub fn awake(hub: &Hub) -> usize {
    DurableLayer::of(Layer::of(hub)).map_or(0, |node| node.gauges().map(|gauges| gauges.awake).sum())
}

/// A write that leaves no record, for the tests of the harness's checks.
#[must_use]
pub fn removal(key: Key, version: Version) -> Write {
    Write { key, expected: None, version, row: None }
}

/// The key of a child's record.
#[must_use]
pub fn key(hub: &str, kind: &str, id: ChildId) -> Key {
    Key { space: crate::machine::space(hub, kind), id }
}

/// The summary and the state of a stored record, if it can be read.
#[must_use]
pub fn inspect(body: &[u8]) -> Option<(RecordInfo, Option<Bytes>)> {
    let record = Record::decode(body).ok()?;
    Some((record.info(), record.state.map(|state| state.bytes)))
}

/// Like [`inspect`], but the summary lists all alarms and requests, also those in these rows of the child.
#[must_use]
pub fn inspect_with_rows(body: &[u8], rows: Option<&RowTable>) -> Option<(RecordInfo, Option<Bytes>)> {
    let head = Record::decode(body).ok()?;
    let rows = rows.filter(|_| head.spilled.is_some());
    let record = head.with_rows(rows.into_iter().flat_map(|rows| rows.entries())).ok()?;
    Some((record.info(), record.state.map(|state| state.bytes)))
}

/// The random number (epoch) that identifies a stored record's sequence of events, if the record can be read.
#[must_use]
pub fn epoch(body: &[u8]) -> Option<u64> {
    Some(Record::decode(body).ok()?.position().epoch)
}

/// Decodes `bytes` as a record or a part of an export, both as they are and wrapped in a valid header and hash. Also
/// reads them as an item of a queue, as a message of the inbox, as a search, and as its cursor.
///
/// # Panics
/// When a record that was read does not survive being written and read again.
pub fn fuzz_record(bytes: &[u8]) {
    let framed = |format: u8| {
        let mut framed = [b"PHD", &[format][..], bytes].concat();
        framed.extend(process_hub_typed::core::hashing::stable_hash(&framed).to_le_bytes());
        framed
    };

    for bytes in [bytes, &framed(1), &framed(2), &framed(3)] {
        let Ok(record) = Record::decode(bytes) else { continue };
        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }

    if let Ok(item) = decode_value::<Item>(bytes) {
        Record::default().move_out(&item);
        assert_eq!(decode_value(&encode_value(&item)), Ok(item));
    }

    let cursor = String::from_utf8_lossy(bytes).into_owned();
    for search in [crate::Search::equal("n", 1), process_hub_typed::__private::layer::decode(bytes).unwrap_or_default()]
    {
        let _ = (search.read("s".into(), 1), search.after(cursor.clone()).read("s".into(), 1));
    }

    let sealed = crate::record::export::seal("k", "a", bytes);
    assert_eq!(crate::record::export::unseal("k", "a", &sealed), Ok(Some(bytes)));

    let _ = crate::record::export::unseal("k", "a", bytes);
    let mut message = [b"PHI\x01", bytes].concat();
    message.extend(process_hub_typed::core::hashing::stable_hash(&message).to_le_bytes());

    let _ = Content::default().add(crate::backup::INBOX, "1", &message);
    let mut part = [b"PHP\x01", bytes].concat();
    part.extend(process_hub_typed::core::hashing::stable_hash(&part).to_le_bytes());
    if let Ok(part) = Part::decode(&part) {
        assert_eq!(Part::decode(&part.encode()), Ok(part));
    }
}

/// Decodes `bytes` as a list of requests, and sends each twice to the child `id` of the hub's first kind. Returns how
/// many had an outcome both times.
///
/// # Panics
/// When the shard does not answer, or a repeated call has another outcome.
pub async fn fuzz_requests(hub: &Hub, id: &ChildId, bytes: &[u8]) -> usize {
    let (Some(node), mut done) = (DurableLayer::of(Layer::of(hub)), 0) else { return 0 };
    for request in process_hub_typed::__private::layer::decode::<Vec<Request>>(bytes).unwrap_or_default() {
        let request = Request { id: id.clone(), ..request };
        let route = node.route(0, id);
        let send = || route.call(request.clone(), std::time::Duration::from_secs(60));
        let answers = (send().await, send().await);
        assert!(answers.0.is_ok() && answers.1.is_ok(), "{request:?} gets {answers:?}");

        match answers {
            (Ok(Answer::Done(first)), Ok(Answer::Done(second))) => {
                assert!(first == second || request.op.key().is_none(), "{request:?} gets {first:?}, then {second:?}");
                done += 1;
            }
            (Ok(Answer::Delivered(receipt)), _) if receipt.applied > 0 => done += 1,
            _ => {}
        }
    }

    done
}

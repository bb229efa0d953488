//! Subscriptions to durable children. The hub carries the events. This module reads from the store how many events a
//! child has published (its position), so that the hub can detect missed ones, and reads those if they are stored.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::ReplayStored;
use process_hub_typed::__private::layer::{Position, Task};
use process_hub_typed::{CallError, EventId, Runtime, Subscription};
use serde::de::DeserializeOwned;

use super::Durables;
use super::calling::TIMEOUT;
use super::catalog::{require_own_store, unreadable};
use crate::error::{DurableError, ErrorKind};
use crate::machine::Address;
use crate::record::Record;
use crate::record::rows::{Name, PREFIX, event_key};
use crate::store::{Loaded, Read, Select, Version};
use crate::tasks::{DurableLayer, lock};

/// How many stored events one read returns at most, and the pause after one that has failed.
const PAGE: usize = 1_000;
const RETRY: Duration = Duration::from_millis(500);

/// The version and event position of a record when it was last read. Given that version, the store does not send an
/// unchanged record again.
type Known = Option<(Version, Position)>;

impl Durables {
    /// Like [`DurableRef::subscribe`](crate::DurableRef::subscribe), but takes the kind's name. `E` may be any type
    /// that the events can be decoded into, such as a JSON value.
    ///
    /// # Errors
    /// The same as for `DurableRef::subscribe`.
    pub async fn subscribe<E>(&self, kind: &str, id: &str) -> Result<Subscription<E>, DurableError>
    where
        E: DeserializeOwned + Send + Sync + 'static,
    {
        let (node, address) = self.address(kind, id)?;
        subscribe(&node, &address, None, TIMEOUT).await
    }

    /// Like [`DurableRef::subscribe_after`](crate::DurableRef::subscribe_after), but takes the kind's name.
    ///
    /// # Errors
    /// The same as for `DurableRef::subscribe`.
    pub async fn subscribe_after<E>(
        &self,
        kind: &str,
        id: &str,
        after: EventId,
    ) -> Result<Subscription<E>, DurableError>
    where
        E: DeserializeOwned + Send + Sync + 'static,
    {
        let (node, address) = self.address(kind, id)?;
        subscribe(&node, &address, Some(after), TIMEOUT).await
    }
}

pub(super) async fn subscribe<E>(
    node: &DurableLayer,
    address: &Address,
    after: Option<EventId>,
    timeout: Duration,
) -> Result<Subscription<E>, DurableError>
where
    E: DeserializeOwned + Send + Sync + 'static,
{
    let kind = node.state.names[address.kind];
    let about = |error: DurableError| error.about(kind, address.id.as_str());
    let shard = node
        .shard_id(kind, &address.id)
        .map_err(|error| about(DurableError::new(ErrorKind::Invalid, error)))?;
    let owned = node.clone();
    let child = address.clone();
    let known = Arc::new(Mutex::new(Known::None));
    let check = move || -> Task<Option<Position>> {
        let node = owned.clone();
        let child = child.clone();
        let known = known.clone();
        Box::pin(async move { stored_position(&node, &child, &known).await.ok() })
    };

    let replays = after.is_some() || !node.state.config.kinds[address.kind].keep_events.is_zero();
    let slow = || DurableError::new(ErrorKind::Store, "the store has not answered in time: try again");
    let deadline = node.layer.now() + timeout;
    let error = match node.layer.subscribe(&shard, (kind, &address.id), check, timeout).await {
        Ok(subscription) if !replays => return Ok(subscription),
        Ok(subscription) => {
            let unknown = Mutex::default();
            let head = persist(node, || stored_position(node, address, &unknown));
            let head = node.layer.within(deadline.since(node.layer.now()), head).await.flatten();
            let owned = node.clone();
            let child = address.clone();
            let read = move |after| -> Task<_> {
                let node = owned.clone();
                let child = child.clone();
                Box::pin(async move { persist(&node, || stored_events(&node, &child, after)).await })
            };
            return head
                .map(|head| subscription.replaying(head, after, read))
                .ok_or_else(|| about(slow()));
        }
        Err(CallError::Closed(_)) => {
            DurableError::new(ErrorKind::Closed, "this node has left the hub: ask another node")
        }
        // Read the store once more, to find out why subscribing failed.
        Err(_) => {
            let read = node
                .layer
                .within(timeout / 4, stored_position(node, address, &Mutex::default()))
                .await;
            read.and_then(Result::err).unwrap_or_else(slow)
        }
    };

    Err(about(error))
}

/// Repeats a read until it succeeds. `None` once the hub has ended.
async fn persist<T, F: Future<Output = Result<T, DurableError>>>(
    node: &DurableLayer,
    read: impl Fn() -> F,
) -> Option<T> {
    while node.layer.hub().is_alive() {
        if let Ok(value) = read().await {
            return Some(value);
        }
        node.sleep(RETRY).await;
    }

    None
}

/// The first stored events after a position that have no hole between them, and the position before them. If there
/// are none, the child's latest position.
pub(super) async fn stored_events(
    node: &DurableLayer,
    address: &Address,
    after: Position,
) -> Result<(Position, Vec<Bytes>), DurableError> {
    require_own_store(node)?;
    let record = match node
        .state
        .side_reads
        .record(&node.layer, Read { key: node.state.config.key(address), known: None })
        .await?
    {
        Loaded::Found(_, body) => Record::decode(&body).map_err(unreadable)?,
        _ => Record::default(),
    };

    let head = record.position();
    let key = |number| record.rows.key(&event_key(Position { number, ..head }));
    let is_behind = (after.epoch == head.epoch || after == Position::default()) && after.number < head.number;
    let first = after.number.saturating_add(1).max(record.rows.first_event(head.epoch));
    let Some((from, to)) = key(first).zip(key(u64::MAX)).filter(|_| is_behind) else {
        return Ok((head, Vec::new()));
    };

    let mut before = head;
    let mut events = Vec::new();
    for entry in node.read_rows(address, Select::Ascending(from, to), PAGE).await?.entries {
        let Some(Name::Event(at)) = Name::of(&entry.key[PREFIX..]) else { break };
        if events.is_empty() {
            before = Position { number: at.number.saturating_sub(1), ..at };
        } else if at != before.plus(events.len() + 1) {
            break;
        }
        events.push(entry.value);
    }

    Ok((before, events))
}

/// Reads from the store how many events the child has published. Rule 22: subscribers compare that with their own
/// position, since a node may crash after a write and before it sends the events.
async fn stored_position(
    node: &DurableLayer,
    address: &Address,
    known: &Mutex<Known>,
) -> Result<Position, DurableError> {
    require_own_store(node)?;
    let before = *lock(known);
    let read = Read { key: node.state.config.key(address), known: before.map(|(version, _)| version) };
    let after = match node.state.side_reads.record(&node.layer, read).await? {
        Loaded::Found(version, body) => Some((version, Record::decode(&body).map_err(unreadable)?.position())),
        Loaded::Absent => None,
        Loaded::Unchanged => before,
    };
    *lock(known) = after;
    Ok(after.map_or_else(Position::default, |(_, position)| position))
}

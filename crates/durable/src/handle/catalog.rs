//! Operations on durable children that take the kind's name instead of its type. Most go to the store directly, and
//! wake no child.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::ChildId;

use super::calling::{Ask, TIMEOUT};
use crate::backup::Archive;
use crate::error::{DurableError, ErrorKind};
use crate::machine::Address;
use crate::record::spill::{Agenda, Names, names_from, request_name};
use crate::record::{Record, RecordInfo, decode_value, millis};
use crate::store::{Key, ListPage, Listing, Loaded, Read, StateStore, StoreError, Version};
use crate::tasks::{DurableLayer, SHORTEST_KEYS, keeper};
use crate::wire::{Refusal, Why};

/// The maximum number of ids that one listing returns.
const LONGEST_PAGE: usize = 10_000;
/// How many alarms and requests a summary lists at most, if they are in rows.
const LISTED: usize = 1_000;
/// How many records are read or written at once. Each may have 1 MiB.
pub(crate) const BATCH: usize = 64;

/// The durable children of a hub. Returned by [`DurableHub::durables`](crate::DurableHub::durables). Cheap to clone.
///
/// A listing or an export is not a snapshot: it includes each child that exists throughout, as it was at some moment.
#[derive(Clone)]
pub struct Durables(Option<DurableLayer>);

/// A part of an export.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExportPage {
    /// The children's complete records, with their alarms, call keys and unsent messages. Records of deleted children
    /// are included.
    pub records: Vec<(ChildId, Bytes)>,
    /// Where the next page begins. `None` after the last one.
    pub next: Option<ChildId>,
}

/// The result of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// How many children were written.
    pub written: usize,
    /// The children that were not imported, because they already have a record or were changed during the import.
    pub kept: Vec<ChildId>,
    /// The kept children that differ from the export: in their state, alarms, messages, maps or logs, or by a missing key.
    pub differing: Vec<ChildId>,
}

impl Durables {
    pub(super) fn new(node: Option<DurableLayer>) -> Self {
        Self(node)
    }

    pub(crate) fn node(&self) -> Option<&DurableLayer> {
        self.0.as_ref()
    }

    /// Whether calls through this node reach a node that can use the store. Unlike
    /// [`Hub::readiness`](process_hub_typed::Hub::readiness), this needs no quorum. A hub without durable kinds passes.
    ///
    /// # Errors
    /// The reason why some or all calls would fail.
    pub fn readiness(&self) -> Result<(), DurableError> {
        let Some(node) = self.node() else { return Ok(()) };
        if node.layer.hub().readiness() == Err(process_hub_typed::NotReady::Leaving) {
            return Err(DurableError::new(ErrorKind::Closed, "this node leaves the hub: ask another node"));
        }

        require_own_store(node)?;
        self.maintenance()
            .map_or_else(|| node.state.stand_ins.require_servers(&node.state.condition), |reason| Err(reason.error()))
    }

    /// The kinds that are registered on this node.
    #[must_use]
    pub fn kinds(&self) -> &[&'static str] {
        self.0.as_ref().map_or(&[], |node| &node.state.names)
    }

    /// The error of this node's last probe of the store, which also writes if other writes have failed. `None` if the
    /// probe succeeded, or the hub has no store.
    #[must_use]
    pub fn store_failure(&self) -> Option<StoreError> {
        self.0.as_ref()?.state.condition.health().failure().cloned()
    }

    /// See [`StateStore::lost_writes`].
    #[must_use]
    pub fn lost_writes(&self) -> Option<StoreError> {
        self.0.as_ref()?.state.storage.heads().lost_writes()
    }

    /// See [`StateStore::bloat`].
    #[must_use]
    pub fn store_bloat(&self) -> Option<StoreError> {
        self.0.as_ref()?.state.storage.heads().bloat()
    }

    /// For how long the oldest alarm or unsent message of this node's children has been due.
    #[must_use]
    pub fn overdue(&self) -> Duration {
        let alarms = self.0.iter().flat_map(DurableLayer::gauges).map(|gauges| gauges.overdue);
        alarms.fold(self.backlog().oldest_unsent, Duration::max)
    }

    /// Lowers for how long the children of a kind remember the keys of `call_once`, on all nodes and within seconds.
    /// That frees room in the records of a store without rows; keys in rows keep their time. The setting is stored, and
    /// `None` goes back to [`Durable::KEEP_KEYS`](crate::Durable::KEEP_KEYS).
    ///
    /// # Errors
    /// When the kind is unknown, the store fails, or the span is under a minute or above `KEEP_KEYS`.
    pub async fn keep_keys(&self, kind: &str, span: Option<Duration>) -> Result<(), DurableError> {
        let (node, index) = self.with_store(kind)?;
        require_own_store(node)?;

        let longest = node.state.config.kinds[index].keep_keys;
        if let Some(span) = span.filter(|span| !(SHORTEST_KEYS..=longest).contains(span)) {
            let text = format!("keys cannot be kept for {span:?}: give {SHORTEST_KEYS:?} to the kind's {longest:?}");
            return Err(DurableError::new(ErrorKind::Invalid, text));
        }

        let changed = node.change_control(|control| match span {
            Some(span) => drop(control.keep_keys.insert(kind.to_owned(), millis(span))),
            None => drop(control.keep_keys.remove(kind)),
        });
        Ok(changed.await.map(drop)?)
    }

    /// Up to `limit` ids after `after`, in the order of their bytes; at most 10,000. Deleted children are left out.
    ///
    /// # Errors
    /// When the kind is unknown, or the store fails.
    pub async fn list(&self, kind: &str, after: Option<&ChildId>, limit: usize) -> Result<Vec<ChildId>, DurableError> {
        let (node, kind) = self.with_store(kind)?;
        require_own_store(node)?;

        let space = node.state.config.kinds[kind].space.clone();
        let limit = limit.min(LONGEST_PAGE);
        let mut listing = Listing { space, after: after.cloned(), limit, with_deleted: false };
        let mut ids = Vec::new();

        // Each page has a timeout of its own, since a store may have to pass over any number of deleted children.
        loop {
            let ListPage { ids: more, next } = node.ask_store(node.state.storage.heads().list_page(&listing)).await?;
            ids.extend(more);
            listing.after = next;
            listing.limit = limit.saturating_sub(ids.len());

            if listing.after.is_none() || listing.limit == 0 {
                return Ok(ids);
            }
        }
    }

    /// A summary of a child's stored record. `None` if it has none.
    ///
    /// # Errors
    /// When the kind is unknown, the store fails, or the record cannot be read.
    pub async fn info(&self, kind: &str, id: &str) -> Result<Option<RecordInfo>, DurableError> {
        Ok(self.listed_record(kind, id).await?.map(|record| record.info()))
    }

    /// The id of the shard that hosts a child. A shard is an ordinary child, so the hub can look it up and move it.
    ///
    /// # Errors
    /// When the kind is unknown.
    pub fn shard(&self, kind: &str, id: &ChildId) -> Result<ChildId, DurableError> {
        let node = self.0.as_ref().ok_or_else(|| DurableError::unknown_kind(kind, &[]))?;
        node.kind(kind)?;
        node.shard_id(kind, id)
            .map_err(|error| DurableError::new(ErrorKind::Invalid, error))
    }

    /// Like [`DurableRef::delete`](crate::DurableRef::delete), but takes the kind's name. It also works on a child
    /// whose record is damaged.
    ///
    /// # Errors
    /// The same as for `DurableRef::delete`.
    pub async fn delete(&self, kind: &str, id: &str) -> Result<(), DurableError> {
        let (node, address) = self.address(kind, id)?;
        node.request(&address, Ask::Delete, TIMEOUT).await.map(drop)
    }

    /// Returns one page of an export: the children whose ids follow `after`, each as one record.
    /// [`Archive::export`] exports any child, and [`backup`](crate::backup) takes a snapshot.
    ///
    /// # Errors
    /// When the kind is unknown, or the store fails. When a child has maps, logs or parked messages, has more keys than
    /// fit one record, or changes whenever its keys are read.
    pub async fn export(&self, kind: &str, after: Option<&ChildId>) -> Result<ExportPage, DurableError> {
        let (node, _) = self.with_store(kind)?;
        require_own_store(node)?;
        Archive::of(node).export_plain(kind, after).await
    }

    /// Writes exported records. Children that have a record keep it, unless `replace` is set. Replacing a record undoes
    /// the calls since its export, although they were acknowledged. An imported child's subscribers get a gap, and its
    /// messages and events reuse no number.
    ///
    /// # Errors
    /// When a record cannot be read, lacks its rows, does not fit the store, or occurs twice: nothing was written. When
    /// the store fails: some may have been written, and it is safe to import them again.
    pub async fn import(
        &self,
        kind: &str,
        records: &[(ChildId, Bytes)],
        replace: bool,
    ) -> Result<Imported, DurableError> {
        Archive::of(self.with_store(kind)?.0).import(kind, records, replace).await
    }

    /// Makes the hub use this node's store, although its shards were declared for another store. Returns the number of
    /// those shards. The children in the former store become unreachable. A [move](crate::backup) does not need this.
    ///
    /// # Errors
    /// When a member still has the former store, or the shards cannot be stopped.
    pub async fn adopt_store(&self) -> Result<usize, DurableError> {
        keeper::adopt_store(self.open_node()?).await
    }

    /// The node, if its store is open.
    pub(crate) fn open_node(&self) -> Result<&DurableLayer, DurableError> {
        let lacks = || DurableError::new(ErrorKind::UnknownKind, "the hub has no store: give it one");
        self.0
            .as_ref()
            .ok_or_else(lacks)
            .and_then(|node| require_open(node).map(|()| node))
    }

    pub(super) fn address(&self, kind: &str, id: &str) -> Result<(DurableLayer, Address), DurableError> {
        let node = self.0.as_ref().ok_or_else(|| DurableError::unknown_kind(kind, &[]))?;
        let id = ChildId::new(id).map_err(|error| DurableError::new(ErrorKind::Invalid, error))?;
        Ok((node.clone(), Address::new(node.kind(kind)?, id)))
    }

    pub(super) async fn record(&self, kind: &str, id: &str) -> Result<Option<Record>, DurableError> {
        let (node, _) = self.with_store(kind)?;
        let (_, address) = self.address(kind, id)?;
        require_own_store(node)?;

        let found = load(node, address.kind, &[address.id]).await?.pop().flatten();
        found
            .map(|(_, body)| read_head(&body))
            .transpose()
            .map_err(|error| error.about(kind, id))
    }

    /// A child's record with the items that its summary lists.
    pub(super) async fn listed_record(&self, kind: &str, id: &str) -> Result<Option<Record>, DurableError> {
        let ranges = [Agenda::Alarms.names(&(0, Bytes::new())), names_from(request_name(0))];
        self.record_with(kind, id, &ranges, LISTED).await
    }

    /// A child's record. If its queues have spilled, the record has up to `limit` items from each of these ranges.
    pub(super) async fn record_with(
        &self,
        kind: &str,
        id: &str,
        ranges: &[Names],
        limit: usize,
    ) -> Result<Option<Record>, DurableError> {
        let mut record = match self.record(kind, id).await? {
            Some(record) if record.spilled.is_some() => record,
            record => return Ok(record),
        };
        let (node, address) = self.address(kind, id)?;
        for names in ranges {
            let Some(select) = record.select(names) else { continue };
            for row in node.read_rows(&address, select, limit).await?.entries {
                record.move_in(decode_value(&row.value).map_err(|refusal| unreadable(refusal).about(kind, id))?);
            }
        }

        // The queues may have returned to the head meanwhile.
        Ok(self
            .record(kind, id)
            .await?
            .map(|later| if later.spilled.is_some() { record } else { later }))
    }

    /// The node and the index of a kind, if the node's store is open.
    pub(super) fn with_store(&self, kind: &str) -> Result<(&DurableLayer, usize), DurableError> {
        let node = self.0.as_ref().ok_or_else(|| DurableError::unknown_kind(kind, &[]))?;
        let kind = node.kind(kind)?;
        require_open(node)?;
        Ok((node, kind))
    }
}

/// The settings of the store that can lose acknowledged writes.
#[must_use]
pub fn store_risks(durables: &Durables) -> Vec<process_hub_typed::__private::layer::Symptom> {
    durables
        .0
        .as_ref()
        .map(|node| node.state.storage.heads().risks())
        .unwrap_or_default()
}

/// The node to which this one sends a child's calls, while they cannot go through its shard.
#[must_use]
pub fn detour(durables: &Durables, kind: &str, id: &ChildId) -> Option<process_hub_typed::NodeId> {
    let node = durables.node()?;
    node.route(node.kind(kind).ok()?, id).detour
}

impl fmt::Debug for Durables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Durables").field("kinds", &self.kinds()).finish()
    }
}

fn require_open(node: &DurableLayer) -> Result<(), DurableError> {
    let health = node.state.condition.health();
    health
        .failure()
        .filter(|_| health.identity().is_none())
        .map_or(Ok(()), |error| Err(error.clone().into()))
}

/// Fails if this node's store is not the hub's. Reading that store would show the hub's children as absent.
pub(crate) fn require_own_store(node: &DurableLayer) -> Result<(), DurableError> {
    node.state.condition.other_store().map_or(Ok(()), Err)
}

/// Decodes a stored head. One that is being imported does not describe its child yet.
pub(crate) fn read_head(body: &[u8]) -> Result<Record, DurableError> {
    let unfinished = || {
        DurableError::new(ErrorKind::Unreadable, "its import has not finished: import it again, or delete the child")
    };
    Some(Record::decode(body).map_err(unreadable)?)
        .filter(|head| !head.is_importing)
        .ok_or_else(unfinished)
}

pub(crate) fn unreadable(refusal: Refusal) -> DurableError {
    DurableError::new(
        if refusal.why == Why::Newer {
            ErrorKind::Newer
        } else {
            ErrorKind::Unreadable
        },
        refusal.text,
    )
}

fn key(node: &DurableLayer, kind: usize, id: &ChildId) -> Key {
    Key { space: node.state.config.kinds[kind].space.clone(), id: id.clone() }
}

pub(super) async fn load(
    node: &DurableLayer,
    kind: usize,
    ids: &[ChildId],
) -> Result<Vec<Option<(Version, Bytes)>>, DurableError> {
    let reads: Vec<_> = ids.iter().map(|id| Read { key: key(node, kind, id), known: None }).collect();
    let found = |loaded| match loaded {
        Loaded::Found(version, body) => Some((version, body)),
        Loaded::Absent | Loaded::Unchanged => None,
    };
    Ok(node
        .state
        .storage
        .load(&node.layer, &reads)
        .await?
        .into_iter()
        .map(found)
        .collect())
}

//! Operations on durable children that take the kind's name instead of its type. Most go to the store directly, and
//! wake no child.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use process_hub::ChildId;

use super::calling::{Ask, TIMEOUT};
use crate::driver::{Node, SHORTEST_KEYS, lock, one_each};
use crate::error::{DurableError, ErrorKind};
use crate::machine::Address;
use crate::record::{Record, RecordInfo, millis};
use crate::store::{Key, Listing, Loaded, Read, StateStore, StoreError, Version, Write, Written};
use crate::wire::{Refusal, Why};

/// The maximum number of ids that one listing returns.
const LONGEST_PAGE: usize = 10_000;
/// An export's page ends once it has this many bytes, or has read this many ids.
const EXPORT_BYTES: usize = 4 << 20;
const EXPORT_IDS: usize = 1_024;
/// How many records are read or written at once. Each may have 1 MiB.
pub(super) const BATCH: usize = 64;

/// The durable children of a hub. Returned by [`DurableHub::durables`](crate::DurableHub::durables). Cheap to clone.
///
/// A listing or an export is not a snapshot: it includes each child that exists throughout, as it was at some moment.
#[derive(Clone)]
pub struct Durables(Option<Node>);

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
    /// How many records were written.
    pub written: usize,
    /// The children that were not imported, because they already have a record or were changed during the import.
    pub kept: Vec<ChildId>,
}

impl Durables {
    pub(super) fn new(node: Option<Node>) -> Self {
        Self(node)
    }

    pub(super) fn node(&self) -> Option<&Node> {
        self.0.as_ref()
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
        lock(&self.0.as_ref()?.state.health).failure().cloned()
    }

    /// For how long the oldest alarm or unsent message of this node's children has been due.
    #[must_use]
    pub fn overdue(&self) -> Duration {
        let alarms = self.0.iter().flat_map(Node::gauges).map(|gauges| gauges.overdue);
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
        Ok(changed.await?)
    }

    /// Up to `limit` ids after `after`, in the order of their bytes; at most 10,000. Deleted children are left out.
    ///
    /// # Errors
    /// When the kind is unknown, or the store fails.
    pub async fn list(&self, kind: &str, after: Option<&ChildId>, limit: usize) -> Result<Vec<ChildId>, DurableError> {
        let (node, kind) = self.with_store(kind)?;
        list(node, kind, after, limit.min(LONGEST_PAGE), false).await
    }

    /// A summary of a child's stored record. `None` if it has none.
    ///
    /// # Errors
    /// When the kind is unknown, the store fails, or the record cannot be read.
    pub async fn info(&self, kind: &str, id: &str) -> Result<Option<RecordInfo>, DurableError> {
        Ok(self.record(kind, id).await?.map(|record| record.info()))
    }

    /// The id of the shard that hosts a child. A shard is an ordinary child, so the hub can look it up and move it.
    ///
    /// # Errors
    /// When the kind is unknown.
    pub fn shard(&self, kind: &str, id: &ChildId) -> Result<ChildId, DurableError> {
        let node = self.0.as_ref().ok_or_else(|| DurableError::unknown_kind(kind, &[]))?;
        node.kind(kind)?;
        node.shard_id(kind, id).map_err(|error| DurableError::new(ErrorKind::Invalid, error))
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

    /// Returns one page of an export: the records whose ids follow `after`, exactly as they are stored.
    ///
    /// # Errors
    /// When the kind is unknown, or the store fails.
    pub async fn export(&self, kind: &str, after: Option<&ChildId>) -> Result<ExportPage, DurableError> {
        let (node, kind) = self.with_store(kind)?;
        let ids = list(node, kind, after, EXPORT_IDS, true).await?;
        let (mut page, mut bytes) = (ExportPage::default(), 0);
        for ids in ids.chunks(BATCH) {
            for (id, found) in ids.iter().zip(load(node, kind, ids).await?) {
                bytes += found.as_ref().map_or(0, |(_, body)| body.len());
                page.records.extend(found.map(|(_, body)| (id.clone(), body)));
                if bytes >= EXPORT_BYTES {
                    return Ok(ExportPage { next: Some(id.clone()), ..page });
                }
            }
        }
        Ok(ExportPage { next: ids.last().filter(|_| ids.len() == EXPORT_IDS).cloned(), ..page })
    }

    /// Writes exported records. Children that have a record keep it, unless `replace` is set. Replacing a record undoes
    /// the calls since its export, although they were acknowledged.
    ///
    /// # Errors
    /// When a record cannot be read or an id occurs twice: nothing was written. When the store fails: some may have
    /// been written, and it is safe to import them again.
    pub async fn import(
        &self,
        kind: &str,
        records: &[(ChildId, Bytes)],
        replace: bool,
    ) -> Result<Imported, DurableError> {
        let (node, index) = self.with_store(kind)?;
        let (mut seen, mut rows, mut imported) = (BTreeSet::new(), Vec::new(), Imported::default());
        for (id, body) in records {
            let record = Record::decode(body).map_err(|refusal| match refusal.why {
                Why::Newer => unreadable(refusal),
                _ => DurableError::new(
                    ErrorKind::Invalid,
                    "its exported record is damaged: leave it out, or take another export",
                ),
            });
            let is_new = seen.insert(id);
            let twice = || DurableError::new(ErrorKind::Invalid, "it occurs twice: keep one of its records");
            let record = record.and_then(|record| if is_new { Ok(record) } else { Err(twice()) });
            rows.extend(
                record.map_err(|error| error.about(kind, id.as_str()))?.row(false, 0).map(|row| (id.clone(), row)),
            );
        }
        for rows in rows.chunks(BATCH) {
            let ids: Vec<_> = rows.iter().map(|(id, _)| id.clone()).collect();
            let present = if replace { load(node, index, &ids).await? } else { vec![None; ids.len()] };
            let write = |((id, row), present): (&(ChildId, _), Option<(Version, Bytes)>)| Write {
                key: key(node, index, id),
                expected: present.map(|(version, _)| version),
                version: node.new_version(),
                row: Some(Clone::clone(row)),
            };
            let writes: Vec<_> = rows.iter().zip(present).map(write).collect();
            let written = node.ask_store(async { one_each(node.state.store.write(&writes).await, writes.len()) }).await;
            for (id, written) in ids.into_iter().zip(written.map_err(|error| DurableError::from(error).perhaps(true))?)
            {
                match written {
                    Written::Done => imported.written += 1,
                    Written::Conflict => imported.kept.push(id),
                    Written::Unknown(error) => return Err(DurableError::from(error).perhaps(true)),
                }
            }
        }
        Ok(imported)
    }

    /// Makes the hub use this node's store, although its shards were declared for another store. Returns the number of
    /// those shards. The children in the former store become unreachable, so first restart all nodes on the new store
    /// and import the children.
    ///
    /// # Errors
    /// When a member still has the former store, or the shards cannot be stopped.
    pub async fn adopt_store(&self) -> Result<usize, DurableError> {
        let node = self
            .0
            .as_ref()
            .ok_or_else(|| DurableError::new(ErrorKind::UnknownKind, "the hub has no store: give it one"))?;
        require_open(node)?;
        let (hub, foreign) = (node.layer.hub(), node.survey().foreign);
        if let Some(pid) = foreign.iter().find_map(|id| hub.child(id).pid()) {
            let text =
                format!("node {} still runs shards of the former store: restart it on the new one first", pid.node);
            return Err(DurableError::new(ErrorKind::OtherStore, text));
        }
        let count = foreign.len();
        if count > 0 {
            hub.stop_children(foreign).await.map_err(|error| DurableError::new(ErrorKind::Timeout, error))?;
            *lock(&node.state.other_store) = None;
        }
        Ok(count)
    }

    pub(super) fn address(&self, kind: &str, id: &str) -> Result<(Node, Address), DurableError> {
        let node = self.0.as_ref().ok_or_else(|| DurableError::unknown_kind(kind, &[]))?;
        let id = ChildId::new(id).map_err(|error| DurableError::new(ErrorKind::Invalid, error))?;
        Ok((node.clone(), Address::new(node.kind(kind)?, id)))
    }

    pub(super) async fn record(&self, kind: &str, id: &str) -> Result<Option<Record>, DurableError> {
        let ((node, _), (_, address)) = (self.with_store(kind)?, self.address(kind, id)?);
        require_own_store(node)?;
        let found = load(node, address.kind, &[address.id]).await?.pop().flatten();
        found.map(|(_, body)| Record::decode(&body)).transpose().map_err(|refusal| unreadable(refusal).about(kind, id))
    }

    /// The node and the index of a kind, if the node's store is open.
    pub(super) fn with_store(&self, kind: &str) -> Result<(&Node, usize), DurableError> {
        let node = self.0.as_ref().ok_or_else(|| DurableError::unknown_kind(kind, &[]))?;
        let kind = node.kind(kind)?;
        require_open(node)?;
        Ok((node, kind))
    }
}

impl fmt::Debug for Durables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Durables").field("kinds", &self.kinds()).finish()
    }
}

fn require_open(node: &Node) -> Result<(), DurableError> {
    let health = lock(&node.state.health);
    health.failure().filter(|_| health.identity().is_none()).map_or(Ok(()), |error| Err(error.clone().into()))
}

/// Fails if this node's store is not the hub's. Reading that store would show the hub's children as absent.
pub(super) fn require_own_store(node: &Node) -> Result<(), DurableError> {
    lock(&node.state.other_store).clone().map_or(Ok(()), Err)
}

pub(super) fn unreadable(refusal: Refusal) -> DurableError {
    DurableError::new(if refusal.why == Why::Newer { ErrorKind::Newer } else { ErrorKind::Unreadable }, refusal.text)
}

fn key(node: &Node, kind: usize, id: &ChildId) -> Key {
    Key { space: node.state.config.kinds[kind].space.clone(), id: id.clone() }
}

async fn list(
    node: &Node,
    kind: usize,
    after: Option<&ChildId>,
    limit: usize,
    with_deleted: bool,
) -> Result<Vec<ChildId>, DurableError> {
    require_own_store(node)?;
    let listing =
        Listing { space: node.state.config.kinds[kind].space.clone(), after: after.cloned(), limit, with_deleted };
    Ok(node.ask_store(node.state.store.list(&listing)).await?)
}

pub(super) async fn load(
    node: &Node,
    kind: usize,
    ids: &[ChildId],
) -> Result<Vec<Option<(Version, Bytes)>>, DurableError> {
    let reads: Vec<_> = ids.iter().map(|id| Read { key: key(node, kind, id), known: None }).collect();
    let found = |loaded| match loaded {
        Loaded::Found(version, body) => Some((version, body)),
        Loaded::Absent | Loaded::Unchanged => None,
    };
    Ok(one_each(node.ask_store(node.state.store.load(&reads)).await?, reads.len())?.into_iter().map(found).collect())
}

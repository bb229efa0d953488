//! A store in this process's memory, and the tables that it shares with the simulated store.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::{Arc, Mutex, OnceLock};

use futures_util::future::BoxFuture;
use process_hub_typed::ChildId;

use super::inbox::{Answer, First, InboxBacklog, InboxChange, InboxMessage, InboxRead, InboxStore, InboxTable};
use super::index_table::IndexTable;
use super::row_table::RowTable;
use super::{
    AnyStore, Due, IndexPage, IndexRead, IndexStore, Key, Listing, Loaded, Profile, Read, Row, RowPage, RowRead,
    RowStore, RowWrite, Scan, StateStore, StoreError, StoreId, StoreTrouble, Version, Write, Written, fence,
};
use crate::tasks::lock;

/// A store for tests, with rows and indexes. Clones share their contents, so several nodes in one process can use it, and
/// a node can restart on it. **Everything is lost when the process ends.**
#[derive(Clone, Debug, Default)]
pub struct Memory {
    identity: Arc<OnceLock<(StoreId, String)>>,
    tables: Arc<Mutex<Tables>>,
}

impl StateStore for Memory {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        match self.identity.get_or_init(|| (fresh, cluster.to_owned())) {
            (identity, owner) if owner == cluster => Ok(*identity),
            (_, owner) => Err(StoreError::new(StoreTrouble::OtherCluster, format!("memory: it is that of {owner:?}"))),
        }
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        Ok(reads.iter().map(|read| lock(&self.tables).load(read)).collect())
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        writes
            .iter()
            .map(|write| lock(&self.tables).write(&write.clone().into()))
            .collect()
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        Ok(lock(&self.tables).due(scan))
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        Ok(lock(&self.tables).list(listing))
    }

    async fn spaces(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        let tables = lock(&self.tables);
        let spaces: BTreeSet<_> = tables.heads.keys().map(|key| key.space.as_str()).collect();
        Ok(Some(
            spaces
                .into_iter()
                .filter(|space| space.starts_with(prefix))
                .map(str::to_owned)
                .collect(),
        ))
    }

    async fn snapshot(&self) -> Result<Option<AnyStore>, StoreError> {
        Ok(Some(lock(&self.tables).snapshot()))
    }

    fn profile(&self) -> Profile {
        Profile { has_fence: true, ..Profile::default() }
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        Some(Arc::new(self.clone()))
    }
}

impl RowStore for Memory {
    fn prepare(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(ready(Ok(())))
    }

    fn read<'a>(&'a self, reads: &'a [RowRead]) -> BoxFuture<'a, Result<Vec<RowPage>, StoreError>> {
        Box::pin(async { Ok(reads.iter().map(|read| lock(&self.tables).read(read)).collect()) })
    }

    fn write<'a>(&'a self, writes: &'a [RowWrite]) -> BoxFuture<'a, Vec<Written>> {
        Box::pin(async { writes.iter().map(|write| lock(&self.tables).write(write)).collect() })
    }

    fn index(&self) -> Option<&dyn IndexStore> {
        Some(self)
    }

    fn inbox(&self) -> Option<&dyn InboxStore> {
        Some(self)
    }
}

impl InboxStore for Memory {
    fn firsts<'a>(&'a self, hub: &'a str, after: &'a [(String, String)], limit: usize) -> Answer<'a, Vec<First>> {
        Box::pin(ready(Ok(lock(&self.tables).inbox.firsts(hub, after, limit))))
    }

    fn messages<'a>(&'a self, hub: &'a str, read: &'a InboxRead) -> Answer<'a, Vec<InboxMessage>> {
        Box::pin(ready(Ok(lock(&self.tables).inbox.messages(hub, read))))
    }

    fn backlog<'a>(&'a self, hub: &'a str) -> Answer<'a, Vec<InboxBacklog>> {
        Box::pin(ready(Ok(lock(&self.tables).inbox.backlog(hub))))
    }

    fn change_inbox<'a>(&'a self, hub: &'a str, change: &'a InboxChange) -> Answer<'a, usize> {
        Box::pin(ready(Ok(lock(&self.tables).inbox.change(hub, change))))
    }
}

impl IndexStore for Memory {
    fn prepare<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(ready(Ok(())))
    }

    fn search<'a>(&'a self, read: &'a IndexRead) -> BoxFuture<'a, Result<IndexPage, StoreError>> {
        Box::pin(async { Ok(lock(&self.tables).index.search(read)) })
    }
}

/// The contents of a store. Scans, listings and searches pass over all children.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "only the unstable module `simulation` exports it")]
pub struct Tables {
    pub heads: BTreeMap<Key, (Version, Row)>,
    pub rows: BTreeMap<Key, RowTable>,
    pub index: IndexTable,
    pub inbox: InboxTable,
}

#[allow(missing_docs, reason = "each method answers one request of a store")]
impl Tables {
    pub fn of(store: &Memory) -> Self {
        lock(&store.tables).clone()
    }

    pub fn version(&self, key: &Key) -> Option<Version> {
        self.heads.get(key).map(|(version, _)| *version)
    }

    pub fn load(&self, read: &Read) -> Loaded {
        match self.heads.get(&read.key) {
            None => Loaded::Absent,
            Some((version, _)) if read.known == Some(*version) => Loaded::Unchanged,
            Some((version, row)) => Loaded::Found(*version, row.body.clone()),
        }
    }

    pub fn read(&self, read: &RowRead) -> RowPage {
        RowPage::new(self.version(&read.key), self.rows.get(&read.key).map(|rows| rows.read(read)).unwrap_or_default())
    }

    pub fn snapshot(&self) -> AnyStore {
        AnyStore::new(Memory { identity: Arc::default(), tables: Arc::new(Mutex::new(self.clone())) })
    }

    pub fn write(&mut self, write: &RowWrite) -> Written {
        let key = &write.head.key;
        if key.control().and_then(|control| self.heads.get(&control)?.1.due_ms).is_some() {
            return Written::Unknown(fence::moved("memory"));
        }
        if self.version(key) != write.head.expected || !self.inbox.take(key.names().0, &write.taken) {
            return Written::Conflict;
        }

        match &write.head.row {
            Some(row) => self.heads.insert(key.clone(), (write.head.version, row.clone())),
            None => self.heads.remove(key),
        };

        self.rows.entry(key.clone()).or_default().write(write);
        self.index.write(write);
        Written::Done
    }

    pub fn due(&self, scan: &Scan) -> Vec<Due> {
        let heads = self.heads.iter().filter(|(key, _)| key.space == scan.space);
        let due = heads.filter_map(|(key, (_, row))| Some((key, row.due_ms.filter(|at| *at <= scan.until_ms)?)));
        let due = due.filter(|(key, _)| scan.shards.binary_search(&key.shard()).is_ok());
        let mut due: Vec<_> = due.map(|(key, at_ms)| Due(at_ms, key.id.clone())).collect();
        due.retain(|due| Some(due) > scan.after.as_ref());
        due.sort();
        due.truncate(scan.limit);
        due
    }

    pub fn list(&self, listing: &Listing) -> Vec<ChildId> {
        let heads = self
            .heads
            .iter()
            .filter(|(_, (_, row))| listing.with_deleted || !row.is_deleted);
        let keys = heads.map(|(key, _)| key).filter(|key| key.space == listing.space);
        keys.filter(|key| listing.after.as_ref() < Some(&key.id))
            .map(|key| key.id.clone())
            .take(listing.limit)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn it_conforms() {
        let store = super::Memory::default();
        crate::store::conformance::run(|| store.clone()).await.unwrap();
    }
}

//! Records in an SQLite file, which the nodes of one machine share.

mod database;
mod header;
mod inbox;
mod index;
mod rows;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use process_hub_typed::ChildId;
use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params};

use self::database::{Database, begin_reads};
use super::identity::{Description, FORMAT};
use super::{
    AnyStore, Due, Listing, Loaded, Profile, Read, RowStore, SPACES, Scan, StateStore, StoreError, StoreId, Version,
    Write, Written,
};

const TABLES: &str = "
    CREATE TABLE process_hub_store (format INTEGER NOT NULL, identity TEXT NOT NULL, cluster TEXT NOT NULL);
    CREATE TABLE process_hub_children (
        space TEXT NOT NULL, id TEXT NOT NULL, shard INTEGER NOT NULL, version BLOB NOT NULL, due INTEGER,
        deleted INTEGER NOT NULL, body BLOB NOT NULL, PRIMARY KEY (space, id));
    CREATE INDEX process_hub_due ON process_hub_children (space, due, id, shard) WHERE due IS NOT NULL;";

const UPDATE: &str = "
    UPDATE process_hub_children SET version = ?4, due = ?5, deleted = ?6, body = ?7
    WHERE space = ?1 AND id = ?2 AND version = ?3";
/// For a write that keeps its due time. Setting that column, even to the same value, writes a page of its index.
const UPDATE_BODY: &str = "
    UPDATE process_hub_children SET version = ?4, deleted = ?6, body = ?7
    WHERE space = ?1 AND id = ?2 AND version = ?3 AND due IS ?5";

/// A store in one file on a local disk, with a write-ahead log that is synced at each commit.
///
/// All nodes must run on one machine, and use the same file. A node whose process is suspended in the middle of a write
/// blocks the other nodes' writes until it resumes or exits.
pub struct Sqlite {
    database: Arc<Database>,
    is_confirmed: bool,
}

impl Sqlite {
    /// The store in this file, which is created when the first hub starts, for its owner alone.
    pub fn open(path: impl AsRef<Path>) -> Self {
        let path = std::path::absolute(&path).unwrap_or_else(|_| path.as_ref().to_owned());
        Self { database: Arc::new(Database::new(path)), is_confirmed: false }
    }

    /// Confirms that all nodes run on this machine. Without this, a node that listens on a non-loopback address rejects
    /// the store.
    #[must_use]
    pub fn one_machine(self) -> Self {
        Self { is_confirmed: true, ..self }
    }
}

impl fmt::Debug for Sqlite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite")
            .field("path", &self.database.file.path)
            .finish_non_exhaustive()
    }
}

fn has_tables(connection: &Connection) -> rusqlite::Result<bool> {
    // Avoid `table_exists`: it consults this connection's cached schema, which may lack tables that other connections
    // have created.
    connection
        .prepare_cached("SELECT 1 FROM sqlite_master WHERE name = 'process_hub_store'")?
        .exists([])
}

fn child_id(row: &rusqlite::Row<'_>, column: usize) -> rusqlite::Result<ChildId> {
    ChildId::new(row.get_ref(column)?.as_str()?)
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(column, rusqlite::types::Type::Text, error.into()))
}

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

impl StateStore for Sqlite {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        let may_create = !self.database.file.known.is_opened();
        let owner = cluster.to_owned();
        let found = self.database.read(move |connection| {
            if may_create && !has_tables(connection)? {
                let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
                if !has_tables(&transaction)? {
                    transaction.execute_batch(TABLES)?;
                    transaction.execute(
                        "INSERT INTO process_hub_store VALUES (?, ?, ?)",
                        params![FORMAT, fresh.to_string(), owner],
                    )?;
                }
                transaction.commit()?;
            }

            if !has_tables(connection)? {
                return Ok(None);
            }

            let describe = |row: &rusqlite::Row<'_>| {
                Ok(Description { format: row.get(0)?, identity: row.get(1)?, cluster: row.get(2)? })
            };
            connection
                .query_row("SELECT format, identity, cluster FROM process_hub_store", [], describe)
                .optional()
        });

        let found = found.await?;
        if may_create {
            self.database.check_writable().await?;
        }

        self.database.file.known.open(&self.database.file.to_string(), cluster, found)
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        let reads = reads.to_vec();
        self.database
            .read(move |connection| {
                let _transaction = begin_reads(connection)?;
                let mut select = connection.prepare_cached(
                "SELECT version, iif(version IS ?3, NULL, body) FROM process_hub_children WHERE space = ?1 AND id = ?2",
            )?;
                let found = |row: &rusqlite::Row<'_>| {
                    let version = Version(row.get(0)?);
                    let body = row.get::<_, Option<Vec<u8>>>(1)?;
                    Ok(body.map_or(Loaded::Unchanged, |body| Loaded::Found(version, body.into())))
                };
                let load = |Read { key, known }: &Read| {
                    let row = select
                        .query_row(params![key.space.as_str(), key.id.as_str(), known.map(|known| known.0)], found);
                    Ok(row.optional()?.unwrap_or(Loaded::Absent))
                };
                reads.iter().map(load).collect()
            })
            .await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        self.database.write(writes, |write| write, write_one).await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        let Scan { space, shards, until_ms, after, limit } = scan.clone();
        self.database
            .read(move |connection| {
                let mut select = connection.prepare_cached(
                    "SELECT due, id FROM process_hub_children WHERE space = ?1 AND (due, id) > (?2, ?3) AND due <= ?4
                 AND substr(?5, shard + 1, 1) = 'y' ORDER BY due, id LIMIT ?6",
                )?;
                let wanted: String = (0..=u8::MAX)
                    .map(|shard| if shards.binary_search(&shard).is_ok() { 'y' } else { 'n' })
                    .collect();
                let (at_ms, id) = after.as_ref().map_or((-1, ""), |Due(at_ms, id)| (signed(*at_ms), id.as_str()));
                let due = |row: &rusqlite::Row<'_>| Ok(Due(row.get::<_, i64>(0)?.unsigned_abs(), child_id(row, 1)?));
                select
                    .query_map(params![space.as_str(), at_ms, id, signed(until_ms), wanted, signed(limit)], due)?
                    .collect()
            })
            .await
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        let Listing { space, after, limit, with_deleted } = listing.clone();
        self.database.read(move |connection| {
            let mut select = connection.prepare_cached(
                "SELECT id FROM process_hub_children WHERE space = ?1 AND id > ?2 AND (?3 OR NOT deleted) ORDER BY id LIMIT ?4",
            )?;
            let after = after.as_ref().map_or("", ChildId::as_str);
            select.query_map(params![space.as_str(), after, with_deleted, signed(limit)], |row| child_id(row, 0))?.collect()
        })
        .await
    }

    async fn spaces(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        let all = self
            .database
            .read(|connection| connection.prepare(SPACES)?.query_map([], |row| row.get(0))?.collect());
        let all: Vec<String> = all.await?;
        Ok(Some(all.into_iter().filter(|space| space.starts_with(prefix)).collect()))
    }

    async fn snapshot(&self) -> Result<Option<AnyStore>, StoreError> {
        let database = Arc::new(self.database.snapshot().await?);
        Ok(Some(AnyStore::new(Self { database, is_confirmed: self.is_confirmed })))
    }

    fn profile(&self) -> Profile {
        Profile {
            batches: 1,
            batch_len: 1_024,
            is_local: !self.is_confirmed,
            has_fence: true,
            ..Profile::default()
        }
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        Some(self.database.clone())
    }

    fn bloat(&self) -> Option<StoreError> {
        self.database.file.bloat()
    }
}

fn write_one(connection: &Connection, Write { key, expected, version, row }: &Write) -> rusqlite::Result<Written> {
    let space = key.space.as_str();
    let id = key.id.as_str();
    let expected = expected.map(|expected| expected.0);
    let changed = match row {
        None => connection
            .prepare_cached("DELETE FROM process_hub_children WHERE space = ?1 AND id = ?2 AND version = ?3")?
            .execute(params![space, id, expected])?,
        Some(row) => {
            let due = row.due_ms.map(signed);
            let body = row.body.as_ref();
            if expected.is_some() {
                let values = params![space, id, expected, version.0, due, row.is_deleted, body];
                match connection.prepare_cached(UPDATE_BODY)?.execute(values)? {
                    0 => connection.prepare_cached(UPDATE)?.execute(values)?,
                    changed => changed,
                }
            } else {
                let insert = "INSERT INTO process_hub_children VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING";
                connection.prepare_cached(insert)?.execute(params![
                    space,
                    id,
                    key.shard(),
                    version.0,
                    due,
                    row.is_deleted,
                    body
                ])?
            }
        }
    };

    Ok(if changed == 1 { Written::Done } else { Written::Conflict })
}

//! The rows of children in an SQLite table.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rusqlite::{Connection, OptionalExtension, params};

use super::database::{Database, begin_reads};
use super::{inbox, signed, write_one};
use crate::store::{
    Entry, InboxStore, IndexStore, RowPage, RowRead, RowStore, RowWrite, Select, StoreError, StoreTrouble, Version,
    Written,
};

/// The table has a rowid: without one, a search reads the whole of each large value that it passes. `value` comes last,
/// because SQLite reaches a column only through the pages of those before it.
const TABLE: &str = "CREATE TABLE IF NOT EXISTS process_hub_rows (space TEXT NOT NULL, id TEXT NOT NULL, \
    key BLOB NOT NULL, expires INTEGER, value BLOB NOT NULL, PRIMARY KEY (space, id, key)); \
    CREATE INDEX IF NOT EXISTS process_hub_expiring ON process_hub_rows (space, id, expires) WHERE expires IS NOT NULL;";

/// A query for the rows of the child `?1`, `?2`, with their values if `?3`. It names its index, so that no statistics
/// can change its plan.
macro_rules! select {
    ($index:literal, $rest:literal) => {
        concat!(
            "SELECT key, expires, iif(?3, value, x'') FROM process_hub_rows INDEXED BY ",
            $index,
            " WHERE space = ?1 AND id = ?2 AND ",
            $rest
        )
    };
}

const ONE: &str = select!("sqlite_autoindex_process_hub_rows_1", "key = ?4");
const ASCENDING: &str = select!("sqlite_autoindex_process_hub_rows_1", "key >= ?4 AND key < ?5 ORDER BY key");
const DESCENDING: &str = select!("sqlite_autoindex_process_hub_rows_1", "key >= ?4 AND key < ?5 ORDER BY key DESC");
const EXPIRING: &str = select!("process_hub_expiring", "expires IS NOT NULL ORDER BY expires");

const PUT: &str = "
    INSERT INTO process_hub_rows (space, id, key, expires, value) VALUES (?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET expires = excluded.expires, value = excluded.value";

const REMOVE: &str = "DELETE FROM process_hub_rows WHERE space = ? AND id = ? AND key = ?";

impl RowStore for Database {
    fn prepare(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            // Look first, so that a start does not wait for another process's write lock.
            let exists = "SELECT 1 FROM sqlite_master WHERE name = 'process_hub_expiring'";
            if self.read(|connection| connection.prepare(exists)?.exists([])).await? {
                return Ok(());
            }

            self.change(|connection| connection.execute_batch(TABLE))
                .await
                .map_err(|error| match error.trouble {
                    StoreTrouble::ReadOnly => {
                        StoreError::new(error.trouble, format!("{}; its owner must run: {TABLE}", error.detail))
                    }
                    _ => error,
                })
        })
    }

    fn read<'a>(&'a self, reads: &'a [RowRead]) -> BoxFuture<'a, Result<Vec<RowPage>, StoreError>> {
        let reads = reads.to_vec();
        Box::pin(self.read(move |connection| {
            let _transaction = begin_reads(connection)?;
            reads.iter().map(|read| page(connection, read)).collect()
        }))
    }

    fn write<'a>(&'a self, writes: &'a [RowWrite]) -> BoxFuture<'a, Vec<Written>> {
        Box::pin(self.write(writes, |write| &write.head, write_with_rows))
    }

    fn index(&self) -> Option<&dyn IndexStore> {
        Some(self)
    }

    fn inbox(&self) -> Option<&dyn InboxStore> {
        Some(self)
    }
}

fn page(connection: &Connection, read: &RowRead) -> rusqlite::Result<RowPage> {
    let space = read.key.space.as_str();
    let id = read.key.id.as_str();
    let with_values = read.value_bytes.is_some();
    let version = connection
        .prepare_cached("SELECT version FROM process_hub_children WHERE space = ? AND id = ?")?
        .query_row([space, id], |row| row.get(0).map(Version))
        .optional()?;
    let range = |sql, from: &Bytes, to: &Bytes| {
        let mut select = connection.prepare_cached(sql)?;
        fill(read, select.query_map(params![space, id, with_values, &from[..], &to[..]], entry)?)
    };
    let entries = match &read.select {
        Select::Keys(keys) => {
            let mut select = connection.prepare_cached(ONE)?;
            let get = |key: &Bytes| select.query_row(params![space, id, with_values, &key[..]], entry).optional();
            fill(read, keys.iter().map(get).filter_map(Result::transpose))
        }
        Select::Ascending(from, to) => range(ASCENDING, from, to),
        Select::Descending(from, to) => range(DESCENDING, from, to),
        Select::Expiring => fill(
            read,
            connection
                .prepare_cached(EXPIRING)?
                .query_map(params![space, id, with_values], entry)?,
        ),
    };
    Ok(RowPage::new(version, entries?))
}

/// [`RowRead::fill`] from rows that can fail.
fn fill(read: &RowRead, rows: impl Iterator<Item = rusqlite::Result<Entry>>) -> rusqlite::Result<Vec<Entry>> {
    let mut failure = None;
    let page = read.fill(rows.map_while(|row| row.map_err(|error| failure = Some(error)).ok()));
    failure.map_or(Ok(page), Err)
}

fn entry(row: &rusqlite::Row<'_>) -> rusqlite::Result<Entry> {
    let bytes = |column| row.get::<_, Vec<u8>>(column).map(Bytes::from);
    Ok(Entry::new(bytes(0)?, bytes(2)?, row.get::<_, Option<i64>>(1)?.map(i64::unsigned_abs)))
}

fn write_with_rows(connection: &Connection, write: &RowWrite) -> rusqlite::Result<Written> {
    if !inbox::may_take(connection, write)? {
        return Ok(Written::Conflict);
    }

    let written = write_one(connection, &write.head)?;
    if written == Written::Done && !write.is_plain() {
        inbox::take(connection, write)?;
        let space = write.head.key.space.as_str();
        let id = write.head.key.id.as_str();
        let mut remove = connection.prepare_cached(REMOVE)?;
        let mut put = connection.prepare_cached(PUT)?;
        for key in &write.removals {
            remove.execute(params![space, id, &key[..]])?;
        }

        for Entry { key, value, expires_ms } in &write.puts {
            put.execute(params![space, id, &key[..], expires_ms.map(signed), &value[..]])?;
        }
        if let Some(index) = &write.index {
            super::index::write(connection, &write.head.key, index)?;
        }
    }

    Ok(written)
}

//! The index in SQLite tables.
//!
//! `process_hub_indexed` has the index version of each child that is not deleted. It cannot be a column of the heads,
//! since that table's columns are fixed. Triggers add and remove its rows.

use futures_util::future::BoxFuture;
use rusqlite::{Connection, ToSql, params};

use super::database::Database;
use super::{child_id, signed};
use crate::index::{Index, IndexValue};
use crate::store::index::tracker;
use crate::store::{IndexPage, IndexRead, IndexStore, Key, StoreError};

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS process_hub_index (
        space TEXT, id TEXT, name TEXT, text_value TEXT, integer_value INTEGER, PRIMARY KEY (space, id, name)) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS process_hub_by_text_value ON process_hub_index (space, name, text_value, id)
        WHERE text_value IS NOT NULL;
    CREATE INDEX IF NOT EXISTS process_hub_by_integer_value ON process_hub_index (space, name, integer_value, id)
        WHERE integer_value IS NOT NULL;
    CREATE TABLE IF NOT EXISTS process_hub_indexed (
        space TEXT, id TEXT, version INTEGER NOT NULL, PRIMARY KEY (space, id)) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS process_hub_by_version ON process_hub_indexed (space, version);";

const IS_PARTIAL: &str = "
    SELECT 1 FROM process_hub_indexed INDEXED BY process_hub_by_version WHERE space = ?1 AND version < ?2 UNION ALL
    SELECT 1 FROM process_hub_indexed INDEXED BY process_hub_by_version WHERE space = ?1 AND version > ?3";

const PUT: &str = "
    INSERT INTO process_hub_index VALUES (?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET text_value = excluded.text_value, integer_value = excluded.integer_value";

fn exists(connection: &Connection, name: &str) -> rusqlite::Result<bool> {
    connection
        .prepare_cached("SELECT 1 FROM sqlite_master WHERE name = ?")?
        .exists([name])
}

/// Begins to track the heads of a space.
fn track(connection: &Connection, space: &str) -> rusqlite::Result<()> {
    let name = tracker(space);
    let space = format!("'{}'", space.replace('\'', "''"));
    if exists(connection, &name)? {
        return Ok(());
    }

    let add = "INSERT OR IGNORE INTO process_hub_indexed SELECT new.space, new.id, 0 WHERE NOT new.deleted;";
    let remove = "DELETE FROM process_hub_indexed WHERE space = old.space AND id = old.id;";
    connection.execute_batch(&format!(
        "{TABLES}
        CREATE TRIGGER {name} AFTER INSERT ON process_hub_children WHEN new.space = {space} BEGIN {add} END;
        CREATE TRIGGER {name}_update AFTER UPDATE OF deleted ON process_hub_children
            WHEN new.deleted <> old.deleted AND new.space = {space} BEGIN {remove} {add} END;
        CREATE TRIGGER {name}_delete AFTER DELETE ON process_hub_children WHEN old.space = {space} BEGIN {remove} END;
        INSERT OR REPLACE INTO process_hub_indexed
            SELECT space, id, 0 FROM process_hub_children WHERE space = {space} AND NOT deleted;"
    ))
}

impl IndexStore for Database {
    fn prepare<'a>(&'a self, space: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        let name = tracker(space);
        let space = space.to_owned();
        Box::pin(async move {
            // Look first, so that a start does not wait for another process's write lock.
            match self.read(move |connection| exists(connection, &name)).await? {
                true => Ok(()),
                false => self.change(move |connection| track(connection, &space)).await,
            }
        })
    }

    fn search<'a>(&'a self, read: &'a IndexRead) -> BoxFuture<'a, Result<IndexPage, StoreError>> {
        let read = read.clone();
        Box::pin(self.read_aside(move |connection| search(&*connection.transaction()?, &read)))
    }
}

fn sql(value: &IndexValue) -> &dyn ToSql {
    match value {
        IndexValue::Integer(integer) => integer,
        IndexValue::Text(text) => text,
    }
}

fn search(snapshot: &Connection, read: &IndexRead) -> rusqlite::Result<IndexPage> {
    let IndexRead { name, from, below, ids, .. } = read;
    let value = if from.0.as_text().is_some() { "text_value" } else { "integer_value" };
    let space = read.space.as_str();
    let order = if read.is_descending { "DESC" } else { "ASC" };
    let source = match ids {
        Some(_) => "sqlite_autoindex_process_hub_index_1 WHERE id >= ?7 AND id < ?8".to_owned(),
        None => format!("process_hub_by_{value} WHERE {value} IS NOT NULL"),
    };
    let mut select = snapshot.prepare_cached(&format!(
        "SELECT id FROM process_hub_index INDEXED BY {source} AND space = ?1 AND name = ?2
        AND ({value}, id) >= (?3, ?4) AND ({value}, id) < (?5, ?6) ORDER BY {value} {order}, id {order} LIMIT ?9"
    ))?;
    let (first, end) = ids.as_ref().map(|ids| (&ids.start, &ids.end)).unzip();
    let limit = signed(read.limit);
    let is_partial =
        snapshot
            .prepare_cached(IS_PARTIAL)?
            .exists(params![space, read.versions.start(), read.versions.end()])?;
    let mut page = IndexPage { hits: Vec::new(), is_partial };
    let parameters = params![space, name, sql(&from.0), from.1, sql(&below.0), below.1, first, end, limit];
    for id in select.query_map(parameters, |row| child_id(row, 0))? {
        let id = id?;
        for (name, value) in values(snapshot, space, id.as_str())? {
            page.push(id.clone(), name, value);
        }
    }

    Ok(page)
}

fn values(connection: &Connection, space: &str, id: &str) -> rusqlite::Result<Vec<(String, IndexValue)>> {
    let entry = |row: &rusqlite::Row<'_>| match row.get(1)? {
        Some(text) => Ok((row.get(0)?, IndexValue::Text(text))),
        None => Ok((row.get(0)?, IndexValue::Integer(row.get(2)?))),
    };
    let select = "SELECT name, text_value, integer_value FROM process_hub_index WHERE space = ? AND id = ?";
    connection.prepare_cached(select)?.query_map([space, id], entry)?.collect()
}

/// Replaces the index of a child whose head was just written. Unchanged values stay untouched.
pub(super) fn write(connection: &Connection, key: &Key, index: &Index) -> rusqlite::Result<()> {
    if index.version() == 0 && !exists(connection, "process_hub_index")? {
        return Ok(());
    }

    let space = key.space.as_str();
    let id = key.id.as_str();
    let stored = values(connection, space, id)?;
    for (name, _) in stored.iter().filter(|(name, _)| !index.values().contains_key(name)) {
        let remove = "DELETE FROM process_hub_index WHERE space = ? AND id = ? AND name = ?";
        connection.prepare_cached(remove)?.execute([space, id, name])?;
    }

    for (name, value) in index
        .values()
        .iter()
        .filter(|new| !stored.iter().any(|old| (&old.0, &old.1) == *new))
    {
        connection
            .prepare_cached(PUT)?
            .execute(params![space, id, name, value.as_text(), value.as_integer()])?;
    }

    let mark = "UPDATE process_hub_indexed SET version = ?3 WHERE space = ?1 AND id = ?2 AND version <> ?3";
    connection
        .prepare_cached(mark)?
        .execute(params![space, id, index.version()])
        .map(drop)
}

//! The inbox in an SQLite table, which the view `process_hub_send` of `inbox.sql` fills.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use rusqlite::{Connection, OptionalExtension, Params, Row, params};

use super::database::{Database, begin_reads};
use super::signed;
use crate::store::RowWrite;
use crate::store::inbox::{
    Answer, First, InboxBacklog, InboxChange, InboxMessage, InboxRead, InboxStore, Inspection, fill,
};

const SCHEMA: &str = include_str!("inbox.sql");
/// Numbers begin at the clock in microseconds, so those of a backup from an older store are lower.
const OPEN: &str = "
    INSERT OR IGNORE INTO process_hub_inboxes VALUES (?, CAST((julianday('now') - 2440587.5) * 86400000000 AS INTEGER))";

/// Whether all objects exist, with this version of the trigger or a later one.
const IS_COMPLETE: &str = "
    SELECT count(*) = 5 FROM sqlite_master
    WHERE name IN ('process_hub_inboxes', 'process_hub_inbox', 'process_hub_inbox_waiting', 'process_hub_send')
        OR name = 'process_hub_sending' AND CAST(substr(sql, instr(sql, 'Version ') + 8) AS INTEGER) >= 2";
const IS_BEHIND: &str = "
    SELECT 1 FROM process_hub_inboxes WHERE hub = ?1 AND number < (SELECT max(number) FROM process_hub_inbox WHERE hub = ?1)";

const FIRST: &str = "
    SELECT id, number, octet_length(message), retry_ms FROM process_hub_inbox INDEXED BY process_hub_inbox_waiting
    WHERE hub = ? AND kind = ? AND id > CAST(? AS TEXT) AND NOT parked ORDER BY id, number LIMIT 1";
const NEXT: &str = "
    SELECT * FROM process_hub_inbox INDEXED BY process_hub_inbox_waiting
    WHERE hub = ? AND kind = ? AND id = ? AND NOT parked ORDER BY number";
const LIST: &str = "
    SELECT * FROM process_hub_inbox
    WHERE hub = ?1 AND number > ?2 AND (?3 IS NULL OR kind = ?3) AND (parked OR NOT ?4)
        AND substr(id, 1, length(?5)) = ?5 ORDER BY number";
const BACKLOG: &str = "
    SELECT kind, sum(NOT parked), sum(parked), min(sent_ms) FILTER (WHERE NOT parked) FROM process_hub_inbox
    WHERE hub = ? GROUP BY kind ORDER BY kind";

const PUT: &str = "INSERT OR REPLACE INTO process_hub_inbox VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
const RAISE: &str = "UPDATE process_hub_inboxes SET number = max(number, ?2) WHERE hub = ?1";
const FAIL: &str = "
    UPDATE process_hub_inbox SET attempts = ?3, retry_ms = ?4, parked = ?5, error = ?6 WHERE hub = ?1 AND number = ?2";
const RETRY: &str = "
    UPDATE process_hub_inbox SET attempts = 0, retry_ms = 0, parked = 0, error = NULL
    WHERE hub = ? AND number = ? AND error IS NOT NULL";
const DROP: &str = "DELETE FROM process_hub_inbox WHERE hub = ? AND number = ?";

fn has_inbox(connection: &Connection, hub: &str) -> rusqlite::Result<bool> {
    Ok(connection
        .prepare_cached("SELECT 1 FROM sqlite_master WHERE name = 'process_hub_inboxes'")?
        .exists([])?
        && connection
            .prepare_cached("SELECT 1 FROM process_hub_inboxes WHERE hub = ?")?
            .exists([hub])?)
}

fn is_sound(connection: &Connection, hub: &str) -> rusqlite::Result<bool> {
    Ok(connection.query_row(IS_COMPLETE, [], |row| row.get(0))? && !connection.prepare(IS_BEHIND)?.exists([hub])?)
}

/// SQLite stores any bytes as text, and one such text must not fail the read of all messages.
fn text(row: &Row<'_>, column: usize) -> rusqlite::Result<Option<String>> {
    Ok(row
        .get_ref(column)?
        .as_bytes_or_null()?
        .map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
}

fn unsigned(row: &Row<'_>, column: usize) -> rusqlite::Result<u64> {
    row.get(column).map(i64::unsigned_abs)
}

fn message(row: &Row<'_>) -> rusqlite::Result<InboxMessage> {
    Ok(InboxMessage {
        number: unsigned(row, 1)?,
        kind: text(row, 2)?.unwrap_or_default(),
        id: text(row, 3)?.unwrap_or_default(),
        key: text(row, 4)?,
        sent_ms: unsigned(row, 5)?,
        attempts: row.get(6)?,
        retry_ms: unsigned(row, 7)?,
        parked: row.get(8)?,
        error: text(row, 9)?,
        message: text(row, 10)?.unwrap_or_default(),
    })
}

fn page(
    connection: &Connection,
    sql: &str,
    values: impl Params,
    (limit, bytes): (usize, usize),
) -> rusqlite::Result<Vec<InboxMessage>> {
    let mut select = connection.prepare_cached(sql)?;
    let mut failure = None;
    let rows = select.query_map(values, message)?;
    let page = fill(rows.map_while(|row| row.map_err(|error| failure = Some(error)).ok()), limit, bytes);
    failure.map_or(Ok(page), Err)
}

fn for_each(connection: &Connection, sql: &str, hub: &str, numbers: &[u64]) -> rusqlite::Result<usize> {
    numbers
        .iter()
        .map(|number| connection.prepare_cached(sql)?.execute(params![hub, signed(*number)]))
        .sum()
}

/// Rule 102: whether all messages that a write takes are still waiting.
pub(super) fn may_take(connection: &Connection, write: &RowWrite) -> rusqlite::Result<bool> {
    let waiting = "SELECT 1 FROM process_hub_inbox WHERE hub = ? AND number = ? AND NOT parked";
    for number in &write.taken {
        if !connection
            .prepare_cached(waiting)?
            .exists(params![write.head.key.names().0, signed(*number)])?
        {
            return Ok(false);
        }
    }

    Ok(true)
}

pub(super) fn take(connection: &Connection, write: &RowWrite) -> rusqlite::Result<usize> {
    for_each(connection, DROP, write.head.key.names().0, &write.taken)
}

fn apply(connection: &Connection, hub: &str, change: &InboxChange) -> rusqlite::Result<usize> {
    match change {
        InboxChange::Open => {
            connection.execute_batch(if is_sound(connection, hub)? { "" } else { SCHEMA })?;
            connection.execute(OPEN, [hub]).map(|_| 0)
        }
        _ if !has_inbox(connection, hub)? => Ok(0),
        InboxChange::Put(messages) => {
            for it in messages {
                let number = signed(it.number);
                let sent_ms = signed(it.sent_ms);
                let retry_ms = signed(it.retry_ms);
                let InboxMessage { kind, id, key, attempts, parked, error, message, .. } = it;
                let values = params![hub, number, kind, id, key, sent_ms, attempts, retry_ms, parked, error, message];
                connection.prepare_cached(PUT)?.execute(values)?;
                connection.prepare_cached(RAISE)?.execute(params![hub, number])?;
            }

            Ok(messages.len())
        }
        InboxChange::Fail { number, attempts, retry_ms, parked, error } => {
            connection.execute(FAIL, params![hub, signed(*number), attempts, signed(*retry_ms), parked, error])
        }
        InboxChange::Retry(numbers) => for_each(connection, RETRY, hub, numbers),
        InboxChange::Drop(numbers) => for_each(connection, DROP, hub, numbers),
    }
}

impl InboxStore for Database {
    fn firsts<'a>(&'a self, hub: &'a str, after: &'a [(String, String)], limit: usize) -> Answer<'a, Vec<First>> {
        let name = hub;
        let hub = hub.to_owned();
        let after = after.to_vec();
        let read = self.read(move |connection| {
            let _transaction = begin_reads(connection)?;
            let mut select = connection.prepare_cached(FIRST)?;
            let mut firsts = Vec::new();
            let mut binary = Vec::new();
            for (kind, after) in after {
                let first = |row: &Row<'_>| -> rusqlite::Result<(Vec<u8>, First)> {
                    let id = text(row, 0)?.unwrap_or_default();
                    let number = unsigned(row, 1)?;
                    let bytes = unsigned(row, 2)? as usize;
                    let retry_ms = unsigned(row, 3)?;
                    Ok((
                        row.get_ref(0)?.as_bytes()?.to_vec(),
                        First { kind: kind.clone(), id, number, bytes, retry_ms },
                    ))
                };

                let mut after = after.into_bytes();
                for _ in 0..limit {
                    let Some((id, next)) = select.query_row(params![hub, kind, after], first).optional()? else {
                        break;
                    };
                    binary.extend((id != next.id.as_bytes()).then_some(next.number));
                    after = id;
                    firsts.push(next);
                }
            }

            Ok((firsts, binary))
        });

        Box::pin(async move {
            let (firsts, binary) = read.await?;
            // No round can name these children, so their messages would wait for ever.
            for number in binary {
                let error = "its id is not UTF-8: drop the message, and send it again with the id as text".to_owned();
                self.change_inbox(name, &InboxChange::Fail { number, attempts: 1, retry_ms: 0, parked: true, error })
                    .await?;
            }

            Ok(firsts)
        })
    }

    fn messages<'a>(&'a self, hub: &'a str, read: &'a InboxRead) -> Answer<'a, Vec<InboxMessage>> {
        let hub = hub.to_owned();
        let read = read.clone();
        Box::pin(self.read(move |connection| {
            let _transaction = begin_reads(connection)?;
            match read {
                InboxRead::Next { children, limit, bytes } => {
                    let mut messages = Vec::new();
                    for (kind, id) in children {
                        messages.extend(page(connection, NEXT, params![hub, kind, id], (limit, bytes))?);
                    }
                    Ok(messages)
                }
                InboxRead::List { .. } if !has_inbox(connection, &hub)? => Ok(Vec::new()),
                InboxRead::List { after, kind, prefix, only_parked, limit, bytes } => {
                    page(connection, LIST, params![hub, signed(after), kind, only_parked, prefix], (limit, bytes))
                }
            }
        }))
    }

    fn backlog<'a>(&'a self, hub: &'a str) -> Answer<'a, Vec<InboxBacklog>> {
        let hub = hub.to_owned();
        Box::pin(self.read_aside(move |connection| {
            if !has_inbox(connection, &hub)? {
                return Ok(Vec::new());
            }

            let sum = |row: &Row<'_>| -> rusqlite::Result<InboxBacklog> {
                let waiting = unsigned(row, 1)?;
                let parked = unsigned(row, 2)?;
                let oldest_ms = row.get::<_, Option<i64>>(3)?.map(i64::unsigned_abs);
                Ok(InboxBacklog { kind: text(row, 0)?.unwrap_or_default(), waiting, parked, oldest_ms })
            };

            connection.prepare_cached(BACKLOG)?.query_map([hub.as_str()], sum)?.collect()
        }))
    }

    fn inspect<'a>(&'a self, hub: &'a str) -> Answer<'a, Inspection> {
        let hub = hub.to_owned();
        Box::pin(self.read(move |connection| {
            if is_sound(connection, &hub)? {
                return Ok(Inspection::default());
            }
            let sql = format!("BEGIN IMMEDIATE; {} COMMIT;", Vec::from_iter(SCHEMA.lines().map(str::trim)).join(" "));
            Ok(Inspection { flaw: Some("a part of the inbox is missing or outdated"), sql, senders: None })
        }))
    }

    fn change_inbox<'a>(&'a self, hub: &'a str, change: &'a InboxChange) -> Answer<'a, usize> {
        Box::pin(async move {
            let name = hub.to_owned();
            let hub = hub.to_owned();
            let change = change.clone();
            // Look first, so that a start does not wait for another process's write lock.
            let is_open = move |it: &mut Connection| Ok(is_sound(it, &name)? && has_inbox(it, &name)?);
            if matches!(change, InboxChange::Open) && self.read(is_open).await? {
                return Ok(0);
            }

            self.change(move |connection| apply(connection, &hub, &change)).await
        })
    }
}

//! The inbox in a PostgreSQL table, which the function `process_hub_send` of `inbox.sql` fills.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio_postgres::Row;

use super::connection::Parameter;
use super::errors::Failure;
use super::{Postgres, column, signed};
use crate::store::inbox::{Answer, First, InboxBacklog, InboxChange, InboxMessage, InboxRead, InboxStore, Inspection};
use crate::store::{StoreError, StoreTrouble};

const EXISTS: &str = "SELECT to_regclass('process_hub_inboxes') IS NOT NULL";
const IS_OPEN: &str = "SELECT FROM process_hub_inboxes WHERE hub = $1";
const OPEN: &str = "INSERT INTO process_hub_inboxes VALUES ($1) ON CONFLICT DO NOTHING";

/// Takes one step in the index for each child, however many messages the child has.
const FIRSTS: &str = r#"
    WITH RECURSIVE firsts (kind, id, number, bytes, retry_ms, n) AS (
        SELECT kind COLLATE "C", id COLLATE "C", 0::bigint, 0::bigint, 0::bigint, 0 FROM unnest($2::text[], $3::text[]) k (kind, id)
        UNION ALL
        SELECT f.kind, m.*, f.n + 1 FROM firsts f, LATERAL (
            SELECT id, number, octet_length(message)::bigint, retry_ms FROM process_hub_inbox
            WHERE hub = $1 AND kind = f.kind AND id > f.id AND NOT parked ORDER BY id, number LIMIT 1) m
        WHERE f.n < $4)
    SELECT kind, id, number, bytes, retry_ms FROM firsts WHERE n > 0"#;

/// The id is a range, so that the primary key cannot give the order.
const NEXT: &str = "
    SELECT number, m.kind, m.id, key, message, sent_ms, attempts, retry_ms, parked, error
    FROM unnest($2::text[], $3::text[]) c (kind, id), LATERAL (
        SELECT *, sum(octet_length(message)) OVER (ORDER BY id, number ROWS UNBOUNDED PRECEDING) AS upto FROM process_hub_inbox
        WHERE hub = $1 AND kind = c.kind AND id BETWEEN c.id AND c.id AND NOT parked ORDER BY id, number LIMIT $4) m
    WHERE upto <= $5 OR upto = octet_length(message)";

const LIST: &str = "
    SELECT number, kind, id, key, message, sent_ms, attempts, retry_ms, parked, error FROM (
        SELECT *, sum(octet_length(message)) OVER (ORDER BY number ROWS UNBOUNDED PRECEDING) AS upto FROM process_hub_inbox
        WHERE hub = $1 AND number > $2 AND ($3 = '' OR kind = $3) AND (parked OR NOT $4) AND starts_with(id, $7)
        ORDER BY number LIMIT $5) m
    WHERE upto <= $6 OR upto = octet_length(message)";

const BACKLOG: &str = "
    SELECT kind, count(*) FILTER (WHERE NOT parked), count(*) FILTER (WHERE parked), min(sent_ms) FILTER (WHERE NOT parked)
    FROM process_hub_inbox WHERE hub = $1 GROUP BY kind";

/// The margin keeps the sequence from going back behind the numbers that senders draw meanwhile.
const PUT: &str = "
    WITH raised AS MATERIALIZED (
        SELECT setval('process_hub_inbox_number', greatest(highest, (extract(epoch FROM now()) * 1e6)::bigint) + 1000000)
        FROM process_hub_inbox_number, (SELECT max(number) AS highest FROM unnest($2::bigint[]) number) put
        WHERE last_value < highest)
    INSERT INTO process_hub_inbox
    SELECT $1, * FROM unnest($2::bigint[], $3::text[], $4::text[], $5::text[], $6::text[], $7::bigint[], $8::bigint[],
        $9::bigint[], $10::boolean[], $11::text[])
    WHERE (SELECT count(*) FROM raised) >= 0
    ON CONFLICT (hub, number) DO UPDATE SET (kind, id, key, message, sent_ms, attempts, retry_ms, parked, error) = (
        excluded.kind, excluded.id, excluded.key, excluded.message, excluded.sent_ms, excluded.attempts, excluded.retry_ms,
        excluded.parked, excluded.error)
    RETURNING number";
const FAIL: &str = "
    UPDATE process_hub_inbox SET attempts = $3, retry_ms = $4, parked = $5, error = $6
    WHERE hub = $1 AND number = $2 RETURNING number";
const RETRY: &str = "
    UPDATE process_hub_inbox SET attempts = 0, retry_ms = 0, parked = false, error = NULL
    WHERE hub = $1 AND number = ANY ($2) AND error IS NOT NULL RETURNING number";
const DROP: &str = "DELETE FROM process_hub_inbox WHERE hub = $1 AND number = ANY ($2) RETURNING number";

const MOVE: &str = "UPDATE process_hub_inboxes SET moves = moves + 1 WHERE hub = $1";
const SENDERS: &str = "
    SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = 7402 AND objid = hashtext($1)::oid AND objsubid = 2
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
/// How long the write that sets a fence waits for open senders, and how often it looks.
const SENDERS_WAIT: Duration = Duration::from_secs(5);
const SENDERS_CHECK: Duration = Duration::from_millis(10);

impl Postgres {
    pub(super) async fn has_inboxes(&self) -> Result<bool, StoreError> {
        self.get(&self.query_one(EXISTS).await?, 0)
    }

    /// Asks in two steps, because an error would end a snapshot.
    async fn has_inbox(&self, hub: &str) -> Result<bool, StoreError> {
        Ok(self.has_inboxes().await? && !self.query("", (IS_OPEN, &[&hub])).await?.is_empty())
    }

    async fn open_inbox(&self, hub: &str) -> Result<Vec<Row>, Failure> {
        self.mend_inbox().await?;
        self.query("", (OPEN, &[&hub])).await
    }

    /// Rule 106: waits for the transactions that have sent a message before a fence which is now committed.
    pub(super) async fn await_senders(&self, hub: &str) -> Result<(), Failure> {
        if !self.has_inbox(hub).await? {
            return Ok(());
        }

        self.query("", (MOVE, &[&hub])).await?;
        let began = Instant::now();
        while began.elapsed() < SENDERS_WAIT {
            if self.query("", (SENDERS, &[&hub])).await?.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(SENDERS_CHECK).await;
        }

        let problem = "a transaction that has called `process_hub_send` stays open";
        Err(Failure::new(StoreTrouble::Unreachable, &self.0.pool.name(), problem)
            .worded("is locked", "end the transaction, whose lock has the `classid` 7402 in `pg_locks`"))
    }

    fn unsigned(&self, row: &Row, column: usize) -> Result<u64, StoreError> {
        Ok(self.get::<i64>(row, column)?.unsigned_abs())
    }

    fn inbox_message(&self, row: &Row) -> Result<InboxMessage, StoreError> {
        Ok(InboxMessage {
            number: self.unsigned(row, 0)?,
            kind: self.get(row, 1)?,
            id: self.get(row, 2)?,
            key: self.get(row, 3)?,
            message: self.get(row, 4)?,
            sent_ms: self.unsigned(row, 5)?,
            attempts: u32::try_from(self.unsigned(row, 6)?).unwrap_or(u32::MAX),
            retry_ms: self.unsigned(row, 7)?,
            parked: self.get(row, 8)?,
            error: self.get(row, 9)?,
        })
    }

    async fn put_messages(&self, hub: &str, messages: &[InboxMessage]) -> Result<Vec<Row>, Failure> {
        let columns: [&dyn Parameter; 11] = [
            &hub,
            &column(messages.iter().map(|it| signed(it.number))),
            &column(messages.iter().map(|it| it.kind.as_str())),
            &column(messages.iter().map(|it| it.id.as_str())),
            &column(messages.iter().map(|it| it.key.as_deref())),
            &column(messages.iter().map(|it| it.message.as_str())),
            &column(messages.iter().map(|it| signed(it.sent_ms))),
            &column(messages.iter().map(|it| signed(it.attempts))),
            &column(messages.iter().map(|it| signed(it.retry_ms))),
            &column(messages.iter().map(|it| Some(it.parked))),
            &column(messages.iter().map(|it| it.error.as_deref())),
        ];

        self.query("", (PUT, &columns)).await
    }
}

fn columns(pairs: &[(String, String)]) -> (Vec<&str>, Vec<&str>) {
    pairs.iter().map(|(kind, id)| (kind.as_str(), id.as_str())).unzip()
}

fn all_signed(numbers: &[u64]) -> Vec<i64> {
    column(numbers.iter().copied().map(signed))
}

impl InboxStore for Postgres {
    fn firsts<'a>(&'a self, hub: &'a str, after: &'a [(String, String)], limit: usize) -> Answer<'a, Vec<First>> {
        Box::pin(async move {
            let (kinds, ids) = columns(after);
            let mut firsts = Vec::new();
            let rows = self.query("", (FIRSTS, &[&hub, &kinds, &ids, &signed(limit)])).await?;
            for row in &rows {
                let number = self.unsigned(row, 2)?;
                let bytes = self.unsigned(row, 3)? as usize;
                let kind = self.get(row, 0)?;
                let id = self.get(row, 1)?;
                firsts.push(First { kind, id, number, bytes, retry_ms: self.unsigned(row, 4)? });
            }

            Ok(firsts)
        })
    }

    fn messages<'a>(&'a self, hub: &'a str, read: &'a InboxRead) -> Answer<'a, Vec<InboxMessage>> {
        Box::pin(async move {
            if matches!(read, InboxRead::List { .. }) && !self.has_inbox(hub).await? {
                return Ok(Vec::new());
            }

            let rows = match read {
                InboxRead::Next { children, limit, bytes } => {
                    let (kinds, ids) = columns(children);
                    self.query("", (NEXT, &[&hub, &kinds, &ids, &signed(*limit), &signed(*bytes)]))
                        .await?
                }
                InboxRead::List { after, kind, prefix, only_parked, limit, bytes } => {
                    let after = signed(*after);
                    let kind = kind.as_deref().unwrap_or_default();
                    let limit = signed(*limit);
                    let bytes = signed(*bytes);
                    self.query("", (LIST, &[&hub, &after, &kind, only_parked, &limit, &bytes, prefix]))
                        .await?
                }
            };

            let mut messages = rows.iter().map(|row| self.inbox_message(row)).collect::<Result<Vec<_>, _>>()?;
            messages.sort_by_key(|message| message.number);
            Ok(messages)
        })
    }

    fn backlog<'a>(&'a self, hub: &'a str) -> Answer<'a, Vec<InboxBacklog>> {
        Box::pin(async move {
            let mut kinds = Vec::new();
            if self.has_inbox(hub).await? {
                let rows = self.query("", (BACKLOG, &[&hub])).await?;
                for row in &rows {
                    let waiting = self.unsigned(row, 1)?;
                    let parked = self.unsigned(row, 2)?;
                    let oldest_ms = self.get::<Option<i64>>(row, 3)?.map(i64::unsigned_abs);
                    kinds.push(InboxBacklog { kind: self.get(row, 0)?, waiting, parked, oldest_ms });
                }
            }

            kinds.sort_by(|one, other| one.kind.cmp(&other.kind));
            Ok(kinds)
        })
    }

    fn change_inbox<'a>(&'a self, hub: &'a str, change: &'a InboxChange) -> Answer<'a, usize> {
        Box::pin(async move {
            if matches!(change, InboxChange::Retry(_) | InboxChange::Drop(_)) && !self.has_inbox(hub).await? {
                return Ok(0);
            }

            let changed = match change {
                InboxChange::Open => self.open_inbox(hub).await?,
                InboxChange::Put(messages) => self.put_messages(hub, messages).await?,
                InboxChange::Fail { number, attempts, retry_ms, parked, error } => {
                    let number = signed(*number);
                    let attempts = signed(*attempts);
                    let retry_ms = signed(*retry_ms);
                    self.query("", (FAIL, &[&hub, &number, &attempts, &retry_ms, parked, error]))
                        .await?
                }
                InboxChange::Retry(numbers) => self.query("", (RETRY, &[&hub, &all_signed(numbers)])).await?,
                InboxChange::Drop(numbers) => self.query("", (DROP, &[&hub, &all_signed(numbers)])).await?,
            };

            Ok(changed.len())
        })
    }

    fn inspect<'a>(&'a self, _: &'a str) -> Answer<'a, Inspection> {
        Box::pin(self.inspection())
    }

    fn hinted(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.pool.hints().notified())
    }
}

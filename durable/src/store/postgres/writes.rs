//! Conditional writes of records, with the changes to their rows. A batch is one statement.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio_postgres::error::SqlState;

use super::connection::Parameter;
use super::errors::Failure;
use super::{Postgres, bytes, column, signed};
use crate::store::{Key, RowWrite, StoreTrouble, Write, Written, fence};

/// The prelude of a statement that is likely to meet a lock.
const NO_WAIT: &str = "SET LOCAL lock_timeout = '2ms';";
/// How long a batch may search for its locked writes. The hub sends the remaining ones again.
const SEARCH: Duration = Duration::from_secs(1);
/// The most children that are remembered as locked.
const LOCKED: usize = 10_000;

/// The write of a head, and its changes to rows.
type Change<'a> = (&'a Write, Option<&'a RowWrite>);

const UPDATE_ONE: &str = "
    UPDATE process_hub_children SET version = $4, due = $5, deleted = $6, body = $7
    WHERE space = $1 AND id = $2 AND version = $3
        AND NOT EXISTS (SELECT FROM process_hub_children WHERE space = ANY ($8) AND due IS NOT NULL) RETURNING version";

/// The transactions that write to the table of records, or are about to.
const WRITERS: &str = "
    SELECT virtualtransaction FROM pg_locks
    WHERE relation = 'process_hub_children'::regclass AND mode = 'RowExclusiveLock'
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
/// How long the write that sets a fence waits for earlier writes, and how often it looks.
const DRAIN: Duration = Duration::from_secs(8);
const DRAIN_CHECK: Duration = Duration::from_millis(10);

/// Writes records. `won` has the versions of the writes that this statement has carried out. Records are found by
/// address: a join on their keys scans the whole table if it was empty when the plan was made. The first argument is a
/// condition for each write. The others add the column `indexed`, which a store has only once a kind has an index. If
/// one of the spaces `$9` has a fence, the statement writes nothing, and returns null.
#[rustfmt::skip]
macro_rules! heads {
    ($condition:literal $(, $array:literal, $name:literal, $update:literal, $insert:literal)?) => { concat!(
        "fence AS MATERIALIZED (
            SELECT NULL::bytea FROM process_hub_children WHERE space = ANY ($9::text[]) AND due IS NOT NULL),
        w AS MATERIALIZED (
            SELECT *, (SELECT ctid FROM process_hub_children WHERE space = w.space AND id = w.id AND w.expected IS NOT NULL) AS at
            FROM unnest($1::text[], $2::text[], $3::bytea[], $4::bytea[], $5::bigint[], $6::boolean[], $7::bytea[],
                $8::smallint[]", $($array,)? ") w (space, id, expected, version, due, deleted, body, shard", $($name,)? ")
            WHERE NOT EXISTS (SELECT FROM fence)", $condition, "),
        updated AS (
            UPDATE process_hub_children c SET version = w.version, due = w.due, deleted = w.deleted, body = w.body", $($update,)? " FROM w
            WHERE w.body IS NOT NULL AND c.ctid = w.at AND c.version = w.expected RETURNING w.version),
        inserted AS (
            INSERT INTO process_hub_children (space, id, shard, version, due, deleted, body", $($name,)? ")
            SELECT space, id, shard, version, due, deleted, body", $($insert,)? " FROM w
            WHERE body IS NOT NULL AND expected IS NULL ON CONFLICT DO NOTHING RETURNING version),
        removed AS (
            DELETE FROM process_hub_children c USING w
            WHERE w.body IS NULL AND c.ctid = w.at AND c.version = w.expected RETURNING w.version),
        won AS (SELECT * FROM updated UNION ALL SELECT * FROM inserted UNION ALL SELECT * FROM removed)"
    ) };
}

const WRITE: &str = concat!("WITH ", heads!(""), " SELECT * FROM won UNION ALL SELECT * FROM fence");

/// A change without a value is a removal. The addresses of rows are current: the statement's snapshot has the head's
/// expected version, and so the child's latest rows.
#[rustfmt::skip]
macro_rules! rows { () => {
    ", changes AS MATERIALIZED (
        SELECT * FROM unnest($10::bytea[], $11::text[], $12::text[], $13::bytea[], $14::bigint[], $15::bytea[])
            c (version, space, id, key, expires, value)
        WHERE version = ANY (ARRAY(SELECT * FROM won))),
    puts AS (
        INSERT INTO process_hub_rows (space, id, key, expires, value)
        SELECT space, id, key, expires, value FROM changes WHERE value IS NOT NULL
        ON CONFLICT (space, id, key) DO UPDATE SET expires = excluded.expires, value = excluded.value),
    removals AS (
        DELETE FROM process_hub_rows WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM process_hub_rows WHERE space = c.space AND id = c.id AND key = c.key)
            FROM changes c WHERE c.value IS NULL)))"
} }

const WRITE_WITH_ROWS: &str = concat!("WITH ", heads!(""), rows!(), " SELECT * FROM won UNION ALL SELECT * FROM fence");

/// A head with a version in `$16` gets the values in `$17` to `$22`, and loses all others.
#[rustfmt::skip]
macro_rules! indexed { ($condition:literal) => { concat!(
    heads!($condition, ", $16::bigint[]", ", indexed", ", indexed = coalesce(w.indexed, c.indexed)", ", coalesce(indexed, 0)"),
    rows!(),
    ", entries AS MATERIALIZED (
        SELECT * FROM unnest($17::bytea[], $18::text[], $19::text[], $20::text[], $21::text[], $22::bigint[])
            e (version, space, id, name, text_value, integer_value)
        WHERE version = ANY (ARRAY(SELECT * FROM won))),
    added AS (
        INSERT INTO process_hub_index AS i (space, id, name, text_value, integer_value)
        SELECT space, id, name, text_value, integer_value FROM entries
        ON CONFLICT (space, id, name) DO UPDATE SET text_value = excluded.text_value, integer_value = excluded.integer_value
        WHERE (i.text_value, i.integer_value) IS DISTINCT FROM (excluded.text_value, excluded.integer_value)),
    dropped AS (
        DELETE FROM process_hub_index WHERE ctid = ANY (ARRAY(
            SELECT i.ctid FROM w, LATERAL (SELECT ctid, name FROM process_hub_index WHERE space = w.space AND id = w.id OFFSET 0) i
            WHERE w.indexed IS NOT NULL AND w.version = ANY (ARRAY(SELECT * FROM won))
                AND (w.version, i.name) NOT IN (SELECT version, name FROM entries))))"
) } }

const WRITE_WITH_INDEX: &str = concat!("WITH ", indexed!(""), " SELECT * FROM won UNION ALL SELECT * FROM fence");

/// Rule 102: the writes `$23` take the messages `$25` of the hubs `$24`. A write loses unless it has locked all of its
/// messages, unparked and at the addresses that the statement's snapshot has.
#[rustfmt::skip]
macro_rules! taking { ($writes:ident $(, $more:expr)?) => { concat!(
    "WITH taken AS MATERIALIZED (
        SELECT version, (SELECT ctid FROM process_hub_inbox WHERE hub = t.hub AND number = t.number) AS seen,
            (SELECT CASE WHEN NOT parked THEN ctid END FROM process_hub_inbox
             WHERE hub = t.hub AND number = t.number FOR UPDATE) AS locked
        FROM unnest($23::bytea[], $24::text[], $25::bigint[]) t (version, hub, number)), ",
    $writes!(" AND version NOT IN (SELECT version FROM taken WHERE (seen = locked) IS NOT TRUE)"),
    $($more,)?
    ", consumed AS (
        DELETE FROM process_hub_inbox WHERE ctid = ANY (ARRAY(SELECT seen FROM taken WHERE version IN (SELECT * FROM won))))
    SELECT * FROM won UNION ALL SELECT * FROM fence"
) } }

const TAKE_WITH_ROWS: &str = taking!(heads, rows!());
const TAKE_WITH_INDEX: &str = taking!(indexed);

impl Postgres {
    fn locked(&self) -> MutexGuard<'_, HashSet<Key>> {
        self.0.locked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Carries out a batch. A statement that meets a lock fails as a whole, and is halved until the locked writes are
    /// alone. Later writes to those children go apart from the others, and do not wait.
    pub(super) async fn write_batch(&self, batch: Vec<Change<'_>>) -> Vec<Written> {
        let mut results = vec![Written::Conflict; batch.len()];
        let (locked, free): (Vec<_>, Vec<_>) = {
            let locked = self.locked();
            (0..batch.len()).partition(|at| locked.contains(&batch[*at].0.key))
        };
        let mut groups = vec![(locked, NO_WAIT), (free, "")];
        let mut last_failure: Option<(Instant, Failure)> = None;
        while let Some((mut group, prelude)) = groups.pop() {
            let won = match &last_failure {
                _ if group.is_empty() => continue,
                Some((since, failure)) if !failure.is_lock() || since.elapsed() > SEARCH => {
                    group.iter().for_each(|at| results[*at] = Written::Unknown(failure.error.clone()));
                    continue;
                }
                _ => self.send(prelude, &column(group.iter().map(|at| batch[*at]))).await,
            };
            match won {
                Ok(won) => {
                    let (mut history, mut locked) = (self.history(), self.locked());
                    for (at, write) in group.into_iter().map(|at| (at, batch[at].0)) {
                        if won.contains(bytes(&write.version)) {
                            history.wrote(write.expected, write.version);
                            results[at] = Written::Done;
                        }
                        if prelude == NO_WAIT {
                            locked.remove(&write.key);
                        }
                    }
                }
                Err(failure) => {
                    if failure.is_lock() {
                        let mut locked = self.locked();
                        if locked.len() > LOCKED {
                            locked.clear();
                        }
                        locked.extend(group.iter().map(|at| batch[*at].0.key.clone()));
                    }
                    if failure.is_lock() && group.len() > 1 {
                        groups.extend([(group.split_off(group.len() / 2), NO_WAIT), (group, NO_WAIT)]);
                    } else {
                        group.iter().for_each(|at| results[*at] = Written::Unknown(failure.error.clone()));
                    }
                    last_failure = Some((last_failure.map_or_else(Instant::now, |(since, _)| since), failure));
                }
            }
        }
        results
    }

    /// Sends writes as one statement. Returns the versions of those that have succeeded.
    pub(super) async fn send(&self, prelude: &str, writes: &[Change<'_>]) -> Result<BTreeSet<Vec<u8>>, Failure> {
        let mut heads = column(writes.iter().map(|(head, _)| *head));
        let changes = column(writes.iter().filter_map(|(_, rows)| *rows).flat_map(|write| {
            let puts = write.puts.iter().map(|put| (&put.key, Some(put)));
            puts.chain(write.removals.iter().map(|key| (key, None))).map(|(key, put)| (&write.head, key, put))
        }));
        let indexes = writes.iter().filter_map(|(head, rows)| Some((head.version, (*rows)?.index.as_deref()?)));
        let indexes = BTreeMap::from_iter(indexes);
        let taken = column(
            writes
                .iter()
                .filter_map(|(_, rows)| *rows)
                .flat_map(|write| write.taken.iter().map(|it| (&write.head, *it))),
        );
        let fences = fence::spaces(heads.iter().copied());
        let (fences, mut won) = (column(fences.iter().map(|space| space.as_str())), Vec::new());
        if let ([Write { key, expected: Some(expected), version, row: Some(row) }], []) = (&heads[..], &changes[..])
            && indexes.is_empty()
            && taken.is_empty()
        {
            let (space, id, due) = (key.space.as_str(), key.id.as_str(), row.due_ms.map(signed));
            let parameters: [&dyn Parameter; 8] =
                [&space, &id, &bytes(expected), &bytes(version), &due, &row.is_deleted, &&row.body[..], &fences];
            won = self.query(prelude, (UPDATE_ONE, &parameters)).await?;
        }
        // Only the full statement distinguishes a fence from a conflict.
        if won.is_empty() {
            // Sort by key: concurrent batches rarely deadlock if they all lock their rows in the same order.
            heads.sort_by_key(|write| &write.key);
            let contents = || heads.iter().map(|write| write.row.as_ref());
            let indexed = heads.iter().filter_map(|head| Some((*head, indexes.get(&head.version)?.values())));
            let entries = column(indexed.flat_map(|(head, values)| values.iter().map(move |it| (head, it.0, it.1))));
            let columns: [&dyn Parameter; 25] = [
                &column(heads.iter().map(|write| write.key.space.as_str())),
                &column(heads.iter().map(|write| write.key.id.as_str())),
                &column(heads.iter().map(|write| write.expected.as_ref().map(bytes))),
                &column(heads.iter().map(|write| bytes(&write.version))),
                &column(contents().map(|row| row?.due_ms.map(signed))),
                &column(contents().map(|row| row.map(|row| row.is_deleted))),
                &column(contents().map(|row| row.map(|row| &row.body[..]))),
                &column(heads.iter().map(|write| i16::from(write.key.shard()))),
                &fences,
                &column(changes.iter().map(|(head, ..)| bytes(&head.version))),
                &column(changes.iter().map(|(head, ..)| head.key.space.as_str())),
                &column(changes.iter().map(|(head, ..)| head.key.id.as_str())),
                &column(changes.iter().map(|(_, key, _)| &key[..])),
                &column(changes.iter().map(|(.., put)| put.and_then(|put| put.expires_ms).map(signed))),
                &column(changes.iter().map(|(.., put)| put.map(|put| &put.value[..]))),
                &column(heads.iter().map(|head| indexes.get(&head.version).map(|index| signed(index.version())))),
                &column(entries.iter().map(|(head, ..)| bytes(&head.version))),
                &column(entries.iter().map(|(head, ..)| head.key.space.as_str())),
                &column(entries.iter().map(|(head, ..)| head.key.id.as_str())),
                &column(entries.iter().map(|(_, name, _)| name.as_str())),
                &column(entries.iter().map(|(.., value)| value.as_text())),
                &column(entries.iter().map(|(.., value)| value.as_integer())),
                &column(taken.iter().map(|(head, _)| bytes(&head.version))),
                &column(taken.iter().map(|(head, _)| head.key.names().0)),
                &column(taken.iter().map(|(_, number)| signed(*number))),
            ];
            let (sql, len) = if changes.is_empty() { (WRITE, 9) } else { (WRITE_WITH_ROWS, 15) };
            let (plain, indexed) = match taken.is_empty() {
                true => ((sql, &columns[..len]), (WRITE_WITH_INDEX, &columns[..22])),
                false => ((TAKE_WITH_ROWS, &columns[..]), (TAKE_WITH_INDEX, &columns[..])),
            };
            let only_clears = indexes.values().map(|index| index.version()).max() == Some(0);
            won = match self.query(prelude, if indexes.is_empty() { plain } else { indexed }).await {
                // A store without an index has nothing to clear.
                Err(Failure { code: Some(SqlState::UNDEFINED_COLUMN), .. }) if only_clears => {
                    self.query(prelude, plain).await?
                }
                won => won?,
            };
        }
        let versions = won.iter().map(|row| self.get::<Option<Vec<u8>>>(row, 0)).collect::<Result<Option<_>, _>>()?;
        let versions: BTreeSet<_> = versions.ok_or_else(|| fence::moved(self.0.pool.name()))?;
        let sets_fence =
            |write: &&Write| write.row.as_ref().is_some_and(|row| row.due_ms.is_some()) && write.key.is_control();
        if !versions.is_empty() && heads.iter().any(sets_fence) {
            self.await_writers().await?;
            let hubs = column(heads.iter().copied().filter(sets_fence).map(|write| write.key.names().0));
            for hub in hubs {
                self.await_senders(hub).await?;
            }
        }
        Ok(versions)
    }

    /// Rule 82: waits for the writes that may have missed a fence which is now committed. A statement locks its table
    /// before it takes its snapshot, so each of those writes holds that lock. Waiting takes no lock, and delays no write.
    async fn await_writers(&self) -> Result<(), Failure> {
        let (began, mut earlier) = (Instant::now(), None::<BTreeSet<String>>);
        while began.elapsed() < DRAIN {
            let rows = self.query("", (WRITERS, &[])).await?;
            let writers = rows.iter().map(|row| self.get(row, 0)).collect::<Result<BTreeSet<String>, _>>()?;
            let left = earlier.get_or_insert_with(|| writers.clone());
            left.retain(|writer| writers.contains(writer));
            if left.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(DRAIN_CHECK).await;
        }
        Err(Failure::new(
            StoreTrouble::Unreachable,
            &self.0.pool.name(),
            "a transaction that writes records stays open",
        )
        .worded("is locked", "find the transaction in `pg_locks`, and end it"))
    }
}

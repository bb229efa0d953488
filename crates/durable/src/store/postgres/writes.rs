//! Conditional writes of records, with the changes to their rows. A batch is one statement.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeSet, HashSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

use super::batch::{Change, index_of, statement};
use super::connection::Parameter;
use super::errors::Failure;
use super::{Postgres, bytes, column, signed};
use crate::index::Index;
use crate::store::{Key, RowWrite, StoreTrouble, Write, Written, fence};

/// The prelude of a statement that is likely to meet a lock.
const NO_WAIT: &str = "SET LOCAL lock_timeout = '2ms';";
/// How long a batch may search for its locked writes. The hub sends the remaining ones again.
const SEARCH: Duration = Duration::from_secs(1);
/// The most children that are remembered as locked.
const LOCKED: usize = 10_000;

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
                    for at in &group {
                        results[*at] = Written::Unknown(failure.error.clone());
                    }
                    continue;
                }
                _ => self.send(prelude, &column(group.iter().map(|at| batch[*at]))).await,
            };

            match won {
                Ok(won) => {
                    let mut history = self.history();
                    let mut locked = self.locked();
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
                        for at in &group {
                            results[*at] = Written::Unknown(failure.error.clone());
                        }
                    }
                    last_failure = Some((last_failure.map_or_else(Instant::now, |(since, _)| since), failure));
                }
            }
        }

        results
    }

    /// Sends writes as one statement. Returns the versions of those that have succeeded.
    pub(super) async fn send(&self, prelude: &str, writes: &[Change<'_>]) -> Result<BTreeSet<Vec<u8>>, Failure> {
        let spaces = fence::spaces(writes.iter().map(|(head, _)| *head));
        let fences = column(spaces.iter().map(|space| space.as_str()));
        let mut won = self.update_one(prelude, writes, &fences).await?;

        // Only the full statement distinguishes a fence from a conflict.
        if won.is_empty() {
            let index_version = writes.iter().filter_map(index_of).map(Index::version).max();
            won = match self.write_all(prelude, writes, &fences, index_version.is_some()).await {
                // A store without an index has nothing to clear.
                Err(Failure { code: Some(SqlState::UNDEFINED_COLUMN), .. }) if index_version == Some(0) => {
                    self.write_all(prelude, writes, &fences, false).await?
                }
                won => won?,
            };
        }

        let versions = won
            .iter()
            .map(|row| self.get::<Option<Vec<u8>>>(row, 0))
            .collect::<Result<Option<_>, _>>()?;
        let versions: BTreeSet<_> = versions.ok_or_else(|| fence::moved(self.0.pool.name()))?;
        if !versions.is_empty() {
            self.await_fences(writes).await?;
        }

        Ok(versions)
    }

    /// The quick statement for a batch that only updates one head. Returns no row for any other batch.
    async fn update_one(&self, prelude: &str, writes: &[Change<'_>], fences: &[&str]) -> Result<Vec<Row>, Failure> {
        match *writes {
            [(Write { key, expected: Some(expected), version, row: Some(row) }, rows)]
                if rows.is_none_or(RowWrite::is_plain) =>
            {
                let space = key.space.as_str();
                let id = key.id.as_str();
                let due = row.due_ms.map(signed);
                let fences = fences.to_vec();
                let parameters: [&dyn Parameter; 8] =
                    [&space, &id, &bytes(expected), &bytes(version), &due, &row.is_deleted, &&row.body[..], &fences];
                self.query(prelude, (UPDATE_ONE, &parameters)).await
            }
            _ => Ok(Vec::new()),
        }
    }

    async fn write_all(
        &self,
        prelude: &str,
        writes: &[Change<'_>],
        fences: &[&str],
        with_index: bool,
    ) -> Result<Vec<Row>, Failure> {
        let (sql, columns) = statement(writes, fences, with_index);
        let parameters = column(columns.iter().map(|column| &**column as &dyn Parameter));
        self.query(prelude, (sql, &parameters)).await
    }

    /// Waits until the fences that these writes have set stop all writers and senders.
    async fn await_fences(&self, writes: &[Change<'_>]) -> Result<(), Failure> {
        let sets_fence =
            |head: &Write| head.row.as_ref().is_some_and(|row| row.due_ms.is_some()) && head.key.is_control();
        let hubs = column(
            writes
                .iter()
                .filter(|(head, _)| sets_fence(head))
                .map(|(head, _)| head.key.names().0),
        );

        if !hubs.is_empty() {
            self.await_writers().await?;
        }
        for hub in hubs {
            self.await_senders(hub).await?;
        }

        Ok(())
    }

    /// Rule 82: waits for the writes that may have missed a fence which is now committed. A statement locks its table
    /// before it takes its snapshot, so each of those writes holds that lock. Waiting takes no lock, and delays no write.
    async fn await_writers(&self) -> Result<(), Failure> {
        let began = Instant::now();
        let mut earlier = None::<BTreeSet<String>>;
        while began.elapsed() < DRAIN {
            let rows = self.query("", (WRITERS, &[])).await?;
            let writers = rows
                .iter()
                .map(|row| self.get(row, 0))
                .collect::<Result<BTreeSet<String>, _>>()?;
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

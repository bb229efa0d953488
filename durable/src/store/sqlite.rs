//! Records in an SQLite file, which the nodes of one machine share.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use process_hub::ChildId;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension, TransactionBehavior, params};
use tokio::sync::oneshot;

use super::identity::{Description, FORMAT, Known};
use super::{
    Due, Listing, Loaded, Profile, Read, Scan, StateStore, StoreError, StoreId, StoreTrouble, Version, Write, Written,
};

/// How long a request waits for another process's lock.
const BUSY: Duration = Duration::from_secs(5);

const TABLES: &str = "
    CREATE TABLE process_hub_store (format INTEGER NOT NULL, identity TEXT NOT NULL, cluster TEXT NOT NULL);
    CREATE TABLE process_hub_children (
        space TEXT NOT NULL, id TEXT NOT NULL, shard INTEGER NOT NULL, version BLOB NOT NULL, due INTEGER,
        deleted INTEGER NOT NULL, body BLOB NOT NULL, PRIMARY KEY (space, id));
    CREATE INDEX process_hub_due ON process_hub_children (space, due, id, shard) WHERE due IS NOT NULL;";

/// A store in one file on a local disk, with a write-ahead log that is synced at each commit.
///
/// All nodes must run on one machine, and use the same file. A node whose process is suspended in the middle of a write
/// blocks the other nodes' writes until it resumes or exits.
pub struct Sqlite {
    file: Arc<File>,
    is_confirmed: bool,
    /// Reads have a thread of their own, so that they never wait for a commit.
    reader: Worker,
    writer: Worker,
}

struct File {
    path: PathBuf,
    known: Known,
    /// The file's inode number when it was opened, used to detect that the file was deleted or replaced.
    inode: OnceLock<u64>,
}

type Job = Box<dyn FnOnce(&mut Option<Connection>) + Send>;

/// A thread that owns an SQLite connection. The thread starts with its first job, and ends when the `Worker` is
/// dropped.
#[derive(Default)]
struct Worker(OnceLock<(mpsc::Sender<Job>, Option<thread::JoinHandle<()>>)>);

impl Drop for Worker {
    /// Waits for the connection to close. The last connection to close moves the write-ahead log into the file, so that
    /// a copy of the file is complete.
    fn drop(&mut self) {
        if let Some((jobs, Some(thread))) = self.0.take() {
            drop(jobs);
            let _ = thread.join();
        }
    }
}

impl Sqlite {
    /// The store in this file, which is created when the first hub starts.
    pub fn open(path: impl AsRef<Path>) -> Self {
        let path = std::path::absolute(&path).unwrap_or_else(|_| path.as_ref().to_owned());
        let file = Arc::new(File { path, known: Known::default(), inode: OnceLock::new() });
        Self { file, is_confirmed: false, reader: Worker::default(), writer: Worker::default() }
    }

    /// Confirms that all nodes run on this machine. Without this, a node that listens on a non-loopback address rejects
    /// the store.
    #[must_use]
    pub fn one_machine(self) -> Self {
        Self { is_confirmed: true, ..self }
    }

    async fn run<T: Send + 'static>(
        &self,
        worker: &Worker,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let ((answer, result), file) = (oneshot::channel(), self.file.clone());
        let job: Job = Box::new(move |slot| {
            if answer.is_closed() {
                return;
            }
            let result =
                slot.take().map_or_else(|| file.connect(), Ok).and_then(|connection| work(slot.insert(connection)));
            // Check that the file still exists: SQLite keeps writing to a deleted file, and a restart would lose those
            // writes.
            let _ = answer.send(file.check_inode().and(result.map_err(|error| file.error(&error))));
        });
        let (jobs, _) = worker.0.get_or_init(|| {
            let (jobs, queue) = mpsc::channel::<Job>();
            let serve =
                move || queue.into_iter().fold(None, |mut connection, job| (job(&mut connection), connection).1);
            // If the thread cannot be spawned, the channel closes and each request fails.
            (jobs, thread::Builder::new().name("sqlite".to_owned()).spawn(move || drop(serve())).ok())
        });
        let _ = jobs.send(job);
        result.await.unwrap_or_else(|_| {
            Err(StoreError::new(StoreTrouble::Unreachable, format!("{}: its thread has ended", self.file)))
        })
    }
}

impl File {
    fn connect(&self) -> rusqlite::Result<Connection> {
        let create = if self.known.is_opened() { OpenFlags::empty() } else { OpenFlags::SQLITE_OPEN_CREATE };
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX | create;
        let mut connection = Connection::open_with_flags(&self.path, flags)?;
        // Retry every 0.5 ms. SQLite's default busy handler waits up to 100 ms between attempts, so one process that
        // writes often would starve the others.
        connection.busy_handler(Some(|attempts: i32| {
            thread::sleep(Duration::from_micros(500));
            Duration::from_micros(500) * attempts.unsigned_abs() < BUSY
        }))?;
        let began = Instant::now();
        // Retry here: changing the journal mode ignores the busy handler, and nodes that start together all change it.
        while let Err(error) =
            connection.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON")
        {
            if error.sqlite_error_code() != Some(ErrorCode::DatabaseBusy) || began.elapsed() > BUSY {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(connection)
    }

    fn check_inode(&self) -> Result<(), StoreError> {
        #[cfg(unix)]
        let inode = fs::metadata(&self.path).map(|file| std::os::unix::fs::MetadataExt::ino(&file)).ok();
        #[cfg(not(unix))]
        let inode = fs::metadata(&self.path).map(|_| 0).ok();
        match (inode, self.inode.get()) {
            (Some(inode), None) => drop(self.inode.set(inode)),
            (inode, known) if inode.as_ref() != known => {
                return Err(StoreError::new(StoreTrouble::Replaced, format!("{self}: the file was moved or deleted")));
            }
            _ => {}
        }
        Ok(())
    }

    fn error(&self, error: &rusqlite::Error) -> StoreError {
        let trouble = match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => StoreTrouble::Full,
            Some(ErrorCode::ReadOnly) => StoreTrouble::ReadOnly,
            Some(ErrorCode::CannotOpen | ErrorCode::PermissionDenied) => StoreTrouble::Misconfigured,
            Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt | ErrorCode::Unknown) | None => {
                StoreTrouble::Damaged
            }
            Some(_) => StoreTrouble::Unreachable,
        };
        StoreError::new(trouble, format!("{self}: {error}"))
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SQLite file {}", self.path.display())
    }
}

impl fmt::Debug for Sqlite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite").field("path", &self.file.path).finish_non_exhaustive()
    }
}

fn has_tables(connection: &Connection) -> rusqlite::Result<bool> {
    // Avoid `table_exists`: it consults this connection's cached schema, which may lack tables that other connections
    // have created.
    connection.prepare_cached("SELECT 1 FROM sqlite_master WHERE name = 'process_hub_store'")?.exists([])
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
        let (may_create, owner) = (!self.file.known.is_opened(), cluster.to_owned());
        let found = self.run(&self.reader, move |connection| {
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
            connection.query_row("SELECT format, identity, cluster FROM process_hub_store", [], describe).optional()
        });
        self.file.known.open(&self.file.to_string(), cluster, found.await?)
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        let reads = reads.to_vec();
        self.run(&self.reader, move |connection| {
            let transaction = connection.transaction()?;
            let mut select = transaction.prepare_cached(
                "SELECT version, iif(version IS ?3, NULL, body) FROM process_hub_children WHERE space = ?1 AND id = ?2",
            )?;
            let found = |row: &rusqlite::Row<'_>| {
                let (version, body) = (Version(row.get(0)?), row.get::<_, Option<Vec<u8>>>(1)?);
                Ok(body.map_or(Loaded::Unchanged, |body| Loaded::Found(version, body.into())))
            };
            let load = |Read { key, known }: &Read| {
                let row =
                    select.query_row(params![key.space.as_str(), key.id.as_str(), known.map(|known| known.0)], found);
                Ok(row.optional()?.unwrap_or(Loaded::Absent))
            };
            reads.iter().map(load).collect()
        })
        .await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        let batch = writes.to_vec();
        let written = self.run(&self.writer, move |connection| {
            let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
            let written = batch.iter().map(|write| write_one(&transaction, write)).collect::<rusqlite::Result<_>>()?;
            transaction.commit().map(|()| written)
        });
        written.await.unwrap_or_else(|error| vec![Written::Unknown(error); writes.len()])
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        let Scan { space, shards, until_ms, after, limit } = scan.clone();
        self.run(&self.reader, move |connection| {
            let mut select = connection.prepare_cached(
                "SELECT due, id FROM process_hub_children WHERE space = ?1 AND (due, id) > (?2, ?3) AND due <= ?4
                 AND substr(?5, shard + 1, 1) = 'y' ORDER BY due, id LIMIT ?6",
            )?;
            let wanted: String =
                (0..=u8::MAX).map(|shard| if shards.binary_search(&shard).is_ok() { 'y' } else { 'n' }).collect();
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
        self.run(&self.reader, move |connection| {
            let mut select = connection.prepare_cached(
                "SELECT id FROM process_hub_children WHERE space = ?1 AND id > ?2 AND (?3 OR NOT deleted) ORDER BY id LIMIT ?4",
            )?;
            let after = after.as_ref().map_or("", ChildId::as_str);
            select.query_map(params![space.as_str(), after, with_deleted, signed(limit)], |row| child_id(row, 0))?.collect()
        })
        .await
    }

    fn profile(&self) -> Profile {
        Profile { batches: 1, batch_len: 1_024, is_local: !self.is_confirmed, ..Profile::default() }
    }
}

fn write_one(connection: &Connection, Write { key, expected, version, row }: &Write) -> rusqlite::Result<Written> {
    let (space, id, expected) = (key.space.as_str(), key.id.as_str(), expected.map(|expected| expected.0));
    let changed = match row {
        None => connection
            .prepare_cached("DELETE FROM process_hub_children WHERE space = ?1 AND id = ?2 AND version = ?3")?
            .execute(params![space, id, expected])?,
        Some(row) => {
            let (due, body) = (row.due_ms.map(signed), row.body.as_ref());
            if expected.is_some() {
                let update = "UPDATE process_hub_children SET version = ?4, due = ?5, deleted = ?6, body = ?7
                              WHERE space = ?1 AND id = ?2 AND version = ?3";
                connection.prepare_cached(update)?.execute(params![
                    space,
                    id,
                    expected,
                    version.0,
                    due,
                    row.is_deleted,
                    body
                ])?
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

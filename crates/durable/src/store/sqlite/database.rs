//! The connections to an SQLite file, the threads that use them, and the classes of their errors.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use rusqlite::{Connection, ErrorCode, OpenFlags, Transaction, TransactionBehavior, ffi};
use tokio::sync::oneshot;

use crate::store::identity::Known;
use crate::store::{StoreError, StoreTrouble, Write, Written, fence};

/// How long a request waits for another process's lock.
const BUSY: Duration = Duration::from_secs(5);

/// Each commit is synced.
const PRAGMAS: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON";
/// Random keys change a page each, so the cache and the log between checkpoints have 16 MiB: with SQLite's 2 and 4 MiB, a
/// busy child would read and copy the same pages again and again. The reader's cache stays small, as each commit empties it.
/// A log that has grown during a snapshot shrinks to 20 MiB with the first write after a complete checkpoint.
const WRITER_PRAGMAS: &str =
    "PRAGMA cache_size = -16384; PRAGMA wal_autocheckpoint = 4096; PRAGMA journal_size_limit = 20971520";
/// That limit in pages. An idle store has no next write, so it empties a longer log.
const LOG_PAGES: i64 = 5_120;
/// A log of this many bytes is reported.
const BLOATED_LOG: u64 = 256 << 20;
const FENCE: &str = "SELECT 1 FROM process_hub_children WHERE space = ? AND due IS NOT NULL";
/// After this long without a write, the log is moved into the file, so that a copy of the file is complete.
const IDLE: Duration = Duration::from_secs(1);

pub(super) struct Database {
    pub(super) file: Arc<File>,
    /// Reads have a thread of their own, so that they never wait for a commit.
    reader: Worker,
    writer: Worker,
    /// A search can take long, and must not hold up the reads of calls.
    searcher: Worker,
    /// Whether the reader stays in one transaction.
    is_snapshot: bool,
}

pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) known: Known,
    /// The inode numbers of the file, its log and the log's index, to detect that one was deleted or replaced.
    inodes: [OnceLock<u64>; 3],
}

type Job = Box<dyn FnOnce(&mut Option<Connection>) + Send>;

/// A thread that owns an SQLite connection. The thread starts with its first job, and ends when the `Worker` is
/// dropped.
#[derive(Default)]
struct Worker {
    thread: OnceLock<(mpsc::Sender<Job>, Option<thread::JoinHandle<()>>)>,
    checkpoints: bool,
}

fn serve(queue: &mpsc::Receiver<Job>, checkpoints: bool) {
    let mut connection = None;
    let mut has_log = false;
    loop {
        match if has_log {
            queue.recv_timeout(IDLE)
        } else {
            queue.recv().map_err(Into::into)
        } {
            Ok(job) => {
                job(&mut connection);
                has_log = checkpoints;
            }
            Err(mpsc::RecvTimeoutError::Timeout) => has_log = connection.as_mut().is_some_and(|it| !checkpoint(it)),
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Moves the log into the file, without waiting for other connections. Returns whether nothing is left to do.
fn checkpoint(connection: &mut Connection) -> bool {
    let Some(pages) = moved_pages(connection, "PRAGMA wal_checkpoint(PASSIVE)") else { return false };
    if pages <= LOG_PAGES {
        return true;
    }

    // With the usual handler, this checkpoint would block all writes while it waits for a reader.
    let is_emptied = connection.busy_handler(Some(|_: i32| false)).is_ok()
        && moved_pages(connection, "PRAGMA wal_checkpoint(TRUNCATE)").is_some();
    connection.busy_handler(Some(keeps_waiting)).is_ok() && is_emptied
}

/// Runs a checkpoint. Returns the length of the log, if all of it was moved.
fn moved_pages(connection: &Connection, pragma: &str) -> Option<i64> {
    let columns = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?, row.get(2)?));
    let (is_busy, pages, moved): (bool, i64, i64) = connection.query_row(pragma, [], columns).ok()?;
    (!is_busy && pages == moved).then_some(pages)
}

/// Retries every 0.5 ms. SQLite's default busy handler waits up to 100 ms between attempts, so one process that writes
/// often would starve the others.
fn keeps_waiting(attempts: i32) -> bool {
    thread::sleep(Duration::from_micros(500));
    Duration::from_micros(500) * attempts.unsigned_abs() < BUSY
}

/// Makes the following reads see one state of the file. The connection of a snapshot is in a transaction already.
pub(super) fn begin_reads(connection: &Connection) -> rusqlite::Result<Option<Transaction<'_>>> {
    connection
        .is_autocommit()
        .then(|| connection.unchecked_transaction())
        .transpose()
}

/// Creates the file, if it is missing, for its owner alone. SQLite gives the log the same mode.
#[cfg(unix)]
fn create_private(path: &Path) {
    use std::os::unix::fs::OpenOptionsExt;

    // Closing a file drops all of the process's locks on it, so no other thread may connect before it is closed.
    static CREATING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _guard = CREATING.lock();
    // If this fails, SQLite reports the reason.
    drop(fs::File::options().write(true).create_new(true).mode(0o600).open(path));
}

fn inode(path: &Path) -> Option<u64> {
    #[cfg(unix)]
    return fs::metadata(path).map(|file| std::os::unix::fs::MetadataExt::ino(&file)).ok();
    #[cfg(not(unix))]
    return fs::metadata(path).map(|_| 0).ok();
}

impl Drop for Worker {
    /// Waits for the connection to close. The last connection to close moves the write-ahead log into the file, so that
    /// a copy of the file is complete.
    fn drop(&mut self) {
        if let Some((jobs, Some(thread))) = self.thread.take() {
            drop(jobs);
            let _ = thread.join();
        }
    }
}

impl Database {
    pub(super) fn new(path: PathBuf) -> Self {
        Self::of(Arc::new(File { path, known: Known::default(), inodes: Default::default() }), false)
    }

    fn of(file: Arc<File>, is_snapshot: bool) -> Self {
        let writer = Worker { thread: OnceLock::new(), checkpoints: true };
        Self {
            file,
            reader: Worker::default(),
            searcher: Worker::default(),
            writer,
            is_snapshot,
        }
    }

    /// A database whose reads all see the file as it is now. The log keeps later writes until the snapshot is dropped.
    pub(super) async fn snapshot(&self) -> Result<Self, StoreError> {
        let snapshot = Self::of(self.file.clone(), true);
        // A transaction takes its snapshot with its first read.
        let begin = |connection: &mut Connection| {
            connection.execute_batch("BEGIN")?;
            connection.prepare("SELECT 1 FROM process_hub_store")?.exists([])
        };
        snapshot.run(&snapshot.reader, begin).await?;
        Ok(snapshot)
    }

    /// Runs `work` on the thread for reads.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let is_snapshot = self.is_snapshot;
        self.run(&self.reader, move |connection| {
            // After some errors SQLite rolls the transaction back, and further reads would see later writes.
            if is_snapshot && connection.is_autocommit() {
                let text = "an error has ended the snapshot".to_owned();
                return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ABORT), Some(text)));
            }
            work(connection)
        })
        .await
    }

    /// Runs `work` on the thread for searches.
    pub(super) async fn read_aside<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.run(&self.searcher, work).await
    }

    /// Checks that the file can be written. The writer then also checkpoints a log that a crash has left.
    pub(super) async fn check_writable(&self) -> Result<(), StoreError> {
        let is_read_only = self
            .run(&self.writer, |connection| connection.is_readonly(rusqlite::MAIN_DB))
            .await?;
        match is_read_only {
            true => Err(StoreError::new(StoreTrouble::ReadOnly, format!("{}: this user may not write it", self.file))),
            false => Ok(()),
        }
    }

    /// Runs `work` in a write transaction, and commits it.
    pub(super) async fn change<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.run(&self.writer, move |connection| {
            let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
            let result = work(&transaction)?;
            transaction.commit().map(|()| result)
        })
        .await
    }

    /// Carries out a batch of writes in one transaction. The file has one writer at a time, so no fence can be set
    /// between the check and the commit.
    pub(super) async fn write<W: Clone + Send + 'static>(
        &self,
        writes: &[W],
        head: fn(&W) -> &Write,
        write_one: fn(&Connection, &W) -> rusqlite::Result<Written>,
    ) -> Vec<Written> {
        let batch = writes.to_vec();
        let fences = fence::spaces(writes.iter().map(head));
        let file = self.file.clone();
        let written = self.change(move |connection| {
            for space in &fences {
                if connection.prepare_cached(FENCE)?.exists([space.as_str()])? {
                    return Ok(vec![Written::Unknown(fence::moved(&file)); batch.len()]);
                }
            }
            batch.iter().map(|write| write_one(connection, write)).collect()
        });

        written
            .await
            .unwrap_or_else(|error| vec![Written::Unknown(error); writes.len()])
    }

    async fn run<T: Send + 'static>(
        &self,
        worker: &Worker,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (answer, result) = oneshot::channel();
        let file = self.file.clone();
        let is_writer = worker.checkpoints;
        let job: Job = Box::new(move |slot| {
            if answer.is_closed() {
                return;
            }

            let result = slot
                .take()
                .map_or_else(|| file.connect(is_writer), Ok)
                .and_then(|connection| work(slot.insert(connection)));
            // Check that the files still exist: SQLite keeps writing to a deleted file, and a restart would lose those
            // writes.
            let _ = answer.send(file.check_inodes(slot.as_ref()).and(result.map_err(|error| file.error(&error))));
        });

        let (jobs, _) = worker.thread.get_or_init(|| {
            let (jobs, queue) = mpsc::channel::<Job>();
            // If the thread cannot be spawned, the channel closes and each request fails.
            (
                jobs,
                thread::Builder::new()
                    .name("sqlite".to_owned())
                    .spawn(move || serve(&queue, is_writer))
                    .ok(),
            )
        });

        let _ = jobs.send(job);
        result.await.unwrap_or_else(|_| {
            Err(StoreError::new(StoreTrouble::Unreachable, format!("{}: its thread has ended", self.file)))
        })
    }
}

impl File {
    fn connect(&self, is_writer: bool) -> rusqlite::Result<Connection> {
        #[cfg(unix)]
        if !self.known.is_opened() {
            create_private(&self.path);
        }
        super::header::check(&self.path)?;

        let create = if self.known.is_opened() {
            OpenFlags::empty()
        } else {
            OpenFlags::SQLITE_OPEN_CREATE
        };
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX | create;
        #[allow(unused_mut, reason = "only the later versions of rusqlite need it")]
        let mut connection = Connection::open_with_flags(&self.path, flags)?;
        connection.set_prepared_statement_cache_capacity(48);
        connection.busy_handler(Some(keeps_waiting))?;

        let began = Instant::now();
        // Retry here: changing the journal mode ignores the busy handler, and nodes that start together all change it.
        while let Err(error) = connection.execute_batch(PRAGMAS) {
            if error.sqlite_error_code() != Some(ErrorCode::DatabaseBusy) || began.elapsed() > BUSY {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(5));
        }

        // The first read opens the log. From then on, no other connection removes it.
        connection.prepare("SELECT 1 FROM sqlite_master")?.exists([])?;
        connection.execute_batch(if is_writer { WRITER_PRAGMAS } else { "" })?;
        Ok(connection)
    }

    /// The log grows beyond its limit only while a reader keeps an old snapshot.
    pub(super) fn bloat(&self) -> Option<StoreError> {
        let mut log = self.path.canonicalize().ok()?.into_os_string();
        log.push("-wal");
        let megabytes = fs::metadata(log).ok().filter(|log| log.len() >= BLOATED_LOG)?.len() / 1_000_000;
        let detail = format!("{self}: its -wal file has {megabytes} MB, because a process has a transaction open");
        Some(StoreError::new(StoreTrouble::Bloated, detail))
    }

    fn check_inodes(&self, connection: Option<&Connection>) -> Result<(), StoreError> {
        // The log lies beside the target of a symbolic link. It can come and go until a connection holds it open.
        let beside = |suffix| Some(PathBuf::from(format!("{}{suffix}", connection?.path()?)));
        let files = [
            (Some(self.path.clone()), "the file"),
            (beside("-wal"), "its -wal file"),
            (beside("-shm"), "its -shm file"),
        ];

        for ((path, name), known) in files.into_iter().zip(&self.inodes) {
            let Some(path) = path else { continue };
            let found = inode(&path);
            if found.as_ref() != found.map(|found| known.get_or_init(|| found)).or(known.get()) {
                return Err(StoreError::new(StoreTrouble::Replaced, format!("{self}: {name} was moved or deleted")));
            }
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

        // SQLite reports only that it cannot open the file.
        let cause = match trouble {
            StoreTrouble::Misconfigured if self.path.is_dir() => "it is a directory".to_owned(),
            StoreTrouble::Misconfigured
                if self.path.parent().is_some_and(|dir| matches!(dir.try_exists(), Ok(false))) =>
            {
                "its directory does not exist".to_owned()
            }
            _ => error.to_string(),
        };

        StoreError::new(trouble, format!("{self}: {cause}"))
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SQLite file {}", self.path.display())
    }
}

//! The connections to an SQLite file, the threads that use them, and the classes of their errors.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use rusqlite::{Connection, ErrorCode, OpenFlags, TransactionBehavior};
use tokio::sync::oneshot;

use crate::store::identity::Known;
use crate::store::{StoreError, StoreTrouble, Written};

/// How long a request waits for another process's lock.
const BUSY: Duration = Duration::from_secs(5);

pub(super) struct Database {
    pub(super) file: Arc<File>,
    /// Reads have a thread of their own, so that they never wait for a commit.
    reader: Worker,
    writer: Worker,
}

pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) known: Known,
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

impl Database {
    pub(super) fn new(path: PathBuf) -> Self {
        let file = Arc::new(File { path, known: Known::default(), inode: OnceLock::new() });
        Self { file, reader: Worker::default(), writer: Worker::default() }
    }

    /// Runs `work` on the thread for reads.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.run(&self.reader, work).await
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

    /// Carries out a batch of writes in one transaction.
    pub(super) async fn write<W: Clone + Send + 'static>(
        &self,
        writes: &[W],
        write_one: fn(&Connection, &W) -> rusqlite::Result<Written>,
    ) -> Vec<Written> {
        let batch = writes.to_vec();
        let written = self.change(move |connection| batch.iter().map(|write| write_one(connection, write)).collect());
        written.await.unwrap_or_else(|error| vec![Written::Unknown(error); writes.len()])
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

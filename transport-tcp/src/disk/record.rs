//! The files of the flight recorder, which logs a node's inputs for replay. A dedicated thread writes and rotates them
//! within a size limit.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use process_hub_core::id::NodeId;
use process_hub_core::wire::record::Beginning;
use process_hub_typed::record::{Head, Piece, RecordSink, SegmentWriter};

use super::data::join_writer;
use super::private;

/// The maximum backlog of the writer thread, in bytes. Further steps (recorded inputs of the node) are dropped, and the
/// record shows a gap in their place.
const MAX_BACKLOG_BYTES: usize = 16 << 20;
/// The size limit is divided among this many files. Half of them keep the start of the record, and the other half keep
/// the newest inputs.
const FILE_COUNT: u64 = 16;
/// The minimum size limit, in bytes. Below it, each file would hold too few recorded inputs.
const MIN_LIMIT: u64 = 1 << 20;
/// The extension of record files.
const EXTENSION: &str = "phrec";

/// Writes a node's flight record (the log of its inputs, for replay) to files named `NAME-BOOT-NUMBER.phrec` in a
/// directory.
///
/// The files take `limit` bytes in total, plus at most a sixteenth of `limit`. Half of the space is for the beginning
/// of the record, which a replay needs and which is never deleted while the node runs. The other half is for the newest
/// inputs: when it is full, its oldest file is deleted. Files from earlier runs of the node are deleted first.
///
/// Writing happens on a separate thread, which ends with the node. Files are not synced, so a power loss may lose the
/// last seconds of the record. A killed process loses only the inputs that were still queued for writing.
#[derive(Debug)]
pub struct RecordFiles {
    to_writer: Option<Sender<Piece>>,
    backlog_bytes: Arc<AtomicUsize>,
    writer: Option<JoinHandle<()>>,
}

impl RecordFiles {
    /// Records into `dir`, which is created if needed. `limit` is in bytes, and is raised to at least 1 MiB.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or written to. No thread is left running.
    pub fn create(dir: impl Into<PathBuf>, limit: u64) -> io::Result<Self> {
        let dir = dir.into();
        private::create_dir(&dir)?;

        // Check now that the directory is writable, so that the caller gets an error instead of a later log line.
        let probe = dir.join(".probe");
        private::create(&probe)?;
        fs::remove_file(&probe)?;

        let (to_writer, pieces) = channel();
        let waiting = Arc::new(AtomicUsize::new(0));
        let limit = limit.max(MIN_LIMIT);
        let writer = Writer { dir, limit, backlog_bytes: waiting.clone(), record: None };
        let writer = thread::Builder::new()
            .name("record".to_owned())
            .spawn(move || writer.run(&pieces))?;
        Ok(Self { to_writer: Some(to_writer), backlog_bytes: waiting, writer: Some(writer) })
    }
}

/// Waits for the backlog to be written, because the process may exit next. Gives up after a second if the disk hangs.
impl Drop for RecordFiles {
    fn drop(&mut self) {
        self.to_writer = None;
        join_writer(self.writer.as_ref());
    }
}

impl RecordSink for RecordFiles {
    fn put(&self, piece: Piece) -> Result<(), Piece> {
        let size = size(&piece);
        // Only the driver adds to the backlog, so this check cannot race. An empty backlog accepts a piece of any size.
        let waiting = self.backlog_bytes.load(Ordering::Acquire);
        if waiting > 0 && waiting + size > MAX_BACKLOG_BYTES {
            return Err(piece);
        }

        self.backlog_bytes.fetch_add(size, Ordering::AcqRel);

        // Sending fails only if the writer thread has exited.
        match &self.to_writer {
            Some(to_writer) => to_writer.send(piece).map_err(|refused| refused.0),
            None => Err(piece),
        }
    }
}

fn size(piece: &Piece) -> usize {
    if let Piece::Steps { bytes, .. } = piece { bytes.len() } else { 64 }
}

struct Writer {
    dir: PathBuf,
    limit: u64,
    backlog_bytes: Arc<AtomicUsize>,
    record: Option<Record>,
}

/// The writer's state for one record, created when the `Beginning` piece arrives.
struct Record {
    beginning: Box<Beginning>,
    /// The segment number and writer of the current file. `None` between files.
    file: Option<(u32, SegmentWriter<File>)>,
    /// The number of the next file.
    next_segment: u32,
    next_step: u64,
    /// The number and size of each finished file.
    finished: Vec<(u32, u64)>,
    /// The paths and sizes of the files from earlier incarnations of this node, newest incarnation first.
    earlier_files: Vec<(PathBuf, u64)>,
}

impl Writer {
    fn run(mut self, pieces: &Receiver<Piece>) {
        let mut failing = false;
        for piece in pieces {
            let size = size(&piece);
            let written = self.write(piece);
            self.backlog_bytes.fetch_sub(size, Ordering::AcqRel);

            match &written {
                Err(error) if !failing => {
                    crate::log::error!(dir = ?self.dir, error = error.to_string(), "the node's record has a gap from here on: check its disk");
                }
                Ok(()) if failing => crate::log::info!(dir = ?self.dir, "the node is recorded again"),
                _ => {}
            }
            failing = written.is_err();
        }
    }

    fn write(&mut self, piece: Piece) -> io::Result<()> {
        match piece {
            Piece::Beginning(beginning) => {
                let former = self.list_earlier_files(&beginning);
                let former = former.unwrap_or_default();
                let record = Record {
                    beginning,
                    file: None,
                    next_segment: 0,
                    next_step: 0,
                    finished: Vec::new(),
                    earlier_files: former,
                };

                self.record.insert(record).write_steps(&self.dir, 0, 0, |_| Ok(()))?;
                self.make_room();
            }
            Piece::Steps { first, count, bytes } => {
                let Some(record) = &mut self.record else { return Ok(()) };
                record.write_steps(&self.dir, first, u64::from(count), |file| file.steps(first, count, &bytes))?;
                self.rotate();
            }
            Piece::Gap { first, count } => {
                crate::log::warn!(first, count, "steps of the node are missing in its record: the disk is too slow");
                let Some(record) = &mut self.record else { return Ok(()) };
                record.write_steps(&self.dir, first, count, |file| file.gap(first, count))?;
            }
        }

        Ok(())
    }

    /// Closes the current file once it has reached its share of the size limit.
    fn rotate(&mut self) {
        let Some(record) = &mut self.record else { return };
        let share = self.limit / FILE_COUNT;
        if let Some((segment, file)) = record.file.take_if(|(_, file)| file.written() >= share) {
            record.finished.push((segment, file.written()));
            self.make_room();
        }
    }

    /// Deletes files until another file fits within the limit: first files from earlier runs of this node, then files
    /// from the current run.
    fn make_room(&mut self) {
        let Some(record) = &mut self.record else { return };
        let share = self.limit / FILE_COUNT;
        // Keep the first files, up to half of the limit. Delete the oldest of the others.
        let head = record.finished.iter().scan(0, |sum, (_, size)| {
            *sum += size;
            Some(*sum)
        });
        let head = head.take_while(|sum| *sum <= self.limit / 2).count().max(1);
        let former: u64 = record.earlier_files.iter().map(|(_, size)| size).sum();
        let mut sum = former + record.finished.iter().map(|(_, size)| size).sum::<u64>();
        while sum + share > self.limit {
            let (path, size) = if let Some(oldest) = record.earlier_files.pop() {
                oldest
            } else if record.finished.len() > head {
                let (oldest, size) = record.finished.remove(head);
                (self.dir.join(name(&record.beginning, oldest)), size)
            } else {
                break;
            };

            // Another process may have deleted the file already.
            if let Err(error) = fs::remove_file(&path).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            }) {
                crate::log::warn!(file = ?path, error = error.to_string(), "an old file of the node's record cannot be deleted");
            }
            sum -= size;
        }
    }

    /// Lists the files of this node's earlier incarnations: newest incarnation first, and by file
    /// number within each. Deletion starts at the end of the list, so an incarnation's first file,
    /// which every replay needs, is deleted last.
    fn list_earlier_files(&self, beginning: &Beginning) -> io::Result<Vec<(PathBuf, u64)>> {
        let prefix = format!("{}-", sanitize_name(&beginning.config.name));
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&prefix) && name.ends_with(EXTENSION) {
                files.push((entry.path(), entry.metadata().map_or(0, |file| file.len())));
            }
        }

        // A file name ends in `-BOOT-NUMBER`. Strip the number to group files by incarnation.
        let incarnation = |path: &PathBuf| {
            path.to_string_lossy()
                .rsplit_once('-')
                .map(|(incarnation, _)| incarnation.to_owned())
        };
        files.sort_by(|(one, _), (other, _)| incarnation(other).cmp(&incarnation(one)).then(one.cmp(other)));
        Ok(files)
    }
}

impl Record {
    /// Calls `write` to record `count` steps starting at `first`. Opens a new file if none is open. A failed write
    /// closes the file, because its tail may be corrupt.
    fn write_steps(
        &mut self,
        dir: &Path,
        first: u64,
        count: u64,
        write: impl FnOnce(&mut SegmentWriter<File>) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.file.is_none() {
            self.file = Some((self.next_segment, begin(dir, &self.beginning, self.next_segment, self.next_step)?));
            self.next_segment += 1;
        }

        let Some((segment, mut file)) = self.file.take() else { return Ok(()) };
        let missing = first.saturating_sub(self.next_step);
        let gap_written = if missing > 0 { file.gap(self.next_step, missing) } else { Ok(()) };
        if let Err(error) = gap_written.and_then(|()| write(&mut file)) {
            self.finished.push((segment, file.written()));
            return Err(error);
        }

        self.next_step = first + count;
        self.file = Some((segment, file));
        Ok(())
    }
}

fn begin(dir: &Path, beginning: &Beginning, segment: u32, first: u64) -> io::Result<SegmentWriter<File>> {
    let file = private::create(&dir.join(name(beginning, segment)))?;
    let program = format!("process-hub {}", env!("CARGO_PKG_VERSION"));
    SegmentWriter::begin(file, &Head { program, segment, first, beginning: beginning.clone() })
}

/// The name of a segment file. Zero padding makes a node's files sort chronologically.
fn name(beginning: &Beginning, segment: u32) -> String {
    format!("{}-{:020}-{segment:06}.{EXTENSION}", sanitize_name(&beginning.config.name), beginning.boot.0)
}

/// Replaces the characters of a node name that are unsafe in a file name.
fn sanitize_name(name: &NodeId) -> String {
    name.as_str()
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() || c == '.' || c == '_' { c } else { '_' })
        .collect()
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use std::process::Command;
    use std::time::Duration;

    use process_hub_core::config::NodeConfig;
    use process_hub_core::id::{Addr, Boot};
    use process_hub_typed::record::{Recorded, Segment};

    use super::*;

    /// Recording must resume after the directory was deleted or the disk was briefly full.
    #[test]
    fn recording_resumes_after_a_write_failure() {
        let dir = tempfile::tempdir().unwrap();
        let records = dir.path().join("records");
        let files = RecordFiles::create(&records, MIN_LIMIT).unwrap();
        let put = |piece| {
            assert!(files.put(piece).is_ok());
            while files.backlog_bytes.load(Ordering::Acquire) > 0 {
                thread::yield_now();
            }
        };

        let config = NodeConfig::new(NodeId::new("n1").unwrap(), Addr::new("here"));
        put(Piece::Beginning(Box::new(Beginning { config, boot: Boot(7), seed: 0 })));

        // Each step is large enough to fill a file.
        let step = |first| Piece::Steps { first, count: 1, bytes: vec![0; 70_000] };
        put(step(0));
        fs::remove_dir_all(&records).unwrap();
        put(step(1));
        put(step(2));
        fs::create_dir(&records).unwrap();

        for first in 3..40 {
            put(step(first));
        }

        let bytes = fs::read(records.join("n1-00000000000000000007-000001.phrec")).unwrap();
        let segment = Segment::open(&bytes).unwrap();
        assert_eq!(segment.head().first, 1);
        assert!(matches!(segment.items().next(), Some(Ok(Recorded::Gap { first: 1, count: 2 }))));
        assert!(records.join("n1-00000000000000000007-000037.phrec").exists());
    }

    /// The first file from each run of a node must be deleted last, because that run's other files cannot be replayed
    /// without it.
    #[test]
    fn first_segment_is_deleted_last() {
        let dir = tempfile::tempdir().unwrap();
        let config = || NodeConfig::new(NodeId::new("n1").unwrap(), Addr::new("here"));
        for boot in [6, 7, 8] {
            let files = RecordFiles::create(dir.path(), MIN_LIMIT).unwrap();
            let put = |piece| {
                assert!(files.put(piece).is_ok());
                while files.backlog_bytes.load(Ordering::Acquire) > 0 {
                    thread::yield_now();
                }
            };

            put(Piece::Beginning(Box::new(Beginning { config: config(), boot: Boot(boot), seed: 0 })));
            let count = if boot == 8 { 4 } else { 40 };
            for first in 0..count {
                put(Piece::Steps { first, count: 1, bytes: vec![0; 70_000] });
            }
        }

        let kept = |boot: u64, file: u32| dir.path().join(format!("n1-{boot:020}-{file:06}.phrec")).exists();
        assert!(!kept(6, 0) && kept(7, 0) && kept(8, 0));
    }

    /// One step that exceeds the backlog limit must not interrupt the record while the disk is idle.
    #[test]
    fn empty_backlog_accepts_an_oversized_step() {
        let dir = tempfile::tempdir().unwrap();
        let files = RecordFiles::create(dir.path(), MIN_LIMIT).unwrap();
        assert!(
            files
                .put(Piece::Steps { first: 0, count: 1, bytes: vec![0; MAX_BACKLOG_BYTES + 1] })
                .is_ok()
        );
    }

    /// A FIFO without a reader simulates a hanging disk.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn hanging_record_disk_does_not_block_shutdown() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("n1-00000000000000000007-000000.phrec");
        assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());

        let node = crate::Node::builder("n1")
            .boot(Boot(7))
            .record(dir.path(), 1 << 20)
            .start()
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;

        let ended = tokio::time::timeout(Duration::from_secs(120), node.shutdown()).await;
        // Opening the FIFO unblocks the writer thread, so that the test process can exit.
        let _reader = std::fs::File::open(&file).unwrap();
        assert!(ended.is_ok(), "the node waits for the disk");
    }
}

//! The flight recorder's files: written by a thread of their own, bounded, and rotated.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use process_hub::record::{Head, Piece, RecordSink, SegmentWriter};
use process_hub_core::id::NodeId;
use process_hub_core::wire::record::Beginning;

use crate::data::last_writes;
use crate::private;

/// What may wait to be written, in bytes. Beyond, steps are lost and a gap is written.
const WAITING: usize = 16 << 20;
/// The share of the limit that one file may have: the beginning is kept in half of it, the newest steps in the rest.
const FILES: u64 = 16;
/// The smallest limit, in bytes: files of less than this hold too little.
const LEAST: u64 = 1 << 20;
/// How the files' names end.
const EXTENSION: &str = "phrec";

/// Files in a directory that a node's record goes to: `NAME-BOOT-NUMBER.phrec`.
///
/// They take `limit` bytes in total, plus at most a sixteenth. Half is for the beginning, which a replay needs and
/// which is never deleted while the node runs. The other half is for the newest steps: when it is full, its oldest file
/// is deleted. Files of earlier incarnations are deleted first.
///
/// Writing happens on a separate thread, which ends with the node. Files are not synced: a power loss may lose the last
/// seconds, a killed process only its backlog.
#[derive(Debug)]
pub struct RecordFiles {
    to_writer: Option<Sender<Piece>>,
    waiting: Arc<AtomicUsize>,
    writer: Option<JoinHandle<()>>,
}

impl RecordFiles {
    /// In this directory, which is made if it is not there; `limit` is in bytes, at least a mebibyte.
    ///
    /// # Errors
    /// When the directory cannot be made or written to; no thread is left running.
    pub fn create(dir: impl Into<PathBuf>, limit: u64) -> io::Result<Self> {
        let dir = dir.into();
        private::create_dir(&dir)?;
        // Better now than in the log of a node that runs.
        let probe = dir.join(".probe");
        private::create(&probe)?;
        fs::remove_file(&probe)?;
        let (to_writer, pieces) = channel();
        let waiting = Arc::new(AtomicUsize::new(0));
        let limit = limit.max(LEAST);
        let writer = Writer { dir, limit, waiting: waiting.clone(), record: None };
        let writer = thread::Builder::new().name("record".to_owned()).spawn(move || writer.run(&pieces))?;
        Ok(Self { to_writer: Some(to_writer), waiting, writer: Some(writer) })
    }
}

/// The node has ended: what waits is written before its process may end, too, unless the disk hangs.
impl Drop for RecordFiles {
    fn drop(&mut self) {
        self.to_writer = None;
        last_writes(self.writer.as_ref());
    }
}

impl RecordSink for RecordFiles {
    fn put(&self, piece: Piece) -> Result<(), Piece> {
        let size = size(&piece);
        // The driver is the only one that adds. One step may be larger than all that may wait.
        let waiting = self.waiting.load(Ordering::Acquire);
        if waiting > 0 && waiting + size > WAITING {
            return Err(piece);
        }
        self.waiting.fetch_add(size, Ordering::AcqRel);
        // The writer has given up if it does not listen.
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
    waiting: Arc<AtomicUsize>,
    record: Option<Record>,
}

/// The record of the node, once its beginning is known.
struct Record {
    beginning: Box<Beginning>,
    /// The file that is written to and its number; none before the next one is begun.
    file: Option<(u32, SegmentWriter<File>)>,
    /// The number of the next file, and of the next step.
    segment: u32,
    next: u64,
    /// The number and size of each finished file.
    finished: Vec<(u32, u64)>,
    /// The files of earlier lives and their sizes, the newest first.
    former: Vec<(PathBuf, u64)>,
}

impl Writer {
    fn run(mut self, pieces: &Receiver<Piece>) {
        let mut failing = false;
        for piece in pieces {
            let size = size(&piece);
            let written = self.write(piece);
            self.waiting.fetch_sub(size, Ordering::AcqRel);
            match &written {
                Err(error) if !failing => {
                    tracing::error!(dir = %self.dir.display(), %error, "the node's record has a gap from here on: check its disk");
                }
                Ok(()) if failing => tracing::info!(dir = %self.dir.display(), "the node is recorded again"),
                _ => {}
            }
            failing = written.is_err();
        }
    }

    fn write(&mut self, piece: Piece) -> io::Result<()> {
        match piece {
            Piece::Beginning(beginning) => {
                let former = self.former(&beginning);
                let (finished, former) = (Vec::new(), former.unwrap_or_default());
                let record = Record { beginning, file: None, segment: 0, next: 0, finished, former };
                self.record.insert(record).put(&self.dir, 0, 0, |_| Ok(()))?;
                self.make_room();
            }
            Piece::Steps { first, count, bytes } => {
                let Some(record) = &mut self.record else { return Ok(()) };
                record.put(&self.dir, first, u64::from(count), |file| file.steps(first, count, &bytes))?;
                self.rotate();
            }
            Piece::Gap { first, count } => {
                tracing::warn!(first, count, "steps of the node are missing in its record: the disk is too slow");
                let Some(record) = &mut self.record else { return Ok(()) };
                record.put(&self.dir, first, count, |file| file.gap(first, count))?;
            }
        }
        Ok(())
    }

    /// Ends a file that has its share.
    fn rotate(&mut self) {
        let Some(record) = &mut self.record else { return };
        let share = self.limit / FILES;
        if let Some((segment, file)) = record.file.take_if(|(_, file)| file.written() >= share) {
            record.finished.push((segment, file.written()));
            self.make_room();
        }
    }

    /// Deletes files until there is room for one more: first those of earlier lives, then this one's.
    fn make_room(&mut self) {
        let Some(record) = &mut self.record else { return };
        let share = self.limit / FILES;
        // The beginning's half is kept; of the rest, the oldest goes.
        let head = record.finished.iter().scan(0, |sum, (_, size)| {
            *sum += size;
            Some(*sum)
        });
        let head = head.take_while(|sum| *sum <= self.limit / 2).count().max(1);
        let former: u64 = record.former.iter().map(|(_, size)| size).sum();
        let mut sum = former + record.finished.iter().map(|(_, size)| size).sum::<u64>();
        while sum + share > self.limit {
            let (path, size) = if let Some(oldest) = record.former.pop() {
                oldest
            } else if record.finished.len() > head {
                let (oldest, size) = record.finished.remove(head);
                (self.dir.join(name(&record.beginning, oldest)), size)
            } else {
                break;
            };
            // Somebody else may have deleted it.
            if let Err(error) = fs::remove_file(&path).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            }) {
                tracing::warn!(file = %path.display(), %error, "an old file of the node's record cannot be deleted");
            }
            sum -= size;
        }
    }

    /// The files of earlier lives of the node, those of the newest first, and of each from its beginning on: without that the others cannot
    /// be replayed, so it goes last.
    fn former(&self, beginning: &Beginning) -> io::Result<Vec<(PathBuf, u64)>> {
        let prefix = format!("{}-", plain(&beginning.config.name));
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&prefix) && name.ends_with(EXTENSION) {
                files.push((entry.path(), entry.metadata().map_or(0, |file| file.len())));
            }
        }
        // A name ends in the boot and the number of the file.
        let life = |path: &PathBuf| path.to_string_lossy().rsplit_once('-').map(|(life, _)| life.to_owned());
        files.sort_by(|(one, _), (other, _)| life(other).cmp(&life(one)).then(one.cmp(other)));
        Ok(files)
    }
}

impl Record {
    /// Writes of `count` steps from `first` on; to a new file where there is none, or writing to the last one has failed: what that
    /// ends in is not known.
    fn put(
        &mut self,
        dir: &Path,
        first: u64,
        count: u64,
        write: impl FnOnce(&mut SegmentWriter<File>) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.file.is_none() {
            self.file = Some((self.segment, begin(dir, &self.beginning, self.segment, self.next)?));
            self.segment += 1;
        }
        let Some((segment, mut file)) = self.file.take() else { return Ok(()) };
        let missing = first.saturating_sub(self.next);
        let told = if missing > 0 { file.gap(self.next, missing) } else { Ok(()) };
        if let Err(error) = told.and_then(|()| write(&mut file)) {
            self.finished.push((segment, file.written()));
            return Err(error);
        }
        self.next = first + count;
        self.file = Some((segment, file));
        Ok(())
    }
}

fn begin(dir: &Path, beginning: &Beginning, segment: u32, first: u64) -> io::Result<SegmentWriter<File>> {
    let file = private::create(&dir.join(name(beginning, segment)))?;
    let program = format!("process-hub {}", env!("CARGO_PKG_VERSION"));
    SegmentWriter::begin(file, &Head { program, segment, first, beginning: beginning.clone() })
}

/// The name of a file: in the order of names, the files of a node are in the order of time.
fn name(beginning: &Beginning, segment: u32) -> String {
    format!("{}-{:020}-{segment:06}.{EXTENSION}", plain(&beginning.config.name), beginning.boot.0)
}

/// A node's name as a part of a file's.
fn plain(name: &NodeId) -> String {
    name.as_str().chars().map(|c| if c.is_ascii_alphanumeric() || c == '.' || c == '_' { c } else { '_' }).collect()
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use std::process::Command;
    use std::time::Duration;

    use process_hub::record::{Item, Segment};
    use process_hub_core::config::NodeConfig;
    use process_hub_core::id::{Addr, Boot};

    use super::*;

    /// Whoever cleans up the directory, or fills its disk for a moment, ends no record.
    #[test]
    fn a_record_goes_on_behind_a_gap_where_writing_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let records = dir.path().join("records");
        let files = RecordFiles::create(&records, LEAST).unwrap();
        let put = |piece| {
            assert!(files.put(piece).is_ok());
            while files.waiting.load(Ordering::Acquire) > 0 {
                thread::yield_now();
            }
        };
        let config = NodeConfig::new(NodeId::new("n1").unwrap(), Addr::new("here"));
        put(Piece::Beginning(Box::new(Beginning { config, boot: Boot(7), seed: 0 })));
        // Each fills a file.
        let step = |first| Piece::Steps { first, count: 1, bytes: vec![0; 70_000] };
        put(step(0));
        fs::remove_dir_all(&records).unwrap();
        put(step(1));
        put(step(2));
        fs::create_dir(&records).unwrap();
        (3..40).for_each(|first| put(step(first)));
        let bytes = fs::read(records.join("n1-00000000000000000007-000001.phrec")).unwrap();
        let mut segment = Segment::open(&bytes).unwrap();
        assert_eq!(segment.head().first, 1);
        assert!(matches!(segment.next(), Some(Ok(Item::Gap { first: 1, count: 2 }))));
        assert!(records.join("n1-00000000000000000007-000037.phrec").exists());
    }

    /// Found by reading: the beginning went first of the life that had crashed, without which the rest cannot be replayed.
    #[test]
    fn the_beginning_of_the_last_life_is_kept_for_as_long_as_any_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let config = || NodeConfig::new(NodeId::new("n1").unwrap(), Addr::new("here"));
        for boot in [6, 7, 8] {
            let files = RecordFiles::create(dir.path(), LEAST).unwrap();
            let put = |piece| {
                assert!(files.put(piece).is_ok());
                while files.waiting.load(Ordering::Acquire) > 0 {
                    thread::yield_now();
                }
            };
            put(Piece::Beginning(Box::new(Beginning { config: config(), boot: Boot(boot), seed: 0 })));
            let count = if boot == 8 { 4 } else { 40 };
            (0..count).for_each(|first| put(Piece::Steps { first, count: 1, bytes: vec![0; 70_000] }));
        }
        let kept = |boot: u64, file: u32| dir.path().join(format!("n1-{boot:020}-{file:06}.phrec")).exists();
        assert!(!kept(6, 0) && kept(7, 0) && kept(8, 0));
    }

    /// Found by reading: one input as large as all that may wait ended the record of a disk that had nothing to do.
    #[test]
    fn a_step_may_be_larger_than_what_may_wait() {
        let dir = tempfile::tempdir().unwrap();
        let files = RecordFiles::create(dir.path(), LEAST).unwrap();
        assert!(files.put(Piece::Steps { first: 0, count: 1, bytes: vec![0; WAITING + 1] }).is_ok());
    }

    /// A pipe that nobody reads stands for a disk that hangs.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_ends_although_the_disk_of_its_record_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("n1-00000000000000000007-000000.phrec");
        assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
        let node = crate::Node::builder("n1").boot(Boot(7)).record(dir.path(), 1 << 20).start().await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
        let ended = tokio::time::timeout(Duration::from_secs(10), node.shutdown()).await;
        // Lets the thread go, so that this process can end.
        let _reader = std::fs::File::open(&file).unwrap();
        assert!(ended.is_ok(), "the node waits for the disk");
    }
}

//! The data directory. For each of a node's hubs it stores the declared children (those that should be running) and the
//! hub's own saved state, such as operators' decisions.

mod states;

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use litemap::LiteMap;
use process_hub_core::__private::files;
use process_hub_core::__private::files::name as file_name;
use process_hub_core::Time;
use process_hub_core::id::HubId;
use process_hub_typed::Trouble;
use process_hub_typed::saved::{
    Outcome, SavedFile, SavedFileError, SavedPart, SavedState, SavedStateStore, SavedStore, SavedWriter, StateFileError,
};

use self::states::States;
use crate::disk::private::{self, TEMP_SUFFIX};

/// The capacity of the writer thread's queue, counted in `SavedPart`s: pieces of a save, of about 200 KiB each.
const MAX_QUEUED_PARTS: usize = 32;
/// The extension of saved files. `TEMP_SUFFIX` is appended to it while a file is being written.
const EXTENSION: &str = files::CHILDREN;
/// How long `drop` waits for queued writes to finish.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The name of the lock file, which keeps other processes out of the directory.
const LOCK_FILE: &str = "lock";

/// A directory with two files per hub: `NAME-HASH.phsaved` has the declared children (those that should be running),
/// and `NAME-HASH.phstate` has the hub's own saved state, such as operators' decisions. The directory belongs to one
/// node, which locks it while running.
///
/// Each save writes a new file, syncs it, and renames it over the old one, so a crash of the machine leaves either the
/// old or the new file intact. The changes of a large hub are appended to its file instead. Writing happens on separate threads, which end with the node.
#[derive(Debug)]
pub struct DataDir {
    saved: Mutex<LiteMap<HubId, Vec<SavedPart>>>,
    progress: Progress,
    to_writer: Option<SyncSender<Box<SavedPart>>>,
    writer: Option<JoinHandle<()>>,
    states: States,
}

/// The writer thread's progress for each hub.
type Progress = Arc<Mutex<LiteMap<HubId, HubProgress>>>;

#[derive(Debug, Default)]
struct HubProgress {
    /// The number of parts that are queued but not written yet.
    queued_parts: usize,
    /// Whether the most recent save failed.
    has_failed: bool,
}

/// A data directory cannot be used. Its contents are unchanged.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// The directory or one of its files cannot be read or written.
    #[error("{} cannot hold the node's data ({source}): name a directory that can be written to", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another process holds the lock.
    #[error("{} is in use by another process: give each node a directory of its own", dir.display())]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// A file is damaged or unreadable.
    #[error("{} cannot be restored, {source}: {}", path.display(), remedy(source))]
    File {
        /// The file.
        path: PathBuf,
        /// The problem with the file.
        source: SavedFileError,
    },
    /// A file does not have the name that its hub's file should have. It was renamed or copied, so it may be out of
    /// date.
    #[error("{} holds the data of hub `{hub}`: rename it to {name} if it is to be restored, or move it away", path.display())]
    Copy {
        /// The file.
        path: PathBuf,
        /// The hub whose data the file contains.
        hub: HubId,
        /// The expected file name for that hub.
        name: String,
    },
    /// A file belongs to another cluster.
    #[error("{} belongs to cluster `{of}`, and the node to `{cluster}`: name another directory", path.display())]
    OtherCluster {
        /// The file.
        path: PathBuf,
        /// The cluster named in the file.
        of: String,
        /// This node's cluster.
        cluster: String,
    },
    /// A state file is damaged or unreadable.
    #[error("{} cannot be restored, {source}: {}", path.display(), states::remedy(source))]
    State {
        /// The file.
        path: PathBuf,
        /// The problem with the file.
        source: StateFileError,
    },
}

process_hub_core::debug_as_sentence!(DataDirError);

/// Advice for the operator about a file that cannot be restored.
fn remedy(problem: &SavedFileError) -> &'static str {
    match problem {
        // Do not suggest moving the file away: if the other nodes run another version, this node may be unable to get
        // the children back from them.
        SavedFileError::Version { .. } => {
            "start the version that wrote it; to change the version, follow docs/operate/upgrading.md, or the children may be lost"
        }
        _ => "put a copy of it in its place, or move it away once another node that knows these children is up",
    }
}

impl DataDir {
    /// Creates the directory if needed, locks it, and reads all its files.
    ///
    /// # Errors
    /// See [`DataDirError`]; no thread is left running.
    pub fn open(dir: impl Into<PathBuf>, cluster: &str) -> Result<Self, DataDirError> {
        let dir = dir.into();
        let at = |path: &Path| {
            let path = path.to_owned();
            |source| DataDirError::Io { path, source }
        };
        private::create_synced_dir(&dir).map_err(at(&dir))?;

        let path = dir.join(LOCK_FILE);
        let lock = private::Lock::take(&path).map_err(|error| match error {
            TryLockError::WouldBlock => DataDirError::InUse { dir: dir.clone() },
            TryLockError::Error(source) => DataDirError::Io { path, source },
        })?;

        let lock = Arc::new(lock);
        let DirContents { saved, states } = read(&dir, cluster)?;
        let states = States::start(dir.clone(), cluster.to_owned(), states, lock.clone()).map_err(at(&dir))?;
        let progress = Progress::default();
        let (to_writer, parts) = sync_channel(MAX_QUEUED_PARTS);
        let cluster = cluster.to_owned();
        let writer_progress = progress.clone();
        let writer = Writer {
            dir: dir.clone(),
            cluster,
            progress: writer_progress,
            files: LiteMap::new(),
            log_backoffs: LiteMap::new(),
            started_at: Instant::now(),
            _lock: lock,
        };

        let writer = thread::Builder::new()
            .name("data".to_owned())
            .spawn(move || writer.run(parts))
            .map_err(at(&dir))?;
        Ok(Self {
            saved: Mutex::new(saved),
            progress,
            to_writer: Some(to_writer),
            writer: Some(writer),
            states,
        })
    }
}

/// Finishes queued writes and releases the lock. Stops waiting after a second if the disk hangs.
impl Drop for DataDir {
    fn drop(&mut self) {
        self.to_writer = None;
        join_writer(self.writer.as_ref());
    }
}

/// Waits up to [`FLUSH_TIMEOUT`] for a writer thread to exit. The caller must have closed the thread's channel.
pub(crate) fn join_writer(writer: Option<&JoinHandle<()>>) {
    let until = Instant::now() + FLUSH_TIMEOUT;
    while writer.is_some_and(|writer| !writer.is_finished()) && Instant::now() < until {
        thread::sleep(Duration::from_millis(1));
    }
}

fn lock_mutex<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SavedStore for DataDir {
    fn load(&self, hub: &HubId) -> Vec<SavedPart> {
        lock_mutex(&self.saved).remove(hub).unwrap_or_default()
    }

    fn save(&self, part: Box<SavedPart>) -> Result<(), Box<SavedPart>> {
        let Some(to_writer) = &self.to_writer else { return Err(part) };
        let hub = part.hub().clone();
        // Count the part before sending it, because the writer may finish it and decrement the count at once.
        lock_mutex(&self.progress).entry(hub.clone()).or_default().queued_parts += 1;

        to_writer
            .try_send(part)
            .map_err(|(TrySendError::Full(part) | TrySendError::Disconnected(part))| {
                lock_mutex(&self.progress).entry(hub).or_default().queued_parts -= 1;
                part
            })
    }

    fn appends(&self) -> bool {
        true
    }

    fn outcome(&self, hub: &HubId) -> Outcome {
        match lock_mutex(&self.progress).get(hub) {
            Some(HubProgress { queued_parts: 1.., .. }) => Outcome::Pending,
            Some(HubProgress { has_failed: true, .. }) => Outcome::Lost,
            _ => Outcome::Written,
        }
    }

    fn states(&self) -> Option<&dyn SavedStateStore> {
        Some(&self.states)
    }
}

/// The content of a data directory.
#[derive(Default)]
struct DirContents {
    saved: LiteMap<HubId, Vec<SavedPart>>,
    states: LiteMap<HubId, SavedState>,
}

/// Reads all saved files in `dir`, then deletes the leftovers of unfinished saves.
fn read(dir: &Path, cluster: &str) -> Result<DirContents, DataDirError> {
    let io = |path: &Path, source| DataDirError::Io { path: path.to_owned(), source };
    let mut found = DirContents::default();
    let mut unfinished = Vec::new();
    for entry in fs::read_dir(dir).map_err(|source| io(dir, source))? {
        let entry = entry.map_err(|source| io(dir, source))?;
        let path = entry.path();
        let file_name = entry.file_name();
        let Some(file_name) = file_name.to_str() else { continue };
        if [EXTENSION, states::EXTENSION]
            .iter()
            .any(|it| file_name.ends_with(&format!(".{it}.{TEMP_SUFFIX}")))
        {
            unfinished.push(path);
        } else if file_name.ends_with(&format!(".{}", states::EXTENSION)) {
            let state = states::read(&path, cluster)?;
            found.states.insert(state.hub().clone(), state);
        } else if file_name.ends_with(&format!(".{EXTENSION}")) {
            let bytes = fs::read(&path).map_err(|source| io(&path, source))?;
            let file = SavedFile::read(&bytes).map_err(|source| DataDirError::File { path: path.clone(), source })?;
            let Some(hub) = file.parts.first().map(|part| part.hub().clone()) else { continue };
            check_file_identity(&path, (&file.cluster, cluster), &hub, EXTENSION)?;
            found.saved.insert(hub, file.parts);
        }
    }

    for path in unfinished {
        fs::remove_file(&path).map_err(|source| io(&path, source))?;
    }

    Ok(found)
}

/// Checks that the file at `path` belongs here. `of` and `hub` come from the file's contents: `of` must equal this
/// node's `cluster`, and the file must have the name expected for `hub`.
fn check_file_identity(
    path: &Path,
    (of, cluster): (&str, &str),
    hub: &HubId,
    extension: &str,
) -> Result<(), DataDirError> {
    let path = path.to_owned();
    let name = file_name(hub, extension);
    if of != cluster {
        return Err(DataDirError::OtherCluster { path, of: of.to_owned(), cluster: cluster.to_owned() });
    }
    if !path.ends_with(&name) {
        return Err(DataDirError::Copy { path, hub: hub.clone(), name });
    }

    Ok(())
}

struct Writer {
    dir: PathBuf,
    cluster: String,
    progress: Progress,
    /// Each hub's newest file, unless a write to it has failed.
    files: LiteMap<HubId, SavedWriter<File>>,
    /// The save failures of each hub, for rate-limited logging. Their times are relative to `started_at`.
    log_backoffs: LiteMap<HubId, Trouble>,
    started_at: Instant,
    _lock: Arc<private::Lock>,
}

impl Writer {
    fn run(mut self, parts: Receiver<Box<SavedPart>>) {
        for part in parts {
            let hub = part.hub().clone();
            let written = self.write(&part);
            if written.is_err() {
                self.files.remove(&hub);
                // Remove the partial file, if there is one, or it would keep a full disk full.
                let _ = fs::remove_file(self.temp_path(&hub));
            }

            let is_lost = {
                let mut progress = lock_mutex(&self.progress);
                let progress = progress.entry(hub.clone()).or_default();
                progress.queued_parts = progress.queued_parts.saturating_sub(1);
                progress.has_failed = written.is_err() || progress.has_failed && !part.is_first();
                progress.has_failed
            };
            self.log(&hub, written.err(), part.is_last() && !is_lost);
        }
    }

    /// Logs a hub's save failures at growing intervals, and logs when saving works again.
    fn log(&mut self, hub: &HubId, error: Option<io::Error>, is_saved: bool) {
        let now = Time(u64::try_from(self.started_at.elapsed().as_micros()).unwrap_or(u64::MAX));
        let dir = &self.dir;
        if let Some(error) = error {
            if let Some(times) = self.log_backoffs.entry(hub.clone()).or_default().happened(now) {
                crate::log::error!(?dir, %hub, error = error.to_string(), times, "the hub is not saved; retrying");
            }
        } else if is_saved && let Some(lasted) = self.log_backoffs.get_mut(hub).and_then(|trouble| trouble.over(now)) {
            crate::log::info!(?dir, %hub, seconds = lasted.as_secs(), "the hub is saved again");
        }
    }

    fn write(&mut self, part: &SavedPart) -> io::Result<()> {
        let hub = part.hub();
        let unfinished = self.temp_path(hub);
        if part.is_first() {
            let file = private::create(&unfinished)?;
            self.files.insert(hub.clone(), SavedWriter::begin(file, &self.cluster)?);
        }

        // If an earlier part of this save failed, there is no open file: drop the remaining parts.
        let Some(file) = self.files.get_mut(hub) else { return Ok(()) };
        let path = self.dir.join(name(hub));
        if part.is_change() {
            return append(file, part, &path);
        }

        file.part(part)?;
        if part.is_last() {
            private::commit(file.get_ref(), &path)?;
        }
        Ok(())
    }

    /// The temporary path of a hub's file while it is being written.
    fn temp_path(&self, hub: &HubId) -> PathBuf {
        private::temp_path(&self.dir.join(name(hub)))
    }
}

/// Appends a change to the file at `path`, and syncs it.
fn append(file: &mut SavedWriter<File>, change: &SavedPart, path: &Path) -> io::Result<()> {
    // The write would hide that the file has been shortened.
    private::check_appendable(file.get_ref(), path)?;

    file.part(change)?;
    file.get_ref().sync_data()?;
    private::check_appendable(file.get_ref(), path)
}

/// The name of the file with a hub's declared children.
fn name(hub: &HubId) -> String {
    file_name(hub, EXTENSION)
}

#[cfg(test)]
mod tests {
    use process_hub_core::config::HubConfig;
    use process_hub_core::id::{Boot, Member, NodeId};
    use process_hub_core::{Hub, Time};

    use super::*;

    fn part(hub: &str) -> Box<SavedPart> {
        let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(7) };
        let hub = Hub::new(HubConfig::new(HubId::new(hub).unwrap()), me, true, Time::ZERO).unwrap();
        Box::new(hub.save_part(&mut hub.begin_saving()).unwrap())
    }

    /// Saves `hub` and waits for the outcome, since `drop` gives up on a slow disk.
    fn save(data: &DataDir, hub: &str) -> Outcome {
        data.save(part(hub)).unwrap();
        let hub = HubId::new(hub).unwrap();
        let began = Instant::now();
        while data.outcome(&hub) == Outcome::Pending {
            assert!(began.elapsed() < Duration::from_secs(120), "the save does not end");
            thread::sleep(Duration::from_millis(1));
        }

        data.outcome(&hub)
    }

    #[test]
    fn each_hub_restores_from_its_own_file() {
        let dir = tempfile::tempdir().unwrap();
        let hubs = ["a/b", "a_b", "ü"];
        let data = DataDir::open(dir.path(), "c").unwrap();
        for hub in &hubs {
            assert_eq!(save(&data, hub), Outcome::Written);
        }
        assert!(matches!(DataDir::open(dir.path(), "c"), Err(DataDirError::InUse { .. })), "it is locked");

        drop(data);
        fs::write(dir.path().join("a-0.phsaved.new"), "half").unwrap();

        let data = DataDir::open(dir.path(), "c").unwrap();
        for hub in hubs {
            assert_eq!(data.load(&HubId::new(hub).unwrap()), [*part(hub)]);
        }
        drop(data);

        let mut names: Vec<_> = fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        names.sort();
        assert_eq!(names.len(), hubs.len() + 1, "{names:?}");
    }

    #[test]
    fn unrestorable_files_are_reported_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        save(&DataDir::open(dir.path(), "c").unwrap(), "h");

        let other = DataDir::open(dir.path(), "other").unwrap_err().to_string();
        assert!(
            other.ends_with("belongs to cluster `c`, and the node to `other`: name another directory"),
            "{other}"
        );

        let path = dir.path().join(name(&HubId::new("h").unwrap()));
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();

        let error = DataDir::open(dir.path(), "c").unwrap_err().to_string();
        assert!(error.contains("it ends at byte") && error.contains("move it away"), "{error}");
        assert_eq!(fs::read(&path).unwrap().len(), bytes.len() - 1);
    }

    #[test]
    fn copies_are_rejected_and_foreign_files_kept() {
        let dir = tempfile::tempdir().unwrap();
        save(&DataDir::open(dir.path(), "c").unwrap(), "h");

        let own = name(&HubId::new("h").unwrap());
        let copy = dir.path().join("backup.phsaved");
        fs::write(dir.path().join("config.yaml.new"), "not ours").unwrap();
        fs::write(dir.path().join("x.phsaved.new"), "half").unwrap();
        fs::copy(dir.path().join(&own), &copy).unwrap();

        let error = DataDir::open(dir.path(), "c").unwrap_err().to_string();
        assert!(error.contains(&format!("rename it to {own} if it is to be restored")), "{error}");
        assert!(dir.path().join("x.phsaved.new").exists(), "nothing has changed");

        fs::remove_file(&copy).unwrap();
        assert_eq!(DataDir::open(dir.path(), "c").unwrap().load(&HubId::new("h").unwrap()).len(), 1);
        assert!(dir.path().join("config.yaml.new").exists() && !dir.path().join("x.phsaved.new").exists());
    }

    #[tokio::test]
    async fn state_files_are_restored_or_refused() {
        let dir = tempfile::tempdir().unwrap();
        let hub = HubId::new("h").unwrap();
        for cordoned in [false, true] {
            let node = crate::Node::builder("n1")
                .cluster("c")
                .data_dir(dir.path())
                .start()
                .await
                .unwrap();
            let opened = node.hub(HubConfig::new(hub.clone())).start().await.unwrap();
            assert_eq!(opened.operator().steering().nodes["n1"].cordoned, cordoned);

            opened.operator().cordon().await.unwrap();
            node.shutdown().await;
        }

        fs::remove_file(dir.path().join(name(&hub))).unwrap();
        let refusal = |cluster| DataDir::open(dir.path(), cluster).unwrap_err().to_string();
        assert!(refusal("other").contains(".phstate belongs to cluster `c`"));

        let path = dir.path().join(file_name(&hub, states::EXTENSION));
        let copy = dir.path().join("copy.phstate");
        fs::rename(&path, &copy).unwrap();
        assert!(refusal("c").contains("copy.phstate holds the data of hub `h`"));

        let bytes = fs::read(&copy).unwrap();
        fs::remove_file(&copy).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        let error = refusal("c");
        assert!(error.starts_with(path.to_str().unwrap()) && error.contains("remove it, start the node"), "{error}");
    }

    /// A save that fails on a full disk must remove its partial file, which would otherwise keep the disk full.
    #[cfg(target_os = "linux")]
    #[test]
    fn full_disk_leaves_no_partial_file() {
        let dir = tempfile::tempdir().unwrap();
        let unfinished = dir
            .path()
            .join(name(&HubId::new("h").unwrap()))
            .with_added_extension(TEMP_SUFFIX);
        let data = DataDir::open(dir.path(), "c").unwrap();

        std::os::unix::fs::symlink("/dev/full", &unfinished).unwrap();
        data.save(part("h")).unwrap();
        drop(data);
        assert!(unfinished.symlink_metadata().is_err());
    }

    #[test]
    fn failed_save_keeps_the_previous_file() {
        let dir = tempfile::tempdir().unwrap();
        let hub = HubId::new("h").unwrap();
        let path = dir.path().join(name(&hub));
        let data = DataDir::open(dir.path(), "c").unwrap();
        assert_eq!(data.outcome(&hub), Outcome::Written, "nothing was to be written");
        assert_eq!(save(&data, "h"), Outcome::Written);

        let before = fs::read(&path).unwrap();
        let in_the_way = path.with_added_extension(TEMP_SUFFIX);
        fs::create_dir(&in_the_way).unwrap();
        save(&data, "h");
        save(&data, "other");
        assert_eq!((data.outcome(&hub), fs::read(&path).unwrap()), (Outcome::Lost, before));

        fs::remove_dir(&in_the_way).unwrap();
        assert_eq!(save(&data, "h"), Outcome::Written);
        drop(data);
        assert_eq!(DataDir::open(dir.path(), "c").unwrap().load(&hub).len(), 1);
    }
}

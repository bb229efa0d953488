//! Stores for the records of durable children, and the trait to add another.
//!
//! | store | feature | for |
//! |---|---|---|
//! | `Sqlite` | `sqlite`, on by default | nodes on one machine; no set-up |
//! | `Postgres` | `postgres` | most clusters |
//! | `S3` | `s3` | few writes, and no database to run |
//! | [`Memory`] | | tests |
//!
//! A store must keep every write that it has acknowledged. [`conformance::run`] tests an implementation.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

mod any;
pub mod conformance;
mod fence;
#[cfg(any(feature = "sqlite", feature = "postgres", feature = "s3"))]
mod identity;
pub(crate) mod inbox;
mod index;
pub(crate) mod index_table;
pub(crate) mod memory;
#[cfg(feature = "postgres")]
mod postgres;
pub(crate) mod row_table;
mod rows;
#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "sqlite")]
mod sqlite;
mod url;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

pub use any::AnyStore;
use bytes::Bytes;
pub use inbox::InboxStore;
pub use index::{IndexPage, IndexRead, IndexStore};
pub use memory::Memory;
#[cfg(feature = "postgres")]
pub use postgres::Postgres;
use process_hub_typed::__private::layer::Symptom;
use process_hub_typed::ChildId;
use process_hub_typed::core::hashing::stable_hash;
pub use rows::{Entry, RowPage, RowRead, RowStore, RowWrite, Select};
#[cfg(feature = "s3")]
pub use s3::S3;
use smol_str::SmolStr;
#[cfg(feature = "sqlite")]
pub use sqlite::Sqlite;

/// A table of records with conditional writes, which all nodes of a cluster share.
///
/// The hub calls no other method until [`StateStore::open`] has succeeded. The hub may drop any returned future before
/// it completes, and retries requests that fail.
pub trait StateStore: Send + Sync + 'static {
    /// Returns the store's identity. The first call on an empty store gives it the identity `fresh`, and assigns it
    /// to `cluster`. The hub calls this again every few seconds, to see whether the store can be reached.
    ///
    /// # Errors
    /// When the store fails, belongs to another cluster, has a newer format, or was emptied since the first call.
    fn open(&self, cluster: &str, fresh: StoreId) -> impl Future<Output = Result<StoreId, StoreError>> + Send;

    /// Reads records, with one result for each. It must see every write that was acknowledged before, so it must not
    /// ask a replica. It must not return a write that a crash or a failover could still undo.
    ///
    /// # Errors
    /// When any record cannot be read. A failed read must never be reported as [`Loaded::Absent`].
    fn load(&self, reads: &[Read]) -> impl Future<Output = Result<Vec<Loaded>, StoreError>> + Send;

    /// Carries out writes to different keys, with one result for each. Each is atomic, and independent of the others.
    fn write(&self, writes: &[Write]) -> impl Future<Output = Vec<Written>> + Send;

    /// Returns the first records that match `scan`, in the order of [`Due`]. Returning fewer than `scan.limit` means
    /// that there are no more.
    ///
    /// # Errors
    /// When the store fails.
    fn due(&self, scan: &Scan) -> impl Future<Output = Result<Vec<Due>, StoreError>> + Send;

    /// Returns the first ids that match `listing`, ordered by their bytes. Returning fewer than `listing.limit` means
    /// that there are no more.
    ///
    /// # Errors
    /// When the store fails.
    fn list(&self, listing: &Listing) -> impl Future<Output = Result<Vec<ChildId>, StoreError>> + Send;

    /// Like [`StateStore::list`], but may stop early and say where to go on. A store overrides this if it must pass
    /// over any number of entries to fill a page. A store that wraps another should forward this method.
    ///
    /// # Errors
    /// When the store fails.
    fn list_page(&self, listing: &Listing) -> impl Future<Output = Result<ListPage, StoreError>> + Send {
        async move {
            let ids = self.list(listing).await?;
            let next = ids.last().filter(|_| ids.len() >= listing.limit).cloned();
            Ok(ListPage { ids, next })
        }
    }

    /// The spaces that begin with `prefix` and have a record, in any order. The result may include spaces that had
    /// records earlier. `None` if the store cannot list its spaces: a backup then relies on the kinds that nodes have
    /// registered in the control record. A store that wraps another should forward this method.
    ///
    /// # Errors
    /// When the store fails.
    fn spaces(&self, prefix: &str) -> impl Future<Output = Result<Option<Vec<String>>, StoreError>> + Send {
        let _ = prefix;
        async { Ok(None) }
    }

    /// The store as it is now, with every acknowledged write. The hub only lists and reads the snapshot, and has not
    /// opened it. Later writes neither change the snapshot nor wait for it, and a read fails once that cannot be kept.
    /// With `None`, a backup pauses the hub. A store that wraps another should forward this method.
    ///
    /// # Errors
    /// When the store fails.
    fn snapshot(&self) -> impl Future<Output = Result<Option<AnyStore>, StoreError>> + Send {
        async { Ok(None) }
    }

    /// How the hub should use the store.
    fn profile(&self) -> Profile {
        Profile::default()
    }

    /// The store's rows, if it can change them in one transaction with a record. Without rows a child's keys share the
    /// 1 MiB of its record, and kinds cannot have maps, logs or stored events. A store that wraps another must forward
    /// this method.
    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        None
    }

    /// Evidence, from the last hour, that the store has lost writes which it had acknowledged. The store stays in use.
    /// A store that wraps another should forward this method.
    fn lost_writes(&self) -> Option<StoreError> {
        None
    }

    /// Evidence that the store keeps growing because it cannot discard old versions. The store stays in use. A store
    /// that wraps another should forward this method.
    fn bloat(&self) -> Option<StoreError> {
        None
    }

    /// The settings that can lose acknowledged writes, and the store's own checks that could not run.
    #[doc(hidden)]
    fn risks(&self) -> Vec<Symptom> {
        Vec::new()
    }
}

/// How a hub uses a store. Begin with the default, and change fields as needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Profile {
    /// The maximum number of write batches in flight at once. The same limit applies separately to read batches.
    /// Default 2.
    pub batches: usize,
    /// The most records in a batch. Default 256.
    pub batch_len: usize,
    /// How often a node scans the store for records with due work, such as an alarm. Default 10 s.
    pub scan_every: Duration,
    /// Whether only one machine can reach the store. If so, a node that listens on a non-loopback address rejects the
    /// store. Default `false`.
    pub is_local: bool,
    /// Whether the store has a fence for moves. While the [control record](Key::control) of a hub has a due time, such
    /// a store applies no write to the hub's other records, and may refuse the whole batch with [`Written::Unknown`].
    /// The write that sets that time is [`Written::Done`] only once no earlier write can be applied any more. Without a
    /// fence, a move waits for nodes that are cut off. Default `false`.
    pub has_fence: bool,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            batches: 2,
            batch_len: 256,
            scan_every: Duration::from_secs(10),
            is_local: false,
            has_fence: false,
        }
    }
}

/// The random identity of a store. Nodes compare identities to detect that they were configured with different stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StoreId(pub u64);

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The random version of a record. Each write has a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub [u8; 16]);

/// The name of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Key {
    /// The hub and the kind, as `HUB/KIND`.
    pub space: SmolStr,
    /// The child.
    pub id: ChildId,
}

impl Key {
    /// The child's shard: one of 256 groups, chosen by a hash of the id. A [`Scan`] selects records by shard.
    #[must_use]
    pub fn shard(&self) -> u8 {
        shard_of(&self.id)
    }
}

/// Hashes a child's id to its shard, one of 256 groups of children. Stores save the shard with each record, so this
/// function must never change.
pub(crate) fn shard_of(id: &ChildId) -> u8 {
    stable_hash(id.as_str().as_bytes()).to_le_bytes()[0]
}

/// A request for one record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Read {
    /// The record.
    pub key: Key,
    /// The version that the reader already has, if any. If the record still has this version, the store does not return
    /// its content. It must come from a read, or from a write that was [`Written::Done`].
    pub known: Option<Version>,
}

/// The result of a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loaded {
    /// There is no such record.
    Absent,
    /// The record still has the version given in `Read::known`.
    Unchanged,
    /// The record's version and content, because the reader does not have this version yet.
    Found(Version, Bytes),
}

/// A conditional write or removal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Write {
    /// The record.
    pub key: Key,
    /// The version that the record must have. `None` if there must be no record.
    pub expected: Option<Version>,
    /// The new version.
    pub version: Version,
    /// The new content. `None` removes the record, and occurs only if `expected` is set.
    pub row: Option<Row>,
}

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    /// Bytes that the store does not interpret.
    pub body: Bytes,
    /// The time at which the record becomes due, so that a [`Scan`] must return it, in milliseconds since 1970. The
    /// value fits in an `i64`.
    pub due_ms: Option<u64>,
    /// Whether the record is the tombstone of a deleted child.
    pub is_deleted: bool,
}

/// The result of a [`Write`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Written {
    /// The write is durable.
    Done,
    /// The record did not have the expected version. An earlier attempt of the same write may be the cause.
    Conflict,
    /// The outcome is unknown: the write may have been applied, may be applied later, or may never be.
    Unknown(StoreError),
}

/// A request for records that are due, for example because an alarm must fire.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scan {
    /// The hub and the kind whose records are scanned, written as in [`Key`].
    pub space: SmolStr,
    /// The shards whose records are wanted, sorted.
    pub shards: Vec<u8>,
    /// Only records that are due at or before this time match, in milliseconds since 1970.
    pub until_ms: u64,
    /// The last record of the previous page. Only records that sort after it match.
    pub after: Option<Due>,
    /// The size of a page.
    pub limit: usize,
}

/// A record that is due: its [`Row::due_ms`] and its id. They sort by time, then by the bytes of the id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due(pub u64, pub ChildId);

/// A request for the ids of records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The hub and the kind whose ids are listed, written as in [`Key`].
    pub space: SmolStr,
    /// The last id of the previous page. Only ids that sort after it match.
    pub after: Option<ChildId>,
    /// The size of a page.
    pub limit: usize,
    /// Whether to include tombstones (the records of deleted children).
    pub with_deleted: bool,
}

/// The result of [`StateStore::list_page`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListPage {
    /// The first ids that match. There may be none although more follow.
    pub ids: Vec<ChildId>,
    /// The [`Listing::after`] of the next page. `None` if there are no more ids.
    pub next: Option<ChildId>,
}

/// The query of both SQL stores for all spaces. It takes one step in the primary key for each space.
#[cfg(any(feature = "sqlite", feature = "postgres"))]
const SPACES: &str = "
    WITH RECURSIVE found (space) AS (
        SELECT min(space) FROM process_hub_children UNION ALL
        SELECT (SELECT min(c.space) FROM process_hub_children c WHERE c.space > found.space) FROM found WHERE space IS NOT NULL)
    SELECT space FROM found WHERE space IS NOT NULL";

/// A failure of a store. The error text never contains a password.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("the store {} ({detail}): {}", .words.0, .words.1)]
pub struct StoreError {
    trouble: StoreTrouble,
    detail: String,
    /// The problem and its remedy.
    words: (&'static str, &'static str),
}

process_hub_core::debug_as_sentence!(StoreError);

impl StoreError {
    /// Creates an error of the class `trouble`. `detail` should name the store and quote the store's own error message.
    pub fn new(trouble: StoreTrouble, detail: impl ToString) -> Self {
        Self { trouble, detail: detail.to_string(), words: trouble.words() }
    }

    /// The class of the error.
    #[must_use]
    pub fn trouble(&self) -> StoreTrouble {
        self.trouble
    }

    /// The failure of a periodic check, unless the store has missed only this one check.
    pub(crate) fn lasting(failure: Option<Self>, has_failed: &mut bool) -> Option<Self> {
        let is_repeated = std::mem::replace(has_failed, failure.is_some());
        failure.filter(|error| is_repeated || error.trouble != StoreTrouble::Unreachable)
    }

    pub(crate) fn unchecked(&self, subject: &str) -> Symptom {
        let problem = format!("the store's {subject} could not be checked ({})", self.detail);
        // Finding `store_unchecked` (warning): while the store refuses a check of its settings, bloat or inbox, or has
        //   missed two in a row
        Symptom::new("store_unchecked", subject, &problem, self.words.1)
    }

    /// The error as the admin API reports it.
    #[doc(hidden)]
    #[must_use]
    pub fn symptom(&self, check: &'static str) -> Symptom {
        let cause = format!("the store {}", self.words.0);
        Symptom::new(check, &cause, &format!("{cause} ({})", self.detail), self.words.1)
    }
}

/// The class of a [`StoreError`]. With `Unreachable` a hub still starts, and keeps trying to reach the store. Any other
/// class makes the hub's start fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StoreTrouble {
    /// The store is down, busy or too slow.
    Unreachable,
    /// The store has run out of space.
    Full,
    /// The store rejects writes.
    ReadOnly,
    /// The store belongs to another cluster.
    OtherCluster,
    /// The store was emptied or replaced while this node was using it.
    Replaced,
    /// The store has the format of a later release.
    NewerFormat,
    /// The store's content is corrupt or incomplete, or was not written by ProcessHub.
    Damaged,
    /// The store's address, credentials, permissions or settings are wrong.
    Misconfigured,
    /// The store has lost writes that it had acknowledged. See [`StateStore::lost_writes`].
    Rewound,
    /// The store cannot discard old versions. See [`StateStore::bloat`].
    Bloated,
}

impl StoreTrouble {
    /// The problem and its remedy.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Unreachable => ("does not answer", "check that it runs and that this node can reach it"),
            Self::Full => ("is full", "give it more room"),
            Self::ReadOnly => ("is read-only", "allow writes, or name the primary server"),
            Self::OtherCluster => ("belongs to another cluster", "give each cluster a store of its own"),
            Self::Replaced => {
                ("was emptied or replaced", "bring the former one back, or restart all nodes on the new one")
            }
            Self::NewerFormat => ("has a newer format", "upgrade this node"),
            Self::Damaged => ("is damaged or is not one of ProcessHub", "name the right one, or restore it"),
            Self::Misconfigured => ("cannot be used", "check its address, credentials and permissions"),
            Self::Rewound => {
                ("has gone back in time", "unless you restored a backup, fail over only to synchronous standbys")
            }
            Self::Bloated => ("is bloated", "end the transaction that reads an old snapshot of the store"),
        }
    }
}

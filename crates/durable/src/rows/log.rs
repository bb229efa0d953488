//! A child's log: numbered entries, with one row for each.

use std::fmt;
use std::ops::{Bound, Deref, Range, RangeBounds, RangeInclusive};

use process_hub_typed::ChildError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Rows, Table};
use crate::error::DurableError;
use crate::kind::OldState;
use crate::record::rows::{Bounds, log_key};
use crate::store::{Entry, Select};

/// The name and the type of a log that each child of a kind has. Pass it to [`Turn::log`](crate::Turn::log) or
/// [`Rows::log`]. Its entries are numbered from 1, without gaps.
///
/// ```
/// use process_hub_durable::Log;
///
/// const LINES: Log<String> = Log::new("lines");
/// ```
pub struct Log<V> {
    pub(crate) table: Table<V>,
}

impl<V> Log<V> {
    /// A log with this name in the store.
    ///
    /// # Panics
    /// Unless the name has 1 to 64 ASCII characters and no space. In a constant that is an error of the build.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { table: Table::new("log", name) }
    }

    /// Like [`Map::version`](super::Map::version).
    #[must_use]
    pub const fn version(mut self, version: u32) -> Self {
        self.table = self.table.with_version(version);
        self
    }

    /// Like [`Map::inherited`](super::Map::inherited).
    #[must_use]
    pub const fn inherited(mut self, versions: RangeInclusive<u32>) -> Self {
        self.table = self.table.with_inherited(versions);
        self
    }

    /// Like [`Map::reads`](super::Map::reads).
    #[must_use]
    pub const fn reads(mut self, version: u32) -> Self {
        self.table.reads = version;
        self
    }

    /// Like [`Map::migrate`](super::Map::migrate).
    #[must_use]
    pub const fn migrate(mut self, migrate: fn(OldState<'_>) -> Result<V, ChildError>) -> Self {
        self.table.migrate = Some(migrate);
        self
    }
}

impl<V> Clone for Log<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Log<V> {}

impl<V> fmt::Debug for Log<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Log").field(&self.table.name).finish()
    }
}

/// One log of one child. `R` is `&mut Rows` in a turn, which can also change the log, and `&Rows` in a query.
#[derive(Debug)]
pub struct LogRef<R, V>(LogReader<R, V>);

/// The reads of a [`LogRef`], like [`MapReader`](super::map::MapReader).
#[doc(hidden)]
#[derive(Debug)]
pub struct LogReader<R, V> {
    rows: R,
    log: Log<V>,
}

impl<R, V> LogRef<R, V> {
    pub(crate) fn new(rows: R, log: Log<V>) -> Self {
        Self(LogReader { rows, log })
    }
}

impl<R, V> Deref for LogRef<R, V> {
    type Target = LogReader<R, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<R: Deref<Target = Rows>, V: Serialize + DeserializeOwned> LogRef<R, V> {
    /// The numbers of the entries. The range ends with the number that the next entry gets. This reads nothing.
    #[must_use]
    pub fn numbers(&self) -> Range<u64> {
        self.0.numbers()
    }

    /// The first entries whose numbers are in `range`, with their numbers: at most `limit`, and about 200 KiB. Only an
    /// empty result means that the range has no more.
    pub async fn range(&self, range: impl RangeBounds<u64>, limit: usize) -> Vec<(u64, V)> {
        self.comparing().range(range, limit).await
    }

    /// The last entries, the oldest first: at most `limit`, and about 200 KiB.
    pub async fn last(&self, limit: usize) -> Vec<(u64, V)> {
        self.comparing().last(limit).await
    }

    fn comparing(&self) -> LogReader<&Rows, V> {
        LogReader { rows: &*self.0.rows, log: Log { table: self.0.log.table.comparing() } }
    }
}

#[allow(missing_docs, reason = "`LogRef` has the same methods")]
impl<R: Deref<Target = Rows>, V: DeserializeOwned> LogReader<R, V> {
    #[must_use]
    pub fn numbers(&self) -> Range<u64> {
        let Bounds { first, next, .. } = self.rows.logs.get(self.log.table.name).copied().unwrap_or_default();
        first..next
    }

    pub async fn range(&self, range: impl RangeBounds<u64>, limit: usize) -> Vec<(u64, V)> {
        let from = match range.start_bound() {
            Bound::Included(number) => *number,
            Bound::Excluded(number) => number.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(number) => number.saturating_add(1),
            Bound::Excluded(number) => *number,
            Bound::Unbounded => u64::MAX,
        };
        let numbers = self.numbers();
        let key = |number| log_key(self.log.table.name, number);
        let range = Select::Ascending(key(from.max(numbers.start)), key(to.min(numbers.end)));
        self.decode(self.rows.range(range, limit).await).await
    }

    pub async fn last(&self, limit: usize) -> Vec<(u64, V)> {
        let numbers = self.numbers();
        let key = |number| log_key(self.log.table.name, number);
        let mut entries = self
            .rows
            .range(Select::Descending(key(numbers.start), key(numbers.end)), limit)
            .await;
        entries.reverse();
        self.decode(entries).await
    }

    async fn decode(&self, entries: Vec<Entry>) -> Vec<(u64, V)> {
        let layout = self.rows.layout(self.log.table);
        let decode = |Entry { key, value, .. }| {
            let number = key.last_chunk().copied().map_or(0, u64::from_be_bytes);
            Ok((number, self.log.table.decode(&value, self.rows.kind, &layout)?))
        };
        self.rows
            .or_refuse(self.log.table.name, entries.into_iter().map(decode).collect())
            .await
    }
}

impl<V: Serialize + DeserializeOwned> LogRef<&mut Rows, V> {
    /// Adds an entry, and returns its number. This reads nothing.
    ///
    /// # Errors
    /// When the entry is over 256 KiB or cannot be encoded and read back, or the turn has changed 1,000 rows or 1 MiB
    /// already. The log is unchanged then.
    pub fn append(&mut self, entry: &V) -> Result<u64, DurableError> {
        let number = self.numbers().end;
        self.0
            .rows
            .put(self.0.log.table, "", log_key(self.0.log.table.name, number), Some(entry))?;
        self.bounds().next = number.saturating_add(1);
        Ok(number)
    }

    /// Removes the entries with numbers below `first`, however many they are. No number is used again.
    pub fn trim(&mut self, first: u64) {
        let numbers = self.numbers();
        if first.min(numbers.end) > numbers.start {
            self.bounds().first = first.min(numbers.end);
        }
    }

    fn bounds(&mut self) -> &mut Bounds {
        self.0.rows.changed_logs.insert(self.0.log.table.name);
        self.0.rows.logs.entry(self.0.log.table.name.into()).or_default()
    }
}

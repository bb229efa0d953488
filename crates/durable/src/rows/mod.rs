//! Maps and logs: the parts of a child that may grow without bound. A callback reads them piece by piece, and its
//! changes are stored together with its state.

mod key;
mod log;
mod map;
pub(crate) mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use process_hub_typed::__private::layer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;

pub use self::key::MapKey;
pub use self::log::{Log, LogRef};
pub use self::map::{Map, MapRef};
use self::table::{Table, Versions};
use crate::env::Env;
use crate::error::{DurableError, ErrorKind};
use crate::kind::Durable;
use crate::machine::{Changes, Page, Ran};
use crate::record::rows::{Bounds, Layout};
use crate::record::spill::alarm_name;
use crate::record::{Order, encode_value};
use crate::store::{Entry, Select};
use crate::tasks::{Reader, lock};
use crate::unread::{Erased, Kept, Retired, Unread};
use crate::wire::Refusal;

const MAX_KEY: usize = 1 << 10;
const MAX_VALUE: usize = 256 << 10;
/// The most changes of one turn, and their most bytes.
const MAX_CHANGES: usize = 1_000;
const MAX_CHANGED_BYTES: usize = 1 << 20;
const MAX_ORIGINAL_BYTES: usize = 4 * MAX_CHANGED_BYTES;
/// A range ends early once its values have this many bytes, which a reply can still hold.
const PAGE_BYTES: usize = 200 << 10;

/// The maps and logs of a child, as one callback sees them: see [`Durable::query_rows`] and [`Turn::map`](crate::Turn::map).
///
/// A read cannot fail. While the store is down it waits, and the callback is dropped if its call expires. If another
/// node has changed the child, the callback is dropped and runs again. A value that cannot be decoded refuses the call.
pub struct Rows {
    /// `None` unless the kind has set [`Durable::ROWS`], or the child's alarms are in rows.
    source: Option<Source>,
    /// The version of the turn's state, and the kind's versions.
    version: u32,
    kind: Versions,
    layouts: BTreeMap<SmolStr, Layout>,
    changed_layouts: BTreeSet<SmolStr>,
    /// The rows that the callback has read with a version above their map's own.
    newer: Mutex<BTreeMap<Bytes, u32>>,
    /// The latest rows that the callback has read, and their size in bytes.
    originals: Mutex<(BTreeMap<Bytes, Bytes>, usize)>,
    pub(crate) retired: Retired,
    /// The values of the replaced rows that the new ones lack.
    pub(crate) erased: Vec<Erased>,
    /// Set by a change that must refuse the whole call, even if the callback ignores the error.
    pub(crate) refusal: Option<Refusal>,
    logs: BTreeMap<SmolStr, Bounds>,
    changed_logs: BTreeSet<&'static str>,
    changes: Changes,
    changed_bytes: usize,
}

/// Where a callback's rows come from.
pub(crate) enum Source {
    Node(Arc<Reader>),
    /// All rows of a child in a unit test.
    Test(Arc<Changes>),
}

impl Rows {
    pub(crate) fn new<D: Durable>(
        env: Env,
        source: Option<Source>,
        version: u32,
        logs: BTreeMap<SmolStr, Bounds>,
        layouts: BTreeMap<SmolStr, Layout>,
    ) -> Self {
        Self {
            source,
            version,
            kind: (D::VERSION, D::READS),
            layouts,
            changed_layouts: BTreeSet::new(),
            newer: Mutex::default(),
            originals: Mutex::default(),
            retired: Retired::of::<D>(env),
            erased: Vec::new(),
            refusal: None,
            logs,
            changed_logs: BTreeSet::new(),
            changes: Changes::new(),
            changed_bytes: 0,
        }
    }

    /// One of the child's maps, for reading.
    pub fn map<K, V>(&self, map: Map<K, V>) -> MapRef<&Self, K, V> {
        MapRef::new(self, map)
    }

    /// One of the child's logs, for reading.
    pub fn log<V>(&self, log: Log<V>) -> LogRef<&Self, V> {
        LogRef::new(self, log)
    }

    pub(crate) fn into_orders(self) -> impl Iterator<Item = Order> {
        let rows = self
            .changes
            .into_iter()
            .map(|(key, row)| Order::Row { key, value: row.map(|entry| entry.value) });
        let logs = self
            .logs
            .into_iter()
            .filter(move |(name, _)| self.changed_logs.contains(name.as_str()));
        let layouts = self
            .layouts
            .into_iter()
            .filter(move |(label, _)| self.changed_layouts.contains(label));
        rows.chain(layouts.map(|(label, layout)| Order::Layout(label, layout)))
            .chain(logs.map(|(name, Bounds { first, next, .. })| Order::Log { name, first, next }))
    }

    async fn read(&self, select: Select, limit: usize) -> Page {
        match (&self.source, select) {
            (Some(Source::Node(reader)), select) => reader.read(select, limit).await,
            (Some(Source::Test(rows)), Select::Keys(keys)) => Page {
                entries: keys.iter().filter_map(|key| rows.get(key)?.clone()).collect(),
                last: None,
            },
            (Some(Source::Test(rows)), range) => Page::default().under(&range, limit, [&**rows].into_iter()),
            (None, _) => Page::default(),
        }
    }

    /// The stored values of the rows with these names.
    async fn get(&self, names: &[Option<Bytes>]) -> Vec<Option<Bytes>> {
        let unchanged: BTreeSet<_> = names
            .iter()
            .flatten()
            .filter(|name| !self.changes.contains_key(*name))
            .collect();
        let mut select = Some(Select::Keys(unchanged.into_iter().cloned().collect()));
        let mut found = Changes::new();
        while let Some(keys) = select.filter(|keys| *keys != Select::Keys(Vec::new())) {
            let page = self.read(keys.clone(), names.len()).await;
            select = page.rest(keys);
            found.extend(page.entries.into_iter().map(|entry| (entry.key.clone(), Some(entry))));
        }

        let value = |name: &Bytes| {
            let row = self.changes.get(name).or(found.get(name))?;
            row.as_ref().map(|entry| entry.value.clone())
        };
        names.iter().map(|name| value(name.as_ref()?)).collect()
    }

    /// Whether a child whose alarms are in rows had this one before the turn.
    pub(crate) async fn has_alarm(&self, name: &str) -> bool {
        !self.read(Select::Keys(vec![alarm_name(name)]), 1).await.entries.is_empty()
    }

    /// The first rows of a range: at most `limit` and about [`PAGE_BYTES`], and none only if the range is empty.
    async fn range(&self, range: Select, limit: usize) -> Vec<Entry> {
        let mut select = Some(range);
        let mut entries = Vec::<Entry>::new();
        let mut bytes = 0;
        while let Some(range) = select
            && entries.len() < limit
            && bytes < PAGE_BYTES
        {
            let wanted = limit - entries.len();
            // Ask for more after a page of removed rows, so that many removals do not cost a read each.
            let page = self.read(range.clone(), wanted.saturating_add(self.changes.len())).await;
            let page = page.under(&range, wanted, [&self.changes].into_iter());
            select = page.rest(range);

            for entry in page.entries {
                if bytes < PAGE_BYTES {
                    bytes += entry.value.len();
                    entries.push(entry);
                }
            }
        }

        entries
    }

    /// Puts or removes a row of a table whose keys have the type `key`.
    fn put<V: Serialize + DeserializeOwned>(
        &mut self,
        table: Table<V>,
        key: &'static str,
        name: Bytes,
        value: Option<&V>,
    ) -> Result<(), DurableError> {
        let before = self.layout(table);
        if let Err(refusal) = before.check_key(key) {
            let refusal = self.refusal.insert(about(table.name, refusal));
            return Err(DurableError::new(ErrorKind::Unreadable, &refusal.text));
        }

        let read = lock(&self.newer).get(&name).copied().unwrap_or(0);
        let (version, layout) = table.write(self.kind, self.version, read, key, &before);
        let kept = value.map(|value| self.encode(table, &name, value, &before)).transpose()?;
        let row = kept
            .as_ref()
            .map(|kept| Entry::new(name.clone(), [&version.to_be_bytes(), &kept.bytes[..]].concat().into(), None));

        let size = |row: &Option<Entry>| name.len() + row.as_ref().map_or(0, |entry| entry.value.len());
        let replaced = self.changes.get(&name).map(size);
        let bytes = self.changed_bytes + size(&row) - replaced.unwrap_or(0);
        if bytes > MAX_CHANGED_BYTES || replaced.is_none() && self.changes.len() == MAX_CHANGES {
            return Err(invalid(format!(
                "a turn can change {MAX_CHANGES} rows of {MAX_CHANGED_BYTES} bytes in all: go on in an alarm or another call"
            )));
        }

        self.changed_bytes = bytes;
        lock(&self.originals).0.remove(&name);
        self.changes.insert(name, row);
        for part in kept.into_iter().flat_map(|kept| kept.erased) {
            let part = part.in_table(table.name);
            if !self.erased.contains(&part) {
                self.erased.push(part);
            }
        }

        if value.is_some() && layout != before {
            self.layouts.insert(table.label(), layout);
            self.changed_layouts.insert(table.label());
        }

        Ok(())
    }

    /// Encodes the new value of a row, with the fields of the replaced one that this release does not know.
    fn encode<V: Serialize + DeserializeOwned>(
        &self,
        table: Table<V>,
        name: &Bytes,
        value: &V,
        layout: &Layout,
    ) -> Result<Kept, DurableError> {
        let bytes = layer::encode(value, MAX_VALUE).map_err(invalid)?;
        let kept = match self.unread(table, name, layout) {
            Some(unread) => unread.keep(bytes, MAX_VALUE, &|name| self.retired.contains(name)),
            None => Kept { bytes, erased: Vec::new() },
        };

        layer::decode::<V>(&kept.bytes).map_err(|error| invalid(format!("it could not be read back: {error}")))?;
        Ok(kept)
    }

    /// The unread parts of a row that this turn has read or written.
    fn unread<V: Serialize + DeserializeOwned>(
        &self,
        table: Table<V>,
        name: &Bytes,
        layout: &Layout,
    ) -> Option<Unread> {
        let row = match self.changes.get(name) {
            Some(written) => written.as_ref()?.value.clone(),
            None => lock(&self.originals).0.get(name)?.clone(),
        };
        let version = row.first_chunk()?;
        let stored = row.slice(version.len()..);

        let rewrite = |bytes: &[u8]| {
            let value = table.decode(&[version, bytes].concat(), self.kind, layout).ok()?;
            Some(encode_value(&value))
        };
        let is_converted = u32::from_be_bytes(*version) < table.versions(self.kind).0;
        Unread::of(&stored, rewrite(&stored)?, is_converted, &rewrite)
    }

    /// Decodes a row of a map, and keeps its bytes and a later release's version for a `put` of that row.
    fn decode<V: DeserializeOwned>(
        &self,
        table: Table<V>,
        name: &Bytes,
        stored: &Bytes,
        layout: &Layout,
    ) -> Result<V, Refusal> {
        let version = stored.first_chunk().copied().map_or(0, u32::from_be_bytes);
        if table.version.is_some_and(|own| own < version) {
            lock(&self.newer).insert(name.clone(), version);
        }

        let value = table.decode(stored, self.kind, layout)?;
        let mut originals = lock(&self.originals);
        if originals.1 > MAX_ORIGINAL_BYTES {
            *originals = Default::default();
        }
        originals.1 += name.len() + stored.len();
        originals.0.insert(name.clone(), stored.clone());

        Ok(value)
    }

    fn layout<V>(&self, table: Table<V>) -> Layout {
        self.layouts.get(&table.label()).cloned().unwrap_or_default()
    }

    /// Returns what was decoded from the map or log with this name, or refuses the call.
    async fn or_refuse<T: Default>(&self, name: &str, decoded: Result<T, Refusal>) -> T {
        match (decoded, &self.source) {
            (Err(refusal), Some(Source::Node(reader))) => reader.end(Ran::Refused(about(name, refusal))).await,
            (Err(refusal), Some(Source::Test(_))) => panic!("{}", about(name, refusal).text),
            (decoded, _) => decoded.unwrap_or_default(),
        }
    }
}

fn about(name: &str, Refusal { why, text }: Refusal) -> Refusal {
    Refusal::new(why, format!("a row in `{name}` {text}"))
}

fn invalid(text: impl ToString) -> DurableError {
    DurableError::new(ErrorKind::Invalid, text)
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows")
            .field("changes", &self.changes.len())
            .finish_non_exhaustive()
    }
}

//! A child's ordered map, with one row for each key.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, Deref, RangeBounds, RangeInclusive};

use bytes::Bytes;
use process_hub_typed::ChildError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{MAX_KEY, MapKey, Rows, Table, invalid};
use crate::error::DurableError;
use crate::kind::OldState;
use crate::record::rows::{Layout, map_end, map_key};
use crate::store::{Entry, Select};
use crate::wire::{Refusal, Why};

/// The name and the types of a map that each child of a kind has. Pass it to [`Turn::map`](crate::Turn::map) or
/// [`Rows::map`].
///
/// ```
/// use process_hub_durable::Map;
///
/// const SEATS: Map<String, u64> = Map::new("seats");
/// ```
pub struct Map<K, V> {
    pub(crate) table: Table<V>,
    key: PhantomData<fn() -> K>,
}

impl<K, V> Map<K, V> {
    /// A map with this name in the store.
    ///
    /// # Panics
    /// Unless the name has 1 to 64 ASCII characters and no space. In a constant that is an error of the build.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { table: Table::new("map", name), key: PhantomData }
    }

    /// Gives the map a version of its own, which is stored with each value. Without this the map has the kind's
    /// [`VERSION`](crate::Durable::VERSION), so a map with stored rows must begin with [`Map::inherited`].
    ///
    /// # Panics
    /// Unless the version is the first inherited one, or above the last. In a constant that is an error of the build.
    #[must_use]
    pub const fn version(mut self, version: u32) -> Self {
        self.table = self.table.with_version(version);
        self
    }

    /// Separates a map with stored rows from the kind's versions. Its rows have got these versions without a change of
    /// their form: from the `VERSION` of their last conversion up to the kind's [`READS`](crate::Durable::READS). All
    /// count as the first, which is also the map's version until [`Map::version`] raises it.
    ///
    /// # Panics
    /// When the range is empty, and like `Map::version`.
    #[must_use]
    pub const fn inherited(mut self, versions: RangeInclusive<u32>) -> Self {
        self.table = self.table.with_inherited(versions);
        self
    }

    /// Accepts values up to this version, as [`Durable::READS`](crate::Durable::READS) does for the state.
    #[must_use]
    pub const fn reads(mut self, version: u32) -> Self {
        self.table.reads = version;
        self
    }

    /// Converts each value that was stored with a lower [version](Map::version) when it is read. Without this it is read
    /// as the present type, which works if the new fields have defaults. Once the version rises again, the function must
    /// look at [`OldState::version`], or the call is refused.
    #[must_use]
    pub const fn migrate(mut self, migrate: fn(OldState<'_>) -> Result<V, ChildError>) -> Self {
        self.table.migrate = Some(migrate);
        self
    }
}

impl<K, V> Clone for Map<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Map<K, V> {}

impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Map").field(&self.table.name).finish()
    }
}

/// One map of one child. `R` is `&mut Rows` in a turn, which can also change the map, and `&Rows` in a query.
#[derive(Debug)]
pub struct MapRef<R, K, V>(MapReader<R, K, V>);

/// The reads of a [`MapRef`]. A value type without `Serialize` reaches them through `Deref`, and so reads without
/// [`Table::comparing`].
#[doc(hidden)]
#[derive(Debug)]
pub struct MapReader<R, K, V> {
    rows: R,
    map: Map<K, V>,
}

impl<R, K, V> MapRef<R, K, V> {
    pub(crate) fn new(rows: R, map: Map<K, V>) -> Self {
        Self(MapReader { rows, map })
    }
}

impl<R, K, V> Deref for MapRef<R, K, V> {
    type Target = MapReader<R, K, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// The map's layout. Refuses the call if the stored keys have another type.
async fn layout<K: MapKey, V>(rows: &Rows, table: Table<V>) -> Layout {
    let layout = rows.layout(table);
    rows.or_refuse(table.name, layout.check_key(K::name()).map(|()| layout)).await
}

/// The values of the rows with these names.
async fn values<K: MapKey, V: DeserializeOwned>(
    rows: &Rows,
    table: Table<V>,
    names: Vec<Option<Bytes>>,
) -> Vec<Option<V>> {
    let layout = layout::<K, V>(rows, table).await;
    let values = rows.get(&names).await;
    let decoded: Result<Vec<Option<V>>, Refusal> = names
        .into_iter()
        .zip(values)
        .map(|(name, value)| {
            name.zip(value)
                .map(|(name, value)| rows.decode(table, &name, &value, &layout))
                .transpose()
        })
        .collect();

    rows.or_refuse(table.name, decoded).await
}

impl<R: Deref<Target = Rows>, K: MapKey, V: Serialize + DeserializeOwned> MapRef<R, K, V> {
    /// The value of a key. Unless the child has it in memory, this takes a read of the store.
    pub async fn get<Q: MapKey + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get_many([key]).await.pop().flatten()
    }

    /// The values of several keys, in their order. They share one read of the store.
    pub fn get_many<'k, Q: MapKey + ?Sized + 'k>(
        &self,
        keys: impl IntoIterator<Item = &'k Q>,
    ) -> impl Future<Output = Vec<Option<V>>>
    where
        K: Borrow<Q>,
    {
        let names = keys.into_iter().map(|key| self.0.name(key).ok()).collect();
        values::<K, V>(&self.0.rows, self.0.map.table.comparing(), names)
    }

    /// The first entries whose keys are in `range`, in ascending order: at most `limit`, and about 200 KiB. Only an
    /// empty result means that the range has no more.
    pub async fn range(&self, range: impl RangeBounds<K>, limit: usize) -> Vec<(K, V)> {
        let (from, to) = self.0.bounds(&range);
        self.0
            .entries(self.0.map.table.comparing(), Select::Ascending(from, to), limit)
            .await
    }

    /// Like [`MapRef::range`], but the last entries, in descending order.
    pub async fn range_rev(&self, range: impl RangeBounds<K>, limit: usize) -> Vec<(K, V)> {
        let (from, to) = self.0.bounds(&range);
        self.0
            .entries(self.0.map.table.comparing(), Select::Descending(from, to), limit)
            .await
    }
}

#[allow(missing_docs, reason = "`MapRef` has the same methods")]
impl<R: Deref<Target = Rows>, K: MapKey, V: DeserializeOwned> MapReader<R, K, V> {
    pub async fn get<Q: MapKey + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get_many([key]).await.pop().flatten()
    }

    pub fn get_many<'k, Q: MapKey + ?Sized + 'k>(
        &self,
        keys: impl IntoIterator<Item = &'k Q>,
    ) -> impl Future<Output = Vec<Option<V>>>
    where
        K: Borrow<Q>,
    {
        values::<K, V>(&self.rows, self.map.table, keys.into_iter().map(|key| self.name(key).ok()).collect())
    }

    pub async fn range(&self, range: impl RangeBounds<K>, limit: usize) -> Vec<(K, V)> {
        let (from, to) = self.bounds(&range);
        self.entries(self.map.table, Select::Ascending(from, to), limit).await
    }

    pub async fn range_rev(&self, range: impl RangeBounds<K>, limit: usize) -> Vec<(K, V)> {
        let (from, to) = self.bounds(&range);
        self.entries(self.map.table, Select::Descending(from, to), limit).await
    }

    async fn entries(&self, table: Table<V>, range: Select, limit: usize) -> Vec<(K, V)> {
        let layout = layout::<K, V>(&self.rows, table).await;
        let entries = self.rows.range(range, limit).await;
        let prefix = map_key(table.name, &[]).len();
        let decode = |entry: Entry| {
            let misfit = || Refusal::new(Why::Unreadable, "has a key of another type: give the new map another name");
            Ok((
                K::from_bytes(&entry.key[prefix..]).ok_or_else(misfit)?,
                self.rows.decode(table, &entry.key, &entry.value, &layout)?,
            ))
        };
        self.rows.or_refuse(table.name, entries.into_iter().map(decode).collect()).await
    }

    fn bounds(&self, range: &impl RangeBounds<K>) -> (Bytes, Bytes) {
        let name = |key: &K, suffix: &[u8]| map_key(self.map.table.name, &[&key.to_bytes(), suffix].concat());
        let from = match range.start_bound() {
            Bound::Included(key) => name(key, &[]),
            Bound::Excluded(key) => name(key, &[0]),
            Bound::Unbounded => map_key(self.map.table.name, &[]),
        };
        let to = match range.end_bound() {
            Bound::Included(key) => name(key, &[0]),
            Bound::Excluded(key) => name(key, &[]),
            Bound::Unbounded => map_end(self.map.table.name),
        };
        (from, to)
    }

    fn name<Q: MapKey + ?Sized>(&self, key: &Q) -> Result<Bytes, DurableError> {
        match key.to_bytes() {
            key if key.len() <= MAX_KEY => Ok(map_key(self.map.table.name, &key)),
            key => {
                Err(invalid(format!("the key has {} bytes, and the limit is {MAX_KEY}: shorten or hash it", key.len())))
            }
        }
    }
}

impl<K: MapKey, V: Serialize + DeserializeOwned> MapRef<&mut Rows, K, V> {
    /// Sets the value of a key. This reads nothing.
    ///
    /// # Errors
    /// When the key is over 1 KiB, the value is over 256 KiB or cannot be encoded and read back, or the turn has
    /// changed 1,000 rows or 1 MiB already. The map is unchanged then. When the stored keys have another type,
    /// which also refuses the call.
    pub fn put<Q: MapKey + ?Sized>(&mut self, key: &Q, value: &V) -> Result<(), DurableError>
    where
        K: Borrow<Q>,
    {
        self.0.rows.put(self.0.map.table, K::name(), self.0.name(key)?, Some(value))
    }

    /// Removes a key, if the map has it. This reads nothing.
    ///
    /// # Errors
    /// As for [`MapRef::put`].
    pub fn remove<Q: MapKey + ?Sized>(&mut self, key: &Q) -> Result<(), DurableError>
    where
        K: Borrow<Q>,
    {
        self.0.rows.put(self.0.map.table, K::name(), self.0.name(key)?, None)
    }
}

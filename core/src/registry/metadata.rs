//! Metadata that has changed since its start. As with a pin, any member may write, the highest version wins, and the
//! value is removed with its start. Unlike a pin, each key has a version.
//!
//! A merge only ever raises the rank of a key, also where it enforces a limit, and invents no version. So members that
//! keep comparing converge.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use smol_str::SmolStr;

use super::declared::mix;
use super::{AttachOutcome, BUCKETS, Dot, Key, Registry, Start};
use crate::config::limits;
use crate::hashing::stable_hash;
use crate::id::NodeId;
use crate::metadata::{MetadataChange, MetadataError};
use crate::spec::{ChildSpec, MetaValue, Metadata};
use crate::wire::protocol::{VersionedKey, VersionedMetadata};

/// No correct node reaches this version.
const VERSION_END: u64 = 1 << 48;

/// The most values that fit into one list of a message, beside the removals.
const MAX_VALUES: usize = limits::BATCH - limits::METADATA_KEYS;

impl VersionedKey {
    fn rank(&self) -> impl Ord {
        (self.version, self.by, self.value.is_none(), &self.value)
    }

    fn text(&self) -> &str {
        self.value
            .as_ref()
            .map_or("", |(MetaValue::Text(text) | MetaValue::Json(text))| text)
    }

    fn size(&self) -> usize {
        self.key.len() + self.text().len()
    }
}

/// Returns a test that admits entries while they fit into `bytes` and `keys`.
fn size_filter((mut bytes, mut keys): (usize, usize)) -> impl FnMut(&VersionedKey) -> bool {
    move |entry| {
        let fits = keys > 0 && entry.size() <= bytes;
        if fits {
            keys -= 1;
            bytes -= entry.size();
        }
        fits
    }
}

/// The bytes that a spec has room for in its metadata.
fn available_bytes(spec: &ChildSpec) -> usize {
    limits::METADATA.min(limits::SPEC.saturating_sub(spec.size() - spec.metadata.size()))
}

/// The keys that a child may have. A start accepts more than the limit, and a change must not cost the child those.
fn available_keys(spec: &ChildSpec) -> usize {
    spec.metadata.iter().count().clamp(limits::METADATA_KEYS, MAX_VALUES)
}

impl VersionedMetadata {
    /// The approximate size in a message, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.entries.iter().map(|entry| entry.size() + 24).sum::<usize>() + 24
    }

    fn is_valid(&self) -> bool {
        self.floor <= VERSION_END
            && self.entries.iter().all(|entry| entry.version < VERSION_END)
            && self.entries.is_sorted_by(|one, next| one.key < next.key)
    }

    fn values(&self) -> Metadata {
        self.entries
            .iter()
            .filter_map(|entry| Some((entry.key.clone(), entry.value.clone()?)))
            .collect()
    }

    /// Whether this metadata has a later write to the entry's key.
    fn outranks(&self, entry: &VersionedKey) -> bool {
        match self.entries.binary_search_by(|own| own.key.cmp(&entry.key)) {
            Ok(at) => self.entries[at].rank() > entry.rank(),
            Err(_) => entry.version < self.floor,
        }
    }

    /// Merges the metadata of a child, and keeps its values within the bytes and keys of `room`.
    pub(super) fn merged(&self, other: &Self, child: &Key, room: (usize, usize)) -> Self {
        let ours = self.entries.iter().filter(|entry| !other.outranks(entry));
        let mut entries: Vec<_> = ours
            .chain(other.entries.iter().filter(|it| !self.outranks(it)))
            .cloned()
            .collect();
        entries.sort_by(|one, next| (one.version, &one.key).cmp(&(next.version, &next.key)));
        entries.dedup();

        // The oldest values stay: a node that had known of those values would have refused the later ones.
        let mut fits = size_filter(room);
        let mut removed = Vec::new();
        for entry in entries.iter_mut().filter(|entry| entry.value.is_some() && !fits(entry)) {
            entry.value = None;
            removed.push(entry.key.clone());
        }

        if !removed.is_empty() {
            crate::util::log::warn!(
                child = %child.id, keys = ?removed,
                "concurrent changes together exceed the limit of a child's metadata, so these keys are removed: make \
                 room, and set the keys again"
            );
        }

        Self::with_latest_removals(self.floor.max(other.floor), entries)
    }

    /// Replaces the removals that exceed the limits with a higher floor.
    fn with_latest_removals(mut floor: u64, mut entries: Vec<VersionedKey>) -> Self {
        entries.sort_by_key(|entry| Reverse(entry.version));
        let mut fits = size_filter((limits::METADATA, limits::METADATA_KEYS));
        if let Some(excess) = entries.iter().find(|entry| entry.value.is_none() && !fits(entry)) {
            floor = floor.max(excess.version + 1);
        }

        entries.retain(|entry| entry.value.is_some() || entry.version >= floor);
        entries.sort_by(|one, next| one.key.cmp(&next.key));
        entries.shrink_to_fit();
        Self { floor, entries }
    }

    fn digest(&self) -> u64 {
        let words = self.entries.iter().flat_map(|entry| {
            let sort = entry
                .value
                .as_ref()
                .map_or(0, |value| 1 + u64::from(matches!(value, MetaValue::Json(_))));
            [stable_hash(entry.key.as_bytes()), entry.version, entry.by, sort, stable_hash(entry.text().as_bytes())]
        });

        words.fold(mix(self.floor), |digest, word| mix(digest ^ word))
    }
}

/// The changed metadata of a start.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ChangedMetadata {
    versions: Arc<VersionedMetadata>,
    /// The start's spec with the current values.
    spec: Arc<ChildSpec>,
}

impl Start {
    fn changed_metadata(&self) -> Option<&ChangedMetadata> {
        self.attached.as_ref()?.metadata.as_deref()
    }

    /// The metadata with its versions, if there has been a change.
    pub(crate) fn metadata(&self) -> Option<&Arc<VersionedMetadata>> {
        self.changed_metadata().map(|changed| &changed.versions)
    }

    /// The spec with the current metadata, for lookups and new instances.
    pub(crate) fn current_spec(&self) -> &Arc<ChildSpec> {
        self.changed_metadata().map_or(&self.spec, |changed| &changed.spec)
    }

    /// The metadata after the node `by` has made `change`.
    pub(crate) fn metadata_after(
        &self,
        change: &MetadataChange,
        by: &NodeId,
    ) -> Result<VersionedMetadata, MetadataError> {
        let write =
            |key: &SmolStr, version, by, value| (key.clone(), VersionedKey { key: key.clone(), version, by, value });
        let (floor, mut entries): (u64, BTreeMap<_, _>) = match self.metadata() {
            Some(known) => (known.floor, known.entries.iter().map(|it| (it.key.clone(), it.clone())).collect()),
            None => (
                0,
                self.spec
                    .metadata
                    .iter()
                    .map(|(key, value)| write(key, 0, 0, Some(value.clone())))
                    .collect(),
            ),
        };
        let version = entries.values().map(|entry| entry.version).fold(floor, u64::max) + 1;
        let by = stable_hash(by.as_str().as_bytes());
        let current = &self.current_spec().metadata;
        let effective = change
            .iter()
            .filter(|(key, value)| value.is_some() || current.get(key).is_some());
        entries.extend(effective.map(|(key, value)| write(key, version, by, value.cloned())));

        let values = || entries.values().filter(|entry| entry.value.is_some());
        let len = values().map(VersionedKey::size).sum::<usize>();
        let keys = values().count();
        let limit = available_bytes(&self.spec);
        if len > limit || keys > available_keys(&self.spec) {
            return Err(MetadataError::TooLarge { id: self.spec.id.clone(), len, keys, limit });
        }
        Ok(VersionedMetadata::with_latest_removals(floor, entries.into_values().collect()))
    }
}

/// The digests of all changed metadata. A comparison combines them with those of the starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Digests {
    /// How many starts have changed metadata.
    changed_start_count: usize,
    root: u64,
    /// Empty while `changed_start_count` is 0.
    buckets: Vec<u64>,
}

impl Registry {
    /// Whether the metadata of any declared child has changed since its start.
    #[doc(hidden)]
    #[must_use]
    pub fn has_changed_metadata(&self) -> bool {
        self.metadata_digests.changed_start_count > 0
    }

    /// Like [`Registry::declared_digest`], but with the changes of metadata.
    #[doc(hidden)]
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.root_digest() ^ self.metadata_digests.root
    }

    /// The parts of [`Registry::digest`], by bucket.
    pub(crate) fn digests(&self) -> Vec<u64> {
        let mut buckets = self.buckets().to_vec();
        for (bucket, metadata) in buckets.iter_mut().zip(&self.metadata_digests.buckets) {
            *bucket ^= metadata;
        }

        buckets
    }

    /// Adds the metadata of a start to the digests, or takes the metadata out.
    pub(super) fn update_metadata_digests(&mut self, key: &Key, dot: Dot, add: bool) {
        let Some(metadata) = self.peek_start(key, dot).and_then(Start::metadata) else { return };
        let digest = mix(self.start_digest(key, dot) ^ metadata.digest());
        let digests = &mut self.metadata_digests;
        digests.buckets.resize(BUCKETS, 0);

        digests.buckets[Self::bucket_of(key.hash)] ^= digest;
        digests.root ^= digest;
        digests.changed_start_count = if add {
            digests.changed_start_count + 1
        } else {
            digests.changed_start_count - 1
        };

        if digests.changed_start_count == 0 {
            digests.buckets.clear();
        }
    }

    /// Merges metadata into that of a start.
    pub(crate) fn merge_metadata(&mut self, key: &Key, dot: Dot, metadata: &VersionedMetadata) -> AttachOutcome {
        if !metadata.is_valid() {
            return AttachOutcome::Outranked;
        }

        let Some(start) = self.peek_start(key, dot) else {
            return self.buffer_early(key, dot, |early| {
                early.metadata = Some(early.metadata.take().unwrap_or_default().merged(
                    metadata,
                    key,
                    (limits::METADATA, MAX_VALUES),
                ));
            });
        };

        let known = start.metadata().map(Arc::as_ref);
        if known == Some(metadata) {
            return AttachOutcome::Outranked;
        }

        let room = (available_bytes(&start.spec), available_keys(&start.spec));
        let merged = known.unwrap_or(&VersionedMetadata::default()).merged(metadata, key, room);
        if known == Some(&merged) {
            return AttachOutcome::Outranked;
        }

        let spec = Arc::new(ChildSpec::clone(&start.spec).metadata(merged.values()));
        invariant!(spec.metadata.size() <= available_bytes(&spec), "merged metadata exceeds its limit");

        self.update_metadata_digests(key, dot, false);
        self.attach(key, dot, |attached| {
            attached.metadata = Some(Box::new(ChangedMetadata { versions: merged.into(), spec }))
        });
        self.update_metadata_digests(key, dot, true);
        self.journal.0.record(key.hash, self.declared_count);
        AttachOutcome::Applied
    }
}

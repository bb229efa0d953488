//! The declared set (the children that should exist): applies starts and stops to it, and computes the digests and
//! listings that anti-entropy exchanges.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::attachments::Attachments;
use super::journal::Journal;
use super::{BUCKETS, Context, Dot, Key, RangeStart, Record, Registry, Start};
use crate::hashing::stable_hash;
use crate::id::{ChildId, Member};
use crate::spec::ChildSpec;
use crate::wire::protocol::{Assignment, VersionedMetadata};

/// The maximum number of concurrent starts of one child, since all must fit into one message. If there are more, every
/// node keeps those that sort first by `rank`, regardless of arrival order.
pub(crate) const MAX_CONCURRENT_STARTS: usize = 1_024;

/// The result of applying a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeclareOutcome {
    /// The start is new, and the child's only one.
    Added,
    /// The start is new, and the child has others.
    Concurrent,
    /// The start was seen before. It is either still declared or has been removed.
    Known,
}

/// The declared starts in a hash range that ends at `to`.
#[derive(Debug, Default)]
pub(crate) struct ListingPart {
    pub(crate) to: u64,
    /// The starts that the requesting node has already seen.
    pub(crate) seen: Vec<Dot>,
    /// The starts that the requesting node has not seen, with their specs.
    pub(crate) unseen: Vec<(Dot, Arc<ChildSpec>)>,
    /// The assignments of the starts in `seen` and `unseen`.
    pub(crate) assigned: Vec<(ChildId, Dot, Assignment)>,
    /// The changed metadata of those starts.
    pub(crate) metadata: Vec<(ChildId, Dot, Arc<VersionedMetadata>)>,
    /// The estimated size of the encoding.
    pub(crate) bytes: usize,
}

impl ListingPart {
    pub(crate) fn add(&mut self, key: &Key, record: &Record, asker: &Context) {
        for start in record.starts() {
            if asker.covers(start.dot) {
                self.seen.push(start.dot);
                self.bytes += 10;
            } else {
                self.unseen.push((start.dot, start.spec.clone()));
                self.bytes += 16 + start.spec.size();
            }

            if let Some(assignment) = start.pin() {
                self.bytes += assignment.size() + key.id.as_str().len() + 10;
                self.assigned.push((key.id.clone(), start.dot, assignment.clone()));
            }

            if let Some(metadata) = start.metadata() {
                self.bytes += metadata.size() + key.id.as_str().len();
                self.metadata.push((key.id.clone(), start.dot, metadata.clone()));
            }
        }
    }
}

impl Registry {
    pub(crate) fn context(&self) -> &Context {
        &self.seen
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal.0
    }

    /// Records as seen all starts of the incarnation `origin` whose counters are at most `last`.
    pub(crate) fn record_seen_upto(&mut self, origin: u16, last: u64) {
        self.seen.insert_upto(origin, last);
    }

    /// Applies a start, and returns whether it was new.
    pub(crate) fn declare(&mut self, key: &Key, dot: Dot, spec: Arc<ChildSpec>) -> DeclareOutcome {
        if self.seen.covers(dot) && !self.is_forgotten(key, dot) {
            return DeclareOutcome::Known;
        }

        self.seen.insert(dot);
        let (pin, metadata) = self
            .early_attachments
            .take(key, dot)
            .map_or((None, None), |early| (early.pin, early.metadata));
        let start = Start {
            dot,
            spec,
            attached: pin.is_some().then(|| Box::new(Attachments { pin, metadata: None })),
        };

        self.constrained_start_count += usize::from(start.is_constrained());
        self.origins.add_ref(dot);

        let starts = self.edit(key, |record| {
            record.starts.push(start);
            record.starts.len()
        });
        let last = if starts == 1 { None } else { self.sort_in_newest_start(key) };
        self.declared_count += usize::from(starts == 1);
        self.update_digests(key, dot, true);

        if let Some(metadata) = metadata {
            self.merge_metadata(key, dot, &metadata);
        }
        if starts > MAX_CONCURRENT_STARTS
            && let Some(last) = last
        {
            self.drop_start(key, last);
        }

        if starts == 1 {
            DeclareOutcome::Added
        } else {
            DeclareOutcome::Concurrent
        }
    }

    /// Moves a child's last start to the place that its rank gives it. Returns the start that is then last.
    fn sort_in_newest_start(&mut self, key: &Key) -> Option<Dot> {
        let (newest, others) = self.records.get(key)?.starts.split_last()?;
        let at = others.partition_point(|start| self.rank(start.dot) <= self.rank(newest.dot));
        let starts = &mut self.records.get_mut(key)?.starts;
        starts[at..].rotate_right(1);
        starts.last().map(|start| start.dot)
    }

    /// Whether to treat a removed start as new. Always false, except under the `sabotage` feature's deliberate defect.
    fn is_forgotten(&self, key: &Key, dot: Dot) -> bool {
        sabotaged!(self.defect, ForgetRemoval) && !self.records.get(key).is_some_and(|record| record.has(dot))
    }

    /// Removes a start, even one that has not arrived yet. Returns the start if it was declared.
    pub(crate) fn remove(&mut self, key: &Key, dot: Dot) -> Option<Start> {
        self.seen.insert(dot);
        self.early_attachments.take(key, dot);
        self.drop_start(key, dot)
    }

    fn drop_start(&mut self, key: &Key, dot: Dot) -> Option<Start> {
        if self.peek_start(key, dot)?.metadata().is_some() {
            self.update_metadata_digests(key, dot, false);
        }

        // Update the digest first: it covers the assignment, which is removed with the start.
        self.update_digests(key, dot, false);

        let (removed, left) = self.edit(key, |record| {
            let removed = record.starts.take(|start| start.dot == dot);
            (removed, record.starts.len())
        });
        if let Some(start) = &removed {
            self.constrained_start_count -= usize::from(start.is_constrained());
            self.origins.drop_ref(dot);
            if left == 0 {
                self.declared_count -= 1;
            }
        }

        removed
    }

    /// The digest of the whole declared set: a sum over its buckets, updated incrementally.
    pub(crate) fn root_digest(&self) -> u64 {
        self.root_digest
    }

    pub(crate) fn buckets(&self) -> &[u64] {
        &self.bucket_digests
    }

    pub(crate) fn bucket_of(hash: u64) -> usize {
        usize::try_from(hash >> 54).unwrap_or(0)
    }

    /// The hash range of a bucket, both ends included.
    pub(crate) fn bucket_range(bucket: usize) -> (u64, u64) {
        let width = u64::MAX / BUCKETS as u64 + 1;
        let from = bucket as u64 * width;
        (from, from + (width - 1))
    }

    /// Lists the declared starts with hashes from `from` to `to`. Ends early after `budget` bytes, `most` entries, or
    /// `most` visited children. The last limit matters on a joining node, which knows many children's instances but few
    /// of their starts.
    pub(crate) fn listing(&self, from: u64, to: u64, asker: &Context, budget: usize, most: usize) -> ListingPart {
        let mut part = ListingPart { to, ..ListingPart::default() };
        let mut last = from;
        for (looked, (key, record)) in self.range(&RangeStart::Hash(from), to).enumerate() {
            let entries = part.seen.len() + part.unseen.len() + record.starts.len();
            let full = part.bytes >= budget || entries > most || looked >= most;
            if full && key.hash != last {
                part.to = key.hash - 1;
                break;
            }

            last = key.hash;
            part.add(key, record, asker);
        }

        part
    }

    /// The local starts with hashes from `from` to `to` that a peer has removed: the peer has seen them (`peer`), but
    /// no longer lists them (`listed`). Visits about `most` children, and also returns the hash at which it stopped.
    pub(crate) fn removed_by_peer(
        &self,
        from: u64,
        to: u64,
        peer: &Context,
        listed: &[Dot],
        most: usize,
    ) -> (Vec<(Key, Dot)>, u64) {
        let listed: BTreeSet<Dot> = listed.iter().copied().collect();
        let mut removed = Vec::new();
        let mut last = from;
        for (count, (key, record)) in self.range(&RangeStart::Hash(from), to).enumerate() {
            if count >= most && key.hash != last {
                return (removed, key.hash - 1);
            }

            last = key.hash;
            let dots = record.starts.iter().map(|start| start.dot);
            removed.extend(
                dots.filter(|dot| peer.covers(*dot) && !listed.contains(dot))
                    .map(|dot| (key.clone(), dot)),
            );
        }

        (removed, to)
    }

    /// The sort key of concurrent starts. It is the same on every node.
    pub(super) fn rank(&self, dot: Dot) -> (u64, &Member) {
        (dot.counter(), self.origin_of(dot))
    }

    pub(super) fn start_digest(&self, key: &Key, dot: Dot) -> u64 {
        let origin = self.origin_of(dot);
        let name = stable_hash(origin.node.as_str().as_bytes());
        mix(key.hash ^ mix(name ^ mix(origin.boot.0 ^ mix(dot.counter()))))
    }

    pub(super) fn update_digests(&mut self, key: &Key, dot: Dot, add: bool) {
        self.journal.0.record(key.hash, self.declared_count);

        let digest = self.start_digest(key, dot) ^ self.pin_digest(key, dot);
        let place = Self::bucket_of(key.hash);
        let bucket = &mut self.bucket_digests[place];
        let before = core::mem::replace(
            bucket,
            if add {
                bucket.wrapping_add(digest)
            } else {
                bucket.wrapping_sub(digest)
            },
        );

        let share = |bucket: u64| mix(bucket ^ mix(place as u64));
        self.root_digest = self.root_digest.wrapping_sub(share(before)).wrapping_add(share(*bucket));
    }
}

impl Record {
    /// Whether the child has a declared start.
    pub(crate) fn is_declared(&self) -> bool {
        !self.starts.is_empty()
    }
}

/// The finalizer of SplitMix64 (Steele, Lea, Flood, 2014): every input bit reaches every output bit.
pub(super) fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (word ^ (word >> 31)).wrapping_add(0x9e37_79b9_7f4a_7c15)
}

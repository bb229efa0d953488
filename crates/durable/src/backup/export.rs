//! Reads children for an export.

use bytes::Bytes;
use process_hub_typed::ChildId;
use process_hub_typed::core::hashing::stable_hash;
use serde::{Deserialize, Serialize};

use super::{Archive, Found, INBOX, invalid};
use crate::error::{DurableError, ErrorKind};
use crate::handle::{BATCH, ExportPage, read_head, require_own_store};
use crate::record::export::{Collector, End, Mark, Part, seal};
use crate::record::{Record, decode_value, encode_value};
use crate::store::{ListPage, RowRead, StateStore, Version};
use crate::tasks::one_each;

/// A page ends once it has this many bytes, or has read this many ids.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_IDS: usize = 1_024;
/// How many records a page loads before it knows their sizes.
const FIRST_BATCH: usize = 4;
/// How many reads the children of a batch share.
const SHARED_READS: usize = 4;
/// How many rows of each child a shared read takes.
const SHARED_ROWS: usize = 256;
/// A child with more bytes than this is read alone.
const SHARED_BYTES: usize = PAGE_BYTES / BATCH;
/// How often the rows of a child are read, if it changes each time.
const ATTEMPTS: usize = 32;

/// A page of [`Archive::export`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RecordPage {
    /// The records for [`Archive::import`]. A child with many rows has several, which may continue on the next page.
    /// Deleted children are included, and stored events only [in a move](Archive::with_events). A record
    /// can be imported only under its own kind and id.
    pub records: Vec<(ChildId, Bytes)>,
    /// The children that are left out, because their records are damaged or half imported.
    pub unreadable: Vec<ChildId>,
    /// The digest of these, and of the children whose last record is on this page, like [`VersionPage::digest`].
    pub digest: u64,
    /// Where the next page begins. `None` after the last one.
    pub next: Option<Bytes>,
}

/// A page of [`Archive::versions`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct VersionPage {
    /// The children that have a record, including deleted ones.
    pub ids: Vec<ChildId>,
    /// A hash of their ids and versions. The digest of several pages is the wrapping sum of theirs.
    pub digest: u64,
    /// Where the next page begins. `None` after the last one.
    pub next: Option<ChildId>,
}

/// An export continues after this child, or at the mark within it.
#[derive(Serialize, Deserialize)]
struct Cursor(ChildId, Option<Mark>);

impl Cursor {
    fn encoded(id: &ChildId, mark: Option<Mark>) -> Bytes {
        encode_value(&Self(id.clone(), mark))
    }
}

/// One exported record of a child.
struct ChildRecord {
    version: Version,
    bytes: Bytes,
    /// Where the child's next record begins. `None` in its last one.
    rest: Option<Mark>,
}

impl RecordPage {
    fn push(&mut self, kind: &str, id: &ChildId, record: &ChildRecord) {
        self.records.push((id.clone(), seal(kind, id.as_str(), &record.bytes)));

        // A child counts once in the digest, however many records it has.
        if record.rest.is_none() {
            self.digest = self.digest.wrapping_add(digest(id, record.version));
        }
    }

    fn push_unreadable(&mut self, id: &ChildId, version: Version) {
        self.unreadable.push(id.clone());
        self.digest = self.digest.wrapping_add(digest(id, version));
    }
}

fn digest(id: &ChildId, version: Version) -> u64 {
    stable_hash(&[&version.0, id.as_str().as_bytes()].concat())
}

/// How many records to load next for a page of `bytes`, whose largest record has `largest`. Records beyond the page's end
/// would take memory, and would be loaded again for the next page.
fn batch_len(bytes: usize, largest: usize) -> usize {
    if largest == 0 {
        FIRST_BATCH
    } else {
        PAGE_BYTES.saturating_sub(bytes).div_ceil(largest).clamp(1, BATCH)
    }
}

fn changed() -> DurableError {
    DurableError::new(ErrorKind::Overloaded, "it has changed during its export: use `process-hub durable backup`")
}

impl Archive {
    /// One page of the children of a kind, from the place that an earlier page gave as `next`. Each child is exported as
    /// it was at one moment, or named in [`RecordPage::unreadable`].
    ///
    /// # Errors
    /// When the kind is unknown, the store fails, a later release has written a record, or a child changes while its
    /// rows are read.
    pub async fn export(&self, kind: &str, next: Option<&[u8]>) -> Result<RecordPage, DurableError> {
        self.node().map_or(Ok(()), require_own_store)?;
        if kind == INBOX {
            return self.export_inbox(next).await;
        }

        let cursor = next
            .map(decode_value::<Cursor>)
            .transpose()
            .map_err(|_| invalid("that is no place in an export"))?;
        self.require_kind(kind).await?;

        let (ListPage { ids, next }, mut mark) = match cursor {
            // The rest of a child has a page to itself.
            Some(Cursor(id, Some(mark))) => (ListPage { ids: vec![id.clone()], next: Some(id) }, Some(mark)),
            cursor => (self.list(kind, cursor.as_ref().map(|Cursor(id, _)| id), PAGE_IDS).await?, None),
        };

        let is_late = self.timer();
        let mut page = RecordPage::default();
        let mut bytes = 0;
        let mut largest = 0;
        let mut unread = ids.as_slice();
        while !unread.is_empty() {
            let (batch, later) = unread.split_at(batch_len(bytes, largest).min(unread.len()));
            unread = later;

            let loaded = self.load(kind, batch).await?;
            let small = if mark.is_none() {
                self.small_records(kind, batch, &loaded).await?
            } else {
                vec![None]
            };

            for ((id, found), small) in batch.iter().zip(loaded).zip(small) {
                let version = found.as_ref().map(|(version, _)| *version);
                let is_begun = mark.is_some();
                let is_read_alone = small.is_none();
                let read = match (version, small) {
                    (Some(version), Some(bytes)) => Ok(Some(ChildRecord { version, bytes, rest: None })),
                    _ => self.next_record(kind, id, found, mark.take()).await,
                };

                let record = match (read, version) {
                    (Ok(Some(record)), _) => record,
                    // The child was erased after the listing.
                    (Ok(None), _) => continue,
                    // A child cannot be left out once an earlier page has a part of it.
                    (Err(error), Some(version)) if error.kind() == ErrorKind::Unreadable && !is_begun => {
                        page.push_unreadable(id, version);
                        continue;
                    }
                    (Err(error), _) => return Err(error.about(kind, id.as_str())),
                };

                bytes += record.bytes.len();
                largest = largest.max(record.bytes.len());
                page.push(kind, id, &record);

                // The batch's small records are read already, so a late page does not end between them.
                let may_end_late = is_read_alone || batch.last() == Some(id);
                let is_full = record.rest.is_some() || bytes >= PAGE_BYTES;
                if is_full || (may_end_late && is_late()) {
                    page.next = Some(Cursor::encoded(id, record.rest));
                    return Ok(page);
                }
            }
        }

        page.next = next.map(|id| Cursor::encoded(&id, None));
        Ok(page)
    }

    /// One page of the ids of a kind that follow `after`, with a digest of their versions. If the digest of all pages
    /// equals that of an earlier export, no child has changed in between, so that export is a snapshot.
    ///
    /// # Errors
    /// When the kind is unknown, or the store fails.
    pub async fn versions(&self, kind: &str, after: Option<&ChildId>) -> Result<VersionPage, DurableError> {
        if kind == INBOX {
            return self.inbox_versions(after).await;
        }

        let ListPage { ids, next } = self.list(kind, after, PAGE_IDS).await?;
        let mut page = VersionPage::default();
        let is_late = self.timer();
        for ids in ids.chunks(BATCH) {
            for (id, found) in ids.iter().zip(self.load(kind, ids).await?) {
                if let Some((version, _)) = found {
                    page.digest = page.digest.wrapping_add(digest(id, version));
                    page.ids.push(id.clone());
                }
            }

            if is_late() {
                return Ok(VersionPage { next: ids.last().cloned(), ..page });
            }
        }

        Ok(VersionPage { next, ..page })
    }

    /// One page of an export in which each child is one record.
    pub(crate) async fn export_plain(&self, kind: &str, after: Option<&ChildId>) -> Result<ExportPage, DurableError> {
        let ListPage { ids, next } = self.list(kind, after, PAGE_IDS).await?;
        let is_late = self.timer();
        let mut page = ExportPage::default();
        let mut bytes = 0;
        for ids in ids.chunks(BATCH) {
            for (id, found) in ids.iter().zip(self.load(kind, ids).await?) {
                let record = self
                    .plain_record(kind, id, found)
                    .await
                    .map_err(|error| error.about(kind, id.as_str()))?;
                if let Some(record) = record {
                    bytes += record.len();
                    page.records.push((id.clone(), record));
                }

                if bytes >= PAGE_BYTES || is_late() {
                    return Ok(ExportPage { next: Some(id.clone()), ..page });
                }
            }
        }

        Ok(ExportPage { next, ..page })
    }

    /// The record of each child with few rows, from reads that the children share. `None` for a child that is larger,
    /// cannot be read, or has changed.
    async fn small_records(
        &self,
        kind: &str,
        ids: &[ChildId],
        loaded: &[Found],
    ) -> Result<Vec<Option<Bytes>>, DurableError> {
        let terms = self.terms();
        let mut records = vec![None; ids.len()];
        let mut open = Vec::new();
        let heads: Vec<_> = loaded.iter().map(|found| read_head(&found.as_ref()?.1).ok()).collect();
        for (at, (found, head)) in loaded.iter().zip(&heads).enumerate() {
            let (Some((version, body)), Some(head)) = (found, head) else { continue };
            if head.is_whole() {
                records[at] = Some(body.clone());
            } else if let Some(collector) = Collector::new(terms, (*version, head), Mark::first(*version)) {
                open.push((at, collector));
            }
        }

        let Some(store) = self.store.rows() else { return Ok(records) };

        // The last round reads nothing. It only finishes the children that the round before has completed.
        for round in 0..=SHARED_READS {
            let mut reading = Vec::new();
            let mut reads = Vec::new();
            for (at, mut collector) in open.drain(..) {
                let Some(read) = collector.read(&self.key(kind, &ids[at])) else {
                    let part = collector.finish();
                    let is_whole_child = part.head().is_some();
                    if is_whole_child {
                        records[at] = Some(part.encode());
                    }
                    continue;
                };

                let is_small = round < SHARED_READS && collector.bytes() < SHARED_BYTES;
                if is_small {
                    reads.push(RowRead { limit: SHARED_ROWS, value_bytes: Some(SHARED_BYTES), ..read });
                    reading.push((at, collector));
                }
            }

            if reads.is_empty() {
                break;
            }

            let pages = one_each(self.ask(store.read(&reads)).await?, reads.len())?;
            for (((at, collector), read), page) in reading.into_iter().zip(&reads).zip(pages) {
                if let Some(collector) = collector.with(read, page) {
                    open.push((at, collector));
                }
            }
        }

        Ok(records)
    }

    /// The child's record at `mark`, or its first one. `None` if the store does not have the child.
    async fn next_record(
        &self,
        kind: &str,
        id: &ChildId,
        mut found: Found,
        mark: Option<Mark>,
    ) -> Result<Option<ChildRecord>, DurableError> {
        let is_begun = mark.is_some();
        for _ in 0..ATTEMPTS {
            let (version, body) = match found {
                Some(stored) => stored,
                None if is_begun => return Err(changed()),
                None => return Ok(None),
            };

            let head = read_head(&body)?;
            if !is_begun && head.is_whole() {
                return Ok(Some(ChildRecord { version, bytes: body, rest: None }));
            }

            let start = mark.clone().unwrap_or_else(|| Mark::first(version));
            if let Some(part) = self.read_part(kind, id, (version, &head), start).await? {
                let bytes = part.encode();
                let rest = match part.end {
                    End::More(rest) => Some(rest),
                    End::Head(..) => None,
                };
                return Ok(Some(ChildRecord { version, bytes, rest }));
            }

            // The child has changed. It can be read again only if no page has a part of the old version.
            if is_begun {
                break;
            }

            found = self.load(kind, std::slice::from_ref(id)).await?.pop().flatten();
        }

        Err(changed())
    }

    /// The child's record with its keys taken back from rows. A record that cannot be read is returned as it is.
    async fn plain_record(&self, kind: &str, id: &ChildId, mut found: Found) -> Result<Option<Bytes>, DurableError> {
        let too_large = || {
            let text = "it has maps, logs, parked messages, or more keys than fit one record: export it with \
                        `Archive::export` or `process-hub durable export`";
            DurableError::new(ErrorKind::Full, text)
        };

        for _ in 0..ATTEMPTS {
            let Some((version, body)) = found else { return Ok(None) };
            if Record::decode(&body).is_err() {
                return Ok(Some(body));
            }

            let head = read_head(&body)?;
            let terms = self.terms();
            let mut whole = head.clone();
            let mut start = Mark::first(version);
            while let Some(Part { rows, end, .. }) = self.read_part(kind, id, (version, &head), start).await? {
                let fits = whole.fold(&rows, terms.expiry_ms, terms.sizes.record);
                if !fits || whole.outbox.parked_len() > 0 {
                    return Err(too_large());
                }

                let End::More(mark) = end else { return Ok(Some(whole.folded().encode())) };
                start = mark;
            }

            // The child has changed, so its rows are read again from the first.
            found = self.load(kind, std::slice::from_ref(id)).await?.pop().flatten();
        }

        Err(changed())
    }

    /// Reads the part that begins at `start`. `None` if the child has changed.
    pub(super) async fn read_part(
        &self,
        kind: &str,
        id: &ChildId,
        stored: (Version, &Record),
        start: Mark,
    ) -> Result<Option<Part>, DurableError> {
        let key = self.key(kind, id);
        let mut collector = Collector::new(self.terms(), stored, start);
        while let Some(read) = collector.as_mut().and_then(|collector| collector.read(&key)) {
            let store = self
                .store
                .rows()
                .ok_or_else(|| invalid("it has rows, but `StateStore::rows` gives none"))?;
            let page = one_each(self.ask(store.read(std::slice::from_ref(&read))).await?, 1)?
                .pop()
                .unwrap_or_default();
            collector = collector.and_then(|collector| collector.with(&read, page));
        }

        Ok(collector.map(Collector::finish))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_loads_no_more_records_than_it_can_take() {
        assert_eq!(batch_len(0, 0), FIRST_BATCH);
        assert_eq!(batch_len(4_000, 1_000), BATCH);
        assert_eq!(batch_len(PAGE_BYTES / 2, PAGE_BYTES / 8), 4);
        assert_eq!(batch_len(PAGE_BYTES - 1, 1_000), 1);
    }
}

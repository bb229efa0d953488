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
/// The children of a batch share this many reads. Each read takes this many rows of a child, until the child has this many
/// bytes. A larger child is read alone.
const SHARED_READS: usize = 4;
const SHARED_ROWS: usize = 256;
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
            Some(Cursor(id, Some(mark))) => (ListPage { ids: vec![id.clone()], next: Some(id) }, Some(mark)),
            cursor => (self.list(kind, cursor.as_ref().map(|Cursor(id, _)| id), PAGE_IDS).await?, None),
        };
        let mut page = RecordPage::default();
        let mut bytes = 0;
        let is_late = self.timer();
        let cursor = |id: &ChildId, mark| Some(encode_value(&Cursor(id.clone(), mark)));
        let mut unread = ids.as_slice();
        let mut largest = 0;
        while !unread.is_empty() {
            let (ids, later) = unread.split_at(batch_len(bytes, largest).min(unread.len()));
            unread = later;

            let loaded = self.load(kind, ids).await?;
            let small = if mark.is_none() {
                self.small_records(kind, ids, &loaded).await?
            } else {
                vec![None]
            };

            for ((id, found), small) in ids.iter().zip(loaded).zip(small) {
                let unbegun = found.as_ref().filter(|_| mark.is_none()).map(|(version, _)| *version);
                let is_alone = small.is_none();
                let read = match unbegun.zip(small) {
                    Some((version, record)) => Ok(Some((version, record, None))),
                    None => self.next_record(kind, id, found, mark.take()).await,
                };
                if let (Some(version), Err(ErrorKind::Unreadable)) =
                    (unbegun, read.as_ref().map_err(DurableError::kind))
                {
                    page.unreadable.push(id.clone());
                    page.digest = page.digest.wrapping_add(digest(id, version));
                    continue;
                }

                let Some((version, record, rest)) = read.map_err(|error| error.about(kind, id.as_str()))? else {
                    continue;
                };

                bytes += record.len();
                largest = record.len().max(largest);
                page.records.push((id.clone(), seal(kind, id.as_str(), &record)));
                page.digest = page.digest.wrapping_add(if rest.is_none() { digest(id, version) } else { 0 });

                if rest.is_some() || bytes >= PAGE_BYTES || (is_alone || ids.last() == Some(id)) && is_late() {
                    return Ok(RecordPage { next: cursor(id, rest), ..page });
                }
            }
        }

        Ok(RecordPage { next: next.and_then(|id| cursor(&id, None)), ..page })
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
                page.digest = page
                    .digest
                    .wrapping_add(found.as_ref().map_or(0, |(version, _)| digest(id, *version)));
                page.ids.extend(found.map(|_| id.clone()));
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
                bytes += record.as_ref().map_or(0, Bytes::len);
                page.records.extend(record.map(|record| (id.clone(), record)));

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
            } else {
                open.extend(Collector::new(terms, (*version, head), Mark::first(*version)).map(|it| (at, it)));
            }
        }

        let Some(store) = self.store.rows() else { return Ok(records) };
        for round in 0..=SHARED_READS {
            let mut reading = Vec::new();
            let mut reads = Vec::new();
            for (at, mut collector) in open.drain(..) {
                match collector.read(&self.key(kind, &ids[at])) {
                    Some(_) if round == SHARED_READS || collector.bytes() >= SHARED_BYTES => {}
                    Some(read) => {
                        reads.push(RowRead { limit: SHARED_ROWS, value_bytes: Some(SHARED_BYTES), ..read });
                        reading.push((at, collector));
                    }
                    None => {
                        records[at] = Some(collector.finish()).filter(|it| it.head().is_some()).map(|it| it.encode())
                    }
                }
            }

            if reads.is_empty() {
                break;
            }

            let pages = one_each(self.ask(store.read(&reads)).await?, reads.len())?;
            for (((at, collector), read), page) in reading.into_iter().zip(&reads).zip(pages) {
                open.extend(collector.with(read, page).map(|it| (at, it)));
            }
        }

        Ok(records)
    }

    /// The child's version, its record at `mark`, and the mark of the record after that.
    async fn next_record(
        &self,
        kind: &str,
        id: &ChildId,
        mut found: Found,
        mark: Option<Mark>,
    ) -> Result<Option<(Version, Bytes, Option<Mark>)>, DurableError> {
        for _ in 0..ATTEMPTS {
            let Some((version, body)) = found else { return if mark.is_some() { Err(changed()) } else { Ok(None) } };
            let head = read_head(&body)?;
            let first = Mark::first(version);
            if mark.is_none() && head.is_whole() {
                return Ok(Some((version, body, None)));
            }

            if let Some(part) = self
                .read_part(kind, id, (version, &head), mark.clone().unwrap_or(first))
                .await?
            {
                return Ok(Some((
                    version,
                    part.encode(),
                    if let End::More(mark) = part.end { Some(mark) } else { None },
                )));
            }

            if mark.is_some() {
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
                if !whole.fold(&rows, terms.expiry_ms, terms.sizes.record) || whole.outbox.parked_len() > 0 {
                    return Err(too_large());
                }

                let End::More(mark) = end else { return Ok(Some(whole.folded().encode())) };
                start = mark;
            }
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

//! Records as objects in an S3 bucket.
//!
//! S3 cannot update a record and an index atomically. So each record with a due time (such as an alarm) has a *marker*:
//! an empty object that scans find by listing names. Three rules ensure that such a record never lacks its marker:
//!
//! 1. The marker is written first, and then the record that refers to it.
//! 2. No two writes share the name of a marker.
//! 3. A marker is deleted only if the record does not refer to it, and the write that created the marker can no longer
//!    succeed.

mod bucket;
mod connector;
mod layout;
mod settings;

use std::collections::HashMap;
use std::fmt;
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, ready, try_join_all};
use futures_util::{StreamExt, TryStreamExt};
use process_hub_typed::ChildId;

use self::bucket::{Bucket, Tag};
use self::layout::{HEADER, Header, Marker, Standing};
use super::identity::{Description, FORMAT, Known};
use super::{
    Due, Key, ListPage, Listing, Loaded, Profile, Read, Scan, StateStore, StoreError, StoreId, StoreTrouble, Version,
    Write, Written,
};
use crate::record::MAX_ENCODED;
use crate::tasks::lock;

const DESCRIPTION: &str = "store";
/// The most bytes read of a record's object. This exceeds any valid record, so an oversized one is detected without
/// reading all of it.
const WHOLE: usize = HEADER + MAX_ENCODED + 1;
/// How many objects a scan or a listing reads at once.
const AT_ONCE: usize = 32;
/// How many names one page of a listing examines at most.
const NAMES: usize = 1_000;
/// The maximum number of cached ETags. If an object's ETag is not cached, a write must read the object first.
const TAGS: usize = 100_000;

/// A store below a prefix of an S3 bucket, or on a compatible server with conditional writes. It needs a tokio runtime.
///
/// Each write is a separate request, and takes tens of milliseconds. An alarm whose node was lost may fire a minute
/// late. A deleted child leaves an object of 57 bytes.
pub struct S3 {
    bucket: Bucket,
    known: Known,
    /// The tags and headers of objects that this process has seen, by their versions.
    seen: Mutex<HashMap<Version, (Tag, Header)>>,
}

impl S3 {
    /// The store at `s3://BUCKET/PREFIX`. The bucket must exist. Credentials and the region come from `AWS_` variables
    /// or from the machine's role; profiles and the files in `~/.aws` are not read. The options `endpoint=URL` and
    /// `region=NAME` name another server, and override the variables.
    ///
    /// # Errors
    /// When the URL or a variable is invalid.
    pub fn new(url: &str) -> Result<Self, StoreError> {
        Ok(Self { bucket: Bucket::new(url)?, known: Known::default(), seen: Mutex::default() })
    }

    async fn describe(&self) -> Result<Option<Description>, StoreError> {
        let found = self.bucket.get(DESCRIPTION, 4 << 10).await?;
        found
            .map(|(_, bytes)| layout::parse_description(&bytes).ok_or_else(|| self.damaged(DESCRIPTION)))
            .transpose()
    }

    /// Checks that the server allows each kind of request, and enforces conditional writes. Some servers accept the
    /// conditions and ignore them.
    async fn test(&self, fresh: StoreId) -> Result<(), StoreError> {
        let name = format!("test-{fresh}");
        // Try these first, so that a missing permission leaves no object behind.
        self.bucket.delete(&name).await?;
        pin!(self.bucket.list(&layout::markers(&name), None)?).try_next().await?;

        let put = |expected, text: &'static str| self.bucket.put_if(&name, expected, text.into());
        let first = put(None, "first").await?;
        let again = put(None, "again").await?;
        let second = put(first.clone(), "second").await?;
        let stale = put(first, "stale").await?;
        self.bucket.delete(&name).await?;

        match (again, second, stale) {
            (None, Some(_), None) => Ok(()),
            // A write that the client sent twice conflicts with itself. So report a temporary error, which makes the
            // hub try again.
            (None, None, None) => Err(StoreError::new(
                StoreTrouble::Unreachable,
                format!("{}: a test write conflicted", self.bucket.name),
            )),
            _ => Err(self.bucket.unfit("it lacks conditional writes")),
        }
    }

    async fn get(&self, key: &Key, len: usize) -> Result<Option<(Tag, Header, Bytes)>, StoreError> {
        let name = layout::record(key);
        let Some((tag, bytes)) = self.bucket.get(&name, len).await? else { return Ok(None) };
        let (header, body) = Header::decode(bytes).ok_or_else(|| self.damaged(&name))?;
        Ok(Some((tag, header, body)))
    }

    async fn is_live(&self, key: &Key) -> Result<bool, StoreError> {
        Ok(self
            .get(key, HEADER)
            .await?
            .is_some_and(|(_, header, _)| header.standing == Standing::Live))
    }

    fn damaged(&self, name: &str) -> StoreError {
        StoreError::new(StoreTrouble::Damaged, format!("{}: the object {name} is malformed", self.bucket.name))
    }

    fn remember(&self, tag: Tag, header: Header) {
        let mut seen = lock(&self.seen);
        if seen.len() >= TAGS {
            seen.clear();
        }
        seen.insert(header.version, (tag, header));
    }

    async fn load_one(&self, read: &Read) -> Result<Loaded, StoreError> {
        let name = layout::record(&read.key);
        let known = read.known.and_then(|known| Some(lock(&self.seen).get(&known)?.0.clone()));
        let Some((tag, bytes)) = self.bucket.get_unless(&name, WHOLE, known.clone()).await? else {
            // Check the store's identity first: in a bucket that was emptied, every record would seem absent.
            return self
                .known
                .check(&self.bucket.name, self.describe().await?)
                .map(|()| Loaded::Absent);
        };

        if known.as_ref() == Some(&tag) {
            return Ok(Loaded::Unchanged);
        }

        let (header, body) = Header::decode(bytes).ok_or_else(|| self.damaged(&name))?;
        let loaded = match header.standing {
            Standing::Removed => return Ok(Loaded::Absent),
            _ if read.known == Some(header.version) => Loaded::Unchanged,
            _ => Loaded::Found(header.version, body),
        };
        self.remember(tag, header);
        Ok(loaded)
    }

    async fn write_one(&self, Write { key, expected, version, row }: &Write) -> Result<Written, StoreError> {
        let remembered = expected.and_then(|expected| lock(&self.seen).remove(&expected));
        let (tag, before) = match remembered {
            Some(object) => Some(object),
            None => self.get(key, HEADER).await?.map(|(tag, header, _)| (tag, header)),
        }
        .unzip();

        if before
            .as_ref()
            .filter(|header| header.standing != Standing::Removed)
            .map(|header| header.version)
            != *expected
        {
            return Ok(Written::Conflict);
        }

        let old_marker = before.as_ref().and_then(|header| header.marker);
        let marker = row.as_ref().and_then(|row| row.due_ms).map(|due_ms| {
            let new = Marker {
                due_ms,
                expected: before.as_ref().map(|header| header.version),
                version: *version,
            };
            old_marker.filter(|old| old.due_ms == due_ms).unwrap_or(new)
        });

        if marker != old_marker
            && let Some(marker) = marker
        {
            self.bucket.put_empty(&layout::marker(key, &marker)).await?;
        }

        let standing = row
            .as_ref()
            .map_or(Standing::Removed, |row| if row.is_deleted { Standing::Deleted } else { Standing::Live });
        let header = Header { version: *version, standing, marker };
        let bytes = header.encode(row.as_ref().map_or(&[], |row| &row.body));

        // On a conflict, do not delete the new marker: an earlier attempt of this write may have succeeded.
        let Some(tag) = self.bucket.put_if(&layout::record(key), tag, bytes).await? else {
            return Ok(Written::Conflict);
        };
        if standing != Standing::Removed {
            self.remember(tag, header);
        }

        if let Some(old) = old_marker
            && marker != old_marker
        {
            self.bucket.discard(&layout::marker(key, &old)).await;
        }

        Ok(Written::Done)
    }

    /// Returns whether the record refers to this marker. If it does not, deletes the marker, provided that this is
    /// safe.
    async fn is_valid(&self, key: &Key, marker: Marker) -> Result<bool, StoreError> {
        let header = match self.get(key, HEADER).await {
            // Treat a damaged record's marker as valid, so that the scan continues with the other records. The child
            // reports the damage when it wakes.
            Err(error) if error.trouble() == StoreTrouble::Damaged => return Ok(true),
            found => found?.map(|(_, header, _)| header),
        };

        if header.as_ref().is_some_and(|header| header.marker == Some(marker)) {
            return Ok(true);
        }

        if header.map(|header| header.version) != marker.expected || self.defeat(key, &marker).await? {
            self.bucket.discard(&layout::marker(key, &marker)).await;
        }

        Ok(false)
    }

    /// Rewrites the record with another version, so that the conditional write that created `marker` can no longer
    /// succeed. Returns whether the record was rewritten.
    async fn defeat(&self, key: &Key, marker: &Marker) -> Result<bool, StoreError> {
        let version = layout::version_against(marker);
        let (tag, bytes) = match self.get(key, WHOLE).await? {
            Some((tag, header, body)) if Some(header.version) == marker.expected => {
                (Some(tag), Header { version, ..header }.encode(&body))
            }
            None if marker.expected.is_none() => {
                (None, Header { version, standing: Standing::Removed, marker: None }.encode(&[]))
            }
            _ => return Ok(false),
        };

        Ok(self.bucket.put_if(&layout::record(key), tag, bytes).await?.is_some())
    }
}

impl StateStore for S3 {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        let mut found = self.describe().await?;
        let is_new = found.is_none() && !self.known.is_opened();
        if is_new || self.bucket.is_untested.load(Ordering::Relaxed) {
            self.test(fresh).await?;
            self.bucket.is_untested.store(false, Ordering::Relaxed);
        }

        if is_new {
            self.bucket
                .put_if(DESCRIPTION, None, format!("{FORMAT}\n{fresh}\n{cluster}").into())
                .await?;
            found = self.describe().await?;
        }

        self.known.open(&self.bucket.name, cluster, found)
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        try_join_all(reads.iter().map(|read| self.load_one(read))).await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        join_all(
            writes
                .iter()
                .map(|write| async { self.write_one(write).await.unwrap_or_else(Written::Unknown) }),
        )
        .await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        let after = scan.after.as_ref().map(|after| layout::after_markers(&scan.space, after));
        let mut names = pin!(self.bucket.list(&layout::markers(&scan.space), after)?);
        let mut page = Vec::new();
        let mut has_ended = false;
        while !has_ended && page.len() < scan.limit {
            let mut markers = Vec::new();
            while !has_ended && markers.len() < AT_ONCE {
                match names.try_next().await?.map(|(name, _)| layout::parse_marker(&name)) {
                    Some(Some((id, marker))) if marker.due_ms <= scan.until_ms => {
                        let key = Key { space: scan.space.clone(), id };
                        markers.extend(scan.shards.contains(&key.shard()).then_some((key, marker)));
                    }
                    Some(None) => {}
                    _ => has_ended = true,
                }
            }

            let valid = try_join_all(markers.iter().map(|(key, marker)| self.is_valid(key, *marker))).await?;
            page.extend(
                markers
                    .into_iter()
                    .zip(valid)
                    .filter(|(_, valid)| *valid)
                    .map(|((key, marker), _)| Due(marker.due_ms, key.id)),
            );
        }

        page.truncate(scan.limit);
        Ok(page)
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        let mut rest = listing.clone();
        let mut ids = Vec::new();
        loop {
            let page = self.list_page(&rest).await?;
            rest.after = page.next;
            rest.limit -= page.ids.len();
            ids.extend(page.ids);

            if rest.after.is_none() || rest.limit == 0 {
                return Ok(ids);
            }
        }
    }

    async fn list_page(&self, listing: &Listing) -> Result<ListPage, StoreError> {
        let key = |id| Key { space: listing.space.clone(), id };
        let after = listing.after.clone().map(|id| layout::record(&key(id)));
        let objects = self.bucket.list(&layout::records(&listing.space), after)?;
        let records =
            objects.try_filter_map(|(name, size)| ready(Ok(layout::parse_record(&name).map(|id| (id, size)))));
        let examine = |record: Result<(ChildId, u64), StoreError>| async move {
            let (id, size) = record?;
            // The hub writes no empty record, so an object with only a header is a placeholder.
            let matches = size != HEADER as u64 && (listing.with_deleted || self.is_live(&key(id.clone())).await?);
            Ok::<_, StoreError>((id, matches))
        };

        let mut examined = records.take(NAMES).map(examine).buffered(AT_ONCE).boxed();
        let mut page = ListPage::default();
        let mut count = 0;
        while page.ids.len() < listing.limit && count < NAMES {
            let Some((id, matches)) = examined.try_next().await? else { return Ok(ListPage { next: None, ..page }) };
            if matches {
                page.ids.push(id.clone());
            }
            page.next = Some(id);
            count += 1;
        }

        Ok(page)
    }

    async fn spaces(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        let folders = self.bucket.folders(layout::RECORDS).await?;
        Ok(Some(folders.iter().filter_map(|folder| layout::space_of(folder, prefix)).collect()))
    }

    fn profile(&self) -> Profile {
        Profile {
            batches: 64,
            batch_len: 1,
            scan_every: Duration::from_secs(60),
            ..Profile::default()
        }
    }
}

impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("S3").field(&self.bucket.name).finish()
    }
}

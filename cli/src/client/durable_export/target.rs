//! Writes records to a hub's store, or to the store to which its children move.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use driver::ChildId;
use process_hub_durable::DurableError;
use process_hub_durable::backup::Archive;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::Progress;
use crate::api::backup::{EraseBody, VersionsRow};
use crate::api::durable::{ImportedRow, RecordRow, RecordsRow};
use crate::client::At;
use crate::client::http::segment;
use crate::failure::{Failure, Outcome};

/// A batch is sent once it has `BATCH_BYTES` bytes or `BATCH_LEN` records.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_LEN: usize = 512;
/// How long a store may take for a batch.
pub(super) const BATCH_TIME: Duration = Duration::from_secs(60);
/// How many differing children an error names.
const EXAMPLES: usize = 8;

#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Hub(&'a At),
    Store(&'a Runtime, &'a Archive),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Only checks that the records could be imported.
    Check,
    Keep,
    Replace,
}

/// Awaits an operation on the store to which children move.
pub(super) fn wait<T>(runtime: &Runtime, work: impl Future<Output = Result<T, DurableError>>) -> Outcome<T> {
    let result = runtime.block_on(async { tokio::time::timeout(BATCH_TIME, work).await });
    result.map_err(|_| Failure::failed("the new store does not answer"))?.map_err(Failure::failed)
}

impl Target<'_> {
    fn import(self, kind: &str, batch: &RecordsRow, mode: Mode, any_kind: bool) -> Outcome<ImportedRow> {
        let (replace, path) = (mode == Mode::Replace, segment(kind));
        // A node of an earlier release refuses this option, even if it is false.
        let option = if any_kind { "any_kind=true&" } else { "" };
        match self {
            Self::Hub(hub) if mode == Mode::Check => hub
                .post::<Value>(&format!("/archive/{path}/check?{option}"), batch, BATCH_TIME)
                .map(|_| ImportedRow::default()),
            Self::Hub(hub) => hub.post(&format!("/durable/{path}?{option}replace={replace}"), batch, BATCH_TIME),
            Self::Store(runtime, archive) => {
                let record = |row: &RecordRow| Some((row.id.parse().ok()?, row.bytes()?.into()));
                let records = batch.records.iter().map(record).collect::<Option<Vec<_>>>();
                let records = records.ok_or_else(|| Failure::failed("the node has sent a malformed record"))?;
                wait(runtime, archive.import(kind, &records, replace)).map(ImportedRow::from)
            }
        }
    }

    /// Passes the ids of a kind to `take`, a page at a time. Returns the digest of their versions.
    pub(super) fn versions(self, kind: &str, mut take: impl FnMut(Vec<String>) -> Outcome) -> Outcome<u64> {
        let (mut digest, mut after) = (0_u64, None::<String>);
        loop {
            let page: VersionsRow = match self {
                Self::Hub(hub) => {
                    let query = after.map(|id| format!("?after={}", segment(&id))).unwrap_or_default();
                    hub.get(&format!("/archive/{}/versions{query}", segment(kind)))?
                }
                Self::Store(runtime, archive) => {
                    let after = after.map(ChildId::new).transpose().map_err(Failure::failed)?;
                    wait(runtime, archive.versions(kind, after.as_ref()))?.into()
                }
            };
            take(page.ids)?;
            (digest, after) = (digest.wrapping_add(page.digest.parse().map_err(Failure::failed)?), page.next);
            if after.is_none() {
                return Ok(digest);
            }
        }
    }

    fn erase(self, kind: &str, ids: Vec<String>) -> Outcome {
        match self {
            Self::Hub(hub) => {
                hub.delete::<Value>(&format!("/archive/{}", segment(kind)), &EraseBody { ids }, BATCH_TIME).map(drop)
            }
            Self::Store(runtime, archive) => {
                let ids = ids.into_iter().map(ChildId::new).collect::<Result<Vec<_>, _>>().map_err(Failure::failed)?;
                wait(runtime, archive.erase(kind, &ids))
            }
        }
    }
}

/// Sends records in batches, and counts the results.
pub(super) struct Importer<'a> {
    target: Target<'a>,
    mode: Mode,
    /// Whether the hub takes kinds that it does not know.
    pub(super) any_kind: bool,
    progress: Progress,
    /// The kind of the records in `batch`.
    kind: String,
    batch: RecordsRow,
    bytes: usize,
    /// A hash of each child's kind and id, which takes eight bytes for a child.
    seen: (RandomState, Vec<u64>),
    last_differing: String,
    pub(super) written: usize,
    pub(super) kept: usize,
    pub(super) differing: usize,
    pub(super) examples: Vec<String>,
}

impl<'a> Importer<'a> {
    pub(super) fn new(target: Target<'a>, mode: Mode) -> Self {
        let progress = Progress::new(if mode == Mode::Check { "checked" } else { "imported" });
        let (kind, batch, seen, last_differing, examples, any_kind) = Default::default();
        let (bytes, written, kept, differing) = (0, 0, 0, 0);
        Self {
            target,
            mode,
            any_kind,
            progress,
            kind,
            batch,
            bytes,
            seen,
            last_differing,
            written,
            kept,
            differing,
            examples,
        }
    }

    pub(super) fn add(&mut self, kind: &str, row: RecordRow) -> Outcome {
        if kind != self.kind || self.bytes >= BATCH_BYTES || self.batch.records.len() == BATCH_LEN {
            self.send()?;
        }
        self.progress.add(kind, &row);
        self.seen.1.push(self.seen.0.hash_one((kind, row.id.as_str())));
        kind.clone_into(&mut self.kind);
        self.bytes += row.record.len();
        self.batch.records.push(row);
        Ok(())
    }

    fn send(&mut self) -> Outcome {
        if self.batch.records.is_empty() {
            return Ok(());
        }
        let done = self.target.import(&self.kind, &std::mem::take(&mut self.batch), self.mode, self.any_kind)?;
        (self.bytes, self.written, self.kept) = (0, self.written + done.written, self.kept + done.kept.len());
        // A node of an earlier release does not compare records.
        for id in done.differing.unwrap_or(done.kept) {
            let child = format!("{} `{id}`", self.kind);
            if child != self.last_differing {
                self.differing += 1;
                self.examples.extend((self.examples.len() < EXAMPLES).then(|| child.clone()));
                self.last_differing = child;
            }
        }
        Ok(())
    }

    /// Sends the last batch, and checks that every child has had its last record.
    pub(super) fn finish(&mut self) -> Outcome {
        self.send()?;
        match self.progress.children.saturating_sub(self.written + self.kept) {
            lacking if lacking > 0 && self.mode != Mode::Check => {
                Err(Failure::failed(format!("{lacking} children lack their last record, and refuse calls"))
                    .hint("import the unchanged export"))
            }
            _ => Ok(()),
        }
    }

    /// Finishes, and erases the children of these kinds that had no record. Returns how many were written and erased.
    pub(super) fn erase_others(
        mut self,
        kinds: &[String],
        mut check: impl FnMut() -> Outcome,
    ) -> Outcome<(usize, usize)> {
        self.finish()?;
        if self.differing > 0 {
            return Err(Failure::failed(format!("a node has changed {} meanwhile", self.examples.join(", "))));
        }
        let ((hasher, mut seen), mut erased, mut progress) = (self.seen, 0, Progress::new("compared"));
        seen.sort_unstable();
        for kind in kinds {
            self.target.versions(kind, |mut ids| {
                progress.children += ids.len();
                progress.report();
                ids.retain(|id| seen.binary_search(&hasher.hash_one((kind.as_str(), id.as_str()))).is_err());
                erased += ids.len();
                if ids.is_empty() { Ok(()) } else { check().and_then(|()| self.target.erase(kind, ids)) }
            })?;
        }
        Ok((self.written, erased))
    }
}

//! Writes records to a hub's store, or to the store to which its children move.

use std::time::Duration;

use process_hub_durable::__private::commands::Tally;
use process_hub_durable::DurableError;
use process_hub_durable::backup::Archive;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::Progress;
use crate::api::durable::{ImportedRow, RecordRow, RecordsRow};
use crate::client::HubClient;
use crate::client::http::encode_segment;
use crate::failure::{Failure, Outcome};

/// A batch is sent once it has `BATCH_BYTES` bytes or `BATCH_LEN` records.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_LEN: usize = 512;
/// How long a store may take for a batch.
pub(super) const BATCH_TIME: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Hub(&'a HubClient),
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
    result
        .map_err(|_| Failure::failed("the new store does not answer"))?
        .map_err(Failure::failed)
}

impl Target<'_> {
    fn import(self, kind: &str, batch: &RecordsRow, mode: Mode, any_kind: bool) -> Outcome<ImportedRow> {
        let replace = mode == Mode::Replace;
        let path = encode_segment(kind);
        match self {
            Self::Hub(hub) if mode == Mode::Check => hub
                .post::<Value>(&format!("/archive/{path}/check?any_kind={any_kind}"), batch, BATCH_TIME)
                .map(|_| ImportedRow::default()),
            Self::Hub(hub) => {
                hub.post(&format!("/durable/{path}?any_kind={any_kind}&replace={replace}"), batch, BATCH_TIME)
            }
            Self::Store(runtime, archive) => {
                let record = |row: &RecordRow| Some((row.id.parse().ok()?, row.bytes()?.into()));
                let records = batch.records.iter().map(record).collect::<Option<Vec<_>>>();
                let records = records.ok_or_else(|| Failure::failed("the node has sent a malformed record"))?;
                wait(runtime, archive.import(kind, &records, replace)).map(ImportedRow::from)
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
    pub(super) tally: Tally,
}

impl<'a> Importer<'a> {
    pub(super) fn new(target: Target<'a>, mode: Mode) -> Self {
        let progress = Progress::new(if mode == Mode::Check { "checked" } else { "imported" });
        Self {
            target,
            mode,
            any_kind: false,
            progress,
            kind: String::new(),
            batch: RecordsRow::default(),
            bytes: 0,
            tally: Tally::default(),
        }
    }

    pub(super) fn add(&mut self, kind: &str, row: RecordRow) -> Outcome {
        if kind != self.kind || self.bytes >= BATCH_BYTES || self.batch.records.len() == BATCH_LEN {
            self.flush()?;
        }

        self.progress.add(kind, &row);
        self.tally.sent(kind, &row.id);
        kind.clone_into(&mut self.kind);
        self.bytes += row.record.len();
        self.batch.records.push(row);
        Ok(())
    }

    /// Sends the current batch.
    pub(super) fn flush(&mut self) -> Outcome {
        if self.batch.records.is_empty() {
            return Ok(());
        }

        let done = self
            .target
            .import(&self.kind, &std::mem::take(&mut self.batch), self.mode, self.any_kind)?;
        self.bytes = 0;

        self.tally.answered(&self.kind, done.written, done.kept.len(), &done.differing);
        Ok(())
    }
}

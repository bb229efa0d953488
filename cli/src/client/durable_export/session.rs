//! Carries the requests of a move, a restore and a backup to a node's admin API.

use std::pin::pin;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::task::{Context, Poll, Waker};
use std::thread;

use process_hub_durable::__private::commands::{Children, CommandError, Held, RENEW_EVERY, Session};
use process_hub_durable::ErrorKind;
use process_hub_durable::backup::{Maintenance, VersionPage};
use process_hub_typed::ChildId;
use serde_json::Value;

use super::maintenance::{end, reason};
use super::target::BATCH_TIME;
use super::{Progress, note, stored_kinds};
use crate::api::backup::{BeginBody, EraseBody, HoldBody, PauseRow, VersionsRow};
use crate::client::HubClient;
use crate::client::http::encode_segment;
use crate::failure::{Failure, Outcome};
use crate::output::warn;

/// Runs a sequence. Each step in this program blocks, so the first poll completes the sequence.
pub(super) fn complete<T>(sequence: impl Future<Output = T>) -> T {
    let mut sequence = pin!(sequence);
    loop {
        if let Poll::Ready(outcome) = sequence.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return outcome;
        }
    }
}

impl CommandError for Failure {
    fn found(problem: &str, hint: &str) -> Self {
        Self::failed(problem).hint(hint)
    }

    fn context(self, context: &str) -> Self {
        self.with_context(context)
    }

    fn is(&self, kind: ErrorKind) -> bool {
        matches!(
            (kind, self.code()),
            (ErrorKind::Overloaded, "overloaded")
                | (ErrorKind::Store, "store_failed")
                | (ErrorKind::Maintenance, "maintenance")
        )
    }

    fn problem(&self) -> String {
        self.message().to_owned()
    }
}

impl Children<Failure> for HubClient {
    async fn kinds(&self) -> Outcome<Vec<String>> {
        stored_kinds(self)
    }

    async fn versions(&self, kind: &str, after: Option<&ChildId>) -> Outcome<VersionPage> {
        let query = after
            .map(|id| format!("?after={}", encode_segment(id.as_str())))
            .unwrap_or_default();
        let row: VersionsRow = self.get(&format!("/archive/{}/versions{query}", encode_segment(kind)))?;
        let mut page = VersionPage::default();

        page.ids = row
            .ids
            .into_iter()
            .map(ChildId::new)
            .collect::<Result<_, _>>()
            .map_err(Failure::failed)?;
        page.digest = row.digest.parse().map_err(Failure::failed)?;
        page.next = row.next.map(ChildId::new).transpose().map_err(Failure::failed)?;
        Ok(page)
    }

    async fn erase(&self, kind: &str, ids: &[ChildId]) -> Outcome {
        let body = EraseBody { ids: ids.iter().map(ToString::to_string).collect() };
        self.delete::<Value>(&format!("/archive/{}", encode_segment(kind)), &body, BATCH_TIME)
            .map(drop)
    }
}

impl Session<Failure> for HubClient {
    fn children(&self) -> &impl Children<Failure> {
        self
    }

    async fn reason(&self) -> Outcome<Option<Maintenance>> {
        Ok(reason(self)?.map(Maintenance::from))
    }

    async fn begin(&self, purpose: Maintenance) -> Outcome<Held> {
        let row: PauseRow = self.post("/maintenance", &BeginBody { purpose: purpose.into() }, 2 * BATCH_TIME)?;
        Ok(Held::new(row.token, row.kinds, row.retired, row.origin.into()))
    }

    async fn hold(&self, token: u64, reason: Maintenance) -> Outcome {
        self.post::<Value>("/maintenance/hold", &HoldBody { token, reason: reason.into() }, BATCH_TIME)
            .map(drop)
    }

    async fn end(&self, token: Option<u64>) -> Outcome {
        end(self, token)
    }

    async fn renewing<T>(&self, held: &Held, work: impl Future<Output = T>) -> T {
        thread::scope(|scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                    complete(held.renew(self));
                }
            });

            complete(work)
        })
    }

    fn note(&self, text: &str) {
        note(text);
    }

    fn warn(&self, text: &str) {
        warn(text);
    }

    fn progress(&self, verb: &'static str) -> impl FnMut(usize) {
        let mut progress = Progress::new(verb);
        move |children| {
            progress.children += children;
            progress.report();
        }
    }
}

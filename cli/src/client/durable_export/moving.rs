//! `process-hub durable move`: connects the sequence to a node and to the new store. Also the guard of `adopt-store`.

use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::{Duration, Instant};

use process_hub_admin::Signals;
use process_hub_durable::__private::commands::{self, Children, Held, Mover, Pulled, Tally};
use process_hub_durable::backup::{Archive, Pause, VersionPage};
use process_hub_durable::store::{AnyStore, StateStore, StoreId};
use process_hub_typed::ChildId;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::session::complete;
use super::target::{BATCH_TIME, Importer, Mode, Target, wait};
use super::{Source, note, pull, report};
use crate::api::backup::VersionsRow;
use crate::args::{HubArgs, NewStore};
use crate::client::http::encode_segment;
use crate::client::{HubClient, durable, resolve_hub};
use crate::failure::{Failure, Outcome};

struct Moving<'a> {
    hub: &'a HubClient,
    cluster: String,
    runtime: &'a Runtime,
    store: AnyStore,
    began: Instant,
}

/// The new store, with a timeout on each request.
struct Opened<'a> {
    runtime: &'a Runtime,
    archive: Archive,
}

impl Children<Failure> for Opened<'_> {
    async fn kinds(&self) -> Outcome<Vec<String>> {
        wait(self.runtime, self.archive.kinds())
    }

    async fn versions(&self, kind: &str, after: Option<&ChildId>) -> Outcome<VersionPage> {
        wait(self.runtime, self.archive.versions(kind, after))
    }

    async fn erase(&self, kind: &str, ids: &[ChildId]) -> Outcome {
        wait(self.runtime, self.archive.erase(kind, ids))
    }
}

impl<'a> Mover<Failure> for Moving<'a> {
    type Target = Opened<'a>;

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    async fn sleep(&self, span: Duration) {
        thread::sleep(span);
    }

    async fn connect(&self) -> Outcome<bool> {
        let fresh = StoreId(RandomState::new().hash_one(0_u8));
        wait(self.runtime, async { self.store.open(&self.cluster, fresh).await.map_err(Into::into) })?;
        Ok(self.store.rows().is_some())
    }

    async fn finish_attempts(&self) -> Outcome {
        self.hub
            .post::<Value>("/maintenance/finish-attempts", &json!({}), BATCH_TIME)
            .map(drop)
    }

    async fn open(&self, pause: &Pause) -> Outcome<Opened<'a>> {
        let archive = wait(self.runtime, Archive::open(self.store.clone(), &pause.origin, &pause.kinds))?;
        Ok(Opened { runtime: self.runtime, archive })
    }

    async fn stream(
        &self,
        held: &Held,
        target: &Opened<'a>,
        kinds: &[String],
        with_events: bool,
    ) -> Outcome<(Pulled, Tally)> {
        let archive = target.archive.clone();
        let (archive, source) = if with_events {
            (archive.with_events(), Source::RowsAndEvents)
        } else {
            (archive, Source::Rows)
        };
        let mut importer = Importer::new(Target::Store(self.runtime, &archive), Mode::Replace);
        let pulled = pull(self.hub, kinds, source, |kind, row| held.check().and_then(|()| importer.add(kind, row)))?;
        importer.flush().map(|()| (pulled, importer.tally))
    }

    async fn finish(&self, target: &Opened<'a>) -> Outcome {
        wait(self.runtime, target.archive.finish_move())
    }

    fn catch_signals(&self, held: &Held) {
        let held = held.clone();
        let mut signals = Signals::new();
        self.runtime.spawn(async move {
            let signal = signals.next().await;
            held.stop(format!("the command was stopped ({signal})"));
            note("stopping after the current step");
        });
    }
}

pub(crate) fn move_store(args: &HubArgs, to: &NewStore) -> Outcome {
    let url = match (&to.store, &to.store_file) {
        (_, Some(path)) => crate::store::read(path)?,
        (url, None) => url.as_ref().map(|url| url.expose().to_owned()).unwrap_or_default(),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    let runtime = runtime.map_err(Failure::failed)?;
    let hub = resolve_hub(args)?;
    let _context = runtime.enter();
    let store = AnyStore::from_url(url.trim()).map_err(|error| Failure::usage(error).with_context("the new store"))?;
    let cluster = hub.client.health()?.cluster;
    let moving = Moving { hub: &hub, cluster, runtime: &runtime, store, began: Instant::now() };
    let children = complete(commands::move_store(&hub, &moving))?;
    let text = format!("{children} children have moved: restart each node with the new store; calls wait until then");
    report(args, &json!({ "moved": children }), text);
    Ok(())
}

/// Fails if the hub's shards belong to another store than the node's, and the node's store has no children.
pub(crate) fn refuse_empty_store(hub: &HubClient) -> Outcome {
    let kinds = durable::kinds(hub)?;
    let mut has_children = false;
    let listed = kinds
        .first()
        .map(|kind| hub.get::<Value>(&format!("/durable/{}?limit=1", encode_segment(kind))));
    if !matches!(listed, Some(Err(failure)) if failure.code() == "other_store") {
        return Ok(());
    }

    for kind in &kinds {
        let page: VersionsRow = hub.get(&format!("/archive/{}/versions", encode_segment(kind)))?;
        has_children |= !page.ids.is_empty() || page.next.is_some();
    }

    if has_children {
        return Ok(());
    }

    Err(Failure::failed("the store is not adopted: it is empty, so all durable children would begin again").hint(
        "check the nodes' --store, or fill this store with `process-hub durable restore`; --force adopts it as it is",
    ))
}

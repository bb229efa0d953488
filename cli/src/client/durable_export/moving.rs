//! `process-hub durable move`: marks the old store as moved, copies the children, and compares the copy. Also the guard of
//! `adopt-store`.

use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::{Duration, Instant};

use process_hub_durable::backup::Archive;
use process_hub_durable::store::{AnyStore, StateStore, StoreId};
use serde_json::{Value, json};

use super::maintenance::{Held, during, end, reason};
use super::target::{BATCH_TIME, Importer, Mode, Target, wait};
use super::{Source, note, pull, report, stored_kinds};
use crate::api::backup::{Reason, VersionsRow};
use crate::args::{HubArgs, NewStore};
use crate::client::http::segment;
use crate::client::{At, at, durable, if_served};
use crate::failure::{Failure, Outcome};
use crate::output::warn;

/// How long a node that is cut off may go on writing. A node of this release waits by itself, if it has no fence.
const UNFENCED: Duration = Duration::from_secs(22);
/// How often the mark is set again. Each attempt waits some seconds for the transactions that have sent messages.
const MARKS: usize = 12;
/// For how long the command tries to remove the mark after a failure, since the node may be restarting.
const UNMARK_FOR: Duration = Duration::from_secs(60);
/// How often the command waits 15 s for running attempts. No activity begins meanwhile, and queued ones can time out.
const WAITS: usize = 8;

fn finish_attempts(hub: &At) -> Outcome {
    for _ in 0..WAITS {
        match if_served(hub.post::<Value>("/maintenance/finish-attempts", &json!({}), BATCH_TIME)) {
            Err(failure) if failure.code() == "overloaded" => {
                note(format_args!("waiting, while calls go on: {}", failure.message()));
            }
            outcome => return outcome.map(drop),
        }
    }
    Err(Failure::failed("activities still run")
        .hint("pause the long ones with `process-hub durable limit ACTIVITY --pause`, and repeat the move later"))
}

fn mark(held: &Held<'_>) -> Outcome {
    for _ in 1..MARKS {
        held.check()?;
        match held.hold(Reason::Moved) {
            Err(failure) if failure.code() == "store_failed" => note(format_args!("waiting: {}", failure.message())),
            outcome => return outcome,
        }
        thread::sleep(Duration::from_secs(1));
    }
    held.hold(Reason::Moved)
}

/// Returns whether the hub resumes on the old store. The renewal shows that no other command has taken over.
fn unmark(hub: &At, held: &Held<'_>) -> bool {
    let began = Instant::now();
    while let Err(failure) = held.hold(Reason::Backup).and_then(|()| end(hub, None)) {
        if failure.code() == "maintenance" || began.elapsed() >= UNMARK_FOR {
            return false;
        }
        note(format_args!("waiting to undo the move: {}", failure.message()));
        thread::sleep(Duration::from_secs(2));
    }
    true
}

pub(crate) fn move_store(args: &HubArgs, to: &NewStore) -> Outcome {
    let url = match (&to.store, &to.store_file) {
        (_, Some(path)) => crate::store::read(path)?,
        (url, None) => url.as_ref().map(|url| url.expose().to_owned()).unwrap_or_default(),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let (runtime, hub) = (runtime.map_err(Failure::failed)?, at(args)?);
    let _context = runtime.enter();
    let store = AnyStore::from_url(url.trim()).map_err(|error| Failure::usage(error).after("the new store"))?;
    let (is_earlier, mut is_marked) = (stored_kinds(&hub)?.is_none(), false);
    // A wrong address or password must not hold up the hub.
    let (cluster, fresh) = (hub.client.health()?.cluster, StoreId(RandomState::new().hash_one(0_u8)));
    let opened = wait(&runtime, async { store.open(&cluster, fresh).await.map_err(Into::into) });
    opened.and_then(|_| finish_attempts(&hub)).map_err(|failure| failure.after("the move has not begun"))?;
    let moved = during(&hub, Reason::Moved, |held| {
        let has_rows = store.rows().is_some();
        let archive = wait(&runtime, Archive::open(store, &held.pause.origin, &held.pause.kinds))?;
        let (archive, source) = if has_rows && held.pause.events {
            (archive.with_events(), Source::RowsAndEvents)
        } else {
            let cause = if has_rows { "this node has an earlier release" } else { "the new store has no rows" };
            warn(format_args!("the move omits any stored events, because {cause}"));
            (archive, Source::Rows)
        };
        if is_earlier {
            warn(
                "this node has an earlier release: the move waits for cut-off nodes, and skips kinds that no node has",
            );
            thread::sleep(UNFENCED);
        }
        let copy = |kinds: &[String]| -> Outcome<(usize, u64)> {
            let mut importer = Importer::new(Target::Store(&runtime, &archive), Mode::Replace);
            let pulled = pull(&hub, kinds, source, |kind, row| held.check().and_then(|()| importer.add(kind, row)))?;
            pulled.require_all()?;
            let mut all = [kinds, &wait(&runtime, archive.kinds())?].concat();
            all.sort();
            all.dedup();
            Ok((importer.erase_others(&all, || Ok(()))?.0, pulled.digest))
        };
        // After an earlier move, another store may be serving, so the mark must stay.
        let may_resume = reason(&hub)? == Some(Reason::Backup);
        held.fail_on_signal();
        is_marked = true;
        // The mark keeps all writers out of a store with a fence, so one copy suffices.
        let children = mark(held).and_then(|()| held.until_unchanged(copy)).inspect_err(|_| {
            is_marked = !(may_resume && unmark(&hub, held));
        })?;
        // In this order, the two stores never serve at the same time.
        held.hold(Reason::Moved)?;
        wait(&runtime, archive.finish_move()).map(|()| children)
    });
    let children = moved.map_err(|failure| match is_marked {
        true => failure.after("the move has not finished, and calls may wait until it is repeated, or undone with `process-hub durable maintenance --end`"),
        false => failure.after("the move has not finished"),
    })?;
    let text = format!("{children} children have moved: restart each node with the new store; calls wait until then");
    report(args, &json!({ "moved": children }), text);
    Ok(())
}

/// Fails if the hub's shards belong to another store than the node's, and the node's store has no children.
pub(crate) fn refuse_empty_store(hub: &At) -> Outcome {
    let (kinds, mut has_children) = (durable::kinds(hub)?, false);
    let listed = kinds.first().map(|kind| hub.get::<Value>(&format!("/durable/{}?limit=1", segment(kind))));
    if !matches!(listed, Some(Err(failure)) if failure.code() == "other_store") {
        return Ok(());
    }
    for kind in &kinds {
        // A node of an earlier release cannot show the store's children.
        let page = if_served::<VersionsRow>(hub.get(&format!("/archive/{}/versions", segment(kind))))?;
        has_children |= page.is_none_or(|page| !page.ids.is_empty() || page.next.is_some());
    }
    if has_children {
        return Ok(());
    }
    Err(Failure::failed("the store is not adopted: it is empty, so all durable children would begin again").hint(
        "check the nodes' --store, or fill this store with `process-hub durable restore`; --force adopts it as it is",
    ))
}

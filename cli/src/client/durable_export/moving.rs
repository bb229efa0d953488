//! `process-hub durable move`: copies the children, marks the old store as moved, and compares the copy.

use std::thread;
use std::time::Duration;

use process_hub_durable::backup::Archive;
use process_hub_durable::store::AnyStore;
use serde_json::json;

use super::maintenance::{Held, during, is_change};
use super::target::{Importer, Mode, Target, wait};
use super::{note, pull, report, stored_kinds};
use crate::api::backup::Reason;
use crate::args::{HubArgs, NewStore};
use crate::client::at;
use crate::failure::{Failure, Outcome};
use crate::output::warn;

/// How long a node that is cut off may go on writing. A node of this release waits by itself, if it has no fence.
const UNFENCED: Duration = Duration::from_secs(22);
/// How often the mark is set again. Each attempt waits some seconds for the transactions that have sent messages.
const MARKS: usize = 12;

fn mark(held: &Held<'_>) -> Outcome {
    for _ in 1..MARKS {
        match held.hold(Reason::Moved) {
            Err(failure) if failure.code() == "store_failed" => note(format_args!("waiting: {}", failure.message())),
            outcome => return outcome,
        }
        thread::sleep(Duration::from_secs(1));
    }
    held.hold(Reason::Moved)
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
    let moved = during(&hub, Reason::Moved, |held| {
        let archive = wait(&runtime, Archive::open(store, &held.pause.origin, &held.pause.kinds))?;
        if is_earlier {
            warn(
                "this node has an earlier release: the move waits for cut-off nodes, and skips kinds that no node has",
            );
            thread::sleep(UNFENCED);
        }
        let copy = |kinds: &[String]| -> Outcome<(usize, u64)> {
            let mut importer = Importer::new(Target::Store(&runtime, &archive), Mode::Replace);
            let pulled = pull(&hub, kinds, false, |kind, row| held.check().and_then(|()| importer.add(kind, row)))?;
            pulled.require_all()?;
            let mut all = [kinds, &wait(&runtime, archive.kinds())?].concat();
            all.sort();
            all.dedup();
            Ok((importer.erase_others(&all, || Ok(()))?.0, pulled.digest))
        };
        // The mark follows the first copy, so that the hub resumes if that copy fails. Each comparison follows the mark.
        let children = held.until_unchanged(|kinds| {
            let copied = copy(kinds);
            if !is_marked && copied.as_ref().err().is_none_or(is_change) {
                is_marked = true;
                mark(held)?;
            }
            copied
        })?;
        // In this order, the two stores never serve at the same time.
        held.hold(Reason::Moved)?;
        wait(&runtime, archive.finish_move()).map(|()| children)
    });
    let children = moved.map_err(|failure| match is_marked {
        true => failure.after("the move has not finished, and calls may wait until it is repeated"),
        false => failure.after("the move has not finished"),
    })?;
    let text = format!("{children} children have moved: restart each node with the new store; calls wait until then");
    report(args, &json!({ "moved": children }), text);
    Ok(())
}

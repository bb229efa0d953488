//! `process-hub durable erase`. It counts the children, and then passes over all kinds until a pass finds none.

use std::thread;
use std::time::Duration;

use process_hub_durable::__private::selector_of;
use process_hub_durable::backup::INBOX;
use process_hub_durable::{Erasure, ErasurePage};
use serde_json::json;

use super::Progress;
use crate::api::durable::KindsRow;
use crate::args::DurableErase;
use crate::client::durable::{WAIT, kinds};
use crate::client::http::encode_segment;
use crate::client::{HubClient, resolve_hub, selectors};
use crate::failure::{Failure, Outcome};
use crate::output::{line, warn};

/// A page may have a child with a million messages or keys.
const PAGE_WAIT: Duration = Duration::from_secs(3_600);
/// After this many passes, a child with a state counts as one that keeps coming back.
const REVIVALS: u32 = 5;
const PASSES: u32 = 100;
/// The time for nodes to remove rows between two passes.
const PAUSE: Duration = Duration::from_secs(1);

/// The children that a pass has found. Failures are printed as they arrive, and only counted.
#[derive(Default)]
struct Found {
    sum: ErasurePage,
    failed: usize,
}

impl Found {
    fn children(&self) -> u64 {
        self.sum.live + self.sum.deleted
    }

    fn is_empty(&self) -> bool {
        self.children() == 0 && self.sum.inbox == 0 && self.failed == 0
    }
}

struct Eraser {
    hub: HubClient,
    erasure: Erasure,
    progress: Progress,
    is_json: bool,
}

impl Eraser {
    /// Counts or erases the children of one kind, and adds them to `found`.
    fn pass(&mut self, kind: &str, doing: &str, found: &mut Found) -> Outcome {
        let route = format!("/erase/{}", encode_segment(kind));
        loop {
            let mut page: ErasurePage = self.hub.post(&route, &self.erasure, PAGE_WAIT)?;
            found.failed += page.failed.len();
            for (id, error) in std::mem::take(&mut page.failed) {
                match self.is_json {
                    true => line(json!({"kind": kind, "id": id, "error": error})),
                    false => line(format_args!("{kind} {id}  error: {error}")),
                }
            }

            self.erasure.after = page.next.take();
            found.sum.append(page);
            self.progress
                .report_if_due(format_args!("{doing} {kind}: {} children so far", found.children()));

            if self.erasure.after.is_none() {
                return Ok(());
            }
        }
    }

    fn show(&self, kind: &str, ErasurePage { live, deleted, unsent, parked, pending, inbox, range, .. }: &ErasurePage) {
        match self.is_json {
            _ if *inbox == 0 => {}
            true => line(json!({"kind": kind, "inbox": inbox})),
            false => line(format_args!("{kind}: {inbox} messages in the inbox")),
        }

        let Some((first, last)) = range else { return };
        match self.is_json {
            true => line(json!({
                "kind": kind, "live": live, "deleted": deleted, "unsent": unsent, "parked": parked, "pending": pending,
                "first": first, "last": last,
            })),
            false => line(format_args!(
                "{kind}: {live} children and {deleted} deleted ones, from {first} to {last}; unsent messages: {unsent}; \
                 parked: {parked}; activities and asks: {pending}"
            )),
        }
    }

    /// Erases until a pass finds nothing. Returns how many children the first pass has found.
    fn erase_all(&mut self, kinds: &[String]) -> Outcome<u64> {
        let mut erased = None;
        let again = "then run the command again";
        self.erasure.confirmed = true;

        for number in 1..=PASSES {
            let mut found = Found::default();
            let doing = if number == 1 { "erasing" } else { "checking" };
            for kind in kinds {
                self.pass(kind, doing, &mut found)
                    .map_err(|failure| failure.with_context("the erasure is unfinished"))?;
            }

            let erased = *erased.get_or_insert(found.children());
            if found.failed > 0 {
                let failure = Failure::failed(format!("{} children could not be erased", found.failed));
                return Err(failure.hint(format!("mend the causes, {again}")));
            } else if found.is_empty() {
                return Ok(erased);
            } else if found.sum.live > 0 && number > REVIVALS {
                let failure = Failure::failed(format!("{} children keep coming back", found.sum.live));
                return Err(failure.hint(format!("stop the callers and the children that send to them, {again}")));
            } else if found.sum.inbox > 0 && number > REVIVALS {
                let failure = Failure::failed("messages to these children keep arriving in the inbox");
                return Err(failure.hint(format!("stop the application that sends them, {again}")));
            } else if found.sum.unsent > 0 {
                self.progress
                    .report("waiting for the deliveries that were under way, which could revive a child");
                thread::sleep(WAIT);
            } else if number > 1 {
                thread::sleep(PAUSE);
            }
        }

        let failure = Failure::failed("the children are deleted, but their nodes are still removing rows");
        Err(failure.hint(format!("wait, {again}")))
    }
}

pub(in crate::client) fn erase(args: &DurableErase) -> Outcome {
    let mut erasure = Erasure::under(args.id.as_ref().or(args.prefix.as_ref()).cloned().unwrap_or_default());
    erasure.exact = args.id.is_some();
    erasure.force = args.force;

    let hub = resolve_hub(&args.at)?;
    let mut own = kinds(&hub)?;
    let mut all = hub.get::<KindsRow>("/archive")?.kinds;
    own.push(INBOX.to_owned());

    if let Some(kind) = args.kind.iter().find(|kind| !all.contains(kind) && !own.contains(kind)) {
        return Err(
            Failure::failed(format!("the hub has no kind `{kind}`")).hint(format!("the kinds are {}", all.join(", ")))
        );
    }

    for kinds in [&mut own, &mut all] {
        kinds.retain(|kind| args.kind.is_empty() || args.kind.contains(kind));
    }

    let mut eraser = Eraser { hub, erasure, progress: Progress::new(), is_json: args.at.client.json };
    let mut matching = Vec::new();
    let mut foreign = Vec::new();
    for kind in &all {
        let mut found = Found::default();
        eraser.pass(kind, "counting", &mut found)?;
        eraser.show(kind, &found.sum);

        match !found.is_empty() {
            true if own.contains(kind) => matching.push(kind.as_str()),
            true => foreign.push(kind.as_str()),
            false => {}
        }
    }

    let has_own = !matching.is_empty();
    let selector = selector_of(&eraser.erasure);
    if !has_own && foreign.is_empty() && !args.force {
        selectors::reject_likely_typo(selector)?;
        warn(format_args!("no child with {selector} has data"));
    }

    if args.id.is_some() && matching.len() > 1 && args.kind.is_empty() && !args.force {
        let problem = format!("{selector} has children of several kinds ({})", matching.join(", "));
        let remedy = "choose with --kind, or give --force for all";
        // Scripts rely on `--id` to cover all kinds.
        warn(format_args!("{problem}: {remedy}"));
    }

    if has_own && !args.yes {
        return Err(Failure::usage("nothing was erased").hint("add --yes to erase these children for good"));
    }

    let erased = if has_own { eraser.erase_all(&own)? } else { 0 };
    line(if eraser.is_json {
        json!({"erased": erased}).to_string()
    } else {
        format!("{erased} erased")
    });

    if has_own {
        warn("any call or message to these ids creates a child again, even a repeat under an earlier key");
    }
    if foreign.is_empty() {
        return Ok(());
    }

    Err(
        Failure::failed(format!("the children of {} remain, because this node lacks that kind", foreign.join(", ")))
            .hint("ask a node that has the kind with --admin, or see `process-hub durable retire --help`"),
    )
}

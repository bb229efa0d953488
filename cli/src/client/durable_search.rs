//! `process-hub durable search` and `reindex`.

use process_hub_durable::__private::Selector;
use process_hub_durable::{IndexValue, Reindexed, SearchPage};
use serde_json::json;

use super::durable::WAIT;
use super::http::encode_segment;
use super::{HubClient, resolve_hub};
use crate::args::{DurableSearch, HubArgs};
use crate::failure::{Failure, Outcome};
use crate::output::{is_closed, line, warn};

const PAGE: usize = 1_000;

fn value(given: Option<&String>) -> Option<IndexValue> {
    given.map(|text| serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into()))
}

/// Prints the children with their values, one per line as they arrive.
pub(super) fn search(args: &DurableSearch) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let path = format!("/search/{}", encode_segment(&args.kind));
    let mut after = None::<String>;
    let mut left = args.limit.unwrap_or(usize::MAX);
    while left > 0 && !is_closed() {
        let search = json!({
            "name": args.name, "equal": value(args.value.as_ref()), "prefix": args.prefix,
            "from": value(args.from.as_ref()), "to": value(args.to.as_ref()),
            "id_prefix": args.id_prefix.as_deref().unwrap_or_default(), "descending": args.descending,
            "partial": args.partial, "limit": left.min(PAGE), "after": after,
        });

        let page: SearchPage = hub.post(&path, &search, WAIT)?;
        if page.is_partial && after.is_none() {
            warn("some children need a reindex, and may be missing");
        }
        if page.hits.is_empty() && after.is_none() {
            return explain_no_hit(&hub, &path, args);
        }

        for hit in &page.hits {
            match args.at.client.json {
                true => line(json!(hit)),
                false => line(format_args!("{}  {}", hit.id, json!(hit.values))),
            }
        }

        left = if page.next.is_some() {
            left.saturating_sub(page.hits.len())
        } else {
            0
        };
        after = page.next;
    }

    Ok(())
}

/// Looks for a slip in the name, the value's type or a prefix. Kinds do not declare their names, so the index is asked.
fn explain_no_hit(hub: &HubClient, path: &str, args: &DurableSearch) -> Outcome {
    let DurableSearch { kind, name, .. } = args;
    let has_values = |of_text: bool| {
        let any = json!({"name": name, "prefix": of_text.then_some(""), "limit": 1, "partial": true});
        hub.post::<SearchPage>(path, &any, WAIT).map(|page| !page.hits.is_empty())
    };
    let given = value(args.value.as_ref().or(args.from.as_ref()).or(args.to.as_ref()));
    let is_text = given.is_none_or(|value| value.as_text().is_some());
    if has_values(is_text)? {
        let prefixes = args.prefix.iter().chain(&args.id_prefix);
        prefixes.filter_map(|prefix| Selector::Prefix(prefix).slip()).for_each(warn);
    } else if has_values(!is_text)? {
        let (sort, remedy) = if is_text {
            ("integers", "give a whole number")
        } else {
            ("texts", "write digits as '\"17\"'")
        };
        return Err(Failure::failed(format!("the index of {kind} has only {sort} under `{name}`")).hint(remedy));
    } else {
        warn(format_args!("no {kind} has an indexed value `{name}`: check the name"));
    }

    Ok(())
}

pub(super) fn reindex(args: &HubArgs, kind: &str) -> Outcome {
    let hub = resolve_hub(args)?;
    let path = format!("/reindex/{}", encode_segment(kind));
    let mut next = Some(json!({}));
    let mut written = 0;
    let mut failed = 0;
    while let Some(body) = next {
        let step: Reindexed = hub
            .post(&path, &body, WAIT)
            .map_err(|failure| failure.with_context(format_args!("{written} indexed")))?;
        for (id, error) in &step.failed {
            match args.client.json {
                true => line(json!({"id": id, "error": error})),
                false => line(format_args!("{id}: {error}")),
            }
        }

        written += step.written;
        failed += step.failed.len();
        next = step.next.map(|after| json!({"after": after}));
    }

    line(if args.client.json {
        json!({"written": written}).to_string()
    } else {
        format!("{written} indexed")
    });

    if failed > 0 {
        return Err(Failure::failed(format!("{failed} could not be indexed"))
            .hint("mend the cause that is listed for each child, then run this command again"));
    }

    Ok(())
}

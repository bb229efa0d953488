//! The commands for the data of many durable children. Each holds one page or batch at a time, however many there are.

mod each;
mod erase;
mod id_list;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::time::{Duration, Instant};

pub(super) use each::change_each;
pub(super) use erase::erase;
use process_hub_durable::__private::Selector;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::durable::path;
use super::http::encode_segment;
use super::{HubClient, resolve_hub, selectors};
use crate::api::durable::LinesRow;
use crate::args::{DurableId, DurableList};
use crate::failure::{Failure, Outcome};
use crate::output::{is_closed, is_json, line, print_error, warn};

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Reports progress on standard error, so that standard output holds only results.
struct Progress(Instant);

impl Progress {
    fn new() -> Self {
        Self(Instant::now())
    }

    fn report(&mut self, text: impl Display) {
        self.0 = Instant::now();
        let text = text.to_string();
        print_error(if is_json() {
            json!({"progress": {"message": text}}).to_string()
        } else {
            text
        });
    }

    fn report_if_due(&mut self, text: impl Display) {
        if self.0.elapsed() >= PROGRESS_EVERY {
            self.report(text);
        }
    }
}

/// A further parameter of a query, or nothing.
pub(super) fn parameter(name: &str, value: Option<&str>) -> String {
    value
        .map(|value| format!("&{name}={}", encode_segment(value)))
        .unwrap_or_default()
}

/// The error that a line has in place of its value.
fn error_in(entry: &RawValue) -> Option<String> {
    #[derive(Deserialize)]
    struct Failed {
        error: String,
    }
    serde_json::from_str(entry.get()).ok().map(|Failed { error }| error)
}

/// Fails if a child's state cannot be shown. Only a listing tells such a state from one that is null.
pub(super) fn check_state(hub: &HubClient, DurableId { kind, id, .. }: &DurableId) -> Outcome {
    let route = format!("/durable/{}?states=true&limit=1&prefix={}", encode_segment(kind), encode_segment(id));
    let error = hub
        .get::<LinesRow<Box<RawValue>>>(&route)
        .ok()
        .and_then(|page| error_in(page.lines.first()?));
    error.map_or(Ok(()), |error| {
        Err(Failure::failed(format!("{kind} `{id}`: {error}")).hint("query the child instead"))
    })
}

/// Prints up to `limit` lines of a route's pages, as the node has written them. Returns their number.
fn print_pages(hub: &HubClient, route: &str, mut after: Option<String>, limit: usize) -> Outcome<usize> {
    let mut count = 0;
    let mut failed = 0;
    while count < limit && !is_closed() {
        let page: LinesRow<Box<RawValue>> = hub.get(&format!("{route}{}", parameter("after", after.as_deref())))?;
        for entry in page.lines.iter().take(limit - count) {
            line(entry.get());
            count += 1;
            failed += usize::from(error_in(entry).is_some());
        }

        after = page.next;
        if after.is_none() {
            break;
        }
    }

    if failed > 0 {
        return Err(Failure::failed(format!("{failed} of {count} values cannot be shown"))
            .hint("see the lines that have an `error`"));
    }

    Ok(count)
}

pub(super) fn states(hub: &HubClient, kind: &str, args: &DurableList) -> Outcome {
    let limit = args.limit.unwrap_or(usize::MAX);
    let prefix = parameter("prefix", args.prefix.as_deref());
    let route = format!("/durable/{}?states=true&limit={}{prefix}", encode_segment(kind), limit.min(10_000));
    if print_pages(hub, &route, args.after.clone(), limit)? == 0 && limit > 0 && args.after.is_none() {
        selectors::warn_of_likely_typo(Selector::Prefix(args.prefix.as_deref().unwrap_or_default()));
    }

    Ok(())
}

pub(super) fn rows(child: &DurableId, name: Option<&str>, limit: Option<usize>) -> Outcome {
    let route = format!("{}/rows?{}", path(child), parameter("name", name));
    let count = print_pages(&resolve_hub(&child.at)?, &route, None, limit.unwrap_or(usize::MAX))?;
    if let (0, Some(name)) = (count, name.filter(|_| limit != Some(0))) {
        warn(format_args!("{} {} has no entry in a map or log named {name}", child.kind, child.id));
    }
    Ok(())
}

//! `process-hub events`, `watch` and `subscribe`: commands that follow a hub or a child until they are interrupted or
//! the node leaves.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use super::http::encode_segment;
use super::selection::{Selection, has_tag};
use super::{HubClient, resolve_hub, table};
use crate::api::{ChildRow, KEEP_ALIVE, PlacementRow, RegistryRows};
use crate::args::{EventsArgs, HubArgs, SubscribeArgs, WatchArgs};
use crate::failure::{Failure, Outcome};
use crate::output::{is_closed, line};

/// The minimum time for which `watch` collects events before it reads the registry again.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The most children that `watch` looks up one by one. For more, it reads the whole registry.
const MAX_LOOKUPS: usize = 100;

/// The lines of an event stream. A separate thread reads them, so that waiting for a line can time out.
struct Stream(Receiver<io::Result<String>>);

impl Stream {
    /// Opens the stream at this URL path, which is relative to the hub's.
    fn open(hub: &HubClient, path: &str) -> Outcome<Self> {
        let body = hub.client.stream(&format!("{}{path}", hub.path_prefix))?;
        let (sender, lines) = sync_channel(1_024);
        let read = move || BufReader::new(body).lines().try_for_each(|line| sender.send(line));
        thread::Builder::new().spawn(read).map_err(Failure::failed)?;
        Ok(Self(lines))
    }

    /// Returns the next line, or `None` once the node has ended the stream or standard output is closed.
    fn next(&self) -> Outcome<Option<String>> {
        if is_closed() {
            return Ok(None);
        }
        self.0.recv().ok().transpose().map_err(stream_lost_error)
    }

    /// Discards incoming lines for the duration `time`. Returns whether the stream is still open.
    fn discard_lines_for(&self, time: Duration) -> Outcome<bool> {
        let end = Instant::now() + time;
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            match self.0.recv_timeout(left) {
                Ok(line) => drop(line.map_err(stream_lost_error)?),
                Err(why) => return Ok(why == RecvTimeoutError::Timeout),
            }
        }

        Ok(true)
    }
}

fn stream_lost_error(why: impl std::fmt::Display) -> Failure {
    Failure::unreachable(format!("the event stream broke off: {why}"))
        .hint("check that the node runs, or follow another one with --admin")
}

/// Runs `process-hub events`: prints a hub's events as they happen.
pub(crate) fn events(args: &EventsArgs) -> Outcome {
    let stream = Stream::open(&resolve_hub(&args.at)?, "/events")?;
    let mut left = args.limit.unwrap_or(u64::MAX);
    while left > 0
        && let Some(text) = stream.next()?
    {
        let Some(data) = text.strip_prefix("data: ") else { continue };
        let mut fields: Map<String, Value> = serde_json::from_str(data).map_err(stream_lost_error)?;
        let name = fields.remove("event").unwrap_or_default();
        let name = name.as_str().unwrap_or_default();

        // Always show a `lagged` event, which reports that the node has dropped events: those may have matched the
        // filter.
        if !args.only.is_empty() && name != "lagged" && !args.only.iter().any(|only| only == name) {
            continue;
        }

        if args.at.client.json {
            line(data);
        } else {
            line(format_args!("{name} {}", table::format_metadata(&fields)));
        }
        left -= 1;
    }

    Ok(())
}

/// Runs `process-hub subscribe`: prints the events that a child publishes.
pub(crate) fn subscribe(args: &SubscribeArgs) -> Outcome {
    print_events(&args.at, &format!("/children/{}", encode_segment(&args.id)), args.limit, None)
}

/// Prints the events of the child at the URL path `child`, each preceded by its number. Prints the line `gap` where
/// events may have been missed.
pub(super) fn print_events(args: &HubArgs, child: &str, limit: Option<u64>, after: Option<u64>) -> Outcome {
    let query = after.map_or_else(String::new, |after| format!("?after={after}"));
    let stream = Stream::open(&resolve_hub(args)?, &format!("{child}/events{query}"))?;
    let mut left = limit.unwrap_or(u64::MAX);
    while left > 0
        && let Some(text) = stream.next()?
    {
        let Some(data) = text.strip_prefix("data: ") else { continue };
        let update: Value = serde_json::from_str(data).map_err(stream_lost_error)?;
        match update.get("number") {
            _ if args.client.json => line(data),
            Some(number) => line(format_args!("{number} {}", update["event"])),
            None => line("gap"),
        }
        left -= u64::from(update.get("number").is_some());
    }

    Ok(())
}

/// Runs `process-hub watch`: lists a hub's children, then prints each change of their places or metadata.
///
/// Each event or keep-alive only triggers a new read of the registry. Events alone are not enough, because no event
/// reports a child that is declared but runs nowhere.
pub(crate) fn watch(args: &WatchArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let stream = Stream::open(&hub, "/events")?;
    let mut shown = BTreeMap::<String, ChildRow>::new();
    let mut pause = Duration::ZERO;
    while stream.next()?.is_some() && stream.discard_lines_for(pause)? {
        let began = Instant::now();
        let mut rows = match watched_rows(&hub, args.tag.as_deref(), &shown) {
            Ok(rows) => rows,
            Err(failure) if stream.discard_lines_for(KEEP_ALIVE)? => return Err(failure),
            // The event stream has ended too, so the node has left and the failed read is not an error.
            Err(_) => break,
        };

        // Pause nine times as long as the read took, so the node spends at most a tenth of its time sending the
        // registry.
        pause = MIN_REFRESH_INTERVAL.max(began.elapsed() * 9);
        rows.retain(|_, row| row.spec.is_some());
        rows.retain(|id, row| {
            let is_selected = args.tag.as_ref().is_none_or(|tag| has_tag(row, tag));
            if !is_selected && shown.remove(id).is_some() {
                show(args, id, "untagged", &row.placements);
            }
            is_selected
        });

        rows.retain(|_, row| !row.is_shard || args.at.client.json);
        for (id, row) in &rows {
            let before = shown.get(id);
            let places = &row.placements;
            let state = match (row.stale, places.is_empty()) {
                (true, _) => "stale",
                (false, true) => "waiting",
                (false, false) => "running",
            };
            if before.is_none_or(|before| before.stale != row.stale || before.placements != *places) {
                show(args, id, state, places);
            }

            if before.is_some_and(|before| before.metadata != row.metadata) {
                if args.at.client.json {
                    line(json!({"id": id, "state": state, "placements": places, "metadata": row.metadata}));
                } else {
                    line(format_args!("{id} metadata {}", table::format_metadata(&row.metadata)));
                }
            }
        }

        for id in shown.keys().filter(|id| !rows.contains_key(*id)) {
            show(args, id, "stopped", &[]);
        }
        shown = rows;
    }

    Ok(())
}

/// The children with the tag, and those of `shown` that have lost the tag but still exist. There may be others too.
fn watched_rows(hub: &HubClient, tag: Option<&str>, shown: &RegistryRows) -> Outcome<RegistryRows> {
    let mut rows = hub.select(&Selection { tag, ..Selection::default() })?;
    if tag.is_none() {
        return Ok(rows);
    }

    let missing = Vec::from_iter(shown.keys().filter(|id| !rows.contains_key(*id)));
    if missing.len() > MAX_LOOKUPS {
        return hub.select(&Selection::default());
    }

    for id in missing {
        match hub.get(&format!("/children/{}", encode_segment(id))) {
            Ok(row) => drop(rows.insert(id.clone(), row)),
            Err(failure) if failure.code() == "unknown_child" => {}
            Err(failure) => return Err(failure),
        }
    }

    Ok(rows)
}

fn show(args: &WatchArgs, id: &str, state: &str, places: &[PlacementRow]) {
    if args.at.client.json {
        return line(json!({"id": id, "state": state, "placements": places}));
    }

    let places: String = places
        .iter()
        .map(|place| format!(" {} ({})", place.pid, table::variant_name(&place.role)))
        .collect();
    line(format_args!("{id} {state}{places}"));
}

//! `process-hub durable`: calls, shows, lists and deletes durable children.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use process_hub_durable::__private::Selector;
use serde_json::{Value, json};

use super::follow::print_events;
use super::http::encode_segment;
use super::{
    HubClient, durable_data, durable_export, durable_messages, durable_retries, durable_search, print_json,
    read_message, resolve_hub, selectors,
};
use crate::api::durable::{AdoptedRow, IdsRow, KeepKeysBody, KindsRow, MessagesRow, PendingRow, StoredRow};
use crate::args::{DurableCommand, DurableId, DurableList, DurableRequest, RequestChoice};
use crate::failure::{Failure, Outcome};
use crate::output::{is_closed, line, warn};

/// How long the node keeps trying an operation that has no timeout of its own.
pub(super) const WAIT: Duration = Duration::from_secs(15);
const PAGE: usize = 1_000;
/// How many messages `show` prints.
const SHOWN: usize = 10;

pub(crate) fn durable(command: &DurableCommand) -> Outcome {
    selectors::check(command)?;
    match command {
        DurableCommand::Call { request, key } => ask(request, "call", key.as_deref()),
        DurableCommand::Query(request) => ask(request, "query", None),
        DurableCommand::Subscribe { child, limit, after } => print_events(&child.at, &path(child), *limit, *after),
        DurableCommand::Show(child) => show(child),
        DurableCommand::Rows { child, name, limit } => durable_data::rows(child, name.as_deref(), *limit),
        DurableCommand::List(args) => list(args),
        DurableCommand::Search(args) => durable_search::search(args),
        DurableCommand::Reindex { kind, at: args } => durable_search::reindex(args, kind),
        DurableCommand::Delete(child) => delete(child),
        DurableCommand::CallEach { each, message } => durable_data::change_each(each, Some(message.as_str())),
        DurableCommand::DeleteEach(each) => durable_data::change_each(each, None),
        DurableCommand::Erase(args) => durable_data::erase(args),
        DurableCommand::Messages { kind, id: None, at: args } => durable_messages::senders(args, kind),
        DurableCommand::Messages { kind, id: Some(id), at: args } => durable_messages::messages(args, kind, id),
        DurableCommand::Redeliver(choice) => durable_messages::redeliver(choice),
        DurableCommand::DropMessage(choice) => durable_messages::drop_message(choice),
        DurableCommand::Inbox(args) => super::durable_inbox::inbox(args),
        DurableCommand::FailRequest(choice) => fail_request(choice),
        DurableCommand::DropRequest(choice) => drop_request(choice),
        DurableCommand::Retry { child, request } => durable_retries::retry(child, request.as_deref()),
        DurableCommand::Limit(args) => durable_retries::limit(args),
        DurableCommand::Fire { child, alarm } => durable_retries::fire(child, alarm),
        DurableCommand::KeepKeys { kind, duration, at: args } => {
            let body = KeepKeysBody { keep_ms: duration.map(|span| span.as_secs() * 1_000) };
            let answer: Value =
                resolve_hub(args)?.post(&format!("/keep-keys/{}", encode_segment(kind)), &body, WAIT)?;
            match duration {
                _ if args.client.json => line(answer),
                Some(span) => line(format_args!("{kind} keeps keys for {} s", span.as_secs())),
                None => line(format_args!("{kind} keeps keys for the kind's own time")),
            }

            Ok(())
        }
        DurableCommand::Backup { file, force, at: args } => durable_export::backup(args, file, *force),
        DurableCommand::Restore(args) => durable_export::restore(args),
        DurableCommand::Retire { kind, erase, at: args } => durable_export::retire(args, kind, *erase),
        DurableCommand::Move { to, at: args } => durable_export::move_store(args, to),
        DurableCommand::Maintenance { end, at: args } => durable_export::maintenance(args, *end),
        DurableCommand::Export { kind, at: args } => durable_export::export(&resolve_hub(args)?, kind.as_deref()),
        DurableCommand::Import { file, replace, at: args } => durable_export::import(args, file, *replace),
        DurableCommand::AdoptStore { force, at: args } => {
            if !force {
                durable_export::refuse_empty_store(&resolve_hub(args)?)?;
            }

            let adopted: AdoptedRow = resolve_hub(args)?.post("/adopt-store", &json!({}), WAIT)?;
            match adopted.shards {
                _ if args.client.json => print_json(&adopted)?,
                0 => line("the hub uses this node's store already"),
                shards => line(format_args!("{shards} shards now use this node's store")),
            }

            Ok(())
        }
    }
}

pub(super) fn path(child: &DurableId) -> String {
    format!("/durable/{}/{}", encode_segment(&child.kind), encode_segment(&child.id))
}

pub(super) fn kinds(hub: &HubClient) -> Outcome<Vec<String>> {
    Ok(hub.get::<KindsRow>("/durable")?.kinds)
}

/// Rejects keys that would change in a header: HTTP drops surrounding white space, and the node drops quotes.
pub(super) fn check_key(key: &str) -> Outcome {
    if (1..=256).contains(&key.len()) && key.chars().all(|c| c.is_ascii_graphic() && c != '"') {
        return Ok(());
    }
    Err(Failure::usage("--key is invalid").hint("give 1 to 256 characters of visible ASCII, without quotes"))
}

fn ask(request: &DurableRequest, verb: &str, key: Option<&str>) -> Outcome {
    let message = read_message(&request.message)?;
    key.map_or(Ok(()), check_key)?;
    let mut hub = resolve_hub(&request.child.at)?;
    hub.client = hub.client.with_idempotency_key(key);

    let path = format!("{}/{verb}?timeout_ms={}", path(&request.child), request.timeout);
    line(hub.post::<Value>(&path, &message, Duration::from_millis(request.timeout))?);
    Ok(())
}

fn delete(child: &DurableId) -> Outcome {
    let hub = resolve_hub(&child.at)?;
    let DurableId { kind, id, .. } = child;
    let (answer, text) = match hub.get::<StoredRow>(&path(child)) {
        Err(failure) if failure.code() == "no_record" => {
            selectors::report_absent(kind, id)?;
            (json!({"status": "ok"}), "0 deleted".to_owned())
        }
        // A record that cannot be read can still be deleted.
        row => {
            let answer = hub.delete(&path(child), &json!({}), WAIT)?;
            if let Ok(count @ 1..) = row.map(|row| row.pending.len() as u64 + row.unlisted_pending.unwrap_or(0)) {
                warn(format_args!("{kind} {id} had {count} pending activities and asks, which are dropped"));
            }
            (answer, format!("{kind} {id} is deleted"))
        }
    };

    line(if child.at.client.json { answer.to_string() } else { text });
    Ok(())
}

fn fail_request(choice: &RequestChoice) -> Outcome {
    let hub = resolve_hub(&choice.child.at)?;
    let answer = hub.post(&format!("{}/fail", request_path(choice)), &json!({}), WAIT)?;
    print_request_end(choice, &answer, "has failed");
    Ok(())
}

fn drop_request(choice: &RequestChoice) -> Outcome {
    let hub = resolve_hub(&choice.child.at)?;
    let answer = hub.delete(&request_path(choice), &json!({}), WAIT)?;
    print_request_end(choice, &answer, "is dropped");
    Ok(())
}

fn request_path(choice: &RequestChoice) -> String {
    format!("{}/requests/{}", path(&choice.child), encode_segment(&choice.request))
}

fn print_request_end(choice: &RequestChoice, answer: &Value, verb: &str) {
    if choice.child.at.client.json {
        line(answer);
    } else {
        line(format_args!("request {} {verb}", choice.request));
    }
}

fn show(child: &DurableId) -> Outcome {
    let hub = resolve_hub(&child.at)?;
    let row: StoredRow = hub.get(&path(child))?;
    let is_null = row.state.is_null() && !row.deleted;
    let outcome = if is_null { durable_data::check_state(&hub, child) } else { Ok(()) };
    if child.at.client.json {
        return print_json(&row).and(outcome);
    }

    match row.state_version {
        Some(version) if outcome.is_err() => line(format_args!("state     not shown (version {version})")),
        Some(version) => line(format_args!("state     {} (version {version})", row.state)),
        None => line("state     deleted"),
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    for alarm in &row.alarms {
        let at = Duration::from_millis(alarm.at_ms);
        let when = if at < now {
            format!("due for {} s", (now - at).as_secs())
        } else {
            format!("in {} s", (at - now).as_secs())
        };
        let attempts = if alarm.attempts > 0 {
            format!(", after {} attempts", alarm.attempts)
        } else {
            String::new()
        };
        line(format_args!("alarm     {}: {when}{attempts}", alarm.name));
    }

    if let Some(count) = &row.unlisted_alarms {
        line(format_args!("alarm     and {count} later ones"));
    }

    for PendingRow { id, name, key, asked, stage, attempts, since_ms, error, cancelled } in &row.pending {
        let request = match asked {
            Some(id) => format!("ask       {name} {id}"),
            None => format!("activity  {name} (key {})", key.as_deref().unwrap_or_default()),
        };
        let age = now.saturating_sub(Duration::from_millis(*since_ms)).as_secs();
        let cancelled = if *cancelled { ", cancelled" } else { "" };
        line(format_args!("{request}: {stage}{cancelled}; requested {age} s ago; attempts: {attempts}"));

        if let Some(error) = error {
            line(format_args!("  error: {error}"));
        }
        line(format_args!("  id: {id}"));
    }

    if let Some(count) = &row.unlisted_pending {
        line(format_args!("request   and {count} more"));
    }

    if row.unsent > 0 || row.parked > 0 {
        let page: MessagesRow = hub.get(&format!("{}/messages", path(child)))?;
        for row in page.messages.iter().take(SHOWN) {
            durable_messages::print("message   ", row);
        }
    }

    for it in &row.events {
        line(format_args!("event     {} {}", it.number, it.event));
    }

    let StoredRow { bytes, keys, unsent, parked, .. } = row;
    line(format_args!("record    {bytes} bytes; keys: {keys}; unsent messages: {unsent}; parked: {parked}"));
    outcome
}

/// Prints the ids of a durable kind, or the kinds if none is given, one per line as they arrive. With `--json`, each
/// line is a JSON string.
fn list(args: &DurableList) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let print = |name: &String| {
        // A list of ids is read without trailing spaces, so the plain form would name another child.
        let is_json = args.at.client.json || name.ends_with(char::is_whitespace);
        line(if is_json { json!(name).to_string() } else { name.clone() });
    };
    let Some(kind) = &args.kind else { return kinds(&hub).map(|kinds| kinds.iter().for_each(print)) };
    if args.state {
        return durable_data::states(&hub, kind, args);
    }

    let prefix = durable_data::parameter("prefix", args.prefix.as_deref());
    let mut after = args.after.clone();
    let mut left = args.limit.unwrap_or(usize::MAX);
    while left > 0 && !is_closed() {
        let from = durable_data::parameter("after", after.as_deref());
        let page: IdsRow =
            hub.get(&format!("/durable/{}?limit={}{prefix}{from}", encode_segment(kind), left.min(PAGE)))?;
        if page.ids.is_empty() && after.is_none() {
            selectors::warn_of_likely_typo(Selector::Prefix(args.prefix.as_deref().unwrap_or_default()));
            return Ok(());
        }

        page.ids.iter().for_each(print);
        left = if page.next.is_some() {
            left.saturating_sub(page.ids.len())
        } else {
            0
        };
        after = page.next;
    }

    Ok(())
}

//! `process-hub durable inbox`: the messages from applications' transactions that have not taken effect.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use process_hub_durable::InboxMessage;

use super::durable::WAIT;
use super::http::encode_segment;
use super::{HubClient, print_json, resolve_hub, table};
use crate::api::inbox::{InboxChangedRow, InboxPageRow, InboxRow, InboxSchemaRow, NumbersBody};
use crate::args::DurableInbox;
use crate::failure::{Failure, Outcome};
use crate::output::{is_closed, line, warn};

fn age(since_ms: u64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{} s", now.saturating_sub(Duration::from_millis(since_ms)).as_secs())
}

pub(super) fn inbox(args: &DurableInbox) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let is_json = args.at.client.json;
    if args.sql {
        let schema: InboxSchemaRow = hub.get("/inbox-schema")?;
        if is_json {
            return print_json(&schema);
        }
        line(schema.sql.as_deref().unwrap_or("-- The inbox needs no repair."));
        return Ok(());
    }

    let Some(kind) = &args.kind else { return backlog(&hub, is_json) };
    let mut after = args.number.unwrap_or(0).saturating_sub(1);
    let mut found = 0;
    let mut changed = 0;
    while !is_closed() {
        let page: InboxPageRow =
            hub.get(&format!("/inbox/{}?parked={}&after={after}", encode_segment(kind), args.parked))?;
        let chosen: Vec<_> = page
            .messages
            .iter()
            .filter(|it| args.number.is_none_or(|n| it.number == n))
            .collect();

        let Some(last) = chosen.last() else { break };
        after = last.number;
        found += chosen.len();

        let body = NumbersBody { numbers: chosen.iter().map(|it| it.number).collect() };
        match (args.retry, args.drop) {
            (true, _) => changed += hub.post::<InboxChangedRow>("/inbox", &body, WAIT)?.changed,
            (_, true) => changed += hub.delete::<InboxChangedRow>("/inbox", &body, WAIT)?.changed,
            _ => chosen.iter().try_for_each(|message| print(message, is_json))?,
        }
    }

    match (args.number, args.retry || args.drop) {
        (Some(number), _) if found == 0 => {
            let failure = Failure::failed(format!("the inbox has no message {number} for {kind}"));
            return Err(failure.hint("it may have taken effect meanwhile, so list the messages again"));
        }
        (_, true) if is_json => print_json(&InboxChangedRow { changed })?,
        (_, true) => line(format_args!("{changed} {}", if args.drop { "dropped" } else { "retried" })),
        _ if found == 0 && !is_json => line(format_args!("the inbox has no such messages for {kind}")),
        _ => {}
    }

    Ok(())
}

fn backlog(hub: &HubClient, is_json: bool) -> Outcome {
    // If the inspection fails, the backlog is still worth printing.
    let flaw = hub.get::<InboxSchemaRow>("/inbox-schema").ok().and_then(|schema| schema.flaw);
    if let Some(flaw) = &flaw {
        warn(format_args!("{flaw}: `process-hub durable inbox --sql` prints the remedy"));
    }

    let all = hub.get::<InboxRow>("/inbox")?;
    let mut rows = table::borderless(["KIND", "WAITING", "OLDEST", "PARKED"]);
    if is_json {
        return print_json(&all);
    }

    for it in &all.kinds {
        let oldest = it.oldest_ms.map_or("-".to_owned(), age);
        rows.add_row([it.kind.clone(), it.waiting.to_string(), oldest, it.parked.to_string()]);
    }

    if all.kinds.is_empty() && flaw.is_none() {
        line("the inbox is empty")
    } else {
        table::print(&rows)
    }

    Ok(())
}

fn print(row: &InboxMessage, is_json: bool) -> Outcome {
    if is_json {
        return print_json(row);
    }

    let InboxMessage { number, id, message, attempts, .. } = row;
    let fate = if row.parked { "parked" } else { "waiting" };
    let message = message.replace(['\n', '\r'], " ");
    line(format_args!("{number} to {id} ({fate}, sent {} ago): {message}", age(row.sent_ms)));

    if let Some(error) = &row.error {
        line(format_args!("  attempt {attempts} has failed: {error}"));
    }

    Ok(())
}

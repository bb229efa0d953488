//! `process-hub durable messages`, `redeliver` and `drop-message`: the messages between children that have not arrived.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::durable::WAIT;
use super::http::encode_segment;
use super::{HubClient, print_json, resolve_hub};
use crate::api::durable::{MessageRow, MessagesRow, SendersRow};
use crate::args::{HubArgs, MessageChoice};
use crate::failure::{Failure, Outcome};
use crate::output::{is_closed, line, warn};

/// Prints the children of a kind that have unsent or parked messages, one per line as they arrive.
pub(super) fn senders(args: &HubArgs, kind: &str) -> Outcome {
    let hub = resolve_hub(args)?;
    let mut query = Some(String::new());
    let mut is_empty = true;
    while let Some(after) = query
        && !is_closed()
    {
        let page: SendersRow = hub.get(&format!("/senders/{}{after}", encode_segment(kind)))?;
        for row in &page.senders {
            is_empty = false;
            match args.client.json {
                true => print_json(row)?,
                false => line(format_args!("{}: {} unsent, {} parked", row.id, row.unsent, row.parked)),
            }
        }
        query = page.next.map(|next| format!("?after={}", encode_segment(&next)));
    }

    if is_empty && !args.client.json {
        line(format_args!("no {kind} has unsent or parked messages"));
    }

    Ok(())
}

pub(super) fn messages(args: &HubArgs, kind: &str, id: &str) -> Outcome {
    let mut is_empty = true;
    each(&resolve_hub(args)?, &path(kind, id), |row| {
        is_empty = false;
        if args.client.json {
            return print_json(&row);
        }
        print("", &row);
        Ok(())
    })?;

    if is_empty && !args.client.json {
        line(format_args!("{kind} {id} has no unsent or parked messages"));
    }

    Ok(())
}

pub(super) fn print(prefix: &str, row: &MessageRow) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let MessageRow { number, kind, id, message, .. } = row;
    let fate = match (row.parked, row.may_have_taken_effect) {
        (false, _) => "unsent",
        (true, true) => "parked, may have taken effect",
        (true, false) => "parked, has not taken effect",
    };
    let age = row
        .sent_ms
        .map(|ms| format!(", sent {} s ago", now.saturating_sub(Duration::from_millis(ms)).as_secs()));
    let sort = if row.ask { "an ask, " } else { "" };
    line(format_args!("{prefix}{number} to {kind} {id} ({sort}{fate}{}): {message}", age.unwrap_or_default()));

    if let Some(error) = &row.error {
        line(format_args!("  error: {error}"));
    }
}

/// Redelivers or drops messages. It changes nothing if one of them needs `--force`.
pub(super) fn settle(choice: &MessageChoice, redelivers: bool) -> Outcome {
    let hub = resolve_hub(&choice.child.at)?;
    let path = path(&choice.child.kind, &choice.child.id);
    let mut numbers = Vec::from_iter(choice.number);

    let mut doubtful = None;
    each(&hub, &path, |row| {
        // The node refuses to redeliver an ask, and gives the reason if the operator has named one.
        if row.ask && redelivers {
            if choice.all && row.parked {
                warn(format_args!("message {} is skipped, because a parked ask can only be dropped", row.number));
            }
            return Ok(());
        }

        numbers.extend((choice.all && row.parked).then_some(row.number));
        let is_chosen = choice.all && row.parked || choice.number == Some(row.number) && (row.parked || !redelivers);
        doubtful = doubtful.or((is_chosen && row.may_have_taken_effect).then_some(row.number));
        Ok(())
    })?;

    if let Some(number) = doubtful
        && !choice.force
    {
        let risk = if redelivers {
            "a redelivery could apply it twice"
        } else {
            "dropping it does not undo that"
        };
        return Err(Failure::failed(format!("message {number} may have taken effect, and {risk}"))
            .hint("check its receiver, then add --force; nothing was changed"));
    }

    let verb = if redelivers { "redelivered" } else { "dropped" };
    for (done, number) in numbers.iter().enumerate() {
        let answer = match redelivers {
            true => hub.post::<Value>(&format!("{path}/{number}/redeliver"), &json!({}), WAIT),
            false => hub.delete(&format!("{path}/{number}"), &json!({}), WAIT),
        };
        answer.map_err(|failure| {
            if done > 0 {
                failure.with_context(format_args!("{done} {verb}"))
            } else {
                failure
            }
        })?;
    }

    line(if choice.child.at.client.json {
        json!({ verb: numbers }).to_string()
    } else {
        format!("{} {verb}", numbers.len())
    });

    Ok(())
}

fn path(kind: &str, id: &str) -> String {
    format!("/durable/{}/{}/messages", encode_segment(kind), encode_segment(id))
}

fn each(hub: &HubClient, path: &str, mut take: impl FnMut(MessageRow) -> Outcome) -> Outcome {
    let mut query = Some(String::new());
    while let Some(after) = query {
        let page: MessagesRow = hub.get(&format!("{path}{after}"))?;
        page.messages.into_iter().try_for_each(&mut take)?;
        query = page.next.map(|next| format!("?after={next}"));
    }

    Ok(())
}

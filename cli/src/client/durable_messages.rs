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

/// Redelivers parked messages. It changes nothing if one of them needs `--force`.
pub(super) fn redeliver(choice: &MessageChoice) -> Outcome {
    let hub = resolve_hub(&choice.child.at)?;
    let path = path(&choice.child.kind, &choice.child.id);

    let mut selection = Selection::new(choice);
    each(&hub, &path, |row| {
        if !row.parked {
            return Ok(());
        }

        // The node refuses to redeliver an ask, and gives the reason if the operator has named one.
        if !row.ask {
            selection.consider(&row);
        } else if choice.all {
            warn(format_args!("message {} is skipped, because a parked ask can only be dropped", row.number));
        }
        Ok(())
    })?;

    selection.check_force("a redelivery could apply it twice")?;
    selection.apply("redelivered", |number| hub.post(&format!("{path}/{number}/redeliver"), &json!({}), WAIT))
}

/// Drops messages. It changes nothing if one of them needs `--force`.
pub(super) fn drop_message(choice: &MessageChoice) -> Outcome {
    let hub = resolve_hub(&choice.child.at)?;
    let path = path(&choice.child.kind, &choice.child.id);

    let mut selection = Selection::new(choice);
    each(&hub, &path, |row| {
        selection.consider(&row);
        Ok(())
    })?;

    selection.check_force("dropping it does not undo that")?;
    selection.apply("dropped", |number| hub.delete(&format!("{path}/{number}"), &json!({}), WAIT))
}

/// The messages that a command changes.
struct Selection<'a> {
    choice: &'a MessageChoice,
    numbers: Vec<u64>,
    /// The first of them that may have taken effect.
    doubtful: Option<u64>,
}

impl<'a> Selection<'a> {
    /// A message that the operator has named is selected even if the child lacks it, so that the node gives the error.
    fn new(choice: &'a MessageChoice) -> Self {
        Self { choice, numbers: Vec::from_iter(choice.number), doubtful: None }
    }

    fn consider(&mut self, row: &MessageRow) {
        let is_one_of_all = self.choice.all && row.parked;
        if is_one_of_all {
            self.numbers.push(row.number);
        }

        let is_selected = is_one_of_all || self.choice.number == Some(row.number);
        if is_selected && row.may_have_taken_effect {
            self.doubtful.get_or_insert(row.number);
        }
    }

    /// Fails if a message may have taken effect, unless the operator has accepted that `risk` with `--force`.
    fn check_force(&self, risk: &str) -> Outcome {
        if let Some(number) = self.doubtful
            && !self.choice.force
        {
            return Err(Failure::failed(format!("message {number} may have taken effect, and {risk}"))
                .hint("check its receiver, then add --force; nothing was changed"));
        }

        Ok(())
    }

    /// Sends the `request` for each message until one fails, and prints the result with `verb`.
    fn apply(&self, verb: &str, request: impl Fn(u64) -> Outcome<Value>) -> Outcome {
        for (done, &number) in self.numbers.iter().enumerate() {
            match request(number) {
                Ok(_) => {}
                Err(failure) if done == 0 => return Err(failure),
                Err(failure) => return Err(failure.with_context(format_args!("{done} {verb}"))),
            }
        }

        if self.choice.child.at.client.json {
            line(json!({ verb: self.numbers }));
        } else {
            line(format_args!("{} {verb}", self.numbers.len()));
        }

        Ok(())
    }
}

fn path(kind: &str, id: &str) -> String {
    format!("/durable/{}/{}/messages", encode_segment(kind), encode_segment(id))
}

/// Passes each unsent or parked message of a child to `take`, page by page.
fn each(hub: &HubClient, path: &str, mut take: impl FnMut(MessageRow) -> Outcome) -> Outcome {
    let mut query = Some(String::new());
    while let Some(after) = query {
        let page: MessagesRow = hub.get(&format!("{path}{after}"))?;
        page.messages.into_iter().try_for_each(&mut take)?;
        query = page.next.map(|next| format!("?after={next}"));
    }

    Ok(())
}

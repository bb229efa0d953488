//! The turns of durable children in words, for a failure's report.

use process_hub_durable::__private::simulation::{Applied, Cause, Order, Pending};

use crate::log::format_encoded;

/// Names a sort of request, such as `the activity "charge"`.
pub(super) fn request(pending: &Pending) -> String {
    match pending.key() {
        Some(_) => format!("the activity \"{}\"", pending.name),
        None => format!("an ask to {}", pending.name),
    }
}

/// Names a request's result. A child may await several asks to one kind, so an ask is named in full.
fn result(pending: &Pending) -> String {
    let ask = pending
        .asked()
        .map(|id| format!("its ask {} to {} \"{id}\"", format_encoded(&pending.request), pending.name));
    match (pending.result(), ask) {
        (Some(Err(failure)), ask) => format!("the failure of {} ({failure})", ask.unwrap_or_else(|| request(pending))),
        (Some(Ok(reply)), Some(ask)) => format!("the reply {} to {ask}", format_encoded(&reply)),
        _ => format!("the success of {}", request(pending)),
    }
}

pub(super) fn cause(turn: &Applied) -> String {
    match &turn.cause {
        Cause::Call(_, message) => format!("the call {}", format_encoded(message)),
        Cause::Send(_, message) => format!("the message {}", format_encoded(message)),
        Cause::Alarm(name) => format!("the alarm \"{name}\""),
        Cause::Report(number) => format!("the failure of its message {number}"),
        Cause::Result(_, pending) => result(pending),
        Cause::Notice(_, number) => format!("the failure of attempt {number} of an activity"),
    }
}

/// A turn's cause, its requests, and its state if that has changed.
pub(super) fn turn(turn: &Applied) -> String {
    let verb = if turn.reply.is_some() { "handles" } else { "fails on" };
    let effects = turn.orders.iter().filter_map(|order| {
        Some(match order {
            Order::SetAlarm { name, .. } => format!("sets the alarm \"{name}\""),
            Order::CancelAlarm(name) => format!("cancels the alarm \"{name}\""),
            Order::Send { kind, id, message } => format!("sends {} to {kind} \"{id}\"", format_encoded(message)),
            Order::Request(_, pending) if pending.key().is_none() => "awaits the reply".to_owned(),
            Order::Request(_, pending) => {
                format!("starts {} with {}", request(pending), format_encoded(&pending.request))
            }
            Order::Cancel(key) => format!("cancels the activity with the key {key}"),
            Order::Delete => "is deleted".to_owned(),
            _ => return None,
        })
    });

    let state = turn
        .after
        .iter()
        .filter(|_| turn.after != turn.before)
        .map(|it| format!("has {}", format_encoded(it)));
    std::iter::once(format!("{verb} {}", cause(turn)))
        .chain(effects)
        .chain(state)
        .collect::<Vec<_>>()
        .join(", ")
}

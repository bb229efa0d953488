//! How many children a step is told of, and tells of: what the work that it does is held against.

use process_hub_core::driver::{Effect, Input, Packet, Reply, Request};
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::request::{StartOutcome, StopOutcome};

/// More arcs than the rings of so few nodes have.
const PLAN: usize = 10_000;

/// Those that an input tells of.
pub(super) fn of_input(input: &Input) -> usize {
    match input {
        Input::Request { request, .. } => match request {
            Request::Start { children, .. } => children.len(),
            Request::Stop { ids, .. } => ids.len(),
            Request::Restore { part, .. } => part.children().count(),
            // A question what would move is answered at once, and costs what would move.
            Request::Plan { .. } => PLAN,
            _ => 1,
        },
        Input::Message { message: Packet(Message::Hub { body, .. } | Message::Relayed { body, .. }), .. } => match body
        {
            HubMessage::Batch { batch, .. } | HubMessage::Rumor { batch, .. } => batch.changes(),
            HubMessage::Listing { dots, entries, assigns, .. } => dots.len() + entries.len() + assigns.len(),
            HubMessage::Digests { buckets, .. } => buckets.len(),
            _ => 1,
        },
        _ => 1,
    }
}

/// Those that callers are told of: a request is as large when its time is over as it was when it came. What members are told is gathered in
/// slices, however much it is.
pub(super) fn of_effect(effect: &Effect) -> usize {
    match effect {
        Effect::Reply { reply: Reply::Start(Ok(StartOutcome::Done(result))), .. } => {
            result.started.len() + result.errors.len()
        }
        Effect::Reply { reply: Reply::Stop(Ok(StopOutcome::Done(result))), .. } => {
            result.stopped.len() + result.errors.len()
        }
        _ => 0,
    }
}

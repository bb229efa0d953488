//! Counts the children in a step's input and replies. The oracles (the simulator's checks) use these counts to limit
//! how much work the step may do.

use process_hub_core::config::limits;
use process_hub_core::driver::{ChildEvent, Effect, Input, Packet, Reply, Request};
use process_hub_core::internals::{HubMessage, MailRequest, Message};
use process_hub_core::request::{StartOutcome, StopOutcome};

/// The number of children that a plan request (which lists the moves that a change would cause) counts as. It exceeds
/// the number of segments on any simulated cluster's hash ring.
const PLAN_REQUEST_SIZE: usize = 10_000;

/// The number of children that an input concerns.
pub(super) fn of_input(input: &Input) -> usize {
    match input {
        Input::Request { request, .. } => match request {
            Request::Start { children, .. } => children.len(),
            Request::Stop { ids, .. } => ids.len(),
            Request::Restore { part, .. } => part.children().count(),
            // A plan is answered in one step, at a cost that grows with the children that would move.
            Request::Plan { .. } => PLAN_REQUEST_SIZE,
            // So is the question whether other nodes would take all children of this node.
            Request::TryLeave { guards_last_copies: true, .. } => PLAN_REQUEST_SIZE,
            _ => 1,
        },
        Input::Message { message: Packet(Message::Hub { body, .. } | Message::Relayed { body, .. }), .. } => match body
        {
            HubMessage::Batch { batch, .. } | HubMessage::Rumor { batch, .. } => batch.changes(),
            HubMessage::Listing { dots, entries, assigns, .. } => {
                dots.len() + entries.len() + assigns.pins.len() + assigns.metadata.len()
            }
            HubMessage::Digests { buckets, .. } => buckets.len(),
            HubMessage::CallInquiry(inquiry) => inquiry.numbers.len(),
            HubMessage::CallReport(report) => report.missed.len() + report.answered.len() + report.unknown.len(),
            HubMessage::Mail {
                request: MailRequest::Parcel { casts, .. } | MailRequest::Bundle { casts, .. }, ..
            } => casts.len(),
            HubMessage::Finishing { instances } => instances.len(),
            _ => 1,
        },
        Input::Child { event: ChildEvent::Unhandled { queued }, .. } => queued.len(),
        Input::Child { event: ChildEvent::Room { free }, .. } => (*free as usize).min(limits::SLICE),
        _ => 1,
    }
}

/// The number of children in a start or stop reply. A reply lists all children of its request, even after a timeout.
/// Messages to members count as zero, because they are always built in portions of limited size.
pub(super) fn of_effect(effect: &Effect) -> usize {
    match effect {
        Effect::Reply { reply: Reply::Start(Ok(StartOutcome::Done(result))), .. } => {
            result.started.len() + result.errors.len()
        }
        Effect::Reply { reply: Reply::Stop(Ok(StopOutcome::Done(result))), .. } => {
            result.stopped.len() + result.errors.len()
        }
        Effect::Reply { reply: Reply::Left(ended), .. } => *ended as usize,
        _ => 0,
    }
}

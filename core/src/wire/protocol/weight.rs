//! Estimates the size of a message without encoding it.

use super::{
    Assignment, Batch, HandoverStep, Hello, HubMessage, MailRequest, Message, WireContext, WireMemory, WireMetadata,
    WireTrace,
};
use crate::monitor::EndReason;

/// The estimated fixed overhead of a frame, in bytes.
const OVERHEAD: usize = 64;
/// The estimated overhead of an entry in a batch or listing, in bytes. It must not exceed the estimate that the core
/// uses for its flow control.
const ENTRY_OVERHEAD: usize = 16;
/// The estimated overhead, in bytes, of an entry that reports the removal of an instance from the registry.
const REMOVAL_OVERHEAD: usize = 12;

impl Message {
    /// Estimates this message's size in memory and on the wire, in bytes.
    pub(crate) fn weight(&self) -> usize {
        let carried = match self {
            Message::Swim(bytes) | Message::Part { bytes, .. } => bytes.len(),
            Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } => {
                body_weight(body)
            }
            _ => 0,
        };
        OVERHEAD + carried
    }
}

fn body_weight(body: &HubMessage) -> usize {
    match body {
        HubMessage::Batch { batch, .. } => batch_weight(batch),
        HubMessage::Rumor { told: bitmap, batch, .. } => bitmap.len() + batch_weight(batch),
        HubMessage::Listing { context, dots, entries, assigns, .. } => {
            let entries: usize = entries.iter().map(|entry| ENTRY_OVERHEAD + entry.spec.size()).sum();
            let pins: usize = assigns.pins.iter().map(|assign| assignment_weight(&assign.assignment)).sum();
            context_weight(context) + dots.len() * 8 + entries + pins + metadata_weight(&assigns.metadata)
        }
        HubMessage::Digests { context, buckets, .. } => context_weight(context) + buckets.len() * 8,
        HubMessage::Same { context, .. } | HubMessage::PullRange { context, .. } => context_weight(context),
        HubMessage::Call(call) => call.payload.len() + call.trace.as_deref().map_or(0, trace_weight),
        HubMessage::Datagram { payload } => payload.len(),
        HubMessage::Mail {
            request: MailRequest::Parcel { casts, .. } | MailRequest::Bundle { casts, .. }, ..
        } => casts
            .iter()
            .map(|it| ENTRY_OVERHEAD + it.payload.len() + it.trace.as_deref().map_or(0, trace_weight))
            .sum(),
        HubMessage::StartOnce { spec, .. } => spec.size(),
        HubMessage::CallReply { reply: Ok(reply), .. } => reply.len(),
        HubMessage::Finishing { instances } => instances.iter().map(|it| REMOVAL_OVERHEAD + it.id.as_str().len()).sum(),
        HubMessage::CallInquiry(inquiry) => inquiry.numbers.len() * 8,
        HubMessage::CallReport(report) => (report.missed.len() + report.answered.len() + report.unknown.len()) * 8,
        HubMessage::Handover { step: HandoverStep::Chunk { bytes, .. }, .. } => bytes.len(),
        HubMessage::Handover { step: HandoverStep::Taken(Err(reason)), .. } => reason.len(),
        HubMessage::Handover { step: HandoverStep::Offer(offer), .. } => {
            offer.includes.len() * 8 + offer.past.as_ref().map_or(0, |past| past.absent.len() * ENTRY_OVERHEAD)
        }
        HubMessage::History { history, .. } => (history.started.len() + history.unserved.len()) * 8,
        HubMessage::Leavers { members, .. } => members.len() * ENTRY_OVERHEAD,
        HubMessage::Suspects(suspects) => suspects.iter().map(|it| REMOVAL_OVERHEAD + it.id.as_str().len()).sum(),
        HubMessage::Watch { sequences, .. } => sequences.len() * 8,
        HubMessage::Ended { ends, .. } => ends
            .iter()
            .map(|(_, reason)| REMOVAL_OVERHEAD + if let EndReason::Failed(text) = reason { text.len() } else { 0 })
            .sum(),
        HubMessage::Hello(hello) => hello_weight(hello),
        HubMessage::Memory(memory) | HubMessage::Reset(memory) => memory_weight(memory),
        // These messages are always small, so `OVERHEAD` covers them.
        HubMessage::BatchAck { .. }
        | HubMessage::Resync { .. }
        | HubMessage::Pull { .. }
        | HubMessage::CallReply { .. }
        | HubMessage::LeaseAsk { .. }
        | HubMessage::LeaseGrant { .. }
        | HubMessage::LeaseRelease { .. }
        | HubMessage::Retire { .. }
        | HubMessage::BackOff { .. }
        | HubMessage::Load(_)
        | HubMessage::Bye
        | HubMessage::LeaveAccount(_)
        | HubMessage::Depositing
        | HubMessage::MailKept { .. }
        | HubMessage::Mail { .. }
        | HubMessage::Departure { .. }
        | HubMessage::HistoryAsk { .. }
        | HubMessage::Handover { .. } => 0,
    }
}

fn trace_weight(trace: &WireTrace) -> usize {
    2 * ENTRY_OVERHEAD + trace.state.len()
}

fn hello_weight(hello: &Hello) -> usize {
    let fields: usize = hello.terms.settings().map(|(name, value)| name.len() + value.len()).sum();
    fields + hello.attributes.labels.size() + memory_weight(&hello.memory)
}

fn memory_weight(memory: &WireMemory) -> usize {
    let names = memory.names.iter().chain(memory.losses.iter().map(|loss| &loss.node));
    names.map(|name| name.as_str().len()).sum()
}

fn context_weight(context: &WireContext) -> usize {
    let seen: usize = context.seen.iter().map(|seen| ENTRY_OVERHEAD + seen.beyond.len() * 8).sum();
    seen + context.names.len() * ENTRY_OVERHEAD
}

fn assignment_weight(assignment: &Assignment) -> usize {
    ENTRY_OVERHEAD + assignment.nodes.iter().map(|node| node.as_str().len()).sum::<usize>()
}

fn metadata_weight(changed: &[WireMetadata]) -> usize {
    changed.iter().map(|it| it.id.as_str().len() + it.metadata.size()).sum()
}

fn batch_weight(batch: &Batch) -> usize {
    let starts: usize = batch.starts.iter().map(|entry| ENTRY_OVERHEAD + entry.spec.size()).sum();
    let stops: usize = batch.stops.iter().map(|stop| ENTRY_OVERHEAD + stop.id.as_str().len()).sum();
    let rows: usize = batch.rows.iter().map(|row| ENTRY_OVERHEAD + row.id.as_str().len()).sum();
    let gone: usize = batch.gone.iter().map(|gone| REMOVAL_OVERHEAD + gone.id.as_str().len()).sum();
    let failures = batch
        .failures
        .iter()
        .chain(&batch.waiting)
        .chain(&batch.unreadable)
        .chain(batch.failing.iter().map(|(failure, _)| failure));
    let failures: usize = failures.map(|failure| ENTRY_OVERHEAD + failure.reason.len()).sum();
    let grants: usize = batch
        .grants
        .iter()
        .map(|grant| 2 * ENTRY_OVERHEAD + grant.id.as_str().len() + grant.names_len())
        .sum();
    let assigns: usize = batch.assigns.iter().map(|assign| assignment_weight(&assign.assignment)).sum();
    let attributes = batch.attributes.as_ref().map_or(0, |attributes| attributes.labels.size());
    let refusals = batch.refusals.as_ref().map_or(0, |refusals| refusals.size());
    starts
        + stops
        + rows
        + gone
        + failures
        + grants
        + assigns
        + metadata_weight(&batch.metadata)
        + attributes
        + refusals
}

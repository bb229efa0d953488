//! "Streams": when a stream begins again, the order of batches, and the batches whose acknowledgement may wait.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::Effect;
use process_hub_core::hook::HookEvent;
use process_hub_core::id::Member;
use process_hub_core::internals::{Batch, Hello, HubMessage, Prompt, Snapshot};

use super::record::Process;
use super::{CheckContext, Event, MIN_DETECTION_TIME};
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<BTreeMap<Process, Inbound>>,
    outbound: Vec<BTreeMap<Member, Outbound>>,
    /// The sender of the hello without a position that this step handles, and the epoch of the stream to that sender.
    current_hello: Option<(Member, HelloOutcome)>,
    /// Whether the node has reacted to that hello. A node drops the frames of a relay that is down.
    has_reacted: bool,
}

#[derive(Debug)]
enum HelloOutcome {
    KeepsStream(u32),
    EndsStream(u32),
}

/// The newest stream to one member.
#[derive(Debug, Default)]
struct Outbound {
    stream_epoch: u32,
    began: u64,
    /// The highest epoch that the member has acknowledged in any way, and in a message of its own.
    answered_stream_epoch: u32,
    acknowledged_stream_epoch: u32,
    /// The highest epoch that must not continue.
    ended_stream_epoch: u32,
    has_grants: bool,
}

/// The batches that have arrived from one process.
#[derive(Debug, Default)]
struct Inbound {
    /// For each epoch, the first missing number and the numbers beyond.
    streams: BTreeMap<u32, (u64, BTreeSet<u64>)>,
    /// A rumor has no number, and can stand for any one batch.
    rumors: BTreeSet<u64>,
}

impl Checks {
    fn inbound(&mut self, at: &CheckContext<'_>, member: &Member) -> Option<&mut Inbound> {
        Some(at.node_entry(&mut self.nodes).entry(at.record.node(member)?.id).or_default())
    }

    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        self.check_stream_starts(at, event);
        match event {
            Event::Received(from, &HubMessage::Batch { epoch, number, .. }) => {
                let Some(inbound) = self.inbound(at, from) else { return };
                let (next, beyond) = inbound.streams.entry(epoch).or_default();
                beyond.extend((number >= *next).then_some(number));
                while beyond.remove(next) {
                    *next += 1;
                }
            }
            Event::Received(_, HubMessage::Rumor { origin, batch, .. }) => {
                if let Some(inbound) = self.inbound(at, origin) {
                    inbound.rumors.insert(batch.log);
                }
            }
            Event::Sent(to, &HubMessage::BatchAck { epoch, number, .. }) => self.check_ack_order(at, to, epoch, number),
            Event::Sent(_, HubMessage::Batch { batch, .. }) if batch.prompt != Prompt::All => {
                check_ack_deferral(at, batch)
            }
            _ => {}
        }
    }

    /// STREAM: a stream begins with a listing. A stream ends when its receiver has acknowledged a part, and then shows
    /// no position. CROSSED: a hello that has only crossed the beginning of a stream ends nothing.
    fn check_stream_starts(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let streams = at.node_entry(&mut self.outbound);
        self.has_reacted |= matches!((event, &self.current_hello), (Event::Sent(to, _), Some((from, _))) if to == from);
        match event {
            Event::Sent(to, HubMessage::Batch { epoch, number, batch }) => {
                let out = streams.entry(to.clone()).or_default();
                let is_listing = *number > 0 || batch.snapshot != Snapshot::Not;
                at.check("STREAM", is_listing, || format!("the stream to {to} begins without a listing"));
                at.check("STREAM", *epoch > out.ended_stream_epoch, || {
                    format!("the node continues a stream that {to} has dropped")
                });
                out.has_grants |= !batch.grants.is_empty();

                if out.stream_epoch < *epoch {
                    out.stream_epoch = *epoch;
                    out.began = at.truth.now;
                }
            }
            // The node has dropped the member itself, and with the member its stream.
            Event::Sent(to, HubMessage::Hello(hello)) if hello.told == (0, 0) => {
                if let Some(out) = streams.get_mut(to) {
                    out.answered_stream_epoch = out.stream_epoch;
                }
            }
            Event::Other(Seen::View { view, .. }) => {
                let is_dropped = |member: &Member| !view.contains(member) && at.node.view_before().contains(member);
                for (_, out) in streams.iter_mut().filter(|(to, _)| is_dropped(to)) {
                    out.answered_stream_epoch = out.stream_epoch;
                }
            }
            Event::Received(from, body) => {
                let Some(out) = streams.get_mut(from) else { return };
                match body {
                    &HubMessage::BatchAck { epoch, .. } => {
                        out.acknowledged_stream_epoch = out.acknowledged_stream_epoch.max(epoch)
                    }
                    HubMessage::Batch { batch, .. } => {
                        out.has_grants |= !batch.grants.is_empty();
                        out.answered_stream_epoch = if batch.acks.is_empty() {
                            out.answered_stream_epoch
                        } else {
                            out.stream_epoch
                        };
                    }
                    HubMessage::Hello(hello) => match **hello {
                        Hello { position: Some((epoch, _)), .. } => {
                            out.answered_stream_epoch = out.answered_stream_epoch.max(epoch)
                        }
                        Hello { known: Some(_), .. } => {}
                        _ if out.acknowledged_stream_epoch == out.stream_epoch => {
                            self.current_hello = Some((from.clone(), HelloOutcome::EndsStream(out.stream_epoch)))
                        }
                        Hello { told: (sender_epoch, _), .. } => {
                            let epoch = out.stream_epoch;
                            let is_fresh = out.answered_stream_epoch < epoch
                                && !out.has_grants
                                && at.truth.now < out.began + MIN_DETECTION_TIME;
                            let has_own = self
                                .inbound(at, from)
                                .is_some_and(|it| it.streams.keys().all(|it| *it == sender_epoch));
                            self.current_hello =
                                (is_fresh && has_own).then(|| (from.clone(), HelloOutcome::KeepsStream(epoch)));
                        }
                    },
                    _ => {}
                }
            }
            // A switch to gossip begins new streams, also if the same step switches back.
            Event::Effect(Effect::Hook { event: HookEvent::SettingsChanged { .. }, .. }) => {
                self.current_hello
                    .take_if(|(_, outcome)| matches!(outcome, HelloOutcome::KeepsStream(_)));
            }
            Event::StepEnded => {
                let has_reacted = std::mem::take(&mut self.has_reacted);
                let Some((member, greeted)) = self.current_hello.take() else { return };
                let Some(out) = streams.get_mut(&member) else { return };
                match greeted {
                    HelloOutcome::EndsStream(_) if !has_reacted => {}
                    HelloOutcome::EndsStream(epoch) => out.ended_stream_epoch = epoch,
                    HelloOutcome::KeepsStream(epoch) => at.check("CROSSED", out.stream_epoch == epoch, || {
                        format!("a crossed hello of {member} begins a new stream")
                    }),
                }
            }
            _ => {}
        }
    }

    /// ORDER: a node acknowledges a batch only once that batch and all before it have arrived.
    fn check_ack_order(&mut self, at: &CheckContext<'_>, to: &Member, epoch: u32, number: u64) {
        let Some(Inbound { streams, rumors }) = self.inbound(at, to) else { return };
        let (next, beyond) = streams.entry(epoch).or_default();
        let arrived = *next + (beyond.range(..=number).count() + rumors.len()) as u64;
        at.check("ORDER", number < arrived, || format!("the node acknowledges batch {number} of {to} without {next}"));
    }
}

/// DEFER: no member may defer the acknowledgement of a stop, a pin, a grant, a mark or a new phase.
fn check_ack_deferral(at: &CheckContext<'_>, batch: &Batch) {
    let Batch { stops, assigns, grants, installed, phase, .. } = batch;
    let may_wait =
        stops.is_empty() && assigns.is_empty() && grants.is_empty() && installed.is_none() && phase.is_none();
    at.check("DEFER", may_wait, || format!("the node lets members defer the acknowledgement of {batch:?}"));
}

//! "Streams": the order of batches, and the batches whose acknowledgement may wait.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::id::Member;
use process_hub_core::internals::{Batch, HubMessage, Prompt};

use super::record::Process;
use super::{At, Event};

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<BTreeMap<Process, Inbound>>,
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
    fn inbound(&mut self, at: &At<'_>, member: &Member) -> Option<&mut Inbound> {
        Some(at.own(&mut self.nodes).entry(at.record.node(member)?.id).or_default())
    }

    pub(super) fn see(&mut self, at: &At<'_>, event: Event<'_>) {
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
                self.inbound(at, origin).into_iter().for_each(|inbound| _ = inbound.rumors.insert(batch.log));
            }
            Event::Sent(to, &HubMessage::BatchAck { epoch, number, .. }) => self.check_order(at, to, epoch, number),
            Event::Sent(_, HubMessage::Batch { batch, .. }) if batch.prompt != Prompt::All => check_deferral(at, batch),
            _ => {}
        }
    }

    /// ORDER: a node acknowledges a batch only once that batch and all before it have arrived.
    fn check_order(&mut self, at: &At<'_>, to: &Member, epoch: u32, number: u64) {
        let Some(Inbound { streams, rumors }) = self.inbound(at, to) else { return };
        let (next, beyond) = streams.entry(epoch).or_default();
        let arrived = *next + (beyond.range(..=number).count() + rumors.len()) as u64;
        at.check("ORDER", number < arrived, || format!("the node acknowledges batch {number} of {to} without {next}"));
    }
}

/// DEFER: no member may defer the acknowledgement of a stop, a pin, a grant, a mark or a new phase.
fn check_deferral(at: &At<'_>, batch: &Batch) {
    let Batch { stops, assigns, grants, installed, phase, .. } = batch;
    let may_wait =
        stops.is_empty() && assigns.is_empty() && grants.is_empty() && installed.is_none() && phase.is_none();
    at.check("DEFER", may_wait, || format!("the node lets members defer the acknowledgement of {batch:?}"));
}

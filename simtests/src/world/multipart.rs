//! Detects hosts that are in the middle of a multi-part transfer.

use process_hub_core::Node;
use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Effects, Input, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::{HandoverStep, HubMessage, Message, Snapshot};

use super::World;
use super::moment::Moment;
use crate::base::HostId;

/// The sender, if the input is part of a listing: the registry entries that a member sends in several messages.
pub(super) fn listing_sender(input: &Input) -> Option<Member> {
    match input {
        Input::Message { from, message: Packet(Message::Hub { body: HubMessage::Listing { .. }, .. }) } => {
            Some(from.clone())
        }
        _ => None,
    }
}

impl World {
    /// After a step, records a [`Moment::Part`] for each host that is midway through a transfer. That applies to `host`
    /// if it has sent one of several parts, and to `lister` (a member that is sending its registry entries) if `host`
    /// has asked it for the next part.
    pub(super) fn note_partial_transfers(&mut self, host: HostId, lister: Option<&Member>, effects: &Effects) {
        let mut receivers: Vec<&Member> = Vec::new();
        let mut sends_part = false;
        let mut asks = false;
        for effect in effects {
            let Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } = effect else { continue };
            match body {
                HubMessage::Batch { batch, .. } => {
                    sends_part |= receivers.contains(&to) || batch.snapshot == Snapshot::Part;
                    receivers.push(to);
                }
                HubMessage::Handover { step: HandoverStep::Chunk { bytes, .. }, .. } => {
                    sends_part |= bytes.len() == limits::CHUNK;
                }
                HubMessage::PullRange { .. } => asks |= lister == Some(to),
                _ => {}
            }
        }

        // A node that has sent a batch and has a timer due at once also counts as midway through a transfer.
        let goes_on = |node: &Node| node.next_timeout().is_some_and(|at| at <= self.hosts[host].clock.at(self.now));
        if sends_part || !receivers.is_empty() && self.node(host).is_some_and(goes_on) {
            self.moments.push((host, Moment::Part));
        }

        if let Some(lister) = lister.filter(|_| asks).and_then(|lister| self.host_named(&lister.node)) {
            self.moments.push((lister, Moment::Part));
        }
    }
}

//! Who is in the middle of something that takes several parts.

use process_hub_core::Node;
use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Effects, Input, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::{HandoverStep, HubMessage, Message, Snapshot};

use super::World;
use super::moment::Moment;
use crate::base::HostId;

/// Who says a listing, if the input is a part of one.
pub(super) fn lister(input: &Input) -> Option<Member> {
    match input {
        Input::Message { from, message: Packet(Message::Hub { body: HubMessage::Listing { .. }, .. }) } => {
            Some(from.clone())
        }
        _ => None,
    }
}

impl World {
    /// After a step: whether this host has said the first of several parts, or has been told that of a listing by `lister` and asks for the next one.
    pub(super) fn look_for_parts(&mut self, host: HostId, lister: Option<&Member>, effects: &Effects) {
        let mut told: Vec<&Member> = Vec::new();
        let (mut says, mut asks) = (false, false);
        for effect in effects.iter() {
            let Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } = effect else { continue };
            match body {
                HubMessage::Batch { batch, .. } => {
                    says |= told.contains(&to) || batch.snapshot == Snapshot::Part;
                    told.push(to);
                }
                HubMessage::Handover { step: HandoverStep::Chunk { bytes, .. }, .. } => {
                    says |= bytes.len() == limits::CHUNK;
                }
                HubMessage::PullRange { .. } => asks |= lister == Some(to),
                _ => {}
            }
        }
        // It has said something, and goes on at once.
        let goes_on = |node: &Node| node.next_timeout().is_some_and(|at| at <= self.hosts[host].clock.at(self.now));
        if says || !told.is_empty() && self.node(host).is_some_and(goes_on) {
            self.moments.push((host, Moment::Part));
        }
        if let Some(lister) = lister.filter(|_| asks).and_then(|lister| self.host_named(&lister.node)) {
            self.moments.push((lister, Moment::Part));
        }
    }
}

//! Simulates a malicious member, the *insider*. It corrupts some of its outgoing messages, or replaces them with
//! messages that it received earlier, and sends them under its own name or another member's. It uses its real links, so
//! receivers trust the messages.

use process_hub_core::internals::{HubMessage, Message, WireContext};

use super::World;
use super::quirks::{Occasion, QuirkKind, Roll};
use crate::base::HostId;
use crate::base::names::node_name;

/// The share of the insider's messages that are forged, in millionths.
const FORGED_SHARE: u32 = 200_000;
/// How many received messages the insider keeps for replay.
const MAX_CAPTURED: usize = 64;

impl World {
    /// Keeps a message that the insider received, for later replay.
    pub(super) fn capture(&mut self, host: HostId, message: &Message) {
        let (Message::Hub { body, .. } | Message::Relayed { body, .. } | Message::Relay { body, .. }) = message else {
            return;
        };
        if self.insider != Some(host) || !self.may_forge(body) {
            return;
        }

        if self.insider_captures.len() == MAX_CAPTURED {
            self.insider_captures.pop_front();
        }
        self.insider_captures.push_back(body.clone());
    }

    /// The message that a host really sends: `message`, or sometimes a forgery if the host is the insider.
    pub(super) fn forge(&mut self, host: HostId, peer: HostId, message: Message) -> Message {
        if self.insider != Some(host) || self.healed {
            return message;
        }
        let Message::Hub { hub, body } = &message else { return message };
        if !self.may_forge(body) {
            return message;
        }

        let of = node_name(peer);
        let Some(mut roll) = self
            .dice
            .roll_for(QuirkKind::Forged, FORGED_SHARE, Occasion::Send, host, of.as_str())
        else {
            return message;
        };

        let hub = hub.clone();
        let ways = if self.observer.truth.insider_impersonates { 4 } else { 3 };
        let forged = match roll.below(ways) {
            0 | 1 => flip_bits(&message, &mut roll),
            2 => self.pick_received_message(&mut roll).map(|body| Message::Hub { hub, body }),
            _ => {
                let other = roll.below(self.hosts.len());
                let origin = self.member(other).filter(|_| other != host && other != peer);
                let body = self.pick_received_message(&mut roll);
                origin.zip(body).map(|(origin, body)| Message::Relayed { origin, hub, body })
            }
        };

        if forged.is_some() {
            self.count("forged");
        }

        forged.unwrap_or(message)
    }

    /// Whether the insider may forge this message. Receivers cannot verify data that is forwarded for other members, so
    /// such data is forged only in runs where the insider impersonates others (`insider_impersonates`). Those runs check fewer
    /// guarantees.
    fn may_forge(&self, body: &HubMessage) -> bool {
        self.observer.truth.insider_impersonates || !carries_third_party_data(body)
    }

    fn pick_received_message(&self, roll: &mut Roll) -> Option<HubMessage> {
        let at = roll.below(self.insider_captures.len().max(1));
        self.insider_captures.get(at).cloned()
    }
}

/// Flips a few bits of a message. Returns `None` unless the result decodes to a different hub message. Also returns
/// `None` if the result carries data on behalf of other members and the original did not.
fn flip_bits(message: &Message, roll: &mut Roll) -> Option<Message> {
    let changed = super::codec::round_trip_mutated(message, |bytes| {
        for _ in 0..=roll.below(3) {
            let at = roll.below(bytes.len());
            bytes[at] ^= 1 << roll.below(8);
        }
    });

    let same = |changed: &Message| match (changed, message) {
        (Message::Hub { body: new, .. }, Message::Hub { body: old, .. }) => {
            carries_third_party_data(new) <= carries_third_party_data(old)
        }
        _ => false,
    };

    changed.ok().filter(|changed| same(changed) && changed != message)
}

/// Whether a message carries data on behalf of others: their changes, their specs, or an operator's order to forget a
/// node's name. Only a restart of the forgotten node undoes that order.
fn carries_third_party_data(body: &HubMessage) -> bool {
    let forgets = |context: &WireContext| context.names.iter().any(|incarnation| incarnation.forgotten);
    match body {
        HubMessage::Rumor { .. } => true,
        HubMessage::Batch { batch, .. } => !batch.starts.is_empty(),
        HubMessage::Listing { entries, context, .. } => !entries.is_empty() || forgets(context),
        HubMessage::Same { context, .. }
        | HubMessage::Digests { context, .. }
        | HubMessage::PullRange { context, .. } => forgets(context),
        HubMessage::Hello(hello) => hello.known.as_ref().is_some_and(|incarnation| incarnation.forgotten),
        _ => false,
    }
}

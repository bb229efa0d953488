//! Passes hub messages through a third member where two members have no link.

use core::mem;

use super::Node;
use crate::coordinator::HubInput;
use crate::driver::{Effect, Effects, Lane, Packet};
use crate::id::{HubId, Member, NodeId};
use crate::protocol::{HubMessage, Message};
use crate::swim::Route;
use crate::wire::version;

impl Node {
    /// Forwards a message between two members that have no link to each other.
    pub(super) fn relay(&mut self, from: Member, to: Member, hub: HubId, body: HubMessage, effects: &mut Effects) {
        if to == *self.member() {
            return self.hub_message(hub, HubInput::Message { from, body }, effects);
        }
        if matches!(body, HubMessage::CallReply { .. }) && sabotaged!(self, KeepAnswers) {
            return;
        }

        let (to, message) = match self.detector.route(&to) {
            Route::Direct => (to, Message::Relayed { origin: from, hub, body }),
            Route::Via(_) | Route::Nowhere => (from, Message::RelayFailed { to }),
        };
        let lane = if message.is_urgent() { Lane::Probe } else { Lane::Bulk };
        effects.push(Effect::Send { to, lane, message: Packet(message) });
    }

    /// Reroutes hub messages through a relay if this node has no link to their receiver. A relay decodes each message
    /// that it forwards, so its protocol version must support that message.
    pub(super) fn route_through_relays(&mut self, effects: &mut Effects, begin: usize) {
        for effect in effects.iter_mut_from(begin) {
            let Effect::Send { to, message: Packet(message), .. } = effect else { continue };
            if let Message::Hub { hub, body } = &*message {
                let speaks = |relay: &NodeId| self.hubs.get(hub).map_or(version::OLDEST, |hub| hub.protocol_of(relay));
                // The hub repeats its hello when the link opens. A hub that knows only joiners cannot wait that long:
                // its search would end, and the hub would found a second cluster.
                let waits = matches!(body, HubMessage::Hello(hello) if hello.answer)
                    && self.detector.expects_link(to)
                    && !self.hubs.get(hub).is_some_and(|hub| hub.peers().is_hello_urgent(to, self.now));
                if !waits
                    && let Route::Via(relay) = self.detector.route_among(to, |relay| speaks(relay) >= body.since())
                {
                    let target = mem::replace(to, relay);
                    if let Message::Hub { hub, body } = mem::replace(message, Message::Keepalive) {
                        *message = Message::Relay { to: target, hub, body };
                    }
                }
            }

            if message.is_for_hubs() {
                self.detector.frame_sent(self.now, to);
            }
        }
    }
}

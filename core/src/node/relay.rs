//! Passes hub messages through a third member where two members have no link.

use core::mem;

use super::Node;
use crate::coordinator::HubInput;
use crate::driver::{Effect, Effects, Lane, Packet};
use crate::id::{HubId, Member};
use crate::membership::swim::Route;
use crate::wire::protocol::{HubMessage, Message};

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
        let lane = if message.is_urgent() { Lane::Probe } else { message.lane() };
        effects.push(Effect::Send { to, lane, message: Packet(message) });
    }

    /// Reroutes hub messages through a relay if this node has no link to their receiver.
    pub(super) fn route_through_relays(&mut self, effects: &mut Effects, begin: usize) {
        for effect in effects.iter_mut_from(begin) {
            let Effect::Send { to, message: Packet(message), .. } = effect else { continue };
            if let Message::Hub { hub, body } = &*message
                && !self.awaits_link(to, hub, body)
                && let Route::Via(relay) = self.detector.route(to)
            {
                let target = mem::replace(to, relay);
                if let Message::Hub { hub, body } = mem::replace(message, Message::Keepalive) {
                    *message = Message::Relay { to: target, hub, body };
                }
            }

            if message.is_for_hubs() {
                self.detector.frame_sent(self.now, to, message);
            }
        }
    }

    /// Whether a message should rather be lost than relayed. The hub repeats its hello when the link opens. A hub that
    /// knows only joiners cannot wait that long: its search would end, and the hub would found a second cluster.
    fn awaits_link(&self, to: &Member, hub: &HubId, body: &HubMessage) -> bool {
        matches!(body, HubMessage::Hello(hello) if hello.answer)
            && self.detector.expects_link(to)
            && !self.hubs.get(hub).is_some_and(|hub| hub.peers().is_hello_urgent(to, self.now))
    }

    /// Handles the report of the relay `via` that it has no link to `to` either.
    pub(super) fn relay_failed(&mut self, via: &Member, to: &Member) {
        self.detector.relay_failed(self.now, via, to);
        for hub in self.hubs.values_mut() {
            hub.membership_mut().relay_failed(self.now, to);
        }
    }
}

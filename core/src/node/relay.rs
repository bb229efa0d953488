//! Passes hub messages through a third member where two members have no link.

use alloc::vec::Vec;
use core::mem;

use super::Node;
use crate::coordinator::HubInput;
use crate::driver::{Effect, Effects, Lane, Packet};
use crate::id::{HubId, Member, NodeId};
use crate::membership::swim::Route;
use crate::wire::protocol::{HubMessage, Message};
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
            if let Message::Hub { hub, body } = &*message
                && !self.awaits_link(to, hub, body)
            {
                match self.route_in(hub, to, body.since()) {
                    Route::Direct => {}
                    Route::Via(relay) => {
                        let target = mem::replace(to, relay);
                        if let Message::Hub { hub, body } = mem::replace(message, Message::Keepalive) {
                            *message = Message::Relay { to: target, hub, body };
                        }
                    }
                    // This message is lost, and its repetition must not be.
                    Route::Nowhere => self.review_relays(hub, to),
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

    /// The route of a hub's message that needs the protocol version `since`.
    fn route_in(&self, hub: &HubId, to: &Member, since: u16) -> Route {
        let speaks = |relay: &NodeId| self.hubs.get(hub).map_or(version::OLDEST, |hub| hub.protocol_of(relay));
        self.detector.route_among(to, |relay| speaks(relay) >= since)
    }

    /// Lets a hub know the newest protocol version that a relay still carries to `to`, if any relay is left.
    fn review_relays(&mut self, hub: &HubId, to: &Member) {
        let is_relayed = |since: u16| matches!(self.route_in(hub, to, since), Route::Via(_));
        if is_relayed(version::OLDEST)
            && let Some(newest) = version::VERSIONS.rev().find(|since| is_relayed(*since))
            && let Some(hub) = self.hubs.get_mut(hub)
        {
            hub.membership_mut().note_relay_protocol(to, newest);
        }
    }

    /// Handles a message of `origin` that has come through `via`, and so proves a route of that relay's version.
    pub(super) fn relay_worked(&mut self, via: &Member, origin: &Member, hub: &HubId) {
        self.detector.record_relayed(via, origin);

        let Some(hub) = self.hubs.get_mut(hub) else { return };
        let version = hub.protocol_of(&via.node);
        let known = hub.peers().of(origin).and_then(|peer| peer.channel.relay_protocol());
        if known.is_some_and(|known| known < version) {
            hub.membership_mut().note_relay_protocol(origin, version);
        }
    }

    /// Handles the report of the relay `via` that it has no link to `to` either.
    pub(super) fn relay_failed(&mut self, via: &Member, to: &Member) {
        self.detector.relay_failed(self.now, via, to);

        // Only older relays may be left. A rare message would try the failed relay again and again.
        let hubs: Vec<HubId> = self.hubs.keys().cloned().collect();
        for id in hubs {
            self.review_relays(&id, to);
            if let Some(hub) = self.hubs.get_mut(&id) {
                hub.membership_mut().relay_failed(self.now, to);
            }
        }
    }
}

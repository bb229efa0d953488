//! Simulates misaddressed messages, which must not change any state. The transport keeps frames from reaching the wrong
//! node, so the core can see only three kinds: a message for an unknown hub, a request to relay a message to an earlier
//! incarnation of the receiver, and a relayed message that names the receiver as its sender.

use process_hub_core::Hub;
use process_hub_core::driver::{Input, Packet};
use process_hub_core::id::{Boot, HubId, Member};
use process_hub_core::internals::Message;

use super::World;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;

/// The id of a hub that no node has opened.
fn unknown_hub() -> HubId {
    match HubId::new("nowhere") {
        Ok(id) => id,
        Err(error) => unreachable!("a short name: {error}"),
    }
}

impl World {
    /// Occasionally delivers a misaddressed copy ahead of a message, and checks that it changes no hub.
    pub(super) fn misdeliver(&mut self, host: HostId, from: &Member, message: &Message) {
        let Message::Hub { hub, body } = message else { return };
        let rate = if self.healed { 0 } else { self.net_faults.misdelivered };
        let of = from.node.as_str();
        let Some(mut roll) = self.dice.roll_for(QuirkKind::Misdelivered, rate, Occasion::Envelope, host, of) else {
            return;
        };
        let Some(me) = self.member(host) else { return };

        let hub = hub.clone();
        let body = body.clone();
        let wrong = match roll.below(3) {
            0 => Message::Hub { hub: unknown_hub(), body },
            1 => Message::Relay { to: Member { boot: Boot(me.boot.0 - 1), ..me }, hub, body },
            _ => Message::Relayed { origin: me, hub, body },
        };

        self.count("misdelivered");
        let hubs = |world: &Self| world.node(host).map(|node| node.hubs().cloned().collect::<Vec<Hub>>());
        let before = hubs(self);
        self.is_misdelivering = true;
        self.step(host, Input::Message { from: from.clone(), message: Packet(wrong) });
        self.is_misdelivering = false;

        if self.is_up(host) && hubs(self) != before {
            let text = format!("n{} takes a message for somebody else for its own", host + 1);
            self.observer.fail("ROBUST", self.now, text);
        }
    }
}

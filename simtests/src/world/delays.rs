//! Delays that the simulated driver adds: gaps between frames, very late acknowledgements, and child events that reach
//! the node only after it has made another decision.

use process_hub_core::internals::{HandoverStep, HubMessage, Message};

use super::World;
use super::dice::{Occasion, Oddity};
use super::event::Event;
use super::host::Arrival;
use super::net::Letter;
use crate::base::HostId;
use crate::base::names::node_name;

/// The longest delay of an acknowledgement, in microseconds. It is long enough that the peer has discarded its record
/// of the acknowledged message by then.
const LONGEST: u64 = 20_000_000;
/// The longest delay of a child event in the driver, in microseconds.
const LATE: u64 = 300_000;

fn acknowledges(body: &HubMessage) -> bool {
    match body {
        HubMessage::BatchAck { .. } => true,
        HubMessage::Handover { step, .. } => matches!(step, HandoverStep::Ack { .. } | HandoverStep::Taken(_)),
        _ => false,
    }
}

impl World {
    /// Occasionally delays an acknowledgement, and returns true if so. It then arrives as a relayed message, so later
    /// messages overtake it.
    pub(super) fn is_acknowledged_late(&mut self, host: HostId, peer: HostId, letter: &Letter) -> bool {
        let Message::Hub { hub, body } = &letter.message else { return false };
        if self.healed || !acknowledges(body) {
            return false;
        }
        let (rate, of) = (self.net_faults.acknowledged_late, node_name(peer));
        let Some(mut roll) =
            self.dice.roll_for(Oddity::AcknowledgedLate, rate, Occasion::Acknowledge, host, of.as_str())
        else {
            return false;
        };
        let Some(origin) = self.member(host) else { return false };
        self.count("acknowledged_late");
        let message = Message::Relayed { origin, hub: hub.clone(), body: body.clone() };
        self.arrives_after(roll.span(100_000, LONGEST), peer, host, Letter { message, ..*letter });
        true
    }

    /// Delivers a child event to its node. Events keep their order, so a delayed one also holds back those behind it.
    pub(super) fn say(&mut self, host: HostId, said: Arrival) {
        let rate = if self.healed { 0 } else { self.child_faults.told_late };
        let odd =
            self.dice.roll_for(Oddity::ToldLate, rate, Occasion::Tell, host, "").map(|mut roll| roll.span(10, LATE));
        let now = self.now;
        let Some(life) = self.hosts[host].life.as_mut() else { return };
        if odd.is_none() && life.told.is_empty() {
            return self.arrive(host, said);
        }
        life.told_until = life.told_until.max(now + odd.unwrap_or(0));
        life.told.push_back(said);
        let (at, life) = (life.told_until, life.number);
        if odd.is_some() {
            self.count("told_late");
        }
        self.queue.push(at, Event::Told { host, life });
    }

    pub(super) fn deliver_delayed_event(&mut self, host: HostId, life: u32) {
        let this = self.hosts[host].life.as_mut().filter(|this| this.number == life);
        if let Some(said) = this.and_then(|this| this.told.pop_front()) {
            self.arrive(host, said);
        }
    }

    /// The latest time to which the minimum gap between frames (`apart`) may postpone a frame's arrival. This limit
    /// keeps the frame within the maximum network delay that the checks assume.
    pub(super) fn latest(&self) -> u64 {
        if self.apart == 0 { 0 } else { self.now + self.config.bounds.delay / 2 }
    }
}

//! Delays that the simulated driver adds: gaps between frames, very late acknowledgements, and child events that reach
//! the node only after it has made another decision.

use process_hub_core::internals::{HandoverStep, HubMessage, Message};

use super::World;
use super::event::Event;
use super::host::Arrival;
use super::net::InFlight;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;
use crate::base::names::node_name;

/// The longest delay of an acknowledgement, in microseconds. It is long enough that the peer has discarded its record
/// of the acknowledged message by then.
const MAX_ACK_DELAY: u64 = 20_000_000;
/// The longest delay of a child event in the driver, in microseconds.
const MAX_EVENT_DELAY: u64 = 300_000;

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
    pub(super) fn is_acknowledged_late(&mut self, host: HostId, peer: HostId, letter: &InFlight) -> bool {
        let Message::Hub { hub, body } = &letter.message else { return false };
        if self.healed || !acknowledges(body) {
            return false;
        }
        let (rate, of) = (self.net_faults.acknowledged_late, node_name(peer));
        let Some(mut roll) =
            self.dice.roll_for(QuirkKind::AcknowledgedLate, rate, Occasion::Acknowledge, host, of.as_str())
        else {
            return false;
        };
        let Some(origin) = self.member(host) else { return false };
        self.count("acknowledged_late");
        let message = Message::Relayed { origin, hub: hub.clone(), body: body.clone() };
        self.arrives_after(roll.span(100_000, MAX_ACK_DELAY), peer, host, InFlight { message, ..*letter });
        true
    }

    /// Delivers a child event to its node. Events keep their order, so a delayed one also holds back those behind it.
    pub(super) fn send_child_event(&mut self, host: HostId, arrival: Arrival) {
        let rate = if self.healed { 0 } else { self.child_faults.event_delayed };
        let quirk = self
            .dice
            .roll_for(QuirkKind::ToldLate, rate, Occasion::ChildEvent, host, "")
            .map(|mut roll| roll.span(10, MAX_EVENT_DELAY));
        let now = self.now;
        let Some(process) = self.hosts[host].process.as_mut() else { return };
        if quirk.is_none() && process.delayed_events.is_empty() {
            return self.arrive(host, arrival);
        }
        process.delayed_until = process.delayed_until.max(now + quirk.unwrap_or(0));
        process.delayed_events.push_back(arrival);
        let (at, incarnation) = (process.delayed_until, process.number);
        if quirk.is_some() {
            self.count("told_late");
        }
        self.queue.push(at, Event::DelayedChildReport { host, incarnation });
    }

    pub(super) fn deliver_delayed_event(&mut self, host: HostId, incarnation: u32) {
        let this = self.hosts[host].process.as_mut().filter(|this| this.number == incarnation);
        if let Some(arrival) = this.and_then(|this| this.delayed_events.pop_front()) {
            self.arrive(host, arrival);
        }
    }

    /// The latest time to which the minimum gap between frames (`frame_gap`) may postpone a frame's arrival. This limit
    /// keeps the frame within the maximum network delay that the checks assume.
    pub(super) fn latest_arrival(&self) -> u64 {
        if self.frame_gap == 0 { 0 } else { self.now + self.config.bounds.delay / 2 }
    }
}

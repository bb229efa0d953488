//! Messages that arrive outside the order of their link: late, or a second time. Only the incarnation for which such a
//! message was meant gets it, because a relay knows which incarnation it is linked to.

use std::collections::BTreeMap;

use process_hub_core::id::Member;
use process_hub_core::internals::{HandoverStep, HubMessage, Message};

use super::{Context, InFlight};
use crate::base::HostId;
use crate::base::names::node_name;
use crate::world::event::{Event, ProcessId};
use crate::world::quirks::{Occasion, QuirkKind};

/// The longest delay of an acknowledgement, in microseconds. It is long enough that the peer has discarded its record
/// of the acknowledged message by then.
const MAX_ACK_DELAY: u64 = 20_000_000;

fn acknowledges(body: &HubMessage) -> bool {
    match body {
        HubMessage::BatchAck { .. } => true,
        HubMessage::Handover { step, .. } => matches!(step, HandoverStep::Ack { .. } | HandoverStep::Taken(_)),
        _ => false,
    }
}

/// The sender and the receiver of a frame.
type Route = (HostId, ProcessId);

#[derive(Debug, Default)]
pub(crate) struct Detours {
    late: Vec<Option<(Route, InFlight)>>,
    /// The last relayed call of each caller to each process, with its relay.
    calls: BTreeMap<(ProcessId, Member), (HostId, InFlight)>,
}

impl Detours {
    fn send(&mut self, cx: &mut Context<'_>, wait: u64, route: Route, letter: InFlight) {
        cx.schedule(wait, Event::LateFrame { index: self.late.len() });
        self.late.push(Some((route, letter)));
    }

    /// Occasionally delays an acknowledgement, and returns true if so. It then arrives as a relayed message.
    pub(crate) fn delay_ack(&mut self, cx: &mut Context<'_>, origin: &Member, route: Route, letter: &InFlight) -> bool {
        let Message::Hub { hub, body } = &letter.message else { return false };
        if cx.healed || !acknowledges(body) {
            return false;
        }

        let rate = cx.net_faults.acknowledged_late;
        let (from, (to, _)) = route;
        let roll =
            cx.dice
                .roll_for(QuirkKind::AcknowledgedLate, rate, Occasion::Acknowledge, from, node_name(to).as_str());
        let Some(mut roll) = roll else { return false };

        cx.count("acknowledged_late");
        let message = Message::Relayed { origin: origin.clone(), hub: hub.clone(), body: body.clone() };
        self.send(cx, roll.span(100_000, MAX_ACK_DELAY), route, InFlight { message, ..*letter });
        true
    }

    /// Draws whether a relayed frame is duplicated or delayed. Returns true if it is delayed.
    pub(crate) fn delay_or_duplicate(&mut self, cx: &mut Context<'_>, (from, to): Route, letter: &InFlight) -> bool {
        let Message::Relayed { origin, body, .. } = &letter.message else { return false };
        cx.count("relayed_frame");
        if matches!(body, HubMessage::Call(_) | HubMessage::Mail { .. }) {
            self.calls.insert((to, origin.clone()), (from, letter.clone()));
        }

        let mut roll = cx.dice.roll(Occasion::Relay, to.0, node_name(from).as_str());
        let late = cx.dice.occurs(&roll, QuirkKind::RelayedLate, cx.net_faults.relayed_late);
        if late || cx.dice.occurs(&roll, QuirkKind::RelayedTwice, cx.net_faults.relayed_twice) {
            cx.count(if late { "relayed_frame_late" } else { "relayed_frame_twice" });
            self.send(cx, roll.span(1_000, 20_000_000), (from, to), letter.clone());
        }

        late
    }

    /// Repeats the last relayed call of a caller that has returned to the view. Drawn repeats seldom come then.
    pub(crate) fn repeat_call(&mut self, cx: &mut Context<'_>, to: ProcessId, caller: &Member) {
        if let Some((relay, letter)) = self.calls.remove(&(to, caller.clone())) {
            cx.count("relayed_call_after_return");
            self.send(cx, 1_000, (relay, to), letter);
        }
    }

    pub(crate) fn take(&mut self, index: usize) -> Option<(Route, InFlight)> {
        self.late[index].take()
    }

    /// Drops the messages that are under way, and returns their numbers.
    pub(crate) fn lose_all(&mut self) -> Vec<u64> {
        self.late.iter_mut().filter_map(|frame| Some(frame.take()?.1.number)).collect()
    }
}

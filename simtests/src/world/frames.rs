//! The messages between a node and its links: their faults, their checks, and their record in the history.

use bytes::Bytes;
use process_hub_core::driver::{Effect, Input, Lane, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, Message, decode, encode_in};

use super::World;
use super::event::Event;
use super::host::Arrival;
use super::net::{InFlight, Socket, SocketId};
use super::quirks::{Occasion, QuirkKind};
use super::sockets::SocketEvent;
use super::traffic::MessageClass;
use crate::base::HostId;
use crate::base::names::node_name;

impl World {
    pub(super) fn send(&mut self, host: HostId, to: Member, lane: Lane, message: Message) {
        let Some(peer) = self.host_named(&to.node) else { return };
        let number = self.history.as_mut().map_or(0, |history| history.sent(self.now, host, peer, &message));
        let Some(link) = self.open_link(host, peer).filter(|link| link.member == to) else {
            self.record_lost(number, "there was no link");
            return self.apply_to_links(host, Effect::Send { to, lane, message: Packet(message) });
        };
        let (socket, is_full) = (link.socket, link.is_congested && lane == Lane::Bulk);
        self.sent[host] += 1;
        if let Some(pulse) = self.pulse(host, socket) {
            pulse.note_write();
        }
        if let Some(traffic) = &mut self.traffic {
            *traffic.entry(MessageClass::of(&message)).or_default() += 1;
        }
        if let Message::Hub { body: HubMessage::Batch { batch, .. }, .. } = &message
            && !(batch.starts.is_empty() && batch.stops.is_empty() && batch.rows.is_empty() && batch.gone.is_empty())
        {
            self.batches += 1;
        }
        let message = self.forge(host, peer, message);
        self.check_codec(&message);
        self.check_version(socket, &message);
        let letter = InFlight { number, message };
        if self.is_acknowledged_late(host, peer, &letter) {
            return;
        }
        if is_full {
            self.count("frame_dropped_by_congestion");
            self.record_lost(number, "the queue of its link was full");
        } else if self.history.is_some() {
            self.record_queued(socket, number, &letter.message);
        }
        self.apply_to_links(host, Effect::Send { to, lane, message: Packet(letter.message) });
    }

    /// Checks that a message survives its encoding, in runs that have `codec` enabled.
    fn check_codec(&mut self, message: &Message) {
        if self.net_faults.uses_codec {
            self.count("codec_round_trip");
            let decoded = super::codec::round_trip(message);
            if decoded.as_ref() != Ok(message) {
                self.observer.fail("ROBUST", self.now, format!("a message does not survive its encoding: {decoded:?}"));
            }
        }
    }

    /// Remembers a message's bytes, by which the history recognises its arrival: the send queue reorders messages.
    pub(super) fn record_queued(&mut self, id: SocketId, number: u64, message: &Message) {
        let mut bytes = Vec::new();
        let encoded = self.version_of(id).and_then(|version| encode_in(version, message, &mut bytes).ok());
        match encoded.and(self.net.sockets.get_mut(&id)) {
            Some(socket) => socket.recorded.push((number, bytes)),
            None => self.record_lost(number, "its link broke"),
        }
    }

    /// Records all messages of a socket as lost that have not been received.
    pub(super) fn lose_recorded(&mut self, id: SocketId, why: &str) {
        let recorded = self.net.sockets.get_mut(&id).map(|socket| std::mem::take(&mut socket.recorded));
        recorded.into_iter().flatten().for_each(|(number, _)| self.record_lost(number, why));
    }

    /// Records a lost message in the history, if one is kept.
    pub(crate) fn record_lost(&mut self, number: u64, why: &str) {
        if let Some(history) = &mut self.history {
            history.lost(self.now, number, why);
        }
    }

    /// Handles a frame that the links have read from a socket.
    pub(super) fn receive(&mut self, host: HostId, id: SocketId, from: Member, bytes: Bytes) {
        let Some(Socket { host: peer, recorded, .. }) = self.net.sockets.get_mut(&id.peer()) else { return };
        let at = recorded.iter().position(|(_, sent)| bytes == *sent);
        let (peer, number) = (*peer, at.map_or(0, |at| recorded.remove(at).0));
        let letter = match decode(&bytes) {
            Ok(message) => InFlight { number, message },
            Err(_) if self.insider.is_some() => return self.step(host, Input::Frame { from, bytes }),
            Err(error) => {
                let text = format!("a message that was sent does not decode: {error}");
                return self.observer.fail("ROBUST", self.now, text);
            }
        };
        if let Some(pulse) = self.pulse(host, id).filter(|_| letter.message.is_urgent()) {
            pulse.take_news();
        }
        if matches!(letter.message, Message::Relayed { .. }) && self.delay_or_duplicate(peer, host, &letter) {
            return;
        }
        let Some(bytes) = self.corrupt(host, &from, &bytes) else { return self.deliver_to_node(host, from, letter) };
        self.record_lost(number, "it was corrupted");
        match decode(&bytes).map_err(|error| error.to_string()) {
            // The transport's checksum catches what the decoder cannot.
            Ok(_) => {
                self.count("corruption_that_decodes");
                self.handle_socket_event(host, id, SocketEvent::Closed);
            }
            Err(error) if error.is_empty() => {
                self.observer.fail("ROBUST", self.now, "an error without words".to_owned())
            }
            Err(_) => self.step(host, Input::Frame { from, bytes }),
        }
    }

    /// Delivers a message to a node.
    pub(super) fn deliver_to_node(&mut self, host: HostId, from: Member, letter: InFlight) {
        // Sometimes deliver a misaddressed copy first. That runs an extra step, so it must happen before the history
        // records the real message's arrival.
        self.misdeliver(host, &from, &letter.message);
        if let Some(history) = &mut self.history {
            history.arriving(letter.number);
        }
        self.capture(host, &letter.message);
        self.step(host, Input::Message { from, message: Packet(letter.message) });
    }

    /// Occasionally returns a corrupted copy of a frame: a bit is flipped, and bytes may be cut off or reordered.
    fn corrupt(&mut self, host: HostId, from: &Member, bytes: &[u8]) -> Option<Bytes> {
        let rate = if self.healed { 0 } else { self.net_faults.corrupted };
        let mut roll = self.dice.roll_for(QuirkKind::Corrupted, rate, Occasion::Frame, host, from.node.as_str())?;
        self.count("frame_corrupted");
        let (mut bytes, at) = (bytes.to_vec(), roll.below(bytes.len()));
        bytes[at] ^= 1 << roll.below(8);
        match roll.below(4) {
            0 | 1 => bytes.truncate(at + 1),
            2 => bytes.rotate_left(at),
            _ => {}
        }
        Some(bytes.into())
    }

    /// Draws whether a relayed frame is duplicated or delayed. Returns true if it is delayed.
    fn delay_or_duplicate(&mut self, from: HostId, to: HostId, letter: &InFlight) -> bool {
        self.count("relayed_frame");
        if let Message::Relayed {
            origin,
            body: HubMessage::Call { .. } | HubMessage::CallWithTerms { .. } | HubMessage::Mail { .. },
            ..
        } = &letter.message
        {
            self.relayed_calls.insert((to, self.hosts[to].incarnation, origin.clone()), (from, letter.clone()));
        }
        let mut roll = self.dice.roll(Occasion::Relay, to, node_name(from).as_str());
        let late = self.dice.occurs(&roll, QuirkKind::RelayedLate, self.net_faults.relayed_late);
        if !late && !self.dice.occurs(&roll, QuirkKind::RelayedTwice, self.net_faults.relayed_twice) {
            return false;
        }
        self.count(if late { "relayed_frame_late" } else { "relayed_frame_twice" });
        self.arrives_after(roll.span(1_000, 20_000_000), to, from, letter.clone());
        late
    }

    /// Repeats the last relayed call of each caller that has returned to a host's view. Drawn repeats seldom come then.
    pub(super) fn repeat_calls(&mut self, host: HostId, view: &[Member]) {
        for caller in view {
            if !self.observer.truth.hosts[host].view.contains(caller)
                && let Some((relay, letter)) =
                    self.relayed_calls.remove(&(host, self.hosts[host].incarnation, caller.clone()))
            {
                self.count("relayed_call_after_return");
                self.arrives_after(1_000, host, relay, letter);
            }
        }
    }

    /// Delivers a message after `wait`, outside the link's order. Only the receiver's current incarnation gets it,
    /// because a relay knows which incarnation it is linked to.
    pub(super) fn arrives_after(&mut self, wait: u64, to: HostId, from: HostId, letter: InFlight) {
        let index = self.late_frames.len();
        self.late_frames.push(Some((to, self.hosts[to].incarnation, from, letter)));
        self.queue.push(self.now + wait, Event::LateFrame { index });
    }

    pub(crate) fn late_frame_due(&mut self, index: usize) {
        let Some((to, incarnation, from, letter)) = self.late_frames[index].take() else { return };
        if self.hosts[to].incarnation != incarnation {
            return self.record_lost(letter.number, "its receiver is no more");
        }
        self.arrive(to, Arrival::LateFrame { from, letter });
    }
}

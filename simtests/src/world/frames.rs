//! The messages between a node and its links: their faults, their checks, and their record in the history.

use bytes::Bytes;
use process_hub_core::driver::{Effect, Input, Lane, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, Message, decode};

use super::World;
use super::context::context;
use super::host::Arrival;
use super::net::{InFlight, SocketId};
use super::quirks::{Occasion, QuirkKind};
use super::sockets::SocketEvent;
use super::traffic::MessageClass;
use crate::base::HostId;

impl World {
    pub(super) fn send(&mut self, host: HostId, to: Member, lane: Lane, message: Message) {
        let Some(peer) = self.host_named(&to.node) else { return };
        let number = self
            .history
            .as_mut()
            .map_or(0, |history| history.sent(self.now, host, peer, &message));
        let Some(link) = self.open_link(host, peer).filter(|link| link.member == to) else {
            self.record_lost(number, "there was no link");
            return self.apply_to_links(host, Effect::Send { to, lane, message: Packet(message) });
        };

        let socket = link.socket;
        let is_full = link.is_congested && lane == Lane::Mail;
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
        let sender = self.hosts[host].process.as_ref();
        let route = (host, (peer, self.hosts[peer].incarnation));
        if sender.is_some_and(|it| self.detours.delay_ack(context!(self), it.node.member(), route, &letter)) {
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

    /// Checks that a message survives its encoding, in runs that have `codec` enabled. Any run checks its calls, since
    /// few of them are large.
    fn check_codec(&mut self, message: &Message) {
        if let Message::Hub { body: HubMessage::Call(_), .. } = message
            && !super::codec::agrees_without_copy(message)
        {
            self.observer
                .fail("ROBUST", self.now, "a call changes if its payload is not copied".to_owned());
        }

        if self.net_faults.uses_codec {
            self.count("codec_round_trip");
            let decoded = super::codec::round_trip(message);
            if decoded.as_ref() != Ok(message) {
                self.observer
                    .fail("ROBUST", self.now, format!("a message does not survive its encoding: {decoded:?}"));
            }
        }
    }

    pub(super) fn record_queued(&mut self, id: SocketId, number: u64, message: &Message) {
        if self.net.record(id, number, message).is_none() {
            self.record_lost(number, "its link broke");
        }
    }

    /// Records a lost message in the history, if one is kept.
    pub(crate) fn record_lost(&mut self, number: u64, why: &str) {
        if let Some(history) = &mut self.history {
            history.lost(self.now, number, why);
        }
    }

    /// Handles a frame that the links have read from a socket.
    pub(super) fn receive(&mut self, host: HostId, id: SocketId, from: Member, bytes: Bytes) {
        let Some((peer, number)) = self.net.recognise(id, &bytes) else { return };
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

        if self
            .detours
            .delay_or_duplicate(context!(self), (peer, (host, self.hosts[host].incarnation)), &letter)
        {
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
        let mut roll = self
            .dice
            .roll_for(QuirkKind::Corrupted, rate, Occasion::Frame, host, from.node.as_str())?;
        self.count("frame_corrupted");

        let mut bytes = bytes.to_vec();
        let at = roll.below(bytes.len());
        bytes[at] ^= 1 << roll.below(8);
        match roll.below(4) {
            0 | 1 => bytes.truncate(at + 1),
            2 => bytes.rotate_left(at),
            _ => {}
        }

        Some(bytes.into())
    }

    pub(crate) fn late_frame_due(&mut self, index: usize) {
        let Some(((from, (to, incarnation)), letter)) = self.detours.take(index) else { return };
        if self.hosts[to].incarnation != incarnation {
            return self.record_lost(letter.number, "its receiver is no more");
        }
        self.arrive(to, Arrival::LateFrame { from, letter });
    }
}

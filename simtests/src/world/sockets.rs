//! Simulated TCP. A connection carries bytes in order and at a finite rate, and may lose the last ones when it closes.

use process_hub_core::links::LinkId;
use process_hub_core::wire::PREFIX;

use super::World;
use super::event::Event;
use super::flood::is_filler;
use super::host::Arrival;
use super::net::{Socket, SocketId, SocketState};
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;
use crate::base::names::{address, alias, node_name};
use crate::base::random::{Purpose, Random};

/// A socket takes no further frame while the other process has this many bytes to read.
const BUFFER_BYTES: usize = 1 << 20;

/// Each direction of a connection carries a gigabit per second.
const NANOS_PER_BYTE: u64 = 8;

/// The retransmission interval of a connection attempt that gets no answer, in microseconds.
const RETRANSMIT_INTERVAL: u64 = 200_000;

/// How often closing a link loses some of the frames in flight, in millionths.
const TAIL_LOSS_RATE: u32 = 800_000;

/// The news that a socket has for its process.
#[derive(Clone, Debug)]
pub(crate) enum SocketEvent {
    Accepted,
    Writable,
    Received { frame: Vec<u8>, is_urgent: bool, is_gossip: bool },
    Refused,
    Closed,
}

impl World {
    /// Draws the latency of a frame that is sent now, including jitter.
    fn draw_latency(&mut self, from: HostId, to: HostId) -> u64 {
        let delay = self.net.delay(from, to);
        let jitter = delay.saturating_mul(self.net_faults.jitter) / 1_000_000;
        let nth = self.net.count_latency_draw(from, to);
        let key = [from as u64, to as u64, nth];
        delay + Random::keyed(self.config.seed, Purpose::Network, key).between(0, jitter)
    }

    fn add_socket(&mut self, id: SocketId, host: HostId, peer: HostId, state: SocketState) {
        let (encoding, protocol) = (self.hosts[host].encoding, self.protocol(host));
        self.net.sockets.insert(id, Socket { host, peer, state, encoding, protocol, ..Socket::default() });
    }

    pub(super) fn notify_process(&mut self, id: SocketId, event: SocketEvent) {
        if let Some(socket) = self.net.sockets.get(&id).filter(|socket| socket.is_live()) {
            self.arrive(socket.host, Arrival::Socket(id, event));
        }
    }

    pub(super) fn connect(&mut self, host: HostId, link: LinkId, addr: &str) {
        let to = (0..self.hosts.len()).find(|other| address(*other) == addr || alias(&address(*other)) == addr);
        let to = to.filter(|_| self.look_up(host, addr));
        let id = SocketId { dial: self.net.dials.len(), is_accepted: false };
        self.net.dials.push(to);
        self.add_socket(id, host, to.unwrap_or(host), SocketState::Connecting);
        self.register_socket(host, id, link);
        if to.is_some() {
            self.queue.push(self.now, Event::Syn(id));
        }
        self.queue.push(self.now + self.config.dial_timeout, Event::ConnectTimeout(id));
    }

    /// The dialled machine accepts a connection even while its process is paused.
    pub(super) fn syn_due(&mut self, id: SocketId) {
        let Some(&Socket { host, peer, .. }) = self.net.sockets.get(&id) else { return };
        if self.net.is_cut(host, peer) || self.net.is_cut(peer, host) || !self.hosts[peer].powered {
            return self.queue.push(self.now + RETRANSMIT_INTERVAL, Event::Syn(id));
        }
        if !self.is_up(peer) {
            let at = self.now + self.draw_latency(host, peer) + self.draw_latency(peer, host);
            return self.queue.push(at, Event::Refuse(id));
        }
        self.net.sockets.entry(id).and_modify(|socket| socket.state = SocketState::Open);
        self.add_socket(id.peer(), peer, host, SocketState::Open);
        self.notify_process(id.peer(), SocketEvent::Accepted);
        self.notify_process(id, SocketEvent::Writable);
    }

    pub(super) fn connect_timeout(&mut self, id: SocketId) {
        if self.net.sockets.get(&id).is_some_and(|socket| socket.state == SocketState::Connecting) {
            self.reset(id);
        }
    }

    /// Takes the first frame of `bytes` if the socket has room, or if the process `waits` for room. Returns the number
    /// of bytes taken.
    pub(super) fn write_socket(&mut self, id: SocketId, bytes: &[u8], waits: bool) -> usize {
        let (Some(socket), Some(prefix)) = (self.net.sockets.get_mut(&id), bytes.first_chunk()) else { return 0 };
        if socket.state != SocketState::Open || socket.unread >= BUFFER_BYTES && !waits {
            return 0;
        }
        let frame = &bytes[..PREFIX + u32::from_be_bytes(*prefix) as usize];
        if !is_filler(frame) {
            socket.unread += frame.len();
            self.transmit(id, Some(frame.to_vec()));
        } else if let Some(flood) = socket.flood.as_mut().filter(|_| !waits) {
            if self.now < flood.next_at {
                return 0;
            }
            flood.next_at += flood.interval;
            self.queue.push(flood.next_at, Event::Writable(id));
        }
        frame.len()
    }

    fn transmit(&mut self, id: SocketId, frame: Option<Vec<u8>>) {
        let Some(&Socket { host, peer, .. }) = self.net.sockets.get(&id) else { return };
        let latency = if host == peer { 0 } else { self.draw_latency(host, peer) };
        let latest = self.latest_arrival();
        let Some(socket) = self.net.sockets.get_mut(&id) else { return };
        let (len, last) = (frame.as_ref().map_or(0, Vec::len) as u64, socket.last_arrival);
        socket.last_departure = socket.last_departure.max(self.now * 1_000) + len * NANOS_PER_BYTE;
        let at = (socket.last_departure / 1_000 + latency).max(last).max((last + self.frame_gap).min(latest));
        socket.last_arrival = at;
        socket.in_flight.push_back((at, frame));
        self.queue.push(at, Event::Frame(id));
    }

    /// The process has read `len` bytes from a socket, which makes room at the other end.
    pub(super) fn note_read(&mut self, id: SocketId, len: usize) {
        let Some(sender) = self.net.sockets.get_mut(&id.peer()) else { return };
        sender.unread -= len;
        if sender.unread < BUFFER_BYTES && sender.unread + len >= BUFFER_BYTES {
            self.queue.push(self.now, Event::Writable(id.peer()));
        }
    }

    pub(super) fn frame_due(&mut self, id: SocketId) {
        let Some(&Socket { host, peer, state, .. }) = self.net.sockets.get(&id.peer()) else { return };
        let is_cut = self.net.is_cut(peer, host);
        let Some(sender) = self.net.sockets.get_mut(&id).filter(|_| !is_cut) else { return };
        let Some((_, frame)) = sender.in_flight.pop_front_if(|(at, _)| *at <= self.now) else { return };
        sender.arrived_frames += 1;
        let (nth, encoding) = (sender.arrived_frames, sender.encoding);
        match (state, frame) {
            (_, None) => self.notify_process(id.peer(), SocketEvent::Closed),
            (SocketState::Open, Some(frame)) if !self.read_beside_node(host, peer, id.peer(), &frame) => {}
            (SocketState::Open, Some(frame)) => {
                let is_urgent = self.is_urgent(host, id.peer(), nth, &frame);
                let is_gossip = is_urgent && self.is_rationed(host, id.peer(), &frame);
                self.arrive(host, Arrival::Socket(id.peer(), SocketEvent::Received { frame, is_urgent, is_gossip }));
            }
            // A machine that is on again resets the connection.
            (SocketState::Vanished, _) if self.hosts[host].powered => self.close(id.peer(), SocketState::Closed, false),
            (_, Some(frame)) => self.check_foreign_frame(host, encoding, &frame[PREFIX..]),
        }
    }

    /// Ends a socket in this `state`. If the close `is_abrupt`, the last frames of a link may be lost.
    pub(super) fn close(&mut self, id: SocketId, state: SocketState, is_abrupt: bool) {
        self.lose_recorded(id.peer(), "its link was closed");
        if !self.net.sockets.get(&id.peer()).is_some_and(Socket::is_live) {
            return self.remove_connection(id);
        }
        let Some(socket) = self.net.sockets.get_mut(&id) else { return };
        socket.state = state;
        if is_abrupt && socket.is_used && !socket.in_flight.is_empty() {
            let mut roll = self.dice.roll(Occasion::Close, socket.host, node_name(socket.peer).as_str());
            if self.dice.occurs(&roll, QuirkKind::TailLost, TAIL_LOSS_RATE) {
                socket.in_flight.truncate(roll.below(socket.in_flight.len()));
                self.count("tail_lost");
            }
        }
        if state == SocketState::Closed {
            self.transmit(id, None);
        }
    }

    /// Closes the sockets of a process that ends.
    pub(super) fn close_all(&mut self, host: HostId, state: SocketState, is_abrupt: bool) {
        for id in self.net.sockets_where(|socket| socket.host == host && socket.is_live()) {
            self.close(id, state, is_abrupt);
        }
    }

    fn remove_connection(&mut self, id: SocketId) {
        for id in [id, id.peer()] {
            self.lose_recorded(id, "its link broke");
            self.net.sockets.remove(&id);
        }
    }

    /// Breaks a connection at both ends at once. Unread frames are lost.
    fn reset(&mut self, id: SocketId) {
        let ends = [id, id.peer()].map(|id| self.net.sockets.get(&id).map(|socket| (socket.host, id)));
        self.remove_connection(id);
        for (host, id) in ends.into_iter().flatten() {
            self.arrive(host, Arrival::Socket(id, SocketEvent::Closed));
        }
    }

    /// Breaks the link between two hosts. Returns whether they had one.
    pub(crate) fn disconnect(&mut self, one: HostId, other: HostId) -> bool {
        let socket = |host, peer| self.open_link(host, peer).map(|link| link.socket);
        let Some(id) = socket(one, other).filter(|id| socket(other, one) == Some(id.peer())) else { return false };
        self.reset(id);
        true
    }

    /// Cuts one direction between two hosts. Its frames are held back until the cut ends.
    pub(crate) fn cut(&mut self, from: HostId, to: HostId) {
        self.note_act(&super::act::Act::Cut { from, to });
        if self.net.cut(from, to) {
            self.notify_oracles(&crate::oracles::seen::Seen::Cut { from, to, on: true });
            self.trace.record(self.now, from, "cut", to as u64);
        }
    }

    /// Ends one cut of the traffic from `from` to `to`. Cuts may overlap, and frames flow again only once none remains.
    pub(crate) fn uncut(&mut self, from: HostId, to: HostId) {
        if self.net.uncut(from, to) {
            self.release_held_frames(from, to);
        }
    }

    /// Ends all cuts of the traffic from `from` to `to`.
    pub(crate) fn uncut_all(&mut self, from: HostId, to: HostId) {
        if self.net.uncut_all(from, to) {
            self.release_held_frames(from, to);
        }
    }

    fn release_held_frames(&mut self, from: HostId, to: HostId) {
        self.notify_oracles(&crate::oracles::seen::Seen::Cut { from, to, on: false });
        self.trace.record(self.now, from, "heal", to as u64);
        let earliest = self.now + self.draw_latency(from, to);
        for (id, socket) in self.net.sockets.iter_mut().filter(|(_, it)| (it.host, it.peer) == (from, to)) {
            socket.last_arrival = socket.last_arrival.max(earliest);
            for (at, _) in socket.in_flight.iter_mut().filter(|(at, _)| *at < earliest) {
                *at = earliest;
                self.queue.push(earliest, Event::Frame(*id));
            }
        }
    }
}

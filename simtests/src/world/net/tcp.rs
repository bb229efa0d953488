//! Simulated TCP. A connection carries bytes in order and at a finite rate, and may lose the last ones when it closes.

use std::collections::VecDeque;

use process_hub_core::internals::{Message, encode_in};
use process_hub_core::links::LinkId;
use process_hub_core::wire::PREFIX;

use super::{Context, Net, SocketId, SocketState};
use crate::base::HostId;
use crate::base::names::node_name;
use crate::world::event::Event;
use crate::world::quirks::{Occasion, QuirkKind};

/// A socket takes no further frame while the other process has this many bytes to read.
const BUFFER_BYTES: usize = 1 << 20;

/// Each direction of a connection carries a gigabit per second.
const NANOS_PER_BYTE: u64 = 8;

/// The retransmission interval of a connection attempt that gets no answer, in microseconds.
const RETRANSMIT_INTERVAL: u64 = 200_000;

/// How often closing a link loses some of the frames in flight, in millionths.
const TAIL_LOSS_RATE: u32 = 800_000;

/// Stands for the traffic of other hubs. No node receives it.
pub(crate) static FILLER: [u8; 64 << 10] = [0xF1; 64 << 10];

/// The wire encoding and the highest protocol version of a process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Dialect {
    pub(crate) encoding: i8,
    pub(crate) protocol: u16,
}

/// The data that has reached a socket.
pub(crate) enum Arrived {
    End,
    /// The `nth` frame to an open socket.
    Frame {
        from: HostId,
        nth: u64,
        frame: Vec<u8>,
    },
    /// A frame in the sender's `encoding`, to a socket that has ended in this `state`.
    Stray {
        state: SocketState,
        encoding: i8,
        frame: Vec<u8>,
    },
}

/// The numbers of lost messages in the history, each with the cause.
type Losses = Vec<(u64, &'static str)>;

/// One end of a connection, with the bytes that this end has sent.
#[derive(Debug, Default)]
pub(super) struct Socket {
    host: HostId,
    peer: HostId,
    state: SocketState,
    /// The id that the host's `Links` has given the connection.
    link: Option<LinkId>,
    dialect: Dialect,
    /// Whether the node has used the connection as its link, and has not replaced it.
    is_used: bool,
    /// The frames in flight, each with its time of arrival. `None` is the end of the stream.
    in_flight: VecDeque<(u64, Option<Vec<u8>>)>,
    arrived_frames: u64,
    /// The bytes that the other process has yet to read.
    unread: usize,
    /// When the last written byte has left the host, in nanoseconds, and when it arrives, in microseconds.
    last_departure: u64,
    last_arrival: u64,
    flood: Option<Flood>,
    /// If a history is kept: the number and the encoding of each message that has not been received yet.
    recorded: Vec<(u64, Vec<u8>)>,
}

impl Socket {
    fn is_live(&self) -> bool {
        matches!(self.state, SocketState::Connecting | SocketState::Open)
    }
}

/// The pace at which a socket takes the filler of an `Act::Congest`, in microseconds.
#[derive(Clone, Copy, Debug)]
struct Flood {
    interval: u64,
    next_at: u64,
}

impl Net {
    /// Begins a connection. `to` is `None` if the address did not resolve.
    pub(crate) fn dial(
        &mut self,
        cx: &mut Context<'_>,
        host: HostId,
        dialect: Dialect,
        to: Option<HostId>,
    ) -> SocketId {
        let id = SocketId { dial: self.dials.len(), is_accepted: false };
        self.dials.push(to);
        self.sockets
            .insert(id, Socket { host, peer: to.unwrap_or(host), dialect, ..Socket::default() });

        if let Some(to) = to {
            cx.schedule(0, Event::Syn(id, to));
        }
        cx.schedule(cx.config.dial_timeout, Event::ConnectTimeout(id));
        id
    }

    /// Lets a machine answer a dial, if the machine `is_on` and in reach. Returns whether its `process` accepts.
    pub(crate) fn accept(&mut self, cx: &mut Context<'_>, id: SocketId, is_on: bool, process: Option<Dialect>) -> bool {
        let Some(&Socket { host, peer, .. }) = self.sockets.get(&id) else { return false };
        if self.is_cut(host, peer) || self.is_cut(peer, host) || !is_on {
            cx.schedule(RETRANSMIT_INTERVAL, Event::Syn(id, peer));
        } else if let Some(dialect) = process {
            let state = SocketState::Open;
            self.sockets.entry(id).and_modify(|socket| socket.state = state);
            self.sockets
                .insert(id.peer(), Socket { host: peer, peer: host, state, dialect, ..Socket::default() });
            return true;
        } else {
            cx.schedule(self.draw_latency(cx, host, peer) + self.draw_latency(cx, peer, host), Event::Refuse(id));
        }

        false
    }

    pub(crate) fn bind(&mut self, id: SocketId, link: LinkId) {
        self.sockets.entry(id).and_modify(|socket| socket.link = Some(link));
    }

    /// The node uses a connection as its link, in place of an `old` one. `None` if the connection is gone.
    pub(crate) fn take_into_use(&mut self, id: SocketId, old: Option<SocketId>) -> Option<()> {
        if let Some(old) = old.and_then(|old| self.sockets.get_mut(&old)) {
            old.is_used = false;
        }
        self.sockets.get_mut(&id).map(|socket| socket.is_used = true)
    }

    /// Takes the first frame of `bytes` if the socket has room, or if the process `waits` for room. Returns the number
    /// of bytes taken.
    pub(crate) fn write(&mut self, cx: &mut Context<'_>, id: SocketId, bytes: &[u8], waits: bool) -> usize {
        let (Some(socket), Some(prefix)) = (self.sockets.get_mut(&id), bytes.first_chunk()) else { return 0 };
        if socket.state != SocketState::Open || socket.unread >= BUFFER_BYTES && !waits {
            return 0;
        }

        let frame = &bytes[..PREFIX + u32::from_be_bytes(*prefix) as usize];
        if !frame.ends_with(&FILLER) {
            socket.unread += frame.len();
            self.transmit(cx, id, Some(frame.to_vec()));
        } else if let Some(flood) = socket.flood.as_mut().filter(|_| !waits) {
            if cx.now < flood.next_at {
                return 0;
            }
            flood.next_at += flood.interval;
            cx.queue.push(flood.next_at, Event::Writable(id));
        }

        frame.len()
    }

    fn transmit(&mut self, cx: &mut Context<'_>, id: SocketId, frame: Option<Vec<u8>>) {
        let Some(&Socket { host, peer, .. }) = self.sockets.get(&id) else { return };
        let latency = if host == peer { 0 } else { self.draw_latency(cx, host, peer) };
        // The gap between frames postpones none beyond the network delay that the checks assume.
        let latest = cx.now + cx.config.bounds.delay / 2;
        let Some(socket) = self.sockets.get_mut(&id) else { return };
        let len = frame.as_ref().map_or(0, Vec::len) as u64;
        let last = socket.last_arrival;
        socket.last_departure = socket.last_departure.max(cx.now * 1_000) + len * NANOS_PER_BYTE;

        let at = (socket.last_departure / 1_000 + latency)
            .max(last)
            .max((last + cx.frame_gap).min(latest));
        socket.last_arrival = at;
        socket.in_flight.push_back((at, frame));
        cx.queue.push(at, Event::Frame(id));
    }

    /// The process has read `len` bytes from a socket, which makes room at the other end.
    pub(crate) fn note_read(&mut self, cx: &mut Context<'_>, id: SocketId, len: usize) {
        let Some(sender) = self.sockets.get_mut(&id.peer()) else { return };
        sender.unread -= len;
        if sender.unread < BUFFER_BYTES && sender.unread + len >= BUFFER_BYTES {
            cx.queue.push(cx.now, Event::Writable(id.peer()));
        }
    }

    /// Takes the oldest frame in flight from a socket, if that frame has arrived. Returns its receiver too.
    pub(crate) fn take_frame(&mut self, now: u64, id: SocketId) -> Option<(HostId, Arrived)> {
        let &Socket { host, state, .. } = self.sockets.get(&id.peer()).filter(|it| !self.is_cut(it.peer, it.host))?;
        let sender = self.sockets.get_mut(&id)?;
        let (_, frame) = sender.in_flight.pop_front_if(|(at, _)| *at <= now)?;
        sender.arrived_frames += 1;

        let arrived = frame.map_or(Arrived::End, |frame| match state {
            SocketState::Open => Arrived::Frame { from: sender.host, nth: sender.arrived_frames, frame },
            _ => Arrived::Stray { state, encoding: sender.dialect.encoding, frame },
        });
        Some((host, arrived))
    }

    /// Sends the frames that a cut has held back.
    pub(crate) fn release_held_frames(&mut self, cx: &mut Context<'_>, from: HostId, to: HostId) {
        let earliest = cx.now + self.draw_latency(cx, from, to);
        for (id, socket) in self.sockets.iter_mut().filter(|(_, it)| (it.host, it.peer) == (from, to)) {
            socket.last_arrival = socket.last_arrival.max(earliest);
            for (at, _) in socket.in_flight.iter_mut().filter(|(at, _)| *at < earliest) {
                *at = earliest;
                cx.queue.push(earliest, Event::Frame(*id));
            }
        }
    }

    /// Ends a socket in this `state`. If the close `is_abrupt`, the last frames of a link may be lost.
    pub(crate) fn close(&mut self, cx: &mut Context<'_>, id: SocketId, state: SocketState, is_abrupt: bool) -> Losses {
        let unread = self
            .sockets
            .get_mut(&id.peer())
            .into_iter()
            .flat_map(|peer| peer.recorded.drain(..));
        let mut lost: Losses = unread.map(|(number, _)| (number, "its link was closed")).collect();
        if self.live_host(id.peer()).is_none() {
            lost.extend(self.reset(id).1);
        }

        let Some(socket) = self.sockets.get_mut(&id) else { return lost };
        socket.state = state;
        if is_abrupt && socket.is_used && !socket.in_flight.is_empty() {
            let mut roll = cx.dice.roll(Occasion::Close, socket.host, node_name(socket.peer).as_str());
            if cx.dice.occurs(&roll, QuirkKind::TailLost, TAIL_LOSS_RATE) {
                socket.in_flight.truncate(roll.below(socket.in_flight.len()));
                cx.count("tail_lost");
            }
        }

        if state == SocketState::Closed {
            self.transmit(cx, id, None);
        }

        lost
    }

    /// Removes a connection with its unread frames. Returns the ends that it had.
    pub(crate) fn reset(&mut self, id: SocketId) -> (Vec<(HostId, SocketId)>, Losses) {
        let ends = Vec::from_iter([id, id.peer()].iter().filter_map(|id| self.sockets.remove_entry(id)));
        let lost = ends
            .iter()
            .flat_map(|(_, socket)| &socket.recorded)
            .map(|(number, _)| (*number, "its link broke"));
        (ends.iter().map(|(id, socket)| (socket.host, *id)).collect(), lost.collect())
    }

    /// Lets a socket take one filler in each `interval`. Returns whether the socket exists.
    pub(crate) fn flood(&mut self, cx: &mut Context<'_>, id: SocketId, interval: u64) -> bool {
        let Some(socket) = self.sockets.get_mut(&id) else { return false };
        socket.flood = Some(Flood { interval, next_at: cx.now });
        cx.schedule(0, Event::Writable(id));
        true
    }

    /// Lets a flooded socket take its remaining filler at once, and returns its host.
    pub(crate) fn end_flood(&mut self, cx: &mut Context<'_>, id: SocketId) -> Option<HostId> {
        let socket = self.sockets.get_mut(&id)?;
        socket.flood.take()?;
        cx.schedule(0, Event::Writable(id));
        Some(socket.host)
    }

    /// Remembers a message's bytes, by which the history recognises its arrival: the send queue reorders messages.
    pub(crate) fn record(&mut self, id: SocketId, number: u64, message: &Message) -> Option<()> {
        let mut bytes = Vec::new();
        encode_in(self.version_of(id)?, message, &mut bytes).ok()?;
        self.sockets.get_mut(&id).map(|socket| socket.recorded.push((number, bytes)))
    }

    /// The sender of a message that was read from a socket, and the message's number if it was recorded.
    pub(crate) fn recognise(&mut self, id: SocketId, bytes: &[u8]) -> Option<(HostId, u64)> {
        let Socket { host, recorded, .. } = self.sockets.get_mut(&id.peer())?;
        Some((
            *host,
            recorded
                .iter()
                .position(|(_, sent)| bytes == sent)
                .map_or(0, |at| recorded.remove(at).0),
        ))
    }

    /// The host of a socket that has not ended.
    pub(crate) fn live_host(&self, id: SocketId) -> Option<HostId> {
        self.sockets
            .get(&id)
            .filter(|socket| socket.is_live())
            .map(|socket| socket.host)
    }

    pub(crate) fn link_of(&self, id: SocketId) -> Option<LinkId> {
        self.sockets.get(&id)?.link
    }

    pub(crate) fn is_connecting(&self, id: SocketId) -> bool {
        self.sockets
            .get(&id)
            .is_some_and(|socket| socket.state == SocketState::Connecting)
    }

    pub(crate) fn is_used(&self, id: SocketId) -> bool {
        self.sockets.get(&id).is_some_and(|socket| socket.is_used)
    }

    /// The highest protocol version that both ends of a connection speak.
    pub(crate) fn version_of(&self, id: SocketId) -> Option<u16> {
        Some(
            self.sockets
                .get(&id)?
                .dialect
                .protocol
                .min(self.sockets.get(&id.peer())?.dialect.protocol),
        )
    }

    /// The hosts at this end and the other, if their encodings differ.
    pub(crate) fn incompatible_ends(&self, id: SocketId) -> Option<(HostId, HostId)> {
        let own = self.sockets.get(&id)?;
        let other = self.sockets.get(&id.peer())?;
        (own.dialect.encoding != other.dialect.encoding).then_some((own.host, other.host))
    }

    pub(crate) fn live_sockets(&self, host: HostId) -> Vec<SocketId> {
        self.sockets
            .iter()
            .filter(|(_, socket)| socket.host == host && socket.is_live())
            .map(|(id, _)| *id)
            .collect()
    }

    pub(crate) fn flooded(&self) -> Vec<SocketId> {
        self.sockets
            .iter()
            .filter(|(_, socket)| socket.flood.is_some())
            .map(|(id, _)| *id)
            .collect()
    }

    /// When the last of the frames that were sent so far arrives, unless a cut holds it back.
    pub(crate) fn last_arrival(&self) -> u64 {
        self.sockets.values().map(|socket| socket.last_arrival).max().unwrap_or(0)
    }

    /// The host that each dial so far was for, if its address resolved.
    pub(crate) fn dials(&self) -> &[Option<HostId>] {
        &self.dials
    }

    /// The number of dials without an outcome.
    pub(crate) fn pending_dials(&self) -> usize {
        self.sockets
            .iter()
            .filter(|(id, socket)| !id.is_accepted && socket.is_live() && !socket.is_used)
            .count()
    }
}

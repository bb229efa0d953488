//! The network: cuts, latencies, and the connections with their bytes in flight.

use std::collections::{BTreeMap, VecDeque};

use process_hub_core::internals::Message;
use process_hub_core::links::LinkId;

use crate::base::{HostId, grown_matrix};

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct InFlight {
    /// The message's number in the run's history, if one is kept.
    pub(crate) number: u64,
    pub(crate) message: Message,
}

/// Identifies one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SocketId {
    /// The connection's index in [`Net::dials`].
    pub(crate) dial: usize,
    pub(crate) is_accepted: bool,
}

impl SocketId {
    /// The other end.
    pub(crate) fn peer(self) -> Self {
        Self { is_accepted: !self.is_accepted, ..self }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SocketState {
    #[default]
    Connecting,
    Open,
    Closed,
    /// The machine lost power, so the other end saw no close.
    Vanished,
}

/// One end of a connection, with the bytes that this end has sent.
#[derive(Debug, Default)]
pub(crate) struct Socket {
    pub(crate) host: HostId,
    pub(crate) peer: HostId,
    pub(crate) state: SocketState,
    /// The id that the host's `Links` has given the connection.
    pub(crate) link: Option<LinkId>,
    /// The wire encoding and the highest protocol version of the socket's process.
    pub(crate) encoding: i8,
    pub(crate) protocol: u16,
    /// Whether the node has used the connection as its link, and has not replaced it.
    pub(crate) is_used: bool,
    /// The frames in flight, each with its time of arrival. `None` is the end of the stream.
    pub(crate) in_flight: VecDeque<(u64, Option<Vec<u8>>)>,
    pub(crate) arrived_frames: u64,
    /// The bytes that the other process has yet to read.
    pub(crate) unread: usize,
    /// When the last written byte has left the host, in nanoseconds, and when it arrives, in microseconds.
    pub(crate) last_departure: u64,
    pub(crate) last_arrival: u64,
    pub(crate) flood: Option<Flood>,
    /// If a history is kept: the number and the encoding of each message that has not been received yet.
    pub(crate) recorded: Vec<(u64, Vec<u8>)>,
}

impl Socket {
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.state, SocketState::Connecting | SocketState::Open)
    }
}

/// The pace at which a socket takes the filler of an [`Act::Congest`](super::act::Act::Congest), in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flood {
    pub(crate) interval: u64,
    pub(crate) next_at: u64,
}

/// The network between all hosts.
#[derive(Debug)]
pub(crate) struct Net {
    hosts: usize,
    /// How many faults cut each direction at present.
    cut_counts: Vec<u32>,
    /// One-way delay of each direction, in microseconds.
    delay: Vec<u64>,
    /// How many times slower each direction is at present.
    slowdown: Vec<u64>,
    /// How many latencies were drawn for each direction. The count is the key of the next random draw.
    latency_draws: Vec<u64>,
    pub(crate) sockets: BTreeMap<SocketId, Socket>,
    /// The host that each dial so far was for, if its address resolved.
    pub(crate) dials: Vec<Option<HostId>>,
}

impl Net {
    pub(crate) fn new(hosts: usize, delay: u64) -> Self {
        let pairs = hosts * hosts;
        Self {
            hosts,
            cut_counts: vec![0; pairs],
            delay: vec![delay; pairs],
            slowdown: vec![1; pairs],
            latency_draws: vec![0; pairs],
            sockets: BTreeMap::new(),
            dials: Vec::new(),
        }
    }

    fn pair_index(&self, from: HostId, to: HostId) -> usize {
        from * self.hosts + to
    }

    /// Adds a host, with no cuts between it and the others.
    pub(crate) fn add_host(&mut self, delay: u64) {
        let hosts = self.hosts;
        self.cut_counts = grown_matrix(&self.cut_counts, hosts, &0);
        self.delay = grown_matrix(&self.delay, hosts, &delay);
        self.slowdown = grown_matrix(&self.slowdown, hosts, &1);
        self.latency_draws = grown_matrix(&self.latency_draws, hosts, &0);
        self.hosts += 1;
    }

    pub(crate) fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.cut_counts[self.pair_index(from, to)] > 0
    }

    /// Adds a cut of the traffic from `from` to `to`. Returns true if that direction had no cut before.
    pub(crate) fn cut(&mut self, from: HostId, to: HostId) -> bool {
        let at = self.pair_index(from, to);
        self.cut_counts[at] += 1;
        self.cut_counts[at] == 1
    }

    /// Removes one cut of the traffic from `from` to `to`. Returns true if it was the last one.
    pub(crate) fn uncut(&mut self, from: HostId, to: HostId) -> bool {
        let at = self.pair_index(from, to);
        let was = self.cut_counts[at];
        self.cut_counts[at] = was.saturating_sub(1);
        was == 1
    }

    /// Removes all cuts from the direction. Returns true if there were any.
    pub(crate) fn uncut_all(&mut self, from: HostId, to: HostId) -> bool {
        let at = self.pair_index(from, to);
        std::mem::take(&mut self.cut_counts[at]) > 0
    }

    pub(crate) fn set_delay(&mut self, from: HostId, to: HostId, delay: u64) {
        let at = self.pair_index(from, to);
        self.delay[at] = delay;
    }

    pub(crate) fn set_slow(&mut self, from: HostId, to: HostId, factor: u64) {
        let at = self.pair_index(from, to);
        self.slowdown[at] = factor.max(1);
    }

    /// The direction's current latency before jitter, in microseconds.
    pub(crate) fn delay(&self, from: HostId, to: HostId) -> u64 {
        let at = self.pair_index(from, to);
        self.delay[at].saturating_mul(self.slowdown[at])
    }

    /// When the last of the frames that were sent so far arrives, unless a cut holds it back.
    pub(crate) fn last_arrival(&self) -> u64 {
        self.sockets.values().map(|socket| socket.last_arrival).max().unwrap_or(0)
    }

    /// Increments the number of random latencies drawn for frames from `from` to `to`, and returns the previous number.
    pub(crate) fn count_latency_draw(&mut self, from: HostId, to: HostId) -> u64 {
        let at = self.pair_index(from, to);
        self.latency_draws[at] += 1;
        self.latency_draws[at] - 1
    }

    pub(crate) fn sockets_where(&self, is_wanted: impl Fn(&Socket) -> bool) -> Vec<SocketId> {
        self.sockets.iter().filter(|(_, socket)| is_wanted(socket)).map(|(id, _)| *id).collect()
    }

    /// The number of dials without an outcome.
    pub(crate) fn pending_dials(&self) -> usize {
        self.sockets.iter().filter(|(id, socket)| !id.is_accepted && socket.is_live() && !socket.is_used).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_are_directed_and_add_up() {
        let mut net = Net::new(3, 100);
        assert!(net.cut(0, 1));
        assert!(!net.cut(0, 1));
        assert!(net.is_cut(0, 1) && !net.is_cut(1, 0));
        assert!(!net.uncut(0, 1), "another fault still cuts it");
        assert!(net.uncut(0, 1));
        assert!(!net.is_cut(0, 1));
        assert!(!net.uncut(0, 1), "healing what is whole does nothing");
    }

    #[test]
    fn a_slow_direction_multiplies_its_delay() {
        let mut net = Net::new(2, 100);
        net.set_slow(0, 1, 7);
        assert_eq!((net.delay(0, 1), net.delay(1, 0)), (700, 100));
    }
}

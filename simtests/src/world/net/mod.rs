//! The network: cuts, latencies, and the connections with their bytes in flight.

mod detours;
mod tcp;

use std::collections::BTreeMap;

use process_hub_core::internals::Message;

pub(super) use self::detours::Detours;
pub(super) use self::tcp::{Arrived, Dialect, FILLER};
use super::context::Context;
use crate::base::random::{Purpose, Random};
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

/// The way from one host to another.
#[derive(Clone, Debug, Default)]
struct Direction {
    /// How many faults cut the direction at present.
    cuts: u32,
    /// The usual delay, in microseconds, and how many times slower the direction is at present, if at all.
    delay: u64,
    slowdown: u64,
    /// How many latencies were drawn. The count is the key of the next random draw.
    draws: u64,
}

/// The network between all hosts.
#[derive(Debug)]
pub(crate) struct Net {
    hosts: usize,
    directions: Vec<Direction>,
    sockets: BTreeMap<SocketId, tcp::Socket>,
    dials: Vec<Option<HostId>>,
}

impl Net {
    pub(super) fn new(hosts: usize, delay: u64) -> Self {
        let directions = vec![Direction { delay, ..Direction::default() }; hosts * hosts];
        Self { hosts, directions, sockets: BTreeMap::new(), dials: Vec::new() }
    }

    fn direction(&mut self, from: HostId, to: HostId) -> &mut Direction {
        &mut self.directions[from * self.hosts + to]
    }

    /// Adds a host, with no cuts between it and the others.
    pub(super) fn add_host(&mut self, delay: u64) {
        self.directions = grown_matrix(&self.directions, self.hosts, &Direction { delay, ..Direction::default() });
        self.hosts += 1;
    }

    pub(crate) fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.directions[from * self.hosts + to].cuts > 0
    }

    /// Adds a cut of the traffic from `from` to `to`. Returns true if that direction had no cut before.
    pub(super) fn cut(&mut self, from: HostId, to: HostId) -> bool {
        self.direction(from, to).cuts += 1;
        self.direction(from, to).cuts == 1
    }

    /// Removes one cut of the traffic from `from` to `to`. Returns true if it was the last one.
    pub(super) fn uncut(&mut self, from: HostId, to: HostId) -> bool {
        let cuts = &mut self.direction(from, to).cuts;
        std::mem::replace(cuts, cuts.saturating_sub(1)) == 1
    }

    pub(crate) fn set_delay(&mut self, from: HostId, to: HostId, delay: u64) {
        self.direction(from, to).delay = delay;
    }

    pub(crate) fn set_slow(&mut self, from: HostId, to: HostId, factor: u64) {
        self.direction(from, to).slowdown = factor;
    }

    pub(super) fn end_slowdowns(&mut self) {
        for direction in &mut self.directions {
            direction.slowdown = 0;
        }
    }

    /// The direction's current latency before jitter, in microseconds.
    pub(crate) fn delay(&self, from: HostId, to: HostId) -> u64 {
        let direction = &self.directions[from * self.hosts + to];
        direction.delay.saturating_mul(direction.slowdown.max(1))
    }

    /// Draws the latency of a frame that is sent now, including jitter.
    fn draw_latency(&mut self, cx: &Context<'_>, from: HostId, to: HostId) -> u64 {
        let delay = self.delay(from, to);
        let draws = &mut self.direction(from, to).draws;
        let jitter = delay.saturating_mul(cx.net_faults.jitter) / 1_000_000;
        let key = [from as u64, to as u64, std::mem::replace(draws, *draws + 1)];
        delay + Random::keyed(cx.config.seed, Purpose::Network, key).between(0, jitter)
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

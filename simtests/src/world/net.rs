//! The network: cuts, latencies, and the links with their frames in flight.

use std::collections::{BTreeMap, VecDeque};

use process_hub_core::Lane;
use process_hub_core::id::{Addr, Boot, Member};
use process_hub_core::internals::Message;

use crate::base::{HostId, grown_matrix};

/// A frame on a link.
#[derive(Debug)]
pub(crate) enum Frame {
    /// The responder's last handshake message; always the first frame to the dialler.
    Accept(u32),
    Message(InFlight),
}

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct InFlight {
    /// The message's number in the run's history, if one is kept.
    pub(crate) number: u64,
    pub(crate) message: Message,
    /// The version of the sender's wire encoding: its [`Host::encoding`](super::host::Host::encoding).
    pub(crate) encoding: i8,
}

/// One end of a link.
#[derive(Clone, Debug)]
pub(crate) struct End {
    pub(crate) host: HostId,
    pub(crate) incarnation: u32,
    /// The identity that this end announced in the handshake.
    pub(crate) member: Member,
    /// The highest boot number that the *other* end had seen for this end's node.
    pub(crate) known_boot: Option<Boot>,
    pub(crate) open: bool,
}

/// One direction of a link.
#[derive(Debug, Default)]
pub(crate) struct Direction {
    pub(crate) lanes: [VecDeque<Frame>; 2],
    /// For each lane (the probe queue and the bulk queue), the arrival time of its last frame. Later frames cannot
    /// arrive before that time.
    pub(crate) last_arrivals: [u64; 2],
    /// For each lane (probe and bulk), how many frames should already have arrived but are held back by a cut.
    pub(crate) held_frame_counts: [u32; 2],
    /// The sender has closed this direction.
    pub(crate) fin: bool,
    /// The other end will be notified of the close.
    pub(crate) is_close_visible: bool,
    pub(crate) fin_stalled: bool,
    /// The queue is full: bulk frames are dropped.
    pub(crate) congested: bool,
}

/// A connection between two hosts. End 0 dialled; direction 0 goes from end 0 to end 1.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) ends: [End; 2],
    pub(crate) dirs: [Direction; 2],
}

impl Link {
    /// Whether the node with the smaller name dialled. If two nodes dial each other, this is the link that they keep.
    pub(crate) fn is_preferred(&self) -> bool {
        self.ends[0].member.node < self.ends[1].member.node
    }
}

/// An attempt to open a connection.
#[derive(Clone, Debug)]
pub(crate) struct Dial {
    pub(crate) from: HostId,
    pub(crate) incarnation: u32,
    pub(crate) to: Option<HostId>,
    /// The dialled address. It may be an alias of the address that `to` advertises.
    pub(crate) addr: Addr,
    pub(crate) member: Member,
    pub(crate) done: bool,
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
    pub(crate) links: BTreeMap<u32, Link>,
    next_link: u32,
    /// For each host and peer: the link that the host's driver holds open.
    held_links: Vec<Option<u32>>,
    pub(crate) dials: Vec<Dial>,
}

pub(crate) fn lane_index(lane: Lane) -> usize {
    match lane {
        Lane::Probe => 0,
        Lane::Bulk => 1,
    }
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
            links: BTreeMap::new(),
            next_link: 0,
            held_links: vec![None; pairs],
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
        self.held_links = grown_matrix(&self.held_links, hosts, &None);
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
        self.links.values().flat_map(|link| &link.dirs).flat_map(|dir| dir.last_arrivals).max().unwrap_or(0)
    }

    /// Increments the number of random latencies drawn for frames from `from` to `to`, and returns the previous number.
    pub(crate) fn count_latency_draw(&mut self, from: HostId, to: HostId) -> u64 {
        let at = self.pair_index(from, to);
        self.latency_draws[at] += 1;
        self.latency_draws[at] - 1
    }

    pub(crate) fn held_link(&self, host: HostId, peer: HostId) -> Option<u32> {
        self.held_links[self.pair_index(host, peer)]
    }

    pub(crate) fn set_held_link(&mut self, host: HostId, peer: HostId, link: Option<u32>) {
        let at = self.pair_index(host, peer);
        self.held_links[at] = link;
    }

    pub(crate) fn add_link(&mut self, ends: [End; 2]) -> u32 {
        self.next_link += 1;
        self.links.insert(self.next_link, Link { ends, dirs: Default::default() });
        self.next_link
    }

    /// The sending and the receiving host of a direction.
    pub(crate) fn sender_and_receiver(&self, link: u32, dir: usize) -> Option<(HostId, HostId)> {
        let link = self.links.get(&link)?;
        Some((link.ends[dir].host, link.ends[1 - dir].host))
    }

    /// The links of a host that its driver holds open, with the peer.
    pub(crate) fn open_links(&self, host: HostId) -> Vec<(HostId, u32)> {
        (0..self.hosts).filter_map(|peer| self.held_link(host, peer).map(|link| (peer, link))).collect()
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

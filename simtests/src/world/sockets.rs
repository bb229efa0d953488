//! Connects the simulated sockets to their processes and to the oracles.

use process_hub_core::links::LinkId;
use process_hub_core::wire::PREFIX;

use super::World;
use super::context::context;
use super::host::Arrival;
use super::net::{Arrived, Dialect, SocketId, SocketState};
use crate::base::HostId;
use crate::base::names::{address, alias};
use crate::oracles::seen::Seen;

/// The news that a socket has for its process.
#[derive(Clone, Debug)]
pub(crate) enum SocketEvent {
    Accepted,
    Writable,
    Received { frame: Vec<u8>, is_urgent: bool },
    Refused,
    Closed,
}

impl World {
    fn dialect(&self, host: HostId) -> Dialect {
        Dialect { encoding: self.hosts[host].encoding, protocol: self.protocol(host) }
    }

    pub(super) fn notify_process(&mut self, id: SocketId, event: SocketEvent) {
        if let Some(host) = self.net.live_host(id) {
            self.arrive(host, Arrival::Socket(id, event));
        }
    }

    pub(super) fn connect(&mut self, host: HostId, link: LinkId, addr: &str) {
        let to = (0..self.hosts.len()).find(|other| address(*other) == addr || alias(&address(*other)) == addr);
        let is_found = to.is_some() && self.look_up(host, addr);
        let to = if is_found { to } else { None };
        let dialect = self.dialect(host);
        let id = self.net.dial(context!(self), host, dialect, to);
        self.register_socket(host, id, link);
    }

    /// The dialled machine accepts a connection even while its process is paused.
    pub(super) fn syn_due(&mut self, id: SocketId, to: HostId) {
        let process = self.is_up(to).then(|| self.dialect(to));
        if self.net.accept(context!(self), id, self.hosts[to].powered, process) {
            self.notify_process(id.peer(), SocketEvent::Accepted);
            self.notify_process(id, SocketEvent::Writable);
        }
    }

    pub(super) fn connect_timeout(&mut self, id: SocketId) {
        if self.net.is_connecting(id) {
            self.reset(id);
        }
    }

    pub(super) fn note_read(&mut self, id: SocketId, len: usize) {
        self.net.note_read(context!(self), id, len);
    }

    pub(super) fn frame_due(&mut self, sender: SocketId) {
        let (Some((host, arrived)), id) = (self.net.take_frame(self.now, sender), sender.peer()) else { return };
        match arrived {
            Arrived::End => self.notify_process(id, SocketEvent::Closed),
            Arrived::Frame { from, frame, .. } if !self.read_beside_node(host, from, id, &frame) => {}
            Arrived::Frame { nth, frame, .. } => {
                let is_urgent = self.is_urgent(host, id, nth, &frame);
                self.arrive(host, Arrival::Socket(id, SocketEvent::Received { frame, is_urgent }));
            }
            // A machine that is on again resets the connection.
            Arrived::Stray { state: SocketState::Vanished, .. } if self.hosts[host].powered => {
                self.close(id, SocketState::Closed, false)
            }
            Arrived::Stray { encoding, frame, .. } => self.check_foreign_frame(host, encoding, &frame[PREFIX..]),
        }
    }

    pub(super) fn close(&mut self, id: SocketId, state: SocketState, is_abrupt: bool) {
        let lost = self.net.close(context!(self), id, state, is_abrupt);
        for (number, why) in lost {
            self.record_lost(number, why);
        }
    }

    /// Closes the sockets of a process that ends.
    pub(super) fn close_all(&mut self, host: HostId, state: SocketState, is_abrupt: bool) {
        for id in self.net.live_sockets(host) {
            self.close(id, state, is_abrupt);
        }
    }

    /// Breaks a connection at both ends at once.
    fn reset(&mut self, id: SocketId) {
        let (ends, lost) = self.net.reset(id);
        for (number, why) in lost {
            self.record_lost(number, why);
        }
        for (host, id) in ends {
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
            self.notify_oracles(&Seen::Cut { from, to, on: true });
            self.trace.record(self.now, from, "cut", to as u64);
        }
    }

    /// Ends one cut of the traffic from `from` to `to`. Cuts may overlap, and frames flow again only once none remains.
    pub(crate) fn uncut(&mut self, from: HostId, to: HostId) {
        if self.net.uncut(from, to) {
            self.notify_oracles(&Seen::Cut { from, to, on: false });
            self.trace.record(self.now, from, "heal", to as u64);
            self.net.release_held_frames(context!(self), from, to);
        }
    }

    /// Ends all cuts of the traffic from `from` to `to`.
    pub(crate) fn uncut_all(&mut self, from: HostId, to: HostId) {
        while self.net.is_cut(from, to) {
            self.uncut(from, to);
        }
    }
}

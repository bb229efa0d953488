//! Drives the shipped [`Links`] of each process over the simulated sockets.

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_core::Node;
use process_hub_core::driver::{DialFailure, Effect, Input, LinkEvent};
use process_hub_core::id::Member;
use process_hub_core::internals::{Message, decode};
use process_hub_core::links::{LinkId, Links, Socket as Job};
use process_hub_core::wire::{Cookie, HandshakeConfig, VERSIONS};

use super::World;
use super::context::context;
use super::event::{Event, Timer};
use super::host::{Arrival, Host};
use super::net::{SocketId, SocketState};
use super::sockets::SocketEvent;
use crate::base::HostId;

/// The links of one process.
#[derive(Debug)]
pub(crate) struct LinkDriver {
    links: Links,
    sockets: BTreeMap<LinkId, SocketId>,
    /// The link to each peer, as `links` has reported it.
    pub(super) open: BTreeMap<HostId, OpenLink>,
    /// The parts that each socket has read of a state, and of other mail.
    parts: BTreeMap<(SocketId, bool), Vec<u8>>,
    needs_write: bool,
    is_pumping: bool,
    timer: Timer,
}

#[derive(Clone, Debug)]
pub(crate) struct OpenLink {
    pub(super) socket: SocketId,
    pub(super) member: Member,
    pub(super) is_congested: bool,
}

impl LinkDriver {
    /// Returns a whole message, since the oracles must see those. `step_in_parts` lets the node join parts.
    fn join_parts(&mut self, socket: SocketId, frame: Bytes) -> Option<Bytes> {
        let Ok(Message::Part { is_state, bytes, is_last, .. }) = decode(&frame) else { return Some(frame) };
        self.parts.entry((socket, is_state)).or_default().extend(bytes);
        if is_last {
            self.parts.remove(&(socket, is_state)).map(Bytes::from)
        } else {
            None
        }
    }
}

/// A seed for nonces or a channel binding, which differs for each pair of numbers.
fn unique_bytes(one: u64, other: u64) -> [u8; 32] {
    std::array::from_fn(|at| [one, other][at / 16].to_le_bytes()[at % 8])
}

impl World {
    /// Creates the links of a process that has just booted. This build has only one encoding, so a cookie for each
    /// simulated encoding makes the handshake fail.
    pub(super) fn create_links(&mut self, host: HostId) {
        let (Some(member), this) = (self.member(host), &self.hosts[host]) else { return };
        let cookie = Cookie::new([this.encoding.cast_unsigned(); 32]).ok();
        let config = cookie.and_then(|it| HandshakeConfig::new(member, &this.config.advertise, "simulated", &it).ok());
        let Some(config) = config else { unreachable!("the cookie and the names have valid lengths") };
        let config = config.versions(*VERSIONS.start()..=self.protocol(host));
        self.hosts[host].link_driver = Some(Box::new(LinkDriver {
            links: Links::new(config, unique_bytes(host as u64, this.incarnation.into())),
            sockets: BTreeMap::new(),
            open: BTreeMap::new(),
            parts: BTreeMap::new(),
            needs_write: false,
            is_pumping: false,
            timer: Timer::default(),
        }));
    }

    fn link_driver(&mut self, host: HostId) -> Option<(&mut LinkDriver, &Node)> {
        let this = &mut self.hosts[host];
        Some((this.link_driver.as_mut()?, &this.process.as_ref()?.node))
    }

    pub(super) fn open_link(&self, host: HostId, peer: HostId) -> Option<&OpenLink> {
        self.hosts[host].link_driver.as_ref()?.open.get(&peer)
    }

    pub(crate) fn has_congested_link(&self) -> bool {
        let drivers = self.hosts.iter().filter_map(|host| host.link_driver.as_ref());
        drivers.flat_map(|driver| driver.open.values()).any(|link| link.is_congested)
    }

    pub(super) fn register_socket(&mut self, host: HostId, id: SocketId, link: LinkId) {
        self.net.bind(id, link);
        let Some((driver, _)) = self.link_driver(host) else { return };
        driver.sockets.insert(link, id);
        driver.links.secured(link, unique_bytes(id.dial as u64, 1), None);
    }

    /// Carries out a send, a dial or a hangup. The bytes are written after the step.
    pub(super) fn apply_to_links(&mut self, host: HostId, effect: Effect) {
        let now = self.hosts[host].clock.at(self.now);
        let Some((driver, node)) = self.link_driver(host) else { return };
        driver.links.apply(now, node, effect);
        driver.needs_write = true;
    }

    pub(super) fn handle_socket_event(&mut self, host: HostId, id: SocketId, event: SocketEvent) {
        let now = self.hosts[host].clock.at(self.now);
        let link = self.net.link_of(id);
        let is_used = self.net.is_used(id);
        let Some((driver, node)) = self.link_driver(host) else { return };
        driver.needs_write |= !(is_used && matches!(event, SocketEvent::Received { .. }));

        match event {
            SocketEvent::Accepted => match driver.links.accepted(now, node) {
                Some(link) => self.register_socket(host, id, link),
                None => self.close(id, SocketState::Closed, false),
            },
            SocketEvent::Writable => {}
            SocketEvent::Received { frame, .. } => {
                let Some(link) = link else { return };
                // A read may end anywhere in a frame.
                for piece in frame.chunks(1 + now.0 as usize % (8 * frame.len())) {
                    driver.links.received(node, link, piece);
                }
                self.note_read(id, frame.len());
            }
            SocketEvent::Refused => {
                if let Some(link) = link {
                    driver.links.refused(link);
                }
            }
            SocketEvent::Closed => {
                // After a reset, only the process still knows the socket.
                if let Some((link, _)) = driver.sockets.iter().find(|(_, socket)| **socket == id) {
                    driver.links.closed(*link);
                }
            }
        }
        self.pump_links(host, Some(id));
    }

    pub(super) fn links_timeout(&mut self, host: HostId, time: u64) {
        let Some((driver, _)) = self.link_driver(host) else { return };
        if driver.timer.fire(time) {
            driver.needs_write = true;
            self.arrive(host, Arrival::LinksTimeout);
        }
    }

    /// Passes the links' inputs to the node, and their bytes to the sockets, until neither is left. So frames and new
    /// links can only stem from the socket that was `read` just now.
    pub(super) fn pump_links(&mut self, host: HostId, read: Option<SocketId>) {
        let Some((driver, _)) = self.link_driver(host) else { return };
        if std::mem::replace(&mut driver.is_pumping, true) {
            return;
        }

        while let Some((driver, _)) = self.link_driver(host) {
            match (driver.links.next_input(), read) {
                (Some(Input::Frame { from, bytes }), Some(id)) => {
                    if let Some(whole) = driver.join_parts(id, bytes) {
                        self.receive(host, id, from, whole);
                    }
                }
                (Some(Input::Link(event)), _) => {
                    self.note_link_event(host, read, &event);
                    self.report_dial(host, &event);
                    self.step(host, Input::Link(event));
                }
                (Some(input), _) => self.step(host, input),
                (None, _) if driver.needs_write => self.write_links(host, false),
                (None, _) => return driver.is_pumping = false,
            }
        }
    }

    /// Writes, connects and closes. A process that `waits` writes all that is queued.
    pub(super) fn write_links(&mut self, host: HostId, waits: bool) {
        let Host { link_driver: Some(driver), clock, .. } = &mut self.hosts[host] else { return };
        let LinkDriver { links, sockets, needs_write, timer, .. } = &mut **driver;
        links.write(clock.at(self.now), |link, bytes| {
            sockets
                .get(&link)
                .map_or(0, |id| self.net.write(context!(self), *id, bytes, waits))
        });
        *needs_write = false;

        let jobs: Vec<Job> = std::iter::from_fn(|| links.socket()).collect();
        if let Some(at) = links.next_timeout() {
            timer.set(&mut self.queue, clock.fires_at(self.now, at), Event::LinksTimeout { host });
        }

        for job in jobs {
            match job {
                Job::Connect(link, addr) => self.connect(host, link, &addr),
                Job::Close(link) => {
                    if let Some(id) = self.link_driver(host).and_then(|(driver, _)| driver.sockets.remove(&link)) {
                        self.report_rejected_peer(id);
                        self.close(id, SocketState::Closed, !waits);
                    }
                }
            }
        }
    }

    /// Counts an event, and keeps track of the open links.
    fn note_link_event(&mut self, host: HostId, read: Option<SocketId>, event: &LinkEvent) -> Option<()> {
        let (counter, member) = match event {
            LinkEvent::Up { member, .. } => ("link_up", Some(member)),
            LinkEvent::Down { member } => ("link_down", Some(member)),
            LinkEvent::Congested { member } => ("congestion", Some(member)),
            LinkEvent::Drained { member } => ("link_drained", Some(member)),
            LinkEvent::Failed { reason: DialFailure::Refused, .. } => ("dial_refused", None),
            LinkEvent::Failed { reason: DialFailure::Unreachable, .. } => ("dial_timeout", None),
            LinkEvent::Failed { reason: DialFailure::Rejected, .. } => ("dial_rejected", None),
            LinkEvent::Failed { .. } => ("dial_duplicate", None),
            _ => ("dial_unanswered", None),
        };
        self.count(counter);

        let peer = self.host_named(&member?.node)?;
        let open = &mut self.link_driver(host)?.0.open;
        match event {
            LinkEvent::Up { member, .. } => {
                let socket = read?;
                let old = open.insert(peer, OpenLink { socket, member: member.clone(), is_congested: false });
                if old.is_some() {
                    self.count("link_replaced");
                }
                self.net.take_into_use(socket, old.map(|old| old.socket))?;

                // `Links` itself sends a link's first frame.
                let number = self.history.as_mut()?.sent(self.now, host, peer, &Message::Keepalive);
                self.record_queued(socket, number, &Message::Keepalive);
            }
            LinkEvent::Congested { .. } => open.get_mut(&peer)?.is_congested = true,
            LinkEvent::Drained { .. } => {
                let link = open.get_mut(&peer)?;
                link.is_congested = false;
                let socket = link.socket;
                self.end_flood(socket);
            }
            _ => drop(open.remove(&peer)),
        }

        Some(())
    }
}

//! Runs the shipped [`Pulse`] of each link, on hosts whose links work beside the node as under the async driver. The
//! other hosts are like embedded nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::__private::Pulse;
use process_hub_core::driver::{Input, Lane, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::Message;
use process_hub_core::wire::PREFIX;

use super::World;
use super::net::SocketId;
use crate::base::HostId;

/// How often the driver reports the peers that have sent data, in microseconds.
const LIVENESS_PERIOD: u64 = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Pulses {
    links: BTreeMap<SocketId, Pulse>,
    turned_at: u64,
    reviewed_at: u64,
    reported_at: u64,
}

impl World {
    /// Shows a frame to its link's reader. Returns whether the frame goes on to the node.
    pub(super) fn read_beside_node(&mut self, host: HostId, peer: HostId, id: SocketId, frame: &[u8]) -> bool {
        let Some(turned_at) = self.hosts[host].pulses.as_ref().map(|pulses| pulses.turned_at) else { return true };
        let member = self
            .open_link(host, peer)
            .filter(|link| link.socket == id)
            .map(|link| link.member.clone());
        let this = &mut self.hosts[host];
        let (Some(member), Some(pulses), Ok(packet)) = (member, &mut this.pulses, Packet::decode(&frame[PREFIX..]))
        else {
            return true;
        };

        let stall = Duration::from_micros(if this.busy_until > self.now { self.now - turned_at } else { 0 });
        let period = this.config.membership.keepalive;
        let pulse = pulses.links.entry(id).or_default();
        let mut packets = vec![packet];
        pulse.note_read(frame.len());

        let mut receivers = Vec::from_iter(pulse.answer_pings(&mut packets, || stall).then_some(member));
        // Frames arrive often enough to stand in for the driver's timer.
        if Duration::from_micros(self.now - pulses.reviewed_at) >= period {
            pulses.reviewed_at = self.now;
            receivers.extend(self.peers_by_pulse(host, |pulse| pulse.needs_keepalive(stall, period)));
        }

        for to in receivers {
            self.send(host, to, Lane::Probe, Message::Keepalive);
            self.pump_links(host, None);
        }
        if packets.is_empty() {
            self.note_read(id, frame.len());
        }

        !packets.is_empty()
    }

    /// Notes a step of the node. Ahead of a tick, passes the node a keep-alive for each peer that has sent data.
    pub(super) fn note_turn(&mut self, host: HostId, input: &Input) {
        let Some(pulses) = &mut self.hosts[host].pulses else { return };
        pulses.turned_at = self.now;
        if matches!(input, Input::Tick) && self.now - pulses.reported_at >= LIVENESS_PERIOD {
            pulses.reported_at = self.now;
            for from in self.peers_by_pulse(host, Pulse::take_news) {
                self.step(host, Input::Message { from, message: Packet::KEEPALIVE });
            }
        }
    }

    pub(super) fn pulse(&mut self, host: HostId, id: SocketId) -> Option<&mut Pulse> {
        self.hosts[host].pulses.as_mut()?.links.get_mut(&id)
    }

    fn peers_by_pulse(&mut self, host: HostId, is_wanted: impl Fn(&mut Pulse) -> bool) -> Vec<Member> {
        let this = &mut self.hosts[host];
        let (Some(driver), Some(pulses)) = (&this.link_driver, &mut this.pulses) else { return Vec::new() };
        let wanted = driver
            .open
            .values()
            .filter(|link| is_wanted(pulses.links.entry(link.socket).or_default()));
        wanted.map(|link| link.member.clone()).collect()
    }
}

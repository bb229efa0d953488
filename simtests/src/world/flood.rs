//! Congestion as a fault: filler overflows a link's send queue, and the socket takes that filler slowly.

use bytes::Bytes;
use process_hub_core::driver::{Effect, Lane, Packet};
use process_hub_core::internals::Message;

use super::World;
use super::event::Event;
use super::net::{Flood, SocketId};
use crate::base::HostId;
use crate::oracles::seen::Seen;

/// Stands for the traffic of other hubs. No node receives it.
static FILLER: [u8; 64 << 10] = [0xF1; 64 << 10];
/// This many fillers overflow the shipped queue, which drains once three quarters of them are written.
const FILLERS: u64 = 128;

pub(super) fn is_filler(frame: &[u8]) -> bool {
    frame.ends_with(&FILLER)
}

impl World {
    /// Congests the link from `from` to `to` for about `span` microseconds. Probes pass between the fillers.
    pub(crate) fn congest(&mut self, from: HostId, to: HostId, span: u64) {
        let Some(link) = self.open_link(from, to).filter(|link| !link.is_congested).cloned() else { return };
        let Some(socket) = self.net.sockets.get_mut(&link.socket) else { return };
        socket.flood = Some(Flood { interval: span / (FILLERS * 3 / 4), next_at: self.now });
        self.notify_oracles(&Seen::Disturbed { host: from });
        for _ in 0..FILLERS {
            let message = Packet(Message::Swim(Bytes::from_static(&FILLER)));
            self.apply_to_links(from, Effect::Send { to: link.member.clone(), lane: Lane::Bulk, message });
        }
        self.queue.push(self.now, Event::Writable(link.socket));
    }

    /// Lets a socket take its remaining filler at once.
    pub(super) fn end_flood(&mut self, id: SocketId) {
        let Some(socket) = self.net.sockets.get_mut(&id) else { return };
        if let (Some(_), host) = (socket.flood.take(), socket.host) {
            self.notify_oracles(&Seen::Disturbed { host });
            self.queue.push(self.now, Event::Writable(id));
        }
    }
}

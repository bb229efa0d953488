//! Congestion as a fault: filler overflows a link's send queue, and the socket takes that filler slowly.

use bytes::Bytes;
use process_hub_core::driver::{Effect, Lane, Packet};
use process_hub_core::internals::Message;

use super::World;
use super::context::context;
use super::net::{FILLER, SocketId};
use crate::base::HostId;
use crate::oracles::seen::Seen;

/// This many fillers overflow the shipped queue, which drains once three quarters of them are written.
const FILLERS: u64 = 128;

impl World {
    /// Congests the link from `from` to `to` for about `span` microseconds. The other lanes pass between the fillers.
    pub(crate) fn congest(&mut self, from: HostId, to: HostId, span: u64) {
        let Some(link) = self.open_link(from, to).filter(|link| !link.is_congested).cloned() else { return };
        if !self.net.flood(context!(self), link.socket, span / (FILLERS * 3 / 4)) {
            return;
        }

        self.notify_oracles(&Seen::Disturbed { host: from });
        for _ in 0..FILLERS {
            let message = Packet(Message::Swim(Bytes::from_static(&FILLER)));
            self.apply_to_links(from, Effect::Send { to: link.member.clone(), lane: Lane::Mail, message });
        }
    }

    /// Lets a socket take its remaining filler at once.
    pub(super) fn end_flood(&mut self, id: SocketId) {
        if let Some(host) = self.net.end_flood(context!(self), id) {
            self.notify_oracles(&Seen::Disturbed { host });
        }
    }
}

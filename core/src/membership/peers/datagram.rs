//! Datagrams that the layers above a hub, such as subscriptions, send between nodes. The core neither reads nor
//! retransmits them.

use bytes::Bytes;

use crate::config::limits;
use crate::id::NodeId;
use crate::membership::peers::Topology;
use crate::step::Step;
use crate::wire::protocol::HubMessage;

impl Topology {
    pub(crate) fn send_datagram(&self, step: &mut Step<'_>, to: &NodeId, payload: Bytes) {
        if let Some(peer) = self.peers.get(to)
            && peer.has_sent_hello()
            && payload.len() <= limits::PAYLOAD
        {
            step.send(&peer.member, HubMessage::Datagram { payload });
        }
    }
}

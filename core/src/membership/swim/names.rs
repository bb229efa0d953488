//! The bounded table of other nodes, by name. When it is full, a node that is down is evicted.

use alloc::vec::Vec;
use core::time::Duration;

use super::datagram::Datagram;
use super::identity::Id;
use crate::config::limits;
use crate::hashing::stable_hash;
use crate::id::{Boot, Member, NodeId};
use crate::time::Time;
use crate::util::small_map::SmallMap;

/// An open link.
#[derive(Debug)]
pub(super) struct Link {
    /// The incarnation at the other end.
    pub(super) boot: Boot,
    pub(super) since: Time,
    /// When the last frame arrived on this link.
    pub(super) received_at: Time,
    /// When this node last sent a message on this link. The hubs' messages count only if the peer pings.
    pub(super) sent_at: Time,
    /// When this node last pinged the peer, which then no longer has to send keep-alives.
    pub(super) pinged_at: Option<Time>,
    /// Whether the peer has pinged, and so needs no keep-alives.
    pub(super) peer_pings: bool,
    /// Whether this node owes the peer a keep-alive, because a hub message has arrived since this node last sent a
    /// keep-alive, a ping or a hub message.
    pub(super) owes_keepalive: bool,
    /// When this node began to wait for a frame from the peer, if it is waiting. Used only if this node pings the peer.
    pub(super) waiting_since: Option<Time>,
    /// For how many keep-alive ticks in a row the peer has counted as down.
    pub(super) ticks_down: u32,
}

/// The most unanswered probes that are tracked for one member.
const MAX_OPEN_PROBES: usize = 4;

/// This node's record of another node.
#[derive(Debug)]
pub(super) struct NodeRecord {
    pub(super) id: Id,
    /// The incarnation that is up.
    pub(super) up_incarnation: Option<Boot>,
    /// When the node last came up or went down, or was first recorded.
    since: Time,
    pub(super) link: Option<Link>,
    /// When the node came up without a link, while its grace period lasts.
    pub(super) link_expected_since: Option<Time>,
    /// Whether the local node ever had a link to the recorded node.
    was_linked: bool,
    /// Whether this node closed the last link because nothing arrived on it.
    pub(super) fell_silent: bool,
    /// The latest unanswered probes of the node: their numbers and send times.
    unanswered_probes: Vec<(u8, Time)>,
    /// When the recorded node's machine last refused a connection from the local node.
    pub(super) refused_at: Option<Time>,
    /// The members that have reported a refused dial of the node since its last link opened, and when.
    pub(super) refusal_reports: SmallMap<NodeId, Time>,
    /// Whether the node's machine refused connections when the node last went down.
    pub(super) went_down_refusing: bool,
    /// Whether the loss of the last link has already caused a suspicion. Also true if there never was a link.
    pub(super) is_link_loss_suspected: bool,
    /// The member that last probed the recorded node successfully on the local node's behalf, and when.
    pub(super) last_indirect_ack: Option<(NodeId, Time)>,
    /// Whether the final indirect probes are running for the node.
    pub(super) is_in_final_probes: bool,
    /// When the local node last disputed a report that the recorded node is down or up. Used to limit the rate of such
    /// messages.
    pub(super) contested_at: Option<Time>,
    /// The relays that failed to reach the node, and when.
    pub(super) failed_relays: SmallMap<NodeId, Time>,
    /// A relay that has reached the node after another relay failed to. It is used until it fails too.
    pub(super) proven_relay: Option<NodeId>,
    /// The incarnation of the recorded node that the local hubs have forgotten. While absent, it is neither listed nor
    /// dialled.
    pub(super) forgotten: Option<Boot>,
    pub(super) hash: u64,
}

impl NodeRecord {
    fn new(id: Id, now: Time) -> Self {
        Self {
            hash: stable_hash(id.node.as_str().as_bytes()),
            id,
            up_incarnation: None,
            since: now,
            link: None,
            link_expected_since: None,
            was_linked: false,
            fell_silent: false,
            unanswered_probes: Vec::new(),
            refused_at: None,
            went_down_refusing: false,
            refusal_reports: SmallMap::new(),
            is_link_loss_suspected: true,
            last_indirect_ack: None,
            is_in_final_probes: false,
            contested_at: None,
            failed_relays: SmallMap::new(),
            proven_relay: None,
            forgotten: None,
        }
    }

    /// Whether the hubs have forgotten the node, and it has not returned. Its record is only hidden, because old gossip
    /// would bring a deleted record back.
    pub(super) fn is_hidden(&self) -> bool {
        self.forgotten == Some(self.id.boot) && self.up_incarnation.is_none() && self.link.is_none()
    }

    pub(super) fn set_up(&mut self, boot: Boot, now: Time) {
        self.up_incarnation = Some(boot);
        self.since = now;
    }

    pub(super) fn set_down(&mut self, now: Time) {
        self.up_incarnation = None;
        self.since = now;
        self.went_down_refusing = self.refused_at.is_some() || !self.refusal_reports.is_empty();
        self.refused_at = None;
        self.refusal_reports.clear();
    }

    pub(super) fn record_link_up(&mut self, boot: Boot, now: Time) {
        self.link = Some(Link {
            boot,
            since: now,
            received_at: now,
            sent_at: now,
            pinged_at: None,
            peer_pings: false,
            owes_keepalive: false,
            waiting_since: None,
            ticks_down: 0,
        });
        self.was_linked = true;
        self.fell_silent = false;

        self.unanswered_probes.clear();
        self.refused_at = None;
        self.is_link_loss_suspected = false;
        self.refusal_reports.clear();
        self.failed_relays.clear();
        self.proven_relay = None;
    }

    /// Records that `relay` has just reached the node, so that it is preferred. Does nothing while no relay has failed,
    /// so that the route stays the same.
    pub(super) fn record_working_relay(&mut self, relay: &NodeId) {
        if !self.failed_relays.is_empty() {
            self.proven_relay.get_or_insert_with(|| relay.clone());
        }
    }

    /// Records the answer to probe `number` and returns when the probe was sent. Earlier probes are discarded.
    pub(super) fn record_ack(&mut self, number: u8) -> Option<Time> {
        let at = self.unanswered_probes.iter().position(|(probe, _)| *probe == number)?;
        self.unanswered_probes.drain(..=at).next_back().map(|(_, sent)| sent)
    }
}

/// The records of all other nodes, by name.
#[derive(Debug)]
pub(super) struct NodeTable {
    names: SmallMap<NodeId, NodeRecord>,
}

impl NodeTable {
    pub(super) fn new() -> Self {
        Self { names: SmallMap::new() }
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<&NodeRecord> {
        self.names.get(node)
    }

    pub(super) fn get_str(&self, node: &str) -> Option<&NodeRecord> {
        self.names.get(node)
    }

    pub(super) fn get_mut(&mut self, node: &NodeId) -> Option<&mut NodeRecord> {
        self.names.get_mut(node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &NodeRecord)> {
        self.names.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut NodeRecord)> {
        self.names.iter_mut()
    }

    pub(super) fn linked(&self) -> impl Iterator<Item = (&NodeId, &NodeRecord)> {
        self.names.iter().filter(|(_, name)| name.link.is_some())
    }

    pub(super) fn has_link(&self, member: &Member) -> bool {
        self.names
            .get(&member.node)
            .and_then(|name| name.link.as_ref())
            .is_some_and(|link| link.boot == member.boot)
    }

    pub(super) fn link_mut(&mut self, member: &Member) -> Option<&mut Link> {
        self.names
            .get_mut(&member.node)?
            .link
            .as_mut()
            .filter(|link| link.boot == member.boot)
    }

    /// Records that `by` has just probed this incarnation of `node` with success.
    pub(super) fn record_indirect_ack(&mut self, node: &str, boot: Boot, by: &NodeId, now: Time) {
        if let Some(name) = self.names.get_mut(node).filter(|name| name.id.boot == boot) {
            name.last_indirect_ack = Some((by.clone(), now));
            name.record_working_relay(by);
        }
    }

    /// Records a send on the link to this incarnation of `node`. Returns false if there is no such link.
    pub(super) fn record_send(&mut self, node: &NodeId, boot: Boot, now: Time) -> bool {
        match self.names.get_mut(node).and_then(|name| name.link.as_mut()) {
            Some(link) if link.boot == boot => {
                link.sent_at = now;
                true
            }
            _ => false,
        }
    }

    /// Records the send time of `bytes` if they are a probe of `node`.
    pub(super) fn record_probe(&mut self, node: &NodeId, bytes: &[u8], now: Time) {
        let number = Datagram::parse(bytes).ok().and_then(|datagram| datagram.ping_number());
        let (Some(number), Some(name)) = (number, self.names.get_mut(node)) else { return };

        if name.unanswered_probes.len() == MAX_OPEN_PROBES {
            name.unanswered_probes.remove(0);
        }
        name.unanswered_probes.push((number, now));

        if let Some(link) = &mut name.link {
            link.waiting_since.get_or_insert(now);
        }
    }

    /// Whether another name fits. This node's own name counts towards the limit.
    pub(super) fn has_room(&self) -> bool {
        self.names.len() + 1 < limits::MEMBERS
    }

    /// The name to evict, among those that are down and unlinked: first one that the hubs have forgotten, then one that
    /// never had a link, then the one that has been down longest. A name learned just now is never chosen, since it may
    /// be about to come up.
    pub(super) fn eviction_candidate(&self, now: Time) -> Option<NodeId> {
        let idle = self
            .names
            .iter()
            .filter(|(_, name)| name.up_incarnation.is_none() && name.link.is_none() && name.since < now);
        idle.min_by_key(|(_, name)| (!name.is_hidden(), name.was_linked, name.since))
            .map(|(node, _)| node.clone())
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.names.remove(node);
    }

    /// Adds a node, initially down. Its name must not be in the table yet.
    pub(super) fn learn(&mut self, id: Id, now: Time) {
        self.names.insert(id.node.clone(), NodeRecord::new(id, now));
    }

    /// Replaces the identity of a known node, and returns its record.
    pub(super) fn replace_identity(&mut self, id: &Id) -> Option<&mut NodeRecord> {
        let name = self.names.get_mut(&id.node)?;
        name.id = id.clone();
        Some(name)
    }

    /// Moves the timestamps of links and probes forward by `span`, the length of a stall of this process.
    pub(super) fn shift_timestamps(&mut self, span: Duration) {
        for name in self.names.values_mut() {
            if let Some(link) = &mut name.link {
                link.since += span;
                link.received_at += span;
                link.waiting_since = link.waiting_since.map(|since| since + span);
            }

            for (_, sent) in &mut name.unanswered_probes {
                *sent += span;
            }
        }
    }
}

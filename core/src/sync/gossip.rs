//! Gossip: a node sends a batch to a few members, which forward it.
//!
//! A rumor (a gossiped batch) is only another route for a batch in its author's stream of changes. It carries its
//! position in the author's log. The receiver converts that to a batch number in the stream, with an offset that it
//! learns at the end of the stream's initial listing of instances. So the stream provides order, acknowledgement and
//! repair, and a lost rumor costs only time.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::config::Synchronization;
use crate::id::{Member, NodeId};
use crate::membership::peers::Peers;
use crate::membership::peers::peer::Peer;
use crate::membership::view::{View, candidate};
use crate::step::Step;
use crate::sync::recipients::{Reached, choose};
use crate::sync::stream::{Arrival, Outbound};
use crate::sync::{Channel, StreamedState, Synchronizer};
use crate::wire::protocol::{Batch, HubMessage};

impl Synchronizer {
    /// Lets the log position jump, so that a receiver still on an old stream finds gossiped batches too far ahead to
    /// buffer.
    pub(crate) fn jump_log_position(&mut self) {
        self.log_position += 1 << 32;
    }
}

/// Appends a batch to all streams, and sends it to some members, which forward it. Members that
/// still lack part of the listing of this node's instances get it directly, since they cannot yet map a gossiped
/// batch to a stream position.
pub(super) fn spread(
    step: &mut Step<'_>,
    own: &StreamedState<'_>,
    peers: &mut Peers,
    batch: &Arc<Batch>,
    bytes: usize,
    op: u64,
) {
    let synchronization = &own.config.synchronization;
    let most = if synchronization.passes_on() {
        synchronization.recipients().unwrap_or(0)
    } else {
        usize::MAX
    };

    let is_listed = |channel: &Channel| channel.outbound().is_some_and(Outbound::is_listing_complete);
    let by_gossip = peers.values().filter(|peer| is_listed(&peer.channel)).count() > most;
    for Peer { channel, .. } in peers.values_mut() {
        match &mut channel.outbound {
            Some(out) if by_gossip && out.is_listing_complete() => {
                out.push_unsent(batch, bytes, op, step.now);
            }
            _ => channel.push(step, batch, bytes, op),
        }
    }

    if by_gossip {
        forward(step, own, peers, own.me, reached_so_far(own.view, &[&own.me.node]), batch, &own.me.node);
    }
}

/// Handles a batch of changes made by `origin`, which `from` has sent or forwarded by gossip.
/// Forwards it if it is new, and returns its position in the origin's stream.
pub(crate) fn receive_rumor(
    step: &mut Step<'_>,
    own: &StreamedState<'_>,
    peers: &Peers,
    from: &Member,
    origin: &Member,
    reached: (u64, &[u8]),
    batch: &Arc<Batch>,
) -> Option<(u32, u64)> {
    // A rumor bypasses the check of its sender. An origin that is not accepted also has no stream to place it in.
    let peer = peers.of(origin).filter(|peer| peer.is_accepted())?;
    let (epoch, number) = peer.channel.inbound().stream_position_of(batch.log)?;
    let news = match peer.channel.inbound().classify_arrival(epoch, number) {
        Arrival::Next => true,
        // Forward an early batch only if it will be buffered. Otherwise it would look new each time it returns.
        Arrival::Gap => peer.channel.inbound().would_buffer(number),
        // A known batch would circulate for ever.
        _ => false,
    };

    if news {
        let (view, bits) = reached;
        let known = (view == own.view.hash())
            .then(|| Reached::from_wire(bits, own.view.members().len()))
            .flatten();
        let mut reached = reached_so_far(own.view, &[&own.me.node, &from.node, &origin.node]);
        if let Some(known) = known {
            for at in (0..own.view.members().len()).filter(|at| known.has(*at)) {
                reached.add(at);
            }
        }
        forward(step, own, peers, origin, reached, batch, &from.node);
    }

    Some((epoch, number))
}

/// Forwards a batch of `origin` to some members that it was not sent to yet.
fn forward(
    step: &mut Step<'_>,
    own: &StreamedState<'_>,
    peers: &Peers,
    origin: &Member,
    mut reached: Reached,
    batch: &Arc<Batch>,
    from: &NodeId,
) {
    let open = |(at, node): (usize, &NodeId)| {
        let peer = peers.get(node).filter(|peer| peer.is_accepted() && node != from)?;
        (!reached.has(at)).then(|| (node.clone(), (at, peer.member.clone())))
    };
    let candidates: Vec<(NodeId, (usize, Member))> = own.view.members().keys().enumerate().filter_map(open).collect();
    let chosen = gossip_targets(own, candidates, batch.log);
    for (_, (at, _)) in &chosen {
        reached.add(*at);
    }

    let view = own.view.hash();
    let reached = Bytes::from(reached.into_bytes());
    for (_, (_, to)) in chosen {
        let origin = origin.clone();
        let reached = reached.clone();
        let batch = batch.clone();
        step.send(&to, HubMessage::Rumor { origin, view, told: reached, batch });
    }
}

/// The candidates to which this node forwards a change.
fn gossip_targets(
    own: &StreamedState<'_>,
    candidates: Vec<(NodeId, (usize, Member))>,
    change: u64,
) -> Vec<(NodeId, (usize, Member))> {
    let members = own.view.members();
    let (Synchronization::Custom(strategy), Some(me)) =
        (&own.config.synchronization, members.get_key_value(&own.me.node))
    else {
        let most = own.config.synchronization.recipients().unwrap_or(0);
        return choose(candidates, &own.me.node, change, most);
    };

    let open: Vec<_> = candidates
        .iter()
        .filter_map(|(node, _)| members.get_key_value(node))
        .map(candidate)
        .collect();
    let wanted = strategy.recipients(&candidate(me), change, &open);
    candidates.into_iter().filter(|(node, _)| wanted.contains(node)).collect()
}

fn reached_so_far(view: &View, nodes: &[&NodeId]) -> Reached {
    let members = view.members();
    let mut reached = Reached::empty(members.len());
    for (at, node) in members.keys().enumerate() {
        if nodes.contains(&node) {
            reached.add(at);
        }
    }

    reached
}

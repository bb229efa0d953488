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
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::protocol::{Batch, HubMessage};
use crate::sync::recipients::{Reached, choose};
use crate::sync::stream::{Arrival, Outbound};
use crate::view::candidate;

impl Hub {
    /// Appends a batch to the streams to all `nodes`, and sends it to some of them, which forward it. Members that
    /// still lack part of the listing of this node's instances get it directly, since they cannot yet map a gossiped
    /// batch to a stream position.
    pub(crate) fn spread(&mut self, step: &mut Step<'_>, nodes: &[NodeId], batch: &Arc<Batch>, bytes: usize, op: u64) {
        let synchronization = &self.config.synchronization;
        let most = if synchronization.passes_on() { synchronization.recipients().unwrap_or(0) } else { usize::MAX };
        let ready =
            |node: &&NodeId| self.peers.get(*node).and_then(|peer| peer.out.as_ref()).is_some_and(Outbound::is_listed);
        let (by_gossip, directly): (Vec<&NodeId>, Vec<&NodeId>) = nodes.iter().partition(ready);
        if by_gossip.len() <= most {
            for node in nodes {
                self.push(step, node, batch, bytes, op);
            }
            return;
        }
        for node in directly {
            self.push(step, node, batch, bytes, op);
        }
        let now = step.now;
        for node in by_gossip {
            if let Some(out) = self.peers.get_mut(node).and_then(|peer| peer.out.as_mut()) {
                out.push_unsent(batch, bytes, op, now);
            }
        }
        let me = self.me.clone();
        let reached = self.reached_so_far(&[&me.node]);
        self.forward(step, &me, reached, batch, &me.node);
    }

    /// Restarts all streams when the hub switches to gossip: the log position did not advance without gossip, so the
    /// streams' offsets from log position to batch number are wrong. The log position also jumps, so that a receiver
    /// still on an old stream finds gossiped batches too far ahead to buffer.
    pub(crate) fn begin_gossip(&mut self, step: &mut Step<'_>) {
        self.sync.log += 1 << 32;
        for node in self.listeners().cloned().collect::<Vec<_>>() {
            self.begin_epoch(step, &node, 0);
        }
    }

    /// Handles a batch of changes made by `origin`, which `from` has sent or forwarded by gossip.
    pub(crate) fn rumor(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        origin: &Member,
        reached: (u64, &[u8]),
        batch: &Arc<Batch>,
    ) {
        // Drop the batch of a node that is not admitted. No member applies it, so it would look new each time and
        // circulate for ever.
        if !self.quorum.has_room_for(topology!(self), &origin.node, 0) {
            return;
        }
        let Some(peer) = self.peers.get(&origin.node).filter(|peer| peer.member == *origin && peer.is_accepted())
        else {
            return;
        };
        let Some((epoch, number)) = peer.inb.place_of(batch.log) else { return };
        let news = match peer.inb.arrival(epoch, number) {
            Arrival::Next => true,
            // Forward an early batch only if it will be buffered. Otherwise it would look new each time it returns.
            Arrival::Gap => peer.inb.would_hold(number),
            _ => false,
        };
        if news {
            let (view, bits) = reached;
            let known =
                (view == self.view.hash()).then(|| Reached::from_wire(bits, self.view.members().len())).flatten();
            let mut reached = self.reached_so_far(&[&self.me.node, &from.node, &origin.node]);
            if let Some(known) = known {
                (0..self.view.members().len()).filter(|at| known.has(*at)).for_each(|at| reached.add(at));
            }
            self.forward(step, origin, reached, batch, &from.node);
        }
        self.batch(step, &origin.node, epoch, number, batch);
    }

    /// Forwards a batch of `origin` to some members that it was not sent to yet.
    fn forward(
        &mut self,
        step: &mut Step<'_>,
        origin: &Member,
        mut reached: Reached,
        batch: &Arc<Batch>,
        from: &NodeId,
    ) {
        let open = |(at, node): (usize, &NodeId)| {
            let peer = self.peers.get(node).filter(|peer| peer.is_accepted() && node != from)?;
            (!reached.has(at)).then(|| (node.clone(), (at, peer.member.clone())))
        };
        let candidates: Vec<(NodeId, (usize, Member))> =
            self.view.members().keys().enumerate().filter_map(open).collect();
        let chosen = self.chosen(candidates, batch.log);
        for (_, (at, _)) in &chosen {
            reached.add(*at);
        }
        let (view, reached) = (self.view.hash(), Bytes::from(reached.into_bytes()));
        for (_, (_, to)) in chosen {
            let (origin, reached, batch) = (origin.clone(), reached.clone(), batch.clone());
            step.send(&to, HubMessage::Rumor { origin, view, told: reached, batch });
        }
    }

    /// The candidates to which this node forwards a change.
    fn chosen(&self, candidates: Vec<(NodeId, (usize, Member))>, change: u64) -> Vec<(NodeId, (usize, Member))> {
        let members = self.view.members();
        let (Synchronization::Custom(own), Some(me)) =
            (&self.config.synchronization, members.get_key_value(&self.me.node))
        else {
            let most = self.config.synchronization.recipients().unwrap_or(0);
            return choose(candidates, &self.me.node, change, most);
        };
        let open: Vec<_> =
            candidates.iter().filter_map(|(node, _)| members.get_key_value(node)).map(candidate).collect();
        let wanted = own.recipients(&candidate(me), change, &open);
        candidates.into_iter().filter(|(node, _)| wanted.contains(node)).collect()
    }

    fn reached_so_far(&self, nodes: &[&NodeId]) -> Reached {
        let members = self.view.members();
        let mut reached = Reached::empty(members.len());
        for (at, node) in members.keys().enumerate() {
            if nodes.contains(&node) {
                reached.add(at);
            }
        }
        reached
    }
}

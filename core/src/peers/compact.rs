//! Closes past incarnations, which replaces the record of their dots (start ids) with one entry for each node name.
//! That is safe once all members have seen the same dots of them. Also lets operators forget names
//! (`docs/ALGORITHM.md`, "Closing incarnations").

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::hook::HookEvent;
use crate::hub::work::Job;
use crate::hub::{Hub, Step};
use crate::id::{Boot, Member, NodeId};
use crate::peers::SEARCH;
use crate::peers::incarnations::Incarnation;
use crate::peers::peer::Peer;
use crate::protocol::{HubMessage, WireContext, WireLife};
use crate::registry::{ALL, Dot, digest_of_seen};
use crate::requests::Open;
use crate::steering::SteerError;

/// With more origins (incarnations in the registry's table) than this, unused ones are freed even while requests are
/// open.
const MANY: usize = 20_000;

impl Hub {
    /// Merges another member's list of incarnations. The list cannot retire a member that is up here: only membership
    /// decides that. Nor can it change the boot in the starts of an accepted member other than the sender.
    pub(crate) fn merge_incarnations(&mut self, from: &NodeId, received: &[WireLife]) {
        for WireLife { member: Member { node, boot }, mints, forgotten } in received {
            if *node == self.me.node || (*boot).max(*mints) > Boot::MAX {
                continue;
            }
            let is_its_own = node == from;
            let taken = match self.peers.get(node) {
                Some(up) if up.member.boot < *boot => false,
                Some(up) if up.member.boot == *boot => !forgotten && (is_its_own || !up.is_accepted()),
                _ => true,
            };
            if taken {
                self.part.incarnations.meet(node, Incarnation { boot: *boot, mints: *mints, forgotten: *forgotten });
            }
        }
    }

    /// The names that have past incarnations to close, except for the latest `past_lives` of each. Each name comes with
    /// the last boot to close and a digest of the dots seen.
    fn past(&self) -> Vec<(NodeId, Boot, u64)> {
        let is_past = |member: &Member| {
            self.part.incarnations.get(&member.node).is_some_and(|incarnation| incarnation.is_past(member.boot))
        };
        let spared = |node: &NodeId| {
            let forgotten = self.part.incarnations.get(node).is_some_and(|incarnation| incarnation.forgotten);
            if forgotten || self.compacts_early() { 0 } else { self.config.past_lives as usize }
        };
        self.registry.past(spared, is_past)
    }

    /// A deliberate defect: closes all past incarnations without acknowledgements.
    fn compacts_early(&self) -> bool {
        #[cfg(feature = "sabotage")]
        return self.is_sabotaged(crate::config::Sabotage::CompactEarly);
        #[cfg(not(feature = "sabotage"))]
        false
    }

    /// Counts a member's context as an acknowledgement for each name whose past dots match those that this node has
    /// seen. The context counts only if both nodes know the same incarnations.
    pub(crate) fn acknowledged(&mut self, from: &NodeId, theirs: &WireContext) {
        for seen in theirs.seen.iter().filter(|seen| seen.upto != ALL) {
            if self.registry.context().closed(&seen.origin.node) >= Some(seen.origin.boot) {
                self.part.incarnations.prioritize(&seen.origin.node);
            }
        }
        if theirs.lives != self.part.incarnations.print() {
            return;
        }
        let past = self.past();
        if past.is_empty() {
            return;
        }
        let upto: BTreeMap<&NodeId, Boot> = past.iter().map(|(node, upto, _)| (node, *upto)).collect();
        let mut received: BTreeMap<&NodeId, (Option<Boot>, u64)> = BTreeMap::new();
        for seen in &theirs.seen {
            let of = received.entry(&seen.origin.node).or_default();
            if seen.upto == ALL {
                of.0 = Some(seen.origin.boot);
            } else if upto.get(&seen.origin.node).is_some_and(|upto| seen.origin.boot <= *upto) {
                of.1 = of.1.wrapping_add(digest_of_seen(seen.origin.boot, seen.upto, seen.beyond.iter().copied()));
            }
        }
        for (node, _, seen) in &past {
            if received.get(node) == Some(&(self.registry.context().closed(node), *seen)) {
                self.part.incarnations.acknowledge(node, *seen, from);
            }
        }
    }

    /// Closes the past incarnations that all names have acknowledged, and reclaims their indices.
    pub(crate) fn compact(&mut self) {
        for (node, upto, seen) in self.past() {
            if self.compacts_early() || self.part.incarnations.is_acknowledged(&self.me.node, &node, seen) {
                reached!(IncarnationsClosed);
                self.registry.close(&node, upto);
                self.part.incarnations.settled(&node);
            }
        }
        // An origin cannot be freed while a request, move or grant holds one of its dots. Finding those dots takes a
        // scan, so a node with open requests, moves or grants waits until there are more than `MANY` origins.
        let idle = self.requests.len() + self.placement.moves.len() == 0 && self.placement.grants.is_empty();
        if (idle || self.registry.lives() > MANY) && !self.replication.pulls.keeps_context() {
            let named: BTreeSet<u16> = self
                .requests
                .dots()
                .chain(self.placement.moves.on_the_way.dots())
                .chain(self.placement.grants.starts())
                .map(Dot::origin)
                .collect();
            self.replication.tombstones.retain(|dot| !self.registry.is_closed(dot));
            // Indices are about to be reused, and the open batch's table is keyed by them.
            self.outbox.close();
            self.registry.reclaim(|origin| named.contains(&origin));
        }
    }

    /// Moves this node's starts to a boot above `closed`; otherwise they would count as removed. Needed when another
    /// node has closed the boot that these starts carry, which means that this node's clock was set back.
    pub(crate) fn mint_above(&mut self, closed: Boot) {
        let member = |boot| Member { node: self.me.node.clone(), boot };
        let former = member(self.part.start_boot);
        // The stride differs for each incarnation: the next one may begin with the same disk and an equally wrong
        // clock, and must not arrive at the same boot.
        let stride = 1 + (self.me.boot.0 & 0xf_ffff);
        let new = member(Boot(closed.0.max(self.me.boot.0).saturating_add(stride)));
        self.part.start_boot = new.boot;
        self.part
            .incarnations
            .meet(&self.me.node, Incarnation { boot: self.me.boot, mints: self.part.start_boot, forgotten: false });
        self.outbox.close();
        let Some((live, known_as)) = self.registry.rename_origin(&former, &new) else { return };
        for (key, dot) in live {
            self.replication.count_op();
            let Some(record) = self.registry.record(&key) else { continue };
            let Some(start) = record.starts().iter().find(|start| start.dot == dot) else { continue };
            // The pin goes first, as with a new start.
            if let Some(assignment) = start.assigned.as_deref() {
                self.outbox.assign(&self.registry, &key.id, dot, assignment.clone());
            }
            self.outbox.start(&self.registry, dot, start.spec.clone());
            let former = Dot::new(known_as, dot.counter());
            self.outbox.stop(&self.registry, &key.id, &[former]);
            self.placement.grants.rename(&key, dot, former);
            if let Some(row) = record.mine().filter(|row| row.published && row.dot() == dot) {
                self.outbox.row(&self.registry, &key.id, row);
            }
        }
        self.work.add_ranges([(0, u64::MAX)], Job::Reconcile);
        let op = self.replication.op();
        self.requests.restate(|open| {
            if let Open::Start(start) = open {
                start.op = op;
            }
        });
    }

    /// Drops a message of a superseded or forgotten incarnation. A hello gets an answer that gives the reason.
    pub(crate) fn reject_past(&mut self, step: &mut Step<'_>, from: &Member, body: &HubMessage) {
        if matches!(body, HubMessage::Hello(hello) if hello.answer) {
            self.send_hello(step, &from.node, false);
        }
    }

    /// Handles a member's rejection of this incarnation. This node raises its boot if the member knows a later
    /// incarnation, or if a minority has forgotten this one, since views could never agree. If a majority has forgotten
    /// it, the node withdraws and only a restart helps.
    pub(crate) fn handle_rejection(&mut self, step: &mut Step<'_>, from: &NodeId, known: &WireLife) {
        if known.member.node != self.me.node || known.member.boot < self.me.boot || known.member.boot > Boot::MAX {
            return;
        }
        if known.member.boot > self.me.boot {
            self.part.outlived = self.part.outlived.max(Some(known.member.boot));
        } else if known.forgotten && !self.part.has_withdrawn {
            if self.part.forgotten_by.is_empty() {
                self.part.forgotten_at = step.now;
                self.hook(step, HookEvent::NameForgotten { by: from.clone() });
            }
            self.part.forgotten_by.insert(from.clone());
            // Wait only a limited time for a majority: some members may not run the hub, or may not have answered yet.
            let (by, waited) = (self.part.forgotten_by.len(), step.now.since(self.part.forgotten_at) >= SEARCH);
            let listens =
                |(node, peer): &(&NodeId, &Peer)| peer.is_accepted() && !self.part.forgotten_by.contains(*node);
            let listen = self.peers.iter().filter(listens).count();
            // A single lying member must not be able to evict this node.
            if 2 * by > self.peers.len() || (waited && by > listen) {
                self.part.has_withdrawn = true;
                self.withdraw_forgotten(step);
            } else if waited {
                self.part.outlived = self.part.outlived.max(Some(self.me.boot));
            }
        }
    }

    /// Withdraws this forgotten node from the hub and ends its instances. While some members accept it and others do
    /// not, no view can complete.
    fn withdraw_forgotten(&mut self, step: &mut Step<'_>) {
        let members: Vec<Member> = self.peers.values().map(|peer| peer.member.clone()).collect();
        for member in members {
            self.send(step, &member, HubMessage::Bye);
            self.drop_peer(step, &member);
        }
        self.leave(step);
        // If the node was leaving already, `leave` has installed no view, and its children would wait for the others.
        self.refresh_view(step);
    }

    /// Records an operator's declaration that the last incarnation of `node` will never return.
    pub(crate) fn forget_name(&mut self, node: &NodeId) -> Result<(), SteerError> {
        if *node == self.me.node || self.peers.contains_key(node) {
            return Err(SteerError::StillHere(node.clone()));
        }
        if self.part.incarnations.get(node).is_none_or(|incarnation| incarnation.forgotten) {
            return Err(SteerError::UnknownName(node.clone()));
        }
        self.part.incarnations.forget(node);
        self.compact();
        Ok(())
    }
}

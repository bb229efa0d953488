//! Closes past incarnations of nodes: replaces the record of the child starts that they issued with one entry for each
//! node name. That is safe once all members have seen the same starts from those incarnations. This module also lets
//! operators forget node names (`docs/ALGORITHM.md`, "Closing incarnations").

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
use crate::steering::SteerError;

/// Once the registry tracks more node incarnations than this, unused entries are freed even while requests are open.
const MANY: usize = 20_000;

impl Hub {
    /// Merges another member's list of node incarnations. The list cannot retire a member that this node sees as up:
    /// only the membership protocol decides that. Nor can it change the boot (incarnation number) that an accepted
    /// member uses in its start ids, unless that member sent the list.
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
                self.presence
                    .incarnations
                    .meet(node, Incarnation { boot: *boot, mints: *mints, forgotten: *forgotten });
            }
        }
    }

    /// The node names that have past incarnations to compact (close), not counting the latest `past_lives` incarnations
    /// of each. Each name comes with the last boot to close, and a digest of the child starts seen from those
    /// incarnations.
    fn past(&self) -> Vec<(NodeId, Boot, u64)> {
        let is_past = |member: &Member| {
            self.presence.incarnations.get(&member.node).is_some_and(|incarnation| incarnation.is_past(member.boot))
        };
        let spared = |node: &NodeId| {
            let forgotten = self.presence.incarnations.get(node).is_some_and(|incarnation| incarnation.forgotten);
            if forgotten || sabotaged!(self, CompactEarly) { 0 } else { self.config.past_lives as usize }
        };
        self.registry.past(spared, is_past)
    }

    /// Compares the child starts that a member has seen (`theirs`) with those that this node has seen. For each node
    /// name whose past incarnations' starts match, records an acknowledgement from the member. Nothing is recorded
    /// unless both nodes know the same incarnations.
    pub(crate) fn acknowledged(&mut self, from: &NodeId, theirs: &WireContext) {
        for seen in theirs.seen.iter().filter(|seen| seen.upto != ALL) {
            if self.registry.context().closed(&seen.origin.node) >= Some(seen.origin.boot) {
                self.presence.incarnations.prioritize(&seen.origin.node);
            }
        }
        if theirs.lives != self.presence.incarnations.print() {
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
                self.presence.incarnations.acknowledge(node, *seen, from);
            }
        }
    }

    /// Compacts (closes) the past incarnations for which all nodes have acknowledged the same child starts, and frees
    /// their indices in the registry.
    pub(crate) fn compact(&mut self) {
        for (node, upto, seen) in self.past() {
            if sabotaged!(self, CompactEarly) || self.presence.incarnations.is_acknowledged(&self.me.node, &node, seen)
            {
                reached!(IncarnationsClosed);
                self.registry.close(&node, upto);
                self.presence.incarnations.settled(&node);
            }
        }
        // An incarnation's index (origin) cannot be freed while a request, move or grant refers to one of its child
        // starts. Finding those references takes a scan, so a node with open requests, moves or grants waits until it
        // tracks more than `MANY` incarnations.
        let idle = self.requests.len() + self.placement.moves.len() == 0 && self.placement.grants.is_empty();
        if (idle || self.registry.lives() > MANY) && !self.sync.pulls.keeps_context() {
            let named: BTreeSet<u16> = self
                .requests
                .dots()
                .chain(self.placement.moves.on_the_way.dots())
                .chain(self.placement.grants.starts())
                .map(Dot::origin)
                .collect();
            self.sync.tombstones.retain(|dot| !self.registry.is_closed(dot));
            // Close the current batch first: its table of incarnations is keyed by the indices that are about to be
            // reused.
            self.outbox.close();
            self.registry.reclaim(|origin| named.contains(&origin));
        }
    }

    /// Reissues this node's child starts under a boot (incarnation number) above `closed`; otherwise they would count
    /// as removed. Needed when another node has already compacted the boot in their ids as a past incarnation, which
    /// means that this node's clock was set back.
    pub(crate) fn mint_above(&mut self, closed: Boot) {
        let member = |boot| Member { node: self.me.node.clone(), boot };
        let former = member(self.presence.start_boot);
        // Derive the increment from the current boot, so that it differs for each incarnation. The next incarnation may
        // begin with the same disk and an equally wrong clock, and must not arrive at the same new boot.
        let stride = 1 + (self.me.boot.0 & 0xf_ffff);
        let new = member(Boot(closed.0.max(self.me.boot.0).saturating_add(stride)));
        self.presence.start_boot = new.boot;
        self.presence
            .incarnations
            .meet(&self.me.node, Incarnation { boot: self.me.boot, mints: self.presence.start_boot, forgotten: false });
        self.outbox.close();
        let Some((live, known_as)) = self.registry.rename_origin(&former, &new) else { return };
        for (key, dot) in live {
            self.sync.count_op();
            let Some(record) = self.registry.record(&key) else { continue };
            let Some(start) = record.starts().iter().find(|start| start.dot == dot) else { continue };
            // Send the child's assignment to nodes (its pin) before the start itself, as for a new start.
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
        self.requests.starts_repeated(self.sync.op());
    }

    /// Drops a message from an incarnation that is superseded, or that an operator has forgotten. If the message is a
    /// hello, replies with the reason.
    pub(crate) fn reject_past(&mut self, step: &mut Step<'_>, from: &Member, body: &HubMessage) {
        if matches!(body, HubMessage::Hello(hello) if hello.answer) {
            self.send_hello(step, &from.node, false);
        }
    }

    /// Handles a member's rejection of this node's incarnation. This node raises its boot (incarnation number) if the
    /// member knows a later incarnation. It also does so if only a minority of members has marked it as forgotten,
    /// since their views could otherwise never agree. If a majority has done so, this node withdraws from the hub until
    /// it is restarted.
    pub(crate) fn handle_rejection(&mut self, step: &mut Step<'_>, from: &NodeId, known: &WireLife) {
        if known.member.node != self.me.node || known.member.boot < self.me.boot || known.member.boot > Boot::MAX {
            return;
        }
        if known.member.boot > self.me.boot {
            self.presence.outlived = self.presence.outlived.max(Some(known.member.boot));
        } else if known.forgotten && !self.presence.has_withdrawn {
            if self.presence.forgotten_by.is_empty() {
                self.presence.forgotten_at = step.now;
                step.hook(HookEvent::NameForgotten { by: from.clone() });
            }
            self.presence.forgotten_by.insert(from.clone());
            // Wait only a limited time for a majority: some members may not run the hub, or may not have answered yet.
            let (by, waited) = (self.presence.forgotten_by.len(), step.now.since(self.presence.forgotten_at) >= SEARCH);
            let listens =
                |(node, peer): &(&NodeId, &Peer)| peer.is_accepted() && !self.presence.forgotten_by.contains(*node);
            let listen = self.peers.iter().filter(listens).count();
            // Require a majority before withdrawing, so that a single lying member cannot evict this node.
            if 2 * by > self.peers.len() || (waited && by > listen) {
                self.presence.has_withdrawn = true;
                self.withdraw_forgotten(step);
            } else if waited {
                self.presence.outlived = self.presence.outlived.max(Some(self.me.boot));
            }
        }
    }

    /// Withdraws this node from the hub and ends its instances, after an operator has marked it as forgotten. If it
    /// stayed, some members would accept it and others would not, so they could never agree on a view.
    fn withdraw_forgotten(&mut self, step: &mut Step<'_>) {
        let members: Vec<Member> = self.peers.values().map(|peer| peer.member.clone()).collect();
        for member in members {
            step.send(&member, HubMessage::Bye);
            self.drop_peer(step, &member);
        }
        self.leave(step);
        // Refresh the view explicitly: `leave` does not if the node was leaving already, and its children would then
        // keep waiting for the other members.
        self.refresh_view(step);
    }

    /// Records an operator's declaration that the last incarnation of `node` will never return.
    pub(crate) fn forget_name(&mut self, node: &NodeId) -> Result<(), SteerError> {
        if *node == self.me.node || self.peers.contains_key(node) {
            return Err(SteerError::StillHere(node.clone()));
        }
        if self.presence.incarnations.get(node).is_none_or(|incarnation| incarnation.forgotten) {
            return Err(SteerError::UnknownName(node.clone()));
        }
        self.presence.incarnations.forget(node);
        self.compact();
        Ok(())
    }
}

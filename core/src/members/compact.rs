//! What was seen of lives that are gone is compacted once all have seen the same, and operators forget names
//! (`docs/ALGORITHM.md`, "Closing incarnations").

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::{Boot, Member, NodeId};
use crate::members::SEARCH;
use crate::members::lives::Life;
use crate::members::peer::Peer;
use crate::message::{HubMessage, WireContext, WireLife};
use crate::registry::{ALL, Dot, print_of_seen};
use crate::requests::Open;
use crate::steering::SteerError;

/// Lives of nodes that are remembered without a look at what is open.
const MANY: usize = 20_000;

impl Hub {
    /// Another member knows of these lives. What it says of a name that is up here counts only as far as it leaves that member
    /// what it is: that a member is over is for membership to say, and what it mints with for itself.
    pub(crate) fn lives_told(&mut self, from: &NodeId, told: &[WireLife]) {
        for WireLife { member: Member { node, boot }, mints, forgotten } in told {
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
                self.part.lives.meet(node, Life { boot: *boot, mints: *mints, forgotten: *forgotten });
            }
        }
    }

    /// The names with lives that are over and still count one by one, so many as are to count so left out: each with the last
    /// of these, and one number over what was seen of them.
    fn past(&self) -> Vec<(NodeId, Boot, u64)> {
        let is_past = |member: &Member| self.part.lives.get(&member.node).is_some_and(|life| life.is_past(member.boot));
        let spared = |node: &NodeId| {
            let forgotten = self.part.lives.get(node).is_some_and(|life| life.forgotten);
            if forgotten || self.compacts_early() { 0 } else { self.config.past_lives as usize }
        };
        self.registry.past(spared, is_past)
    }

    /// Whether nobody is waited for, and nothing spared: a deliberate defect.
    fn compacts_early(&self) -> bool {
        #[cfg(feature = "sabotage")]
        return self.is_sabotaged(crate::config::Sabotage::CompactEarly);
        #[cfg(not(feature = "sabotage"))]
        false
    }

    /// A member has told what it has seen. Where that is what this node has seen of lives that are over, and both know of
    /// the same lives, it has acknowledged it.
    pub(crate) fn acknowledged(&mut self, from: &NodeId, theirs: &WireContext) {
        if theirs.lives != self.part.lives.print() {
            return;
        }
        let past = self.past();
        if past.is_empty() {
            return;
        }
        let upto: BTreeMap<&NodeId, Boot> = past.iter().map(|(node, upto, _)| (node, *upto)).collect();
        let mut told: BTreeMap<&NodeId, (Option<Boot>, u64)> = BTreeMap::new();
        for seen in &theirs.seen {
            let of = told.entry(&seen.origin.node).or_default();
            if seen.upto == ALL {
                of.0 = Some(seen.origin.boot);
            } else if upto.get(&seen.origin.node).is_some_and(|upto| seen.origin.boot <= *upto) {
                of.1 = of.1.wrapping_add(print_of_seen(seen.origin.boot, seen.upto, &seen.beyond));
            }
        }
        for (node, _, seen) in &past {
            if told.get(node) == Some(&(self.registry.context().closed(node), *seen)) {
                self.part.lives.acknowledge(node, *seen, from);
            }
        }
    }

    /// Of lives that are over, and of which all have seen the same, one number a name is kept.
    pub(crate) fn compact(&mut self) {
        for (node, upto, seen) in self.past() {
            if self.compacts_early() || self.part.lives.is_acknowledged(&self.me.node, &node, seen) {
                self.registry.close(&node, upto);
                self.part.lives.settled(&node);
            }
        }
        // Calls name no starts. On a node that is never idle it is worth while to look which lives are named once there are many.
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
            // What a life was known by here is given to another one, and a batch in the making says what each stands for.
            self.outbox.close();
            self.registry.reclaim(|origin| named.contains(&origin));
        }
    }

    /// All starts of a life with the very boot that this node mints with, or with a higher one, count as seen elsewhere: its
    /// clock was set back. What it has declared goes on under a boot above that.
    pub(crate) fn mint_above(&mut self, closed: Boot) {
        let member = |boot| Member { node: self.me.node.clone(), boot };
        let former = member(self.part.mints);
        // Each life by a stride of its own: the next one may begin with the same disk, and a clock as wrong.
        let stride = 1 + (self.me.boot.0 & 0xf_ffff);
        let new = member(Boot(closed.0.max(self.me.boot.0).saturating_add(stride)));
        self.part.mints = new.boot;
        self.part.lives.meet(&self.me.node, Life { boot: self.me.boot, mints: self.part.mints, forgotten: false });
        self.outbox.close();
        let Some((live, known_as)) = self.registry.rename_origin(&former, &new) else { return };
        for (key, dot) in live {
            self.replication.count_op();
            let Some(record) = self.registry.record(&key) else { continue };
            let Some(start) = record.starts().iter().find(|start| start.dot == dot) else { continue };
            self.outbox.start(&self.registry, dot, start.spec.clone());
            if let Some(assignment) = start.assigned.as_deref() {
                self.outbox.assign(&self.registry, &key.id, dot, assignment.clone());
            }
            self.outbox.stop(&self.registry, &key.id, &[Dot::new(known_as, dot.counter())]);
            if let Some(row) = record.mine().filter(|row| row.published && row.dot() == dot) {
                self.outbox.row(&self.registry, &key.id, row);
            }
        }
        let op = self.replication.op();
        self.requests.restate(|open| {
            if let Open::Start(start) = open {
                start.op = op;
            }
        });
    }

    /// A member whose life is over still speaks, or one of a forgotten name does: it is told, and not listened to.
    pub(crate) fn turn_away(&mut self, step: &mut Step<'_>, from: &Member, body: &HubMessage) {
        if matches!(body, HubMessage::Hello(hello) if hello.answer) {
            self.say_hello(step, &from.node, false);
        }
    }

    /// Another member says that this life is over. If there was a later one, this node goes on as a life above that. So it does where
    /// an operator has had a few forget it that did not see it, while the rest do: they would never agree on the members. If most have
    /// forgotten it, only a new start of the node helps.
    pub(crate) fn turned_away(&mut self, step: &mut Step<'_>, from: &NodeId, known: &WireLife) {
        if known.member.node != self.me.node || known.member.boot < self.me.boot || known.member.boot > Boot::MAX {
            return;
        }
        if known.member.boot > self.me.boot {
            self.part.outlived = self.part.outlived.max(Some(known.member.boot));
        } else if known.forgotten && !self.part.is_aside {
            if self.part.forgotten_by.is_empty() {
                self.part.forgotten_at = step.now;
                self.hook(step, HookEvent::NameForgotten { by: from.clone() });
            }
            self.part.forgotten_by.insert(from.clone());
            // Some members may not run the hub, or have yet to speak.
            let (by, waited) = (self.part.forgotten_by.len(), step.now.since(self.part.forgotten_at) >= SEARCH);
            let listens =
                |(node, peer): &(&NodeId, &Peer)| peer.is_accepted() && !self.part.forgotten_by.contains(*node);
            let listen = self.peers.iter().filter(listens).count();
            // One that lies must not have it go.
            if 2 * by > self.peers.len() || (waited && by > listen) {
                self.part.is_aside = true;
                self.step_aside(step);
            } else if waited {
                self.part.outlived = self.part.outlived.max(Some(self.me.boot));
            }
        }
    }

    /// Others may still see this node, which some do not listen to any more: they would never agree on the members. It takes no part
    /// from here on, and what it runs ends.
    fn step_aside(&mut self, step: &mut Step<'_>) {
        let members: Vec<Member> = self.peers.values().map(|peer| peer.member.clone()).collect();
        for member in members {
            self.send(step, &member, HubMessage::Bye);
            self.drop_peer(step, &member);
        }
        self.leave(step);
    }

    /// An operator says that nothing of a name's last life will come back.
    pub(crate) fn forget_name(&mut self, node: &NodeId) -> Result<(), SteerError> {
        if *node == self.me.node || self.peers.contains_key(node) {
            return Err(SteerError::StillHere(node.clone()));
        }
        if self.part.lives.get(node).is_none_or(|life| life.forgotten) {
            return Err(SteerError::UnknownName(node.clone()));
        }
        self.part.lives.forget(node);
        self.compact();
        Ok(())
    }
}

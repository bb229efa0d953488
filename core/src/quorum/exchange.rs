//! Members exchange and merge their quorum memories: their records of the cluster's size, node names and lost members.
//! An operator's reset replaces these records.

use alloc::vec::Vec;

use super::Verdict;
use crate::config::{Partition, limits};
use crate::driver::{Effect, Reply};
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId, RequestId};
use crate::protocol::{HubMessage, Known, Phase, Standing, WireLoss, WireMemory};
use crate::request::ResetError;

impl Hub {
    /// Merges the quorum state in a member's lease message. Returns false if the message must not count, because its
    /// sender is in another epoch of the quorum state.
    ///
    /// A lease message carries no node names, and a cluster size is safe to adopt only together with its names. So
    /// between nodes of protocol version 4, the message counts only if both are in the same epoch. Otherwise the node
    /// in the later epoch sends its whole quorum state, including the names.
    pub(super) fn meet_epoch(&mut self, step: &mut Step<'_>, from: &Member, theirs: Known) -> bool {
        let epoch = self.quorum.memory.known().epoch;
        if theirs.epoch == epoch || topology!(self).protocol_with(&from.node) < 4 {
            self.learn(step, theirs, None);
            return true;
        }
        if theirs.epoch < epoch {
            step.send_first(from, HubMessage::Memory(self.wire_memory(step.now)));
        }
        false
    }

    /// Merges another member's quorum state and node names. The names are merged before the view is refreshed, because
    /// they may fill the limit on names and so exclude that member itself.
    fn learn(&mut self, step: &mut Step<'_>, known: Known, names: Option<&[NodeId]>) {
        let before = self.quorum.memory.known();
        // An operator's reset also raises the lineage (the most significant part of fencing tokens). So a new epoch
        // without a higher lineage comes from a step that shrank the cluster.
        let is_step = known.epoch > before.epoch && known.lineage <= before.lineage && self.quorum.guards_names();
        if let Some(names) = names.filter(|_| is_step) {
            self.follow_step(step, known, names);
        }
        self.quorum.memory.join(known);
        let most = self.quorum.names_to_learn();
        self.quorum.memory.join_names(known.epoch, names.unwrap_or_default(), most);
        let after = self.quorum.memory.known();
        if after.epoch != before.epoch {
            self.quorum.lease.discard_votes();
            let unlisted = names.is_none() || !self.quorum.guards_names();
            if self.admit_members(unlisted) {
                self.send_to_all(step, &HubMessage::Memory(self.wire_memory(step.now)));
            }
            self.evaluate_custom_rule();
        }
        if after != before {
            self.review(step);
            // Refresh the view, because the merged state may now allow nodes that were rejected before.
            self.refresh_view(step);
        }
    }

    /// Whether `node` may be a member, if `beside` other new names are admitted together with it.
    pub(crate) fn has_room_for(&self, node: &NodeId, beside: usize) -> bool {
        self.quorum.has_room_for(node, beside) && !self.awaits_listing(node)
    }

    /// Whether `node` is missing from the quorum's names, and is admitted only once it sends a list of names from the
    /// current epoch that includes it. After the first epoch names may have been removed, and a running peer may not
    /// know that its own name was.
    pub(crate) fn awaits_listing(&self, node: &NodeId) -> bool {
        let memory = &self.quorum.memory;
        memory.known().epoch > 0
            && self.quorum.guards_names()
            && !memory.names().contains(node)
            && topology!(self).protocol_with(node) >= 4
    }

    /// Adds the members of the view that count towards the quorum to the quorum's names. With `unlisted`, it also adds
    /// those that would otherwise have to wait (see `awaits_listing`). Returns whether this node's own name was newly
    /// added. The quorum's size may change, so the acknowledgements of open requests are counted again.
    fn admit_members(&mut self, unlisted: bool) -> bool {
        self.requests.recount();
        let had_name = self.quorum.memory.names().contains(&self.me.node);
        for (node, _) in self.view.members().iter().filter(|(_, seat)| seat.counts()) {
            let is_admitted = match *node == self.me.node {
                true => self.quorum.standing == Standing::Counted && !self.quorum.is_one_too_many(node),
                false => !self.awaits_listing(node),
            };
            if is_admitted || unlisted {
                self.quorum.admit(node);
            }
        }
        !had_name && self.quorum.memory.names().contains(&self.me.node) && self.quorum.guards_names()
    }

    /// This node's record of the cluster's size, node names and losses, in wire format.
    pub(crate) fn wire_memory(&self, now: crate::time::Time) -> WireMemory {
        let memory = &self.quorum.memory;
        if self.config.partition == Partition::Divergence {
            // Send `known` even though this strategy uses no quorum: fencing tokens keep their lineage (most
            // significant part) from an earlier strategy, and a switch to another strategy must begin above the current
            // epoch.
            return WireMemory { known: memory.known(), ..WireMemory::default() };
        }
        let micros = |span: core::time::Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let losses = memory.losses(now, self.quorum.losses_count_for()).take(limits::BATCH);
        WireMemory {
            known: memory.known(),
            names: memory.names().iter().take(limits::BATCH).cloned().collect(),
            losses: losses.map(|(node, ago)| WireLoss { node: node.clone(), ago: micros(ago) }).collect(),
        }
    }

    /// Merges another member's record of the cluster, including its node names and its lost members.
    pub(crate) fn remember(&mut self, step: &mut Step<'_>, from: &NodeId, theirs: &WireMemory) {
        self.learn(step, theirs.known, Some(&theirs.names));
        let most = self.quorum.names_to_learn();
        // Accept a full list of names only from a known member, since an outsider may wrongly consider itself a member.
        // Names of absent nodes are skipped.
        if self.quorum.admits_without_promise()
            && theirs.names.len() >= most
            && self.quorum.memory.names().contains(from)
        {
            let here = theirs.names.iter().filter(|name| **name == self.me.node || self.peers.contains_key(*name));
            self.quorum.memory.settle_names(theirs.known.epoch, here, most);
        }
        if let Partition::DynamicQuorum { threshold_time, .. } = self.config.partition {
            // Losses from before an operator's reset no longer count.
            let counts = theirs.known.epoch == self.quorum.memory.known().epoch;
            let here = |loss: &WireLoss| self.view.members().contains_key(&loss.node);
            for loss in theirs.losses.iter().filter(|loss| counts && !here(loss)) {
                let left = threshold_time.saturating_sub(core::time::Duration::from_micros(loss.ago));
                if self.quorum.memory.names().contains(&loss.node) {
                    self.quorum.memory.lose(&loss.node, step.now + left);
                }
            }
            self.quorum.memory.age(step.now);
        }
        self.review(step);
        self.refresh_view(step);
        self.save_promises(step);
        // Send the member the current lease request if it has not answered: it may only now have been accepted, or have
        // become able to answer.
        self.ask_member(step, from);
    }

    /// Applies an operator's reset, even if this node has already learned the reset's epoch from another message.
    pub(crate) fn receive_reset(&mut self, step: &mut Step<'_>, from: &NodeId, theirs: &WireMemory) {
        self.remember(step, from, theirs);
        self.quorum.reset_by_operator |= theirs.known.epoch >= self.quorum.memory.known().epoch;
    }

    /// Records the lost and the new members of a view in the quorum's memory.
    pub(crate) fn note_members(&mut self, step: &mut Step<'_>, lost: &[Member]) {
        for member in lost.iter().filter(|member| !self.view.members().contains_key(&member.node)) {
            self.quorum.memory.lose(&member.node, step.now + self.quorum.losses_count_for());
            self.quorum.memory.lose_incarnation(member);
        }
        self.drop_forgotten_names();
        let counted = self.view.members().values().filter(|seat| seat.counts()).count();
        self.quorum.count(u32::try_from(counted).unwrap_or(u32::MAX));
        let names = self.quorum.memory.names().len();
        if !self.quorum.is_one_too_many(&self.me.node) {
            self.admit_members(false);
        }
        self.evaluate_custom_rule();
        if self.quorum.needed().is_some() && self.quorum.memory.names().len() > names {
            self.send_to_all(step, &HubMessage::Memory(self.wire_memory(step.now)));
        }
    }

    /// Evaluates the user's custom partition rule on the members of the view and the lost members.
    fn evaluate_custom_rule(&mut self) {
        let Partition::Custom(rule) = &self.config.partition else { return };
        let members = self.view.members().iter().filter(|(_, seat)| seat.counts());
        let members: Vec<Member> = members.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot }).collect();
        let holds = rule.holds(&members, &self.quorum.memory.lost_members());
        self.quorum.custom = if holds { Verdict::Held } else { Verdict::Lost };
    }

    pub(crate) fn send_to_all(&self, step: &mut Step<'_>, body: &HubMessage) {
        for peer in self.peers.values().filter(|peer| peer.is_accepted()) {
            step.send_first(&peer.member, body.clone());
        }
    }

    pub(crate) fn reset_cluster_size(&mut self, step: &mut Step<'_>, id: RequestId, size: u32) {
        let hub = self.config.id.clone();
        let outcome = match (&self.config.partition, size) {
            (Partition::Divergence, _) => Err(ResetError::NoQuorum(hub)),
            (_, 0) => Err(ResetError::OutOfRange(size)),
            (_, size) if size as usize > limits::MEMBERS => Err(ResetError::OutOfRange(size)),
            _ => Ok(()),
        };
        let accepted = outcome.is_ok();
        step.fx.push(Effect::Reply { id, reply: Reply::Reset(outcome) });
        if !accepted {
            return;
        }
        self.quorum.memory.reset(size);
        self.quorum.reset_by_operator = true;
        self.quorum.lease.discard_votes();
        self.admit_members(true);
        // Raise the size to the number of names. Otherwise a node that learns the size but only some names would
        // compute too small a quorum.
        let names = self.quorum.memory.names().len();
        self.quorum.memory.grow(u32::try_from(names).unwrap_or(u32::MAX));
        self.evaluate_custom_rule();
        self.send_to_all(step, &HubMessage::Reset(self.wire_memory(step.now)));
        let joining = self.peers.values().filter(|peer| peer.is_accepted() && peer.phase == Some(Phase::Joining));
        let joining: Vec<Member> = joining.map(|peer| peer.member.clone()).collect();
        self.quorum.last_reset = (!joining.is_empty()).then(|| (self.quorum.memory.known().epoch, joining));
        self.review(step);
        self.refresh_view(step);
    }

    /// Sends an operator's reset again to a peer that is still recovering, since the first message may have been lost.
    /// A later incarnation of that peer does not get it: it may have made promises after the reset.
    pub(super) fn repeat_reset(&self, step: &mut Step<'_>, to: &Member) {
        let Some((epoch, joining)) = &self.quorum.last_reset else { return };
        let is_joining = self.peers.get(&to.node).is_some_and(|peer| peer.phase == Some(Phase::Joining));
        if is_joining && *epoch == self.quorum.memory.known().epoch && joining.contains(to) {
            step.send_first(to, HubMessage::Reset(self.wire_memory(step.now)));
        }
    }
}

//! Members exchange and merge their quorum memories: their records of the cluster's size, node names and lost members.
//! An operator's reset replaces these records.

use alloc::vec::Vec;

use super::{Quorum, Verdict};
use crate::config::{Partition, limits};
use crate::id::{HubId, Member, NodeId};
use crate::membership::peers::Topology;
use crate::membership::peers::incarnations::Incarnations;
use crate::request::ResetError;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, Known, Phase, Standing, WireLoss, WireMemory};

/// The epoch of a member's lease message, compared with this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumEpochOrder {
    /// The message counts.
    Shared,
    Earlier,
    Later,
}

/// How far a merge has changed the quorum's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeOutcome {
    Nothing,
    /// The size, the ballot or the lineage has grown.
    Growth,
    /// A new epoch has begun, in which the quorum may be smaller.
    NewEpoch,
}

impl Quorum {
    /// Compares the epoch of the quorum state in a member's lease message with this node's.
    ///
    /// A lease message carries no node names, and a cluster size is safe to adopt only together with its names. So the
    /// message counts only if both nodes are in the same epoch. Otherwise the node in the later epoch sends its whole
    /// quorum state, including the names.
    pub(crate) fn check_quorum_epoch(&self, step: &mut Step<'_>, from: &Member, theirs: Known) -> QuorumEpochOrder {
        let epoch = self.known().epoch;
        if theirs.epoch == epoch {
            QuorumEpochOrder::Shared
        } else if theirs.epoch < epoch {
            self.send_memory(step, from);
            QuorumEpochOrder::Earlier
        } else {
            QuorumEpochOrder::Later
        }
    }

    /// Merges another member's quorum state and node names. The names are merged before the view is refreshed, because
    /// they may fill the limit on names and so exclude that member itself.
    pub(crate) fn merge(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        known: Known,
        names: Option<&[NodeId]>,
    ) -> MergeOutcome {
        let before = self.known();
        // An operator's reset also raises the lineage. So a new epoch without a higher lineage comes from a step that
        // shrank the cluster.
        let is_step = known.epoch > before.epoch && known.lineage <= before.lineage && self.admits_by_quorum();
        if is_step && let Some(names) = names {
            self.follow_shrink_step(step.now, topology, known, names);
        }

        self.memory.merge(known);
        let most = self.max_merged_names();
        self.memory.merge_names(known.epoch, names.unwrap_or_default(), most);

        let after = self.known();
        invariant!(
            after.epoch >= before.epoch && after.lineage >= before.lineage && after.ballot >= before.ballot,
            "a merge has set {before:?} back to {after:?}"
        );

        if after.epoch == before.epoch {
            invariant!(after.size >= before.size, "[shrink] the cluster shrinks within epoch {}", after.epoch);
            return if after == before {
                MergeOutcome::Nothing
            } else {
                MergeOutcome::Growth
            };
        }

        // These votes came from a quorum of the earlier names, which need not overlap with the quorums of this epoch.
        self.lease.discard_votes();
        let unlisted = names.is_none() || !self.admits_by_quorum();
        if self.admit_members(topology, unlisted) {
            topology.send_to_all(step, &HubMessage::Memory(self.wire_memory(step.now)));
        }
        self.evaluate_custom_rule(topology);
        MergeOutcome::NewEpoch
    }

    /// Whether `node` may be a member, if `beside` other new names are admitted together with it.
    pub(crate) fn has_room_for(&self, node: &NodeId, beside: usize) -> bool {
        self.has_place_for(node, beside) && !self.awaits_name_list(node)
    }

    /// Whether `node` is missing from the quorum's names, and is admitted only once it sends a list of names from the
    /// current epoch that includes it. After the first epoch names may have been removed, and a running peer may not
    /// know that its own name was.
    fn awaits_name_list(&self, node: &NodeId) -> bool {
        let memory = &self.memory;
        memory.known().epoch > 0 && self.admits_by_quorum() && !memory.names().contains(node)
    }

    /// Adds the members of the view that count towards the quorum to the quorum's names. With `unlisted`, it also adds
    /// those that would otherwise have to wait (see `awaits_name_list`). Returns whether this node's own name was newly
    /// added.
    fn admit_members(&mut self, topology: &Topology, unlisted: bool) -> bool {
        let had_name = self.names().contains(&topology.me.node);
        for (node, _) in topology.view.members().iter().filter(|(_, seat)| seat.counts_for_quorum()) {
            // The view may lag behind the epoch, and must not bring back a name that the epoch has dropped.
            let is_admitted = match *node == topology.me.node {
                true => self.standing == Standing::Counted && !self.is_surplus(node),
                false => !self.awaits_name_list(node),
            };
            if is_admitted || unlisted {
                self.admit(node);
            }
        }

        !had_name && self.names().contains(&topology.me.node) && self.admits_by_quorum()
    }

    /// This node's record of the cluster's size, node names and losses, in wire format.
    pub(crate) fn wire_memory(&self, now: Time) -> WireMemory {
        let memory = &self.memory;
        if self.partition == Partition::Divergence {
            // Send `known` even though this strategy uses no quorum: fencing tokens keep their lineage from an earlier
            // strategy, and a switch to another strategy must begin above the current epoch.
            return WireMemory { known: memory.known(), ..WireMemory::default() };
        }

        let micros = |span: core::time::Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let losses = memory.loss_ages(now, self.loss_window()).take(limits::BATCH);
        WireMemory {
            known: memory.known(),
            names: memory.names().iter().take(limits::BATCH).cloned().collect(),
            losses: losses
                .map(|(node, ago)| WireLoss { node: node.clone(), ago: micros(ago) })
                .collect(),
        }
    }

    pub(crate) fn send_memory(&self, step: &mut Step<'_>, to: &Member) {
        step.send_priority(to, HubMessage::Memory(self.wire_memory(step.now)));
    }

    /// Merges the parts of a member's record that depend on the view: a full list of names, and the lost members.
    pub(crate) fn merge_members(&mut self, now: Time, topology: &Topology, from: &NodeId, theirs: &WireMemory) {
        let most = self.max_merged_names();
        // Accept a full list of names only from a known member, since an outsider may wrongly consider itself a member.
        // Names of absent nodes are skipped.
        if self.admits_without_promise() && theirs.names.len() >= most && self.names().contains(from) {
            let here = theirs
                .names
                .iter()
                .filter(|name| **name == topology.me.node || topology.peers.contains_key(*name));
            self.memory.merge_and_trim_names(theirs.known.epoch, here, most);
        }

        if let Partition::DynamicQuorum { threshold_time, .. } = self.partition {
            // Losses from before an operator's reset no longer count.
            let counts = theirs.known.epoch == self.known().epoch;
            let here = |loss: &WireLoss| topology.view.members().contains_key(&loss.node);
            for loss in theirs.losses.iter().filter(|loss| counts && !here(loss)) {
                let left = threshold_time.saturating_sub(core::time::Duration::from_micros(loss.ago));
                if self.names().contains(&loss.node) {
                    self.memory.record_loss(&loss.node, now + left);
                }
            }
            self.memory.expire_losses(now);
        }
    }

    /// Records an operator's reset on another node, even if this node has already learned its epoch from another
    /// message.
    pub(crate) fn note_size_reset(&mut self, epoch: u32) {
        self.reset_by_operator |= epoch >= self.known().epoch;
    }

    /// Records the lost and the new members of a view in the quorum's memory. Returns false if it admitted none,
    /// because this node has no place itself.
    pub(crate) fn note_members(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        incarnations: &Incarnations,
        lost: &[Member],
    ) -> bool {
        for member in lost.iter().filter(|member| !topology.view.members().contains_key(&member.node)) {
            self.memory.record_loss(&member.node, step.now + self.loss_window());
            self.memory.record_lost_boot(member);
        }
        self.drop_forgotten_names(incarnations);

        let counted = topology.view.members().values().filter(|seat| seat.counts_for_quorum()).count();
        self.set_connected(u32::try_from(counted).unwrap_or(u32::MAX));

        let names = self.names().len();
        let admits = !self.is_surplus(&topology.me.node);
        if admits {
            self.admit_members(topology, false);
        }

        self.evaluate_custom_rule(topology);
        if self.votes_needed().is_some() && self.names().len() > names {
            topology.send_to_all(step, &HubMessage::Memory(self.wire_memory(step.now)));
        }

        admits
    }

    /// Evaluates the user's custom partition rule on the members of the view and the lost members.
    fn evaluate_custom_rule(&mut self, topology: &Topology) {
        let Partition::Custom(rule) = &self.partition else { return };
        let members = topology.view.members().iter().filter(|(_, seat)| seat.counts_for_quorum());
        let members: Vec<Member> = members
            .map(|(node, seat)| Member { node: node.clone(), boot: seat.boot })
            .collect();
        let holds = rule.holds(&members, &self.memory.lost_members());
        self.custom_verdict = if holds { Verdict::Held } else { Verdict::Lost };
    }

    /// Checks that an operator may reset the cluster's size to `size`.
    pub(crate) fn check_size_reset(&self, hub: &HubId, size: u32) -> Result<(), ResetError> {
        if self.partition == Partition::Divergence {
            return Err(ResetError::NoQuorum(hub.clone()));
        }

        if (1..=limits::MEMBERS).contains(&(size as usize)) {
            Ok(())
        } else {
            Err(ResetError::OutOfRange(size))
        }
    }

    /// Applies an operator's reset, and sends it to all peers.
    pub(crate) fn apply_size_reset(&mut self, step: &mut Step<'_>, topology: &Topology, size: u32) {
        self.memory.reset(size);
        self.reset_by_operator = true;
        // The votes so far came from a quorum of the names before the reset.
        self.lease.discard_votes();
        self.admit_members(topology, true);

        // Raise the size to the number of names. Otherwise a node that learns the size but only some names would
        // compute too small a quorum.
        let names = self.names().len();
        self.memory.raise_cluster_size(u32::try_from(names).unwrap_or(u32::MAX));
        self.evaluate_custom_rule(topology);
        topology.send_to_all(step, &HubMessage::Reset(self.wire_memory(step.now)));

        let joining = topology
            .peers
            .values()
            .filter(|peer| peer.is_accepted() && peer.phase() == Some(Phase::Joining));
        let joining: Vec<Member> = joining.map(|peer| peer.member.clone()).collect();
        self.last_size_reset = (!joining.is_empty()).then(|| (self.known().epoch, joining));
    }

    /// Sends an operator's reset again to a peer that is still recovering, since the first message may have been lost.
    /// A later incarnation of that peer does not get it: it may have made promises after the reset.
    pub(crate) fn resend_size_reset(&self, step: &mut Step<'_>, topology: &Topology, to: &Member) {
        let Some((epoch, joining)) = &self.last_size_reset else { return };
        let is_joining = topology
            .peers
            .get(&to.node)
            .is_some_and(|peer| peer.phase() == Some(Phase::Joining));
        // A reset lets its receiver count without a quorum's history. A peer that has joined since needs no such
        // exception, and a later epoch may have dropped the peer's name.
        if is_joining && *epoch == self.known().epoch && joining.contains(to) {
            step.send_priority(to, HubMessage::Reset(self.wire_memory(step.now)));
        }
    }
}

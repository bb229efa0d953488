//! Closes past incarnations of nodes: replaces the record of the child starts that they issued with one entry for each
//! node name. That is safe once all members have seen the same starts from those incarnations. See `docs/internals/ALGORITHM.md`,
//! "Closing incarnations".

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::config::HubConfig;
use crate::id::{Boot, Member, NodeId};
use crate::membership::peers::incarnations::Incarnation;
use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Presence, Topology};
use crate::registry::{ALL_STARTS, Registry, digest_of_seen};
use crate::wire::protocol::{WireContext, WireLife};

/// How many forgotten names may keep their last incarnation open. The operator may have been wrong, and a node that
/// still runs needs the exact record of its starts: only that record shows which of them were stopped.
const MAX_OPEN_FORGOTTEN: usize = 256;
/// How many of them stay open when that limit is passed. A restart loses their order, so closing is rare and in bulk.
const FORGOTTEN_KEPT_OPEN: usize = 32;

impl Presence {
    /// Merges another member's list of node incarnations. The list cannot retire a member that this node sees as up:
    /// only the membership protocol decides that. Nor can it change the boot that an accepted member uses in its start
    /// ids, unless that member sent the list.
    pub(crate) fn merge_incarnations(&mut self, topology: &Topology, from: &NodeId, received: &[WireLife]) {
        for WireLife { member: Member { node, boot }, mints, forgotten } in received {
            if *node == topology.me.node || (*boot).max(*mints) > Boot::MAX {
                continue;
            }

            let is_its_own = node == from;
            let taken = match topology.peers.get(node) {
                Some(up) if up.member.boot < *boot => false,
                Some(up) if up.member.boot == *boot => !forgotten && (is_its_own || !up.is_accepted()),
                _ => true,
            };

            if taken {
                let stays = |up: &Peer| up.member.boot > *boot || up.member.boot == *boot && !forgotten;
                invariant!(topology.peers.get(node).is_none_or(stays), "[stays-up] a list removes {node}, which is up");

                self.incarnations
                    .record(node, Incarnation { boot: *boot, start_boot: *mints, forgotten: *forgotten });
            }
        }
    }

    /// The node names that have past incarnations to close, not counting the latest `past_lives` incarnations of each,
    /// or the last one of a recently forgotten name. Each name comes with the last boot to close, and a digest of the
    /// child starts seen from those incarnations.
    pub(crate) fn closable_incarnations(&self, config: &HubConfig, registry: &Registry) -> Vec<(NodeId, Boot, u64)> {
        let is_past = |member: &Member| {
            self.incarnations
                .get(&member.node)
                .is_some_and(|incarnation| incarnation.is_past(member.boot))
        };

        if sabotaged!(config, CompactEarly) {
            return registry.closable_incarnations(|_| 0, is_past);
        }

        let open = registry
            .closable_incarnations(|_| 0, |member| self.incarnations.is_forgotten(&member.node))
            .len();
        let spared = |node: &NodeId| match self.incarnations.is_forgotten(node) {
            true => usize::from(
                open <= MAX_OPEN_FORGOTTEN || self.incarnations.is_recently_forgotten(node, FORGOTTEN_KEPT_OPEN),
            ),
            false => config.past_lives as usize,
        };

        registry.closable_incarnations(spared, is_past)
    }

    /// Compares the child starts that a member has seen (`theirs`) with those that this node has seen. For each node
    /// name whose past incarnations' starts match, records an acknowledgement from the member. Nothing is recorded
    /// unless both nodes know the same incarnations.
    pub(crate) fn record_context_acks(
        &mut self,
        config: &HubConfig,
        registry: &Registry,
        from: &NodeId,
        theirs: &WireContext,
    ) {
        for seen in theirs.seen.iter().filter(|seen| seen.upto != ALL_STARTS) {
            if registry.context().last_closed_boot(&seen.origin.node) >= Some(seen.origin.boot) {
                self.incarnations.prioritize_forgotten(&seen.origin.node);
            }
        }

        if theirs.lives != self.incarnations.digest() {
            return;
        }

        let past = self.closable_incarnations(config, registry);
        if past.is_empty() {
            return;
        }

        let upto: BTreeMap<&NodeId, Boot> = past.iter().map(|(node, upto, _)| (node, *upto)).collect();
        let mut received: BTreeMap<&NodeId, (Option<Boot>, u64)> = BTreeMap::new();
        for seen in &theirs.seen {
            let (closed_boot, digest) = received.entry(&seen.origin.node).or_default();
            if seen.upto == ALL_STARTS {
                *closed_boot = Some(seen.origin.boot);
            } else if upto.get(&seen.origin.node).is_some_and(|upto| seen.origin.boot <= *upto) {
                *digest = digest.wrapping_add(digest_of_seen(seen.origin.boot, seen.upto, seen.beyond.iter().copied()));
            }
        }

        for (node, _, seen) in &past {
            if received.get(node) == Some(&(registry.context().last_closed_boot(node), *seen)) {
                self.incarnations.acknowledge(node, *seen, from);
            }
        }
    }

    /// Closes the past incarnations for which all nodes have acknowledged the same child starts.
    pub(crate) fn close_past_incarnations(&mut self, config: &HubConfig, me: &Member, registry: &mut Registry) {
        for (node, upto, seen) in self.closable_incarnations(config, registry) {
            if sabotaged!(config, CompactEarly) || self.incarnations.is_acknowledged(&me.node, &node, seen) {
                reached!(IncarnationsClosed);
                invariant!(
                    self.incarnations.get(&node).is_some_and(|newest| newest.is_past(upto)),
                    "[closing] the newest incarnation of {node} is closed"
                );

                registry.close_incarnations(&node, upto);
                self.incarnations.clear_acks(&node);
            }
        }
    }

    /// Chooses a boot above `closed` for the ids of this node's starts. Returns their former and their new origin.
    pub(crate) fn raise_start_boot(&mut self, me: &Member, closed: Boot) -> (Member, Member) {
        let member = |boot| Member { node: me.node.clone(), boot };
        let former = member(self.start_boot);

        // Derive the increment from the current boot, so that it differs for each incarnation. The next incarnation may
        // begin with the same disk and an equally wrong clock, and must not arrive at the same new boot.
        let stride = 1 + (me.boot.0 & 0xf_ffff);
        let new = member(Boot(closed.0.max(me.boot.0).saturating_add(stride)));
        self.start_boot = new.boot;
        self.incarnations
            .record(&me.node, Incarnation { boot: me.boot, start_boot: self.start_boot, forgotten: false });
        (former, new)
    }
}

//! Joining a hub. A node becomes ready once it has received the declared set, or knows that no member can send it.

use core::time::Duration;

use super::peer::Peer;
use super::readiness::{NotReady, WasReady};
use super::{Peers, Presence, SEARCH_TIMEOUT, Topology};
use crate::config::{HubConfig, Migration};
use crate::id::NodeId;
use crate::quorum::Quorum;
use crate::registry::Registry;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::time::Time;
use crate::wire::protocol::{Phase, Standing};

/// How often a node that has restored children from disk checks whether the members with incompatible settings, which
/// may still run those children, are gone.
const MISMATCH_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time that a hub stays in the joining phase after a restore. Some wait is needed because a driver
/// recognises restored children by seeing them during that phase.
const MIN_JOIN_AFTER_RESTORE: Duration = Duration::from_millis(1);

impl Presence {
    /// Makes this node ready once it has received the declared set, or knows that no member can send it. Returns
    /// whether it has announced that.
    pub(crate) fn try_join(
        &mut self,
        now: Time,
        config: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
        outbox: &mut Outbox,
    ) -> bool {
        if self.back_off.must_wait(now, &topology.peers, quorum) || quorum.standing() != Standing::Counted {
            return false;
        }

        let accepted = || topology.peers.accepted();
        let knowing = accepted().any(Peer::has_declared_set);
        let waited = self.searches_until.is_none_or(|until| until <= now)
            && self.founding_obstacle(config, &topology.peers, quorum).is_none();
        let informed = if knowing {
            accepted().any(|peer| peer.is_registry_compared && peer.has_declared_set())
        } else {
            // All peers are joining too, and may not have found an established member yet, so wait out the search.
            waited && accepted().count() > 0 && accepted().all(|peer| peer.is_registry_compared)
        };

        // Extend the grace period after a restore if members with incompatible settings outnumber the accepted peers:
        // those members probably run the restored children.
        let apart = topology.peers.values().filter(|peer| peer.has_other_settings()).count();
        let is_outnumbered = apart > accepted().count();
        if self.restore_grace_until.is_some() && is_outnumbered {
            self.restore_grace_until = self.restore_grace_until.max(Some(now + MISMATCH_RECHECK_INTERVAL));
        }

        // The grace period after a restore ends early if a member that has already joined appears. Otherwise it
        // continues, because more nodes may be back soon with their children.
        self.restore_grace_until = self.restore_grace_until.filter(|until| *until > now && !knowing);

        let alone = waited && accepted().count() == 0;
        let may_begin = (informed || alone) && !quorum.awaits_startup();
        if may_begin && (self.restore_grace_until.is_none() || !is_outnumbered && self.are_saved_members_back(topology))
        {
            self.searches_until = None;
            self.restore_grace_until = None;
            self.is_founding = !knowing;
            self.ready_op = outbox.probe(Phase::Ready);
            return true;
        }

        if self.searches_until.is_some_and(|until| until <= now) {
            // The search time is over, but a peer has yet to answer. Clear the timer, and keep waiting for the registry
            // comparison.
            self.searches_until = None;
        }

        false
    }

    /// Whether this node has compared its restored registry with every node that any of the saved states mentions. If
    /// so, no newer saved state can appear, and the grace period after the restore would serve no purpose.
    fn are_saved_members_back(&self, topology: &Topology) -> bool {
        let is_back = |node: &NodeId| {
            *node == topology.me.node
                || topology
                    .peers
                    .get(node)
                    .is_some_and(|peer| peer.is_accepted() && peer.is_registry_compared)
        };

        self.incarnations.names().all(is_back)
    }

    /// Whether a joiner may have become ready at the same time as this node, so that both would start the same
    /// children. A joiner sends its own phase change before it acknowledges this node's, so its acknowledgement rules
    /// that out.
    pub(crate) fn may_have_cofounder(&self, peers: &Peers) -> bool {
        let unaware = |peer: &Peer| peer.phase() == Some(Phase::Joining) && peer.acked_op() < self.ready_op;
        self.is_founding && peers.values().any(unaware)
    }

    /// Stops waiting for joining nodes that may have become ready at the same time as this node. Called when all
    /// members have confirmed a view, or when the joining nodes have not answered in time.
    pub(crate) fn end_founding(&mut self) {
        self.is_founding = false;
    }

    /// Extends the search: other nodes exist, though they have not admitted this one yet.
    pub(crate) fn extend_search(&mut self, now: Time, phase: Phase) {
        if phase == Phase::Joining {
            self.searches_until = Some(now + SEARCH_TIMEOUT);
        }
    }

    /// Whether this node has finished joining, even if it has begun to leave since.
    pub(crate) fn has_joined(&self) -> bool {
        self.ready_op != u64::MAX
    }

    /// Records why this node cannot find its cluster, such as a failed name lookup or a rejected handshake. When that
    /// clears, the search timeout restarts, so that there is time to reach the other nodes.
    pub(crate) fn set_obstacle(
        &mut self,
        now: Time,
        config: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
        obstacle: Option<NotReady>,
    ) {
        if obstacle.is_none() && self.founding_obstacle(config, &topology.peers, quorum).is_some() {
            self.extend_search(now, topology.phase);
        }
        self.founding_obstacle = obstacle;
    }

    /// The reason why this node may not become the hub's first member, however long it has searched for others. `None`
    /// if the operator founds a cluster on purpose, or if several connected nodes make a quorum, since no other part of
    /// the cluster can then serve.
    pub(crate) fn founding_obstacle(&self, config: &HubConfig, peers: &Peers, quorum: &Quorum) -> Option<NotReady> {
        let obstacle = self.founding_obstacle.filter(|_| !config.first_start)?;
        let nodes = peers.accepted().count() + 1;
        let is_quorum = nodes > 1 && quorum.votes_needed().is_some_and(|needed| nodes >= needed as usize);
        (!is_quorum && !peers.values().any(Peer::has_declared_set)).then_some(obstacle)
    }

    /// When a joining node stops waiting for others.
    pub(crate) fn join_deadline(&self, phase: Phase, quorum: &Quorum) -> Option<Time> {
        if phase == Phase::Joining
            && let Some(until) = self.back_off.deadline()
        {
            return Some(until);
        }

        let grace = self.restore_grace_until.filter(|_| phase == Phase::Joining);
        self.searches_until
            .into_iter()
            .chain(grace)
            .min()
            .filter(|_| quorum.standing() == Standing::Counted)
    }

    /// Begins the grace period after a restore from disk: the nodes that went down with this one may be back soon.
    /// Returns whether this node must go back to joining.
    pub(crate) fn await_recovery(
        &mut self,
        step: &Step<'_>,
        config: &HubConfig,
        topology: &Topology,
        registry: &Registry,
    ) -> bool {
        self.restore_grace_until = Some(step.now + config.recovery_grace);
        if topology.phase == Phase::Ready && topology.peers.is_empty() && registry.is_empty() {
            reached!(RestoreRejoins);
            // A node without join addresses is ready at once, but other nodes may still dial it. Go back to joining, to
            // wait for them.
            self.searches_until = Some(step.now + MIN_JOIN_AFTER_RESTORE);
            self.acts_since = None;
            self.ready_op = u64::MAX;
            self.was_ready = WasReady::default();
            return true;
        }

        false
    }

    /// Records the time from which this node may have started children.
    pub(crate) fn note_acting(&mut self, now: Time, config: &HubConfig, topology: &Topology) {
        let acts = topology.view.is_complete() || config.migration == Migration::Autonomous;
        if self.acts_since.is_none() && topology.phase != Phase::Joining && acts {
            self.acts_since = Some(now);
        }
    }
}

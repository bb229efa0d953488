//! Joining a hub. A node becomes ready once it has received the hub's list of children (the declared set), or knows
//! that no member can send that list.

use core::time::Duration;

use super::SEARCH;
use super::peer::{Compared, Peer};
use super::readiness::{NotReady, WasReady};
use crate::config::Migration;
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::{Phase, Standing};
use crate::time::Time;

/// How often a node that has restored children from disk checks whether the members with incompatible settings, which
/// may still run those children, are gone.
const APART: Duration = Duration::from_secs(1);

/// The shortest time that a hub stays in the joining phase after a restore. Some wait is needed because a driver
/// recognises restored children by seeing them during that phase.
const NEXT_STEP: Duration = Duration::from_millis(1);

impl Hub {
    /// Makes this node ready once it has received the hub's list of children (the declared set), or knows that no
    /// member can send that list.
    pub(crate) fn join(&mut self, step: &mut Step<'_>) {
        if self.phase != Phase::Joining || self.quorum.standing() != Standing::Counted || self.is_restoring() {
            return;
        }
        let accepted = || self.peers.values().filter(|peer| peer.is_accepted());
        let knowing = accepted().any(Peer::has_declared_set);
        let waited = self.presence.searches_until.is_none_or(|until| until <= step.now) && self.obstacle().is_none();
        let informed = if knowing {
            accepted().any(|peer| peer.compared == Compared::InThisPhase && peer.has_declared_set())
        } else {
            // All peers are joining too, and may not have found an established member yet, so wait out the search.
            waited && accepted().count() > 0 && accepted().all(|peer| peer.compared == Compared::InThisPhase)
        };
        // Extend the grace period after a restore if members with incompatible settings outnumber the accepted peers:
        // those members probably run the restored children.
        let apart = self.peers.values().filter(|peer| peer.has_other_settings()).count();
        let is_outnumbered = apart > accepted().count();
        if self.presence.grace.is_some() && is_outnumbered {
            self.presence.grace = self.presence.grace.max(Some(step.now + APART));
        }
        // The grace period after a restore ends early if a member that has already joined appears. Otherwise it
        // continues, because more nodes may be back soon with their children.
        self.presence.grace = self.presence.grace.filter(|until| *until > step.now && !knowing);
        let alone = waited && accepted().count() == 0;
        if (informed || alone) && (self.presence.grace.is_none() || !is_outnumbered && self.are_all_back()) {
            self.phase = Phase::Ready;
            self.sync.count_op();
            self.presence.ready_op = self.sync.op();
            (self.presence.searches_until, self.presence.grace, self.presence.founds) = (None, None, !knowing);
            self.outbox.phase(Phase::Ready);
            self.calls.reject_undeclared(step, &self.registry);
            // Send this node's seniority together with its new phase, so that all members that have it in their view
            // agree on its seniority.
            let highest = self.peers.values().map(|peer| peer.attributes.seniority).max().unwrap_or(0);
            self.describe(step, |attributes| attributes.seniority = highest.saturating_add(1));
            self.refresh_view(step);
        } else if self.presence.searches_until.is_some_and(|until| until <= step.now) {
            // The search time is over, but a peer has yet to answer. Clear the timer, and keep waiting for the registry
            // comparison.
            self.presence.searches_until = None;
        }
    }

    /// Whether this node has compared its restored registry with every node that any of the saved states mentions. If
    /// so, no newer saved state can appear, and the grace period after the restore would serve no purpose.
    fn are_all_back(&self) -> bool {
        let is_back = |node: &NodeId| {
            *node == self.me.node
                || self.peers.get(node).is_some_and(|peer| peer.is_accepted() && peer.compared == Compared::InThisPhase)
        };
        self.presence.incarnations.remembered().all(is_back)
    }

    /// Whether a joiner may have become ready at the same time as this node, so that both would start the same
    /// children. A joiner sends its own phase change before it acknowledges this node's, so its acknowledgement removes
    /// the doubt.
    pub(crate) fn may_have_cofounder(&self) -> bool {
        let unaware = |peer: &Peer| peer.phase() == Some(Phase::Joining) && peer.acked_op() < self.presence.ready_op;
        self.presence.founds && self.peers.values().any(unaware)
    }

    /// Stops waiting for joining nodes that may have become ready at the same time as this node. Called when all
    /// members have confirmed a view, or when the joining nodes have not answered in time.
    pub(crate) fn end_founding(&mut self) {
        self.presence.founds = false;
    }

    /// Extends the search: other nodes exist, though they have not admitted this one yet.
    pub(crate) fn extend_search(&mut self, now: Time) {
        if self.phase == Phase::Joining {
            self.presence.searches_until = Some(now + SEARCH);
        }
    }

    /// Whether this node has finished joining, even if it has begun to leave since.
    pub(crate) fn has_joined(&self) -> bool {
        self.presence.ready_op != u64::MAX
    }

    /// Records why this node cannot find its cluster, such as a failed name lookup or a rejected handshake. When that
    /// clears, the search timeout restarts, so that there is time to reach the other nodes.
    pub(crate) fn set_obstacle(&mut self, now: Time, obstacle: Option<NotReady>) {
        if obstacle.is_none() && self.obstacle().is_some() {
            self.extend_search(now);
        }
        self.presence.obstacle = obstacle;
    }

    /// The reason why this node may not become the hub's first member, however long it has searched for others. `None`
    /// if the operator founds a cluster on purpose, or if several connected nodes make a quorum, since no other part of
    /// the cluster can then serve.
    pub(crate) fn obstacle(&self) -> Option<NotReady> {
        let obstacle = self.presence.obstacle.filter(|_| !self.config.first_start)?;
        let nodes = self.peers.values().filter(|peer| peer.is_accepted()).count() + 1;
        let is_quorum = nodes > 1 && self.quorum.needed().is_some_and(|needed| nodes >= needed as usize);
        (!is_quorum && !self.peers.values().any(Peer::has_declared_set)).then_some(obstacle)
    }

    /// When a joining node stops waiting for others.
    pub(crate) fn join_deadline(&self) -> Option<Time> {
        let grace = self.presence.grace.filter(|_| self.phase == Phase::Joining);
        self.presence
            .searches_until
            .into_iter()
            .chain(grace)
            .min()
            .filter(|_| self.quorum.standing() == Standing::Counted)
    }

    /// Begins the grace period after a restore from disk: the nodes that went down with this one may be back soon.
    pub(crate) fn await_recovery(&mut self, step: &mut Step<'_>) {
        self.presence.grace = Some(step.now + self.config.recovery_grace);
        if self.phase == Phase::Ready && self.peers.is_empty() && self.registry.is_empty() {
            reached!(RestoreRejoins);
            // A node without join addresses is ready at once, but other nodes may still dial it. Go back to joining, to
            // wait for them.
            self.phase = Phase::Joining;
            self.presence.searches_until = Some(step.now + NEXT_STEP);
            (self.presence.acts_since, self.presence.ready_op) = (None, u64::MAX);
            self.presence.was_ready = WasReady::default();
            self.refresh_view(step);
        }
    }

    /// Records the time from which this node may have started children.
    pub(crate) fn note_acting(&mut self, now: Time) {
        let acts = self.view.is_complete() || self.config.migration == Migration::Autonomous;
        if self.presence.acts_since.is_none() && self.phase != Phase::Joining && acts {
            self.presence.acts_since = Some(now);
        }
    }
}

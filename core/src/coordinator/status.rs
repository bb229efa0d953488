//! Read-only queries about this node among the members: its readiness, versions and settings, and whether it may leave.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::children::calls::Calls;
use crate::config::HubConfig;
use crate::coordinator::Hub;
use crate::id::ChildId;
use crate::id::NodeId;
use crate::membership::peers::departure::NeededForQuorum;
use crate::membership::peers::forget::Crowded;
use crate::membership::peers::peer::Peer;
use crate::membership::peers::readiness::NotReady;
use crate::membership::peers::takeover::Mismatch;
use crate::membership::peers::{Peers, Presence};
use crate::migration::WaitingState;
use crate::migration::trials::RefusedState;
use crate::quorum::margin::{Lock, Margin};
use crate::registry::Key;
use crate::site::supervision::Supervisor;
use crate::steering::SharedSettings;
use crate::time::Time;
use crate::wire::protocol::{Phase, RowState, Standing};

impl Hub {
    pub(crate) fn presence(&self) -> &Presence {
        self.site.presence()
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.site.peers
    }

    /// Whether this node has joined the hub, has its registry, and is known to all other members. It can then accept
    /// requests, and another node can be restarted. A ready node stays ready until it loses its quorum or leaves. In
    /// its first minute, it also becomes unready if the children that move to it [fail](NotReady::UndecodableStates).
    ///
    /// # Errors
    /// The reason why the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        let readiness = self
            .site
            .presence()
            .readiness(self.site.config(), &self.site, self.site.quorum());
        readiness.map_err(|why| {
            let is_counted = self.site.quorum().standing() == Standing::Counted;
            self.site.disk().explain_not_ready(why, is_counted)
        })?;

        self.trials.obstacle(&self.site, &self.placement).map_or(Ok(()), Err)
    }

    /// One child of each kind that cannot move to this node.
    pub(crate) fn refused_states(&self) -> impl Iterator<Item = RefusedState<'_>> {
        self.trials.refused_states()
    }

    /// One child whose `start` or `begin_serving` holds up a move to this node, and the number of such children.
    #[must_use]
    pub(crate) fn slow_successors(&self) -> Option<(&ChildId, usize)> {
        self.trials.slow_successors()
    }

    /// One of the states that wait on this node for an instance that can begin to serve.
    #[must_use]
    pub(crate) fn waiting_state(&self, now: Time) -> Option<WaitingState<'_>> {
        self.migrations.waiting_state(now)
    }

    /// The number of the last write that the driver has confirmed with
    /// [`Input::Persisted`](crate::driver::Input::Persisted); 0 before the first.
    #[must_use]
    pub fn confirmed_write(&self) -> u64 {
        self.site.disk().last_confirmed_write()
    }

    pub(crate) fn last_requested_write(&self) -> u64 {
        self.site.disk().last_requested_write()
    }

    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
    }

    /// The details of how the hub would lose its quorum if this node left now. `None` if the quorum would hold, if it
    /// is lost already, or if all members are leaving.
    #[must_use]
    pub fn needed_for_quorum(&self) -> Option<NeededForQuorum> {
        self.site
            .presence()
            .needed_for_quorum(self.site.config(), &self.site, self.site.quorum())
    }

    /// Whether this node wishes to leave, and waits because the quorum needs it.
    #[must_use]
    pub fn waits_to_leave(&self) -> bool {
        self.site.presence().wishes_to_leave() && self.needed_for_quorum().is_some()
    }

    /// Whether the quorum needs this node, or may need it because some members have not answered its wish to leave.
    pub(crate) fn awaits_turn_to_leave(&self) -> bool {
        let needs_answers = true;
        self.site
            .presence()
            .leave_blocker(self.site.config(), &self.site, self.site.quorum(), needs_answers)
            .is_some()
    }

    /// Whether this node has joined, and another member takes children and stays.
    pub(crate) fn has_lasting_taker(&self) -> bool {
        self.site.phase == Phase::Ready && self.site.presence().has_lasting_taker(self.site.config(), &self.site.peers)
    }

    /// Whether the declared children would be lost with this node: it has no disk, and no member stays or joins.
    pub(crate) fn would_lose_registry(&self) -> bool {
        let stays = |peer: &Peer| matches!(peer.phase(), Some(Phase::Joining | Phase::Ready));
        !self.has_disk() && !self.site.registry.is_empty() && !self.site.peers.values().any(stays)
    }

    /// Whether a former member is up, and has not reported yet whether it runs the hub.
    pub(crate) fn awaits_former_member(&self) -> bool {
        let is_silent = |peer: &&Peer| !peer.is_accepted() && peer.mismatched_settings().is_none();
        self.site
            .peers
            .values()
            .filter(is_silent)
            .any(|peer| self.site.presence().incarnations().get(&peer.member.node).is_some())
    }

    pub(crate) fn counts_quorum_nodes(&self) -> bool {
        self.site.quorum().counts_quorum_nodes()
    }

    /// How many children run on this node and have no running copy on any node that is not leaving.
    pub(crate) fn last_copy_count(&self) -> u64 {
        let elsewhere = |key: &Key| {
            self.site
                .registry
                .peer_rows(key)
                .filter(|row| row.state == RowState::Running)
                .any(|row| !self.site.view.is_leaving(self.site.registry.node_of(row)))
        };

        self.site
            .supervisor
            .iter()
            .filter(|(sequence, local)| !local.is_kept_state || self.migrations.is_waiting(*sequence))
            .filter(|(_, local)| !elsewhere(&local.key))
            .count() as u64
    }

    /// The members that run this hub with other settings, sorted by name. The hub reports each by a
    /// [`ConfigMismatch`](crate::hook::HookEvent::ConfigMismatch) event when it meets the member.
    #[must_use]
    pub fn mismatches(&self) -> Vec<Mismatch> {
        let differing =
            |peer: &Peer| Some(Mismatch { fields: peer.mismatched_settings()?.clone(), member: peer.member.clone() });
        self.site.peers.values().filter_map(differing).collect()
    }

    /// The size of this hub's history of nodes, if an operator should reduce it.
    #[must_use]
    pub fn crowded(&self) -> Option<Crowded> {
        self.site.presence().crowded(&self.site, &self.site.registry)
    }

    /// The number of forgotten names, if a new node needs several comparisons to fetch them.
    #[must_use]
    pub(crate) fn many_forgotten(&self) -> Option<usize> {
        self.site.presence().incarnations().many_forgotten()
    }

    /// The nodes that the hub has had and no operator has forgotten. Those that are down may return with any release.
    pub fn remembered_nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.site.presence().incarnations().names()
    }

    /// The highest protocol version that this node speaks.
    #[must_use]
    pub fn max_protocol(&self) -> u16 {
        self.site.max_protocol
    }

    /// The protocol version that the hub uses: the highest that all members of the installed view speak.
    ///
    /// Hellos carry the versions, so it rises as soon as the last older node leaves the view, and falls if one joins.
    #[must_use]
    pub fn protocol(&self) -> u16 {
        self.site.protocol()
    }

    /// The highest protocol version of each member of the installed view, and of this node.
    #[must_use]
    pub fn protocols(&self) -> BTreeMap<NodeId, u16> {
        self.site.protocols()
    }

    /// The configuration that this node asks for: the one that it opened the hub with, after applying operators'
    /// overrides. [`Hub::config`] is the effective configuration.
    #[must_use]
    pub fn wish(&self) -> &HubConfig {
        self.site.settings().wish()
    }

    /// The effective values of the settings that members must agree on, and the values that members ask for but that
    /// are not in effect yet.
    #[must_use]
    pub fn settings(&self) -> SharedSettings {
        self.site
            .settings()
            .report(self.site.config(), &self.site, self.site.quorum(), self.has_disk())
    }

    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.site.supervisor
    }

    /// How many states this node has dropped although their children should still run. Each loss was reported by a
    /// [`MigrationFailed`](crate::hook::HookEvent::MigrationFailed) event.
    #[must_use]
    pub fn lost_states(&self) -> u64 {
        self.migrations.lost_states()
    }

    /// The time at which this node's lease (its right to serve) ends. `None` if it holds no lease.
    #[must_use]
    pub fn leased_until(&self) -> Option<Time> {
        self.site.quorum().leased_until()
    }

    /// The nodes on which the quorum depends. `None` under `divergence` or a custom partition strategy.
    #[must_use]
    pub fn margin(&self) -> Option<Margin> {
        self.site.quorum().margin(&self.site)
    }

    /// Why the hub is locked on this node; `None` if it is not.
    #[must_use]
    pub fn lock_cause(&self) -> Option<Lock> {
        self.site.quorum().lock_cause(&self.site)
    }
}

//! Carries out the decisions on this node's presence: it joins, leaves, raises its boot, and closes past incarnations.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::coordinator::Hub;
use crate::hook::HookEvent;
use crate::id::{Boot, Member};
use crate::peers::peer::Peer;
use crate::peers::readiness::NotReady;
use crate::protocol::{Attributes, HubMessage, Phase};
use crate::registry::Dot;
use crate::step::Step;
use crate::time::Time;

const LOG: &str = "process_hub_core::hub::presence";

/// A time at which every deadline has passed.
const END_OF_TIME: Time = Time(u64::MAX);

/// Once the registry tracks more node incarnations than this, unused entries are freed even while requests are open.
const MANY_INCARNATIONS: usize = 20_000;

impl Hub {
    /// Ends the joining phase, if this node may become ready.
    pub(super) fn join(&mut self, step: &mut Step<'_>) {
        if self.site.membership.topology.phase == Phase::Joining
            && self.site.membership.quorum.end_startup(&self.site.membership.topology.peers)
        {
            self.review_quorum(step);
        }
        if self.site.membership.topology.phase != Phase::Joining
            || self.site.sync.is_restoring()
            || !self.site.membership.presence.try_join(
                step.now,
                &self.site.membership.config,
                &self.site.membership.topology,
                &self.site.membership.quorum,
                &mut self.outbox,
            )
        {
            return;
        }
        self.site.membership.topology.phase = Phase::Ready;
        self.calls.reject_undeclared(step, &self.site.registry);
        // Send this node's seniority together with its new phase, so that all members that have it in their view
        // agree on its seniority.
        let highest =
            self.site.membership.topology.peers.values().map(|peer| peer.attributes().seniority).max().unwrap_or(0);
        self.change_attributes(step, |attributes| attributes.seniority = highest.saturating_add(1));
        self.refresh_view(step);
    }

    pub(crate) fn extend_search(&mut self, now: Time) {
        self.site.membership.presence.extend_search(now, self.site.membership.topology.phase)
    }

    pub(crate) fn set_obstacle(&mut self, now: Time, obstacle: Option<NotReady>) {
        self.site.membership.presence.set_obstacle(
            now,
            &self.site.membership.config,
            &self.site.membership.topology,
            &self.site.membership.quorum,
            obstacle,
        )
    }

    /// Changes this node's attributes, and broadcasts them.
    pub(super) fn change_attributes(&mut self, step: &mut Step<'_>, change: impl FnOnce(&mut Attributes)) {
        let mut attributes = self.site.membership.topology.attributes.clone();
        change(&mut attributes);
        if attributes == self.site.membership.topology.attributes {
            return;
        }
        attributes.version += 1;
        let before = core::mem::replace(&mut self.site.membership.topology.attributes, attributes.clone());
        self.outbox.set_attributes(attributes);
        if self.placement.has_unsent_reports(&self.site, &before.labels) {
            self.restart_streams(step);
        }
        self.refresh_view(step);
    }

    pub(super) fn leave(&mut self, step: &mut Step<'_>) {
        if self.site.membership.topology.phase == Phase::Leaving
            || !self.site.membership.presence.begin_leave(
                &self.site.membership.topology,
                &self.site.membership.quorum,
                &self.outbox,
            )
        {
            return;
        }
        let joining = core::mem::replace(&mut self.site.membership.topology.phase, Phase::Leaving) == Phase::Joining;
        if joining {
            self.requests.reject_all(step, &self.site);
        }
        step.hook(HookEvent::CoordinatorShutdown { reason: SmolStr::new_static("leaving") });
        self.outbox.set_phase(Phase::Leaving);
        self.refresh_view(step);
    }

    /// Once this leaving node is idle and its first `Leaving` broadcast is acknowledged, broadcasts `Leaving` again.
    /// The acknowledgements of the first broadcast show that all calls to this node have arrived; those of the second
    /// show that its answers have arrived.
    pub(super) fn send_goodbye(&mut self) {
        if self.site.membership.topology.phase == Phase::Leaving
            && !self.site.membership.presence.has_sent_goodbye()
            && self.is_idle_and_acknowledged()
        {
            invariant!(
                self.site.supervisor.runs_none(),
                "[goodbye] a node sends its goodbye while an instance may still answer"
            );
            self.site.membership.presence.note_goodbye_sent();
            self.outbox.set_phase(Phase::Leaving);
        }
    }

    /// Whether this node has finished leaving: none of its instances remains, and the other members have all its
    /// replies.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let has_parted = || self.site.membership.presence.has_sent_goodbye() && self.is_idle_and_acknowledged();
        (self.leaves_locked() || has_parted()) && self.site.membership.disk.open_requests() == 0
    }

    /// Whether this node leaves a locked hub in which it has no instance. It then waits for no other member.
    pub(crate) fn leaves_locked(&self) -> bool {
        self.site.membership.topology.phase == Phase::Leaving
            && self.site.membership.quorum.is_locked()
            && self.site.supervisor.is_empty()
    }

    /// Whether nothing runs here, all changes are sent and acknowledged, and all casts are forwarded.
    fn is_idle_and_acknowledged(&self) -> bool {
        self.has_ended()
            && !self.has_changes_to_send()
            && self.in_flight() == 0
            && !(self.site.membership.presence.has_registry_to_share(&self.site.registry)
                && self.site.membership.presence.is_needed_by_joiner(
                    &self.site.membership.topology.peers,
                    &self.site.membership.quorum,
                    &self.outbox,
                ))
            && (self.site.membership.presence.all_view_peers_leave(&self.site.membership.topology)
                || !(self.requests.may_roll_back() || self.calls.has_queued_casts()))
    }

    /// Whether this leaving node runs no instance and will start none, and no member waits for a state that it keeps.
    pub(super) fn has_ended(&self) -> bool {
        let ended =
            self.site.membership.topology.view.is_complete() && self.work.is_done() && self.site.supervisor.is_empty();
        ended
            || (self.site.supervisor.runs_none()
                && self.site.membership.presence.all_peers_leave(&self.site.membership.topology.peers))
    }

    /// Closes the hub on this node, and answers every waiting caller as if its deadline had passed.
    pub(super) fn close(&mut self, step: &mut Step<'_>) {
        while let Some(number) = self.requests.next_expired(END_OF_TIME) {
            if self.requests.is_rolling_back(number) {
                // Finish the rollback now, because no other node would.
                self.stop_slice(step, number, usize::MAX);
            }
            self.expire_request(step, number);
        }
        self.metadata.expire(step, &self.site, END_OF_TIME, usize::MAX);
        self.calls.expire(step, END_OF_TIME, usize::MAX);
        self.advance_get_or_starts(step);
        self.get_or_starts.abandon(step);
        self.end_monitors(step.now, step.fx);
        self.placement.abandon_moves(step);
        self.site.membership.disk.answer_due(step, END_OF_TIME);
        self.migrations.report_unproven(step, &self.site);
        self.reconcile_dirty(step);
        // The stops of a rollback must precede `Bye`, however long the next broadcast would wait.
        let (sync, own, peers, outbox) = self.stream_parts();
        sync.broadcast(step, &own, peers, outbox);
        self.site.sync.expedite_acks();
        self.flush_streams(step);
        // Even a locked node may have been granted a lease, for which the members would otherwise wait.
        self.release_lease(step, |hub| hub.site.supervisor.runs_none());
        self.site.membership.topology.peers.values().for_each(|peer| step.send(&peer.member, HubMessage::Bye));
    }

    /// Called when this node has raised its boot above that of an earlier process with the same name. Existing pids and
    /// ids of child starts keep the old boot.
    pub(super) fn boot_raised(&mut self, step: &mut Step<'_>, me: Member) {
        self.site.registry.rename_me(me.clone());
        self.site.membership.presence.boot_raised(&me);
        self.site.membership.topology.me = me;
        self.refresh_view(step);
    }

    pub(crate) fn take_boot_to_exceed(&mut self) -> Option<Boot> {
        self.site.membership.presence.take_boot_to_exceed()
    }

    /// Reissues this node's child starts under a boot above `closed`; otherwise they would count as removed once a node
    /// compacts the incarnations up to `closed`. Needed when this node's clock was set back.
    pub(super) fn reissue_starts_above(&mut self, closed: Boot) {
        let (former, new) = self.site.membership.presence.raise_start_boot(&self.site.membership.topology.me, closed);
        self.outbox.close();
        let Some((live, known_as)) = self.site.registry.rename_origin(&former, &new) else { return };
        if former.boot == closed && !live.is_empty() {
            tracing::warn!(
                target: LOG,
                hub = %self.site.membership.config.id, children = live.len(),
                "other nodes have forgotten this node and dropped the record of its starts, so it declares its children \
                 again: stop those again that were stopped while it was away"
            );
        }
        for (key, dot) in live {
            self.outbox.advance_op();
            let Some(start) = self.site.registry.start(&key, dot) else { continue };
            self.outbox.add_start_with_attachments(&self.site.registry, start);
            let former = Dot::new(known_as, dot.counter());
            self.outbox.add_stop(&self.site.registry, &key.id, &[former]);
            self.placement.rename_start(&key, dot, former);
            self.placement.announce_unfit(&self.site, &mut self.outbox, &key);
            if let Some(row) = self.site.registry.own_row(&key).filter(|row| row.published && row.dot() == dot) {
                self.outbox.add_row(&self.site.registry, &key.id, row);
            }
        }
        self.work.reconcile_all();
        self.requests.starts_repeated(self.outbox.op());
        self.metadata.send_again();
    }

    /// Closes the past incarnations for which all nodes have acknowledged the same child starts, and frees their
    /// indices in the registry.
    pub(super) fn compact_incarnations(&mut self) {
        self.site.membership.presence.close_past_incarnations(
            &self.site.membership.config,
            &self.site.membership.topology.me,
            &mut self.site.registry,
        );
        // An incarnation's index (origin) cannot be freed while a request, move or grant refers to one of its child
        // starts. Finding those references takes a scan, so a node with open requests, moves or grants waits until it
        // tracks more than `MANY_INCARNATIONS` incarnations.
        let idle = self.requests.len() + self.placement.moves().len() == 0 && self.placement.grants().is_empty();
        if (idle || self.site.registry.lives() > MANY_INCARNATIONS) && !self.site.sync.pulls().keeps_context() {
            let named: BTreeSet<u16> = self
                .requests
                .dots()
                .chain(self.placement.moves().pending.dots())
                .chain(self.placement.grants().starts())
                .map(Dot::origin)
                .collect();
            self.site.sync.drop_closed_tombstones(&self.site.registry);
            // Close the current batch first: its table of incarnations is keyed by the indices that are about to be
            // reused.
            self.outbox.close();
            self.site.registry.reclaim(|origin| named.contains(&origin));
        }
    }

    /// After an operator has forgotten a node name, sends a hello to each member. That prompts them to compare
    /// registries with this node, so they learn of it before their next periodic sync.
    pub(super) fn announce_forgotten(&mut self, step: &mut Step<'_>) {
        if self.site.membership.presence.take_newly_forgotten() {
            self.site
                .membership
                .topology
                .peers
                .names(Peer::is_accepted)
                .iter()
                .for_each(|node| self.send_hello(step, node, false));
        }
    }

    pub(crate) fn record_absent_member(&mut self, member: &Member) {
        self.site.membership.presence.record_absent_member(
            self.site.membership.topology.phase,
            &self.site.membership.quorum,
            member,
        )
    }

    /// Withdraws this node from the hub and ends its instances, after an operator has marked it as forgotten. If it
    /// stayed, some members would accept it and others would not, so they could never agree on a view.
    pub(super) fn withdraw_forgotten(&mut self, step: &mut Step<'_>) {
        let members: Vec<Member> =
            self.site.membership.topology.peers.values().map(|peer| peer.member.clone()).collect();
        for member in members {
            step.send(&member, HubMessage::Bye);
            self.drop_peer(step, &member);
        }
        self.leave(step);
        // Refresh the view explicitly: `leave` does not if the node was leaving already, and its children would then
        // keep waiting for the other members.
        self.refresh_view(step);
    }
}

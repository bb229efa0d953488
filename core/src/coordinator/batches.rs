//! Receives another member's stream of changes, and applies its batches in order.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use smallvec::SmallVec;

use crate::coordinator::Hub;
use crate::id::{ChildId, Member, NodeId};
use crate::placement::{Cause, Report};
use crate::registry::{Dot, Key, Row};
use crate::request::ChildFailure;
use crate::step::outbox::resolve;
use crate::step::{Step, truncate_error};
use crate::sync::stream::Arrival;
use crate::sync::{Channel, receive_rumor};
use crate::wire::protocol::{Batch, Phase, RowState, WireEntry, WireFailure, WireGrant};

/// The defect `AnswerLate` omits the acknowledgement of one batch in this many.
const ANSWER_LATE_PERIOD: u64 = 8;

impl Hub {
    /// Forwards a batch that came by gossip, and applies the batch.
    pub(super) fn receive_gossip(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        origin: &Member,
        reached: (u64, &[u8]),
        batch: &Arc<Batch>,
    ) {
        // No member applies the batch of a node that is not admitted, so the batch would circulate for ever.
        if !self.site.quorum().has_room_for(&origin.node, 0) {
            return;
        }

        let (_, own, peers, _) = self.split_stream_state();
        if let Some((epoch, number)) = receive_rumor(step, &own, peers, from, origin, reached, batch) {
            self.receive_batch(step, &origin.node, epoch, number, batch);
        }
    }

    pub(super) fn receive_batch(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        epoch: u32,
        number: u64,
        batch: &Arc<Batch>,
    ) {
        // Drop the batches of a member that is not admitted yet. Once it is admitted, this node sends it a `Hello` that
        // asks for them again.
        if !self.site.quorum().has_room_for(from, 0) {
            if let Some(channel) = self.site.membership.peers_mut().channel_mut(from) {
                channel.note_dropped_batch();
            }
            return;
        }

        let applies_again = sabotaged!(self, ApplyAgain);
        let answers_late = sabotaged!(self, AnswerLate);
        let Some(peer) = self.site.membership.peers_mut().get_mut(from) else { return };
        match peer.channel.receive(step, epoch, number, batch) {
            Arrival::Duplicate(_) if applies_again => return self.apply_batch(step, from, batch),
            Arrival::Duplicate(upto) => return self.site.sync.acknowledge(peer, (epoch, upto)),
            Arrival::Old | Arrival::Gap | Arrival::MissedBeginning => return,
            Arrival::Begin => self.begin_inbound_listing(step, from, epoch),
            Arrival::Next => {}
        }

        let mut next = Some((number, batch.clone()));
        while let Some((number, batch)) = next {
            let is_prompted = batch.prompt.includes(&self.site.me.node);
            let Some(peer) = self.site.membership.peers_mut().get_mut(from) else { return };

            peer.channel.advance(step.now, (epoch, number), &batch);
            if answers_late && number % ANSWER_LATE_PERIOD == ANSWER_LATE_PERIOD - 1 {
                return self.apply_batch(step, from, &batch);
            }

            if is_prompted {
                self.site.sync.acknowledge(peer, (epoch, number));
            } else {
                self.site.sync.acknowledge_later(step.now, peer, (epoch, number));
            }

            self.apply_batch(step, from, &batch);
            if let Some(ack) = batch.acks.iter().find(|ack| ack.to == self.site.me.node) {
                self.receive_batch_ack(step, from, (ack.epoch, ack.number), (epoch, number + 1));
            }

            // Look the peer up again: applying the batch may have dropped it, or replaced it with a new incarnation.
            next = self
                .site
                .membership
                .peers_mut()
                .channel_mut(from)
                .and_then(Channel::next_buffered);
        }
        self.propagate_acks(from);
    }

    /// Handles the beginning of a new stream from a member. The instances that it lists are stored separately from
    /// those already known, until the listing is complete. Changes may have been missed, so a comparison of the
    /// declared children is queued.
    fn begin_inbound_listing(&mut self, step: &mut Step<'_>, from: &NodeId, epoch: u32) {
        let Some(peer) = self.site.membership.peers_mut().get_mut(from) else { return };
        let had_installed = peer.channel.inbound().last_mark.is_some();
        let member = peer.member.clone();

        let staged = self.site.registry.add_host(member.clone(), peer.pid_boot());
        for gone in peer.channel.begin_listing(&self.site.registry, epoch, staged) {
            self.hide_host_rows(gone, &member);
        }

        self.site.sync.pulls_mut().note_gap(step.now, from);
        if had_installed {
            self.site.membership.break_continuity(step, from);
        }

        if had_installed || self.site.view.has_member(&member) {
            let (sync, own, peers, outbox) = self.split_stream_state();
            sync.repeat_mark(step, &own, peers, outbox, from);
        }
        self.end_grants_with(step, from);
    }

    pub(super) fn apply_batch(&mut self, step: &mut Step<'_>, from: &NodeId, batch: &Batch) {
        if let Some(refusals) = &batch.refusals {
            self.placement.record_peer_refusals(&self.site, &mut self.work, from, refusals);
        }

        let starts = batch.starts.iter().map(|it| &it.spec.id);
        let rows = batch.rows.iter().map(|it| &it.id);
        self.site
            .registry
            .prefetch(starts.chain(rows).chain(batch.gone.iter().map(|it| &it.id)));

        let origins = self.site.registry.intern_origins(&batch.origins);

        // Skip starts that the same batch stops, so that they cannot supersede another start.
        let stopped: BTreeSet<Dot> = if batch.starts.is_empty() {
            BTreeSet::new()
        } else {
            let dots = batch.stops.iter().flat_map(|stop| &stop.dots);
            dots.filter_map(|dot| resolve(&origins, *dot)).collect()
        };
        let is_over = |start: &&WireEntry| resolve(&origins, start.dot).is_some_and(|dot| stopped.contains(&dot));
        let starts = batch.starts.iter().filter(|start| !is_over(start));
        self.apply_starts(step, &origins, starts, &batch.assigns, &batch.metadata);

        for stop in &batch.stops {
            let key = Key::new(&stop.id);
            let dots: SmallVec<Dot, 1> = stop.dots.iter().filter_map(|dot| resolve(&origins, *dot)).collect();
            self.undeclare(step, &key, &dots);
        }

        // A member that is still joining runs nothing, so any rows that it sends are ignored.
        let runs = |phase: Option<Phase>| matches!(phase, Some(Phase::Ready | Phase::Leaving));
        let peer = self.site.peers.get(from).filter(|peer| runs(peer.phase().max(batch.phase)));
        let is_behind = peer.is_some_and(|peer| peer.channel.inbound().is_stale_batch(batch));
        if let Some(host) = peer.and_then(|peer| peer.channel.inbound().host()) {
            for row in &batch.rows {
                if is_behind {
                    reached!(RowBehindRumor);
                    self.site.registry.move_row_to_host(host, &Key::new(&row.id));
                    continue;
                }

                if let Some(dot) = resolve(&origins, row.dot)
                    && self.site.registry.has_room_for_row(host, &row.id)
                {
                    let mut new = Row::new(host, dot, row.sequence, row.lineage, row.token);
                    new.role = row.role;
                    new.state = row.state;
                    new.heal_rank = row.rank;
                    new.is_deposit = row.is_deposit;
                    self.apply_row(step, from, Key::new(&row.id), new, row.is_restart);
                }
            }

            for gone in &batch.gone {
                self.row_gone(step, from, &Key::new(&gone.id), Some(gone.sequence));
            }
        }

        for failure in &batch.failures {
            if let Some(dot) = resolve(&origins, failure.dot) {
                self.remote_start_failed(step, from, &failure.id, dot, failure.reason.clone());
            }
        }

        for WireFailure { id, dot, reason } in &batch.waiting {
            let key = Key::new(id);
            let is_current = |dot| self.site.registry.record(&key).is_some_and(|record| record.has(dot));
            if resolve(&origins, *dot).is_some_and(is_current) {
                self.site
                    .supervisor
                    .note_waiting_state(&key, from, truncate_error(reason.clone()));
            }
        }

        let unreadable = batch.unreadable.iter().map(|failure| (failure, Cause::Unreadable));
        let failing = batch
            .failing
            .iter()
            .map(|(failure, round)| (failure, Cause::Failing { round: *round }));
        for (WireFailure { id, dot, reason }, cause) in unreadable.chain(failing) {
            if let Some(dot) = resolve(&origins, *dot) {
                let key = Key::new(id);
                let report = Report::new(dot, cause, reason.clone());
                self.placement.record_peer_unfit(step, &self.site, from, key, report);
            }
        }

        self.apply_peer_state(step, from, batch);
        for grant in &batch.grants {
            if let Some(dot) = resolve(&origins, grant.dot)
                && grant.to == self.site.me.node
            {
                self.site.membership.record_token(grant.token);
                self.receive_grant(step, from, dot, grant);
            }
        }
    }

    /// Applies the parts of a batch that describe its sender.
    fn apply_peer_state(&mut self, step: &mut Step<'_>, from: &NodeId, batch: &Batch) {
        let Some(peer) = self.site.membership.peers_mut().get_mut(from) else { return };
        let was_listed = peer.channel.inbound().has_complete_listing();
        let older = peer.channel.end_listing(batch);
        if !was_listed && peer.channel.inbound().has_complete_listing() {
            self.watches.member_listed(from, peer.pid_boot());
        }

        let member = peer.member.clone();
        for replaced in older {
            self.hide_host_rows(replaced, &member);
        }

        let has_advanced =
            self.update_membership(step, |membership, update| membership.apply_peer_state(update, from, batch));
        // A joiner needs a comparison with a ready peer, and an earlier comparison does not count as one.
        if has_advanced && self.site.phase == Phase::Joining {
            self.site.sync.restart_comparison(from);
            self.site.sync.compare_with(from);
        }
    }

    /// Handles a grant for this node, or its withdrawal, that arrived in a member's stream of changes.
    fn receive_grant(&mut self, step: &mut Step<'_>, from: &NodeId, start: Dot, grant: &WireGrant) {
        let key = Key::new(&grant.id);
        // On a withdrawal, publish the state of this node's instance even if the sender's view differs: once the
        // withdrawal is acknowledged, the sender assumes that it has seen every effect of the grant.
        let is_news = |row: &Row| !row.published || row.state == RowState::Stopping;
        if grant.act.is_none() && self.site.registry.own_row(&key).is_some_and(is_news) {
            self.publish_row(&key);
        }
        self.placement.store_grant(step, &self.site.view, &key, from, start, grant);
    }

    /// Another member failed to start a copy: records the reason, and passes it to the waiting request, if any.
    fn remote_start_failed(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        id: &ChildId,
        dot: Dot,
        reason: smol_str::SmolStr,
    ) {
        let key = Key::new(id);
        let reason = truncate_error(reason);
        if self.site.registry.record(&key).is_some_and(|record| record.has(dot)) {
            self.site.supervisor.note_failure(&key, from, reason.clone());
        }
        self.copy_failed(step, &key, dot, from.clone(), ChildFailure::StartFailed(reason));
    }
}

//! The sending side of a handover: this node freezes its copy of a child, sends a snapshot of the copy's state, and
//! ends the copy once its successor serves.

use alloc::boxed::Box;

use bytes::Bytes;
use smol_str::{SmolStr, format_smolstr};

use crate::config::{HubConfig, limits};
use crate::driver::{Belongings, Effect, StateUse, StopReason};
use crate::hook::HookEvent;
use crate::id::{Member, NodeId};
use crate::membership::view::View;
use crate::migration::locked::stop_after_snapshot;
use crate::migration::send::{Transmission, merges_by_id, send_step};
use crate::migration::source::PendingSnapshot;
use crate::migration::{
    HandoverAction, InstanceRef, Migrations, MoveBudget, RETRY_BACKOFF, Sending, Source, Stage, StateIdentity,
    emit_serve,
};
use crate::registry::{Key, Registry, Row};
use crate::site::Site;
use crate::step::work::Work;
use crate::step::{Step, truncate_error};
use crate::time::Time;
use crate::wire::protocol::{Act, HandoverStep, RowState};

/// The progress of the instance that is to receive a state, judged by its node's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiverStatus {
    Pending,
    /// The receiver serves, or has served.
    Served,
    /// The receiver has left the registry, and a later copy has come up. That copy may or may not have the state.
    Replaced,
    /// The receiver was aborted, or its node is gone.
    Gone,
}

fn receiver_status(site: &Site, key: &Key, sending: &Sending) -> ReceiverStatus {
    let (member, sequence) = &sending.to;
    let Some(record) = site.registry.record(key) else { return ReceiverStatus::Gone };
    let its = |row: &&Row| row.sequence == *sequence && site.registry.host(row.host).member == *member;
    let start = record.own_row().map(Row::dot);
    // Matches a successor of the receiver: an instance from the same start request, with a later fencing token.
    let after = |row: &Row| {
        matches!(row.state, RowState::Running | RowState::Kept)
            && Some(row.dot()) == start
            && (row.lineage, row.token) > sending.receiver_token
    };
    reached!(SuccessorInDoubt, if !site.view.has_member(member) && site.quorum().is_leased() && !site.view.is_complete());

    match record.peer_rows(&site.registry).find(its).map(|row| row.state) {
        _ if sending.has_receiver_served == Some(true) => ReceiverStatus::Served,
        Some(RowState::Running | RowState::Kept) => ReceiverStatus::Served,
        Some(RowState::Starting | RowState::Standby) => ReceiverStatus::Pending,
        Some(RowState::Stopping) if sending.committed => ReceiverStatus::Pending,
        Some(RowState::Stopping) => ReceiverStatus::Gone,
        // With leases, the lost member's instance is known to have ended only once all members confirm the new
        // view.
        None if !site.view.has_member(member) && site.quorum().is_leased() && !site.view.is_complete() => {
            ReceiverStatus::Pending
        }
        None if !site.view.has_member(member) => ReceiverStatus::Gone,
        // The receiver's node has not yet reported all its instances for the current view.
        None if !has_marked_view(site, &member.node) => ReceiverStatus::Pending,
        None if sending.has_receiver_served == Some(false) => ReceiverStatus::Gone,
        None if sending.committed && record.peer_rows(&site.registry).any(after) => ReceiverStatus::Replaced,
        None => ReceiverStatus::Gone,
    }
}

/// Whether a member has sent its mark of the current view. A member sends the mark after the records of all its
/// instances, so this node then has them all.
fn has_marked_view(site: &Site, node: &NodeId) -> bool {
    site.peers.get(node).is_some_and(|peer| peer.mark_of(&site.view).is_some())
}

/// Whether a standby's fencing token is too old for it to succeed a copy, as when that copy has resumed since.
pub(super) fn has_stale_token(standby: &Row, copy: &Row) -> bool {
    standby.lineage == copy.lineage && standby.token <= copy.token
}

fn report_failed(step: &mut Step<'_>, site: &Site, key: &Key, reason: &'static str) {
    if let Some(node) = site.successor(key) {
        let id = key.id.clone();
        let reason = SmolStr::new_static(reason);
        step.failed_handovers.push((key.clone(), node.clone(), reason.clone()));
        step.emit_hook(HookEvent::MigrationFailed { id, node, reason });
    }
}

impl Migrations {
    /// Takes the next step of a handover for an instance that has no snapshot yet, or is a standby.
    pub(crate) fn advance(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        work: &mut Work,
        key: &Key,
        mine: &Row,
        act: Option<Act>,
    ) -> Option<HandoverAction> {
        let sequence = mine.sequence;
        match (mine.state, act) {
            (RowState::Running, Some(Act::Keep { yields })) => self.freeze(step, site, work, key, sequence, yields),
            (RowState::Running, Some(Act::HandOver(node, to))) => {
                match self.eligible_standby(step, site, key, sequence, (&node, to)) {
                    Ok(_) => self.freeze(step, site, work, key, sequence, false),
                    Err(next) => return next,
                }
            }
            (RowState::Standby, Some(Act::Serve)) => return self.predecessor_gone(site, sequence),
            (RowState::Starting, _) => return self.serve_inherited(step, site, key, sequence),
            _ => {}
        }

        None
    }

    /// Asks a copy for its snapshot; its messages wait from now on. `yields` is true if the copy has lost a
    /// conflict with a duplicate, which is to merge its state.
    fn freeze(&mut self, step: &mut Step<'_>, site: &Site, work: &mut Work, key: &Key, sequence: u64, yields: bool) {
        let is_held = site.supervisor.is_backing_off(key) && !self.replacing_stale_standby.contains(&sequence);
        // A merge in progress would be missing from the snapshot, so the snapshot waits for it.
        if (is_held && !yields) || self.taker(sequence).is_some() {
            return;
        }

        // Wait until the nodes whose states were merged here have dropped those states. Otherwise they would offer the
        // states again to the next copy, whose state already includes them.
        let merged = |row: &Row| {
            row.state == RowState::Kept && self.has_merged(sequence, &site.with_pid_boot(&site.target(row)))
        };
        if site.registry.peer_rows(key).any(merged) {
            return work.await_view(key);
        }

        let budget = if yields { MoveBudget::Yield } else { MoveBudget::Snapshot };
        // In a leave, running work has the same deadline in all copies, so a wait for a turn would shorten its time.
        let skips_queue = self.is_leaving() && site.supervisor.has_work(sequence) && self.may_snapshot_for_deposit();
        if !skips_queue && !self.admit_or_queue(site.config(), budget, key) {
            return;
        }

        self.replacing_stale_standby.remove(&sequence);
        let attempt = self.next_attempt();
        let deadline = site.move_settings(key).query_timeout;
        let mut source = Source::new(key.clone(), attempt, step.now, deadline);
        source.has_lost_conflict = yields;
        source.grant_view = site.view.serial();
        self.add_source(sequence, source);

        step.fx
            .push(Effect::TakeState { hub: step.hub.clone(), id: key.id.clone(), sequence, attempt, deadline });
    }

    /// Returns the standby `named` in a grant, if it may receive a state. Aborts it if it may hold an older state of
    /// this copy, or if its fencing token is not newer than this copy's current one. The error is the change that this
    /// copy needs instead.
    fn eligible_standby(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
        named: (&NodeId, u64),
    ) -> Result<InstanceRef, Option<HandoverAction>> {
        let to = site.find_remote(key, named, RowState::Standby).ok_or(None)?;
        // A kept state's token counts too, since a `begin_serving` that has failed here may have used that token.
        let mine = site.registry.own_row(key);
        let is_older = |row: &Row| site.target(row) == to && mine.is_some_and(|mine| has_stale_token(row, mine));
        let is_abandoned = self.is_abandoned(sequence, &to);
        if !is_abandoned && !site.registry.peer_rows(key).any(is_older) {
            return Ok(to);
        }

        if site.supervisor.is_backing_off(key) {
            return Err(None);
        }

        reached!(StandbyAborted);
        if !is_abandoned {
            self.replacing_stale_standby.insert(sequence);
        }

        let attempt = self.next_attempt();
        send_step(step, key, sequence, attempt, &to, HandoverStep::Abort);
        Err(Some(HandoverAction::BackOff))
    }

    pub(crate) fn takes_snapshot(&self, sequence: u64, attempt: u32) -> bool {
        self.source(sequence)
            .is_some_and(|source| source.takes_snapshot() && source.attempt == attempt)
    }

    /// Handles the driver's report that a snapshot takes a while. The snapshot's time begins once the copy is not busy.
    pub(crate) fn snapshot_is_pending(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        sequence: u64,
        attempt: u32,
        is_busy: bool,
    ) {
        let is_asked = |source: &&mut Source| source.stage == Stage::Freezing && source.attempt == attempt;
        let Some(source) = self.source_mut(sequence).filter(is_asked) else { return };

        if source.is_busy() && !is_busy {
            source.frozen_since = step.now;
            source.stage_deadline = Some(step.now + site.move_settings(&source.key).query_timeout);
        }
        source.pending = Some(if is_busy { PendingSnapshot::Busy } else { PendingSnapshot::Begun });
        step.queue_reconcile(&source.key);
    }

    /// Records that the driver has emptied a copy's mailbox for this attempt's snapshot.
    pub(crate) fn close_mailbox(&mut self, sequence: u64, attempt: u32) {
        if let Some(source) = self.source_mut(sequence).filter(|source| source.attempt == attempt) {
            source.pending = None;
        }
    }

    /// Keeps a copy's belongings for the snapshot that follows.
    pub(crate) fn belongings_reported(&mut self, sequence: u64, attempt: u32, belongings: Box<Belongings>) {
        if self.takes_snapshot(sequence, attempt)
            && let Some(source) = self.source_mut(sequence)
        {
            source.belongings = Some(belongings);
        }
    }

    /// Handles the snapshot that was asked for, or its failure.
    pub(crate) fn snapshot_taken(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
        state: Result<Bytes, SmolStr>,
    ) -> Option<HandoverAction> {
        let source = self.source_mut(sequence)?;
        let belongings = source.belongings.take().map(|it| *it).unwrap_or_default();
        source.identity.belongings = belongings.lengths();

        let state = state.map(|state| belongings.append_to(state)).and_then(|state| {
            let words = "its state is larger than a child may hand over: 64 MiB";
            if state.len() > limits::STATE {
                Err(SmolStr::new_static(words))
            } else {
                Ok(state)
            }
        });

        if self.awaits_last_snapshot(sequence) {
            return self.last_snapshot_taken(step, site, key, sequence, state);
        }

        match state {
            Ok(state) if self.is_resuming(sequence) => self.store_snapshot(site, sequence, state),
            Err(_) if self.is_resuming(sequence) => {}
            Ok(state) => self.has_state(step, site, key, sequence, state),
            Err(reason) => {
                if let Some(node) = site.successor(key) {
                    let id = key.id.clone();
                    let reason = truncate_error(reason);
                    let why = format_smolstr!("it gave no state: {reason}");
                    step.failed_handovers.push((key.clone(), node.clone(), why));
                    step.emit_hook(HookEvent::MigrationDeferred { id, node, reason });
                }
                return self.abort_move(step.now, &site.view, sequence);
            }
        }

        None
    }

    pub(super) fn store_snapshot(&mut self, site: &Site, sequence: u64, state: Bytes) {
        self.record_snapshot_size(state.len());
        let me = site.process_of(&site.me.node);
        let includes = self.included_states.get(&sequence).cloned().unwrap_or_default();
        let Some(source) = self.source_mut(sequence) else { return };

        source.set_snapshot(state);
        let belongings = source.identity.belongings;
        source.identity = StateIdentity { belongings, ..StateIdentity::of(&(me, sequence), source.checksum, includes) };
    }

    fn has_state(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, sequence: u64, state: Bytes) {
        invariant!(self.taker(sequence).is_none(), "[merge-first] a snapshot is taken during a merge");
        self.store_snapshot(site, sequence, state);

        let until = site.move_settings(key).commit_timeout.map(|limit| step.now + limit);
        let Some(source) = self.source_mut(sequence) else { return };
        source.enter_frozen(until);

        if sabotaged!(site.config(), SnapshotBeforeFreeze) {
            emit_serve(step, &site.registry, key);
        }
        step.queue_reconcile(key);
    }

    /// Takes the next step for a migrating copy, or for the state that was kept after the copy ended.
    pub(crate) fn advance_source(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        work: &mut Work,
        key: &Key,
        sequence: u64,
        act: Option<Act>,
    ) -> Option<HandoverAction> {
        let is_contested = site.move_settings(key).is_hot && site.serves_elsewhere(key);
        let is_depositing = self.is_depositing();
        let source = self.source_mut(sequence)?;
        if let Some(sending) = source.sending.clone() {
            // A transfer outlasts its order `act`: the child's home cancels it by ending the receiver.
            return self.advance_sending(step, site, work, key, sequence, &sending);
        }

        match (source.stage, act) {
            (Stage::Freezing | Stage::Frozen | Stage::Resuming | Stage::Suspended, Some(Act::End(why))) => {
                return Some(HandoverAction::Stop(why));
            }
            (Stage::Freezing, act) => {
                source.has_lost_conflict = act == Some(Act::Keep { yields: true });
                source.grant_view = site.view.serial();
            }
            (Stage::Frozen, Some(Act::Keep { yields })) => {
                source.enter_ending();
                source.has_lost_conflict = yields;
                return Some(HandoverAction::Stop(if yields { StopReason::Superseded } else { StopReason::Moved }));
            }
            // The callback may hang, and the snapshot is as good as the copy.
            (Stage::Resuming, Some(Act::Keep { yields: false } | Act::HandOver(..)))
                if is_depositing && source.state().is_some() =>
            {
                source.enter_ending();
                return Some(HandoverAction::Stop(StopReason::Moved));
            }
            (stage @ (Stage::Frozen | Stage::Kept), Some(Act::HandOver(node, to))) => {
                source.has_lost_conflict &= stage == Stage::Kept;
                match self.eligible_standby(step, site, key, sequence, (&node, to)) {
                    Ok(to) => {
                        self.send_state(step, site, sequence, to, StateUse::Handover);
                        return None;
                    }
                    Err(_) if stage == Stage::Frozen => return self.abort_move(step.now, &site.view, sequence),
                    Err(next) => return next,
                }
            }
            // Another copy serves too: wait for the home to pick one, or for the move to time out.
            (Stage::Frozen, _) if is_contested => source.has_lost_conflict = false,
            (Stage::Frozen, _) => return Some(HandoverAction::Thaw),
            (Stage::Kept, Some(Act::Merge(node, to))) => {
                source.has_lost_conflict = true;
                let token = source.token.clone();
                if let Some((to, token)) = site.find_remote(key, (&node, to), RowState::Running).zip(token) {
                    self.send_state(step, site, sequence, to, StateUse::Merge { token });
                    return None;
                }
            }
            (Stage::Kept, Some(Act::Run)) => {
                invariant!(
                    !self.proof.is_unproven(sequence),
                    "[proven] a state is used before it is proven to be the newest"
                );
                return self.may_reclaim_state(step.now, site, key, sequence);
            }
            (Stage::Kept, Some(Act::End(_))) => {
                return self.lose_state(step, site, key, sequence, "another copy goes on with a state of its own");
            }
            (Stage::Resuming | Stage::Suspended | Stage::Saving | Stage::Ending | Stage::Kept, _) => {}
        }

        None
    }

    fn advance_sending(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        work: &mut Work,
        key: &Key,
        sequence: u64,
        sending: &Sending,
    ) -> Option<HandoverAction> {
        let frozen = self.source(sequence).is_some_and(|source| source.stage == Stage::Frozen);
        let handover = sending.purpose == StateUse::Handover;
        // A new view may only have given the child another target. That needs no back-off, unless the freeze was long.
        let is_redirected =
            |source: &Source| source.grant_view != site.view.serial() && step.now < source.frozen_since + RETRY_BACKOFF;
        let backs_off = !self.source(sequence).is_some_and(is_redirected);

        match receiver_status(site, key, sending) {
            // Check the child again later: the outcome may depend on a membership change that is not applied here yet.
            ReceiverStatus::Pending => work.await_view(key),
            // The receiver of a merge serves throughout the transfer, so `Running` does not mean that the merge is
            // done.
            ReceiverStatus::Served
                if !handover
                    && site
                        .find_remote(key, (&sending.to.0.node, sending.to.1), RowState::Running)
                        .is_some() => {}
            ReceiverStatus::Replaced if merges_by_id(site) => {
                return self.keep_for_merge(step, key, sequence);
            }
            ReceiverStatus::Replaced | ReceiverStatus::Served if sending.committed => {
                // A leave's account counts the state as lost without this proof.
                self.source_mut(sequence)?.sending.as_mut()?.has_receiver_served = Some(true);
                if sending.is_deposited {
                    *self.keepers.entry(sending.to.0.node.clone()).or_default() += 1;
                } else {
                    step.handed_over.push((sending.to.0.node.clone(), key.id.clone()));
                }
                return Some(HandoverAction::Stop(StopReason::Moved));
            }
            // Another copy has begun to serve without the state.
            ReceiverStatus::Served | ReceiverStatus::Gone
                if frozen && !sending.committed && site.serves_elsewhere(key) =>
            {
                self.abort_sending(step, site.config(), sequence);
                step.queue_reconcile(key);
            }
            // To resume would need a callback, which may hang.
            ReceiverStatus::Gone if frozen && self.is_depositing() && !site.serves_elsewhere(key) => {
                self.abort_sending(step, site.config(), sequence);
                self.source_mut(sequence)?.enter_ending();
                return Some(HandoverAction::Stop(StopReason::Moved));
            }
            ReceiverStatus::Served | ReceiverStatus::Gone if frozen && !sending.committed => {
                return if backs_off {
                    self.abort_move(step.now, &site.view, sequence)
                } else {
                    Some(HandoverAction::Thaw)
                };
            }
            ReceiverStatus::Gone if frozen => {
                return Some(HandoverAction::Resume { lost: sending.to.clone(), backs_off });
            }
            ReceiverStatus::Replaced | ReceiverStatus::Served | ReceiverStatus::Gone => {
                if let Some(source) = self.source_mut(sequence) {
                    source.sending = None;
                }
                step.queue_reconcile(key);
            }
        }

        None
    }

    /// Records that the receiver serves or has left a kept state, since its registry row may change again before this
    /// node next checks the child.
    pub(crate) fn receiver_serves(&mut self, site: &Site, key: &Key, row: &Row) {
        if self.is_empty() {
            return;
        }

        let mine = site.registry.own_row(key);
        let it = site.target(row);
        let sending = mine.and_then(|mine| self.source_mut(mine.sequence)?.sending.as_mut());
        if let Some(sending) = sending.filter(|sending| sending.to == it) {
            sending.has_receiver_served = Some(true);
            sending.is_deposited |= row.is_deposit;
        }
    }

    /// Handles a member's removal of an instance's registry row. A member's updates arrive in order, so the row's last
    /// state shows whether that instance ever served.
    pub(crate) fn receiver_gone(&mut self, registry: &Registry, key: &Key, from: &Member, row: &Row) {
        let mine = registry.own_row(key).map(|row| row.sequence);
        if let Some(sequence) = mine {
            self.forget_abandoned(sequence, &(from.clone(), row.sequence));
        }

        let Some(source) = mine.and_then(|sequence| self.source_mut(sequence)) else { return };
        source.has_successor_started = true;

        let its = |sending: &&mut Sending| sending.to.1 == row.sequence && sending.to.0 == *from;
        if let Some(sending) = source.sending.as_mut().filter(its) {
            sending
                .has_receiver_served
                .get_or_insert(matches!(row.state, RowState::Running | RowState::Kept));
        }
    }

    /// Ends a committed move whose outcome this node has missed, and keeps the state. The child's home then has it
    /// offered to the serving copy, whose node checks by the state's id whether it is already included.
    fn keep_for_merge(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) -> Option<HandoverAction> {
        let source = self.source_mut(sequence)?;
        source.sending = None;
        source.has_lost_conflict = true;
        step.queue_reconcile(key);

        if source.stage == Stage::Frozen {
            source.enter_ending();
            return Some(HandoverAction::Stop(StopReason::Moved));
        }

        None
    }

    /// Aborts the move: the copy serves again, and the next attempt waits for a back-off.
    pub(super) fn abort_move(&mut self, now: Time, view: &View, sequence: u64) -> Option<HandoverAction> {
        let source = self.source(sequence)?;
        invariant!(!source.is_committed(), "[commit] a move is given up after `Commit`");

        if source.has_lost_conflict && source.grant_view == view.serial() {
            return Some(HandoverAction::Stop(StopReason::Superseded));
        }

        // After a long freeze the back-off grows, so that the copy is not frozen most of the time. So it does after a
        // failed snapshot. A successor that fails has a back-off on its own node.
        let is_costly = source.frozen_since + RETRY_BACKOFF <= now || source.state().is_none();
        let back_off = if is_costly {
            self.count_costly_abort(sequence)
        } else {
            RETRY_BACKOFF
        };
        Some(HandoverAction::Retry(back_off))
    }

    /// Ends the move of an ending copy. Keeps the snapshot only if the copy ends in order to hand that over.
    pub(crate) fn end_freeze(&mut self, step: &mut Step<'_>, config: &HubConfig, sequence: u64) {
        let is_frozen = |stage| matches!(stage, Stage::Freezing | Stage::Frozen | Stage::Resuming | Stage::Suspended);
        if self.source(sequence).is_some_and(|source| is_frozen(source.stage)) {
            self.abort_sending(step, config, sequence);
            self.end_source(sequence);
        }
    }

    /// Handles the deadline of a migrating copy or kept state: its stage has timed out, or a retransmission is due.
    pub(crate) fn expire_source(&mut self, step: &mut Step<'_>, site: &Site, sequence: u64) -> Option<HandoverAction> {
        let now = step.now;
        let source = self.source_mut(sequence)?;
        let key = source.key.clone();
        let stage = source.stage;
        let committed = source.is_committed();

        if source.stage_deadline.is_none_or(|until| until > now) {
            self.send_chunks(step, site, sequence, Transmission::Repeat);
            return None;
        }

        source.stage_deadline = None;
        if stage != Stage::Saving && self.proof.is_unproven(sequence) {
            // Ignore the timeout: after a loss of quorum, a state does not expire until it is proven to be the newest.
            return None;
        }
        if stage == Stage::Frozen && sabotaged!(site.config(), EndOnUnknownOutcome) {
            return Some(HandoverAction::Stop(StopReason::Moved));
        }

        let source = self.source_mut(sequence)?;
        match stage {
            // An abort would not shorten the callback, and would let the copy begin its next one. Only a duplicate
            // must end on time.
            Stage::Freezing if source.is_busy() && !source.has_lost_conflict => {
                source.stage_deadline = Some(now + site.move_settings(&key).query_timeout);
                None
            }
            Stage::Freezing => {
                report_failed(step, site, &key, "it did not give its state in time");
                self.abort_move(step.now, &site.view, sequence)
            }
            Stage::Frozen if committed => {
                reached!(CommitUnanswered);
                // After `Commit` no timeout may abort the move, so the freeze can be long.
                source.is_stuck = true;
                step.queue_reconcile(&key);
                None
            }
            Stage::Frozen => {
                report_failed(step, site, &key, "its successor was not ready in time");
                self.abort_move(step.now, &site.view, sequence)
            }
            // The snapshot may only be waiting in the driver's backlog, so it counts until the instance has ended.
            Stage::Saving => {
                stop_after_snapshot(step, site.config(), source, sequence);
                None
            }
            Stage::Resuming => {
                self.resume_is_slow(sequence);
                None
            }
            Stage::Suspended => self.retry_suspended(step, site, &key, sequence),
            Stage::Ending => None,
            Stage::Kept => {
                if let Some(until) = self.extended_deadline(now, site, &key, sequence) {
                    self.source_mut(sequence)?.stage_deadline = Some(until);
                    return None;
                }
                reached!(KeptStateExpires);
                self.lose_state(step, site, &key, sequence, "its state was not taken over in time")
            }
        }
    }

    /// The extended deadline of a kept state that no copy could take yet: its next owner is still busy with other
    /// children, the view is waiting for old leases to expire (the fence), or the state [waits](super::waiting).
    fn extended_deadline(&self, now: Time, site: &Site, key: &Key, sequence: u64) -> Option<Time> {
        if self.is_queued(key) || (site.quorum().is_leased() && !site.view.is_complete()) {
            return Some(now + site.move_settings(key).state_ttl);
        }

        let source = self.source(sequence)?;
        if self.may_wait(site, key, sequence) {
            // Look again, since an operator may accept the loss meanwhile.
            return Some(now + site.move_settings(key).state_ttl.max(RETRY_BACKOFF));
        }
        if source.has_successor_started {
            return None;
        }

        let owner = site.peers.get(&site.successor(key)?)?;
        let until = owner.last_start_at() + site.move_settings(key).state_ttl;
        (until > now).then_some(until)
    }
}

//! The receiving side of a handover: a local standby receives its predecessor's state, or a serving copy merges the
//! state of a duplicate that it supersedes.

use alloc::boxed::Box;

use smol_str::SmolStr;

use crate::config::{Partition, limits};
use crate::driver::{Belongings, Effect, StateUse, StopReason};
use crate::id::{ChildId, Member};
use crate::membership::view::View;
use crate::migration::heal::Past;
use crate::migration::outgoing::has_stale_token;
use crate::migration::{
    Beginning, HandoverAction, InstanceRef, MAX_RECEIVED_STATES, Migrations, Offer, ReceivedState, StateIdentity,
    Taker, Transfer, TransferStage,
};
use crate::registry::{Key, Registry, Row};
use crate::site::Site;
use crate::step::{Step, truncate_error};
use crate::wire::protocol::{Act, HandoverStep, HubMessage, RowState, WireOffer};

/// The fields by which handover messages identify the transfer that they belong to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header<'a> {
    pub(crate) from: &'a Member,
    pub(crate) source: u64,
    pub(crate) to: u64,
    pub(crate) attempt: u32,
}

impl Header<'_> {
    fn sender(&self) -> InstanceRef {
        (self.from.clone(), self.source)
    }

    /// The local instance that a message addresses.
    pub(crate) fn local_instance(&self, received: &HandoverStep) -> u64 {
        if matches!(received, HandoverStep::Ack { .. } | HandoverStep::Taken(_) | HandoverStep::Keeps) {
            self.source
        } else {
            self.to
        }
    }

    pub(crate) fn answer(self, key: &Key, step: HandoverStep) -> HubMessage {
        let Self { source, to, attempt, .. } = self;
        HubMessage::Handover { id: key.id.clone(), source, to, attempt, step }
    }
}

/// Lets this node's frozen copy or standby handle messages.
pub(crate) fn emit_serve(step: &mut Step<'_>, registry: &Registry, key: &Key) {
    let Some(row) = registry.own_row(key) else { return };
    step.fx.push(Effect::Serve {
        hub: step.hub.clone(),
        id: key.id.clone(),
        sequence: row.sequence,
        token: registry.token(row),
    });
}

/// Ends a standby that its source has aborted. If the standby's token was too old, the replacement needs no back-off:
/// this node has seen the source's token, and so issues a later one.
fn end_aborted_standby(site: &Site, key: &Key, header: Header<'_>) -> HandoverAction {
    let source = site.registry.peer_rows(key).find(|row| site.target(row) == header.sender());
    if let Some(mine) = site.registry.own_row(key)
        && let Some(source) = source
        && has_stale_token(mine, source)
    {
        HandoverAction::Stop(StopReason::NotNeeded)
    } else {
        HandoverAction::Abort
    }
}

impl Migrations {
    /// Handles a message of a transfer. The result concerns the instance that [`Header::local_instance`] names.
    pub(crate) fn receive(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        id: &ChildId,
        header: Header<'_>,
        received: HandoverStep,
    ) -> Option<HandoverAction> {
        let Header { source, to, attempt, .. } = header;
        let key = Key::new(id);
        let past = match &received {
            HandoverStep::Offer(WireOffer { past: Some(past), .. }) => self.heal.receive_past(step.now, site, past),
            _ => Past::default(),
        };

        match received {
            HandoverStep::Ack { .. } | HandoverStep::Taken(_) if !self.awaits_answer(header) => {}
            HandoverStep::Ack { upto, granted } => self.chunks_acknowledged(step, site, source, upto, granted),
            HandoverStep::Taken(result) => return self.receiver_answered(step, site, source, result),
            HandoverStep::Keeps => self.deposit_confirmed(step, header),
            // All remaining kinds of message address an instance on this node. Ignore them if that instance does not
            // exist.
            _ if site.supervisor.get(to).is_none_or(|local| local.key != key) => {}
            HandoverStep::Offer(WireOffer { len, checksum, why, id, includes, belongings, sent_at, .. }) => {
                let state = StateIdentity {
                    id,
                    belongings,
                    clock_offset: step.now.0.wrapping_sub(sent_at.0).cast_signed(),
                    past,
                    included_ids: includes[includes.len().saturating_sub(MAX_RECEIVED_STATES)..].to_vec(),
                };
                let offer = Offer { source_instance: header.sender(), attempt, len, checksum, purpose: why, state };
                return self.state_offered(step, site, &key, to, offer);
            }
            HandoverStep::Commit if self.has_taken_deposit(header) => self.confirm_deposit(step, site, to),
            _ if site.is_ending(to) => {}
            HandoverStep::Chunk { offset, bytes } => {
                if let Some(transfer) = self.transfer(header) {
                    transfer.append_chunk(offset, &bytes, step.now);
                    return self.ack_chunks(step, site, &key, header);
                }
            }
            HandoverStep::Commit => return self.commit_arrived(site, &key, header),
            HandoverStep::Abort if sabotaged!(site.config(), ReuseStandby) => {
                if let Some(taker) = self.taker_mut(to) {
                    taker.transfer = None;
                }
            }
            HandoverStep::Abort if self.is_standby(to) => return Some(end_aborted_standby(site, &key, header)),
            HandoverStep::Abort => self.abort_merge(step, site, &key, header),
        }

        None
    }

    pub(super) fn transfer(&mut self, header: Header<'_>) -> Option<&mut Transfer> {
        self.taker_mut(header.to)?.transfer_of(&header.sender(), header.attempt)
    }

    pub(super) fn state_offered(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        to: u64,
        offer: Offer,
    ) -> Option<HandoverAction> {
        let Offer { source_instance: from, attempt, len, checksum, purpose: why, state } = offer.clone();
        let header = Header { from: &from.0, source: from.1, to, attempt };
        let standby = self.is_standby(header.to);
        let merge = why != StateUse::Handover;

        // Answer a repeated merge offer even if the copy is ending: its snapshot includes the merged state, which its
        // successor must not merge again.
        if let StateUse::Merge { token } = &why
            && let Some(result) = self.earlier_offer_result(header.to, &offer, token)
        {
            reached!(MergeOfferedAgain);
            step.send(header.from, header.answer(key, HandoverStep::Taken(result)));
            return None;
        }

        if site.is_ending(header.to) {
            return None;
        }
        if self.transfer(header).is_some() {
            return self.ack_chunks(step, site, key, header);
        }

        let busy = self.has_received_state(header.to);
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let refused = match () {
            // The copy is being moved, and its snapshot would miss this merge. The source will repeat its offer.
            () if merge && self.source(header.to).is_some() => return None,
            // Only one merge runs at a time. Queue the offer, since the source may retransmit it too late.
            () if merge && (busy || self.is_receiving(&site.view, header.to)) => {
                self.queue_offer(header.to, offer);
                return None;
            }
            () if merge == standby => Some("the instance is not there for that"),
            // A standby accepts only one state, since the core cannot undo the effects of the first.
            () if busy => Some("the instance was given another state"),
            () if len > limits::STATE => Some("the state is larger than 64 MiB"),
            () => None,
        };

        if let Some(reason) = refused {
            let answer = header.answer(key, HandoverStep::Taken(Err(SmolStr::new_static(reason))));
            if standby && busy && self.is_source_superseded(site, key, header) {
                return Some(HandoverAction::Reject(Box::new((from.0, answer))));
            }
            step.send(header.from, answer);
            return None;
        }

        invariant!(!self.has_received_state(to), "[one-state] a copy receives a state while it has been given another");

        // This offer replaces an unfinished transfer.
        if let Some(taker) = self.taker_mut(header.to) {
            taker.transfer = None;
        }

        let has_room = if self.is_holder(to) {
            self.admit_deposit(site.config(), to, offer)
        } else {
            self.may_receive(site.config(), len)
        };
        if !has_room {
            if !standby {
                self.end_taker(header.to);
            }
            step.send(header.from, header.answer(key, HandoverStep::Ack { upto: 0, granted: 0 }));
            return None;
        }

        if !standby {
            self.add_taker(header.to, Taker::new(key.clone(), false, site.view.serial()));
        }
        if let Some(taker) = self.taker_mut(header.to) {
            let mut transfer = Transfer::new(header.sender(), header.attempt, why, len, checksum, step.now);
            transfer.state = state;
            taker.transfer = Some(transfer);
        }

        self.ack_chunks(step, site, key, header)
    }

    fn has_received_state(&self, sequence: u64) -> bool {
        let given = |transfer: &Transfer| transfer.stage != TransferStage::Receiving;
        self.taker(sequence)
            .is_some_and(|taker| taker.transfer.as_ref().is_some_and(given))
    }

    /// Whether a copy has an incoming transfer from a node that is still a member of the hub.
    fn is_receiving(&self, view: &View, sequence: u64) -> bool {
        let transfer = self.taker(sequence).and_then(|taker| taker.transfer.as_ref());
        transfer.is_some_and(|transfer| view.has_member(&transfer.source_instance.0))
    }

    /// Acknowledges a transfer's progress, and gives the state to the copy once it is complete.
    pub(crate) fn ack_chunks(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        header: Header<'_>,
    ) -> Option<HandoverAction> {
        let transfer = self.transfer(header)?;
        let (upto, granted) = transfer.progress();
        if let TransferStage::Finished(result) = transfer.stage.clone() {
            step.send(header.from, header.answer(key, HandoverStep::Taken(result)));
            return None;
        }

        step.send(header.from, header.answer(key, HandoverStep::Ack { upto, granted }));
        self.deliver_if_complete(step, site, key, header.to)
    }

    pub(crate) fn deliver_if_complete(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        let deadline = site.move_settings(key).query_timeout;
        let holds_snapshot = self.is_standby(sequence) && !self.inherits(sequence);
        let is_holder = self.is_holder(sequence);
        let taker = self.taker_mut(sequence)?;
        let transfer = taker.transfer.as_mut()?;
        let why = transfer.purpose.clone();
        match transfer.take_complete_state(step.now + deadline) {
            None => None,
            Some(Ok(state)) if is_holder => {
                transfer.snapshot = Some(state);
                self.holders.free_room(sequence);
                self.state_taken(step, site, sequence, Ok(()))
            }
            Some(Ok(mut state)) => {
                transfer.snapshot = holds_snapshot.then(|| state.clone());
                let mut belongings = Belongings::split_from(&mut state, transfer.state.belongings);
                belongings.clock_offset = transfer.state.clock_offset;
                if !belongings.is_empty() {
                    step.fx.push(Effect::Belongings(Box::new(belongings)));
                }

                step.fx.push(Effect::GiveState {
                    hub: step.hub.clone(),
                    id: key.id.clone(),
                    sequence,
                    state,
                    why,
                    deadline,
                });
                None
            }
            Some(Err(reason)) => self.state_taken(step, site, sequence, Err(reason)),
        }
    }

    /// Handles a local copy's report of whether it accepted a state.
    pub(crate) fn child_state_taken(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        sequence: u64,
        result: Result<(), SmolStr>,
    ) -> Option<HandoverAction> {
        let giving = |transfer: &Transfer| matches!(transfer.stage, TransferStage::Delivering(_));
        let asked = |taker: &Taker| taker.transfer.as_ref().is_some_and(giving);
        if !self.taker(sequence).is_some_and(asked) {
            return None;
        }

        // Only one state can stay. The source gets no answer, and so keeps its state for the child's next copy.
        if result.is_err() && self.merges_better_state(site, sequence) {
            self.end_taker(sequence);
            return Some(HandoverAction::Stop(StopReason::Superseded));
        }
        self.state_taken(step, site, sequence, result.map_err(truncate_error))
    }

    pub(super) fn state_taken(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        sequence: u64,
        result: Result<(), SmolStr>,
    ) -> Option<HandoverAction> {
        let taker = self.taker_mut(sequence)?;
        let key = taker.key.clone();
        let stands_by = taker.is_standby;
        let transfer = taker.transfer.as_mut()?;
        transfer.stage = TransferStage::Finished(result.clone());

        let from = transfer.source_instance.clone();
        let attempt = transfer.attempt;
        let checksum = transfer.checksum;
        let state = transfer.state.clone();
        let (merged, token) = match transfer.purpose.clone() {
            StateUse::Merge { token } => (true, Some(token)),
            StateUse::Handover => (false, site.token_of(&key, &from)),
        };
        let id = state.id;
        let given = ReceivedState {
            id,
            source_instance: site.with_pid_boot(&from),
            checksum,
            token,
            result: result.clone(),
            is_merge: merged,
            commit_token: 0,
        };
        self.record_received(sequence, given);

        if result.is_ok() && site.config().partition == Partition::Divergence {
            invariant!(
                !merged || self.included_states.get(&sequence).is_none_or(|ids| !ids.contains(&id)),
                "[merge-once] a state is merged twice"
            );
            self.record_included(sequence, &state);
            self.heal.take_past(sequence, state.past, merged);
        }

        if from.0 != site.me {
            if result.is_ok() && stands_by {
                self.proof.history.standby_accepted(sequence, &from.0.node);
            }
            let header = Header { from: &from.0, source: from.1, to: sequence, attempt };
            step.send(header.from, header.answer(&key, HandoverStep::Taken(result.clone())));
        }

        if !stands_by {
            self.end_taker(sequence);
            self.process_queued_offers(step, site, &key, sequence);
            // Reconcile the child: a move of this copy may have been waiting for the merge to end.
            step.queue_reconcile(&key);
        } else if let Err(reason) = result {
            if from.0 != site.me {
                step.report_state_refused(&key, &site.me.node, &reason);
            }
            return Some(HandoverAction::Fail(reason));
        } else {
            step.queue_reconcile(&key);
        }

        None
    }

    /// Stops waiting for the remaining chunks of a state to merge, because its sender has been removed from the
    /// registry.
    pub(crate) fn source_gone(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, from: &Member, row: &Row) {
        let Some(to) = site.registry.own_row(key).map(|row| row.sequence) else { return };
        let its = |transfer: &Transfer| {
            transfer.stage == TransferStage::Receiving
                && transfer.source_instance.0 == *from
                && transfer.source_instance.1 == row.sequence
        };

        // Skip standbys: the child's home handles them when it sees that the sender was removed.
        let taker = self.taker(to).filter(|taker| !taker.is_standby);
        if taker.is_some_and(|taker| taker.transfer.as_ref().is_some_and(its)) {
            self.merge_next(step, site, key, to);
        }
    }

    /// Handles the source's `Abort` of a merge.
    fn abort_merge(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, header: Header<'_>) {
        self.withdraw_offer(header.to, &header.sender());
        let receiving = |transfer: &mut Transfer| transfer.stage == TransferStage::Receiving;
        if self.transfer(header).is_some_and(receiving) {
            self.merge_next(step, site, key, header.to);
        }
    }

    /// Drops the present merge, and begins the next.
    fn merge_next(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, sequence: u64) {
        self.end_taker(sequence);
        self.process_queued_offers(step, site, key, sequence);
        step.queue_reconcile(key);
    }

    /// Processes queued offers until one of them begins a transfer.
    fn process_queued_offers(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, sequence: u64) {
        while self.taker(sequence).is_none() {
            let Some(offer) = self.next_offer(sequence) else { return };
            let next = self.state_offered(step, site, key, sequence, offer);
            invariant!(next.is_none(), "a merge ends the copy that serves");
        }
    }

    /// Whether this copy has accepted a state from a source that is now gone, or from one with a lower token than the
    /// instance that now offers another state (`by`).
    fn is_source_superseded(&self, site: &Site, key: &Key, by: Header<'_>) -> bool {
        let taken = self.taker(by.to).and_then(|taker| taker.transfer.as_ref());
        let outdone = |taken: &Transfer| site.token_of(key, &by.sender()) > site.token_of(key, &taken.source_instance);
        taken
            .filter(|taken| taken.stage == TransferStage::Finished(Ok(())))
            .is_some_and(outdone)
    }

    pub(crate) fn expire_taker(&mut self, step: &mut Step<'_>, site: &Site, sequence: u64) -> Option<HandoverAction> {
        let taker = self.taker(sequence)?;
        if let Some(transfer) = &taker.transfer
            && transfer.stage == TransferStage::Receiving
        {
            // No chunk has arrived in time, so the sender is gone or has given up. Continue with the next queued merge.
            let key = taker.key.clone();
            self.merge_next(step, site, &key, sequence);
            return None;
        }

        self.state_taken(step, site, sequence, Err(SmolStr::new_static("it did not take the state in time")))
    }

    /// Handles a standby whose predecessor is gone: it serves if it has the state, and is stopped otherwise.
    pub(super) fn predecessor_gone(&self, site: &Site, sequence: u64) -> Option<HandoverAction> {
        let taker = self.taker(sequence)?;
        if site.quorum().is_locked() {
            return None;
        }

        match taker.transfer.as_ref().map(|transfer| &transfer.stage) {
            Some(TransferStage::Delivering(_)) => None,
            Some(stage) if stage.is_accepted() => Some(HandoverAction::Serve),
            _ if sabotaged!(site.config(), ServeUnread) => Some(HandoverAction::Serve),
            // Without the state, the standby must not serve: it may have read a database that another copy has since
            // changed. The child's home starts a new copy.
            _ => Some(HandoverAction::Stop(StopReason::NotNeeded)),
        }
    }

    /// Handles `Commit`, the sender's signal that the standby may serve. The standby does not serve while a third copy
    /// exists, as can happen after a partition; the sender repeats `Commit` until that conflict is resolved.
    fn commit_arrived(&mut self, site: &Site, key: &Key, header: Header<'_>) -> Option<HandoverAction> {
        // If the sender's node has raised its boot since the offer, no `Commit` will match the transfer. Abort the
        // standby, so that the sender resumes.
        let from = self
            .taker(header.to)
            .and_then(|taker| Some(&taker.transfer.as_ref()?.source_instance));
        let is_raised = |(member, source): &InstanceRef| {
            member.node == header.from.node && member.boot < header.from.boot && *source == header.source
        };
        if from.is_some_and(is_raised) && self.is_standby(header.to) {
            return Some(HandoverAction::Abort);
        }

        let taken = self
            .transfer(header)
            .is_some_and(|transfer| transfer.stage == TransferStage::Finished(Ok(())));
        let waits = |row: &Row| matches!(row.state, RowState::Standby | RowState::Kept);
        let another = |row: &Row| !waits(row) && site.target(row) != header.sender();
        let record = site.registry.record(key)?;
        let alone = !record.peer_rows(&site.registry).any(another);
        if taken && alone && self.is_standby(header.to) && !site.quorum().is_locked() {
            self.record_commit(header.to, record.own_row().map_or(0, |row| row.token));
            return Some(HandoverAction::Serve);
        }

        None
    }

    /// The serial number of the view in which a standby's token was issued.
    pub(crate) fn standby_token_view(&self, sequence: u64) -> Option<u64> {
        self.taker(sequence).map(|taker| taker.token_view)
    }

    /// `None` for an instance that is no standby.
    pub(crate) fn beginning_of(&self, sequence: u64) -> Option<Beginning> {
        self.taker(sequence)
            .filter(|taker| taker.is_standby)
            .map(|taker| taker.beginning)
    }

    pub(crate) fn is_beginning(&self, sequence: u64) -> bool {
        matches!(self.beginning_of(sequence), Some(Beginning::Asked | Beginning::Done))
    }

    /// Records the order to begin serving. The history gets the start now, in the view that has authorized it.
    pub(crate) fn standby_begins(&mut self, key: &Key, sequence: u64) {
        let Some(taker) = self.taker_mut(sequence) else { return };
        taker.beginning = Beginning::Asked;

        // Do not add the start to the history if the state was proven to be the newest after a loss of quorum: no
        // absent node has a competing state. Recording all such starts would fill the history after a large outage.
        let is_proven_newest = taker.inherited_state.as_ref().is_some_and(|left| left.is_proven_newest);
        if !is_proven_newest {
            self.note_serving(key, sequence);
        }
    }

    pub(crate) fn standby_has_begun(&mut self, sequence: u64) {
        if let Some(taker) = self.taker_mut(sequence) {
            taker.beginning = Beginning::Done;
        }
    }

    pub(crate) fn standby_serves(&mut self, sequence: u64) {
        self.end_taker(sequence);
        self.proof.history.standby_served(sequence);
    }

    /// Whether a copy on another member serves, other than the frozen predecessor of the standby `sequence`.
    pub(crate) fn has_other_serving_copy(&self, site: &Site, key: &Key, sequence: u64) -> bool {
        let serves = |row: &Row| {
            row.state == RowState::Running
                && !self.is_successor_of(sequence, &site.with_pid_boot(&site.target(row)), row.token)
        };
        site.registry.peer_rows(key).any(serves)
    }

    /// Whether another member has a copy or a state that could replace this copy. The frozen predecessor does not
    /// count, although the registry still shows it as `Running`: only this node knows that the `Commit` has arrived.
    fn has_competing_copy(&self, site: &Site, key: &Key, sequence: u64) -> bool {
        let goes_on = |row: &Row| {
            matches!(row.state, RowState::Running | RowState::Kept)
                && !self.is_successor_of(sequence, &site.with_pid_boot(&site.target(row)), row.token)
        };
        site.registry.peer_rows(key).any(goes_on)
    }

    /// Whether an order would end a serving copy in favour of another copy that is itself ending. The home withdraws
    /// such an order when it sees the other copy end.
    pub(crate) fn yields_to_ending_copy(&self, site: &Site, key: &Key, mine: &Row, act: &Act) -> bool {
        matches!(act, Act::Keep { yields: true } | Act::End(StopReason::Superseded))
            && mine.state == RowState::Running
            && site.move_settings(key).hands_over
            && !self.has_competing_copy(site, key, mine.sequence)
    }

    pub(crate) fn has_state_to_serve(&self, sequence: u64) -> bool {
        self.taker(sequence)
            .and_then(|taker| taker.transfer.as_ref())
            .is_some_and(|transfer| transfer.stage.is_accepted())
    }
}

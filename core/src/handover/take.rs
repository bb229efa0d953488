//! The receiving side of a handover: a local standby receives its predecessor's state, or a serving copy merges the
//! state of a duplicate that it supersedes.

use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::config::{Partition, limits};
use crate::driver::{Effect, StopReason};
use crate::handover::{Given, Identity, Offer, RETRY, TAKEN, Taker, Target, Transfer, TransferStage};
use crate::hub::{Hub, Step};
use crate::id::{Member, Token};
use crate::protocol::{HandoverStep, HubMessage, RowState, StateUse};
use crate::registry::{Key, Row};

/// The fields by which handover messages identify the transfer that they belong to.
#[derive(Clone, Copy, Debug)]
struct Mark<'a> {
    from: &'a Member,
    source: u64,
    to: u64,
    attempt: u32,
}

impl Mark<'_> {
    fn target(&self) -> Target {
        (self.from.clone(), self.source)
    }
}

impl Hub {
    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(crate) fn receive_handover(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        id: &crate::id::ChildId,
        source: u64,
        to: u64,
        attempt: u32,
        received: HandoverStep,
    ) {
        let mark = Mark { from, source, to, attempt };
        let key = Key::new(id);
        match received {
            HandoverStep::Ack { upto, granted } => {
                self.receive_answer(step, from, (source, to, attempt), Ok((upto, granted)));
            }
            HandoverStep::Taken(result) => self.receive_answer(step, from, (source, to, attempt), Err(result)),
            // All remaining kinds of message address an instance on this node. Ignore them if that instance does not
            // exist.
            _ if self.supervisor.get(to).is_none_or(|local| local.key != key) => {}
            HandoverStep::Offer { len, checksum, why } => {
                let state = Identity::of(&self.as_minted(&mark.target()), checksum, Vec::new());
                self.state_offered(step, &key, to, Offer { from: mark.target(), attempt, len, checksum, why, state });
            }
            HandoverStep::OfferWithId { len, checksum, why, id, includes } => {
                let state = Identity { id, includes: includes[includes.len().saturating_sub(TAKEN)..].to_vec() };
                self.state_offered(step, &key, to, Offer { from: mark.target(), attempt, len, checksum, why, state });
            }
            _ if self.is_ending(to) => {}
            HandoverStep::Chunk { offset, bytes } => {
                if let Some(transfer) = self.transfer(mark) {
                    transfer.part(offset, &bytes, step.now);
                    self.received(step, &key, mark);
                }
            }
            HandoverStep::Commit => self.committed(step, &key, mark),
            HandoverStep::Abort if sabotaged!(self, ReuseStandby) => {
                if let Some(taker) = self.migrations.taker_mut(to) {
                    taker.transfer = None;
                }
            }
            HandoverStep::Abort if self.migrations.stands_by(to) => self.abort_standby(step, &key, to),
            HandoverStep::Abort => self.abort_merge(step, &key, mark),
        }
    }

    fn is_ending(&self, sequence: u64) -> bool {
        self.supervisor.get(sequence).is_none_or(|local| local.stop.is_some())
    }

    fn transfer(&mut self, mark: Mark<'_>) -> Option<&mut Transfer> {
        self.migrations.taker_mut(mark.to)?.transfer_of(&mark.target(), mark.attempt)
    }

    fn state_offered(&mut self, step: &mut Step<'_>, key: &Key, to: u64, offer: Offer) {
        let Offer { from, attempt, len, checksum, why, state } = offer.clone();
        let mark = Mark { from: &from.0, source: from.1, to, attempt };
        let standby = self.migrations.stands_by(mark.to);
        let merge = why != StateUse::Handover;
        // Answer a repeated merge offer even if the copy is ending: its snapshot includes the merged state, which its
        // successor must not merge again.
        if let StateUse::Merge { token } = &why
            && let Some(result) = self.migrations.has_taken(mark.to, &offer, token)
        {
            reached!(MergeOfferedAgain);
            return self.answer_transfer(step, key, mark, HandoverStep::Taken(result));
        }
        if self.is_ending(mark.to) {
            return;
        }
        if self.transfer(mark).is_some() {
            return self.received(step, key, mark);
        }
        let busy = self.is_taking(mark.to);
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let refused = match () {
            // The copy is being moved, and its snapshot would miss this merge. The source will repeat its offer.
            () if merge && self.migrations.source(mark.to).is_some() => return,
            // Only one merge runs at a time. Queue the offer, since the source may retransmit it too late.
            () if merge && (busy || self.is_receiving(mark.to)) => return self.migrations.defer(mark.to, offer),
            () if merge == standby => Some("the instance is not there for that"),
            // A standby accepts only one state, since the core cannot undo the effects of the first.
            () if busy => Some("the instance was given another state"),
            () if len > limits::STATE => Some("the state is larger than 64 MiB"),
            () => None,
        };
        if let Some(reason) = refused {
            if standby && busy && self.is_source_superseded(key, mark) {
                self.abort_standby(step, key, mark.to);
            }
            return self.answer_transfer(step, key, mark, HandoverStep::Taken(Err(SmolStr::new_static(reason))));
        }
        // This offer replaces an unfinished transfer.
        if let Some(taker) = self.migrations.taker_mut(mark.to) {
            taker.transfer = None;
        }
        if !self.migrations.may_receive(len) {
            if !standby {
                self.migrations.end_taker(mark.to);
            }
            return self.answer_transfer(step, key, mark, HandoverStep::Ack { upto: 0, granted: 0 });
        }
        if !standby {
            self.migrations.add_taker(mark.to, Taker::new(key.clone(), false, self.view.epoch()));
        }
        if let Some(taker) = self.migrations.taker_mut(mark.to) {
            taker.transfer.insert(Transfer::new(mark.target(), mark.attempt, why, len, checksum, step.now)).state =
                state;
        }
        self.received(step, key, mark);
    }

    /// Returns the same instance, identified by the boot (incarnation number) with which its node's process started. A
    /// running node raises its boot when it learns that its name has had a higher one, but the ids of its instances
    /// keep the original boot.
    pub(crate) fn as_minted(&self, (member, sequence): &Target) -> Target {
        let peer = self.peers.of(member);
        let boot = peer.map_or(member.boot, |peer| peer.minted());
        (Member { node: member.node.clone(), boot }, *sequence)
    }

    /// Whether a copy was given a state.
    fn is_taking(&self, sequence: u64) -> bool {
        let given = |transfer: &Transfer| transfer.stage != TransferStage::Receiving;
        self.migrations.taker(sequence).is_some_and(|taker| taker.transfer.as_ref().is_some_and(given))
    }

    /// Whether a copy has an incoming transfer from a node that is still a member of the hub.
    fn is_receiving(&self, sequence: u64) -> bool {
        let transfer = self.migrations.taker(sequence).and_then(|taker| taker.transfer.as_ref());
        transfer.is_some_and(|transfer| self.view.has(&transfer.from.0))
    }

    /// Acknowledges a transfer's progress, and gives the state to the copy once it is complete.
    fn received(&mut self, step: &mut Step<'_>, key: &Key, mark: Mark<'_>) {
        let Some(transfer) = self.transfer(mark) else { return };
        let (upto, granted) = transfer.progress();
        if let TransferStage::Taken(result) = transfer.stage.clone() {
            return self.answer_transfer(step, key, mark, HandoverStep::Taken(result));
        }
        self.answer_transfer(step, key, mark, HandoverStep::Ack { upto, granted });
        self.give_if_complete(step, key, mark.to);
    }

    pub(super) fn give_if_complete(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let deadline = self.way(key).query_timeout;
        let Some(taker) = self.migrations.taker_mut(sequence) else { return };
        let Some(transfer) = &mut taker.transfer else { return };
        let why = transfer.why.clone();
        match transfer.complete(step.now + deadline) {
            None => {}
            Some(Ok(state)) => {
                let (hub, id) = (self.config.id.clone(), key.id.clone());
                step.fx.push(Effect::GiveState { hub, id, sequence, state, why, deadline });
            }
            Some(Err(reason)) => self.state_taken(step, sequence, Err(reason)),
        }
    }

    fn answer_transfer(&self, step: &mut Step<'_>, key: &Key, mark: Mark<'_>, answer: HandoverStep) {
        let Mark { from, source, to, attempt } = mark;
        step.send(from, HubMessage::Handover { id: key.id.clone(), source, to, attempt, step: answer });
    }

    /// Handles a local copy's report of whether it accepted a state.
    pub(crate) fn child_state_taken(&mut self, step: &mut Step<'_>, sequence: u64, result: Result<(), SmolStr>) {
        let giving = |transfer: &Transfer| matches!(transfer.stage, TransferStage::Giving(_));
        let asked = |taker: &Taker| taker.transfer.as_ref().is_some_and(giving);
        if self.migrations.taker(sequence).is_some_and(asked) {
            self.state_taken(step, sequence, result.map_err(crate::hub::bounded));
        }
    }

    fn state_taken(&mut self, step: &mut Step<'_>, sequence: u64, result: Result<(), SmolStr>) {
        let Some(taker) = self.migrations.taker_mut(sequence) else { return };
        let (key, stands_by) = (taker.key.clone(), taker.stands_by);
        let Some(transfer) = &mut taker.transfer else { return };
        transfer.stage = TransferStage::Taken(result.clone());
        let (from, attempt, checksum) = (transfer.from.clone(), transfer.attempt, transfer.checksum);
        let state = core::mem::take(&mut transfer.state);
        let (merged, token) = match transfer.why.clone() {
            StateUse::Merge { token } => (true, Some(token)),
            StateUse::Handover => (false, self.token_of(&key, &from)),
        };
        let (id, minted) = (state.id, self.as_minted(&from));
        let given = Given { id, from: minted, checksum, token, result: result.clone(), merged, frozen_below: 0 };
        self.migrations.took(sequence, given);
        if result.is_ok() && self.config.partition == Partition::Divergence {
            self.migrations.include(sequence, &state);
        }
        if from.0 != self.me {
            if result.is_ok() && stands_by {
                self.migrations.proof.history.took(sequence, &from.0.node);
            }
            let mark = Mark { from: &from.0, source: from.1, to: sequence, attempt };
            self.answer_transfer(step, &key, mark, HandoverStep::Taken(result.clone()));
        }
        if !stands_by {
            self.migrations.end_taker(sequence);
            self.take_next(step, &key, sequence);
            // Reconcile the child: a move of this copy may have been waiting for the merge to end.
            step.look_at(&key);
        } else if result.is_ok() {
            step.look_at(&key);
        } else {
            self.abort_standby(step, &key, sequence);
        }
    }

    /// Stops waiting for the remaining chunks of a state to merge, because its sender has been removed from the
    /// registry.
    pub(crate) fn source_gone(&mut self, step: &mut Step<'_>, key: &Key, from: &Member, row: &Row) {
        let Some(to) = self.registry.mine(key).map(|row| row.sequence) else { return };
        let its = |transfer: &Transfer| {
            transfer.stage == TransferStage::Receiving && transfer.from.0 == *from && transfer.from.1 == row.sequence
        };
        // Skip standbys: the child's home (its deciding node) handles them when it sees that the sender was removed.
        let taker = self.migrations.taker(to).filter(|taker| !taker.stands_by);
        if taker.is_some_and(|taker| taker.transfer.as_ref().is_some_and(its)) {
            self.merge_next(step, key, to);
        }
    }

    /// Handles the source's `Abort` of a merge.
    fn abort_merge(&mut self, step: &mut Step<'_>, key: &Key, mark: Mark<'_>) {
        self.migrations.withdraw(mark.to, &mark.target());
        let receiving = |transfer: &mut Transfer| transfer.stage == TransferStage::Receiving;
        if self.transfer(mark).is_some_and(receiving) {
            self.merge_next(step, key, mark.to);
        }
    }

    /// Drops the present merge, and begins the next.
    fn merge_next(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        self.migrations.end_taker(sequence);
        self.take_next(step, key, sequence);
        step.look_at(key);
    }

    /// Processes queued offers until one of them begins a transfer.
    fn take_next(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        while self.migrations.taker(sequence).is_none() {
            let Some(offer) = self.migrations.next_offer(sequence) else { return };
            self.state_offered(step, key, sequence, offer);
        }
    }

    /// Stops a standby that can no longer serve. Its replacement waits for a back-off.
    pub(super) fn abort_standby(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if sabotaged!(self, KeepStandby) {
            return;
        }
        self.supervisor.hold(key, step.now + RETRY);
        self.stop_instance(step, key, sequence, StopReason::NotNeeded);
    }

    /// Whether this copy has accepted a state from a source that is now gone, or from one with a lower token than the
    /// instance that now offers another state (`by`).
    fn is_source_superseded(&self, key: &Key, by: Mark<'_>) -> bool {
        let taken = self.migrations.taker(by.to).and_then(|taker| taker.transfer.as_ref());
        let outdone = |taken: &Transfer| self.token_of(key, &by.target()) > self.token_of(key, &taken.from);
        taken.filter(|taken| taken.stage == TransferStage::Taken(Ok(()))).is_some_and(outdone)
    }

    /// The fencing token of another member's instance, according to the registry.
    fn token_of(&self, key: &Key, target: &Target) -> Option<Token> {
        let mut theirs = self.registry.theirs(key);
        theirs.find(|row| self.target(row) == *target).map(|row| self.registry.token(row))
    }

    pub(crate) fn expire_taker(&mut self, step: &mut Step<'_>, sequence: u64) {
        let Some(taker) = self.migrations.taker(sequence) else { return };
        if taker.transfer.as_ref().is_some_and(|transfer| transfer.stage == TransferStage::Receiving) {
            // No chunk has arrived in time, so the sender is gone or has given up. Continue with the next queued merge.
            let key = taker.key.clone();
            return self.merge_next(step, &key, sequence);
        }
        self.state_taken(step, sequence, Err(SmolStr::new_static("it did not take the state in time")));
    }

    // ---- copies that stand by

    /// Handles a standby that has come up.
    pub(crate) fn standby_started(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        // A copy that takes over a state kept on this node needs nothing from other nodes, so the registry shows it as
        // `Starting`, not `Standby`, until it serves.
        let is_sent = self.migrations.taker(sequence).is_some_and(|taker| taker.inherited.is_none());
        if is_sent {
            self.registry.edit_mine(key, |row| row.state = RowState::Standby);
        }
        let Some(row) = self.publish(key) else { return };
        self.announce_started(step, key, row.dot(), Ok(self.registry.pid(&row)));
        if is_sent {
            self.give_if_complete(step, key, sequence);
        }
        step.look_at(key);
    }

    /// Handles a standby whose predecessor is gone: it serves if it has the state, and is stopped otherwise.
    pub(crate) fn succeed(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let Some(taker) = self.migrations.taker(sequence).filter(|_| !self.quorum.is_locked()) else { return };
        match taker.transfer.as_ref().map(|transfer| &transfer.stage) {
            Some(TransferStage::Giving(_)) => {}
            Some(stage) if stage.is_taken() => self.serve(step, key, sequence),
            _ if sabotaged!(self, ServeUnread) => self.serve(step, key, sequence),
            // Without the state, the standby must not serve: it may have read a database that another copy has since
            // changed. The child's home (its deciding node) starts a new copy.
            _ => self.stop_instance(step, key, sequence, StopReason::NotNeeded),
        }
    }

    /// Handles `Commit`, the sender's signal that the standby may serve. The standby does not serve while a third copy
    /// exists, as can happen after a partition; the sender repeats `Commit` until that conflict is resolved.
    fn committed(&mut self, step: &mut Step<'_>, key: &Key, mark: Mark<'_>) {
        // If the sender's node has raised its boot (incarnation number) since the offer, no `Commit` will match the
        // transfer. Abort the standby, so that the sender resumes.
        let from = self.migrations.taker(mark.to).and_then(|taker| Some(&taker.transfer.as_ref()?.from));
        let is_raised = |(member, source): &Target| {
            member.node == mark.from.node && member.boot < mark.from.boot && *source == mark.source
        };
        if from.is_some_and(is_raised) && self.migrations.stands_by(mark.to) {
            return self.abort_standby(step, key, mark.to);
        }
        let taken = self.transfer(mark).is_some_and(|transfer| transfer.stage == TransferStage::Taken(Ok(())));
        let waits = |row: &Row| matches!(row.state, RowState::Standby | RowState::Kept);
        let another = |row: &Row| !waits(row) && self.target(row) != mark.target();
        let Some(record) = self.registry.record(key) else { return };
        let alone = !record.theirs(&self.registry).any(another);
        if taken && alone && self.migrations.stands_by(mark.to) && !self.quorum.is_locked() {
            self.migrations.committed(mark.to, record.mine().map_or(0, |row| row.token));
            self.serve(step, key, mark.to);
        }
    }

    /// Whether another member has a copy or a state that could replace this copy. The frozen predecessor does not
    /// count, although the registry still shows it as `Running`: only this node knows that the `Commit` has arrived.
    pub(crate) fn has_rival(&self, key: &Key, sequence: u64) -> bool {
        let goes_on = |row: &Row| {
            matches!(row.state, RowState::Running | RowState::Kept)
                && !self.migrations.has_succeeded(sequence, &self.as_minted(&self.target(row)), row.token)
        };
        self.registry.theirs(key).any(goes_on)
    }

    pub(super) fn serve(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let view = self.migrations.taker(sequence).map(|taker| taker.view);
        reached!(TokenRenewedToServe, if view != Some(self.view.epoch()));
        // If the view (list of members) has changed since this copy's fencing token was issued, renew the token:
        // another member may have issued a higher one.
        if view != Some(self.view.epoch()) && !self.renew_token(step, key) {
            return;
        }
        // Do not add the start to the history if the state was proven to be the newest after a loss of quorum: no
        // absent node has a competing state. Recording all such starts would fill the history after a large outage.
        if !self.migrations.end_taker(sequence).and_then(|taker| taker.inherited).is_some_and(|left| left.proven) {
            self.note_serving(key, sequence);
        }
        self.migrations.proof.history.served(sequence);
        self.registry.edit_mine(key, |row| row.state = RowState::Running);
        let Some(row) = self.publish(key) else { return };
        let (hub, id, token) = (self.config.id.clone(), key.id.clone(), self.registry.token(&row));
        step.fx.push(Effect::Serve { hub, id, sequence, token });
        self.child_is_up(step, key, &row);
        step.look_at(key);
    }
}

//! The receiving side of a handover: a local standby receives its predecessor's state, or a serving copy merges the
//! state of a duplicate that it supersedes.

use alloc::boxed::Box;
use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::config::{Partition, limits};
use crate::coordinator::{Step, bounded};
use crate::driver::{Effect, StopReason};
use crate::id::{ChildId, Member};
use crate::migration::give::is_outranked;
use crate::migration::{Given, Identity, Migrations, Next, Offer, TAKEN, Taker, Target, Transfer, TransferStage};
use crate::protocol::{Act, HandoverStep, HubMessage, RowState, StateUse};
use crate::registry::{Key, Registry, Row};
use crate::site::Site;
use crate::view::View;

/// The fields by which handover messages identify the transfer that they belong to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header<'a> {
    pub(crate) from: &'a Member,
    pub(crate) source: u64,
    pub(crate) to: u64,
    pub(crate) attempt: u32,
}

impl Header<'_> {
    fn target(&self) -> Target {
        (self.from.clone(), self.source)
    }

    /// The local instance that a message addresses.
    pub(crate) fn local(&self, received: &HandoverStep) -> u64 {
        if matches!(received, HandoverStep::Ack { .. } | HandoverStep::Taken(_)) { self.source } else { self.to }
    }

    pub(crate) fn answer(self, key: &Key, step: HandoverStep) -> HubMessage {
        let Self { source, to, attempt, .. } = self;
        HubMessage::Handover { id: key.id.clone(), source, to, attempt, step }
    }
}

/// Lets this node's frozen copy or standby handle messages.
pub(crate) fn emit_serve(step: &mut Step<'_>, registry: &Registry, key: &Key) {
    let Some(row) = registry.mine(key) else { return };
    let (hub, id, token) = (step.hub.clone(), key.id.clone(), registry.token(row));
    step.fx.push(Effect::Serve { hub, id, sequence: row.sequence, token });
}

/// Ends a standby that its source has aborted. If the standby's token was too old, the replacement needs no back-off:
/// this node has seen the source's token, and so issues a later one.
fn aborted(site: &Site<'_>, key: &Key, header: Header<'_>) -> Next {
    let source = site.registry.theirs(key).find(|row| site.target(row) == header.target());
    let is_outdated = site.registry.mine(key).zip(source).is_some_and(|(mine, source)| is_outranked(mine, source));
    if is_outdated { Next::Stop(StopReason::NotNeeded) } else { Next::Abort }
}

impl Migrations {
    /// Handles a message of a transfer. The result concerns the instance that [`Header::local`] names.
    pub(crate) fn receive(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        id: &ChildId,
        header: Header<'_>,
        received: HandoverStep,
    ) -> Option<Next> {
        let Header { source, to, attempt, .. } = header;
        let key = Key::new(id);
        match received {
            HandoverStep::Ack { .. } | HandoverStep::Taken(_) if !self.awaits_answer(header) => {}
            HandoverStep::Ack { upto, granted } => self.chunks_acknowledged(step, site, source, upto, granted),
            HandoverStep::Taken(result) => return self.state_was_taken(step, site, source, result),
            // All remaining kinds of message address an instance on this node. Ignore them if that instance does not
            // exist.
            _ if site.supervisor.get(to).is_none_or(|local| local.key != key) => {}
            HandoverStep::Offer { len, checksum, why } => {
                let state = Identity::of(&site.as_minted(&header.target()), checksum, Vec::new());
                return self.state_offered(
                    step,
                    site,
                    &key,
                    to,
                    Offer { from: header.target(), attempt, len, checksum, why, state },
                );
            }
            HandoverStep::OfferWithId { len, checksum, why, id, includes } => {
                let state = Identity { id, includes: includes[includes.len().saturating_sub(TAKEN)..].to_vec() };
                return self.state_offered(
                    step,
                    site,
                    &key,
                    to,
                    Offer { from: header.target(), attempt, len, checksum, why, state },
                );
            }
            _ if site.is_ending(to) => {}
            HandoverStep::Chunk { offset, bytes } => {
                if let Some(transfer) = self.transfer(header) {
                    transfer.part(offset, &bytes, step.now);
                    return self.received(step, site, &key, header);
                }
            }
            HandoverStep::Commit => return self.commit_arrived(site, &key, header),
            HandoverStep::Abort if sabotaged!(site.config, ReuseStandby) => {
                if let Some(taker) = self.taker_mut(to) {
                    taker.transfer = None;
                }
            }
            HandoverStep::Abort if self.stands_by(to) => return Some(aborted(site, &key, header)),
            HandoverStep::Abort => self.abort_merge(step, site, &key, header),
        }
        None
    }

    fn transfer(&mut self, header: Header<'_>) -> Option<&mut Transfer> {
        self.taker_mut(header.to)?.transfer_of(&header.target(), header.attempt)
    }

    fn state_offered(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        key: &Key,
        to: u64,
        offer: Offer,
    ) -> Option<Next> {
        let Offer { from, attempt, len, checksum, why, state } = offer.clone();
        let header = Header { from: &from.0, source: from.1, to, attempt };
        let standby = self.stands_by(header.to);
        let merge = why != StateUse::Handover;
        // Answer a repeated merge offer even if the copy is ending: its snapshot includes the merged state, which its
        // successor must not merge again.
        if let StateUse::Merge { token } = &why
            && let Some(result) = self.has_taken(header.to, &offer, token)
        {
            reached!(MergeOfferedAgain);
            step.send(header.from, header.answer(key, HandoverStep::Taken(result)));
            return None;
        }
        if site.is_ending(header.to) {
            return None;
        }
        if self.transfer(header).is_some() {
            return self.received(step, site, key, header);
        }
        let busy = self.is_taking(header.to);
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let refused = match () {
            // The copy is being moved, and its snapshot would miss this merge. The source will repeat its offer.
            () if merge && self.source(header.to).is_some() => return None,
            // Only one merge runs at a time. Queue the offer, since the source may retransmit it too late.
            () if merge && (busy || self.is_receiving(site.view, header.to)) => {
                self.defer(header.to, offer);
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
                return Some(Next::Reject(Box::new((from.0, answer))));
            }
            step.send(header.from, answer);
            return None;
        }
        invariant!(!self.is_taking(to), "[one-state] a copy receives a state while it has been given another");
        // This offer replaces an unfinished transfer.
        if let Some(taker) = self.taker_mut(header.to) {
            taker.transfer = None;
        }
        if !self.may_receive(site.config, len) {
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
            taker.transfer.insert(Transfer::new(header.target(), header.attempt, why, len, checksum, step.now)).state =
                state;
        }
        self.received(step, site, key, header)
    }

    /// Whether a copy was given a state.
    fn is_taking(&self, sequence: u64) -> bool {
        let given = |transfer: &Transfer| transfer.stage != TransferStage::Receiving;
        self.taker(sequence).is_some_and(|taker| taker.transfer.as_ref().is_some_and(given))
    }

    /// Whether a copy has an incoming transfer from a node that is still a member of the hub.
    fn is_receiving(&self, view: &View, sequence: u64) -> bool {
        let transfer = self.taker(sequence).and_then(|taker| taker.transfer.as_ref());
        transfer.is_some_and(|transfer| view.has(&transfer.from.0))
    }

    /// Acknowledges a transfer's progress, and gives the state to the copy once it is complete.
    pub(crate) fn received(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        key: &Key,
        header: Header<'_>,
    ) -> Option<Next> {
        let transfer = self.transfer(header)?;
        let (upto, granted) = transfer.progress();
        if let TransferStage::Taken(result) = transfer.stage.clone() {
            step.send(header.from, header.answer(key, HandoverStep::Taken(result)));
            return None;
        }
        step.send(header.from, header.answer(key, HandoverStep::Ack { upto, granted }));
        self.give_if_complete(step, site, key, header.to)
    }

    pub(crate) fn give_if_complete(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        key: &Key,
        sequence: u64,
    ) -> Option<Next> {
        let deadline = site.way(key).query_timeout;
        let taker = self.taker_mut(sequence)?;
        let transfer = taker.transfer.as_mut()?;
        let why = transfer.why.clone();
        match transfer.complete(step.now + deadline) {
            None => None,
            Some(Ok(state)) => {
                let (hub, id) = (step.hub.clone(), key.id.clone());
                step.fx.push(Effect::GiveState { hub, id, sequence, state, why, deadline });
                None
            }
            Some(Err(reason)) => self.state_taken(step, site, sequence, Err(reason)),
        }
    }

    /// Handles a local copy's report of whether it accepted a state.
    pub(crate) fn child_state_taken(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        sequence: u64,
        result: Result<(), SmolStr>,
    ) -> Option<Next> {
        let giving = |transfer: &Transfer| matches!(transfer.stage, TransferStage::Giving(_));
        let asked = |taker: &Taker| taker.transfer.as_ref().is_some_and(giving);
        if self.taker(sequence).is_some_and(asked) {
            return self.state_taken(step, site, sequence, result.map_err(bounded));
        }
        None
    }

    fn state_taken(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        sequence: u64,
        result: Result<(), SmolStr>,
    ) -> Option<Next> {
        let taker = self.taker_mut(sequence)?;
        let (key, stands_by) = (taker.key.clone(), taker.stands_by);
        let transfer = taker.transfer.as_mut()?;
        transfer.stage = TransferStage::Taken(result.clone());
        let (from, attempt, checksum) = (transfer.from.clone(), transfer.attempt, transfer.checksum);
        let state = core::mem::take(&mut transfer.state);
        let (merged, token) = match transfer.why.clone() {
            StateUse::Merge { token } => (true, Some(token)),
            StateUse::Handover => (false, site.token_of(&key, &from)),
        };
        let (id, minted) = (state.id, site.as_minted(&from));
        let given = Given { id, from: minted, checksum, token, result: result.clone(), merged, frozen_below: 0 };
        self.took(sequence, given);
        if result.is_ok() && site.config.partition == Partition::Divergence {
            invariant!(
                !merged || self.includes.get(&sequence).is_none_or(|ids| !ids.contains(&id)),
                "[merge-once] a state is merged twice"
            );
            self.include(sequence, &state);
        }
        if from.0 != *site.me {
            if result.is_ok() && stands_by {
                self.proof.history.took(sequence, &from.0.node);
            }
            let header = Header { from: &from.0, source: from.1, to: sequence, attempt };
            step.send(header.from, header.answer(&key, HandoverStep::Taken(result.clone())));
        }
        if !stands_by {
            self.end_taker(sequence);
            self.take_next(step, site, &key, sequence);
            // Reconcile the child: a move of this copy may have been waiting for the merge to end.
            step.look_at(&key);
        } else if let Err(reason) = result {
            step.state_refused(&key, &site.me.node, &reason);
            return Some(Next::Abort);
        } else {
            step.look_at(&key);
        }
        None
    }

    /// Stops waiting for the remaining chunks of a state to merge, because its sender has been removed from the
    /// registry.
    pub(crate) fn source_gone(&mut self, step: &mut Step<'_>, site: &Site<'_>, key: &Key, from: &Member, row: &Row) {
        let Some(to) = site.registry.mine(key).map(|row| row.sequence) else { return };
        let its = |transfer: &Transfer| {
            transfer.stage == TransferStage::Receiving && transfer.from.0 == *from && transfer.from.1 == row.sequence
        };
        // Skip standbys: the child's home (its deciding node) handles them when it sees that the sender was removed.
        let taker = self.taker(to).filter(|taker| !taker.stands_by);
        if taker.is_some_and(|taker| taker.transfer.as_ref().is_some_and(its)) {
            self.merge_next(step, site, key, to);
        }
    }

    /// Handles the source's `Abort` of a merge.
    fn abort_merge(&mut self, step: &mut Step<'_>, site: &Site<'_>, key: &Key, header: Header<'_>) {
        self.withdraw(header.to, &header.target());
        let receiving = |transfer: &mut Transfer| transfer.stage == TransferStage::Receiving;
        if self.transfer(header).is_some_and(receiving) {
            self.merge_next(step, site, key, header.to);
        }
    }

    /// Drops the present merge, and begins the next.
    fn merge_next(&mut self, step: &mut Step<'_>, site: &Site<'_>, key: &Key, sequence: u64) {
        self.end_taker(sequence);
        self.take_next(step, site, key, sequence);
        step.look_at(key);
    }

    /// Processes queued offers until one of them begins a transfer.
    fn take_next(&mut self, step: &mut Step<'_>, site: &Site<'_>, key: &Key, sequence: u64) {
        while self.taker(sequence).is_none() {
            let Some(offer) = self.next_offer(sequence) else { return };
            let next = self.state_offered(step, site, key, sequence, offer);
            invariant!(next.is_none(), "a merge ends the copy that serves");
        }
    }

    /// Whether this copy has accepted a state from a source that is now gone, or from one with a lower token than the
    /// instance that now offers another state (`by`).
    fn is_source_superseded(&self, site: &Site<'_>, key: &Key, by: Header<'_>) -> bool {
        let taken = self.taker(by.to).and_then(|taker| taker.transfer.as_ref());
        let outdone = |taken: &Transfer| site.token_of(key, &by.target()) > site.token_of(key, &taken.from);
        taken.filter(|taken| taken.stage == TransferStage::Taken(Ok(()))).is_some_and(outdone)
    }

    pub(crate) fn expire_taker(&mut self, step: &mut Step<'_>, site: &Site<'_>, sequence: u64) -> Option<Next> {
        let taker = self.taker(sequence)?;
        if taker.transfer.as_ref().is_some_and(|transfer| transfer.stage == TransferStage::Receiving) {
            // No chunk has arrived in time, so the sender is gone or has given up. Continue with the next queued merge.
            let key = taker.key.clone();
            self.merge_next(step, site, &key, sequence);
            return None;
        }
        self.state_taken(step, site, sequence, Err(SmolStr::new_static("it did not take the state in time")))
    }

    /// Handles a standby whose predecessor is gone: it serves if it has the state, and is stopped otherwise.
    pub(super) fn succeed(&self, site: &Site<'_>, sequence: u64) -> Option<Next> {
        let taker = self.taker(sequence).filter(|_| !site.quorum.is_locked())?;
        match taker.transfer.as_ref().map(|transfer| &transfer.stage) {
            Some(TransferStage::Giving(_)) => None,
            Some(stage) if stage.is_taken() => Some(Next::Serve),
            _ if sabotaged!(site.config, ServeUnread) => Some(Next::Serve),
            // Without the state, the standby must not serve: it may have read a database that another copy has since
            // changed. The child's home (its deciding node) starts a new copy.
            _ => Some(Next::Stop(StopReason::NotNeeded)),
        }
    }

    /// Handles `Commit`, the sender's signal that the standby may serve. The standby does not serve while a third copy
    /// exists, as can happen after a partition; the sender repeats `Commit` until that conflict is resolved.
    fn commit_arrived(&mut self, site: &Site<'_>, key: &Key, header: Header<'_>) -> Option<Next> {
        // If the sender's node has raised its boot (incarnation number) since the offer, no `Commit` will match the
        // transfer. Abort the standby, so that the sender resumes.
        let from = self.taker(header.to).and_then(|taker| Some(&taker.transfer.as_ref()?.from));
        let is_raised = |(member, source): &Target| {
            member.node == header.from.node && member.boot < header.from.boot && *source == header.source
        };
        if from.is_some_and(is_raised) && self.stands_by(header.to) {
            return Some(Next::Abort);
        }
        let taken = self.transfer(header).is_some_and(|transfer| transfer.stage == TransferStage::Taken(Ok(())));
        let waits = |row: &Row| matches!(row.state, RowState::Standby | RowState::Kept);
        let another = |row: &Row| !waits(row) && site.target(row) != header.target();
        let record = site.registry.record(key)?;
        let alone = !record.theirs(site.registry).any(another);
        if taken && alone && self.stands_by(header.to) && !site.quorum.is_locked() {
            self.committed(header.to, record.mine().map_or(0, |row| row.token));
            return Some(Next::Serve);
        }
        None
    }

    /// The serial number of the view in which a standby's token was issued.
    pub(crate) fn standby_view(&self, sequence: u64) -> Option<u64> {
        self.taker(sequence).map(|taker| taker.view)
    }

    pub(crate) fn standby_serves(&mut self, key: &Key, sequence: u64) {
        // Do not add the start to the history if the state was proven to be the newest after a loss of quorum: no
        // absent node has a competing state. Recording all such starts would fill the history after a large outage.
        if !self.end_taker(sequence).and_then(|taker| taker.inherited).is_some_and(|left| left.proven) {
            self.note_serving(key, sequence);
        }
        self.proof.history.served(sequence);
    }

    /// Whether another member has a copy or a state that could replace this copy. The frozen predecessor does not
    /// count, although the registry still shows it as `Running`: only this node knows that the `Commit` has arrived.
    fn has_rival(&self, site: &Site<'_>, key: &Key, sequence: u64) -> bool {
        let goes_on = |row: &Row| {
            matches!(row.state, RowState::Running | RowState::Kept)
                && !self.has_succeeded(sequence, &site.as_minted(&site.target(row)), row.token)
        };
        site.registry.theirs(key).any(goes_on)
    }

    /// Whether an order would end a serving copy in favour of another copy that is itself ending. The deciding member
    /// (home) withdraws such an order when it sees the other copy end.
    pub(crate) fn yields_to_ending_copy(&self, site: &Site<'_>, key: &Key, mine: &Row, act: &Act) -> bool {
        matches!(act, Act::Keep { yields: true } | Act::End(StopReason::Superseded))
            && mine.state == RowState::Running
            && site.way(key).hands_over
            && !self.has_rival(site, key, mine.sequence)
    }

    pub(crate) fn has_state_to_serve(&self, sequence: u64) -> bool {
        self.taker(sequence).and_then(|taker| taker.transfer.as_ref()).is_some_and(|transfer| transfer.stage.is_taken())
    }
}

//! The sending side of a handover: this node freezes its copy of a child, sends a snapshot of the copy's state, and
//! ends the copy once its successor serves.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::{SmolStr, format_smolstr};

use crate::config::{HubConfig, limits};
use crate::coordinator::work::Work;
use crate::coordinator::{Step, bounded};
use crate::driver::{Effect, QueuedMessage, StopReason};
use crate::hook::HookEvent;
use crate::id::{Member, NodeId};
use crate::migration::locked::stop_saving;
use crate::migration::send::{merges_by_id, send_step};
use crate::migration::{Identity, Migrations, Next, RETRY, Room, Sending, Source, Stage, Target, emit_serve};
use crate::protocol::{Act, HandoverStep, RowState, StateUse};
use crate::registry::{Key, Registry, Row};
use crate::site::Site;
use crate::time::Time;
use crate::view::View;

/// The progress of the instance that is to receive a state, judged by its node's rows (registry records of instances).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Receiver {
    Pending,
    /// The receiver serves, or has served.
    Served,
    /// The receiver has left the registry, and a later copy has come up. That copy may or may not have the state.
    Replaced,
    /// The receiver was aborted, or its node is gone.
    Gone,
}

fn receiver(site: &Site<'_>, key: &Key, sending: &Sending) -> Receiver {
    let (member, sequence) = &sending.to;
    let Some(record) = site.registry.record(key) else { return Receiver::Gone };
    let its = |row: &&Row| row.sequence == *sequence && site.registry.host(row.host).member == *member;
    let start = record.mine().map(Row::dot);
    // Matches a successor of the receiver: an instance from the same start request, with a later fencing token.
    let after = |row: &Row| {
        matches!(row.state, RowState::Running | RowState::Kept)
            && Some(row.dot()) == start
            && (row.lineage, row.token) > sending.token
    };
    reached!(SuccessorInDoubt, if !site.view.has(member) && site.quorum.is_leased() && !site.view.is_complete());
    match record.theirs(site.registry).find(its).map(|row| row.state) {
        _ if sending.served == Some(true) => Receiver::Served,
        Some(RowState::Running | RowState::Kept) => Receiver::Served,
        Some(RowState::Starting | RowState::Standby) => Receiver::Pending,
        Some(RowState::Stopping) if sending.committed => Receiver::Pending,
        Some(RowState::Stopping) => Receiver::Gone,
        // With leases, the lost member's instance is known to have ended only once all members confirm the new
        // view.
        None if !site.view.has(member) && site.quorum.is_leased() && !site.view.is_complete() => Receiver::Pending,
        None if !site.view.has(member) => Receiver::Gone,
        // The receiver's node has not yet reported all its instances for the current view (list of members).
        None if !has_marked_view(site, &member.node) => Receiver::Pending,
        None if sending.served == Some(false) => Receiver::Gone,
        None if sending.committed && record.theirs(site.registry).any(after) => Receiver::Replaced,
        None => Receiver::Gone,
    }
}

/// Whether a member has sent its mark (acknowledgement) of the current view. A member sends the mark after the
/// records of all its instances, so this node then has them all.
fn has_marked_view(site: &Site<'_>, node: &NodeId) -> bool {
    site.peers.get(node).is_some_and(|peer| peer.mark_of(site.view).is_some())
}

/// Whether a standby's fencing token is too old for it to succeed a copy, as when that copy has resumed since.
pub(super) fn is_outranked(standby: &Row, copy: &Row) -> bool {
    standby.lineage == copy.lineage && standby.token <= copy.token
}

fn report_failed(step: &mut Step<'_>, site: &Site<'_>, key: &Key, reason: &'static str) {
    if let Some(node) = site.successor(key) {
        let (id, reason) = (key.id.clone(), SmolStr::new_static(reason));
        step.failed_handovers.push((key.clone(), node.clone(), reason.clone()));
        step.hook(HookEvent::MigrationFailed { id, node, reason });
    }
}

impl Migrations {
    /// Takes the next step of a handover for an instance that has no snapshot yet, or is a standby.
    pub(crate) fn advance(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        work: &mut Work,
        key: &Key,
        mine: &Row,
        act: Option<Act>,
    ) -> Option<Next> {
        let sequence = mine.sequence;
        match (mine.state, act) {
            (RowState::Running, Some(Act::Keep { yields })) => self.freeze(step, site, work, key, sequence, yields),
            (RowState::Running, Some(Act::HandOver(node, to))) => {
                match self.standby(step, site, key, sequence, (&node, to)) {
                    Ok(_) => self.freeze(step, site, work, key, sequence, false),
                    Err(next) => return next,
                }
            }
            (RowState::Standby, Some(Act::Serve)) => return self.succeed(site, sequence),
            (RowState::Starting, _) => return self.serve_inherited(step, site, key, sequence),
            _ => {}
        }
        None
    }

    /// Asks a copy for its snapshot, and buffers its messages from now on. `yields` is true if the copy has lost a
    /// conflict with a duplicate, which is to merge its state.
    fn freeze(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        work: &mut Work,
        key: &Key,
        sequence: u64,
        yields: bool,
    ) {
        // A merge in progress would be missing from the snapshot, so the snapshot waits for it.
        let is_held = site.supervisor.is_held(key) && !self.renewing.contains(&sequence);
        if is_held && !yields || self.taker(sequence).is_some() {
            return;
        }
        // Wait until the nodes whose states were merged here have dropped those states. Otherwise they would offer the
        // states again to the next copy, whose state already includes them.
        let merged =
            |row: &Row| row.state == RowState::Kept && self.has_merged(sequence, &site.as_minted(&site.target(row)));
        if site.registry.theirs(key).any(merged) {
            return work.wait(key);
        }
        if !self.admit(site.config, if yields { Room::Yield } else { Room::Take }, key) {
            return;
        }
        self.renewing.remove(&sequence);
        let (attempt, deadline) = (self.next_attempt(), site.way(key).query_timeout);
        let mut source = Source::new(key.clone(), attempt, step.now, deadline);
        (source.yields, source.granted_in) = (yields, site.view.serial());
        self.add_source(sequence, source);
        let (hub, id) = (step.hub.clone(), key.id.clone());
        step.fx.push(Effect::TakeState { hub, id, sequence, attempt, deadline });
    }

    /// Returns the standby `named` in a grant (an order to move the child), if it may receive a state. Aborts it if it
    /// may hold an older state of this copy, or if its fencing token is not newer than this copy's current one.
    /// The error is the change that this copy needs instead.
    fn standby(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        key: &Key,
        sequence: u64,
        named: (&NodeId, u64),
    ) -> Result<Target, Option<Next>> {
        let to = site.named(key, named, RowState::Standby).ok_or(None)?;
        let serving = site.registry.mine(key).filter(|row| row.state == RowState::Running);
        let is_older = |row: &Row| site.target(row) == to && serving.is_some_and(|mine| is_outranked(row, mine));
        let is_abandoned = self.is_abandoned(sequence, &to);
        if !is_abandoned && !site.registry.theirs(key).any(is_older) {
            return Ok(to);
        }
        if !site.supervisor.is_held(key) {
            reached!(StandbyAborted);
            if !is_abandoned {
                self.renewing.insert(sequence);
            }
            let attempt = self.next_attempt();
            send_step(step, key, sequence, attempt, &to, HandoverStep::Abort);
            return Err(Some(Next::BackOff));
        }
        Err(None)
    }

    pub(crate) fn awaits_snapshot(&self, sequence: u64, attempt: u32) -> bool {
        self.source(sequence).is_some_and(|source| source.is_asked() && source.attempt == attempt)
    }

    /// Buffers the messages that a copy has returned with its snapshot.
    pub(crate) fn unread(&mut self, sequence: u64, queued: Vec<QueuedMessage>) {
        let Some(source) = self.source_mut(sequence) else { return };
        queued.into_iter().rev().for_each(|message| source.unread(message));
    }

    /// Handles the snapshot that was asked for, or its failure.
    pub(crate) fn snapshot_taken(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        key: &Key,
        sequence: u64,
        state: Result<Bytes, SmolStr>,
    ) -> Option<Next> {
        let state = state.and_then(|state| {
            let words = "its state is larger than a child may hand over: 64 MiB";
            if state.len() > limits::STATE { Err(SmolStr::new_static(words)) } else { Ok(state) }
        });
        if self.is_saving(sequence) {
            return self.save(step, site, key, sequence, state);
        }
        match state {
            Ok(state) => self.has_state(step, site, key, sequence, state),
            Err(reason) => {
                if let Some(node) = site.successor(key) {
                    let (id, reason) = (key.id.clone(), bounded(reason));
                    let why = format_smolstr!("it gave no state: {reason}");
                    step.failed_handovers.push((key.clone(), node.clone(), why));
                    step.hook(HookEvent::MigrationDeferred { id, node, reason });
                }
                return self.give_up(step.now, site.view, sequence);
            }
        }
        None
    }

    pub(super) fn store_snapshot(&mut self, site: &Site<'_>, sequence: u64, state: Bytes) {
        self.note_size(state.len());
        let me = site.process_of(&site.me.node);
        let includes = self.includes.get(&sequence).cloned().unwrap_or_default();
        let Some(source) = self.source_mut(sequence) else { return };
        source.took(state);
        source.identity = Identity::of(&(me, sequence), source.checksum, includes);
    }

    fn has_state(&mut self, step: &mut Step<'_>, site: &Site<'_>, key: &Key, sequence: u64, state: Bytes) {
        invariant!(self.taker(sequence).is_none(), "[merge-first] a snapshot is taken during a merge");
        self.store_snapshot(site, sequence, state);
        let until = site.way(key).limit.map(|limit| step.now + limit);
        let Some(source) = self.source_mut(sequence) else { return };
        (source.stage, source.until) = (Stage::Frozen, until);
        if sabotaged!(site.config, SnapshotBeforeFreeze) {
            emit_serve(step, site.registry, key);
        }
        step.look_at(key);
    }

    /// Takes the next step for a migrating copy, or for the state that was kept after the copy ended.
    pub(crate) fn follow(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        work: &mut Work,
        key: &Key,
        sequence: u64,
        act: Option<Act>,
    ) -> Option<Next> {
        let is_contested = site.way(key).hot && site.serves_elsewhere(key);
        let source = self.source_mut(sequence)?;
        if let Some(sending) = source.sending.clone() {
            // A transfer outlasts its order `act`: the child's home (deciding node) cancels it by ending the receiver.
            return self.follow_sending(step, site, work, key, sequence, &sending);
        }
        match (source.stage, act) {
            (Stage::Freezing | Stage::Frozen, Some(Act::End(why))) => return Some(Next::Stop(why)),
            (Stage::Freezing, act) => {
                (source.yields, source.granted_in) = (act == Some(Act::Keep { yields: true }), site.view.serial());
            }
            (Stage::Frozen, Some(Act::Keep { yields })) => {
                (source.stage, source.until, source.yields) = (Stage::Ending, None, yields);
                return Some(Next::Stop(if yields { StopReason::Superseded } else { StopReason::Moved }));
            }
            (stage @ (Stage::Frozen | Stage::Kept), Some(Act::HandOver(node, to))) => {
                source.yields &= stage == Stage::Kept;
                match self.standby(step, site, key, sequence, (&node, to)) {
                    Ok(to) => self.send_state(step, site, sequence, to, StateUse::Handover),
                    Err(_) if stage == Stage::Frozen => return self.give_up(step.now, site.view, sequence),
                    Err(next) => return next,
                }
            }
            // Another copy serves too: wait for the home (deciding node) to pick one, or for the move to time out.
            (Stage::Frozen, _) if is_contested => source.yields = false,
            (Stage::Frozen, _) => return Some(Next::Thaw),
            (Stage::Kept, Some(Act::Merge(node, to))) => {
                source.yields = true;
                let token = source.token.clone();
                if let Some((to, token)) = site.named(key, (&node, to), RowState::Running).zip(token) {
                    self.send_state(step, site, sequence, to, StateUse::Merge { token });
                }
            }
            (Stage::Kept, Some(Act::Run)) => {
                invariant!(
                    !self.proof.doubts(sequence),
                    "[proven] a state is used before it is proven to be the newest"
                );
                return self.may_reclaim(site, key);
            }
            (Stage::Kept, Some(Act::End(_))) => {
                return self.lose_state(step, site, key, sequence, "another copy goes on with a state of its own");
            }
            (Stage::Saving | Stage::Ending | Stage::Kept, _) => {}
        }
        None
    }

    fn follow_sending(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        work: &mut Work,
        key: &Key,
        sequence: u64,
        sending: &Sending,
    ) -> Option<Next> {
        let frozen = self.source(sequence).is_some_and(|source| source.stage == Stage::Frozen);
        let handover = sending.why == StateUse::Handover;
        // A new view may only have given the child another target. That needs no back-off, unless the freeze was long.
        let is_redirected =
            |source: &Source| source.granted_in != site.view.serial() && step.now < source.since + RETRY;
        let backs_off = !self.source(sequence).is_some_and(is_redirected);
        match receiver(site, key, sending) {
            // Check the child again later: the outcome may depend on a membership change that is not applied here yet.
            Receiver::Pending => work.wait(key),
            // The receiver of a merge serves throughout the transfer, so `Running` does not mean that the merge is
            // done.
            Receiver::Served
                if !handover && site.named(key, (&sending.to.0.node, sending.to.1), RowState::Running).is_some() => {}
            Receiver::Replaced if merges_by_id(site, site.protocol()) => {
                return self.keep_for_merge(step, key, sequence);
            }
            Receiver::Replaced | Receiver::Served if sending.committed => {
                step.delivered.push((sending.to.0.node.clone(), key.id.clone()));
                return Some(Next::Stop(StopReason::Moved));
            }
            // Another copy has begun to serve without the state.
            Receiver::Served | Receiver::Gone if frozen && !sending.committed && site.serves_elsewhere(key) => {
                self.abort_sending(step, site.config, sequence);
                step.look_at(key);
            }
            Receiver::Served | Receiver::Gone if frozen && !sending.committed => {
                return if backs_off { self.give_up(step.now, site.view, sequence) } else { Some(Next::Thaw) };
            }
            Receiver::Gone if frozen => return Some(Next::Resume { lost: sending.to.clone(), backs_off }),
            Receiver::Replaced | Receiver::Served | Receiver::Gone => {
                if let Some(source) = self.source_mut(sequence) {
                    source.sending = None;
                }
                step.look_at(key);
            }
        }
        None
    }

    /// Records that the receiver serves, since its registry row may change again before this node next checks the
    /// child.
    pub(crate) fn receiver_serves(&mut self, site: &Site<'_>, key: &Key, row: &Row) {
        if self.is_empty() {
            return;
        }
        let (mine, it) = (site.registry.mine(key), site.target(row));
        let sending = mine.and_then(|mine| self.source_mut(mine.sequence)?.sending.as_mut());
        if let Some(sending) = sending.filter(|sending| sending.to == it) {
            sending.served = Some(true);
        }
    }

    /// Handles a member's removal of an instance's registry row. A member's updates arrive in order, so the row's last
    /// state shows whether that instance ever served.
    pub(crate) fn receiver_gone(&mut self, registry: &Registry, key: &Key, from: &Member, row: &Row) {
        let mine = registry.mine(key).map(|row| row.sequence);
        mine.into_iter().for_each(|sequence| self.forget_abandoned(sequence, &(from.clone(), row.sequence)));
        let Some(source) = mine.and_then(|sequence| self.source_mut(sequence)) else { return };
        source.tried = true;
        let its = |sending: &&mut Sending| sending.to.1 == row.sequence && sending.to.0 == *from;
        if let Some(sending) = source.sending.as_mut().filter(its) {
            sending.served.get_or_insert(matches!(row.state, RowState::Running | RowState::Kept));
        }
    }

    /// Ends a committed move whose outcome this node has missed, and keeps the state. The child's home (deciding node)
    /// then has it offered to the serving copy, whose node checks by the state's id whether it is already included.
    fn keep_for_merge(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) -> Option<Next> {
        let source = self.source_mut(sequence)?;
        (source.sending, source.yields) = (None, true);
        step.look_at(key);
        if source.stage == Stage::Frozen {
            (source.stage, source.until) = (Stage::Ending, None);
            return Some(Next::Stop(StopReason::Moved));
        }
        None
    }

    /// Aborts the move: the copy serves again, and the next attempt waits for a back-off.
    pub(super) fn give_up(&mut self, now: Time, view: &View, sequence: u64) -> Option<Next> {
        let source = self.source(sequence)?;
        invariant!(!source.is_committed(), "[commit] a move is given up after `Commit`");
        if source.yields && source.granted_in == view.serial() {
            return Some(Next::Stop(StopReason::Superseded));
        }
        // After a long freeze the back-off grows, so that the copy is not frozen most of the time.
        Some(Next::Retry(if source.since + RETRY <= now { self.count_long_freeze(sequence) } else { RETRY }))
    }

    /// Ends the move of a frozen copy, and lets it serve. Returns its buffered messages.
    pub(crate) fn unfreeze(
        &mut self,
        step: &mut Step<'_>,
        site: &Site<'_>,
        key: &Key,
        sequence: u64,
    ) -> VecDeque<QueuedMessage> {
        self.abort_sending(step, site.config, sequence);
        emit_serve(step, site.registry, key);
        self.end_source(sequence).map(|mut source| source.take_buffer(true)).unwrap_or_default()
    }

    /// Returns the buffered messages of an ending copy. Keeps its snapshot only if it ends in order to hand that over.
    pub(crate) fn close_buffer(
        &mut self,
        step: &mut Step<'_>,
        config: &HubConfig,
        sequence: u64,
    ) -> VecDeque<QueuedMessage> {
        let Some(source) = self.source_mut(sequence) else { return VecDeque::new() };
        let messages = source.take_buffer(true);
        if matches!(source.stage, Stage::Freezing | Stage::Frozen) {
            self.abort_sending(step, config, sequence);
            self.end_source(sequence);
        }
        messages
    }

    /// Handles the deadline of a migrating copy or kept state: its stage has timed out, or a retransmission is due.
    pub(crate) fn expire_source(&mut self, step: &mut Step<'_>, site: &Site<'_>, sequence: u64) -> Option<Next> {
        let now = step.now;
        let source = self.source_mut(sequence)?;
        let (key, stage, committed) = (source.key.clone(), source.stage, source.is_committed());
        if source.until.is_none_or(|until| until > now) {
            self.send_parts(step, site, sequence, true);
            return None;
        }
        source.until = None;
        if stage != Stage::Saving && self.proof.doubts(sequence) {
            // Ignore the timeout: after a loss of quorum, a state does not expire until it is proven to be the newest.
            return None;
        }
        if stage == Stage::Frozen && sabotaged!(site.config, EndOnUnknownOutcome) {
            return Some(Next::Stop(StopReason::Moved));
        }
        let source = self.source_mut(sequence)?;
        match stage {
            Stage::Freezing => {
                report_failed(step, site, &key, "it did not give its state in time");
                self.give_up(step.now, site.view, sequence)
            }
            Stage::Frozen if committed => {
                reached!(CommitUnanswered);
                // After `Commit` no timeout may abort the move, so the freeze can be long. Return the buffered
                // messages, to be routed again.
                Some(Next::Bounce(source.take_buffer(true)))
            }
            Stage::Frozen => {
                report_failed(step, site, &key, "its successor was not ready in time");
                self.give_up(step.now, site.view, sequence)
            }
            // The snapshot may only be waiting in the driver's backlog, so it counts until the instance has ended.
            Stage::Saving => {
                stop_saving(step, site.config, source, sequence);
                None
            }
            Stage::Ending => None,
            Stage::Kept => {
                if let Some(until) = self.extended_deadline(now, site, &key, sequence) {
                    self.source_mut(sequence)?.until = Some(until);
                    return None;
                }
                reached!(KeptStateExpires);
                self.lose_state(step, site, &key, sequence, "its state was not taken over in time")
            }
        }
    }

    /// The extended deadline of a kept state that no copy could take yet: its next owner is still busy with other
    /// children, or the view is waiting for old leases to expire (the fence).
    fn extended_deadline(&self, now: Time, site: &Site<'_>, key: &Key, sequence: u64) -> Option<Time> {
        if self.waits(key) || site.quorum.is_leased() && !site.view.is_complete() {
            return Some(now + site.way(key).kept_for);
        }
        self.source(sequence).filter(|source| !source.tried)?;
        let owner = site.peers.get(&site.successor(key)?)?;
        Some(owner.busy_at() + site.way(key).kept_for).filter(|until| *until > now)
    }
}

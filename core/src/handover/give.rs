//! The sending side of a handover: this node freezes its copy of a child, sends a snapshot of the copy's state, and
//! ends the copy once its successor serves.

use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::config::{Partition, limits};
use crate::driver::{Effect, QueuedMessage, StopReason};
use crate::handover::{Identity, REPEAT, RETRY, Room, Sending, Source, Stage, Target};
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::protocol::{Act, HandoverStep, HubMessage, RowState, StateUse};
use crate::registry::{Key, Record, Row};
use crate::time::Time;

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

impl Hub {
    /// Asks a copy for its snapshot, and buffers its messages from now on. `yields` is true if the copy has lost a
    /// conflict with a duplicate, which is to merge its state.
    pub(crate) fn freeze(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, yields: bool) {
        // A merge in progress would be missing from the snapshot, so the snapshot waits for it.
        if self.supervisor.is_held(key) && !yields || self.migrations.taker(sequence).is_some() {
            return;
        }
        // Wait until the nodes whose states were merged here have dropped those states. Otherwise they would offer the
        // states again to the next copy, whose state already includes them.
        let merged = |row: &Row| {
            row.state == RowState::Kept && self.migrations.has_merged(sequence, &self.as_minted(&self.target(row)))
        };
        if self.registry.theirs(key).any(merged) {
            return self.work.wait(key);
        }
        let room = if yields { Room::Yield } else { Room::Take };
        if !self.has_room_to(room) {
            return self.migrations.wait(room, key);
        }
        let (attempt, deadline) = (self.migrations.next_attempt(), self.way(key).query_timeout);
        let mut source = Source::new(key.clone(), attempt, step.now, deadline);
        (source.yields, source.granted_in) = (yields, self.view.epoch());
        self.migrations.add_source(sequence, source);
        let (hub, id) = (self.config.id.clone(), key.id.clone());
        step.fx.push(Effect::TakeState { hub, id, sequence, attempt, deadline });
    }

    /// Freezes a copy for the standby that is to succeed it.
    pub(crate) fn freeze_for(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, standby: (&NodeId, u64)) {
        if self.standby(step, key, sequence, standby).is_some() {
            self.freeze(step, key, sequence, false);
        }
    }

    /// Returns the standby `named` in a grant (an order to move the child), if it may receive a state. Aborts it if it
    /// may hold an older state of this copy, or if its fencing token is not newer than this copy's current one.
    fn standby(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, named: (&NodeId, u64)) -> Option<Target> {
        let to = self.named(key, named, RowState::Standby)?;
        let record = self.registry.record(key)?;
        let serving = record.mine().filter(|row| row.state == RowState::Running);
        let is_older = |row: &Row| {
            self.target(row) == to && serving.is_some_and(|mine| row.lineage == mine.lineage && row.token <= mine.token)
        };
        if !self.migrations.is_abandoned(sequence, &to) && !record.theirs(&self.registry).any(is_older) {
            return Some(to);
        }
        if !self.supervisor.is_held(key) {
            reached!(StandbyAborted);
            self.supervisor.hold(key, step.now + RETRY);
            let attempt = self.migrations.next_attempt();
            self.send_step(step, key, sequence, attempt, &to, HandoverStep::Abort);
        }
        None
    }

    /// Handles the snapshot, or the error, that a copy has returned.
    pub(crate) fn child_state(
        &mut self,
        step: &mut Step<'_>,
        sequence: u64,
        attempt: u32,
        state: Result<Bytes, SmolStr>,
        queued: Vec<QueuedMessage>,
    ) {
        let Some(local) = self.supervisor.get(sequence) else { return };
        let (key, ending) = (local.key.clone(), local.stop.is_some());
        for call in queued.iter().filter_map(|message| message.call.as_ref()) {
            self.calls.take_back(sequence, call);
        }
        let asked = |source: &&mut Source| source.is_asked() && source.attempt == attempt;
        let Some(source) = self.migrations.source_mut(sequence).filter(asked) else {
            reached!(SnapshotTooLate);
            // The attempt was aborted meanwhile: deliver the returned messages again.
            for message in queued {
                if ending {
                    self.calls.bounce(step, routes!(self), &key, sequence, message)
                } else {
                    self.calls.hand(step, &key.id, sequence, message)
                }
            }
            return;
        };
        queued.into_iter().rev().for_each(|message| source.unread(message));
        let is_last = source.stage == Stage::Saving;
        let state = state.and_then(|state| {
            let words = "its state is larger than a child may hand over: 64 MiB";
            if state.len() > limits::STATE { Err(SmolStr::new_static(words)) } else { Ok(state) }
        });
        if is_last {
            self.leave_source(step, &key, sequence);
            return self.save(step, &key, sequence, state);
        }
        match state {
            Ok(state) => self.has_state(step, &key, sequence, state),
            Err(reason) => {
                if let Some(node) = self.successor(&key) {
                    let (id, reason) = (key.id.clone(), crate::hub::bounded(reason));
                    step.hook(HookEvent::MigrationDeferred { id, node, reason });
                }
                self.give_up(step, &key, sequence);
            }
        }
    }

    pub(super) fn store_snapshot(&mut self, sequence: u64, state: Bytes) {
        self.migrations.note_size(state.len());
        let me = self.process_of(&self.me.node);
        let includes = self.migrations.includes.get(&sequence).cloned().unwrap_or_default();
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        source.took(state);
        source.identity = Identity::of(&(me, sequence), source.checksum, includes);
    }

    fn has_state(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, state: Bytes) {
        self.store_snapshot(sequence, state);
        let until = self.way(key).limit.map(|limit| step.now + limit);
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        (source.stage, source.until) = (Stage::Frozen, until);
        if sabotaged!(self, SnapshotBeforeFreeze) {
            self.serve_despite_freeze(step, key, sequence);
        }
        step.look_at(key);
    }

    /// Takes the next step for a migrating copy, or for the state that was kept after the copy ended.
    pub(crate) fn follow(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, act: Option<Act>) {
        let is_contested = self.way(key).hot && self.serves_elsewhere(key);
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        if let Some(sending) = source.sending.clone() {
            // A transfer outlasts its order `act`: the child's home (deciding node) cancels it by ending the receiver.
            return self.follow_sending(step, key, sequence, &sending);
        }
        match (source.stage, act) {
            (Stage::Freezing | Stage::Frozen, Some(Act::End(why))) => self.stop_instance(step, key, sequence, why),
            (Stage::Freezing, act) => {
                (source.yields, source.granted_in) = (act == Some(Act::Keep { yields: true }), self.view.epoch());
            }
            (Stage::Frozen, Some(Act::Keep { yields })) => {
                (source.stage, source.until, source.yields) = (Stage::Ending, None, yields);
                self.stop_instance(
                    step,
                    key,
                    sequence,
                    if yields { StopReason::Superseded } else { StopReason::Moved },
                );
            }
            (stage @ (Stage::Frozen | Stage::Kept), Some(Act::HandOver(node, to))) => {
                source.yields &= stage == Stage::Kept;
                match self.standby(step, key, sequence, (&node, to)) {
                    Some(to) => self.send_state(step, sequence, to, StateUse::Handover),
                    None if stage == Stage::Frozen => self.give_up(step, key, sequence),
                    None => {}
                }
            }
            // Another copy serves too: wait for the home (deciding node) to pick one, or for the move to time out.
            (Stage::Frozen, _) if is_contested => source.yields = false,
            (Stage::Frozen, _) => self.thaw(step, key, sequence, false),
            (Stage::Kept, Some(Act::Merge(node, to))) => {
                source.yields = true;
                let token = source.token.clone();
                if let Some((to, token)) = self.named(key, (&node, to), RowState::Running).zip(token) {
                    self.send_state(step, sequence, to, StateUse::Merge { token });
                }
            }
            (Stage::Kept, Some(Act::Run)) => self.reclaim(step, key, sequence),
            (Stage::Kept, Some(Act::End(_))) => {
                self.lose_state(step, key, sequence, "another copy goes on with a state of its own")
            }
            (Stage::Saving | Stage::Ending | Stage::Kept, _) => {}
        }
    }

    fn follow_sending(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, sending: &Sending) {
        let frozen = self.migrations.source(sequence).is_some_and(|source| source.stage == Stage::Frozen);
        let handover = sending.why == StateUse::Handover;
        match self.receiver(key, sending) {
            // Check the child again later: the outcome may depend on a membership change that is not applied here yet.
            Receiver::Pending => self.work.wait(key),
            // The receiver of a merge serves throughout the transfer, so `Running` does not mean that the merge is
            // done.
            Receiver::Served
                if !handover && self.named(key, (&sending.to.0.node, sending.to.1), RowState::Running).is_some() => {}
            Receiver::Replaced if self.merges_by_id(self.protocol()) => self.keep_for_merge(step, key, sequence),
            Receiver::Replaced => self.handed_over(step, key, sequence, &sending.to.0.node),
            Receiver::Served if sending.committed => self.handed_over(step, key, sequence, &sending.to.0.node),
            // Another copy has begun to serve without the state.
            Receiver::Served | Receiver::Gone if frozen && !sending.committed && self.serves_elsewhere(key) => {
                self.abort_sending(step, sequence);
                step.look_at(key);
            }
            Receiver::Served | Receiver::Gone if frozen && !sending.committed => self.give_up(step, key, sequence),
            Receiver::Gone if frozen => self.resume(step, key, sequence, sending.to.clone()),
            Receiver::Served | Receiver::Gone => {
                if let Some(source) = self.migrations.source_mut(sequence) {
                    source.sending = None;
                }
                step.look_at(key);
            }
        }
    }

    fn receiver(&self, key: &Key, sending: &Sending) -> Receiver {
        let (member, sequence) = &sending.to;
        let Some(record) = self.registry.record(key) else { return Receiver::Gone };
        let its = |row: &&Row| row.sequence == *sequence && self.registry.host(row.host).member == *member;
        let start = record.mine().map(Row::dot);
        // Matches a successor of the receiver: an instance from the same start request, with a later fencing token.
        let after = |row: &Row| {
            matches!(row.state, RowState::Running | RowState::Kept)
                && Some(row.dot()) == start
                && (row.lineage, row.token) > sending.token
        };
        reached!(SuccessorInDoubt, if !self.view.has(member) && self.quorum.is_leased() && !self.view.is_complete());
        match record.theirs(&self.registry).find(its).map(|row| row.state) {
            _ if sending.served == Some(true) => Receiver::Served,
            Some(RowState::Running | RowState::Kept) => Receiver::Served,
            Some(RowState::Starting | RowState::Standby) => Receiver::Pending,
            Some(RowState::Stopping) if sending.committed => Receiver::Pending,
            Some(RowState::Stopping) => Receiver::Gone,
            // With leases, the lost member's instance is known to have ended only once all members confirm the new
            // view.
            None if !self.view.has(member) && self.quorum.is_leased() && !self.view.is_complete() => Receiver::Pending,
            None if !self.view.has(member) => Receiver::Gone,
            // The receiver's node has not yet reported all its instances for the current view (list of members).
            None if !self.has_marked_view(&member.node) => Receiver::Pending,
            None if sending.served == Some(false) => Receiver::Gone,
            None if sending.committed && record.theirs(&self.registry).any(after) => Receiver::Replaced,
            None => Receiver::Gone,
        }
    }

    /// Records that the receiver serves, since its registry row may change again before this node next checks the
    /// child.
    pub(crate) fn receiver_serves(&mut self, key: &Key, row: &Row) {
        if self.migrations.is_empty() {
            return;
        }
        let (mine, it) = (self.registry.mine(key), self.target(row));
        let sending = mine.and_then(|mine| self.migrations.source_mut(mine.sequence)?.sending.as_mut());
        if let Some(sending) = sending.filter(|sending| sending.to == it) {
            sending.served = Some(true);
        }
    }

    /// Handles a member's removal of an instance's registry row. A member's updates arrive in order, so the row's last
    /// state shows whether that instance ever served.
    pub(crate) fn receiver_gone(&mut self, key: &Key, from: &Member, row: &Row) {
        let mine = self.registry.mine(key).map(|row| row.sequence);
        mine.into_iter().for_each(|sequence| self.migrations.forget_abandoned(sequence, &(from.clone(), row.sequence)));
        let Some(source) = mine.and_then(|sequence| self.migrations.source_mut(sequence)) else { return };
        source.tried = true;
        let its = |sending: &&mut Sending| sending.to.1 == row.sequence && sending.to.0 == *from;
        if let Some(sending) = source.sending.as_mut().filter(its) {
            sending.served.get_or_insert(matches!(row.state, RowState::Running | RowState::Kept));
        }
    }

    /// Whether a member has sent its mark (acknowledgement) of the current view. A member sends the mark after the
    /// records of all its instances, so this node then has them all.
    fn has_marked_view(&self, node: &NodeId) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.mark_of(&self.view).is_some())
    }

    /// Completes a handover whose successor serves: ends this node's copy, or drops its kept state.
    fn handed_over(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, to: &NodeId) {
        step.delivered.push((to.clone(), key.id.clone()));
        self.stop_instance(step, key, sequence, StopReason::Moved);
    }

    /// Whether this hub merges the states of duplicate copies, and protocol `version` identifies each state by an id.
    fn merges_by_id(&self, version: u16) -> bool {
        self.config.partition == Partition::Divergence && version.min(self.max_protocol()) >= 4
    }

    /// Ends a committed move whose outcome this node has missed, and keeps the state. The child's home (deciding node)
    /// then has it offered to the serving copy, whose node checks by the state's id whether it is already included.
    fn keep_for_merge(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        (source.sending, source.yields) = (None, true);
        if source.stage == Stage::Frozen {
            (source.stage, source.until) = (Stage::Ending, None);
            self.stop_instance(step, key, sequence, StopReason::Moved);
        }
        step.look_at(key);
    }

    // ---- aborting a move

    /// Aborts the move: the copy serves again, and the next attempt waits for a back-off.
    fn give_up(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if self
            .migrations
            .source(sequence)
            .is_some_and(|source| source.yields && source.granted_in == self.view.epoch())
        {
            return self.stop_instance(step, key, sequence, StopReason::Superseded);
        }
        let long = self.migrations.source(sequence).is_some_and(|source| source.since + RETRY <= step.now);
        // After a long freeze the back-off grows, so that the copy is not frozen most of the time.
        let wait = if long { self.migrations.count_long_freeze(sequence) } else { RETRY };
        self.supervisor.hold(key, step.now + wait);
        if sabotaged!(self, StayFrozen) {
            return;
        }
        self.thaw(step, key, sequence, false);
    }

    pub(crate) fn failed(&mut self, step: &mut Step<'_>, key: &Key, reason: &'static str) {
        if let Some(node) = self.successor(key) {
            let (id, reason) = (key.id.clone(), SmolStr::new_static(reason));
            step.hook(HookEvent::MigrationFailed { id, node, reason });
        }
    }

    /// Resumes this node's copy with a new fencing token, because its successor was lost after `Commit` was sent.
    fn resume(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, lost: Target) {
        if !self.renew_token(step, key) {
            return;
        }
        self.note_serving(key, sequence);
        reached!(FrozenCopyResumes);
        reached!(ResumedUnderLeases, if self.quorum.is_leased());
        self.migrations.abandon(sequence, lost);
        self.supervisor.hold(key, step.now + RETRY);
        self.thaw(step, key, sequence, true);
    }

    /// Lets a frozen copy serve again, and delivers its buffered messages.
    fn thaw(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, renewed: bool) {
        self.abort_sending(step, sequence);
        let Some(mut source) = self.migrations.end_source(sequence) else { return };
        let Some(row) = self.registry.mine(key).cloned() else { return };
        let (hub, id, token) = (self.config.id.clone(), key.id.clone(), self.registry.token(&row));
        step.fx.push(Effect::Serve { hub, id, sequence, token });
        for message in source.take_buffer(true) {
            self.calls.hand(step, &key.id, sequence, message);
        }
        if renewed {
            self.outbox.row(&self.registry, &key.id, &row);
            self.changed(step, &key.id);
            self.calls.retry_waiting(step, routes!(self), key);
        }
        step.look_at(key);
    }

    /// Returns the buffered messages of an ending copy, to be routed again. Keeps the snapshot if the copy is ending in
    /// order to hand its state over.
    pub(crate) fn leave_source(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        let messages = source.take_buffer(true);
        if matches!(source.stage, Stage::Freezing | Stage::Frozen) {
            self.abort_sending(step, sequence);
            self.migrations.end_source(sequence);
        }
        for message in messages {
            self.calls.bounce(step, routes!(self), key, sequence, message);
        }
    }

    /// Ends the transfer, and sends `Abort` to the receiver unless it was sent `Commit`.
    pub(super) fn abort_sending(&mut self, step: &mut Step<'_>, sequence: u64) {
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        let sending = source.sending.take();
        if let Some(sending) = sending.filter(|sending| !sending.committed) {
            let (key, attempt) = (source.key.clone(), source.attempt);
            self.send_step(step, &key, sequence, attempt, &sending.to, HandoverStep::Abort);
            if sabotaged!(self, ReuseStandby) {
                return;
            }
            if sending.why == StateUse::Handover {
                // `Abort` may be lost, so `standby()` resends it whenever an order to move names this receiver again.
                self.migrations.abandon(sequence, sending.to);
            }
        }
    }

    fn serve_despite_freeze(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let Some(row) = self.registry.mine(key) else { return };
        let (hub, id, token) = (self.config.id.clone(), key.id.clone(), self.registry.token(row));
        step.fx.push(Effect::Serve { hub, id, sequence, token });
    }

    // ---- the transfer

    pub(crate) fn send_state(&mut self, step: &mut Step<'_>, sequence: u64, to: Target, why: StateUse) {
        let Some(key) = self.migrations.source(sequence).map(|source| source.key.clone()) else { return };
        let kept_for = self.way(&key).kept_for;
        let with_id = self.merges_by_id(topology!(self).protocol_of(&to.0.node));
        // Give a merge a new attempt number, so that a late rejection of the earlier handover is not taken as its
        // answer.
        let renewed = (why != StateUse::Handover).then(|| self.migrations.next_attempt());
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        source.attempt = renewed.unwrap_or(source.attempt);
        let rows = self.registry.record(&source.key).map_or(&[][..], Record::rows);
        let its = |row: &&Row| row.sequence == to.1 && self.registry.host(row.host).member == to.0;
        let token = rows.iter().find(its).map_or((0, 0), |row| (row.lineage, row.token));
        if source.stage == Stage::Kept && !core::mem::replace(&mut source.tried, true) {
            // Restart the timeout: the state may have waited long for the successor's node to have room for the move.
            source.until = Some(step.now + kept_for);
        }
        source.proven = false;
        source.sending.insert(Sending::new(to, token, why, step.now)).with_id = with_id;
        self.send_parts(step, sequence, false);
    }

    fn send_parts(&mut self, step: &mut Step<'_>, sequence: u64, again: bool) {
        let now = step.now;
        let wait = self.migrations.source(sequence).filter(|_| again).map(|source| {
            let kept_for = self.way(&source.key).kept_for;
            self.migrations.repeat_after().min(kept_for / 4).max(REPEAT)
        });
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        let parts = match wait {
            Some(wait) => source.repeat(now, wait),
            None => source.next_parts(now),
        };
        let (key, attempt) = (source.key.clone(), source.attempt);
        let Some(to) = source.sending.as_ref().map(|sending| sending.to.clone()) else { return };
        if again && sabotaged!(self, SayOnce) {
            return;
        }
        for part in parts {
            self.send_step(step, &key, sequence, attempt, &to, part);
        }
    }

    pub(crate) fn send_step(
        &self,
        step: &mut Step<'_>,
        key: &Key,
        source: u64,
        attempt: u32,
        to: &Target,
        what: HandoverStep,
    ) {
        let (member, to) = to;
        step.send(member, HubMessage::Handover { id: key.id.clone(), source, to: *to, attempt, step: what });
    }

    /// Handles the receiver's answer. `Ok` holds the offsets from an `Ack` message, `Err` the result from a `Taken`.
    pub(crate) fn receive_answer(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        mark: (u64, u64, u32),
        answer: Result<(u64, u64), Result<(), SmolStr>>,
    ) {
        let (sequence, to, attempt) = mark;
        let Some(key) = self.migrations.source(sequence).map(|source| source.key.clone()) else { return };
        let kept_for = self.way(&key).kept_for;
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        let asked = |sending: &Sending| sending.to == (from.clone(), to) && !sending.committed;
        if source.attempt != attempt || !source.sending.as_ref().is_some_and(asked) {
            return;
        }
        match answer {
            Ok((upto, granted)) => {
                source.acknowledged(step.now, upto, granted);
                if granted == 0 && source.stage == Stage::Kept {
                    // The receiver has no room yet: keep the state longer.
                    source.until = Some(step.now + kept_for);
                }
                self.send_parts(step, sequence, false);
            }
            Err(result) => self.state_was_taken(step, sequence, result),
        }
    }

    fn state_was_taken(&mut self, step: &mut Step<'_>, sequence: u64, result: Result<(), SmolStr>) {
        let Some(key) = self.migrations.source(sequence).map(|source| source.key.clone()) else { return };
        let retention = self.way(&key).retention.map(|retention| step.now + retention);
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        let Some(sending) = &mut source.sending else { return };
        let (to, handover) = (sending.to.clone(), sending.why == StateUse::Handover);
        match result {
            Ok(()) if handover => {
                (sending.committed, sending.repeat_at) = (true, step.now + REPEAT);
                if source.stage == Stage::Frozen {
                    source.until = retention;
                }
                let attempt = source.attempt;
                self.send_step(step, &key, sequence, attempt, &to, HandoverStep::Commit);
            }
            Ok(()) => {
                step.delivered.push((to.0.node, key.id.clone()));
                self.drop_claim(step, sequence);
            }
            Err(reason) => {
                let (id, node) = (key.id.clone(), to.0.node);
                step.hook(HookEvent::MigrationFailed { id, node, reason: crate::hub::bounded(reason) });
                match self.migrations.source_mut(sequence) {
                    Some(source) if source.stage == Stage::Frozen => self.give_up(step, &key, sequence),
                    // Keep the state: the child's new owner starts another copy, which may accept it. If the state
                    // expires first, a copy starts without it.
                    Some(source) if handover => source.sending = None,
                    _ => {
                        self.migrations.lost += 1;
                        self.drop_claim(step, sequence);
                    }
                }
            }
        }
    }

    /// Handles the deadline of a migrating copy or kept state: its stage has timed out, or a retransmission is due.
    pub(crate) fn expire_source(&mut self, step: &mut Step<'_>, sequence: u64) {
        let now = step.now;
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        let (key, stage, committed) = (source.key.clone(), source.stage, source.is_committed());
        if source.until.is_none_or(|until| until > now) {
            return self.send_parts(step, sequence, true);
        }
        source.until = None;
        if stage != Stage::Saving && self.migrations.proof.doubts(sequence) {
            // Ignore the timeout: after a loss of quorum, a state does not expire until it is proven to be the newest.
            return;
        }
        if stage == Stage::Frozen && sabotaged!(self, EndOnUnknownOutcome) {
            return self.stop_instance(step, &key, sequence, StopReason::Moved);
        }
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        match stage {
            Stage::Freezing => {
                self.failed(step, &key, "it did not give its state in time");
                self.give_up(step, &key, sequence);
            }
            Stage::Frozen if committed => {
                reached!(CommitUnanswered);
                // After `Commit` no timeout may abort the move, so the freeze can be long. Return the buffered
                // messages, to be routed again.
                let messages = source.take_buffer(true);
                messages
                    .into_iter()
                    .for_each(|message| self.calls.bounce(step, routes!(self), &key, sequence, message));
            }
            Stage::Frozen => {
                self.failed(step, &key, "its successor was not ready in time");
                self.give_up(step, &key, sequence);
            }
            Stage::Saving => self.save(step, &key, sequence, Err(SmolStr::new_static("it took too long"))),
            Stage::Ending => {}
            Stage::Kept => {
                if let Some(until) = self.extended_deadline(now, &key, sequence) {
                    return self.migrations.source_mut(sequence).into_iter().for_each(|kept| kept.until = Some(until));
                }
                reached!(KeptStateExpires);
                self.lose_state(step, &key, sequence, "its state was not taken over in time");
            }
        }
    }

    /// The extended deadline of a kept state that no copy could take yet: its next owner is still busy with other
    /// children, or the view is waiting for old leases to expire (the fence).
    fn extended_deadline(&self, now: Time, key: &Key, sequence: u64) -> Option<Time> {
        if self.migrations.waits(key) || self.quorum.is_leased() && !self.view.is_complete() {
            return Some(now + self.way(key).kept_for);
        }
        self.migrations.source(sequence).filter(|source| !source.tried)?;
        let owner = self.peers.get(&self.successor(key)?)?;
        Some(owner.busy_at() + self.way(key).kept_for).filter(|until| *until > now)
    }
}

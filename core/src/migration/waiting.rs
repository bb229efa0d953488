//! States that wait on this node, because no instance can begin to serve with them.
//!
//! A wait ends when an instance serves, the child is stopped, or an operator drops the state.
//! A waiting state holds no place in the budget of moves, so it delays no other child.

use core::time::Duration;

use smol_str::SmolStr;

use crate::driver::Effect;
use crate::id::{ChildId, NodeId};
use crate::migration::send::send_step;
use crate::migration::trials::{SLOW_CALLBACK, accepts_loss};
use crate::migration::{HandoverAction, Migrations, RETRY_BACKOFF, Source, Stage};
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{HandoverStep, RowState};

/// Why a deposit waits, until a failure or a refusal gives a better reason.
const DEPOSITED: &str = "its former node has left, and no instance serves yet";

/// The pause before the next try on this node. It doubles with each failure.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(8);
/// A child that its next node has refused normally serves on the old node again within this time.
const RETURN_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Wait {
    reason: SmolStr,
    /// The pause after the next failure on this node.
    pause: Duration,
    /// The state's last [turn](super::turns) on this node.
    turn: Option<Time>,
    /// When the wait becomes news to operators. A healthy leave deposits states too, whose children serve a moment later.
    shown_from: Time,
}

/// One of the states that wait on a node.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct WaitingState<'a> {
    /// The child.
    pub id: &'a ChildId,
    /// The latest error.
    pub reason: &'a SmolStr,
    /// How many states wait in all.
    pub count: usize,
}

impl Site {
    /// The node on which a child's state waits after a failure there, and the error.
    pub(crate) fn failure_of_waiting_state(&self, key: &Key) -> Option<(&NodeId, &SmolStr)> {
        let (node, reason) = self.supervisor.last_failure_with_state(key)?;

        // The row shows a kept state only between two tries.
        let mut rows = self.registry.peer_rows(key).chain(self.registry.own_row(key));
        let is_waiting = rows.any(|row| self.registry.node_of(row) == node && row.state != RowState::Running);
        is_waiting.then_some((node, reason))
    }
}

impl Source {
    pub(super) fn wait_as_deposit(&mut self, now: Time) {
        self.is_deposit = true;
        self.begin_wait(SmolStr::new_static(DEPOSITED)).shown_from = now + SLOW_CALLBACK;
    }

    fn begin_wait(&mut self, reason: SmolStr) -> &mut Wait {
        let (pause, turn) = self.wait.as_ref().map_or((MIN_PAUSE, None), |wait| (wait.pause, wait.turn));
        self.wait.insert(Wait { reason, pause, turn, shown_from: Time::ZERO })
    }
}

impl Migrations {
    /// The kept state or the frozen copy `sequence`, or the state that this instance tries to take back.
    fn held_state_mut(&mut self, sequence: u64) -> Option<&mut Source> {
        if self.inherits(sequence) {
            return self.taker_mut(sequence)?.inherited_state.as_mut();
        }
        self.source_mut(sequence)
    }

    pub(crate) fn is_waiting(&self, sequence: u64) -> bool {
        // A state that an instance is taking back may wait for a callback that never returns.
        self.inherits(sequence) || self.source(sequence).is_some_and(|source| source.wait.is_some())
    }

    pub(crate) fn waiting_state(&self, now: Time) -> Option<WaitingState<'_>> {
        let retried = self
            .retrying
            .iter()
            .filter_map(|sequence| self.taker(*sequence)?.inherited_state.as_ref());
        let is_shown = |source: &&Source| source.wait.as_ref().is_some_and(|wait| wait.shown_from <= now);
        let source = self.sources.first_waiting().into_iter().chain(retried.take(1)).find(is_shown)?;
        let count = self.sources.waiting_len() + self.retrying.len();
        Some(WaitingState { id: &source.key.id, reason: &source.wait.as_ref()?.reason, count })
    }

    /// Records that an instance on this node has failed with the state. Returns the time of the next try.
    pub(crate) fn record_failed_try(&mut self, now: Time, sequence: u64, reason: SmolStr) -> Option<Time> {
        let longest = self.longest_pause();
        let source = self.held_state_mut(sequence)?;
        let wait = source.begin_wait(reason);
        let retry_at = now + wait.pause.min(longest);
        wait.pause = (wait.pause * 2).min(MAX_PAUSE);

        if source.stage == Stage::Resuming && source.state().is_none() {
            // Only the copy itself has the state, so the copy must not end.
            source.enter_suspended(retry_at);
        }
        Some(retry_at)
    }

    /// A leaver asks a suspended copy for its snapshot every second, and no pause may hold a state's transfer up.
    fn longest_pause(&self) -> Duration {
        if self.is_leaving() { RETRY_BACKOFF } else { MAX_PAUSE }
    }

    /// Puts a waiting state behind the failed states of its kind.
    pub(crate) fn take_turn(&mut self, now: Time, site: &Site, key: &Key, sequence: u64) {
        let Some(start) = site.registry.winner(key) else { return };
        let turn = self.turns.take(now, &start.spec.kind);
        if let Some(wait) = self.held_state_mut(sequence).and_then(|source| source.wait.as_mut()) {
            wait.turn = Some(turn);
        }
    }

    /// Handles a local instance that has begun to serve with a state.
    pub(crate) fn void_turns(&mut self, site: &Site, key: &Key) {
        if let Some(start) = site.registry.winner(key) {
            self.turns.void(&start.spec.kind);
        }
    }

    /// When to look at a kept state again, if its turn is yet to come. The turn may be void by then. A state that has not
    /// been tried here, such as a new deposit, does not overtake those that wait for their turns.
    pub(super) fn await_turn(&mut self, now: Time, site: &Site, key: &Key, sequence: u64) -> Option<Time> {
        let kind = &site.registry.winner(key)?.spec.kind;
        let own_turn = |this: &Self| this.source(sequence)?.wait.as_ref()?.turn;
        if own_turn(self).is_none() && self.turns.has_queue(now, kind) {
            self.take_turn(now, site, key, sequence);
        }

        let turn = own_turn(self).filter(|turn| self.turns.is_ahead(now, kind, *turn))?;
        Some(turn.min(now + self.longest_pause()))
    }

    /// Lets a state wait if `hold_up` names a refusal, a slow callback or an absence that keeps the state from its next node.
    pub(crate) fn note_hold_up(&mut self, now: Time, sequence: u64, hold_up: impl FnOnce() -> Option<SmolStr>) {
        let Some(source) = self.source(sequence) else { return };
        let has_no_timeout = source.stage == Stage::Kept || source.is_committed();

        if has_no_timeout
            && source.wait.as_ref().is_none_or(|wait| wait.reason == DEPOSITED)
            && let Some(reason) = hold_up()
            && let Some(source) = self.source_mut(sequence)
        {
            source.begin_wait(reason).shown_from = now + RETURN_TIME;
        }
    }

    /// Ends a successor that hangs with a state which this node is about to drop. One that serves by now goes on.
    pub(crate) fn abort_successor(&self, step: &mut Step<'_>, sequence: u64) {
        let Some(source) = self.source(sequence) else { return };
        if let Some(sending) = source.sending.as_ref().filter(|sending| sending.committed) {
            send_step(step, &source.key, sequence, source.attempt, &sending.to, HandoverStep::Abort);
        }
    }

    pub(crate) fn is_resuming(&self, sequence: u64) -> bool {
        self.source(sequence).is_some_and(|source| source.stage == Stage::Resuming)
    }

    /// Keeps the snapshot of an aborted move while its copy begins to serve again.
    pub(crate) fn begin_resume(&mut self, now: Time, sequence: u64) {
        if let Some(source) = self.source_mut(sequence) {
            source.enter_resuming(now + SLOW_CALLBACK);
        }
    }

    /// Lets the snapshot outlive a copy that has failed to resume. Returns false if there is no such snapshot.
    pub(crate) fn keep_snapshot_of_resume(&mut self, sequence: u64) -> bool {
        let has_snapshot = |source: &&mut Source| source.stage == Stage::Resuming && source.state().is_some();
        let Some(source) = self.source_mut(sequence).filter(has_snapshot) else { return false };
        source.enter_ending();
        true
    }

    /// Whether an instance ends because its state must wait, which is no failure of its child.
    pub(crate) fn ends_to_wait(&self, sequence: u64) -> bool {
        self.source(sequence)
            .is_some_and(|source| source.stage == Stage::Ending && source.wait.is_some())
    }

    pub(super) fn resume_is_slow(&mut self, sequence: u64) {
        // A copy without a snapshot may only be finishing its earlier work.
        if let Some(source) = self.source_mut(sequence).filter(|source| source.state().is_some()) {
            source.begin_wait(SmolStr::new_static("its `begin_serving` has not returned"));
        }
    }

    /// Lets the pauses of all suspended copies end by `until`.
    pub(super) fn retry_suspended_by(&mut self, until: Time) {
        for sequence in self.sources.waiting() {
            if let Some(source) = self.source_mut(sequence).filter(|source| source.stage == Stage::Suspended) {
                source.stage_deadline = source.stage_deadline.map(|at| at.min(until));
            }
        }
        self.sources.reindex();
    }

    /// Asks a suspended copy for its snapshot again. The copy then moves or resumes, as after any snapshot.
    pub(super) fn retry_suspended(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        if !self.may_wait(site, key, sequence) {
            return self.lose_state(step, site, key, sequence, "it could neither give its state nor resume");
        }

        let attempt = self.next_attempt();
        let deadline = site.move_settings(key).query_timeout;
        self.source_mut(sequence)?.enter_freezing(step.now, attempt, deadline);

        step.fx
            .push(Effect::TakeState { hub: step.hub.clone(), id: key.id.clone(), sequence, attempt, deadline });
        None
    }

    /// Whether a state waits for an instance without a time limit. Otherwise `state_ttl` applies.
    pub(super) fn may_wait(&self, site: &Site, key: &Key, sequence: u64) -> bool {
        // A state that awaits a merge belongs to a child that serves.
        let Some(source) = self.source(sequence).filter(|source| !source.has_lost_conflict) else { return false };
        let subject = site.registry.record(key).and_then(|record| record.placement_subject(key));
        let Some((spec, subject)) = subject.and_then(|subject| Some((subject.spec?, subject))) else { return false };

        let seat = site.view.owner(&subject).and_then(|owner| site.view.members().get(owner));
        source.stage != Stage::Kept || !seat.is_some_and(|seat| accepts_loss(&seat.attributes, &spec.kind))
    }
}

//! States that wait on this node, because no instance can begin to serve with them.
//!
//! A wait ends when an instance serves, the child is stopped, an operator drops the state, or [`MAX_WAIT`] has passed.
//! A waiting state holds no place in the budget of moves, so it delays no other child.

use core::time::Duration;

use smol_str::SmolStr;

use crate::driver::Effect;
use crate::id::{ChildId, NodeId};
use crate::migration::send::send_step;
use crate::migration::trials::{SLOW_CALLBACK, accepts_loss};
use crate::migration::{HandoverAction, Migrations, Source, Stage};
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{HandoverStep, RowState};

/// How long a state waits for an instance, unless `state_ttl` is longer.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(600);

/// Begins the reason of a failure that a node broadcasts for a waiting state, so that callers' nodes recognise it.
pub(crate) const STATE_WAITS: &str = "its state waits: ";

/// The pause before the next try on this node. It doubles with each failure.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(8);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Wait {
    reason: SmolStr,
    /// The pause after the next failure on this node.
    pause: Duration,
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
    pub(crate) fn failure_of_waiting_state(&self, key: &Key) -> Option<(&NodeId, &str)> {
        let (node, reason) = self.supervisor.last_failure(key)?;
        let reason = reason.strip_prefix(STATE_WAITS)?;

        // The row shows a kept state only between two tries.
        let mut rows = self.registry.peer_rows(key).chain(self.registry.own_row(key));
        let is_waiting = rows.any(|row| self.registry.node_of(row) == node && row.state != RowState::Running);
        is_waiting.then_some((node, reason))
    }
}

impl Source {
    fn begin_wait(&mut self, reason: SmolStr) -> &mut Wait {
        let pause = self.wait.as_ref().map_or(MIN_PAUSE, |wait| wait.pause);
        self.wait.insert(Wait { reason, pause })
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

    pub(crate) fn waiting_state(&self) -> Option<WaitingState<'_>> {
        let mut retried = self
            .retrying
            .iter()
            .filter_map(|sequence| self.taker(*sequence)?.inherited_state.as_ref());
        let source = self.sources.first_waiting().or_else(|| retried.next())?;
        let count = self.sources.waiting_len() + self.retrying.len();
        Some(WaitingState { id: &source.key.id, reason: &source.wait.as_ref()?.reason, count })
    }

    /// Records that an instance on this node has failed with the state. Returns the time of the next try.
    pub(crate) fn record_failed_try(&mut self, now: Time, sequence: u64, reason: SmolStr) -> Option<Time> {
        let source = self.held_state_mut(sequence)?;
        source.waits_since.get_or_insert(now);
        let wait = source.begin_wait(reason);
        let retry_at = now + wait.pause;
        wait.pause = (wait.pause * 2).min(MAX_PAUSE);

        if source.stage == Stage::Resuming && source.state().is_none() {
            // Only the copy itself has the state, so the copy must not end.
            source.stage = Stage::Suspended;
            source.stage_deadline = Some(retry_at);
        }
        Some(retry_at)
    }

    /// Lets a state wait if `hold_up` names a refusal, a slow callback or an absence that keeps the state from its next node.
    pub(crate) fn note_hold_up(&mut self, sequence: u64, hold_up: impl FnOnce() -> Option<SmolStr>) {
        let Some(source) = self.source(sequence) else { return };
        let has_no_timeout = source.stage == Stage::Kept || source.is_committed();

        if has_no_timeout
            && source.wait.is_none()
            && let Some(reason) = hold_up()
            && let Some(source) = self.source_mut(sequence)
        {
            source.begin_wait(reason);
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
        let Some(source) = self.source_mut(sequence) else { return };
        source.stage = Stage::Resuming;
        source.stage_deadline = Some(now + SLOW_CALLBACK);
        source.has_lost_conflict = false;
        // No later change of the row would bring back the calls that this node returned now.
        source.is_stuck = false;
    }

    /// Lets the snapshot outlive a copy that has failed to resume. Returns false if there is no such snapshot.
    pub(crate) fn keep_snapshot_of_resume(&mut self, sequence: u64) -> bool {
        let has_snapshot = |source: &&mut Source| source.stage == Stage::Resuming && source.state().is_some();
        let Some(source) = self.source_mut(sequence).filter(has_snapshot) else { return false };
        source.stage = Stage::Ending;
        source.stage_deadline = None;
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

    /// Asks a suspended copy for its snapshot again. The copy then moves or resumes, as after any snapshot.
    pub(super) fn retry_suspended(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        if self.wait_limit(site, key, sequence).is_none_or(|limit| limit <= step.now) {
            return self.lose_state(step, site, key, sequence, "it could neither give its state nor resume in time");
        }

        let attempt = self.next_attempt();
        let deadline = site.move_settings(key).query_timeout;
        let source = self.source_mut(sequence)?;
        source.attempt = attempt;
        source.pending = None;
        source.belongings = None;
        source.stage = Stage::Freezing;
        source.frozen_since = step.now;
        source.stage_deadline = Some(step.now + deadline);

        step.fx
            .push(Effect::TakeState { hub: step.hub.clone(), id: key.id.clone(), sequence, attempt, deadline });
        None
    }

    /// When a state stops waiting for an instance. `None` if only `state_ttl` applies.
    pub(super) fn wait_limit(&self, site: &Site, key: &Key, sequence: u64) -> Option<Time> {
        // A state that awaits a merge belongs to a child that serves.
        let source = self.source(sequence).filter(|source| !source.has_lost_conflict)?;
        let record = site.registry.record(key)?;
        let kind = &record.winner()?.spec.kind;

        let owner = site.view.owner(&record.placement_subject(key)?);
        let seat = owner.and_then(|owner| site.view.members().get(owner));
        if source.stage == Stage::Kept && seat.is_some_and(|seat| accepts_loss(&seat.attributes, kind)) {
            return None;
        }

        Some(source.waits_since? + MAX_WAIT.max(site.move_settings(key).state_ttl))
    }
}

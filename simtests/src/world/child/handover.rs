//! The states of instances, and their handovers, which may fail.

use bytes::Bytes;
use process_hub_core::driver::{ChildEvent, StateUse};

use super::{ChildStep, Children, Context, Instance, Occasion, Outcome, QuirkKind, SimState, Stage};

/// How long a driver waits for a snapshot before the driver reports the delay, in microseconds.
const PENDING_AFTER: u64 = 50_000;

impl Children {
    /// With `reports_work`, the driver reports a slow snapshot, and blames an earlier callback for half of those.
    pub(crate) fn request_snapshot(&mut self, cx: &mut Context<'_>, sequence: u64, attempt: u32, reports_work: bool) {
        let Some(it) = self.instances.get_mut(&sequence) else { return };
        let mut roll = it.roll(cx, Occasion::Freeze);
        let faults = cx.child_faults;
        let hangs = cx.dice.occurs(&roll, QuirkKind::StateHangs, faults.state_hangs);
        let slow = cx
            .dice
            .occurs(&roll, QuirkKind::StateSlow, it.rate(cx, faults.slow_states, faults.state_slow));
        let takes = if slow { roll.span(30_000, 3_000_000) } else { roll.span(20, 3_000) };
        if it.stage == Stage::Up {
            it.snapshot_attempt = Some(attempt);
            if hangs {
                return cx.count("state_hangs");
            }
            cx.count_if(slow, "state_slow");
            if reports_work && takes > 2 * PENDING_AFTER {
                let is_busy = roll.coin();
                it.schedule(cx, PENDING_AFTER, ChildStep::SnapshotPending { attempt, is_busy });
                if is_busy {
                    it.schedule(
                        cx,
                        roll.span(PENDING_AFTER + 1, takes - 1),
                        ChildStep::SnapshotPending { attempt, is_busy: false },
                    );
                }
            }
            it.schedule(cx, takes, ChildStep::SnapshotReady { attempt });
        }
    }

    /// Lets a standby or frozen instance serve. Returns whether that is a change.
    pub(crate) fn serve(&mut self, sequence: u64) -> bool {
        let Some(it) = self.up(sequence).filter(|it| !it.serves()) else { return false };
        it.standby = false;
        it.frozen = false;
        it.snapshot_attempt = None;
        true
    }

    /// Lets an instance refuse the state that it was handed.
    pub(in crate::world) fn refuse_state(&mut self, sequence: u64) -> Option<Outcome> {
        self.up(sequence)?.incoming_state.take()?;
        Some(Outcome::Event(ChildEvent::StateTaken { result: Err("told to refuse".into()) }))
    }

    /// Hands another instance's state to this instance.
    pub(crate) fn offer_state(&mut self, cx: &mut Context<'_>, sequence: u64, state: Bytes, why: &StateUse) {
        let Some(it) = self.instances.get_mut(&sequence) else { return };
        let mut roll = it.roll(cx, Occasion::Give);
        let faults = cx.child_faults;
        let hangs = cx.dice.occurs(&roll, QuirkKind::TakeHangs, faults.adopt_hangs);
        let slow = cx
            .dice
            .occurs(&roll, QuirkKind::TakeSlow, it.rate(cx, faults.slow_states, faults.adopt_slow));
        let takes = if slow { roll.span(30_000, 5_000_000) } else { roll.span(20, 5_000) };
        if it.stage == Stage::Up {
            it.incoming_state = Some((state, *why != StateUse::Handover));
            if hangs {
                return cx.count("take_hangs");
            }
            cx.count_if(slow, "take_slow");
            it.schedule(cx, takes, ChildStep::StateAdopted);
        }
    }
}

impl Instance {
    pub(super) fn serves(&self) -> bool {
        !self.standby && !self.frozen && self.snapshot_attempt.is_none()
    }

    /// Completes a snapshot once the current message is handled. The instance is then frozen.
    pub(super) fn finish_snapshot(&mut self, cx: &mut Context<'_>, attempt: u32) -> Option<Outcome> {
        let mut roll = self.roll(cx, Occasion::State);
        let refuses = cx.dice.occurs(&roll, QuirkKind::StateRefused, cx.child_faults.state_refused);
        let big = cx.dice.occurs(&roll, QuirkKind::StateBig, cx.child_faults.state_big);
        let len = if big { roll.span(300_000, 3_000_000) } else { roll.span(28, 2_000) };
        let len = len.max(cx.child_faults.state_len);

        let stale = cx.dice.occurs(&roll, QuirkKind::StateStale, cx.child_faults.state_stale);
        let source = (self.process.0, self.process.1, self.sequence);
        if self.cancelled_attempt == Some(attempt) {
            // The node keeps a snapshot that overtakes `begin_serving`, so this one must be true.
            if !stale || self.is_handling {
                return None;
            }
            cx.count("state_stale");
        } else if self.snapshot_attempt != Some(attempt) {
            cx.count_if(stale, "state_stale");
            let state = Ok(SimState { value: 0, source }.encode(&[], 0));
            return stale.then(|| Outcome::Event(ChildEvent::State { attempt, state, queued: Vec::new() }));
        } else if self.is_in_callback {
            return None;
        } else if self.is_handling {
            self.schedule(cx, 100, ChildStep::SnapshotReady { attempt });
            return None;
        }

        self.snapshot_attempt = None;
        self.frozen = true;
        cx.count_if(!self.mailbox.is_empty(), "state_with_queue");
        cx.count(if refuses { "state_refused" } else { "state_taken" });
        cx.count_if(big, "state_big");

        let state = SimState { value: self.handled_count, source };
        let state = state.encode(&self.operations, usize::try_from(len).unwrap_or(0));
        Some(Outcome::Frozen {
            id: self.id.clone(),
            attempt,
            state,
            refuses,
            queued: self.mailbox.drain(..).collect(),
        })
    }

    /// Completes a handover: the instance adopts, merges or refuses the state.
    pub(super) fn finish_adoption(&mut self, cx: &mut Context<'_>) -> Option<Outcome> {
        let roll = self.roll(cx, Occasion::Take);
        let refuses = cx.dice.occurs(&roll, QuirkKind::TakeRefused, cx.child_faults.adopt_refused);
        let (state, merge) = self.incoming_state.take()?;
        let refuses = refuses || merge && cx.child_faults.lacks_merge;
        let Some((state, operations)) = SimState::decode(&state).filter(|_| !refuses) else {
            cx.count("take_refused");
            return Some(Outcome::Event(ChildEvent::StateTaken { result: Err("told to refuse".into()) }));
        };

        self.handled_count = if merge { self.handled_count.max(state.value) } else { state.value };
        self.operations.retain(|own| merge && !operations.contains(own));
        self.operations.extend(&operations);
        cx.count(if merge { "state_merged" } else { "state_given" });
        Some(Outcome::Adopted { state, operations, merge })
    }
}

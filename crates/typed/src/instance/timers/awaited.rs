//! The timers of `run_after` that a move waits for: those that are pending at its beginning, and due within the time of
//! tasks.
//!
//! An instance cannot foresee a move, so it reports every such timer as running work. The core then puts the move off,
//! and the loop sends the instance a [`MoveBeginning`]. From then on only the timers that qualify count as work, so a
//! timer that always sets the next one delays a move only once.

use process_hub_core::__private::host::work::LONGEST_WAIT;
use process_hub_core::{Time, invariant};

use super::Timers;
use crate::instance::beginning::Duty;
use crate::{Child, Context};

const NEVER: Time = Time(u64::MAX);

/// The notice that a move waits for an instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MoveBeginning {
    due_by: Time,
    /// Whether the instance has had no notice of this move. An earlier notice then concerned a cancelled move.
    is_new: bool,
}

impl MoveBeginning {
    /// The core has put a move off. Running work must be over by `work_by`.
    pub(crate) fn of_move(now: Time, work_by: Time) -> Self {
        Self { due_by: work_by.min(now + LONGEST_WAIT), is_new: true }
    }

    /// The node leaves. An instance may get this notice several times.
    pub(crate) fn of_leave(now: Time, work_by: Time) -> Self {
        Self { is_new: false, ..Self::of_move(now, work_by) }
    }
}

/// Selects and counts the timers that delay a move.
pub(super) struct Awaited {
    /// The number of the first timer that was set after the move had begun.
    before: u64,
    due_by: Time,
    count: usize,
}

impl Awaited {
    /// The selection while no move is under way.
    pub(super) const ALL: Self = Self { before: u64::MAX, due_by: NEVER, count: 0 };

    fn covers(&self, at: Time, number: u64) -> bool {
        number < self.before && at <= self.due_by
    }

    pub(super) fn note_set(&mut self, at: Time, number: u64) {
        self.count += usize::from(self.covers(at, number));
    }

    pub(super) fn note_end(&mut self, at: Time, number: u64) {
        if self.covers(at, number) {
            invariant!(self.count > 0, "timer {number} was never counted");
            self.count = self.count.saturating_sub(1);
        }
    }
}

impl<M> Timers<M> {
    /// Awaits only the timers that are awaited now, and are due by `due_by`.
    fn await_only_until(&mut self, due_by: Time) {
        self.select_awaited(self.awaited.before.min(self.next), self.awaited.due_by.min(due_by));
    }

    /// Lets all timers count again, because the instance stays.
    pub(crate) fn forget_move(&mut self) {
        self.select_awaited(Awaited::ALL.before, Awaited::ALL.due_by);
    }

    fn select_awaited(&mut self, before: u64, due_by: Time) {
        let selection = Awaited { before, due_by, count: 0 };
        let count = self
            .late_one_shots()
            .filter(|(at, number)| selection.covers(*at, *number))
            .count();
        self.awaited = Awaited { count, ..selection };
    }
}

impl<C: Child> Context<C> {
    pub(crate) fn note_move(&mut self, MoveBeginning { due_by, is_new }: MoveBeginning) {
        // A frozen instance has made its last selection.
        if is_new && self.duty == Duty::Serving {
            self.timers().forget_move();
        }
        self.await_timers_until(due_by);
    }

    pub(crate) fn await_timers_until(&mut self, due_by: Time) {
        if let Some(background) = &mut self.background {
            background.timers.await_only_until(due_by);
        }
    }

    pub(crate) fn awaits_timers(&self) -> bool {
        let has_awaited = self.background.as_ref().is_some_and(|it| it.timers.awaited.count > 0);
        has_awaited && !self.is_starting()
    }

    /// [`Context::awaits_timers`], for the report to the core.
    pub(crate) fn timers_may_delay_move(&mut self) -> bool {
        let Some(background) = &self.background else { return false };

        // The core gives no notice of a cancelled move, but an instance that outlasts the wait has stayed.
        let due_by = background.timers.awaited.due_by;
        if due_by != NEVER && self.duty == Duty::Serving && due_by < self.node_time() {
            self.timers().forget_move();
        }
        self.awaits_timers()
    }
}

//! Passes one input through the core, and carries out its effects.

use std::mem::take;
use std::sync::atomic::Ordering;
use std::time::Duration;

use process_hub_core::driver::{Effects, Input};
use process_hub_core::{Node, Time};

use crate::event_loop::Driver;

/// How many times the driver reuses one reading of the clock while the core does nothing but forward calls.
const MAX_CLOCK_REUSES: u8 = 8;
/// How often the driver does its periodic work while it only forwards calls.
const CHORES_PERIOD: Duration = Duration::from_millis(20);

/// Values that stay valid while the core only forwards calls. Finding them again would cost more than a call. The
/// default has nothing cached.
#[derive(Default)]
pub(super) struct CallCaches {
    time: Time,
    time_reuses_left: u8,
    /// The core's next timeout. It may be too early, but never too late.
    next_timeout: Option<Option<Time>>,
    chores_at: Time,
}

impl CallCaches {
    pub(super) fn keep_time(&mut self, now: Time) -> Time {
        self.time = now;
        self.time_reuses_left = MAX_CLOCK_REUSES;
        now
    }

    pub(super) fn reuse_time(&mut self) -> Option<Time> {
        self.time_reuses_left = self.time_reuses_left.checked_sub(1)?;
        Some(self.time)
    }

    pub(super) fn next_timeout(&mut self, node: &Node) -> Option<Time> {
        *self.next_timeout.get_or_insert_with(|| node.next_timeout())
    }

    pub(super) fn forget_timeout(&mut self) {
        self.next_timeout = None;
    }

    /// Whether the periodic work is due. If so, schedules its next run.
    pub(super) fn take_due_chores(&mut self, now: Time) -> bool {
        let is_due = self.chores_at <= now;
        if is_due {
            self.chores_at = now + CHORES_PERIOD;
        }
        is_due
    }

    /// A call can only add its own timeout. Any other step may have taken long and changed anything.
    fn update_after_step(&mut self, node: &Node) {
        match (node.call_timeout(), &mut self.next_timeout) {
            (Some(at), Some(cached)) => *cached = Some(cached.map_or(at, |cached| cached.min(at))),
            (Some(_), None) => {}
            (None, _) => *self = Self::default(),
        }
    }
}

impl Driver {
    /// Runs one step of the core, then the follow-up steps that its effects cause.
    pub(super) fn handle(&mut self, now: Time, input: Input) {
        self.step(now, input);
        self.run_follow_ups(now);
    }

    /// Passes the queued follow-up inputs to the core.
    pub(super) fn run_follow_ups(&mut self, now: Time) {
        // Follow-ups are answers to effects and rarely cause further follow-ups, so this loop ends.
        while let Some(input) = self.follow_ups.pop_front().or_else(|| self.children.next_room()) {
            self.step(now, input);
        }
    }

    pub(super) fn step(&mut self, now: Time, mut input: Input) {
        if let Some(witness) = &self.shared.witness {
            witness.label(&mut input);
        }

        // The caller may have read the clock before a stall, and other steps may have run since.
        let now = if now < self.node.now() { self.now() } else { now };
        // Before the step, because the input may concern calls that have bypassed the core.
        self.recall_for(now, &input);

        let mut effects = take(&mut self.effects);
        self.step_core(now, input, &mut effects);
        self.caches.update_after_step(&self.node);

        // Before the effects, because the step may have raised the boot, and new links must use the new one.
        self.shared.boot.store(self.node.member().boot.0, Ordering::Release);
        self.apply_effects(now, &mut effects);
        self.effects = effects;

        // After the effects, so that no direct message overtakes those that the core has delivered.
        self.open_direct_routes();
    }

    /// Steps the core in view of the counters, the flight recorder and a simulation's witness.
    fn step_core(&mut self, now: Time, input: Input, effects: &mut Effects) {
        self.shared.stats.inputs.increment();
        if let Some(recorder) = &mut self.recorder {
            recorder.input(now, &input);
        }
        if let Some(witness) = &self.shared.witness {
            witness.input(&input);
        }

        self.node.step(now, input, effects);

        if let Some(witness) = &self.shared.witness {
            witness.effects(&self.node, effects);
        }
        if let Some(recorder) = &mut self.recorder {
            recorder.effects(effects);
        }
        self.shared.stats.effects.add(effects.len() as u64);
    }

    fn open_direct_routes(&mut self) {
        if self.delivered_to.is_empty() {
            return;
        }

        for (hub, sequence) in self.delivered_to.drain(..) {
            if let Some(core) = self.node.hub(&hub) {
                self.children.open_route(core, sequence);
            }
        }
    }
}

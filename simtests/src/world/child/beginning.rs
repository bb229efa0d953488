//! The `begin_serving` of standbys and of frozen instances.

use process_hub_core::driver::{ChildEvent, ExitReason};

use super::{ChildStep, Children, Context, Occasion, Outcome, QuirkKind, Stage};

impl Children {
    /// Runs an instance's `begin_serving`. The instance handles nothing until its node lets it serve.
    pub(in crate::world) fn begin_serving(&mut self, cx: &mut Context<'_>, sequence: u64) {
        let Some(it) = self.up(sequence) else { return };
        let mut roll = it.roll(cx, Occasion::Begin);
        let faults = cx.child_faults;
        let is_slow = cx.dice.occurs(&roll, QuirkKind::ServingSlow, faults.start_slow);
        let hangs = cx.dice.occurs(&roll, QuirkKind::ServingHangs, faults.start_hangs);
        let takes = match (hangs, is_slow) {
            (true, _) => roll.span(1_000_000, 10_000_000),
            (_, true) => roll.span(10_000, 400_000),
            _ => roll.span(20, 2_000),
        };
        cx.count_if(is_slow, "serving_slow");
        cx.count_if(hangs, "serving_hangs");

        it.frozen = true;
        it.cancelled_attempt = it.snapshot_attempt.take();
        it.is_in_callback = true;
        it.schedule(cx, takes.max(faults.serving_time), ChildStep::ServingBegun);
    }

    /// Lets `begin_serving` return, once the instance has finished its current message. The callback may fail or panic.
    pub(super) fn finish_beginning(&mut self, cx: &mut Context<'_>, sequence: u64) -> Option<Outcome> {
        let it = self.instances.get_mut(&sequence)?;
        if it.is_handling {
            it.schedule(cx, 100, ChildStep::ServingBegun);
            return None;
        }

        let mut roll = it.roll(cx, Occasion::Begun);
        if !cx.dice.occurs(&roll, QuirkKind::ServingFails, cx.child_faults.serving_fails) {
            return self.return_from_beginning(cx, sequence, true);
        }

        cx.count("serving_fails");
        if roll.below(4) == 0 {
            return self.exit(sequence, ExitReason::Error("told to fail".into()));
        }
        self.return_from_beginning(cx, sequence, false)
    }

    pub(in crate::world) fn return_from_beginning(
        &mut self,
        cx: &mut Context<'_>,
        sequence: u64,
        has_succeeded: bool,
    ) -> Option<Outcome> {
        self.end_callback(cx, sequence);
        let result = if has_succeeded { Ok(()) } else { Err("told to fail".into()) };
        Some(Outcome::Event(ChildEvent::ServingBegun { result }))
    }

    /// Carries out the commands that have waited for a callback.
    pub(in crate::world) fn end_callback(&mut self, cx: &mut Context<'_>, sequence: u64) {
        let Some(it) = self.instances.get_mut(&sequence).filter(|it| it.is_in_callback) else { return };
        it.is_in_callback = false;
        it.cancelled_attempt = None;

        if it.stage == Stage::Stopping {
            it.schedule(cx, 20, ChildStep::Stopped);
        } else if let Some(attempt) = it.snapshot_attempt {
            it.schedule(cx, 20, ChildStep::SnapshotReady { attempt });
        }
    }
}

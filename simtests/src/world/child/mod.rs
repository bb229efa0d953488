//! The children of one process: instances that start, serve, answer, fail and end, all on virtual time.

mod beginning;
mod handover;
mod mailbox;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use process_hub_core::__private::host::idle;
use process_hub_core::__private::host::room::RoomWait;
use process_hub_core::driver::{ChildEvent, ExitReason, Queued};
use process_hub_core::id::ChildId;
use process_hub_core::spec::ChildSpec;

use super::breakage::Breakages;
use super::callback_outage::Callback;
use super::context::Context;
use super::event::{ChildStep, Event, ProcessId, Task};
use super::quirks::{Occasion, QuirkKind, Roll};
use crate::base::names::child_id;
use crate::oracles::payload::SimState;

/// The longest delay of a child event in the driver, in microseconds.
const MAX_EVENT_DELAY: u64 = 300_000;
/// The fault rate of children that are chronically failing or slow, in millionths.
const NEARLY_ALWAYS: u32 = 800_000;

/// The rates of child faults, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChildFaults {
    pub(crate) start_fails: u32,
    pub(crate) start_slow: u32,
    /// A child takes seconds to start. The hang ends when the faults do.
    pub(crate) start_hangs: u32,
    /// An instance's `begin_serving` fails or panics. It is slow or hangs as often as a start.
    pub(crate) serving_fails: u32,
    pub(crate) ends_in_error: u32,
    /// The share of children that nearly always fail soon after each start.
    pub(crate) crash_looping: u32,
    pub(crate) ends_normally: u32,
    pub(crate) hangs_on_stop: u32,
    pub(crate) call_fails: u32,
    /// An alter handler changes the child's spec.
    pub(crate) altered: u32,
    /// An alter handler returns a spec with another child's id.
    pub(crate) altered_badly: u32,
    /// An alter handler never returns.
    pub(crate) alter_lost: u32,
    /// A copy refuses to snapshot its state. With the next three faults it instead never answers, answers slowly, or
    /// returns a large state.
    pub(crate) state_refused: u32,
    pub(crate) state_hangs: u32,
    pub(crate) state_slow: u32,
    pub(crate) state_big: u32,
    /// The share of children that are nearly always slow to snapshot or adopt a state.
    pub(crate) slow_states: u32,
    /// A copy that was frozen for a handover delivers its snapshot although it has been resumed in the meantime.
    pub(crate) state_stale: u32,
    /// A copy refuses a state that is handed over to it. With `adopt_hangs` it never answers instead.
    pub(crate) adopt_refused: u32,
    pub(crate) adopt_hangs: u32,
    /// A copy is slow to adopt a state.
    pub(crate) adopt_slow: u32,
    /// No rates: the least time of every `begin_serving`, in microseconds, and the least size of every state.
    pub(crate) serving_time: u64,
    pub(crate) state_len: u64,
    /// No rate: the children have no `merge`.
    pub(crate) lacks_merge: bool,
    /// A hook handler sends a request while it handles the event.
    pub(crate) hook_requests: u32,
    /// The driver delays an instance's event, and all later child events on that host.
    pub(crate) event_delayed: u32,
    /// Callers watch an instance.
    pub(crate) watched: u32,
    /// An instance has an idle time.
    pub(crate) idles: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Starting,
    Up,
    Stopping,
}

#[derive(Debug)]
struct Instance {
    process: ProcessId,
    sequence: u64,
    id: ChildId,
    stage: Stage,
    /// The instance takes seconds to start.
    hangs_on_start: bool,
    /// The instance runs `begin_serving`, or another callback that hangs in an outage. Commands wait meanwhile.
    is_in_callback: bool,
    /// The instance has asked to defer its move.
    defers_move: bool,
    /// The instance was asked to stop while it was still starting.
    is_stop_requested: bool,
    /// The child's state: a counter of handled messages.
    handled_count: u64,
    /// The operations that went into the state.
    operations: Vec<u64>,
    /// The hub's change round in which the instance has last reported a change.
    reported_round: u16,
    mailbox: VecDeque<Queued>,
    /// The node's wait for room in the mailbox.
    room_wait: Option<RoomWait>,
    /// The instance is handling the first message of its mailbox.
    is_handling: bool,
    /// The instance is a standby and does not serve yet.
    standby: bool,
    /// The instance has delivered a snapshot, or has begun to serve, and handles no messages yet.
    frozen: bool,
    /// The attempt number of a pending snapshot request.
    snapshot_attempt: Option<u32>,
    /// The request that a running `begin_serving` has cancelled.
    cancelled_attempt: Option<u32>,
    /// A received state that is not yet adopted, and whether to merge it.
    incoming_state: Option<(Bytes, bool)>,
}

/// The mailbox of an instance that has ended.
pub(super) struct Unhandled {
    pub(super) id: ChildId,
    /// The message whose handler had begun.
    pub(super) cut_off: Option<Queued>,
    pub(super) queued: Vec<Queued>,
}

/// The result of an instance's step.
pub(super) enum Outcome {
    /// Only the node needs to know.
    Event(ChildEvent),
    Up {
        serves: bool,
    },
    /// The instance announces its normal exit.
    Ending,
    Ended {
        event: ChildEvent,
        unhandled: Unhandled,
    },
    Handled {
        operation: u64,
        reply: Option<ChildEvent>,
    },
    Frozen {
        id: ChildId,
        attempt: u32,
        state: Bytes,
        refuses: bool,
        queued: Vec<Queued>,
    },
    Adopted {
        state: SimState,
        operations: Vec<u64>,
        merge: bool,
    },
}

/// The instances of one process, by their sequence numbers.
#[derive(Debug, Default)]
pub(crate) struct Children {
    process: ProcessId,
    instances: BTreeMap<u64, Instance>,
    /// For each instance whose alter handler is still running, the spec that the handler will return.
    altered_specs: BTreeMap<u64, Arc<ChildSpec>>,
    /// Delayed events. The last one is delivered at `delayed_until`.
    delayed_events: VecDeque<(u64, ChildEvent)>,
    delayed_until: u64,
}

impl Children {
    pub(super) fn new(process: ProcessId) -> Self {
        Self { process, ..Self::default() }
    }

    pub(crate) fn count(&self) -> usize {
        self.instances.len()
    }

    pub(crate) fn sequence_of(&self, id: &ChildId) -> Option<u64> {
        self.instances.values().find(|it| it.id == *id).map(|it| it.sequence)
    }

    /// The operations that went into the state of a child's instance.
    pub(crate) fn operations_of(&self, id: &ChildId) -> &[u64] {
        self.instances.values().find(|it| it.id == *id).map_or(&[], |it| &it.operations)
    }

    fn up(&mut self, sequence: u64) -> Option<&mut Instance> {
        self.instances.get_mut(&sequence).filter(|it| it.stage == Stage::Up)
    }

    pub(super) fn start(&mut self, cx: &mut Context<'_>, sequence: u64, id: ChildId, standby: bool, is_broken: bool) {
        let mut roll = cx.dice.roll(Occasion::Start, self.process.0, id.as_str());
        let slow = cx.dice.occurs(&roll, QuirkKind::StartSlow, cx.child_faults.start_slow);
        let fails = cx.dice.occurs(&roll, QuirkKind::StartFails, cx.child_faults.start_fails) || is_broken;
        let hangs = cx.dice.occurs(&roll, QuirkKind::StartHangs, cx.child_faults.start_hangs);
        let takes = match (hangs, slow) {
            (true, _) => roll.span(1_000_000, 10_000_000),
            (_, true) => roll.span(10_000, 400_000),
            _ => roll.span(20, 2_000),
        };

        cx.count_if(slow, "child_slow_start");
        cx.count_if(hangs, "child_hangs_on_start");

        let instance = Instance {
            process: self.process,
            sequence,
            id,
            stage: Stage::Starting,
            hangs_on_start: hangs,
            is_in_callback: false,
            defers_move: false,
            is_stop_requested: false,
            handled_count: 0,
            operations: Vec::new(),
            reported_round: 0,
            mailbox: VecDeque::new(),
            room_wait: None,
            is_handling: false,
            standby,
            frozen: false,
            snapshot_attempt: None,
            cancelled_attempt: None,
            incoming_state: None,
        };

        instance.schedule(cx, takes, if fails { ChildStep::Fail } else { ChildStep::Up });
        self.instances.insert(sequence, instance);
    }

    /// Lets the instances that hang while starting come up, or `fail`.
    pub(super) fn end_hangs(&self, cx: &mut Context<'_>, fail: bool) {
        let hanging = self
            .instances
            .values()
            .filter(|it| it.hangs_on_start && it.stage == Stage::Starting);
        for it in hanging {
            it.schedule(cx, 1, if fail { ChildStep::Fail } else { ChildStep::Up });
        }
    }

    /// Lets the instances that are up `defer` their moves, or ends the deferrals. Returns the instances that ask.
    pub(super) fn defer_moves(&mut self, defer: bool) -> Vec<u64> {
        let mut asking = Vec::new();
        for it in self
            .instances
            .values_mut()
            .filter(|it| it.defers_move || it.stage == Stage::Up && defer)
        {
            it.defers_move = defer;
            asking.push(it.sequence);
        }

        asking
    }

    /// Simulates the user's alter handlers, which may change the spec before an instance starts.
    pub(super) fn alter(&mut self, cx: &mut Context<'_>, sequence: u64, mut spec: Arc<ChildSpec>) {
        let mut roll = cx.dice.roll(Occasion::Alter, self.process.0, spec.id.as_str());
        if cx.dice.occurs(&roll, QuirkKind::AlterHangs, cx.child_faults.alter_lost) {
            return cx.count("alter_handler_hangs");
        }

        let alters = cx.dice.occurs(&roll, QuirkKind::Altered, cx.child_faults.altered);
        if alters && cx.dice.occurs(&roll, QuirkKind::AlteredBadly, cx.child_faults.altered_badly) {
            cx.count("child_altered_badly");
            Arc::make_mut(&mut spec).id = child_id(usize::MAX);
        } else if alters {
            cx.count("child_altered");
            spec = Arc::new(ChildSpec::clone(&spec).metadata(spec.metadata.clone().with("altered", "yes")));
        }

        self.altered_specs.insert(sequence, spec);
        cx.schedule(roll.span(20, 100_000), Event::Task(self.process, Task::Child(sequence, ChildStep::Altered)));
    }

    /// Asks an instance to stop within `deadline` true microseconds.
    pub(super) fn stop(&mut self, cx: &mut Context<'_>, sequence: u64, deadline: u64) {
        let Some(it) = self.instances.get_mut(&sequence) else { return };
        let mut roll = it.roll(cx, Occasion::Stop);
        let hangs = cx.dice.occurs(&roll, QuirkKind::HangsOnStop, cx.child_faults.hangs_on_stop);

        let gives_up = roll.coin();
        let takes = roll.span(20, 5_000).min(deadline);
        match it.stage {
            // A further order only shortens the deadline.
            Stage::Stopping => return it.schedule(cx, deadline, ChildStep::Killed),
            Stage::Starting if gives_up => it.schedule(cx, takes, ChildStep::GiveUp),
            Stage::Starting => {
                it.is_stop_requested = true;
                // Like the real driver, kill an instance that is still starting at the deadline.
                return it.schedule(cx, deadline, ChildStep::Killed);
            }
            Stage::Up if hangs || it.is_in_callback => it.schedule(cx, deadline, ChildStep::Killed),
            Stage::Up => it.schedule(cx, takes, ChildStep::Stopped),
        }

        it.stage = Stage::Stopping;
        cx.count_if(hangs, "child_hangs_on_stop");
    }

    /// Makes a scheduled step, unless that step is outdated.
    pub(super) fn step(
        &mut self,
        cx: &mut Context<'_>,
        sequence: u64,
        step: ChildStep,
        broken: &Breakages,
    ) -> Option<Outcome> {
        if step == ChildStep::Altered {
            return Some(Outcome::Event(ChildEvent::Altered { spec: self.altered_specs.remove(&sequence)? }));
        }

        let it = self.instances.get_mut(&sequence)?;
        // A scheduled exit is skipped in a quiet phase, and once the faults are over.
        let may_fail = !cx.healed && !cx.dice.is_quiet;
        let failed = |reason: &str| ChildEvent::StartFailed { reason: reason.into() };
        match (step, it.stage) {
            (ChildStep::Up, Stage::Starting) => Some(it.come_up(cx, broken)),
            (ChildStep::Fail, Stage::Starting) => {
                cx.count("child_start_fails");
                self.fail_start(sequence)
            }
            (ChildStep::GiveUp, Stage::Stopping) => self.end(sequence, failed("stopped while it started")),
            (ChildStep::Killed, Stage::Starting) => self.end(sequence, failed("killed as it started")),
            // Like the real driver, let an instance finish its current message.
            (ChildStep::Stopped, Stage::Stopping) if it.is_handling => {
                it.schedule(cx, 100, step);
                None
            }
            (ChildStep::Stopped, Stage::Stopping) => self.exit(sequence, ExitReason::Shutdown),
            (ChildStep::Killed, Stage::Stopping) => self.exit(sequence, ExitReason::Killed),
            // Like the real driver, let a child that is done complete its move first.
            (ChildStep::Done, Stage::Up) if may_fail && it.is_in_callback => {
                it.schedule(cx, 100_000, step);
                None
            }
            (ChildStep::Done, Stage::Up) if may_fail => {
                cx.count("child_ends_content");
                Some(Outcome::Ending)
            }
            (ChildStep::Error, Stage::Up) if may_fail || broken.exits(it.process.0, &it.id) => {
                cx.count("child_ends_in_error");
                self.fail(sequence)
            }
            (ChildStep::Handle, Stage::Up | Stage::Stopping) => it.finish_message(cx),
            (ChildStep::SnapshotReady { attempt }, Stage::Up) => it.finish_snapshot(cx, attempt),
            (ChildStep::SnapshotPending { attempt, is_busy }, Stage::Up) if it.snapshot_attempt == Some(attempt) => {
                Some(Outcome::Event(ChildEvent::SnapshotPending { attempt, is_busy }))
            }
            (ChildStep::StateAdopted, Stage::Up) => it.finish_adoption(cx),
            (ChildStep::ServingBegun, Stage::Up | Stage::Stopping) => self.finish_beginning(cx, sequence),
            // The drawn time stands for all ticks of the timer, so that the end can race with any message.
            (ChildStep::Idle, Stage::Up) if may_fail && idle::is_over(u8::MAX, it.mailbox.len()) => {
                cx.count("child_idle");
                Some(Outcome::Event(ChildEvent::Idle))
            }
            _ => None,
        }
    }

    /// The callbacks that return in this step. None do if the step is outdated.
    pub(super) fn returning_callbacks(&self, sequence: u64, step: ChildStep) -> &'static [Callback] {
        let Some(it) = self.instances.get(&sequence) else { return &[] };
        match (step, it.stage) {
            (ChildStep::Up, Stage::Starting) if it.standby => &[Callback::Start],
            (ChildStep::Up, Stage::Starting) => &[Callback::Start, Callback::BeginServing],
            (ChildStep::StateAdopted, Stage::Up) if it.standby => &[Callback::AcceptHandover],
            (ChildStep::ServingBegun, Stage::Up | Stage::Stopping) if !it.is_handling => &[Callback::BeginServing],
            _ => &[],
        }
    }

    /// Postpones the return of a callback to the time `until`.
    pub(super) fn hang(&mut self, cx: &mut Context<'_>, sequence: u64, step: ChildStep, until: u64) {
        let Some(it) = self.instances.get_mut(&sequence) else { return };
        it.is_in_callback = true;
        it.schedule(cx, until - cx.now, step);
    }

    pub(super) fn fail_start(&mut self, sequence: u64) -> Option<Outcome> {
        self.end(sequence, ChildEvent::StartFailed { reason: "told to fail".into() })
    }

    /// Makes an instance exit with an error, if it is up.
    pub(super) fn fail(&mut self, sequence: u64) -> Option<Outcome> {
        self.up(sequence)?;
        self.exit(sequence, ExitReason::Error("told to fail".into()))
    }

    pub(super) fn exit(&mut self, sequence: u64, reason: ExitReason) -> Option<Outcome> {
        self.end(sequence, ChildEvent::Exited { reason })
    }

    fn end(&mut self, sequence: u64, event: ChildEvent) -> Option<Outcome> {
        let mut it = self.instances.remove(&sequence)?;
        Some(Outcome::Ended { event, unhandled: it.give_up_mailbox() })
    }

    /// The children whose instances are in the midst of a start, a handover, a merge or a stop.
    pub(crate) fn in_transition(&self) -> impl Iterator<Item = &ChildId> {
        let is_steady = |it: &Instance| it.stage == Stage::Up && it.serves() && it.incoming_state.is_none();
        self.instances.values().filter(move |it| !is_steady(it)).map(|it| &it.id)
    }

    /// Returns an event that reaches the node at once. An event is late if it has a `fault`, or follows a late one.
    pub(super) fn report(
        &mut self,
        cx: &mut Context<'_>,
        sequence: u64,
        event: ChildEvent,
        fault: Option<Roll>,
    ) -> Option<ChildEvent> {
        if fault.is_none() && self.delayed_events.is_empty() {
            return Some(event);
        }

        cx.count_if(fault.is_some(), "told_late");
        self.delayed_until = self
            .delayed_until
            .max(cx.now + fault.map_or(0, |mut it| it.span(10, MAX_EVENT_DELAY)));
        self.delayed_events.push_back((sequence, event));
        cx.queue
            .push(self.delayed_until, Event::Task(self.process, Task::DelayedChildReport));
        None
    }

    pub(super) fn next_delayed_event(&mut self) -> Option<(u64, ChildEvent)> {
        self.delayed_events.pop_front()
    }
}

impl Instance {
    /// The random draw that decides the faults at the instance's next `occasion`.
    fn roll(&self, cx: &mut Context<'_>, occasion: Occasion) -> Roll {
        cx.dice.roll(occasion, self.process.0, self.id.as_str())
    }

    /// The rate of a fault that is `chronic` in that share of the children, and has the `usual` rate in the others.
    fn rate(&self, cx: &Context<'_>, chronic: u32, usual: u32) -> u32 {
        if cx.dice.is_always_faulty(self.id.as_str(), chronic) {
            NEARLY_ALWAYS
        } else {
            usual
        }
    }

    fn schedule(&self, cx: &mut Context<'_>, after: u64, step: ChildStep) {
        cx.schedule(after, Event::Task(self.process, Task::Child(self.sequence, step)));
    }

    fn come_up(&mut self, cx: &mut Context<'_>, broken: &Breakages) -> Outcome {
        let mut roll = self.roll(cx, Occasion::Up);
        let faults = cx.child_faults;
        let rate = self.rate(cx, faults.crash_looping, faults.ends_in_error);
        let error = cx.dice.occurs(&roll, QuirkKind::EndsInError, rate);
        let content = cx.dice.occurs(&roll, QuirkKind::EndsContent, faults.ends_normally);
        let after = roll.span(1_000, 20_000_000);
        let takes = roll.span(20, 5_000);
        self.stage = if self.is_stop_requested { Stage::Stopping } else { Stage::Up };

        if self.is_stop_requested {
            self.schedule(cx, takes, ChildStep::Stopped);
        } else if broken.exits(self.process.0, &self.id) {
            self.schedule(cx, takes, ChildStep::Error);
        } else if error || content {
            self.schedule(cx, after, if error { ChildStep::Error } else { ChildStep::Done });
        }

        Outcome::Up { serves: !self.standby }
    }
}

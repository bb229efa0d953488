//! The driver of children on each host: instances that start, serve, answer, fail and end, all on virtual time.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::ExitReason;
use process_hub_core::driver::ChildEvent;
use process_hub_core::spec::ChildSpec;

use super::World;
use super::event::{ChildStep, Event};
use super::host::{Arrival, RunningInstance, Stage};
use super::quirks::{Occasion, QuirkKind, Roll};
use crate::base::HostId;
use crate::base::names::{child_id, hub_id};
use crate::oracles::seen::Seen;

/// The fault rate of children that are chronically failing or slow, in millionths.
pub(super) const NEARLY_ALWAYS: u32 = 800_000;

/// The rates of child faults, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChildFaults {
    pub(crate) start_fails: u32,
    pub(crate) start_slow: u32,
    /// A child takes seconds to start. The hang ends when the faults do.
    pub(crate) start_hangs: u32,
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
    /// A hook handler sends a request while it handles the event.
    pub(crate) hook_requests: u32,
    /// The driver delays an instance's event, and all later child events on that host.
    pub(crate) event_delayed: u32,
    /// Callers watch an instance.
    pub(crate) watched: u32,
    /// An instance has an idle time.
    pub(crate) idles: u32,
}

impl World {
    pub(crate) fn start_child(&mut self, host: HostId, incarnation: u32, running: RunningInstance, sequence: u64) {
        let mut roll = self.dice.roll(Occasion::Start, host, running.id.as_str());
        let slow = self.dice.occurs(&roll, QuirkKind::StartSlow, self.child_faults.start_slow);
        let fails = self.dice.occurs(&roll, QuirkKind::StartFails, self.child_faults.start_fails);
        let fails = fails || self.hosts[host].starts_fail || self.cannot_read(host, &running.id);
        let fails = fails || self.breakages.fails_start(host, &running.id);
        let hangs = self.dice.occurs(&roll, QuirkKind::StartHangs, self.child_faults.start_hangs);
        let takes = match (hangs, slow) {
            (true, _) => roll.span(1_000_000, 10_000_000),
            (_, true) => roll.span(10_000, 400_000),
            _ => roll.span(20, 2_000),
        };
        if slow {
            self.count("child_slow_start");
        }
        if hangs {
            self.count("child_hangs_on_start");
        }
        let step = if fails { ChildStep::Fail } else { ChildStep::Up };
        let running = RunningInstance { hangs_on_start: hangs, ..running };
        let Some(this) = &mut self.hosts[host].process else { return };
        this.instances.insert(sequence, running);
        self.draw_monitors(host, sequence);
        self.queue.push(self.now + takes, Event::Child { host, incarnation, sequence, step });
    }

    /// Lets the children on `host` that hang while starting finish their start. They fail instead if the host's
    /// `starts_fail` is set. Busy children stop deferring their moves.
    pub(crate) fn end_hangs(&mut self, host: HostId) {
        self.defer_moves(host, Duration::ZERO);
        let fails = self.hosts[host].starts_fail;
        let Some(process) = &self.hosts[host].process else { return };
        let hanging =
            process.instances.iter().filter(|(_, running)| running.hangs_on_start && running.stage == Stage::Starting);
        for (sequence, _) in hanging {
            let step = if fails { ChildStep::Fail } else { ChildStep::Up };
            self.queue
                .push(self.now + 1, Event::Child { host, incarnation: process.number, sequence: *sequence, step });
        }
    }

    /// Lets the instances that are up on `host` defer their moves for up to `limit`. Zero ends their deferrals.
    pub(crate) fn defer_moves(&mut self, host: HostId, limit: Duration) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let mut asking = Vec::new();
        for (sequence, running) in &mut process.instances {
            if running.hub == hub_id() && (running.defers_move || running.stage == Stage::Up && !limit.is_zero()) {
                running.defers_move = !limit.is_zero();
                asking.push(*sequence);
            }
        }
        for sequence in asking {
            self.count("child_defers_move");
            self.defer_arrival(host, Arrival::DeferMove { sequence, limit });
        }
    }

    /// Simulates the user's alter handlers, which may change the spec before an instance starts.
    pub(crate) fn alter_child(&mut self, host: HostId, incarnation: u32, sequence: u64, spec: Arc<ChildSpec>) {
        let mut roll = self.dice.roll(Occasion::Alter, host, spec.id.as_str());
        if self.dice.occurs(&roll, QuirkKind::AlterHangs, self.child_faults.alter_lost) {
            return self.count("alter_handler_hangs");
        }
        let alters = self.dice.occurs(&roll, QuirkKind::Altered, self.child_faults.altered);
        let takes = roll.span(20, 100_000);
        let badly = alters && self.dice.occurs(&roll, QuirkKind::AlteredBadly, self.child_faults.altered_badly);
        let spec = if badly {
            self.count("child_altered_badly");
            Arc::new(ChildSpec { id: child_id(usize::MAX), ..ChildSpec::clone(&spec) })
        } else if alters {
            self.count("child_altered");
            let metadata = spec.metadata.clone().with("altered", "yes");
            Arc::new(ChildSpec::clone(&spec).metadata(metadata))
        } else {
            spec
        };
        let Some(this) = &mut self.hosts[host].process else { return };
        this.pending_altered_specs.insert(sequence, spec);
        self.queue.push(self.now + takes, Event::Child { host, incarnation, sequence, step: ChildStep::Altered });
    }

    pub(crate) fn stop_child(&mut self, host: HostId, incarnation: u32, sequence: u64, deadline: Duration) {
        let Some(mut roll) = self.fault_roll(Occasion::Stop, host, sequence) else { return };
        let hangs = self.dice.occurs(&roll, QuirkKind::HangsOnStop, self.child_faults.hangs_on_stop);
        let (gives_up, takes) = (roll.coin(), roll.span(20, 5_000));
        let deadline = self.hosts[host].clock.true_duration(deadline);
        let Some(this) = &mut self.hosts[host].process else { return };
        let Some(running) = this.instances.get_mut(&sequence) else { return };
        let (step, after) = match running.stage {
            Stage::Stopping => return,
            Stage::Starting if gives_up => (ChildStep::GiveUp, takes.min(deadline)),
            Stage::Starting => {
                running.is_stop_requested = true;
                // Like the real driver, kill an instance that is still starting at the deadline.
                let killed = Event::Child { host, incarnation, sequence, step: ChildStep::Killed };
                return self.queue.push(self.now + deadline, killed);
            }
            Stage::Up if hangs => (ChildStep::Killed, deadline),
            Stage::Up => (ChildStep::Stopped, takes.min(deadline)),
        };
        running.stage = Stage::Stopping;
        if hangs {
            self.count("child_hangs_on_stop");
        }
        self.queue.push(self.now + after, Event::Child { host, incarnation, sequence, step });
    }

    pub(crate) fn child_step(&mut self, host: HostId, incarnation: u32, sequence: u64, step: ChildStep) {
        let may_fail = self.has_random_faults();
        let Some(this) = self.hosts[host].process.as_mut().filter(|this| this.number == incarnation) else { return };
        // While the host is stalled, postpone the step: a stall freezes the host's children as well as its node.
        if self.observer.truth.hosts[host].stalled {
            // Check again within 10 ms, because the pause may end early.
            let until = self.hosts[host].busy_until.clamp(self.now + 1, self.now + 10_000);
            return self.queue.push(until, Event::Child { host, incarnation, sequence, step });
        }
        if step == ChildStep::Altered {
            let Some(spec) = this.pending_altered_specs.remove(&sequence) else { return };
            let event = ChildEvent::Altered { spec };
            return self.send_child_event(host, Arrival::Child { hub: hub_id(), sequence, event });
        }
        let Some(running) = this.instances.get_mut(&sequence) else { return };
        match (step, running.stage) {
            (ChildStep::Up, Stage::Starting) => self.child_up(host, incarnation, sequence),
            (ChildStep::Fail, Stage::Starting) => {
                self.count("child_start_fails");
                self.child_gone(host, sequence, ChildEvent::StartFailed { reason: "told to fail".into() });
            }
            (ChildStep::GiveUp, Stage::Stopping) => {
                self.child_gone(host, sequence, ChildEvent::StartFailed { reason: "stopped while it started".into() });
            }
            (ChildStep::Killed, Stage::Starting) => {
                let event = ChildEvent::StartFailed { reason: "killed as it started".into() };
                self.child_gone(host, sequence, event);
            }
            // Like the real driver, let an instance finish its current message.
            (ChildStep::Stopped, Stage::Stopping) if running.is_handling => {
                self.queue.push(self.now + 100, Event::Child { host, incarnation, sequence, step });
            }
            (ChildStep::Stopped, Stage::Stopping) => self.child_exits(host, sequence, ExitReason::Shutdown),
            (ChildStep::Killed, Stage::Stopping) => self.child_exits(host, sequence, ExitReason::Killed),
            // A scheduled exit is skipped in a quiet phase, and once the faults are over.
            (ChildStep::Done, Stage::Up) if may_fail => {
                let (hub, event) = (running.hub.clone(), ChildEvent::Ending { reason: ExitReason::Normal });
                self.count("child_ends_content");
                self.send_child_event(host, Arrival::Child { hub, sequence, event });
                self.child_exits(host, sequence, ExitReason::Normal);
            }
            (ChildStep::Error, Stage::Up) if may_fail || self.breakages.exits(host, &running.id) => {
                self.count("child_ends_in_error");
                self.child_exits(host, sequence, ExitReason::Error("told to fail".into()));
            }
            (ChildStep::Handle, Stage::Up | Stage::Stopping) => self.handle_message(host, incarnation, sequence),
            (ChildStep::SnapshotReady { attempt }, Stage::Up) => {
                self.finish_snapshot(host, incarnation, sequence, attempt)
            }
            (ChildStep::StateAdopted, Stage::Up) => self.finish_adoption(host, incarnation, sequence),
            (ChildStep::Idle, Stage::Up) if may_fail && running.mailbox.is_empty() => self.report_idle(host, sequence),
            _ => {}
        }
    }

    fn child_up(&mut self, host: HostId, incarnation: u32, sequence: u64) {
        let Some(mut roll) = self.fault_roll(Occasion::Up, host, sequence) else { return };
        let sick = self.dice.is_always_faulty(&roll.subject, self.child_faults.crash_looping);
        let fails = if sick { NEARLY_ALWAYS } else { self.child_faults.ends_in_error };
        let error = self.dice.occurs(&roll, QuirkKind::EndsInError, fails);
        let content = self.dice.occurs(&roll, QuirkKind::EndsContent, self.child_faults.ends_normally);
        let (after, takes) = (roll.span(1_000, 20_000_000), roll.span(20, 5_000));
        let Some(this) = &mut self.hosts[host].process else { return };
        let Some(running) = this.instances.get_mut(&sequence) else { return };
        let doomed = running.is_stop_requested;
        running.stage = if doomed { Stage::Stopping } else { Stage::Up };
        let (hub, standby) = (running.hub.clone(), running.standby);
        if doomed {
            self.queue.push(self.now + takes, Event::Child { host, incarnation, sequence, step: ChildStep::Stopped });
        } else if self.breakages.exits(host, &running.id) {
            self.queue.push(self.now + takes, Event::Child { host, incarnation, sequence, step: ChildStep::Error });
        } else if error || content {
            let step = if error { ChildStep::Error } else { ChildStep::Done };
            self.queue.push(self.now + after, Event::Child { host, incarnation, sequence, step });
        }
        if !standby {
            self.notify_oracles(&Seen::Serving { host, sequence });
        }
        self.send_child_event(host, Arrival::Child { hub, sequence, event: ChildEvent::Started });
        self.draw_monitors(host, sequence);
        self.draw_idle_time(host, incarnation, sequence);
    }

    /// Returns the random draw (`Roll`) that decides the faults at an instance's next `occasion`, or `None` if the
    /// instance does not exist.
    pub(crate) fn fault_roll(&mut self, occasion: Occasion, host: HostId, sequence: u64) -> Option<Roll> {
        let running = self.hosts[host].process.as_ref()?.instances.get(&sequence)?;
        Some(self.dice.roll(occasion, host, running.id.as_str()))
    }

    fn child_exits(&mut self, host: HostId, sequence: u64, reason: ExitReason) {
        self.child_gone(host, sequence, ChildEvent::Exited { reason });
    }

    fn child_gone(&mut self, host: HostId, sequence: u64, event: ChildEvent) {
        let Some(this) = &mut self.hosts[host].process else { return };
        let Some(running) = this.instances.remove(&sequence) else { return };
        self.draw_monitors(host, sequence);
        self.notify_oracles(&Seen::Ended { host, sequence });
        // Report the queued messages as unhandled, except for the one in progress: a real instance may have begun to
        // handle it.
        let queued: Vec<_> = running.mailbox.into_iter().skip(usize::from(running.is_handling)).collect();
        if !queued.is_empty() {
            let event = ChildEvent::Unhandled { queued };
            self.send_child_event(host, Arrival::Child { hub: running.hub.clone(), sequence, event });
        }
        self.send_child_event(host, Arrival::Child { hub: running.hub, sequence, event });
    }

    /// Makes an instance exit with an error now. Returns false if it is not up.
    pub(crate) fn fail_child(&mut self, host: HostId, sequence: u64) -> bool {
        let Some(this) = &self.hosts[host].process else { return false };
        if this.instances.get(&sequence).is_none_or(|running| running.stage != Stage::Up) {
            return false;
        }
        self.child_exits(host, sequence, ExitReason::Error("told to fail".into()));
        true
    }
}

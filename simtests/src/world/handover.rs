//! Simulates the handlers, states and handovers of children, including failed calls and failed handovers.

use bytes::Bytes;
use process_hub_core::driver::ChildEvent;
use process_hub_core::{Queued, StateUse};

use super::World;
use super::child::NEARLY_ALWAYS;
use super::event::{ChildStep, Event};
use super::host::{Arrival, RunningInstance, Stage};
use super::mail::is_of_burst;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;
use crate::oracles::payload::{SimState, operation_of, reply_to};
use crate::oracles::seen::Seen;

impl World {
    pub(super) fn up_child(&mut self, host: HostId, incarnation: u32, sequence: u64) -> Option<&mut RunningInstance> {
        let this = self.hosts[host].process.as_mut().filter(|this| this.number == incarnation)?;
        this.instances.get_mut(&sequence).filter(|running| running.stage == Stage::Up)
    }

    /// Starts to handle the next message, unless the instance is busy, snapshotting, frozen or on standby.
    pub(crate) fn begin_next_message(&mut self, host: HostId, incarnation: u32, sequence: u64) {
        let Some(running) = self.up_child(host, incarnation, sequence) else { return };
        let may = !running.is_handling && running.snapshot_attempt.is_none() && !running.frozen && !running.standby;
        if may && !running.mailbox.is_empty() {
            running.is_handling = true;
            let is_of_burst = running.mailbox.front().is_some_and(|message| is_of_burst(&message.payload));
            let takes = self.fault_roll(Occasion::Handle, host, sequence).map_or(0, |mut roll| roll.span(5, 3_000));
            let takes = if is_of_burst { takes.max(self.mail.setup.handling) } else { takes };
            self.queue.push(self.now + takes, Event::Child { host, incarnation, sequence, step: ChildStep::Handle });
        }
    }

    /// Finishes the current message, and replies if it is a call.
    pub(crate) fn handle_message(&mut self, host: HostId, incarnation: u32, sequence: u64) {
        let Some(roll) = self.fault_roll(Occasion::Call, host, sequence) else { return };
        let fails = self.dice.occurs(&roll, QuirkKind::CallFails, self.child_faults.call_fails);
        let Some(this) = self.hosts[host].process.as_mut() else { return };
        let Some(running) = this.instances.get_mut(&sequence) else { return };
        running.is_handling = false;
        let Some(Queued { call, payload }) = running.mailbox.pop_front() else { return };
        let operation = operation_of(&payload);
        running.handled_count += 1;
        running.operations.push(operation);
        let (hub, value) = (running.hub.clone(), running.handled_count);
        self.notify_oracles(&Seen::Applied { host, sequence, operation });
        self.check_room(host, sequence);
        if let Some(call) = call {
            if fails {
                self.count("call_fails");
            }
            let reply = if fails { Err("told to fail".into()) } else { Ok(reply_to(operation, value)) };
            self.send_child_event(host, Arrival::Child { hub, sequence, event: ChildEvent::Replied { call, reply } });
        }
        self.begin_next_message(host, incarnation, sequence);
    }

    /// Asks an instance for a snapshot of its state.
    pub(crate) fn request_snapshot(&mut self, host: HostId, incarnation: u32, sequence: u64, attempt: u32) {
        let faults = self.child_faults;
        let Some(mut roll) = self.fault_roll(Occasion::Freeze, host, sequence) else { return };
        let hangs = self.dice.occurs(&roll, QuirkKind::StateHangs, faults.state_hangs);
        let always = self.dice.is_always_faulty(&roll.subject, faults.slow_states);
        let slow =
            self.dice.occurs(&roll, QuirkKind::StateSlow, if always { NEARLY_ALWAYS } else { faults.state_slow });
        let takes = if slow { roll.span(30_000, 3_000_000) } else { roll.span(20, 3_000) };
        let Some(running) = self.up_child(host, incarnation, sequence) else { return };
        running.snapshot_attempt = Some(attempt);
        if hangs {
            return self.count("state_hangs");
        }
        if slow {
            self.count("state_slow");
        }
        let step = ChildStep::SnapshotReady { attempt };
        self.queue.push(self.now + takes, Event::Child { host, incarnation, sequence, step });
    }

    /// Completes a snapshot. The instance is then frozen and handles no messages.
    pub(crate) fn finish_snapshot(&mut self, host: HostId, incarnation: u32, sequence: u64, attempt: u32) {
        let faults = self.child_faults;
        let Some(mut roll) = self.fault_roll(Occasion::State, host, sequence) else { return };
        let refuses = self.dice.occurs(&roll, QuirkKind::StateRefused, faults.state_refused);
        let big = self.dice.occurs(&roll, QuirkKind::StateBig, faults.state_big);
        let len = if big { roll.span(300_000, 3_000_000) } else { roll.span(28, 2_000) };
        let stale = self.dice.occurs(&roll, QuirkKind::StateStale, faults.state_stale);
        let Some(running) = self.up_child(host, incarnation, sequence) else { return };
        if running.snapshot_attempt != Some(attempt) {
            if stale {
                let state = Ok(SimState { value: 0, source: (host, incarnation, sequence) }.encode(&[], 0));
                let event = ChildEvent::State { attempt, state, queued: Vec::new() };
                let arrival = Arrival::Child { hub: running.hub.clone(), sequence, event };
                self.count("state_stale");
                self.send_child_event(host, arrival);
            }
            return;
        }
        if running.is_handling {
            // Wait until the current message is handled.
            let step = ChildStep::SnapshotReady { attempt };
            return self.queue.push(self.now + 100, Event::Child { host, incarnation, sequence, step });
        }
        (running.snapshot_attempt, running.frozen) = (None, true);
        let queued: Vec<Queued> = running.mailbox.drain(..).collect();
        let (hub, state) =
            (running.hub.clone(), SimState { value: running.handled_count, source: (host, incarnation, sequence) });
        let state = state.encode(&running.operations, usize::try_from(len).unwrap_or(0));
        self.notify_oracles(&Seen::Frozen { host, sequence });
        if !queued.is_empty() {
            self.count("state_with_queue");
        }
        if queued.len() + 1 >= self.mailbox_capacity.max(2) {
            self.count("full_mailbox_moved");
        }
        self.count(if refuses { "state_refused" } else { "state_taken" });
        if big {
            self.count("state_big");
        }
        self.pack_belongings(host, sequence, attempt, &state);
        let state = if refuses { Err("told to refuse".into()) } else { Ok(state) };
        self.send_child_event(
            host,
            Arrival::Child { hub, sequence, event: ChildEvent::State { attempt, state, queued } },
        );
    }

    /// Lets a standby or frozen instance serve.
    pub(crate) fn serve_child(&mut self, host: HostId, incarnation: u32, sequence: u64) {
        let Some(running) = self.up_child(host, incarnation, sequence) else { return };
        let served = !running.standby && !running.frozen && running.snapshot_attempt.is_none();
        (running.standby, running.frozen, running.snapshot_attempt) = (false, false, None);
        if !served {
            self.notify_oracles(&Seen::Serving { host, sequence });
        }
        self.begin_next_message(host, incarnation, sequence);
    }

    /// Hands another instance's state to this instance.
    pub(crate) fn offer_state(&mut self, host: HostId, incarnation: u32, sequence: u64, state: Bytes, why: &StateUse) {
        let Some(mut roll) = self.fault_roll(Occasion::Give, host, sequence) else { return };
        let hangs = self.dice.occurs(&roll, QuirkKind::TakeHangs, self.child_faults.adopt_hangs);
        let faults = self.child_faults;
        let always = self.dice.is_always_faulty(&roll.subject, faults.slow_states);
        let slow = self.dice.occurs(&roll, QuirkKind::TakeSlow, if always { NEARLY_ALWAYS } else { faults.adopt_slow });
        let takes = if slow { roll.span(30_000, 5_000_000) } else { roll.span(20, 5_000) };
        let Some(running) = self.up_child(host, incarnation, sequence) else { return };
        running.incoming_state = Some((state, *why != StateUse::Handover));
        if hangs {
            return self.count("take_hangs");
        }
        if slow {
            self.count("take_slow");
        }
        self.queue.push(self.now + takes, Event::Child { host, incarnation, sequence, step: ChildStep::StateAdopted });
    }

    /// Completes a handover: the instance adopts, merges or refuses the state.
    pub(crate) fn finish_adoption(&mut self, host: HostId, incarnation: u32, sequence: u64) {
        let Some(roll) = self.fault_roll(Occasion::Take, host, sequence) else { return };
        let refuses = self.dice.occurs(&roll, QuirkKind::TakeRefused, self.child_faults.adopt_refused);
        let Some(running) = self.up_child(host, incarnation, sequence) else { return };
        let Some((state, merge)) = running.incoming_state.take() else { return };
        let hub = running.hub.clone();
        let state = SimState::decode(&state).filter(|_| !refuses);
        if let Some((state, ref operations)) = state {
            running.handled_count = if merge { running.handled_count.max(state.value) } else { state.value };
            running.operations.retain(|own| merge && !operations.contains(own));
            running.operations.extend(operations);
            self.count(if merge { "state_merged" } else { "state_given" });
            self.notify_oracles(&Seen::StateAdopted { host, sequence, state, operations, merge });
        } else {
            self.count("take_refused");
        }
        let result = if state.is_some() { Ok(()) } else { Err("told to refuse".into()) };
        self.send_child_event(host, Arrival::Child { hub, sequence, event: ChildEvent::StateTaken { result } });
    }
}

//! Connects each host's children to its node and to the oracles.

use std::time::Duration;

use process_hub_core::__private::HubExt;
use process_hub_core::Hub;
use process_hub_core::driver::{ChildEvent, ExitReason};
use process_hub_core::id::ChildId;

use super::World;
use super::child::Outcome;
use super::context::context;
use super::event::ChildStep;
use super::host::Arrival;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;
use crate::oracles::seen::Seen;

impl World {
    pub(super) fn start_child(&mut self, host: HostId, sequence: u64, id: &ChildId, standby: bool) {
        let fails = self.hosts[host].starts_fail || self.cannot_read(host, id) || self.breakages.fails_start(host, id);
        self.draw_monitors(host, sequence);
        self.hosts[host]
            .children
            .start(context!(self), sequence, id.clone(), standby, fails);
    }

    pub(super) fn serve_child(&mut self, host: HostId, sequence: u64) {
        if self.hosts[host].children.serve(sequence) {
            self.note_serving(host, sequence);
            self.notify_oracles(&Seen::Serving { host, sequence });
        }
        self.begin_next_message(host, sequence);
    }

    pub(super) fn begin_next_message(&mut self, host: HostId, sequence: u64) {
        self.hosts[host]
            .children
            .begin_next_message(context!(self), sequence, self.mail.setup.handling);
    }

    /// Ends the deferrals and the hanging starts on `host`.
    pub(super) fn end_hangs(&mut self, host: HostId) {
        self.defer_moves(host, Duration::ZERO);
        self.hosts[host]
            .children
            .end_hangs(context!(self), self.hosts[host].starts_fail);
    }

    /// Lets the instances that are up on `host` defer their moves for up to `limit`, or every other one for its
    /// running work. Zero ends their deferrals.
    pub(super) fn defer_moves(&mut self, host: HostId, limit: Duration) {
        for sequence in self.hosts[host].children.defer_moves(!limit.is_zero()) {
            self.count("child_defers_move");
            if sequence % 2 == 0 {
                self.send_child_event(host, sequence, ChildEvent::Working { has_work: !limit.is_zero() });
            } else {
                self.defer_arrival(host, Arrival::DeferMove { sequence, limit });
            }
        }
    }

    /// Makes an instance exit with an error now. Returns false if it is not up.
    pub(crate) fn fail_child(&mut self, host: HostId, sequence: u64) -> bool {
        self.hosts[host]
            .children
            .fail(sequence)
            .map(|outcome| self.pass_on(host, sequence, outcome))
            .is_some()
    }

    /// Ends the idle time of a child's instance now.
    pub(crate) fn report_idle(&mut self, host: HostId, id: &ChildId) {
        if let Some(sequence) = self.hosts[host].children.sequence_of(id) {
            self.send_child_event(host, sequence, ChildEvent::Idle);
        }
    }

    pub(super) fn child_step(&mut self, host: HostId, sequence: u64, step: ChildStep) {
        if self.strike_callback(host, sequence, step) {
            return;
        }

        if let Some(outcome) = self.hosts[host].children.step(context!(self), sequence, step, &self.breakages) {
            self.pass_on(host, sequence, outcome);
        }
    }

    /// The oracles come first, because the node may act on an event at once.
    pub(super) fn pass_on(&mut self, host: HostId, sequence: u64, outcome: Outcome) {
        match outcome {
            Outcome::Event(event) => self.send_child_event(host, sequence, event),
            Outcome::Up { serves } => {
                if serves {
                    self.note_serving(host, sequence);
                    self.notify_oracles(&Seen::Serving { host, sequence });
                }
                self.send_child_event(host, sequence, ChildEvent::Started);
                self.draw_monitors(host, sequence);
                self.draw_idle_time(host, sequence);
            }
            Outcome::Ending => {
                self.send_child_event(host, sequence, ChildEvent::Ending { reason: ExitReason::Normal });
                let Some(ended) = self.hosts[host].children.exit(sequence, ExitReason::Normal) else { return };
                self.pass_on(host, sequence, ended);
            }
            Outcome::Ended { event, unhandled } => {
                self.draw_monitors(host, sequence);
                self.notify_oracles(&Seen::Ended { host, sequence });
                self.return_mailbox(host, sequence, unhandled);
                self.send_child_event(host, sequence, event);
            }
            Outcome::Handled { operation, reply } => {
                self.notify_oracles(&Seen::Applied { host, sequence, operation });
                let round = self.hub(host).map_or(0, Hub::change_round);
                if let Some(event) = self.hosts[host].children.report_change(sequence, round) {
                    self.send_child_event(host, sequence, event);
                }

                self.check_room(host, sequence);
                if let Some(event) = reply {
                    let event = self.unless_expired(host, sequence, event);
                    self.send_child_event(host, sequence, event);
                }
                self.begin_next_message(host, sequence);
            }
            Outcome::Frozen { id, attempt, state, refuses, queued } => {
                self.notify_oracles(&Seen::Frozen { host, sequence });
                if queued.len() + 1 >= self.mailbox_capacity.max(2) {
                    self.count("full_mailbox_moved");
                }
                if let Some(belongings) = self.pack_belongings(host, &id, &state) {
                    self.send_child_event(host, sequence, ChildEvent::Belongings { attempt, belongings });
                }

                let state = if refuses { Err("told to refuse".into()) } else { Ok(state) };
                self.send_child_event(host, sequence, ChildEvent::State { attempt, state, queued });
            }
            Outcome::Adopted { state, ref operations, merge } => {
                self.notify_oracles(&Seen::StateAdopted { host, sequence, state, operations, merge });
                self.send_child_event(host, sequence, ChildEvent::StateTaken { result: Ok(()) });
            }
        }
    }

    /// Holds a reply back if its caller has given up, as a closed responder does.
    fn unless_expired(&self, host: HostId, sequence: u64, event: ChildEvent) -> ChildEvent {
        let ChildEvent::Replied { call, .. } = &event else { return event };
        match self.hub(host).and_then(|hub| hub.call_deadline(sequence, call)) {
            Some(deadline) if deadline < self.hosts[host].clock.at(self.now) => {
                ChildEvent::Expired { call: call.clone() }
            }
            _ => event,
        }
    }

    /// Delivers a child event to its node, sometimes only after the node has made other decisions.
    pub(super) fn send_child_event(&mut self, host: HostId, sequence: u64, event: ChildEvent) {
        let rate = if self.healed { 0 } else { self.child_faults.event_delayed };
        let fault = self.dice.roll_for(QuirkKind::ToldLate, rate, Occasion::ChildEvent, host, "");
        if !self.is_up(host) {
            return;
        }

        let Some(event) = self.hosts[host].children.report(context!(self), sequence, event, fault) else { return };
        self.arrive(host, Arrival::Child { hub: self.hub_id().clone(), sequence, event });
    }

    pub(super) fn deliver_delayed_event(&mut self, host: HostId) {
        let Some((sequence, event)) = self.hosts[host].children.next_delayed_event() else { return };
        self.arrive(host, Arrival::Child { hub: self.hub_id().clone(), sequence, event });
    }
}

//! Records a run's history for the viewer. When disabled, it costs only an `Option` check.

use process_hub_core::Node;
use process_hub_core::driver::{Effect, Input, Packet};
use process_hub_core::internals::Message;
use process_hub_history::viewer::{About, History, Recorder, What};

use crate::base::HostId;
use crate::oracles::seen::{Seen, Violation};

/// Turns the simulator's observations into a history.
#[derive(Debug)]
pub(crate) struct HistoryTap(Recorder);

/// The number of the lane (a node's timeline in the viewer) that shows a host. It equals the host's index.
fn lane(host: HostId) -> u32 {
    u32::try_from(host).unwrap_or(u32::MAX)
}

impl HistoryTap {
    pub(crate) fn new(about: About) -> Self {
        Self(Recorder::new(about))
    }

    /// Records an event that is not a node's input or effect, such as a crash or a cut link.
    pub(crate) fn see(&mut self, now: u64, seen: &Seen<'_>) {
        let tap = &mut self.0;
        match *seen {
            Seen::Booted { host, member, .. } => {
                tap.happens(now, lane(host), What::Boot, &format!("boots as {member}"), None)
            }
            Seen::Died { host } => tap.happens(now, lane(host), What::Crash, "its process ends", None),
            Seen::Stalled { host, on: true } => tap.happens(now, lane(host), What::Pause, "handles nothing", None),
            Seen::Stalled { host, on: false } => tap.happens(now, lane(host), What::Resume, "goes on", None),
            Seen::Cut { from, to, on } => tap.cut(now, lane(from), lane(to), on),
            Seen::Serving { host, sequence } => {
                tap.happens(now, lane(host), What::Up, &format!("instance {sequence} is up"), Some(sequence));
            }
            Seen::Ended { host, sequence } => {
                tap.happens(now, lane(host), What::Down, &format!("instance {sequence} has ended"), Some(sequence));
            }
            Seen::StateAdopted { host, sequence, state, merge, .. } => {
                let way = if merge { "merged" } else { "taken over" };
                let text = format!("instance {sequence} has {way} version {} of the state", state.value);
                tap.happens(now, lane(host), What::Child, &text, Some(sequence));
            }
            Seen::Healed { .. } => tap.phase(now, "the faults are over"),
            Seen::Converged => tap.phase(now, "all must have converged"),
            Seen::Finished => tap.phase(now, "over"),
            _ => {}
        }
    }

    /// Adds a lane (a node's timeline in the viewer) for a new host.
    pub(crate) fn join(&mut self, name: &str) {
        self.0.join(name);
    }

    pub(crate) fn begin(&mut self, now: u64, host: HostId, input: &Input) {
        self.0.begin_step(now, lane(host), input);
    }

    pub(crate) fn effect(&mut self, effect: &Effect) {
        self.0.add_effect(effect);
    }

    pub(crate) fn end(&mut self, node: Option<&Node>) {
        self.0.end(node);
    }

    pub(crate) fn sent(&mut self, now: u64, from: HostId, to: HostId, message: &Message) -> u64 {
        self.0.add_packet(now, lane(from), lane(to), &Packet(message.clone()))
    }

    pub(crate) fn arriving(&mut self, number: u64) {
        self.0.arriving(number);
    }

    pub(crate) fn lost(&mut self, now: u64, number: u64, why: &str) {
        self.0.lost(now, number, why);
    }

    /// Adds the violations and returns the complete history.
    pub(crate) fn finish(mut self, now: u64, violations: &[Violation]) -> History {
        for violation in violations {
            let host = violation.host.map(lane);
            let child = violation.child.as_deref();
            self.0.violation(violation.time, host, violation.oracle, child, &violation.text);
        }
        self.0.finish(now)
    }
}

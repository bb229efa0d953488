//! Names the inputs that no correct driver sends. The node handles them as any other, mostly by ignoring them.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::time::Duration;

use super::Node;
use crate::driver::{ChildEvent, Input, Request};
use crate::id::{HubId, Pid};
use crate::time::Time;

/// How much older than an earlier time a step's time may be. A driver may reuse a reading of its clock.
const MAX_CLOCK_REWIND: Duration = Duration::from_secs(1);

/// A mistake of the driver: see [`Node::breaches`]. `Display` describes the latest case, and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Breach {
    /// The kind of mistake.
    pub kind: BreachKind,
    /// How many inputs have made this kind of mistake.
    pub times: u64,
    text: String,
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The kinds of [`Breach`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BreachKind {
    /// The time of a step is more than a second before that of an earlier step.
    ClockWentBack,
    /// An input names a hub that this node has never opened.
    UnknownHub,
    /// An event names an instance that was never started, or reports a start or an end twice.
    UnknownInstance,
    /// [`Input::Persisted`] confirms a write that was never requested.
    UnknownWrite,
    /// [`Input::Disk`] does not come right before the request that opens its hub.
    MisplacedDisk,
}

impl Node {
    /// The mistakes of the driver so far, one entry for each kind. A correct driver keeps this list empty. The node
    /// logs the first, second, fourth and so on of each kind, at WARN.
    #[must_use]
    pub fn breaches(&self) -> &[Breach] {
        &self.breaches
    }

    #[cold]
    pub(super) fn check_clock(&mut self, now: Time) {
        let back = self.now.since(now);
        if back > MAX_CLOCK_REWIND {
            let text = format!("the clock has gone back by {back:?}, so leases last too long: use a monotonic clock");
            self.report_breach(BreachKind::ClockWentBack, text);
        }
    }

    /// Looks at an input before the node handles it. Messages, calls and their replies take the first arms.
    #[inline]
    pub(super) fn check_input(&mut self, input: &Input) {
        match input {
            Input::Tick | Input::Message { .. } | Input::Frame { .. } => {}
            Input::Child { event: ChildEvent::Replied { .. }, .. } => {}
            Input::Request { request, .. } if !matches!(request, Request::OpenHub(..)) => {}
            _ => self.check_rare_input(input),
        }
    }

    fn check_rare_input(&mut self, input: &Input) {
        match input {
            Input::Disk { hub, .. } => self.check_disk(hub, true),
            Input::Request { request: Request::OpenHub(config, _), .. } => self.check_disk(&config.id, false),
            Input::Link(_) => self.effect_tracker.end_answered_wait(input),
            Input::Child { hub, .. }
            | Input::Altering { hub, .. }
            | Input::Load { hub, .. }
            | Input::Unreadable { hub, .. }
            | Input::DeferMove { hub, .. }
            | Input::Cancel { hub, .. }
            | Input::Persisted { hub, .. }
            | Input::Datagram { hub, .. }
            | Input::Dropped { hub, .. }
            | Input::CastsOwed { hub, .. }
            | Input::CutOff { hub, .. }
            | Input::Account { hub, .. }
            | Input::Abandoned { hub }
            | Input::HandlerLimits { hub, .. }
            | Input::CannotRun { hub, .. } => self.check_hub_input(hub, input),
            Input::ServiceOpen | Input::ServiceEnded { .. } => {}
            Input::Tick | Input::Message { .. } | Input::Frame { .. } | Input::Request { .. } | Input::Search(_) => {}
        }
    }

    /// Checks the announcement of a disk for `hub`, or the request to open `hub`.
    fn check_disk(&mut self, hub: &HubId, is_announcement: bool) {
        let unused = self
            .next_hub_disk
            .as_ref()
            .map(|(of, _)| of)
            .filter(|of| *of != hub && !self.hubs.contains_key(*of));
        let late = Some(hub).filter(|hub| is_announcement && self.hubs.contains_key(*hub));
        if let Some(hub) = late.or(unused) {
            let text = format!("`Input::Disk` for hub `{hub}` is ignored: send it right before that hub's `OpenHub`");
            self.report_breach(BreachKind::MisplacedDisk, text);
        }
    }

    fn check_hub_input(&mut self, id: &HubId, input: &Input) {
        let Some(hub) = self.hubs.get(id) else {
            // Answers may still be under way when a hub closes, and a node that leaves refuses to open hubs.
            if !self.closed_hubs.contains(id) && self.leaving.is_none() {
                let text = format!("an input for hub `{id}` is ignored: open the hub first, or check its name");
                self.report_breach(BreachKind::UnknownHub, text);
            }
            return;
        };

        self.effect_tracker.end_answered_wait(input);
        match input {
            Input::Persisted { number, .. } if !(1..=hub.last_requested_write()).contains(number) => {
                let text = format!(
                    "`Input::Persisted` confirms write {number} of hub `{id}`, which has requested {}: copy the number \
                     from `Effect::Persist`",
                    hub.last_requested_write()
                );
                self.report_breach(BreachKind::UnknownWrite, text);
            }
            Input::Child { sequence, event, .. } => {
                let supervisor = hub.supervisor();
                let runs = || supervisor.get(*sequence).is_some_and(|local| !local.is_placeholder());
                let (name, fits) = match event {
                    ChildEvent::Started => ("Started", supervisor.is_starting(*sequence)),
                    ChildEvent::StartFailed { .. } => ("StartFailed", runs()),
                    ChildEvent::Exited { .. } => ("Exited", runs()),
                    _ => return self.check_sequence(id, *sequence),
                };

                if !fits {
                    let text = format!(
                        "`ChildEvent::{name}` fits no instance {sequence} in hub `{id}`: report each start and end \
                         once, under the `pid.sequence` of its `Effect::Start`"
                    );
                    self.report_breach(BreachKind::UnknownInstance, text);
                }
            }
            Input::DeferMove { sequence, .. } => self.check_sequence(id, *sequence),
            _ => {}
        }
    }

    /// Checks that the hub has ever had this instance. An event may arrive after its instance has ended.
    pub(super) fn check_sequence(&mut self, id: &HubId, sequence: u64) {
        let Some(last) = self.hubs.get(id).map(|hub| hub.supervisor().last_sequence()) else { return };
        if !(1..=last).contains(&sequence) && sequence != Pid::SERVICES {
            let text = format!("hub `{id}` has never had an instance {sequence}: copy the sequence from the effect");
            self.report_breach(BreachKind::UnknownInstance, text);
        }
    }

    #[cold]
    fn report_breach(&mut self, kind: BreachKind, text: String) {
        let earlier = self.breaches.iter().position(|breach| breach.kind == kind);
        let times = earlier.map_or(0, |at| self.breaches[at].times) + 1;
        if times.is_power_of_two() {
            crate::util::log::warn!(times, "the driver breaks its contract: {text}");
        }

        match earlier {
            Some(at) => self.breaches[at] = Breach { kind, times, text },
            None => self.breaches.push(Breach { kind, times, text }),
        }
    }
}

//! The children of the test, which record all that happens to them.

use std::collections::BTreeMap;
use std::string::ToString;
use std::vec::Vec;
use std::{format, vec};

use process_hub_core::Time;
use process_hub_core::driver::StopReason;
use process_hub_core::id::{ChildId, Pid};
use process_hub_core::spec::ChildSpec;
use process_hub_history::checks::contract::{Faults, Premises};
use process_hub_history::checks::{Checker, Event};

use super::Rule;
use super::case::CHILD_NAMES;
use super::failure::BrokenRule;
use super::history::History;
use super::story::{Action, Story};
use crate::{BoxError, Children, Instance, WatchChanges};

/// One of the test's children. Its state is the list of the messages that it has handled.
#[derive(Debug)]
pub struct Probe {
    id: ChildId,
    pid: Pid,
    operations: Vec<u64>,
    has_watched: bool,
}

/// The test's [`Children`]. They are sometimes busy, and sometimes fail.
#[derive(Debug)]
pub struct Probes {
    pub(super) now: Time,
    pub(super) checker: Checker,
    pub(super) premises: Premises,
    pub(super) history: History,
    /// Whether the driver shows its deliveries, dropped messages and belongings.
    pub(super) sees_mail: bool,
    pub(super) deliveries: u64,
    pub(super) moved_states: u64,
    /// The messages that were sent while only planned acts had happened.
    pub(super) planned_messages: u64,
    /// How many instances have served again after they had saved their state.
    pub(super) aborted_moves: u64,
    pub(super) story: Story,
    /// The first rule that was broken.
    pub(super) broken: Option<BrokenRule>,
    pub(super) stages: BTreeMap<Pid, Stage>,
    pub(super) busy_until: Time,
    /// The method that fails at its next call.
    pub(super) failing_method: Option<&'static str>,
    /// Whether the next state that a loop's child saves is lost.
    pub(super) loses_snapshot: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The instance has never served. The time is when the test first saw its node list the instance as serving.
    Standby(Option<Time>),
    Serving,
    Frozen,
}

/// The number in a message, a reply or a child's arguments. No operation or start has the number 0.
pub(super) fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_le_bytes)
}

pub(super) fn start_of(spec: &ChildSpec) -> u64 {
    number(&spec.args)
}

/// Splits a state into the instance that saved it, and its operations.
fn decode(state: &[u8]) -> Result<(Pid, Vec<u64>), BoxError> {
    let mut words = str::from_utf8(state)?.split(' ');
    let saved_by = words.next().unwrap_or_default().parse()?;
    let operations = words.map(str::parse).collect::<Result<_, _>>()?;
    Ok((saved_by, operations))
}

impl Probes {
    pub(super) fn new(is_cold: bool) -> Self {
        let mut premises = Premises::new(Faults::Planned);
        premises.has_quorum = true;
        premises.moves_are_cold = is_cold;
        premises.some_hand_over = true;
        premises.all_hand_over = true;
        premises.accounts_for_casts = true;
        premises.reports_room = true;

        Self {
            now: Time::ZERO,
            checker: Checker::new(premises.checks()),
            premises,
            history: History::default(),
            sees_mail: false,
            deliveries: 0,
            moved_states: 0,
            planned_messages: 0,
            aborted_moves: 0,
            story: Story::default(),
            broken: None,
            stages: BTreeMap::new(),
            busy_until: Time::ZERO,
            failing_method: None,
            loses_snapshot: false,
        }
    }

    /// Turns off the checks whose premises the run is about to break.
    pub(super) fn change_premises(&mut self, change: impl FnOnce(&mut Premises)) {
        change(&mut self.premises);
        self.checker.keep_only(&self.premises.checks());
    }

    pub(super) fn record(&mut self, child: &ChildId, event: Event<'_>) {
        if let Err(violation) = self.checker.record(child, event) {
            self.broken.get_or_insert((Rule::Check(violation.check), violation.to_string()));
        }
    }

    fn log_action(&mut self, probe: &Probe, action: Action<'_>) {
        self.narrate(&probe.id, &probe.pid.node, action);
    }

    /// Fails once if `method` is the `failing_method`.
    fn attempt(&mut self, probe: &Probe, method: &str) -> Result<(), BoxError> {
        if self.failing_method != Some(method) {
            return Ok(());
        }

        self.failing_method = None;
        self.log_action(probe, Action::FailsByFault(method));
        Err("the test lets this fail".into())
    }
}

impl Children for Probes {
    type Child = Probe;

    fn start(&mut self, Instance { spec, pid, .. }: &Instance) -> Result<Probe, BoxError> {
        let probe = Probe {
            id: spec.id.clone(),
            pid: pid.clone(),
            operations: Vec::new(),
            has_watched: false,
        };
        self.attempt(&probe, "start")?;

        self.log_action(&probe, Action::Starts);
        self.stages.insert(pid.clone(), Stage::Standby(None));
        self.record(&spec.id, Event::Began { instance: pid, start: start_of(spec) });
        Ok(probe)
    }

    fn serve(&mut self, probe: &mut Probe, Instance { role, token, .. }: &Instance) {
        let previous = self.stages.insert(probe.pid.clone(), Stage::Serving);
        let was_frozen = previous == Some(Stage::Frozen);
        self.log_action(probe, if was_frozen { Action::Resumes } else { Action::Serves });
        self.record(&probe.id, Event::Serves { instance: &probe.pid, role: *role, token });
    }

    fn handle(&mut self, probe: &mut Probe, message: &[u8]) -> Result<Vec<u8>, BoxError> {
        let operation = number(message);
        let Probe { id, pid, .. } = &*probe;
        let when = match self.stages.get(pid) {
            Some(Stage::Serving) => None,
            Some(Stage::Frozen) => Some("after its state was taken: return the mailbox with `ChildEvent::State`"),
            _ => Some("before `Children::serve`: a standby must wait for `Effect::Serve`"),
        };
        if let Some(when) = when {
            self.broken
                .get_or_insert((Rule::NotFrozen, format!("{id} on {} handles a message {when}", pid.node)));
        }

        self.record(id, Event::Handled { instance: pid, operation });
        probe.operations.push(operation);
        Ok(message.to_vec())
    }

    fn save(&mut self, probe: &mut Probe) -> Result<Vec<u8>, BoxError> {
        self.stages.insert(probe.pid.clone(), Stage::Frozen);
        self.record(&probe.id, Event::Frozen { instance: &probe.pid });
        self.attempt(probe, "save")?;
        self.log_action(probe, Action::Saves(probe.operations.len()));

        let mut words = vec![probe.pid.to_string()];
        words.extend(probe.operations.iter().map(u64::to_string));
        Ok(words.join(" ").into())
    }

    fn load(&mut self, probe: &mut Probe, state: &[u8]) -> Result<(), BoxError> {
        self.attempt(probe, "load")?;
        if !state.is_empty() {
            let (_, operations) = decode(state)?;
            probe.operations = operations;
            self.record(&probe.id, Event::Adopted { instance: &probe.pid, state: &probe.operations });
        }
        self.log_action(probe, Action::Loads(probe.operations.len()));
        Ok(())
    }

    fn merge(&mut self, probe: &mut Probe, state: &[u8]) -> Result<(), BoxError> {
        let (from, operations) = decode(state)?;
        self.log_action(probe, Action::Merges(operations.len()));
        self.record(&probe.id, Event::Merged { instance: &probe.pid, from: &from, state: &operations });

        probe.operations.extend(operations);
        probe.operations.sort_unstable();
        probe.operations.dedup();
        Ok(())
    }

    fn stop(&mut self, probe: Probe, why: StopReason) {
        self.log_action(&probe, Action::Stops(why));
        self.stages.remove(&probe.pid);
        self.record(&probe.id, Event::Ended { instance: &probe.pid, by_itself: false });
    }

    /// Each probe watches the first child, so that its moves have belongings.
    fn update_watches(&mut self, probe: &mut Probe, changes: &mut WatchChanges) {
        if !core::mem::replace(&mut probe.has_watched, true)
            && let Ok(first) = ChildId::new(CHILD_NAMES[0])
        {
            changes.watch(first);
        }
    }

    fn is_busy(&mut self, _: &Probe) -> bool {
        self.now < self.busy_until
    }
}

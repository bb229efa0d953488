//! Pairs each of the user's children with a probe, which records the history and injects failures.
//!
//! A message, a reply and a state travel with a number in front, which the user's code never sees.

use core::cell::RefCell;
use core::fmt::Display;
use core::time::Duration;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::format;
use std::rc::Rc;
use std::string::ToString;
use std::sync::Arc;
use std::vec::Vec;

use process_hub_core::Time;
use process_hub_core::driver::StopReason;
use process_hub_core::id::ChildId;
use process_hub_core::monitor::EndReason;
use process_hub_core::spec::ChildSpec;
use process_hub_history::checks::Event;

use super::probes::{number, start_of};
use super::scenario::ChildOf;
use super::story::Action;
use super::{Probe, Probes, Rule, Scenario};
use crate::{BoxError, Children, Instance, WatchChanges};

/// The values that all nodes of one run share.
pub(super) struct Shared<S: Scenario> {
    pub(super) scenario: S,
    /// The user's spec for each start.
    specs: BTreeMap<u64, Arc<ChildSpec>>,
    /// For each `save`, the state of the probe and that of the child.
    saves: Vec<(Vec<u8>, Rc<S::State>)>,
}

impl<S: Scenario> Shared<S> {
    pub(super) fn new(scenario: S) -> Rc<RefCell<Self>> {
        Rc::new(RefCell::new(Self { scenario, specs: BTreeMap::new(), saves: Vec::new() }))
    }
}

pub(super) struct Pair<S: Scenario> {
    probe: Probe,
    pub(super) child: ChildOf<S>,
    /// The instance with the user's spec.
    pub(super) instance: Instance,
    /// The state before `save`, while the child is frozen.
    frozen: Option<Rc<S::State>>,
    idle_timeout: Option<Duration>,
    used_at: Time,
}

/// The children of one node, for one turn.
pub(super) struct Observed<'a, S: Scenario> {
    pub(super) shared: &'a mut Shared<S>,
    pub(super) children: &'a mut S::Children,
    pub(super) probes: &'a mut Probes,
}

/// Splits off the number in front.
pub(super) fn split(bytes: &[u8]) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.len().min(size_of::<u64>()))
}

impl Probes {
    pub(super) fn blame(&mut self, rule: Rule, instance: &Instance, text: impl Display) {
        self.broken
            .get_or_insert_with(|| (rule, format!("{} on {} {text}", instance.spec.id, instance.pid.node)));
    }

    /// Fails the run on an error. Otherwise a child that never starts or moves would pass every check.
    fn require<T>(&mut self, instance: &Instance, method: &str, result: Result<T, BoxError>) -> Result<T, BoxError> {
        result.inspect_err(|error| self.blame(Rule::Child, instance, format_args!("fails in `{method}`: {error}")))
    }
}

impl<S: Scenario> Observed<'_, S> {
    /// Lets the user's child serve through `serve`, and checks its state after an aborted move.
    fn observe_serving<T>(
        &mut self,
        pair: &mut Pair<S>,
        instance: &Instance,
        serve: impl FnOnce(&mut S::Children, &mut <S::Children as Children>::Child, &Instance) -> T,
    ) -> T {
        self.probes.serve(&mut pair.probe, instance);
        pair.instance = Instance { spec: pair.instance.spec.clone(), ..instance.clone() };

        // `serve` may change an intact state, or put back the parts that `save` has taken out.
        let changed = pair
            .frozen
            .take()
            .filter(|before| **before != self.shared.scenario.state(&pair.child));
        let result = serve(self.children, &mut pair.child, &pair.instance);

        let Some(before) = changed else { return result };
        let after = self.shared.scenario.state(&pair.child);
        if after != *before {
            let text =
                format_args!("has {after:?} after an aborted move, but had {before:?}: `save` must keep the state");
            self.probes.blame(Rule::StateChanged, instance, text);
        }
        result
    }
}

#[warn(clippy::missing_trait_methods, reason = "a wrapper must forward each method")]
impl<S: Scenario> Children for Observed<'_, S> {
    type Child = Pair<S>;

    fn set_time(&mut self, now: Time) {
        self.children.set_time(now);
    }

    /// The declared spec is the probe's, so `start` checks the user's spec instead.
    fn check(&mut self, spec: &ChildSpec) -> Result<(), BoxError> {
        self.probes.check(spec)
    }

    fn update_watches(&mut self, pair: &mut Pair<S>, changes: &mut WatchChanges) {
        self.children.update_watches(&mut pair.child, changes);
    }

    fn watch_ended(&mut self, pair: &mut Pair<S>, id: ChildId, reason: EndReason) {
        let Instance { spec, pid, .. } = &pair.instance;
        self.probes.narrate(&spec.id, &pid.node, Action::LearnsOfEnd(&id, &reason));
        self.children.watch_ended(&mut pair.child, id, reason);
    }

    fn start(&mut self, instance: &Instance) -> Result<Pair<S>, BoxError> {
        let probe = self.probes.start(instance)?;
        let spec = match self.shared.specs.entry(start_of(&instance.spec)) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => {
                let spec = self.shared.scenario.spec(instance.spec.id.clone());
                new.insert(self.probes.require(instance, "Scenario::spec", spec)?.into())
                    .clone()
            }
        };

        let instance = Instance { spec, ..instance.clone() };
        let child = self
            .children
            .check(&instance.spec)
            .and_then(|()| self.children.start(&instance));
        let child = child.map_err(|error| format!("{error}. `Scenario::spec` sets the kind and the arguments").into());
        let child = self.probes.require(&instance, "start", child)?;
        let idle_timeout = self.children.idle_timeout(&child);
        Ok(Pair { probe, child, instance, frozen: None, idle_timeout, used_at: self.probes.now })
    }

    fn serve(&mut self, pair: &mut Pair<S>, instance: &Instance) {
        self.observe_serving(pair, instance, |children, child, instance| children.serve(child, instance));
    }

    fn try_serve(&mut self, pair: &mut Pair<S>, instance: &Instance) -> Result<(), BoxError> {
        let result =
            self.observe_serving(pair, instance, |children, child, instance| children.try_serve(child, instance));
        self.probes.require(instance, "try_serve", result)
    }

    fn handle(&mut self, pair: &mut Pair<S>, message: &[u8]) -> Result<Vec<u8>, BoxError> {
        let (operation, message) = split(message);
        self.probes
            .narrate(&pair.instance.spec.id, &pair.instance.pid.node, Action::Handles(message));
        pair.used_at = self.probes.now;

        let mut reply = self.probes.handle(&mut pair.probe, operation)?;
        let result = self.children.handle(&mut pair.child, message);
        reply.push(result.is_err().into());
        reply.extend(result.unwrap_or_else(|error| error.to_string().into()));
        Ok(reply)
    }

    fn save(&mut self, pair: &mut Pair<S>) -> Result<Vec<u8>, BoxError> {
        let state = pair
            .frozen
            .get_or_insert_with(|| self.shared.scenario.state(&pair.child).into())
            .clone();

        // The child goes first, so that an injected failure aborts the move after a complete `save`.
        let saved = self
            .probes
            .require(&pair.instance, "save", self.children.save(&mut pair.child))?;
        let index = self.shared.saves.len() as u64;
        self.shared.saves.push((self.probes.save(&mut pair.probe)?, state));
        Ok([&index.to_le_bytes()[..], &saved].concat())
    }

    fn load(&mut self, pair: &mut Pair<S>, state: &[u8]) -> Result<(), BoxError> {
        if state.is_empty() {
            return self
                .probes
                .load(&mut pair.probe, state)
                .and_then(|()| self.children.load(&mut pair.child, state));
        }

        let (index, state) = split(state);
        let (of_probe, before) = &self.shared.saves[usize::try_from(number(index))?];
        self.probes.load(&mut pair.probe, of_probe)?;
        self.probes
            .require(&pair.instance, "load", self.children.load(&mut pair.child, state))?;

        let after = self.shared.scenario.state(&pair.child);
        if after != **before {
            let text = format_args!("has {after:?} after a move, but had {before:?}: check `save` and `load`");
            self.probes.blame(Rule::StateChanged, &pair.instance, text);
        }

        Ok(())
    }

    fn merge(&mut self, pair: &mut Pair<S>, state: &[u8]) -> Result<(), BoxError> {
        let (index, state) = split(state);
        self.children.merge(&mut pair.child, state)?;
        pair.frozen = None;
        self.probes
            .merge(&mut pair.probe, &self.shared.saves[usize::try_from(number(index))?].0)
    }

    /// The probe's state records each message, so even a read changes the pair.
    fn only_reads(&mut self, _: &Pair<S>, _: &[u8]) -> bool {
        false
    }

    fn stop(&mut self, pair: Pair<S>, why: StopReason) {
        if pair
            .idle_timeout
            .is_some_and(|timeout| self.probes.now.since(pair.used_at) >= timeout)
        {
            self.probes
                .record(&pair.instance.spec.id, Event::Finished { node: &pair.instance.pid.node });
        }

        self.probes.stop(pair.probe, why);
        self.children.stop(pair.child, why);
    }

    fn is_busy(&mut self, pair: &Pair<S>) -> bool {
        self.probes.is_busy(&pair.probe) || self.children.is_busy(&pair.child)
    }

    fn mailbox_capacity(&mut self, pair: &Pair<S>) -> Option<usize> {
        let capacity = self.children.mailbox_capacity(&pair.child);
        if capacity.is_some() {
            self.probes.change_premises(|premises| premises.may_fail_messages = true);
        }
        capacity
    }

    fn idle_timeout(&mut self, pair: &Pair<S>) -> Option<Duration> {
        pair.idle_timeout
    }
}

//! The states of one child's instances, as lists of operations: `STATE`, `FRESH` and `MOVED`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::id::{NodeId, Pid};

use crate::checks::calls::Calls;
use crate::checks::check::{Check, Verdict};

#[derive(Debug, Default)]
pub(crate) struct States {
    /// The states of the running instances, and of the one that served last.
    by_instance: BTreeMap<Pid, State>,
    last_serving: Option<LastServing>,
}

#[derive(Debug, Default)]
struct State {
    operations: BTreeSet<u64>,
    has_adopted: bool,
    merged: BTreeSet<Pid>,
}

/// The instance that last began to serve.
#[derive(Debug)]
struct LastServing {
    instance: Pid,
    start: u64,
    has_ended: bool,
    /// Whether the instance has failed or its node has crashed, so that its state may be lost.
    is_lost: bool,
}

impl States {
    pub(crate) fn handled(&mut self, instance: &Pid, operation: u64) {
        self.by_instance
            .entry(instance.clone())
            .or_default()
            .operations
            .insert(operation);
    }

    /// The instance has merged the state of `from`, or without `from` has adopted a state.
    pub(crate) fn adopted_or_merged(
        &mut self,
        instance: &Pid,
        from: Option<&Pid>,
        list: &[u64],
        calls: &Calls,
        verdict: &mut Verdict,
    ) {
        let state = self.by_instance.entry(instance.clone()).or_default();
        let operations: BTreeSet<u64> = list.iter().copied().collect();
        let is_true = operations.len() == list.len() && list.iter().all(|operation| calls.was_handled(*operation));
        verdict.check(Check::State, is_true, || format!("{instance} gets the state {list:?}, which no instance had"));

        if let Some(from) = from {
            let is_first = state.merged.insert(from.clone());
            verdict.check(Check::State, is_first, || format!("{instance} merges the state of {from} twice"));
            state.operations.extend(operations);
        } else {
            verdict.check(Check::State, !state.has_adopted, || format!("{instance} adopts a second state"));
            state.operations = operations;
            state.has_adopted = true;
        }
    }

    /// An active instance serves. `stands` is whether its start has succeeded and cannot have been stopped.
    pub(crate) fn serves(&mut self, instance: &Pid, start: u64, stands: bool, verdict: &mut Verdict) {
        let next = LastServing { instance: instance.clone(), start, has_ended: false, is_lost: false };
        let Some(last) = self.last_serving.replace(next).filter(|last| last.instance != *instance) else { return };

        let empty = BTreeSet::new();
        let before = &last.instance;
        let [old, new] =
            [before, instance].map(|pid| self.by_instance.get(pid).map_or(&empty, |state| &state.operations));
        if last.start == start {
            let back: Vec<_> = new.difference(old).collect();
            let text = || format!("{instance} serves with the operations {back:?}, which {before} went on without");
            verdict.check(Check::Fresh, back.is_empty(), text);
        }

        if last.start == start && stands && !last.is_lost && !old.is_empty() {
            let lost: Vec<_> = old.difference(new).collect();
            let text = || format!("{instance} serves without the operations {lost:?} of {before}");
            verdict.check(Check::Moved, lost.is_empty(), text);
        }

        if last.has_ended {
            self.by_instance.remove(before);
        }
    }

    /// A node lists or runs this start. Another start loses its state to it, even if that start returns later.
    pub(crate) fn saw_start(&mut self, start: u64) {
        for last in self.last_serving.iter_mut().filter(|last| last.start != start) {
            last.is_lost = true;
        }
    }

    pub(crate) fn ended(&mut self, instance: &Pid, by_itself: bool) {
        match self.last_serving.as_mut().filter(|last| last.instance == *instance) {
            Some(last) => {
                last.has_ended = true;
                last.is_lost = last.is_lost || by_itself;
            }
            None => drop(self.by_instance.remove(instance)),
        }
    }

    pub(crate) fn process_ended(&mut self, node: &NodeId, has_crashed: bool) {
        let mut there: Vec<Pid> = self.by_instance.keys().cloned().collect();
        there.extend(self.last_serving.as_ref().map(|last| last.instance.clone()));
        for instance in there.iter().filter(|instance| instance.node == *node) {
            self.ended(instance, has_crashed);
        }
    }
}

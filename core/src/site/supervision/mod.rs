//! This node's instances, and the rules for restarting them.

mod alters;
mod announce;
mod exit;
mod failing;
mod handovers;
mod idle;
mod streaks;
pub(crate) mod suspects;
pub(crate) mod visits;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

use smallvec::SmallVec;

use crate::driver::StopReason;
use crate::registry::{Dot, Key};
use crate::site::supervision::visits::VisitCounter;
use crate::time::Time;
use crate::util::backoff::{Backoff, with_jitter};
pub(crate) use announce::{announce_moves, announce_started, announce_superseded, emit_role, note_moving};
pub(crate) use exit::{describe_exit, ends_child, is_final_exit};
pub(crate) use idle::idle_starts_to_remove;
pub(crate) use streaks::FailureStreaks;

/// An instance that this node runs, is about to run, or keeps the state of.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LocalInstance {
    pub(crate) key: Key,
    /// The stop reason, once the instance has been asked to stop.
    pub(crate) stop_reason: Option<StopReason>,
    /// The instance has ended, and only its state is kept for a successor.
    pub(crate) is_kept_state: bool,
    /// The instance has not started yet, because it waits for a back-off to end.
    pub(crate) awaits_backoff: bool,
    /// The instance has served, and no longer does.
    pub(crate) has_ceased_to_serve: bool,
    /// The instance has background work that a move would cut off.
    pub(crate) has_work: bool,
}

impl LocalInstance {
    fn new(key: Key) -> Self {
        Self {
            key,
            stop_reason: None,
            is_kept_state: false,
            awaits_backoff: false,
            has_ceased_to_serve: false,
            has_work: false,
        }
    }

    /// Whether this entry is only a kept state or a pending restart, for which the driver runs nothing.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.is_kept_state || self.awaits_backoff
    }
}

/// When a child that failed is to be started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestartPlan {
    at: Time,
    /// The child has reached its restart limit, and waits until an earlier restart is too old to count towards it.
    is_throttled: bool,
}

/// A child's restart history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Restarts {
    /// The starts whose instances failed.
    failed_starts: SmallVec<Dot, 1>,
    /// The planned times of recent restarts.
    times: VecDeque<Time>,
    /// The failures since an instance last came up, however long ago.
    since_success: Backoff,
}

/// The instances of this node and the restarts of those that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Supervisor {
    sequence: u64,
    instances: BTreeMap<u64, LocalInstance>,
    /// The instances that are not up yet.
    starting: BTreeSet<u64>,
    /// How many entries of `instances` are only kept states or pending restarts, for which the driver runs nothing.
    placeholder_count: usize,
    restarts: BTreeMap<Key, Restarts>,
    backoff_until: BTreeMap<Key, Time>,
    due: BTreeSet<(Time, Key)>,
    last_failures: failing::LastFailures,
    waiting_states: failing::LastFailures,
    failed_handovers: handovers::FailedHandovers,
    alters: alters::SpecAlters,
    /// Counts visited instances, so that simulations can bound the work of a step.
    visits: VisitCounter,
}

impl Supervisor {
    /// Adds a starting instance, and returns its new, unique sequence.
    pub(crate) fn add(&mut self, key: Key) -> u64 {
        self.sequence += 1;
        self.instances.insert(self.sequence, LocalInstance::new(key));
        self.starting.insert(self.sequence);
        self.sequence
    }

    /// Like [`Supervisor::add`], for an instance that starts later.
    pub(crate) fn reserve(&mut self, key: Key) -> u64 {
        self.sequence += 1;
        self.instances
            .insert(self.sequence, LocalInstance { awaits_backoff: true, ..LocalInstance::new(key) });
        self.placeholder_count += 1;
        self.sequence
    }

    /// Marks a reserved instance as starting.
    pub(crate) fn start_reserved(&mut self, sequence: u64) -> u64 {
        if self
            .instances
            .get_mut(&sequence)
            .is_some_and(|local| core::mem::take(&mut local.awaits_backoff))
        {
            self.placeholder_count -= 1;
            self.starting.insert(sequence);
        }

        sequence
    }

    /// The sequence of the latest instance; 0 before the first.
    pub(crate) fn last_sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn get(&self, sequence: u64) -> Option<&LocalInstance> {
        self.instances.get(&sequence)
    }

    /// Marks an instance as asked to stop. Returns false if it is unknown or already marked.
    pub(crate) fn note_stopping(&mut self, sequence: u64, why: StopReason) -> bool {
        match self.instances.get_mut(&sequence) {
            Some(local) if local.stop_reason.is_none() => {
                local.stop_reason = Some(why);
                true
            }
            _ => false,
        }
    }

    pub(crate) fn note_end_of_service(&mut self, sequence: u64) {
        if let Some(local) = self.instances.get_mut(&sequence) {
            local.has_ceased_to_serve = true;
        }
    }

    /// Records that an instance has ended and that its state is kept.
    pub(crate) fn keep_state(&mut self, sequence: u64) {
        self.starting.remove(&sequence);
        if let Some(local) = self.instances.get_mut(&sequence)
            && !local.is_kept_state
        {
            local.is_kept_state = true;
            self.placeholder_count += 1;
        }
    }

    /// Records that an instance is up.
    pub(crate) fn note_instance_up(&mut self, sequence: u64) {
        self.starting.remove(&sequence);
    }

    pub(crate) fn note_work(&mut self, sequence: u64, has_work: bool) {
        if let Some(local) = self.instances.get_mut(&sequence) {
            local.has_work = has_work;
        }
    }

    pub(crate) fn has_work(&self, sequence: u64) -> bool {
        self.get(sequence).is_some_and(|local| local.has_work)
    }

    pub(crate) fn is_starting(&self, sequence: u64) -> bool {
        self.starting.contains(&sequence)
    }

    /// The instances that are not up yet, oldest first.
    pub(crate) fn starting(&self) -> impl Iterator<Item = u64> {
        self.starting.iter().copied()
    }

    /// How many instances are not up yet.
    pub(crate) fn starting_len(&self) -> usize {
        self.starting.len()
    }

    /// The instances after `sequence` that are not up yet, oldest first.
    pub(crate) fn starting_after(&self, sequence: u64) -> impl Iterator<Item = (u64, &Key)> {
        let from = (core::ops::Bound::Excluded(sequence), core::ops::Bound::Unbounded);
        let starting = self.starting.range(from).inspect(|_| self.visits.add(1));
        starting.filter_map(|sequence| Some((*sequence, &self.instances.get(sequence)?.key)))
    }

    pub(crate) fn remove(&mut self, sequence: u64) -> Option<LocalInstance> {
        self.starting.remove(&sequence);
        let local = self.instances.remove(&sequence)?;
        self.placeholder_count -= usize::from(local.is_placeholder());
        Some(local)
    }

    /// Whether this node has no instance, reservation or kept state.
    pub(crate) fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    /// Whether this node runs no instance. Reservations and kept states do not count.
    pub(crate) fn runs_none(&self) -> bool {
        self.instances.len() == self.placeholder_count
    }

    /// The number of instances, without reservations and kept states.
    pub(crate) fn len(&self) -> usize {
        self.instances.len() - self.placeholder_count
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &LocalInstance)> {
        self.instances
            .iter()
            .inspect(|_| self.visits.add(1))
            .map(|(sequence, local)| (*sequence, local))
    }

    /// The instances after `sequence`, oldest first.
    pub(crate) fn instances_after(&self, sequence: u64) -> impl Iterator<Item = (u64, &LocalInstance)> {
        let from = (core::ops::Bound::Excluded(sequence), core::ops::Bound::Unbounded);
        self.instances
            .range(from)
            .inspect(|_| self.visits.add(1))
            .map(|(sequence, local)| (*sequence, local))
    }

    /// Records that an instance of the start with the id `dot` has failed.
    pub(crate) fn record_failed_start(&mut self, key: &Key, dot: Dot) {
        let of = &mut self.restarts.entry(key.clone()).or_default().failed_starts;
        if !of.contains(&dot) {
            of.push(dot);
        }
    }

    /// Plans the restart of a child that failed: at once the first time, then after a wait that doubles, and never
    /// more than `max` times in a window.
    pub(crate) fn schedule_restart(
        &mut self,
        key: &Key,
        now: Time,
        max: u32,
        window: Duration,
        backoff: Duration,
    ) -> RestartPlan {
        let Restarts { times, since_success, .. } = self.restarts.entry(key.clone()).or_default();
        let failures = since_success.failures();
        let grown = since_success.next(backoff / 2, window);
        while times.front().is_some_and(|time| now.since(*time) >= window) {
            times.pop_front();
        }

        let max = usize::try_from(max).unwrap_or(usize::MAX);
        let intense = times.len() >= max;
        let at = if intense {
            match times.len().checked_sub(max.max(1)).and_then(|oldest| times.get(oldest)) {
                Some(oldest) => *oldest + window,
                None => now + window,
            }
        } else {
            let doublings = u32::try_from(times.len()).unwrap_or(u32::MAX).min(20);
            if failures > doublings {
                // The window has forgotten failures after which no instance has come up.
                now + with_jitter(grown, key.hash)
            } else if doublings == 0 {
                now
            } else {
                now + (backoff * (1 << (doublings - 1))).min(window)
            }
        };

        times.push_back(at);
        while times.len() > max.max(1) {
            times.pop_front();
        }
        if at > now {
            self.back_off(key, at);
        }

        RestartPlan { at, is_throttled: intense }
    }

    /// Notes that an instance serves, so that only the restarts within the window delay the next one.
    pub(crate) fn restart_succeeded(&mut self, key: &Key) {
        if let Some(restarts) = self.restarts.get_mut(key) {
            restarts.since_success = Backoff::default();
        }
    }

    /// Records in the history that a delayed restart began at `now`, so that it counts towards the restart limit from
    /// its actual time.
    pub(crate) fn restart_began(&mut self, key: &Key, now: Time) {
        if let Some(planned) = self.restarts.get_mut(key).and_then(|restarts| restarts.times.back_mut()) {
            *planned = now.max(*planned);
        }
    }

    /// Whether a child has failed lately, so that an instance that comes up is a restart.
    pub(crate) fn is_restart(&self, key: &Key) -> bool {
        self.restarts.contains_key(key)
    }

    pub(crate) fn is_backing_off(&self, key: &Key) -> bool {
        self.backoff_until.contains_key(key)
    }

    pub(crate) fn backoff_end(&self, key: &Key) -> Option<Time> {
        self.backoff_until.get(key).copied()
    }

    /// Delays a child's next start or move until at least `until`.
    pub(crate) fn back_off(&mut self, key: &Key, until: Time) {
        if self.backoff_until.get(key).is_some_and(|before| *before >= until) {
            return;
        }

        if let Some(before) = self.backoff_until.insert(key.clone(), until) {
            self.due.remove(&(before, key.clone()));
        }
        self.due.insert((until, key.clone()));
    }

    /// Forgets a child's restart history and back-off.
    pub(crate) fn forget_restarts(&mut self, key: &Key) {
        self.restarts.remove(key);
        self.cancel_backoff(key);
    }

    /// Handles the removal of starts. Drops the child's restart history unless another of its starts has failed.
    pub(crate) fn starts_removed(&mut self, key: &Key, dots: &[Dot]) {
        let Some(restarts) = self.restarts.get_mut(key) else { return };
        restarts.failed_starts.retain(|dot| !dots.contains(dot));
        if restarts.failed_starts.is_empty() {
            self.forget_restarts(key);
        }
    }

    /// Lets all back-offs end by `until`.
    pub(crate) fn shorten_backoffs(&mut self, until: Time) {
        while self.due.last().is_some_and(|(at, _)| *at > until)
            && let Some((_, key)) = self.due.pop_last()
        {
            self.backoff_until.insert(key.clone(), until);
            self.due.insert((until, key));
        }
    }

    pub(crate) fn cancel_backoff(&mut self, key: &Key) {
        if let Some(until) = self.backoff_until.remove(key) {
            self.due.remove(&(until, key.clone()));
        }
    }

    /// Releases and returns the next child whose back-off has ended.
    pub(crate) fn pop_ended_backoff(&mut self, now: Time) -> Option<Key> {
        let (at, _) = self.due.first()?;
        if *at > now {
            return None;
        }

        let (_, key) = self.due.pop_first()?;
        self.backoff_until.remove(&key);

        // Count the restart from now, so that a node that was suspended does not catch up with a burst of restarts.
        self.restart_began(&key, now);
        Some(key)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Drops the restart histories in which every restart is older than `window`.
    pub(crate) fn prune_restart_histories(&mut self, now: Time, window: Duration) {
        let held = &self.backoff_until;
        self.restarts.retain(|key, restarts| {
            held.contains_key(key) || restarts.times.back().is_some_and(|time| now.since(*time) < window)
        });
    }

    pub(crate) fn backoff_count(&self) -> usize {
        self.backoff_until.len()
    }

    pub(crate) fn key_of(&self, sequence: u64) -> Option<Key> {
        self.get(sequence).map(|local| local.key.clone())
    }

    #[cfg(feature = "buggify")]
    pub(crate) fn visit_count(&self) -> usize {
        self.visits.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::ChildId;

    const WINDOW: Duration = Duration::from_secs(4);
    const BACKOFF: Duration = Duration::from_millis(10);

    #[test]
    fn restarts_are_immediate_then_doubling_then_throttled() {
        let mut supervisor = Supervisor::default();
        let key = Key::new(&ChildId::new("c").unwrap());
        let mut plan = |now| supervisor.schedule_restart(&key, Time::from_millis(now), 4, WINDOW, BACKOFF);
        assert_eq!(plan(0), RestartPlan { at: Time::from_millis(0), is_throttled: false });
        assert_eq!(plan(1), RestartPlan { at: Time::from_millis(11), is_throttled: false });
        assert_eq!(plan(12), RestartPlan { at: Time::from_millis(32), is_throttled: false });
        assert_eq!(plan(33), RestartPlan { at: Time::from_millis(73), is_throttled: false });

        // The fifth restart waits until the first has left the window.
        assert_eq!(plan(80), RestartPlan { at: Time::from_millis(4_000), is_throttled: true });
        assert_eq!(plan(4_001), RestartPlan { at: Time::from_millis(4_011), is_throttled: true });
    }
}

//! Lets a busy instance defer its move, up to a limit. The order to move (the grant) stays valid meanwhile, as it does
//! when a move waits because too many others are in progress (rule M4 in `docs/placement.md`).

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use smol_str::SmolStr;

use crate::config::{Migration, Model};
use crate::driver::StopReason;
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::protocol::{Act, RowState};
use crate::registry::Key;
use crate::spec::Role;
use crate::time::Time;

/// The instances that have asked to defer their moves, by sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Deferrals {
    asked: BTreeMap<u64, Deferral>,
    due: BTreeSet<(Time, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Deferral {
    limit: Duration,
    /// When the move was first deferred. A new limit also counts from then, so asking again cannot defer it for ever.
    since: Option<Time>,
}

impl Deferral {
    fn until(self) -> Option<Time> {
        self.since.map(|since| since + self.limit)
    }
}

impl Deferrals {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(until, _)| *until)
    }

    /// Whether a move waits for this instance.
    pub(crate) fn holds(&self, sequence: u64) -> bool {
        let until = self.asked.get(&sequence).and_then(|deferral| deferral.until());
        until.is_some_and(|until| self.due.contains(&(until, sequence)))
    }

    pub(crate) fn forget(&mut self, sequence: u64) {
        self.set(sequence, Deferral::default());
    }

    /// Replaces an instance's deferral, and cancels its timer.
    fn set(&mut self, sequence: u64, deferral: Deferral) {
        let before = if deferral == Deferral::default() {
            self.asked.remove(&sequence)
        } else {
            self.asked.insert(sequence, deferral)
        };
        if let Some(until) = before.and_then(Deferral::until) {
            self.due.remove(&(until, sequence));
        }
    }
}

impl Hub {
    pub(crate) fn set_deferral(&mut self, step: &mut Step<'_>, sequence: u64, limit: Duration) {
        let Some(local) = self.supervisor.get(sequence) else { return };
        let since = self.placement.deferrals.asked.get(&sequence).and_then(|deferral| deferral.since);
        self.placement.deferrals.set(sequence, Deferral { limit, since });
        if since.is_some() {
            step.look_at(&local.key);
        }
    }

    /// Whether `act` is a move that the running instance defers.
    pub(super) fn defers(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, act: Option<&Act>) -> bool {
        let Some(&Deferral { limit, since }) = self.placement.deferrals.asked.get(&sequence) else { return false };
        let moves = match act {
            Some(Act::Keep { yields: false } | Act::HandOver(..)) => true,
            // An order to end the instance may be deferred only in a plain cold swap, where the new copy waits for the
            // old copy to end. In the other cases another copy already serves.
            Some(Act::End(StopReason::Moved)) => {
                !site!(self).way(key).hot && self.config.migration != Migration::Autonomous && !self.is_doubled(key)
            }
            _ => false,
        };
        if !moves {
            if since.is_some() && self.view.is_complete() && self.decision(key).is_at_rest() {
                // The move was cancelled, so the next move gets the whole limit again.
                self.placement.deferrals.set(sequence, Deferral { limit, since: None });
            }
            return false;
        }
        let began = since.unwrap_or(step.now);
        if began + limit <= step.now {
            return false;
        }
        self.placement.deferrals.set(sequence, Deferral { limit, since: Some(began) });
        self.placement.deferrals.due.insert((began + limit, sequence));
        if let Some(node) = site!(self).successor(key).filter(|_| since.is_none()) {
            let reason = SmolStr::new_static("the child is busy, and puts its move off");
            step.hook(HookEvent::MigrationDeferred { id: key.id.clone(), node, reason });
        }
        true
    }

    /// Whether more copies serve than are wanted, or more than one is active where only one may be.
    pub(super) fn is_doubled(&self, key: &Key) -> bool {
        let claims = self.registry.record(key).map(|record| self.claims(record)).unwrap_or_default();
        let serving = || claims.iter().filter(|claim| claim.is(RowState::Running));
        let active = serving().filter(|claim| claim.stamp.role == Role::Active).count();
        serving().count() > self.view.copies() || active > 1 && self.config.redundancy.model() == Model::ActivePassive
    }

    pub(crate) fn expire_deferrals(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.config.slice() {
            let due = &mut self.placement.deferrals.due;
            let Some((until, sequence)) = due.first().copied().filter(|(until, _)| *until <= step.now) else { return };
            due.remove(&(until, sequence));
            self.supervisor.get(sequence).inspect(|local| step.look_at(&local.key));
        }
    }
}

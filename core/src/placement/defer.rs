//! Lets a busy instance defer its move: up to its own limit, or for its running work. The grant stays valid meanwhile,
//! as it does when a move waits because too many others are in progress (rule M4 in `docs/internals/placement.md`).

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use smol_str::SmolStr;

use crate::api::host::work;
use crate::config::{Migration, Model};
use crate::driver::StopReason;
use crate::hook::HookEvent;
use crate::placement::Placement;
use crate::registry::Key;
use crate::site::Site;
use crate::site::supervision::Supervisor;
use crate::spec::Role;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{Act, RowState};

/// The instances that have asked to defer their moves, by sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Deferrals {
    by_instance: BTreeMap<u64, Deferral>,
    due: BTreeSet<(Time, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Deferral {
    limit: Duration,
    /// When the move was first deferred. A new limit also counts from then, so asking again cannot defer it for ever.
    since: Option<Time>,
    /// The end of the present wait.
    until: Option<Time>,
}

impl Deferrals {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(until, _)| *until)
    }

    /// Whether this instance would defer a move.
    pub(crate) fn would_defer_move(&self, sequence: u64) -> bool {
        self.by_instance
            .get(&sequence)
            .is_some_and(|deferral| !deferral.limit.is_zero())
    }

    /// Whether a move waits for this instance.
    pub(crate) fn delays_move(&self, sequence: u64) -> bool {
        let until = self.by_instance.get(&sequence).and_then(|deferral| deferral.until);
        until.is_some_and(|until| self.due.contains(&(until, sequence)))
    }

    fn get(&self, sequence: u64) -> Deferral {
        self.by_instance.get(&sequence).copied().unwrap_or_default()
    }

    /// Replaces an instance's deferral, and cancels its timer.
    fn set(&mut self, sequence: u64, deferral: Deferral) {
        let before = if deferral == Deferral::default() {
            self.by_instance.remove(&sequence)
        } else {
            self.by_instance.insert(sequence, deferral)
        };
        if let Some(until) = before.and_then(|deferral| deferral.until) {
            self.due.remove(&(until, sequence));
        }
    }
}

impl Site {
    /// Whether the child's next copy waits for this node's to end, as in a plain cold swap. Otherwise another copy
    /// serves already.
    pub(crate) fn moves_cold(&self, key: &Key) -> bool {
        !self.move_settings(key).is_hot
            && self.config().migration != Migration::Autonomous
            && !self.has_surplus_copies(key)
    }

    /// Whether more copies serve than are wanted, or more than one is active where only one may be.
    fn has_surplus_copies(&self, key: &Key) -> bool {
        let claims = self.registry.record(key).map(|record| self.claims(record)).unwrap_or_default();
        let serving = || claims.iter().filter(|claim| claim.is_current_in(RowState::Running));
        let active = serving().filter(|claim| claim.stamp.role == Role::Active).count();
        serving().count() > self.view.wanted_copy_count()
            || active > 1 && self.config().redundancy.model() == Model::ActivePassive
    }
}

impl Placement {
    pub(crate) fn set_deferral(
        &mut self,
        step: &mut Step<'_>,
        supervisor: &Supervisor,
        sequence: u64,
        limit: Duration,
    ) {
        if supervisor.get(sequence).is_some() {
            self.deferrals.set(sequence, Deferral { limit, ..self.deferrals.get(sequence) });
            self.review_deferral(step, supervisor, sequence);
        }
    }

    /// Decides again whether a deferred move must wait, because the instance's reasons have changed.
    pub(crate) fn review_deferral(&mut self, step: &mut Step<'_>, supervisor: &Supervisor, sequence: u64) {
        let deferral = self.deferrals.get(sequence);
        if let Some(local) = supervisor.get(sequence)
            && deferral.since.is_some()
        {
            self.deferrals.set(sequence, Deferral { until: None, ..deferral });
            step.queue_reconcile(&local.key);
        }
    }

    /// Whether `act` is a move that the running instance defers. Its running work must be over by `end_of_work`.
    pub(crate) fn defers_move(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
        act: Option<&Act>,
        end_of_work: Time,
    ) -> bool {
        let Deferral { limit, since, .. } = self.deferrals.get(sequence);
        let has_work = site.supervisor.has_work(sequence);
        if limit.is_zero() && since.is_none() && !has_work {
            return false;
        }

        let moves = match act {
            Some(Act::Keep { yields: false } | Act::HandOver(..)) => true,
            Some(Act::End(StopReason::Moved)) => site.moves_cold(key),
            _ => false,
        };

        // Work is worth finishing even if no other node takes the child.
        let cuts_work = has_work && (moves || act == Some(&Act::End(StopReason::Leaving)));

        if !moves && !cuts_work {
            if since.is_some() && site.view.is_complete() && self.decision(site, key).is_at_rest() {
                // The move was cancelled, so the next move gets the whole limit again.
                self.deferrals.set(sequence, Deferral { limit, since: None, until: None });
            }
            return false;
        }

        let began = since.unwrap_or(step.now);
        let mut until = if moves { began + limit } else { began };
        if cuts_work {
            until = until.max(work::last_seconds_before(end_of_work.min(began + work::LONGEST_WAIT)));
        }
        if until <= step.now {
            self.deferrals.set(sequence, Deferral { limit, since, until: None });
            return false;
        }

        self.deferrals
            .set(sequence, Deferral { limit, since: Some(began), until: Some(until) });
        self.deferrals.due.insert((until, sequence));
        if let Some(node) = site.successor(key)
            && since.is_none()
        {
            let reason = SmolStr::new_static("the child is busy, and puts its move off");
            step.emit_hook(HookEvent::MigrationDeferred { id: key.id.clone(), node, reason });
        }

        true
    }

    pub(crate) fn expire_deferrals(&mut self, step: &mut Step<'_>, site: &Site) {
        for _ in 0..site.config().children_per_slice() {
            let due = &mut self.deferrals.due;
            let Some((until, sequence)) = due.first().copied().filter(|(until, _)| *until <= step.now) else { return };
            due.remove(&(until, sequence));
            if let Some(local) = site.supervisor.get(sequence) {
                step.queue_reconcile(&local.key);
            }
        }
    }

    pub(crate) fn instance_ended(&mut self, sequence: u64) {
        self.deferrals.set(sequence, Deferral::default());
        self.notices.forget_instance(sequence);
    }
}

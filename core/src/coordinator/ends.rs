//! Carries the ends of instances to their monitors, and removes idle children.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::coordinator::Hub;
use crate::driver::{Effects, ExitReason, StopReason};
use crate::id::{Boot, ChildId, NodeId, Pid, RequestId};
use crate::monitor::{EndReason, WatchFrom, WatchMark};
use crate::registry::{Dot, Key};
use crate::site::supervision::idle_starts_to_remove;
use crate::step::{Step, truncate_error};
use crate::time::Time;

impl Hub {
    /// Where an unanswered [`Request::Watch`](crate::driver::Request::Watch) began. A watch from this mark, on any
    /// node, also learns of the ends in between.
    #[must_use]
    pub fn watch_mark(&self, request: RequestId) -> Option<WatchMark> {
        self.watches.mark(request)
    }

    /// Where a watch of this hub's child goes on, if its watcher moves now.
    pub(crate) fn watch_after_move(&mut self, now: Time, id: &ChildId, from: WatchFrom) -> Option<WatchFrom> {
        self.watches.after_move(now, &self.site, id, from)
    }

    pub(super) fn note_end(&mut self, now: Time, sequence: u64, stop: Option<StopReason>, exit: &ExitReason) {
        let pid = Pid { node: self.site.me.node.clone(), boot: self.site.presence().pid_boot(), sequence };
        // A successor that has never served has only aborted a move. Its child goes on, so a watch must not report it.
        let is_successor = self.migrations.is_standby(sequence) || self.trials.is_on_trial(sequence);
        let has_served = || {
            let key = self.site.supervisor.key_of(sequence);
            key.is_none_or(|key| !self.has_unserved_instance(&key))
        };
        // The same holds for a start that a leave has ended.
        let stop = stop.map(|why| match why {
            StopReason::Leaving if !has_served() => StopReason::NotNeeded,
            _ => why,
        });

        let reason = if is_successor && matches!(exit, ExitReason::Error(_)) {
            self.ends
                .record(sequence, stop.or(Some(StopReason::NotNeeded)), &ExitReason::Shutdown)
        } else {
            self.ends.record(sequence, stop, exit)
        };
        self.monitors.record_reason(now, &pid, reason);
    }

    pub(super) fn receive_end_reasons(&mut self, now: Time, from: &NodeId, boot: Boot, ends: Vec<(u64, EndReason)>) {
        for (sequence, reason) in ends {
            let reason = if let EndReason::Failed(text) = reason {
                EndReason::Failed(truncate_error(text))
            } else {
                reason
            };
            let pid = Pid { node: from.clone(), boot, sequence };
            self.watches.record_reason(now, &pid, &reason);
            self.monitors.record_reason(now, &pid, reason);
        }
    }

    /// Sends the last reasons and answers all monitors, because this node has left.
    pub(crate) fn end_monitors(&mut self, now: Time, effects: &mut Effects) {
        let step = &mut Step::new(self.site.config().id.clone(), now, effects);
        self.watches.share_ends(&self.site, &mut self.ends);
        self.ends.send(step, &self.site, usize::MAX);
        self.monitors.abandon(step);
        self.watches.abandon(step);
    }

    /// Without leases a node may be cut off and not know it, so it removes a child only right after a round trip.
    pub(super) fn child_is_idle(&mut self, step: &mut Step<'_>, sequence: u64) {
        let is_sure = self.site.quorum().is_leased() || self.site.view.members().len() < 2;
        if is_sure {
            self.remove_idle(step, sequence);
        } else if !self.calls.has_idle_probe(sequence) && self.idle_starts(step.now, sequence).is_some() {
            let probe = self.outbox.probe(self.site.phase);
            self.calls.add_idle_probe(sequence, probe);
        }
    }

    /// Removes a slice of the idle children whose probes all members have acknowledged.
    pub(super) fn remove_confirmed_idle(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.site.config().children_per_slice() {
            let Some(sequence) = self.calls.take_confirmed_idle(&self.site) else { return };
            self.remove_idle(step, sequence);
        }
    }

    fn remove_idle(&mut self, step: &mut Step<'_>, sequence: u64) {
        if let Some((key, dots)) = self.idle_starts(step.now, sequence) {
            self.ends.note_idle_removal(&self.site, &key.id, sequence);
            self.retract_starts(step, &key, &dots);
        }
    }

    /// The child of an idle instance with its starts, if the child may be removed now.
    fn idle_starts(&self, now: Time, sequence: u64) -> Option<(Key, SmallVec<Dot, 1>)> {
        let key = self.site.supervisor.key_of(sequence)?;
        let is_busy = self.calls.delivered_to(sequence).next().is_some()
            || self.calls.has_backlog(&key)
            || self.migrations.source(sequence).is_some()
            || self.placement.deferrals().would_defer_move(sequence);
        if is_busy || !self.migrations.heal.allows_idle_removal(now, &self.site, sequence) {
            return None;
        }

        let dots = idle_starts_to_remove(&self.site, &key)?;
        Some((key, dots))
    }
}

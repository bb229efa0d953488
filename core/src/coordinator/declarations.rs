//! A start, a stop, a pin or changed metadata enters the registry, from a local caller or from another member.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::config::{Distribution, limits};
use crate::coordinator::Hub;
use crate::driver::Effect;
use crate::hook::HookEvent;
use crate::id::{ChildId, Member, NodeId};
use crate::registry::{AttachOutcome, Context, DeclareOutcome, Dot, Key, Row};
use crate::request::ChildFailure;
use crate::spec::{ChildSpec, Restart};
use crate::step::Step;
use crate::step::outbox::resolve;
use crate::time::Time;
use crate::wire::protocol::{Assignment, Phase, VersionedMetadata, WireAssign, WireEntry, WireMetadata};

/// The exclusive upper bound of a received pin's version, so that `pin_child` cannot overflow when it adds one.
const PIN_VERSION_END: u64 = 1 << 48;

impl Hub {
    /// Applies a batch's starts, pins and changed metadata. The starts go last, so that no start is visible without
    /// its values.
    pub(super) fn apply_starts<'a>(
        &mut self,
        step: &mut Step<'_>,
        origins: &[Option<u16>],
        starts: impl Iterator<Item = &'a WireEntry>,
        assigns: &[WireAssign],
        metadata: &[WireMetadata],
    ) {
        let early = self.apply_pins_and_metadata(step, origins, assigns, metadata);
        for start in starts {
            if let Some(dot) = resolve(origins, start.dot) {
                let key = Key::new(&start.spec.id);
                if !self.site.registry.context().covers(dot)
                    && let Some(theirs) = self.site.sync.pulls().context_proving_removal(key.hash, dot)
                {
                    self.warn_if_closed_unseen(theirs, &key, dot);
                    self.site.registry.remove(&key, dot);
                }

                self.site.sync.pulls_mut().note_dirty_hash(key.hash);
                self.declare(step, &key, dot, start.spec.clone());
            }
        }

        if early {
            reached!(PinBeforeStart);
            // Apply the values again, since the buffer of early ones may have overflowed.
            self.apply_pins_and_metadata(step, origins, assigns, metadata);
        }
    }

    /// Applies pins and changed metadata. Returns whether any arrived before its start.
    fn apply_pins_and_metadata(
        &mut self,
        step: &mut Step<'_>,
        origins: &[Option<u16>],
        assigns: &[WireAssign],
        metadata: &[WireMetadata],
    ) -> bool {
        let mut early = false;
        for assign in assigns.iter().filter(|assign| assign.assignment.version < PIN_VERSION_END) {
            if let Some(dot) = resolve(origins, assign.dot) {
                let key = Key::new(&assign.id);
                self.site.sync.pulls_mut().note_dirty_hash(key.hash);
                let outcome = self.apply_pin(step, &key, dot, assign.assignment.clone());
                early |= outcome == AttachOutcome::Buffered;
            }
        }

        for changed in metadata {
            if let Some(dot) = resolve(origins, changed.dot) {
                let outcome = self.merge_metadata(step, &Key::new(&changed.id), dot, &changed.metadata);
                early |= outcome == AttachOutcome::Buffered;
            }
        }

        early
    }

    /// Warns if a start counts as removed only because other nodes have closed its incarnation. They may never have
    /// seen the start: a node that takes part in a closing has closed the incarnation too.
    pub(super) fn warn_if_closed_unseen(&self, theirs: &Context, key: &Key, dot: Dot) {
        let Member { node, boot } = self.site.registry.origin_of(dot);
        if theirs.last_closed_boot(node) >= Some(*boot) && !self.site.registry.is_origin_closed(dot) {
            crate::util::log::warn!(
                hub = %self.site.config().id, child = %key.id, declared_by = %node,
                "the child is dropped, because other nodes count the run of the node that declared it as over: that \
                 node's clock was set back, or this node was away for long; start the child again unless it was stopped"
            );
        }
    }

    /// Applies a start from a local caller or from another member.
    pub(super) fn declare(&mut self, step: &mut Step<'_>, key: &Key, dot: Dot, spec: Arc<ChildSpec>) {
        let keys = spec.metadata.iter().count();
        let declared = self.site.registry.declare(key, dot, spec);
        if declared == DeclareOutcome::Known {
            return;
        }

        if keys > limits::METADATA_KEYS {
            crate::util::log::warn!(
                hub = %step.hub, child = %key.id, keys, limit = limits::METADATA_KEYS,
                "the child's metadata has too many keys, so no change can raise their number: keep such data in the \
                 child's state"
            );
        }

        self.placement.child_declared(key);
        if self.site.is_own_start(dot) {
            // The start bears this node's id, but the node may have forgotten it by restarting without a disk under the
            // same boot number. Raise the counter, so that the start's id is never reused.
            self.site.sync.skip_counters_to(dot.counter());
        }

        let has_superseded =
            declared == DeclareOutcome::Concurrent && self.requests.fail_superseded_starts(&self.site, key);
        if has_superseded && self.site.phase == Phase::Ready {
            // No row of the losing start will bring the acknowledgement that its answer waits for.
            self.outbox.probe(self.site.phase);
        }

        self.emit_registry_changed(step, &key.id);
        step.queue_reconcile(key);
    }

    /// Removes starts of a child and broadcasts the removal, on a user's request or because the child has finished.
    pub(super) fn retract_starts(&mut self, step: &mut Step<'_>, key: &Key, dots: &[Dot]) {
        self.outbox.advance_op();
        self.outbox.add_stop(&self.site.registry, &key.id, dots);
        for dot in dots {
            self.requests.fail_removed_start(&self.site, *dot);
        }
        self.undeclare(step, key, dots);
    }

    /// Applies a stop of these starts. All are removed before the child is reconciled, so that none of them briefly
    /// becomes the winning start when the one ahead of it is removed.
    pub(super) fn undeclare(&mut self, step: &mut Step<'_>, key: &Key, dots: &[Dot]) {
        let mut has_removed = false;
        for dot in dots {
            has_removed |= self.remove_start(step.now, key, *dot);
        }
        if !has_removed {
            return;
        }

        // A new start, possibly in the same batch, must not inherit the back-off of the removed starts.
        self.site.supervisor.starts_removed(key, dots);
        // Report the registry change first, so that copies of the registry are up to date: a caller that is rejected
        // below may look the child up at once.
        self.emit_registry_changed(step, &key.id);

        if !self.site.registry.record(key).is_some_and(|record| record.is_declared()) {
            self.site.supervisor.child_undeclared(key);
            self.failure_streaks.end(key);
            self.clear_suspect(key);
            self.placement.child_undeclared(&self.site, key);
            self.migrations.free_leave_slot(key);
            self.calls.reject_waiting(step, key);
        }
        step.queue_reconcile(key);
    }

    /// Removes one start. Returns whether it was declared here.
    fn remove_start(&mut self, now: Time, key: &Key, dot: Dot) -> bool {
        if sabotaged!(self, StopUnseen) {
            self.inject_stop_unseen(key, dot);
        }

        let is_unseen = !self.site.registry.context().covers(dot);
        reached!(StopBeforeStart, if is_unseen);

        let removed = self.site.registry.remove(key, dot);
        let is_new = removed.is_some() || is_unseen;
        if is_new && removed.as_ref().is_none_or(|start| start.spec.restart != Restart::Permanent) {
            self.site.sync.add_tombstone(key, dot, now);
        }

        if let Some(start) = &removed {
            self.watches.start_removed(now, &key.id);
            let is_job = start.spec.restart != Restart::Permanent;
            let repeats_stop = self.requests.start_removed(&self.site, key, dot, is_job);
            if repeats_stop {
                self.outbox.advance_op();
                self.outbox.add_stop(&self.site.registry, &key.id, &[dot]);
                self.requests.add_uncertain_start(dot.counter(), self.outbox.op());
            }
            self.requests.fail_removed_start(&self.site, dot);
        }

        removed.is_some()
    }

    /// Pins the child's current start to `nodes`, and broadcasts the assignment.
    pub(super) fn pin_child(&mut self, step: &mut Step<'_>, key: &Key, nodes: Vec<NodeId>) -> Option<Assignment> {
        let start = self.site.registry.winner(key)?;
        let dot = start.dot;
        let version = start.pin().map_or(0, |assigned| assigned.version + 1);
        let is_preference = self.site.config().distribution != Distribution::Guided;
        let assignment = Assignment { version, by: self.site.me.node.clone(), nodes, is_preference };

        self.outbox.advance_op();
        self.outbox.add_pin(&self.site.registry, &key.id, dot, assignment.clone());
        self.apply_pin(step, key, dot, assignment.clone());
        Some(assignment)
    }

    /// Applies a child's pin, whether received from a member or written by this node.
    fn apply_pin(&mut self, step: &mut Step<'_>, key: &Key, dot: Dot, assignment: Assignment) -> AttachOutcome {
        let taken = self.site.registry.assign(key, dot, assignment);
        if taken == AttachOutcome::Applied {
            self.placement.renew_report(step, &self.site, &mut self.outbox, key);
            step.queue_reconcile(key);
            // Recheck a waiting start request: the report of a running copy may have arrived before the assignment that
            // makes its node an owner.
            self.recheck_start(step, key);
        }

        taken
    }

    /// Applies metadata that this node or another member has written.
    pub(super) fn merge_metadata(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        dot: Dot,
        metadata: &VersionedMetadata,
    ) -> AttachOutcome {
        let current = |hub: &Self| hub.site.registry.winner(key).map(|start| start.current_spec().clone());
        let before = current(self);
        let taken = self.site.registry.merge_metadata(key, dot, metadata);
        if taken == AttachOutcome::Applied {
            self.emit_registry_changed(step, &key.id);
            if let Some(spec) = current(self)
                && Some(&spec) != before.as_ref()
            {
                step.emit_hook(HookEvent::ChildMetadataChanged { id: key.id.clone(), metadata: spec.metadata.clone() });
            }
        }

        taken
    }

    pub(super) fn copy_is_up(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        if self.requests.copy_is_up(&self.site, key, row) {
            self.retract_starts(step, key, &[row.dot()]);
        }
    }

    /// Handles the failure of owner `node` to start a copy. Returns whether this node has removed the start for it.
    pub(super) fn copy_failed(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        dot: Dot,
        node: NodeId,
        why: ChildFailure,
    ) -> bool {
        let has_failed = self.requests.copy_failed(&self.site, key, dot, node, why);
        if has_failed {
            self.retract_starts(step, key, &[dot]);
        }
        has_failed
    }

    pub(super) fn recheck_start(&mut self, step: &mut Step<'_>, key: &Key) {
        if let Some(dot) = self.requests.recheck_start(&self.site, key) {
            self.retract_starts(step, key, &[dot]);
        }
    }

    pub(super) fn emit_registry_changed(&self, step: &mut Step<'_>, id: &ChildId) {
        step.fx
            .push(Effect::RegistryChanged { hub: self.site.config().id.clone(), id: id.clone() });
        if self.get_or_starts.has_waiter(id) {
            step.awaited_changes.push(id.clone());
        }
    }
}

//! Finds the faults of instances that no caller reports: hanging callbacks, full mailboxes, and handover callbacks
//! that the hub never calls.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::config::{HubConfig, Redundancy};
use process_hub_core::driver::DropCause;
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::{Node, Time};

use super::{Children, HubInstances, Instance};
use crate::layer::{Layer, Symptom};
use crate::observe::checkup::InstanceCheckup;

/// The shortest interval between two inspections. An idle node inspects once a second.
const PERIOD: Duration = Duration::from_millis(500);
/// An inspection covers this many instances, or more if a pass over all would otherwise take over `MAX_SLICES`.
const MIN_SLICE_LEN: usize = 2_048;
const MAX_SLICES: usize = 60;
/// A callback hangs once it has run for more than this many seconds.
const HANGS_AFTER: u32 = 30;
/// How long a finding outlasts the pass that should renew it.
const FINDING_MARGIN: Duration = Duration::from_secs(4);
const FULL_FINDING_TTL: Duration = Duration::from_secs(120);

const DROPPED_FINDING_TTL: Duration = Duration::from_secs(3_600);

const HANDOVER_HINT: &str =
    "give all nodes a migration without `handover=false`; `process-hub settings` shows the one in effect";

/// Kinds are keyed by their positions, so their number bounds these tables.
#[derive(Debug, Default)]
pub(super) struct Inspection {
    next_at: Time,
    /// How many instances the current pass has covered.
    inspected_count: usize,
    /// For each kind, the last child whose mailbox has refused a message since the last inspection.
    pub(super) full_mailboxes: LiteMap<u32, ChildId>,
    /// For each cause, the last child that has lost a cast since the last inspection.
    dropped: LiteMap<DropCause, ChildId>,
    /// The kinds whose unused handover callbacks are logged.
    unused_handover_logged: BTreeSet<u32>,
}

/// Whether the hub could hand states over, but does not. Replicas have no handover.
fn omits_handover(config: &HubConfig) -> bool {
    !config.migration.hands_over() && config.redundancy == Redundancy::Singularity
}

impl Children {
    pub(crate) fn inspect(&mut self, now: Time, node: &Node) {
        for (id, local) in self.hubs.iter_mut().filter(|(_, local)| local.inspection.next_at <= now) {
            local.inspection.next_at = now + PERIOD;
            local.report_full_mailboxes();
            if let Some(core) = node.hub(id) {
                local.report_dropped(now, core);
                local.inspect_slice(now, core);
            }
        }
    }

    pub(crate) fn checkup(&self, now: Time, hub: &HubId, sequence: u64) -> Option<InstanceCheckup> {
        let local = self.hubs.get(hub)?;
        let instance = local.instances.get(&sequence)?;
        let Instance { mailbox, has_started: started, .. } = instance;
        let callback_seconds = mailbox.progress.observe(now.since(local.hub.shared().node.started_at));
        let hangs = callback_seconds > Some(HANGS_AFTER) && !local.is_allowed_slow_start(instance);
        Some(InstanceCheckup { starting: !started, callback_seconds, hangs, mailbox: mailbox.len() })
    }

    /// Whether an instance that moves now has a state that the hub has not asked for.
    pub(crate) fn moves_without_its_state(&self, config: &HubConfig, sequence: u64) -> bool {
        let Some(local) = self.hubs.get(&config.id) else { return false };
        if !omits_handover(config) {
            return false;
        }

        let instance = local
            .instances
            .get(&sequence)
            .filter(|instance| instance.frozen_attempt.is_none());
        instance
            .and_then(|it| local.hub.shared().kinds.at(it.kind_index))
            .is_some_and(|(_, kind)| kind.has_handover())
    }

    /// Notes a loss for `doctor`. The casts that a stopped child leaves are no fault.
    pub(crate) fn note_dropped(&mut self, hub: &HubId, id: ChildId, cause: DropCause) {
        if let Some(local) = self.hubs.get_mut(hub)
            && cause != DropCause::Ended
        {
            local.inspection.dropped.insert(cause, id);
        }
    }
}

impl HubInstances {
    fn is_allowed_slow_start(&self, instance: &Instance) -> bool {
        let shared = self.hub.shared();
        !instance.has_started
            && shared
                .kinds
                .at(instance.kind_index)
                .is_some_and(|(kind, _)| shared.timing.vitals.is_slow_start_kind(kind.as_str()))
    }

    fn inspect_slice(&mut self, now: Time, core: &process_hub_core::Hub) {
        let all = self.instances.len();
        let from = self.inspection.inspected_count;
        let slice = MIN_SLICE_LEN.max(all.div_ceil(MAX_SLICES));
        let uptime = now.since(self.hub.shared().node.started_at);
        self.inspection.inspected_count = if from + slice < all { from + slice } else { 0 };

        let lasts = Duration::from_secs(all.div_ceil(slice) as u64) + FINDING_MARGIN;
        let mut kinds = BTreeSet::new();
        let mut oldest = LiteMap::new_vec();
        for (sequence, instance) in self.instances.iter().skip(from).take(slice) {
            kinds.insert(instance.kind_index);

            // An instance that was asked to stop has no id here. Its stop timeout ends the callback.
            if let Some(age) = instance.mailbox.progress.observe(uptime).filter(|age| *age > HANGS_AFTER)
                && !self.is_allowed_slow_start(instance)
                && let Some(id) = core.child_of(*sequence)
            {
                let found = oldest.entry((instance.kind_index, instance.has_started)).or_insert((age, id));
                *found = (*found).max((age, id));
            }
        }

        for ((kind, has_started), (age, id)) in oldest {
            let Some((kind, _)) = self.hub.shared().kinds.at(kind) else { continue };

            // Finding `callback_hanging`, `start_hanging` (warning): while a callback of an ordinary child has run for
            //   over 30 s. A node with 100,000 children notices up to two minutes later. `explain` shows the callback's
            //   age and the mailbox's length
            let (check, callback) = if has_started {
                ("callback_hanging", "a callback")
            } else {
                ("start_hanging", "the start")
            };
            let message = format!("{callback} of {id} ({kind}) has run for {age} s, and the child handles no message");
            let remedy = "mend what the callback awaits, or stop the child and start it again, which loses its state; \
                          give its waits a timeout, or move long work to `ctx.spawn`";
            Layer::of(&self.hub).warn(lasts, Symptom::new(check, kind.as_str(), &message, remedy));
        }

        if omits_handover(core.config()) {
            self.report_unused_handover(now, lasts, kinds);
        }
    }

    fn report_unused_handover(&mut self, now: Time, lasts: Duration, kinds: BTreeSet<u32>) {
        let shared = self.hub.shared();
        let mut names = Vec::new();
        for position in kinds {
            let Some((kind, _)) = shared.kinds.at(position).filter(|(_, kind)| kind.has_handover()) else { continue };
            names.push(kind.as_str());
            if self.inspection.unused_handover_logged.insert(position) {
                crate::log::warn!(hub = %self.hub.id(), %kind, "the hub never calls this kind's `prepare_handover`, so its children lose their states when they move: {HANDOVER_HINT}");
            }
        }

        if !names.is_empty() && self.hub.members().len() > 1 {
            let names = names.join(", ");
            let message = format!("the hub never calls `prepare_handover` of {names}, so each move loses a state");
            // Finding `handover_unused` (warning): while children with `prepare_handover` run on several nodes, and
            //   [handover](../children/handover.md) is turned off. Their moves count as lost states
            shared
                .timing
                .vitals
                .report(now, lasts, Symptom::new("handover_unused", "", &message, HANDOVER_HINT));
        }
    }

    fn report_full_mailboxes(&mut self) {
        for (kind, id) in std::mem::take(&mut self.inspection.full_mailboxes) {
            let Some((kind, _)) = self.hub.shared().kinds.at(kind) else { continue };
            let message = format!(
                "the mailbox of {id} ({kind}) was full, which refuses calls and drops the messages of `cast_or_drop`"
            );
            let remedy = "`process-hub explain ID` shows whether the child hangs; if not, send less, send \
                          `with_backpressure`, or raise `mailbox_capacity`";
            // Finding `mailbox_full` (warning): for two minutes after a full mailbox dropped a message of
            //   `cast_or_drop`, or refused another node's call
            Layer::of(&self.hub).warn(FULL_FINDING_TTL, Symptom::new("mailbox_full", kind.as_str(), &message, remedy));
        }
    }

    fn report_dropped(&mut self, now: Time, core: &process_hub_core::Hub) {
        for (cause, total) in core.dropped() {
            let Some(id) = self.inspection.dropped.remove(&cause) else { continue };
            let text = cause.to_string();
            let (why, remedy) = text.split_once(": ").unwrap_or((&text, ""));
            let message = format!("messages were dropped, {total} so far and the last for {id}, because {why}");
            // Finding `casts_dropped` (warning): for an hour after the node [dropped](../children/messaging.md#dropped-casts)
            //   a cast, a timer or a watch of a child that still exists; once for each cause
            let symptom = Symptom::new("casts_dropped", cause.name(), &message, remedy);
            self.hub.shared().timing.vitals.report(now, DROPPED_FINDING_TTL, symptom);
        }
    }
}

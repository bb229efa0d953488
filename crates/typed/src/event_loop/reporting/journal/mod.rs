//! Log lines and counters for the events in a node's hubs.

mod departures;
mod down;
mod duplicates;
mod failing;
mod moving;
mod stalls;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::__private::HubExt;
use process_hub_core::driver::{ChildEvent, ExitReason, StateUse, StopReason};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, HubId, Kind, Member, NodeId};
use process_hub_core::request::ChildFailure;
use process_hub_core::spec::{ChildSpec, Restart};
use process_hub_core::status::Phase;
use process_hub_core::{Hub, Node, Time};
use smol_str::{SmolStr, format_smolstr};

use crate::event_loop::children::Children;
use crate::event_loop::reporting::journal::departures::Departures;
use crate::event_loop::reporting::journal::down::DownScan;
use crate::event_loop::reporting::journal::duplicates::Duplicates;
use crate::event_loop::reporting::journal::failing::FailingChildren;
use crate::event_loop::reporting::journal::moving::MoveBatch;
use crate::event_loop::reporting::journal::stalls::Stalls;
use crate::observe::log_backoff::Trouble;
use crate::shared::HubShared;

/// How often the journal checks for finished moves and recovered children.
const CHECK_PERIOD: Duration = Duration::from_millis(200);

/// The longest time that the driver sleeps. A node without peers has hardly any timers to wake it, but its log and
/// metrics must stay current.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// Logs and counts the events of one node.
pub(crate) struct Journal {
    me: NodeId,
    hubs: LiteMap<HubId, HubLog>,
    /// Peers whose send queue has overflowed.
    congested_peers: LiteMap<NodeId, Trouble>,
    checked_at: Time,
    pub(crate) stalls: Stalls,
}

/// The journal's state for one hub.
#[derive(Default)]
struct HubLog {
    failing: FailingChildren,
    /// Permanent children that stop themselves.
    self_stops: Trouble,
    down_scan: DownScan,
    departures: Departures,
    duplicates: Duplicates,
    move_batch: Option<MoveBatch>,
    /// The children that this node has stopped for a move, and that serve nowhere yet. Such a move may still be aborted.
    in_transit: BTreeMap<ChildId, Transit>,
    /// The time at which each instance was frozen for a handover, keyed by the instance's sequence number.
    paused_at: BTreeMap<u64, Time>,
    /// The standbys that were given a state. A state has moved only once its standby serves.
    standbys_with_state: BTreeSet<u64>,
    /// The children whose last snapshot was empty. The core reports their handovers like any other.
    empty_snapshots: BTreeSet<ChildId>,
    /// The kinds whose lack of a handover the log has reported.
    kinds_without_handover: BTreeSet<Kind>,
    counts: Counts,
    /// `logged_losses` is how many lost child states the log has reported. `last_loss` is the reason for the latest
    /// loss.
    logged_losses: u64,
    last_loss: SmolStr,
    /// How many of the losses that the core has counted the journal has seen, also of children without a state.
    seen_losses: u64,
}

/// A move whose old instance has ended.
struct Transit {
    to: NodeId,
    /// Whether this node has kept the child's state, and so awaits the successor even in a leave.
    keeps_state: bool,
}

/// Event counters of one hub on this node, since the hub was opened.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// Instances that started.
    pub(crate) started: u64,
    pub(crate) failed_starts: u64,
    /// Instances that exited with an error.
    pub(crate) failed: u64,
    /// Instances that were restarted after their predecessor exited.
    pub(crate) restarted: u64,
    pub(crate) moved_in: u64,
    pub(crate) moved_out: u64,
    /// Bytes of child state that this node received (`bytes_in`) and sent (`bytes_out`).
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// How many times the hub has become locked for lack of a quorum.
    pub(crate) quorum_losses: u64,
    /// Child states that this node has dropped although their children should still run.
    pub(crate) lost_states: u64,
    /// Instances that were stopped because their child served on another node too.
    pub(crate) duplicates: u64,
}

impl Journal {
    pub(crate) fn new(me: NodeId) -> Self {
        Self {
            me,
            hubs: LiteMap::new(),
            congested_peers: LiteMap::new(),
            checked_at: Time::ZERO,
            stalls: Stalls::default(),
        }
    }

    #[allow(clippy::unwrap_or_default, reason = "`LiteMap`'s `or_default` builds a value also for a key that exists")]
    fn hub_log(&mut self, hub: &HubId) -> &mut HubLog {
        self.hubs.entry(hub.clone()).or_insert_with(HubLog::default)
    }

    /// Logs and counts a hook event.
    pub(crate) fn record_hook(&mut self, now: Time, hub: &Hub, event: &HookEvent) {
        let id = &hub.config().id;
        let me = self.me.clone();
        let stall = self.stalls.recent(now);
        let hub_log = self.hub_log(id);
        match event {
            HookEvent::ChildStartFailed { id: child, reason } => {
                hub_log.counts.failed_starts += 1;
                let why = match reason {
                    ChildFailure::StartFailed(why) => why.clone(),
                    other => format_smolstr!("{other}"),
                };
                hub_log.failing.record_failure(now, hub, child, &why, false);
            }
            HookEvent::ChildRegistered { id: child, pid } => {
                hub_log.failing.record_up(now, hub, child, &pid.node);
                hub_log.record_up(now, child, &pid.node, pid.node == me);
            }
            HookEvent::ChildPidUpdated { pid, .. } if pid.node == me => hub_log.counts.restarted += 1,
            HookEvent::PreRedistribution { .. } => {
                // Each redistribution gets a separate log line.
                if let Some(before) = hub_log.move_batch.replace(MoveBatch::new(now)) {
                    let _ = before.log(id);
                }
            }
            HookEvent::MigrationCompleted { node, children } => {
                for child in children {
                    hub_log.record_stop_for_move(now, hub, child, node);
                }
            }
            HookEvent::HandoverDelivered { children, .. } => {
                let states = children.iter().filter(|child| !hub_log.empty_snapshots.remove(*child)).count();
                hub_log.moves(now).with_state += states;
            }
            HookEvent::PreNodeJoin { node } if node.node != me => {
                crate::log::info!(hub = %id, node = %node.node, nodes = hub.view().len(), "a node has joined the hub");
            }
            // `record_view` logs a member that is gone. This one drains, or has begun to leave.
            HookEvent::PreNodeLeave { node } if node.node != me && hub.view().contains(node) => {
                crate::log::info!(hub = %id, node = %node.node, nodes = hub.view().len(), "a node gives its children of the hub to others");
            }
            HookEvent::QuorumLost { members, needed } => {
                hub_log.counts.quorum_losses += 1;
                let children = hub.local_len();
                // The cause may be `None`, because the same step of the core may have unlocked the hub again.
                let lock = hub.lock_cause();

                // If this node has just stalled, give the stall as the cause. The core sees only that its peers were
                // silent, so its advice would wrongly point the operator to those peers.
                let (cause, why) = match (stall, &lock) {
                    (Some(stall), _) => (Some("stalled"), format!(": this node has stalled for {} s", seconds(stall))),
                    (None, Some(lock)) => (Some(lock.code()), format!(": {lock}; {}", lock.remedy())),
                    (None, None) => (None, String::new()),
                };
                crate::log::warn!(hub = %id, nodes = members, needed, children, cause, "the hub is locked, and its children on this node end{why}");
            }
            // Count only if the core's number of lost states has risen: the same event also reports a move that failed
            // without losing state.
            HookEvent::MigrationFailed { reason, .. } if hub_log.has_unseen_loss(hub) => {
                hub_log.seen_losses += 1;
                hub_log.counts.lost_states += 1;
                hub_log.last_loss = reason.clone();
            }
            HookEvent::SettingsChanged { fields } => {
                crate::log::info!(hub = %id, "the hub's settings have changed: {}", super::settings::describe(fields));
            }
            // A node that leaves also unlocks without a quorum, once it has released its lease.
            HookEvent::QuorumRegained { members } if hub.phase() != Phase::Leaving => {
                crate::log::info!(hub = %id, nodes = members, "the hub is unlocked: it has its quorum, and its children start");
            }
            _ => {}
        }
    }

    /// Logs the members that a new view lacks. Call it before the read view gets the new members.
    pub(crate) fn record_view(&mut self, now: Time, core: &Hub, shared: &HubShared) {
        self.hub_log(&core.config().id).departures.log(now, core, shared);
    }

    /// Warns once for each kind that has no handover, among children that the hub has handed over. Such a kind may need
    /// none, so its states do not count as lost.
    pub(crate) fn log_missing_handovers(&mut self, hub: &HubShared, children: &[ChildId]) {
        let hub_log = self.hub_log(&hub.config.id);
        let empty = children.iter().filter(|child| hub_log.empty_snapshots.contains(*child));
        for (spec, _) in empty.filter_map(|child| hub.view.declared(child)) {
            if hub.kinds.get(&spec.kind).is_some_and(|kind| kind.lacks_handover())
                && !hub.is_stateless(&spec)
                && hub_log.kinds_without_handover.insert(spec.kind.clone())
            {
                crate::log::warn!(hub = %hub.config.id, kind = spec.kind.as_str(), "a kind has no handover, so its children move without their states: if they need them, give its macro the option `handover`");
            }
        }
    }

    /// Takes the place of `record_hook` for the failed move of a child without a state.
    pub(crate) fn skip_stateless_loss(&mut self, hub: &Hub) {
        let hub_log = self.hub_log(&hub.config().id);
        hub_log.seen_losses += u64::from(hub_log.has_unseen_loss(hub));
    }

    /// Counts a lost state that the core's count lacks, because the hub has closed.
    pub(crate) fn record_uncounted_loss(&mut self, hub: &HubId, event: &HookEvent) {
        if let HookEvent::MigrationFailed { reason, .. } = event {
            let hub_log = self.hub_log(hub);
            hub_log.counts.lost_states += 1;
            hub_log.last_loss = reason.clone();
        }
    }

    /// Remembers starts that no caller awaits, so that their failures are logged.
    pub(crate) fn record_unawaited(&mut self, hub: &HubId, children: &[ChildSpec]) {
        let failing = &mut self.hub_log(hub).failing;
        for child in children.iter().take(1_000) {
            failing.record_unawaited(&child.id);
        }
    }

    /// Whether `report` needs this event. Filters out frequent events, such as the replies of children.
    pub(crate) fn needs_event(event: &ChildEvent) -> bool {
        matches!(event, ChildEvent::Started | ChildEvent::Exited { .. } | ChildEvent::State { .. })
    }

    /// Logs and counts an instance's event. Call it before the core handles the event.
    pub(crate) fn report(&mut self, now: Time, hub: &Hub, sequence: u64, event: &ChildEvent) {
        let hub_log = self.hub_log(&hub.config().id);
        match event {
            ChildEvent::Started => hub_log.counts.started += 1,
            ChildEvent::Exited { reason } => {
                hub_log.paused_at.remove(&sequence);
                hub_log.standbys_with_state.remove(&sequence);
                if matches!(reason, ExitReason::Normal) {
                    hub_log.log_self_stop(now, hub, sequence);
                }

                let ExitReason::Error(why) = reason else { return };
                // `child_of` returns `None` for an instance that was being stopped anyway, so its failure is ignored.
                if let Some(child) = hub.child_of(sequence).cloned() {
                    hub_log.counts.failed += 1;
                    hub_log.failing.record_failure(now, hub, &child, why, true);
                }
            }
            ChildEvent::State { state: Ok(state), .. } => {
                hub_log.counts.bytes_out += state.len() as u64;
                let Some(child) = hub.child_of(sequence) else { return };
                if state.is_empty() {
                    hub_log.empty_snapshots.insert(child.clone());
                } else {
                    hub_log.empty_snapshots.remove(child);
                }
            }
            _ => {}
        }
    }

    /// Counts a running instance that is being stopped, if it is a duplicate or `loses_state`. `counter` is the
    /// counter of the instance's fencing token.
    pub(crate) fn record_stop(&mut self, hub: &Hub, child: &ChildId, why: StopReason, counter: u64, loses_state: bool) {
        if let Some(other) = duplicates::other_host(hub, child, why, counter) {
            let hub_log = self.hub_log(&hub.config().id);
            hub_log.counts.duplicates += 1;
            hub_log.duplicates.record_end(child, other);
        } else if loses_state {
            let hub_log = self.hub_log(&hub.config().id);
            hub_log.counts.lost_states += 1;
            hub_log.last_loss = SmolStr::new_static("the hub's migration has no handover");
        }
    }

    /// Records that a local child received the state of another copy.
    pub(crate) fn record_state_received(&mut self, hub: &HubId, sequence: u64, bytes: usize, why: &StateUse) {
        let hub_log = self.hub_log(hub);
        hub_log.counts.bytes_in += bytes as u64;
        if *why == StateUse::Handover && bytes > 0 {
            hub_log.standbys_with_state.insert(sequence);
        }
    }

    /// Counts the state, if any, with which a standby begins to serve.
    pub(crate) fn record_serving(&mut self, now: Time, hub: &HubId, sequence: u64) {
        let hub_log = self.hub_log(hub);
        if hub_log.standbys_with_state.remove(&sequence) {
            hub_log.moves(now).with_state += 1;
        }
    }

    /// Records that a local child was frozen for a handover.
    pub(crate) fn record_handover_pause(&mut self, now: Time, hub: &HubId, sequence: u64) {
        self.hub_log(hub).paused_at.insert(sequence, now);
    }

    /// Records the length of a handover pause, when the frozen child resumes or is stopped.
    pub(crate) fn record_pause_end(&mut self, now: Time, children: &Children, id: &HubId, sequence: u64) {
        let Some(hub_log) = self.hubs.get_mut(id) else { return };
        hub_log.standbys_with_state.remove(&sequence);
        if let Some(since) = hub_log.paused_at.remove(&sequence)
            && let Some(hub) = children.hub(id)
        {
            hub.shared().timing.record_pause(now.since(since));
        }
    }

    /// Records that a child has moved to this node from `from`.
    pub(crate) fn record_move_in(&mut self, now: Time, hub: &HubId, from: NodeId) {
        let hub_log = self.hub_log(hub);
        hub_log.counts.moved_in += 1;
        hub_log.moves(now).record_move_in(now, from);
    }

    /// Forgets a child that is no longer declared or running.
    pub(crate) fn forget_child(&mut self, hub: &HubId, child: &ChildId) {
        if let Some(hub_log) = self.hubs.get_mut(hub) {
            hub_log.failing.forget(child);
            hub_log.empty_snapshots.remove(child);
            hub_log.in_transit.remove(child);
        }
    }

    /// Logs the unfinished moves of a hub that this node has left, and forgets the hub.
    pub(crate) fn close(&mut self, hub: &HubId) {
        if let Some(hub_log) = self.hubs.remove(hub) {
            hub_log.finish(hub);
        }
    }

    /// Logs that the send queue to `peer` has overflowed.
    pub(crate) fn log_congested(&mut self, now: Time, peer: &Member) {
        self.congested_peers.retain(|_, trouble| !trouble.is_past(now));
        if let Some(times) = self.congested_peers.entry(peer.node.clone()).or_default().happened(now) {
            crate::log::warn!(%peer, times, "the peer is slow: changes to it are dropped and repaired later");
        }
    }

    /// Logs that the congested send queue to `peer` has drained.
    pub(crate) fn log_drained(&mut self, now: Time, peer: &Member) {
        if let Some(lasted) = self.congested_peers.get_mut(&peer.node).and_then(|trouble| trouble.over(now)) {
            crate::log::info!(%peer, seconds = seconds(lasted), "the peer keeps up again");
        }
    }

    /// When `check_if_due` is due at the latest.
    pub(crate) fn next_check_at(&self) -> Time {
        self.checked_at + MAX_SLEEP
    }

    /// Logs the moves that have finished and the children that have recovered since the last check.
    pub(crate) fn check_if_due(&mut self, now: Time, node: &Node, children: &Children) {
        if now.since(self.checked_at) < CHECK_PERIOD {
            return;
        }

        self.checked_at = now;
        for (id, hub_log) in self.hubs.iter_mut() {
            let Some(hub) = node.hub(id) else { continue };
            hub_log.failing.log_recoveries(now, id);
            hub_log.log_lost_states(id);
            hub_log.duplicates.log(id);

            if let Some(hub) = children.hub(id) {
                hub_log.down_scan.scan_if_due(now, &hub.shared().view);
            }

            let is_any_in_transit = !hub_log.in_transit.is_empty();
            if let Some(moving) = hub_log.move_batch.take_if(|moving| moving.is_over(now, hub, is_any_in_transit)) {
                let took = moving.log(id);
                if let Some((took, hub)) = took.zip(children.hub(id)) {
                    hub.shared().timing.record_moves(took);
                }
            }
        }
    }

    /// Logs the unfinished moves when the node shuts down.
    pub(crate) fn finish(&mut self) {
        for (hub, hub_log) in std::mem::take(&mut self.hubs) {
            hub_log.finish(&hub);
        }
    }

    /// How many children of a hub have run nowhere for a while, and one of them.
    pub(crate) fn down_children(&self, hub: &HubId) -> (usize, Option<&ChildId>) {
        self.hubs
            .get(hub)
            .map(|hub_log| hub_log.down_scan.summary())
            .unwrap_or_default()
    }

    pub(crate) fn counts(&self, hub: &HubId) -> Counts {
        self.hubs.get(hub).map(|hub_log| hub_log.counts).unwrap_or_default()
    }
}

impl HubLog {
    /// Records that the old instance of a moving child has ended. The move counts once the child serves elsewhere.
    fn record_stop_for_move(&mut self, now: Time, hub: &Hub, child: &ChildId, to: &NodeId) {
        if hub.registry().lookup(child).is_some_and(|found| !found.placements.is_empty()) {
            return self.record_move_out(now, to);
        }

        self.moves(now).record_departure(now);
        let keeps_state = hub.local_instance(child).is_some();
        self.in_transit.insert(child.clone(), Transit { to: to.clone(), keeps_state });
    }

    /// Records that an instance has begun to serve on `node`.
    fn record_up(&mut self, now: Time, child: &ChildId, node: &NodeId, is_local: bool) {
        match (self.in_transit.remove(child), &mut self.move_batch) {
            (Some(_), _) if !is_local => self.record_move_out(now, node),
            (None, Some(moving)) if is_local => moving.started += 1,
            // The child is back from an aborted move, or has started outside this node's moves.
            _ => {}
        }
    }

    fn record_move_out(&mut self, now: Time, to: &NodeId) {
        self.counts.moved_out += 1;
        self.moves(now).record_move_out(now, to);
    }

    /// Logs an instance that has ended normally by itself, if its rule restarts it.
    fn log_self_stop(&mut self, now: Time, hub: &Hub, sequence: u64) {
        if let Some(id) = hub.child_of(sequence)
            && hub
                .registry()
                .declared(id)
                .next()
                .is_some_and(|spec| spec.restart == Restart::Permanent)
            && let Some(times) = self.self_stops.happened(now)
        {
            crate::log::warn!(hub = %hub.config().id, id = id.as_str(), times, "a permanent child has stopped itself, and restarts: to let it end, give it the restart rule `transient`");
        }
    }

    /// Whether the core has counted a lost state whose event the journal has yet to see.
    fn has_unseen_loss(&self, hub: &Hub) -> bool {
        hub.lost_states() > self.seen_losses
    }

    /// Logs a warning about the child states that were lost since the last warning.
    fn log_lost_states(&mut self, hub: &HubId) {
        let states = self.counts.lost_states - std::mem::replace(&mut self.logged_losses, self.counts.lost_states);
        if states > 0 {
            crate::log::warn!(%hub, states, reason = %self.last_loss, "children have lost their states");
        }
    }

    fn finish(mut self, hub: &HubId) {
        self.log_lost_states(hub);
        self.duplicates.log(hub);

        // A leave does not wait for a successor that needs no state.
        let unawaited = self.in_transit.values().filter(|transit| !transit.keeps_state);
        if let Some(moving) = &mut self.move_batch {
            for transit in unawaited {
                moving.count_move_out(&transit.to);
            }
            let _ = moving.log(hub);
        }
    }

    /// The current batch of moves. Starts one if there is none.
    fn moves(&mut self, now: Time) -> &mut MoveBatch {
        self.move_batch.get_or_insert_with(|| MoveBatch::new(now))
    }
}

/// Converts to seconds, rounded to milliseconds for the log.
fn seconds(span: Duration) -> f64 {
    (span.as_secs_f64() * 1_000.0).round() / 1_000.0
}

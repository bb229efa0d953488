//! Publishes to handles how many more nodes each hub's quorum can lose, and why a hub is locked (has no quorum). Logs
//! when a hub stays locked, when a leave must wait for a quorum or for a node that takes its children, and when a hub
//! remembers too many nodes.

use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::config::HubConfig;
use process_hub_core::id::HubId;
use process_hub_core::status::{LastCopies, Lock, NotReady, Phase};
use process_hub_core::{Hub, Time};

use crate::event_loop::Driver;
use crate::observe::log_backoff::Trouble;

/// How often the driver polls the quorums. Polling is needed because the core emits no effect when a joining node
/// appears, or when a node's intention to leave changes.
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// How often the driver checks whether a hub remembers too many nodes. The check needs a scan.
const HISTORY_CHECK_PERIOD: Duration = Duration::from_secs(10);
/// A hub that stays locked for this long is logged again. Most locks end sooner, and so does a new node's search for
/// peers.
const LONG_LOCK_THRESHOLD: Duration = Duration::from_secs(4);
/// A leaving node whose children still serve after this long without a target waits for one. Otherwise they stop
/// sooner.
const NO_TARGET_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct QuorumMonitor {
    next_poll_at: Time,
    history_check_at: Time,
    hubs: LiteMap<HubId, LogBackoffs>,
}

#[derive(Debug, Default)]
struct LogBackoffs {
    lock: Option<LockLog>,
    leave: Option<Trouble>,
    /// While a leave that has begun lacks a node to take its children: since when, and the back-off for logging that.
    no_target: Option<(Time, Trouble)>,
    history: Trouble,
}

/// A lock that has had one cause since `since`.
#[derive(Debug)]
struct LockLog {
    cause: &'static str,
    since: Time,
    /// The back-off of the lines about an expected wait.
    waits: Trouble,
    warnings: Trouble,
}

impl Driver {
    pub(crate) fn check_quorums(&mut self, now: Time) {
        if self.quorum_monitor.next_poll_at > now {
            return;
        }

        self.quorum_monitor.next_poll_at = now + POLL_PERIOD;
        for core in self.node.hubs() {
            self.mirror_quorum(&core.config().id);
        }

        let monitor = &mut self.quorum_monitor;
        let checks_history = monitor.history_check_at <= now;
        if checks_history {
            monitor.history_check_at = now + HISTORY_CHECK_PERIOD;
        }
        monitor.hubs.retain(|hub, _| self.node.hub(hub).is_some());

        for core in self.node.hubs() {
            let troubles = monitor.hubs.entry(core.config().id.clone()).or_default();
            troubles.log_lock(now, core);
            troubles.log_leave(now, core);

            let id = &core.config().id;
            let me = &self.node.member().node;
            let last = if core.phase() == Phase::Leaving {
                self.node.last_copies(id)
            } else {
                None
            };
            let serving = last.filter(|_| {
                self.children
                    .hub(id)
                    .is_some_and(|hub| hub.shared().view.copy_counts().keys().any(|it| it.node == *me))
            });
            troubles.log_no_target(now, serving);

            if checks_history {
                troubles.log_history(now, core);
            }
        }
    }

    pub(crate) fn mirror_quorum(&self, id: &HubId) {
        if let Some((hub, core)) = self.children.hub(id).zip(self.node.hub(id)) {
            hub.shared().view.set_quorum(core.margin(), core.lock_cause());
        }
    }
}

impl LogBackoffs {
    fn log_lock(&mut self, now: Time, core: &Hub) {
        let Some(lock) = core.lock_cause() else {
            self.lock = None;
            return;
        };

        // A node that backs off stays locked whatever the quorum does, so the quorum's cause would mislead.
        let back_off = core.readiness().err().filter(|why| *why == NotReady::BackingOff);
        let cause = back_off.map_or(lock.code(), |why| why.code());
        self.lock.take_if(|log| log.cause != cause);

        let log = self.lock.get_or_insert_with(|| LockLog {
            cause,
            since: now,
            waits: Trouble::default(),
            warnings: Trouble::default(),
        });
        let lasted = now.since(log.since);
        if lasted < LONG_LOCK_THRESHOLD {
            return;
        }

        // A newly started node waits until the leases from before its start have expired.
        let hub = &core.config().id;
        let is_restarting = back_off.is_none() && matches!(lock, Lock::Restarting(_));
        if is_restarting && lasted < longest_restart_wait(core.config()) {
            if log.waits.happened(now).is_some() {
                crate::log::info!(%hub, cause, "the hub is still locked: {lock}; {}", lock.remedy());
            }
        } else if log.warnings.happened(now).is_some() {
            match back_off {
                Some(why) => crate::log::warn!(%hub, cause, "{why}"),
                None => {
                    crate::log::warn!(%hub, cause, "the hub is still locked: {lock}; {}", lock.remedy())
                }
            }
        }
    }

    fn log_leave(&mut self, now: Time, core: &Hub) {
        let Some(needed) = core.waits_to_leave().then(|| core.needed_for_quorum()).flatten() else {
            self.leave = None;
            return;
        };
        if self.leave.get_or_insert_default().happened(now).is_some() {
            crate::log::warn!(
                hub = %needed.hub,
                "the node waits to leave, and keeps serving: {needed}; {}",
                if needed.unanswered.is_empty() {
                    "start another node, stop all, or force the leave"
                } else {
                    "wait for the answers, or check those nodes' load"
                }
            );
        }
    }

    fn log_no_target(&mut self, now: Time, serving: Option<LastCopies>) {
        let Some(last) = serving else {
            self.no_target = None;
            return;
        };
        let (since, trouble) = self.no_target.get_or_insert_with(|| (now, Trouble::default()));
        if now.since(*since) >= NO_TARGET_GRACE && trouble.happened(now).is_some() {
            crate::log::warn!(
                hub = %last.hub,
                "the leave waits for another node, and the children keep serving: {last}; let a node take children, or \
                 force the leave"
            );
        }
    }

    fn log_history(&mut self, now: Time, core: &Hub) {
        match core.crowded() {
            Some(crowded) if self.history.happened(now).is_some() => {
                crate::log::warn!(hub = %core.config().id, "the hub remembers many nodes: {crowded}");
            }
            Some(_) => {}
            None => self.history = Trouble::default(),
        }
    }
}

/// How long a lease that was granted before a node's start can keep that node locked, and time for its first lease.
fn longest_restart_wait(config: &HubConfig) -> Duration {
    config.lease + config.stop_timeout + config.pause_bound + LONG_LOCK_THRESHOLD
}

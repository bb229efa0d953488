//! Finishes this node's attempts before it leaves or while it drains (rules 76 and 77), and shows the host which other
//! runners are alive (rule 78).
//!
//! A leaving node stays a member until its results are stored. Meanwhile it *cedes* each kind with activities that a
//! staying node can host: it drops the kind's store label, so that the shards move and their attempts begin there.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use driver::core::hashing::stable_hash;
use driver::core::spec::Labels;
use driver::core::{MemberInfo, MemberState, Time};
use driver::layer::Layer;
use driver::{Hub, Runtime};
use futures_util::future::{Either, select};
use tokio::sync::Notify;

use super::keeper::label;
use super::{DurableLayer, lock};
use crate::machine::{Input, Policy, Runners, Vacating};
use crate::record::RunnerId;

const LOG: &str = "process_hub_durable::driver::leaving";

/// The label of a node that is about to leave. No node cedes its shards to such a node.
pub(super) const LEAVING: &str = "store-leaving";
/// The longest and the shortest time between two reviews.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
const REVIEW_PAUSE: Duration = Duration::from_millis(20);
/// The end of a leave's time for attempts, in which it stores the failures of those that it has interrupted.
const SETTLE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Leaving {
    state: Mutex<State>,
    changes: Notify,
}

#[derive(Default)]
struct State {
    /// How many leaves have begun, and were not refused.
    leaves: usize,
    /// The kinds whose shards belong on other nodes, because this node leaves.
    ceded: BTreeSet<usize>,
    /// The kinds that another node can host, while this node leaves or drains.
    movable: BTreeMap<usize, Vacating>,
    /// How often a leave has interrupted the running attempts.
    cuts: u64,
    /// Whether leaves interrupt the running attempts at once.
    is_hurried: bool,
    /// See [`Runners::is_ending`].
    is_ending: bool,
}

/// The start of a leave: until this value is dropped, its node begins no attempt, and cedes its shards.
pub struct Stopping(DurableLayer);

impl Stopping {
    /// `None` if the hub has no activities on this node.
    #[must_use]
    pub fn begin(hub: &Hub) -> Option<Self> {
        let node = DurableLayer::of(Layer::of(hub)).filter(DurableLayer::has_activities)?;
        node.begin_leave();
        Some(Self(node))
    }

    /// Waits for the running attempts, each for at most its activity's `TIMEOUT`.
    pub async fn attempts_end(&self) {
        let (node, began) = (&self.0, self.0.layer.now());
        let longest = || {
            let running: Vec<_> = node.state.host.permits().filter(|(_, taken, _)| *taken > 0).collect();
            node.policies().filter(|it| running.iter().any(|(name, ..)| *name == it.name)).map(|it| it.timeout).max()
        };
        node.log_wait(longest().unwrap_or_default());
        while node.layer.hub().is_alive() && Some(node.layer.now().since(began)) < longest() {
            node.sleep(REVIEW_PAUSE).await;
        }
    }

    /// The activity with the longest `TIMEOUT`, and the shortest deadline of a leave that interrupts none of its attempts.
    #[must_use]
    pub fn needed_deadline(hub: &Hub) -> Option<(&'static str, Duration)> {
        let longest = *DurableLayer::of(Layer::of(hub))?.policies().max_by_key(|it| it.timeout)?;
        Some((longest.name, (longest.timeout + SETTLE) * 3 / 2))
    }
}

impl Drop for Stopping {
    fn drop(&mut self) {
        self.0.stay();
    }
}

impl fmt::Debug for Stopping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stopping").field(self.0.layer.hub().id()).finish()
    }
}

fn runner(MemberInfo { member, .. }: &MemberInfo) -> RunnerId {
    stable_hash(format!("{}#{}", member.node, member.boot.0).as_bytes())
}

impl DurableLayer {
    fn kinds_with_activities(&self) -> impl Iterator<Item = usize> {
        self.state.config.kinds.iter().enumerate().filter(|(_, kind)| !kind.activities.is_empty()).map(|(at, _)| at)
    }

    fn policies(&self) -> impl Iterator<Item = &Policy> {
        self.state.config.kinds.iter().flat_map(|kind| &kind.activities)
    }

    pub(crate) fn has_activities(&self) -> bool {
        self.kinds_with_activities().next().is_some()
    }

    pub(super) fn has_ceded(&self, kind: usize) -> bool {
        lock(&self.state.leaving.state).ceded.contains(&kind)
    }

    fn has_stalled(&self, kind: usize) -> bool {
        lock(&self.state.leaving.state).movable.get(&kind).is_some_and(|it| it.has_stalled(self.layer.now()))
    }

    pub(super) fn is_stopping(&self, kind: usize) -> bool {
        self.state.host.is_stopping(kind)
    }

    /// Waits until this node leaves or drains.
    pub(crate) async fn stopping(&self, kind: usize) {
        self.until(|| self.is_stopping(kind)).await;
    }

    /// Waits until a leave interrupts the running attempts.
    pub(super) async fn interrupted(&self) {
        let cuts = || lock(&self.state.leaving.state).cuts;
        let before = cuts();
        self.until(|| cuts() > before).await;
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let change = self.state.leaving.changes.notified();
            if holds() {
                return;
            }
            change.await;
        }
    }

    /// Whether another node can host a kind, and stays.
    fn has_taker(&self, kind: usize) -> bool {
        let Some(identity) = lock(&self.state.health).identity() else { return false };
        let (hub, view) = (self.layer.hub(), self.view(&label(identity, self.state.names[kind])));
        hub.operator().steering().nodes.iter().any(|(node, steering)| {
            let is_able = view.seats.get(node).is_some_and(|seat| seat.weight > 0 && !seat.is_failing);
            is_able && *node != hub.member().node && steering.labels.iter().all(|label| label != LEAVING)
        })
    }

    /// Shows the host the members, and the kinds for which it must begin no attempt.
    pub(super) fn review_runners(&self) {
        let (hub, mut state) = (self.layer.hub(), lock(&self.state.leaving.state));
        let (members, is_leaving) = (self.layer.node().members(), state.leaves > 0);
        let is_draining = hub.operator().steering().nodes.get(&hub.member().node).is_some_and(|it| it.draining);
        let (now, before) = (self.layer.now(), std::mem::take(&mut state.movable));
        for kind in self.kinds_with_activities().filter(|kind| (is_leaving || is_draining) && self.has_taker(*kind)) {
            let shards = self.state.host.hosted_shards(kind);
            state.movable.insert(kind, Vacating::after(before.get(&kind).copied(), now, shards));
        }
        let me = members.iter().find(|it| it.member.node == hub.member().node).map(runner);
        let alive = members.iter().filter(|it| matches!(it.state, MemberState::Up | MemberState::Suspect));
        let (stopping, ceded) = if is_leaving {
            (self.kinds_with_activities().collect(), state.movable.keys().copied().collect())
        } else {
            // Rule 90: a drain has no end, so the attempts of shards that stay go on here.
            let moving = state.movable.iter().filter(|(_, it)| !it.has_stalled(now));
            (moving.map(|(kind, _)| *kind).collect(), BTreeSet::new())
        };
        let runners =
            Runners { me, alive: alive.map(runner).chain(me).collect(), stopping, is_ending: state.is_ending };
        state.ceded = ceded;
        if !self.state.host.has_runners(&runners) {
            self.input(Input::Runners(runners));
            drop(state);
            self.state.leaving.changes.notify_waiters();
        }
    }

    /// Keeps the host's runners and this node's labels in step with the hub and with the leaves.
    pub(super) async fn keep_runners(self) {
        let (mut is_announced, mut withdrawn) = (false, BTreeSet::new());
        while self.layer.hub().is_alive() {
            let (hub_changes, own_changes) = (self.layer.placement_changed(), self.state.leaving.changes.notified());
            self.review_runners();
            let (is_leaving, ceded) = {
                let state = lock(&self.state.leaving.state);
                (state.leaves > 0, state.ceded.clone())
            };
            if is_leaving != is_announced
                && self.layer.offer_labels([LEAVING].into_iter().collect(), is_leaving).await.is_ok()
            {
                is_announced = is_leaving;
            }
            if ceded != withdrawn && self.cede(&withdrawn, &ceded).await.is_some() {
                withdrawn = ceded;
            }
            self.sleep(REVIEW_PAUSE).await;
            self.layer.within(REVIEW_EVERY, select(pin!(hub_changes), pin!(own_changes))).await;
        }
    }

    /// Drops the store labels of the ceded kinds, and takes back those of the others. `None` if the hub refuses.
    async fn cede(&self, before: &BTreeSet<usize>, ceded: &BTreeSet<usize>) -> Option<()> {
        let identity = lock(&self.state.health).identity()?;
        let labels = |kinds: BTreeSet<usize>| -> Labels {
            kinds.into_iter().map(|kind| label(identity, self.state.names[kind])).collect()
        };
        let probing = self.state.probing.lock().await;
        self.end_stand_ins().await;
        self.layer.offer_labels(labels(ceded - before), false).await.ok()?;
        self.layer.offer_labels(labels(before - ceded), probing.is_offered).await.ok()
    }

    /// How many attempts run here, or have results that are not stored yet.
    pub(super) fn running_attempts(&self) -> usize {
        self.state.host.permits().map(|(_, taken, _)| taken).sum()
    }

    /// Waits until no attempt runs here, and the children of the kinds that can move have done so. False at `until`.
    async fn attempts_end(&self, until: Time) -> bool {
        loop {
            let is_vacated = |kind| self.state.host.is_vacated(kind);
            // A paused or locked hub moves no shard for a dropped label.
            let is_frozen = self.layer.hub().is_locked() || self.layer.hub().operator().steering().paused;
            let stays = |kind| is_frozen || !self.has_taker(kind) || self.has_stalled(kind);
            let is_done = |kind| !self.is_stopping(kind) || is_vacated(kind) || stays(kind);
            let is_stopping = self.kinds_with_activities().any(|kind| self.is_stopping(kind));
            let has_ended = self.kinds_with_activities().all(is_done) && self.running_attempts() == 0;
            if has_ended || !is_stopping || !self.layer.hub().is_alive() {
                return true;
            }
            if self.layer.now() >= until {
                return false;
            }
            self.sleep(REVIEW_PAUSE).await;
        }
    }

    fn is_needed_for_quorum(&self) -> bool {
        let hub = self.layer.hub();
        let margin = hub.operator().margin().filter(|_| !hub.is_locked());
        margin.is_some_and(|margin| margin.counting.len() > 1 && margin.spare_without(&hub.member().node) < 0)
    }

    fn begin_leave(&self) {
        lock(&self.state.leaving.state).leaves += 1;
        self.review_runners();
    }

    fn log_wait(&self, at_most: Duration) {
        if let (hub, attempts @ 1..) = (self.layer.hub().id(), self.running_attempts()) {
            tracing::info!(target: LOG, %hub, attempts, ?at_most, "this node waits for its running activities before it leaves");
        }
    }

    /// Rule 77: a leave waits for the running attempts, and interrupts those that would outlast `until`.
    pub(super) async fn finish_attempts(self, until: Time) {
        self.begin_leave();
        let (hub, now) = (self.layer.hub().id(), self.layer.now());
        let wait = until.since(now) - SETTLE.min(until.since(now) / 5);
        self.log_wait(wait);
        let is_hurried = || lock(&self.state.leaving.state).is_hurried;
        let ended = pin!(self.attempts_end(now + wait));
        let hurried = pin!(self.until(is_hurried));
        let has_ended = matches!(select(ended, hurried).await, Either::Left((true, _)));
        if has_ended {
            return self.store_queues(until).await;
        }
        // The leave may yet be refused. Otherwise the attempts end with the node, as in a crash.
        if !is_hurried() && self.is_needed_for_quorum() {
            let attempts = self.running_attempts();
            tracing::warn!(target: LOG, %hub, attempts, "a quorum needs this node, so its activities go on; a leave drops them");
            return;
        }
        lock(&self.state.leaving.state).cuts += 1;
        self.state.leaving.changes.notify_waiters();
        self.attempts_end(until.min(self.layer.now() + SETTLE)).await;
        if let attempts @ 1.. = self.running_attempts() {
            tracing::warn!(target: LOG, %hub, attempts, "this node leaves before these results are stored, so their activities run again");
        }
        self.store_queues(until).await;
    }

    /// Rule 76: waits until the children that are still queued here have written their records as due.
    async fn store_queues(&self, until: Time) {
        lock(&self.state.leaving.state).is_ending = true;
        let (began, has_queue) = (self.layer.now(), self.state.host.permits().any(|(_, _, queued)| queued > 0));
        self.review_runners();
        while has_queue && self.layer.hub().is_alive() {
            let children: usize = self.state.host.permits().map(|(_, taken, queued)| taken + queued).sum();
            let until = if lock(&self.state.leaving.state).is_hurried { until.min(began + SETTLE) } else { until };
            if children == 0 {
                return;
            } else if self.layer.now() >= until {
                let hub = self.layer.hub().id();
                tracing::warn!(target: LOG, %hub, children, "this node leaves with queued activities, which can wait for ten minutes");
                return;
            }
            self.sleep(REVIEW_PAUSE).await;
        }
    }

    pub(super) fn hurry(&self) {
        lock(&self.state.leaving.state).is_hurried = true;
        self.state.leaving.changes.notify_waiters();
    }

    pub(super) fn stay(&self) {
        let mut state = lock(&self.state.leaving.state);
        state.leaves -= 1;
        state.is_ending &= state.leaves > 0;
        drop(state);
        self.review_runners();
    }

    /// Waits for the attempts of a draining node, and returns how many still run at `until`.
    pub(super) async fn drain_attempts(self, until: Time) -> u64 {
        self.review_runners();
        if self.attempts_end(until).await { 0 } else { self.running_attempts() as u64 }
    }
}

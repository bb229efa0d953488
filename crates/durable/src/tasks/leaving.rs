//! Finishes this node's attempts before it leaves or while it drains (rules 76 and 77), and shows the host which other
//! runners are alive (rule 78).
//!
//! A leaving node stays a member until its results are stored. Meanwhile it *cedes* each kind with activities that a
//! staying node can host: it drops the kind's store label, so that the shards move and their attempts begin there.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::core::Time;
use process_hub_typed::core::spec::Labels;
use process_hub_typed::{Hub, Runtime};

use super::keeper::label;
use super::standing_in::end_stand_ins;
use super::state::leaves::Intent;
use super::state::stand_ins::view;
use super::{DurableLayer, State};

/// The label of a node that is about to leave. No node cedes its shards to such a node.
pub(super) const LEAVING: &str = "store-leaving";
/// The longest and the shortest time between two reviews.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
const REVIEW_PAUSE: Duration = Duration::from_millis(20);
/// The end of a leave's time for attempts, in which it stores the failures of those that it has interrupted.
const SETTLE: Duration = Duration::from_secs(1);

/// The start of a leave: until this value is dropped, its node begins no attempt, and cedes its shards.
pub struct Stopping(DurableLayer);

impl Stopping {
    /// `None` if the hub has no activities on this node.
    #[must_use]
    pub fn begin(hub: &Hub) -> Option<Self> {
        let node = DurableLayer::of(Layer::of(hub)).filter(DurableLayer::has_activities)?;
        begin_leave(&node);
        Some(Self(node))
    }

    /// Waits for the running attempts, each for at most its activity's `TIMEOUT`.
    pub async fn attempts_end(&self) {
        let node = &self.0;
        let began = self.0.layer.now();
        let longest = || {
            let running: Vec<_> = node.state.host.permits().filter(|usage| usage.taken > 0).collect();
            node.state
                .config
                .policies()
                .filter(|it| running.iter().any(|usage| usage.name == it.name))
                .map(|it| it.timeout)
                .max()
        };

        log_wait(node, longest().unwrap_or_default());
        while node.layer.hub().is_alive() && Some(node.layer.now().since(began)) < longest() {
            node.sleep(REVIEW_PAUSE).await;
        }
    }

    /// The activity with the longest `TIMEOUT`, and the shortest deadline of a leave that interrupts none of its attempts.
    #[must_use]
    pub fn needed_deadline(hub: &Hub) -> Option<(&'static str, Duration)> {
        let longest = *DurableLayer::of(Layer::of(hub))?
            .state
            .config
            .policies()
            .max_by_key(|it| it.timeout)?;
        Some((longest.name, (longest.timeout + SETTLE) * 3 / 2))
    }
}

impl Drop for Stopping {
    fn drop(&mut self) {
        stay(&self.0);
    }
}

impl fmt::Debug for Stopping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stopping").field(self.0.layer.hub().id()).finish()
    }
}

/// Whether another node can host a kind, and stays.
fn has_taker(node: &DurableLayer, kind: usize) -> bool {
    let Some(identity) = node.state.condition.identity() else { return false };
    let hub = node.layer.hub();
    let view = view(&node.layer, &label(identity, node.state.names[kind]));
    hub.operator().steering().nodes.iter().any(|(node, steering)| {
        let is_able = view.seats.get(node).is_some_and(|seat| seat.weight > 0 && !seat.is_failing);
        is_able && *node != hub.member().node && steering.labels.iter().all(|label| label != LEAVING)
    })
}

pub(super) fn review_runners(node: &DurableLayer) {
    let State { leaves, config, host, .. } = &*node.state;
    leaves.review(&node.layer, config, host, |kind| has_taker(node, kind), |input| node.input(input));
}

/// Keeps the host's runners and this node's labels in step with the hub and with the leaves.
pub(super) async fn keep_runners(node: DurableLayer) {
    let mut is_announced = false;
    let mut withdrawn = BTreeSet::new();
    while node.layer.hub().is_alive() {
        let hub_changes = node.layer.placement_changed();
        let own_changes = node.state.leaves.changed();
        review_runners(&node);

        let Intent { is_leaving, ceded } = node.state.leaves.intent();
        if is_leaving != is_announced {
            let offered = node.layer.offer_labels([LEAVING].into_iter().collect(), is_leaving).await;
            if offered.is_ok() {
                is_announced = is_leaving;
            }
        }

        if ceded != withdrawn {
            let has_ceded = cede(&node, &withdrawn, &ceded).await.is_some();
            if has_ceded {
                withdrawn = ceded;
            }
        }

        node.sleep(REVIEW_PAUSE).await;
        node.layer
            .within(REVIEW_EVERY, select(pin!(hub_changes), pin!(own_changes)))
            .await;
    }
}

/// Drops the store labels of the ceded kinds, and takes back those of the others. `None` if the hub refuses.
async fn cede(node: &DurableLayer, before: &BTreeSet<usize>, ceded: &BTreeSet<usize>) -> Option<()> {
    let identity = node.state.condition.identity()?;
    let labels = |kinds: BTreeSet<usize>| -> Labels {
        kinds.into_iter().map(|kind| label(identity, node.state.names[kind])).collect()
    };
    let probing = node.state.probing.lock().await;

    end_stand_ins(node).await;
    node.layer.offer_labels(labels(ceded - before), false).await.ok()?;
    node.layer.offer_labels(labels(before - ceded), probing.is_offered()).await.ok()
}

/// Waits until no attempt runs here, and the children of the kinds that can move have done so. False at `until`.
async fn attempts_end(node: &DurableLayer, until: Time) -> bool {
    loop {
        let is_vacated = |kind| node.state.host.is_vacated(kind);
        // A paused or locked hub moves no shard for a dropped label.
        let is_frozen = node.layer.hub().is_locked() || node.layer.hub().operator().steering().paused;
        let stays = |kind| is_frozen || !has_taker(node, kind) || node.state.leaves.has_stalled(node.layer.now(), kind);
        let is_done = |kind| !node.state.host.is_stopping(kind) || is_vacated(kind) || stays(kind);
        let is_stopping = node
            .state
            .config
            .kinds_with_activities()
            .any(|kind| node.state.host.is_stopping(kind));

        let has_ended =
            node.state.config.kinds_with_activities().all(is_done) && node.state.host.running_attempts() == 0;
        if has_ended || !is_stopping || !node.layer.hub().is_alive() {
            return true;
        }
        if node.layer.now() >= until {
            return false;
        }

        node.sleep(REVIEW_PAUSE).await;
    }
}

async fn is_needed_for_quorum(node: &DurableLayer) -> bool {
    let situation = node.layer.leave_situation().await;
    situation.is_ok_and(|situation| !situation.needed_by.is_empty())
}

fn begin_leave(node: &DurableLayer) {
    node.state.leaves.begin();
    review_runners(node);
}

pub(super) fn stay(node: &DurableLayer) {
    node.state.leaves.stay();
    review_runners(node);
}

fn log_wait(node: &DurableLayer, at_most: Duration) {
    if let (hub, attempts @ 1..) = (node.layer.hub().id(), node.state.host.running_attempts()) {
        crate::log::info!(%hub, attempts, ?at_most, "this node waits for its running activities before it leaves");
    }
}

/// Rule 77: a leave waits for the running attempts, and interrupts those that would outlast `until`.
pub(super) async fn finish_attempts(node: DurableLayer, until: Time) {
    begin_leave(&node);
    let hub = node.layer.hub().id();
    let now = node.layer.now();
    let wait = until.since(now) - SETTLE.min(until.since(now) / 5);
    log_wait(&node, wait);

    let is_hurried = || node.state.leaves.is_hurried();
    let ended = pin!(attempts_end(&node, now + wait));
    let hurried = pin!(node.state.leaves.until(is_hurried));
    let has_ended = matches!(select(ended, hurried).await, Either::Left((true, _)));
    if has_ended {
        return store_queues(&node, until).await;
    }

    // The leave may yet be refused. Otherwise the attempts end with the node, as in a crash.
    if !is_hurried() && is_needed_for_quorum(&node).await {
        let attempts = node.state.host.running_attempts();
        crate::log::warn!(%hub, attempts, "a quorum needs this node, so its activities go on; a leave drops them");
        return;
    }

    node.state.leaves.interrupt();
    attempts_end(&node, until.min(node.layer.now() + SETTLE)).await;
    if let attempts @ 1.. = node.state.host.running_attempts() {
        crate::log::warn!(%hub, attempts, "this node leaves before these results are stored, so their activities run again");
    }
    store_queues(&node, until).await;
}

/// Rule 76: waits until the children that are still queued here have written their records as due.
async fn store_queues(node: &DurableLayer, until: Time) {
    node.state.leaves.set_ending();
    let began = node.layer.now();
    let has_queue = node.state.host.permits().any(|usage| usage.queued > 0);
    review_runners(node);

    while has_queue && node.layer.hub().is_alive() {
        let children: usize = node.state.host.permits().map(|usage| usage.taken + usage.queued).sum();
        let until = if node.state.leaves.is_hurried() {
            until.min(began + SETTLE)
        } else {
            until
        };

        if children == 0 {
            return;
        } else if node.layer.now() >= until {
            let hub = node.layer.hub().id();
            crate::log::warn!(%hub, children, "this node leaves with queued activities, which can wait for ten minutes");
            return;
        }
        node.sleep(REVIEW_PAUSE).await;
    }
}

/// Waits for the attempts of a draining node, and returns how many still run at `until`.
pub(super) async fn drain_attempts(node: DurableLayer, until: Time) -> u64 {
    review_runners(&node);
    if attempts_end(&node, until).await {
        0
    } else {
        node.state.host.running_attempts() as u64
    }
}

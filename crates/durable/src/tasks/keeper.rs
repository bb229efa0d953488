//! The two tasks that keep a node's shards (the ordinary children that host durable children) available: one probes the
//! store, and one declares the shards that are missing.
//!
//! A shard requires the label `store:IDENTITY:KIND`. So it runs only on nodes that know its kind and reach its store.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use process_hub_typed::__private::layer::{STORE_LABEL_PREFIX, Term};
use process_hub_typed::core::spec::Labels;
use process_hub_typed::{ChildId, ChildSpec, NotReady, Runtime, Trouble};

use super::DurableLayer;
use super::inbox::start_relay;
use super::leaving::{keep_runners, review_runners};
use super::moving::announce_idle;
use super::reindexing::keep_indexes;
use super::shard::Range;
use super::standing_in::{end_stand_ins, keep_stand_ins, take_node_calls, watch_contact};
use super::vetting;
use crate::error::{DurableError, ErrorKind};
use crate::machine::Maintenance;
use crate::store::StoreId;

const SURVEY_EVERY: Duration = Duration::from_secs(1);

/// The shards of this node's kinds that are not declared for this node's store.
#[derive(Default)]
struct Survey {
    missing: Vec<ChildSpec>,
    /// The shards that are declared for another store.
    foreign: Vec<ChildId>,
    /// The error that calls get if `foreign` is not empty.
    refusal: Option<DurableError>,
}

pub(super) fn label(store: StoreId, kind: &str) -> String {
    format!("{STORE_LABEL_PREFIX}{store}:{kind}")
}

pub(super) async fn start_keepers(node: &DurableLayer) {
    if node.has_activities() {
        review_runners(node);
        node.layer.spawn(keep_runners(node.clone()));
    }

    node.state.probing.lock().await.offer(node).await;
    node.layer.spawn(probe_store(node.clone()));
    node.layer.spawn(keep_shards(node.clone()));
    take_node_calls(node);
    vetting::answer_questions(node);
    keep_indexes(node);
    node.layer.spawn(keep_stand_ins(node.clone()));
    node.layer.spawn(watch_contact(node.clone()));
}

/// Adds or removes this node's store labels, depending on the store's health (rule 20) and on maintenance (rule 42).
pub(super) async fn offer(node: &DurableLayer, is_offered: &mut bool) {
    let (identity, offers, maintenance) = {
        let health = node.state.condition.health();
        (health.identity(), health.offers(node.layer.now()), health.maintenance)
    };
    let Some(identity) = identity else { return };
    if offers == *is_offered {
        return;
    }

    if !offers {
        end_stand_ins(node).await;
    }

    let kinds = node
        .state
        .names
        .iter()
        .enumerate()
        .filter(|(kind, _)| !(offers && node.state.leaves.has_ceded(*kind)));

    let hub = node.layer.hub();
    let labels = kinds.map(|(_, name)| label(identity, name)).collect::<Labels>();
    match (node.layer.offer_labels(labels, offers).await, maintenance) {
        (Ok(()), _) if offers => {
            crate::log::info!(hub = %hub.id(), store = %identity, "this node hosts durable children")
        }
        (Ok(()), Some(reason)) => {
            crate::log::info!(hub = %hub.id(), ?reason, "the hub is in maintenance, so this node hosts no durable children")
        }
        (Ok(()), None) => {
            crate::log::warn!(hub = %hub.id(), "the store keeps failing, so this node gives its durable children to others")
        }
        (Err(error), _) => {
            if hub.readiness() != Err(NotReady::Leaving) {
                crate::log::error!(hub = %hub.id(), error = error.to_string(), "this node cannot offer to host durable children");
            }
            return;
        }
    }
    *is_offered = offers;
}

async fn probe_store(node: DurableLayer) {
    let hub = node.layer.hub();
    let mut trouble = Trouble::default();
    loop {
        let (interval, failure) = {
            let health = node.state.condition.health();
            (health.interval(), health.failure().map(ToString::to_string))
        };

        match failure {
            Some(error) if trouble.happened(node.layer.now()).is_some() => {
                crate::log::warn!(hub = %hub.id(), error, "this node cannot use its store, and keeps trying");
            }
            None if trouble.over(node.layer.now()).is_some() => {
                crate::log::info!(hub = %hub.id(), "the store answers again")
            }
            _ => {}
        }

        report_gauges(&node);
        node.sleep(interval).await;
        if !hub.is_alive() {
            return;
        }

        let opened = node.state.probing.lock().await.probe(&node).await;
        let is_open = opened.is_ok();
        node.state.condition.probed(node.layer.now(), opened);

        if is_open {
            if hub.joined().now_or_never().is_some() {
                node.state.probing.lock().await.keep_control(&node).await;
            }
            announce_idle(&node).await;
        }
        node.state.probing.lock().await.offer(&node).await;
    }
}

/// Rule 19: every node periodically declares the missing shards, since an operator may stop a shard or the hub may
/// lose one.
async fn keep_shards(node: DurableLayer) {
    let hub = node.layer.hub();
    let mut trouble = Trouble::default();
    if hub.joined().await.is_err() {
        return;
    }

    // Before the first shard runs, so that the store has its mark and its kinds before it has a child.
    node.state.probing.lock().await.keep_control(&node).await;
    vetting::try_sample(&node).await;

    let mut has_relay = false;
    let mut must_defer = None;
    while hub.is_alive() {
        // Before the node is ready, so that its program can send at once.
        has_relay = has_relay || start_relay(&node).await;
        follow_move(&node).await;
        must_defer = vetting::must_defer(&node).await.or(must_defer);
        let Survey { missing, refusal, .. } = survey(&node);

        // A node on the former store stays ready while the others restart on the new one, and declares nothing.
        let has_moved = node.state.condition.maintenance() == Some(Maintenance::Moved);
        let refusal = refusal.filter(|_| !has_moved);
        let obstacle = match must_defer {
            _ if refusal.is_some() => Some(NotReady::OtherStore),
            Some(true) => Some(NotReady::UndecodableStates),
            Some(false) => None,
            // The node refuses a child of its sample, and awaits the members' first answers.
            None => Some(NotReady::TryingStates),
        };
        node.layer.hold_readiness(obstacle);

        if let Some(error) = refusal.as_ref()
            && trouble.happened(node.layer.now()).is_some()
        {
            crate::log::error!(hub = %hub.id(), error = error.to_string(), "this node refuses calls to durable children");
        }

        let may_declare = refusal.is_none() && !has_moved && !hub.is_locked();
        node.state.condition.set_other_store(refusal);
        if may_declare && !missing.is_empty() {
            // If the hub rejects the start, the next round tries again.
            let _ = hub.start_children(missing).check_existing(false).initiate().await;
        }
        report_gauges(&node);
        node.sleep(SURVEY_EVERY).await;
    }
}

/// Takes the shards over from the store from which the children have moved. Once they all belong to this store, the
/// control record forgets the move, so that it cannot undo an operator's later choice of a store.
async fn follow_move(node: &DurableLayer) {
    let former = node.state.probing.try_lock().ok().and_then(|probing| probing.moved_from());
    let Some(former) = former else { return };
    let hub = node.layer.hub();
    if hub.is_locked() {
        return;
    }

    let Survey { missing, foreign, .. } = survey(node);
    let is_former = |spec: Arc<ChildSpec>| spec.requires.iter().any(|it| *it == label(former, spec.kind.as_str()));

    // After a failure, the next round tries again.
    if foreign.is_empty() && missing.is_empty() {
        let _ = node.change_control(|control| control.moved_from = None).await;
    } else if foreign
        .iter()
        .all(|id| hub.child(id).lookup().and_then(|shard| shard.spec).is_some_and(is_former))
    {
        let _ = adopt_store(node).await;
    }
}

/// Stops the shards that are declared for another store, and returns their number.
pub(crate) async fn adopt_store(node: &DurableLayer) -> Result<usize, DurableError> {
    let hub = node.layer.hub();
    let foreign = survey(node).foreign;
    if let Some(pid) = foreign.iter().find_map(|id| hub.child(id).pid()) {
        let text = format!("node {} still runs shards of the former store: restart it on the new one first", pid.node);
        return Err(DurableError::new(ErrorKind::OtherStore, text));
    }

    let count = foreign.len();
    if count > 0 {
        hub.stop_children(foreign)
            .await
            .map_err(|error| DurableError::new(ErrorKind::Timeout, error))?;
        node.state.condition.set_other_store(None);
    }

    Ok(count)
}

/// Finds the shards of this node's kinds that are missing from the registry, or declared for another store. Finds
/// nothing until the store has been opened.
fn survey(node: &DurableLayer) -> Survey {
    let mut survey = Survey::default();
    let Some(identity) = node.state.condition.identity() else { return survey };
    for kind in &node.state.kinds {
        let own = label(identity, kind.name());
        for range in Range::all(node.state.config.sizes.shards_together) {
            let Ok(id) = range.id(kind.name()) else { continue };
            let Some(spec) = node.layer.hub().child(&id).lookup().and_then(|shard| shard.spec) else {
                survey.missing.extend(kind.spec(range).map(|spec| spec.requires([&own])));
                continue;
            };
            if spec.requires.iter().all(|label| *label != own) {
                survey.refusal.get_or_insert_with(|| other_store(&spec, identity));
                survey.foreign.push(id);
            }
        }
    }

    survey
}

/// Fails unless this node has joined, and the shards of all kinds belong to its store. The survey covers only this
/// node's kinds.
pub(crate) fn require_store_of_all_shards(node: &DurableLayer) -> Result<(), DurableError> {
    let identity = node.state.condition.identity();
    let Some(own) = identity.filter(|_| node.layer.hub().joined().now_or_never().is_some()) else {
        let text = "this node has not joined the hub, so it may have the wrong store: wait, or ask another node";
        return Err(DurableError::new(ErrorKind::Overloaded, text));
    };
    let mut foreign = None;
    let _ = node.layer.page(&[Term::Shard], None, 0, |row| {
        if let Some(spec) = row.spec() {
            let wanted = label(own, spec.kind.as_str());
            if spec.requires.iter().all(|label| *label != wanted) {
                foreign = Some(spec.kind.to_string());
            }
        }

        false
    });

    let Some(kind) = foreign else { return Ok(()) };
    let text = format!(
        "the shards of kind `{kind}` belong to another store than this node's store {own}: give all nodes the same \
         store, or run `process-hub durable retire {kind}` if no node has that kind"
    );
    Err(DurableError::new(ErrorKind::OtherStore, text))
}

fn report_gauges(node: &DurableLayer) {
    node.state.work.measure_permits(&node.layer, node.now(), &node.state.host);
    let is_store_up = node.state.condition.health().failure().is_none();
    for (kind, gauges) in node.gauges().enumerate() {
        node.state
            .reporter
            .gauges(kind, gauges, node.layer.wall_clock_ms(), is_store_up);
    }
}

fn other_store(shard: &ChildSpec, own: StoreId) -> DurableError {
    let theirs = shard
        .requires
        .iter()
        .find_map(|label| label.strip_prefix(STORE_LABEL_PREFIX)?.split(':').next());
    let text = match theirs {
        Some(theirs) => format!(
            "the hub keeps its durable children in store {theirs}, and this node has store {own}: give it the store of the \
             others, or run `process-hub durable adopt-store` once all nodes have the new one"
        ),
        None => format!("an ordinary child has the name `{}`, which a shard needs: stop that child", shard.id),
    };

    DurableError::new(ErrorKind::OtherStore, text)
}

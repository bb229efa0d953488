//! The hub's extension: collects the builder's settings, checks them, and opens the store.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use process_hub_typed::__private::layer::{Extension, Layer, Task};
use process_hub_typed::core::Time;
use process_hub_typed::{Distribution, NotReady, Redundancy, Runtime};

use super::{AnyKind, DurableLayer, State, keeper, leaving};
use crate::machine::Budget;
use crate::simulation::{Observer, Sizes};
use crate::store::{AnyStore, StateStore, StoreTrouble};

const LONGEST_KIND: usize = 64;
/// The maximum number of durable kinds in a hub. It is limited because each kind uses one of a node's 64 labels.
const MOST_KINDS: usize = 48;

/// Whether a kind or an activity may have this name.
pub(crate) fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=LONGEST_KIND).contains(&name.len()) && name.bytes().all(is_plain)
}

#[derive(Default)]
pub(crate) struct Setup {
    pub(crate) kinds: Vec<Arc<dyn AnyKind>>,
    pub(crate) store: Option<AnyStore>,
    pub(crate) budget: Budget,
    pub(crate) sizes: Sizes,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) skips_audit: bool,
    /// Set before the hub opens, unless it has no durable kind.
    pub(super) state: OnceLock<Arc<State>>,
}

impl Extension for Setup {
    fn prepare(self: Arc<Self>, layer: Layer) -> Task<Result<(), String>> {
        Box::pin(async move {
            if self.kinds.is_empty() {
                return Ok(());
            }

            let state = Arc::new(State::new(&self, &layer, self.check(&layer)?)?);
            let node = DurableLayer { layer: layer.clone(), state: state.clone() };
            match state.probing.lock().await.probe(&node).await {
                Err(error) if error.trouble() != StoreTrouble::Unreachable => return Err(error.to_string()),
                opened => state.condition.probed(layer.now(), opened),
            }

            // The node is not ready until it has checked that the shards use its store, so a rolling restart waits for
            // that.
            layer.hold_readiness(Some(NotReady::Comparing));
            self.state.get_or_init(|| state);
            Ok(())
        })
    }

    fn start(self: Arc<Self>, layer: Layer) -> Task<()> {
        Box::pin(async move {
            if let Some(node) = DurableLayer::of(layer) {
                keeper::start_keepers(&node).await;
            }
        })
    }

    fn before_leave(self: Arc<Self>, layer: Layer, until: Time) -> Option<Task<()>> {
        let node = DurableLayer::of(layer).filter(DurableLayer::has_activities)?;
        Some(Box::pin(leaving::finish_attempts(node, until)))
    }

    fn wind_down(&self, hub: &process_hub_typed::Hub) -> Option<(Box<dyn std::any::Any + Send + Sync>, Task<()>)> {
        let stopping = Arc::new(crate::tasks::leaving::Stopping::begin(hub)?);
        Some((Box::new(stopping.clone()), Box::pin(async move { stopping.attempts_end().await })))
    }

    fn needed_deadline(&self, hub: &process_hub_typed::Hub) -> Option<(&'static str, std::time::Duration)> {
        crate::tasks::leaving::Stopping::needed_deadline(hub)
    }

    fn stay(self: Arc<Self>, layer: Layer) {
        if let Some(node) = DurableLayer::of(layer) {
            leaving::stay(&node);
        }
    }

    fn hurry(self: Arc<Self>, layer: Layer) {
        if let Some(node) = DurableLayer::of(layer) {
            node.state.leaves.hurry();
        }
    }

    fn after_drain(self: Arc<Self>, layer: Layer, until: Time) -> Task<u64> {
        match DurableLayer::of(layer).filter(DurableLayer::has_activities) {
            Some(node) => Box::pin(leaving::drain_attempts(node, until)),
            None => Box::pin(async { 0 }),
        }
    }
}

impl Setup {
    fn check(&self, layer: &Layer) -> Result<AnyStore, String> {
        let config = layer.hub().config();
        let store = self
            .store
            .clone()
            .ok_or("durable children need a store: give the hub one with `state_store`")?;

        if config.distribution == Distribution::Guided || config.redundancy != Redundancy::Singularity {
            return Err(format!(
                "hub `{}` is guided or replicated: put durable children into a hub that is neither",
                config.id
            ));
        }

        if self.kinds.len() > MOST_KINDS {
            return Err(format!("a hub can have {MOST_KINDS} durable kinds: put the others into a second hub"));
        }

        if let Some(name) = self.kinds.iter().map(|kind| kind.name()).find(|name| !is_name(name)) {
            return Err(format!(
                "{name:?} is no name for a durable kind: use 1 to {LONGEST_KIND} letters, digits, `-`, `_` or `.`"
            ));
        }

        self.kinds.iter().try_for_each(|kind| kind.check())?;

        let activities: Vec<_> = self.kinds.iter().flat_map(|kind| kind.activities()).collect();
        for (name, type_id) in activities.iter().map(|it| (it.policy.name, it.type_id)) {
            if !is_name(name) || activities.iter().any(|it| it.policy.name == name && it.type_id != type_id) {
                return Err(format!(
                    "an activity cannot be named {name:?}: give each type its own name, of 1 to {LONGEST_KIND} letters, \
                     digits, `-`, `_` or `.`"
                ));
            }
        }

        let one_at_a_time = activities
            .iter()
            .map(|it| it.policy)
            .filter(|it| it.limits.concurrency == Some(1));
        for policy in one_at_a_time {
            crate::log::warn!(hub = %config.id, activity = policy.name, "a `CONCURRENCY` of 1 is no lock: each node runs one attempt");
        }

        let has_index = store.rows().is_some_and(|rows| rows.index().is_some());
        let lacks_index = self
            .kinds
            .iter()
            .find(|kind| kind.config(&config.id).index_version > 0 && !has_index);
        if let Some(kind) = lacks_index {
            return Err(format!(
                "kind `{}` has an index, but the store has none: use SQLite or PostgreSQL",
                kind.name()
            ));
        }

        let lacks_rows = self
            .kinds
            .iter()
            .find(|kind| kind.config(&config.id).needs_rows() && store.rows().is_none());
        if let Some(kind) = lacks_rows {
            return Err(format!(
                "kind `{}` has maps, logs or stored events, but the store has no rows: use SQLite or PostgreSQL",
                kind.name()
            ));
        }

        if self.budget.children == 0 {
            return Err("the budget has room for no child: raise `Budget::children`".to_owned());
        }

        let listen = layer.listens_at();
        if store.profile().is_local
            && listen
                .parse::<SocketAddr>()
                .is_ok_and(|addr| !addr.ip().to_canonical().is_loopback())
        {
            return Err(format!(
                "the store serves one machine, but this node listens at {listen}: use PostgreSQL or S3, or confirm that all \
                 nodes share this file with `sqlite:FILE?one_machine` (`Sqlite::one_machine`)"
            ));
        }

        Ok(store)
    }
}

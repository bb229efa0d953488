//! The state of one hub that handles, children and the driver share. `handle` adds the operations to [`Hub`].

use std::fmt;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::config::HubConfig;
use process_hub_core::id::{HubId, Member};
use process_hub_core::status::{NotReady, Phase};
use smol_str::SmolStr;
use tokio::sync::{broadcast, mpsc};

use crate::child::kinds::Kinds;
use crate::child::resources::Resources;
use crate::instance::awake::Awake;
use crate::instance::direct::Routes;
use crate::instance::direct::owed::OwedCasts;
use crate::instance::direct::remote::Remote;
use crate::instance::direct::watchdog::Watchdog;
use crate::observe::timing::Timing;
use crate::runtime::AnyRuntime;
use crate::runtime::watch;
use crate::shared::distributor::AnyDistributor;
use crate::shared::hooks::Hooks;
use crate::shared::hub_event::HubEvent;
use crate::shared::view::ReadView;
use crate::shared::{ChildReport, Command, NodeShared, Report};

/// One hub as seen from this node. Cheap to clone, and any thread can use it. Lookups never wait for anything.
///
/// | to | use |
/// |---|---|
/// | start and stop children | [`Hub::get_or_start`], [`Hub::start_children`], [`Hub::stop_children`] |
/// | send messages | a [`ChildRef`](crate::ChildRef), from [`Hub::child_ref`] or [`Hub::get_or_start`] |
/// | look up children | [`Hub::child`], [`Hub::children`] |
/// | react to changes | [`Hub::events`], [`Hub::hooks`] |
/// | migrate, drain, pause, explain | [`Hub::operator`] |
#[cfg_attr(not(doctest), doc = include_str!("../examples/hub.md"))]
#[derive(Clone)]
pub struct Hub(pub(crate) Arc<HubShared>);

/// The state of a hub that its handles, its children and the driver share.
pub(crate) struct HubShared {
    pub(crate) config: HubConfig,
    pub(crate) node: Arc<NodeShared>,
    pub(crate) kinds: Kinds,
    pub(crate) resources: Resources,
    pub(crate) view: ReadView,
    pub(crate) routes: Routes,
    pub(crate) awake: Awake,
    /// When this node's lease expires, in microseconds; `u64::MAX` without leases.
    pub(crate) lease_end: AtomicU64,
    /// A copy of the core's [`change_round`](process_hub_core::Hub::change_round).
    pub(crate) change_round: AtomicU16,
    pub(crate) remote: Remote,
    pub(crate) owed: OwedCasts,
    pub(crate) watchdog: Watchdog,
    /// Tracks the [`Report::Ending`] reports that the driver has not applied yet. Each holds a clone of this `Arc`, so
    /// the reference count shows whether any is outstanding.
    pub(crate) unapplied_endings: Arc<()>,
    /// Whether messages may bypass the driver.
    pub(crate) allows_direct: bool,
    pub(crate) on_blocked: OnBlocked,
    /// For each kind of child, how long a takeover waits for a lost node to return.
    pub(crate) takeover_delays: LiteMap<&'static str, Duration>,
    pub(crate) health: crate::child::health_rules::HealthRules,
    pub(crate) startup_nodes: u32,
    pub(crate) events: broadcast::Sender<HubEvent>,
    pub(crate) hooks: Hooks,
    pub(crate) distributor: Option<Arc<dyn AnyDistributor>>,
    pub(crate) timing: Timing,
    /// This node's phase in the hub, such as ready or leaving; `None` once the node has left the hub or ended.
    pub(crate) phase: watch::Sender<Option<Phase>>,
    /// Whether this node is ready in the hub.
    pub(crate) readiness: watch::Sender<Result<(), NotReady>>,
    /// When [`Hub::ready`] stops waiting for the children that move here to start.
    pub(crate) awaits_starts_until: std::sync::OnceLock<process_hub_core::Time>,
    pub(crate) obstacles: Mutex<ReadinessObstacles>,
    pub(crate) extensions: Vec<Arc<dyn crate::layer::Extension>>,
    /// The kinds of children that an extension starts. These children have no state to lose.
    pub(crate) stateless_kinds: Vec<&'static str>,
    /// The topics and kinds of the warnings that the log has once for each kind.
    pub(crate) warned: Mutex<std::collections::BTreeSet<(&'static str, SmolStr)>>,
    /// Signals a change of the members, of the lock, or of a child of these kinds.
    pub(crate) placement_changed: watch::Sender<()>,
    pub(crate) services: crate::shared::services::Services,
    #[cfg(feature = "streams")]
    pub(crate) streams: crate::streams::Streams,
}

/// The reasons why this node is not ready.
#[derive(Debug, Default)]
pub(crate) struct ReadinessObstacles {
    /// How many forced leaves wait for the work of extensions.
    pub(crate) forced_leaves: usize,
    pub(crate) core: Option<NotReady>,
    pub(crate) extension: Option<NotReady>,
}

impl HubShared {
    /// Sends an instance's report to the driver. The report is dropped if the node has ended.
    pub(crate) fn report(&self, sequence: u64, report: impl Into<Report>) {
        let _ = self
            .node
            .reports
            .send(ChildReport { hub: self.config.id.clone(), sequence, report: report.into() });
    }

    /// Whether any instance has begun to exit by itself but may still be shown as running in the read view.
    pub(crate) fn has_unapplied_endings(&self) -> bool {
        let any = Arc::strong_count(&self.unapplied_endings) > 1;
        // Pairs with the driver's drop of the last clone of `unapplied_endings`, which happens after it has updated the
        // view.
        fence(Ordering::Acquire);
        any
    }

    /// Whether the log has yet to warn of this topic for this kind. Only the first call returns true.
    pub(crate) fn is_first_warning(&self, topic: &'static str, kind: &str) -> bool {
        self.warned
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert((topic, kind.into()))
    }

    pub(crate) fn is_stateless(&self, spec: &crate::ChildSpec) -> bool {
        self.stateless_kinds.contains(&spec.kind.as_str())
    }

    /// Marks the hub as closed and wakes its waiters, because the node has left it or ended.
    pub(crate) fn end(&self) {
        self.publish_readiness(Err(NotReady::Leaving));
        self.phase.send_replace(None);
        self.placement_changed.send_replace(());
        #[cfg(feature = "streams")]
        self.streams.close();
    }

    /// Publishes this node's readiness, if it has changed.
    pub(crate) fn publish_readiness(&self, now: Result<(), NotReady>) {
        self.update_readiness(|obstacles| obstacles.core = now.err());
    }

    pub(crate) fn update_readiness(&self, change: impl FnOnce(&mut ReadinessObstacles)) {
        let mut obstacles = self.obstacles.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut obstacles);

        let leaving = (obstacles.forced_leaves > 0).then_some(NotReady::Leaving);
        let now = leaving.or(obstacles.core).or(obstacles.extension).map_or(Ok(()), Err);
        if *self.readiness.borrow() != now {
            self.readiness.send_modify(|published| *published = now);
        }
    }

    /// Broadcasts an event, if there are subscribers.
    pub(crate) fn emit(&self, event: impl FnOnce() -> HubEvent) {
        if self.events.receiver_count() > 0 {
            // Fails only if the last receiver has just gone.
            let _ = self.events.send(event());
        }
    }
}

/// How a node treats an instance that still runs after its `stop_timeout` because it blocks its thread. In both cases
/// the node logs an error, counts it in `children_blocked`, and shows it in
/// [`Operator::explain`](crate::Operator::explain).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnBlocked {
    /// Treats the instance as ended. Its successor starts on time, and may run beside the blocked callback.
    #[default]
    Abandon,
    /// Waits until the instance really ends. The stop request, and any successor that must wait for the instance to
    /// end, may wait forever.
    Wait,
}

impl Hub {
    pub(crate) fn shared(&self) -> &Arc<HubShared> {
        &self.0
    }
    pub(crate) fn commands(&self) -> &mpsc::Sender<Command> {
        &self.0.node.commands
    }
    pub(crate) fn runtime(&self) -> &AnyRuntime {
        &self.0.node.runtime
    }

    /// The hub's name.
    #[must_use]
    pub fn id(&self) -> &HubId {
        &self.0.config.id
    }

    /// The configuration that the hub was opened with. The [shared settings](crate::Operator::settings) in effect may
    /// differ.
    #[must_use]
    pub fn config(&self) -> &HubConfig {
        &self.0.config
    }

    /// This node's name and incarnation.
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.0.node.member
    }

    /// The hub's current members as this node sees them, this node included, sorted by name.
    #[must_use]
    pub fn members(&self) -> Arc<[Member]> {
        self.0.view.members()
    }
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub")
            .field("id", self.id())
            .field("member", self.member())
            .finish_non_exhaustive()
    }
}

/// The hubs of a node by name.
#[derive(Debug, Default)]
pub(crate) struct HubSlot(LiteMap<HubId, Hub>);

impl HubSlot {
    pub(crate) fn get(&self, id: &HubId) -> Option<&Hub> {
        self.0.get(id)
    }
    pub(crate) fn values(&self) -> impl Iterator<Item = &Hub> {
        self.0.values()
    }
    pub(crate) fn insert(&mut self, hub: Hub) {
        self.0.insert(hub.id().clone(), hub);
    }
    pub(crate) fn remove(&mut self, id: &HubId) -> Option<Hub> {
        self.0.remove(id)
    }
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

//! Opening a hub on a node.

use std::any::Any;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::config::HubConfig;
use process_hub_core::hook::HookKind;
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::{NotReady, Phase};
use tokio::sync::{broadcast, oneshot};

use crate::child::health_rules::HealthRules;
use crate::child::kinds::Kinds;
use crate::child::resources::{Needs, Resources};
use crate::child::{Child, ChildError};
use crate::instance::direct::Routes;
use crate::instance::direct::remote::Remote;
use crate::layer::{Extension, Extensions, Layer};
use crate::observe::timing::Timing;
use crate::runtime::watch;
use crate::shared::distributor::{AnyDistributor, Distributor};
use crate::shared::error::{Closed, OpenHubError};
use crate::shared::hooks::{Change, HookHandler, Hooks};
use crate::shared::strategy_guard::{guard_distribution, guard_strategies};
use crate::shared::view::ReadView;
use crate::shared::{Command, Hub, HubShared, NodeShared, OnBlocked, ReadinessObstacles, await_answer};

/// How many events a slow receiver may be behind before it misses some.
const EVENT_CAPACITY: usize = 4_096;

/// Configures a hub: register kinds, then start it.
#[cfg_attr(not(doctest), doc = include_str!("../examples/hub_builder.md"))]
#[derive(Debug)]
#[must_use = "the hub does not exist until it is started"]
pub struct HubBuilder {
    node: Arc<NodeShared>,
    config: HubConfig,
    kinds: Result<Kinds, OpenHubError>,
    hooks: Vec<Change>,
    distributor: Option<Arc<dyn AnyDistributor>>,
    children: Vec<ChildSpec>,
    resources: Resources,
    required_resources: Vec<(&'static str, Needs)>,
    min_nodes: usize,
    startup_nodes: u32,
    direct: bool,
    on_blocked: OnBlocked,
    takeover_delays: LiteMap<&'static str, Duration>,
    health: HealthRules,
    extensions: Extensions,
    stateless_kinds: Vec<&'static str>,
}

impl HubBuilder {
    pub(crate) fn new(node: Arc<NodeShared>, mut config: HubConfig) -> Self {
        if let Some(witness) = &node.witness {
            witness.configure(&mut config);
        }

        let config = guard_strategies(config, node.witness.as_ref());
        Self {
            node,
            config,
            kinds: Ok(Kinds::default()),
            hooks: Vec::new(),
            distributor: None,
            children: Vec::new(),
            resources: Resources::default(),
            required_resources: Vec::new(),
            min_nodes: 1,
            startup_nodes: 1,
            direct: true,
            on_blocked: OnBlocked::default(),
            takeover_delays: LiteMap::new(),
            health: HealthRules::default(),
            extensions: Extensions::default(),
            stateless_kinds: Vec::new(),
        }
    }

    /// Registers a kind of child, so that this node can run specs that name [`Child::KIND`].
    pub fn child<C: Child>(mut self) -> Self {
        self.kinds = self.kinds.and_then(|kinds| kinds.with::<C>());
        self.required_resources.push((C::KIND, C::needs()));
        self
    }

    /// Shares a value, such as a connection pool, with the hub's children on this node: they get it from
    /// [`Context::resource`](crate::Context::resource) by its type. A second value of one type replaces the first.
    pub fn resource<T: Any + Send + Sync>(mut self, resource: T) -> Self {
        self.resources.insert(resource);
        self
    }

    /// Sets whether messages to children on this node may go straight to the mailbox, unencoded. Default: yes, unless
    /// the node has a flight recorder (which records its inputs for replay). Turn it off in a single-node test to find
    /// messages that could not be sent to another node. Calls between nodes then pass this node's loop too.
    pub fn direct_messages(mut self, direct: bool) -> Self {
        self.direct = direct;
        self
    }

    /// Sets how this node treats a child that blocks its thread beyond `stop_timeout`. Default: [`OnBlocked::Abandon`].
    pub fn on_blocked(mut self, on_blocked: OnBlocked) -> Self {
        self.on_blocked = on_blocked;
        self
    }

    /// Makes this node wait for a lost node to return, up to `delay` after the loss, before it starts that node's
    /// children of the kind `C`. Use it for children whose data is stored on their node. Default: they start at once.
    ///
    /// If a node with the lost node's name returns in time, the children start on the node that the hub assigns them
    /// to. Under consistent hashing that is the returned node. Meanwhile messages to them wait until their deadlines,
    /// and [`Operator::explain`](crate::Operator::explain) on this node names the awaited node.
    ///
    /// Children do not wait for a node that has left gracefully. A node that joins during the wait has not seen the
    /// loss, and starts its share at once. A replica that is to become the active copy while other copies run also
    /// starts at once.
    pub fn takeover_delay<C: Child>(mut self, delay: Duration) -> Self {
        self.takeover_delays.insert(C::KIND, delay);
        self
    }

    /// Places children by a custom strategy that also sets itself up with the hub, or checks starts. It replaces the
    /// configuration's distribution.
    pub fn distribution<D: Distributor>(mut self, strategy: Arc<D>) -> Self {
        self.config.distribution = guard_distribution(strategy.clone(), self.node.witness.as_ref());
        self.distributor = Some(strategy);
        self
    }

    /// Moves a child of the kind `C` to another node once it has failed `failures` times in a row on this one; 0 acts as
    /// one. An instance that ends normally, or stays up for a minute, resets the count. Default: a child is restarted
    /// where it failed.
    ///
    /// The child is pinned to its new node, as by [`Operator::migrate`](crate::Operator::migrate). If it fails on all
    /// nodes, it tries them in turn, with each node's back-off. A guided child never moves.
    pub fn move_after_failures<C: Child>(mut self, failures: u32) -> Self {
        self.health.set_limit::<C>(failures);
        self
    }

    /// Keeps a child of the kind `C` off this node if `check` fails for its arguments, as if it had
    /// [failed here](Self::move_after_failures). So a child that runs elsewhere is not stopped for a move to this node.
    ///
    /// The node calls `check` once for each child, when it learns of the child. The call runs in the node's loop, and
    /// must not block. It is ignored while the hub has a `ChildDataAlter` handler.
    pub fn precondition<C: Child>(
        mut self,
        check: impl Fn(C::Args) -> Result<(), ChildError> + Send + Sync + 'static,
    ) -> Self {
        self.health.set_precondition::<C>(check);
        self
    }

    /// Registers handlers for one kind of hook event before the hub starts, so that they miss no event.
    pub fn hook_handlers(mut self, kind: HookKind, handlers: impl IntoIterator<Item = HookHandler>) -> Self {
        self.hooks.push(Change::Register(kind, handlers.into_iter().collect()));
        self
    }

    /// Starts these children once this node has joined the hub and the hub has its quorum. Existing children are left
    /// alone, so every node can list the same ones. A failed start is reported, and repeated after 1 to 30 s.
    ///
    /// A node without addresses to join assumes that it is the first node and starts these children at once, unless
    /// [`NodeOptions::awaits_others`](crate::NodeOptions::awaits_others) is set.
    pub fn static_children(mut self, children: impl IntoIterator<Item = ChildSpec>) -> Self {
        self.children.extend(children);
        self
    }

    /// Starts the static children only once the hub has this many nodes, so that a new cluster does not start all of
    /// them on its first node and then move them. Unlike a quorum, it stops nothing when nodes are lost. Default 1.
    pub fn min_nodes(mut self, nodes: usize) -> Self {
        self.min_nodes = nodes;
        self
    }

    /// Keeps a new hub locked until this many nodes are up: it starts no child, and is not ready. A node that finds a
    /// running member joins at once, and later losses lock nothing. Give every node the number. Default 1.
    pub fn startup_nodes(mut self, nodes: u32) -> Self {
        self.startup_nodes = nodes;
        self
    }

    /// Adds the [`Extension`] of the type `E` unless the hub has it already, and configures it.
    pub fn extension<E: Extension + Default>(mut self, configure: impl FnOnce(&mut E)) -> Self {
        self.extensions.configure(configure);
        self
    }

    /// Whether the hub has an [`Extension`] of the type `E`.
    #[must_use]
    pub fn has_extension<E: Extension>(&self) -> bool {
        self.extensions.has::<E>()
    }

    /// Like [`HubBuilder::child`], for a kind whose children are started by an extension and keep no state in memory.
    /// The node logs no warning when these children end with it. Their callbacks get no tracing spans; the messages
    /// that they send continue the trace of the message being handled.
    pub fn stateless_child<C: Child>(mut self) -> Self {
        self.stateless_kinds.push(C::KIND);
        self.child::<C>()
    }

    /// Opens the hub on this node.
    ///
    /// # Errors
    /// See [`OpenHubError`]; the node is unchanged.
    pub async fn start(mut self) -> Result<Hub, OpenHubError> {
        if let Some(witness) = self.node.witness.clone() {
            self = witness.equip(&self.config.id.clone(), self);
        }

        let Self {
            node,
            config,
            kinds,
            hooks: changes,
            children,
            resources,
            required_resources: needs,
            min_nodes,
            ..
        } = self;

        config.check()?;
        needs.iter().try_for_each(|(kind, needs)| resources.check(kind, needs))?;
        super::weak_quorum::warn(&config);
        let hooks = Hooks::default();
        changes.into_iter().try_for_each(|change| hooks.change(change))?;

        let view = ReadView::new(node.map_seed, node.member.clone());
        let (events, _) = broadcast::channel(EVENT_CAPACITY);
        let phase = watch::Sender::new(Some(Phase::Joining));
        let readiness = watch::Sender::new(Err(NotReady::Joining));
        let kinds = kinds?;
        let timing = Timing::new(&node.member.node, &config.id, &kinds);
        let extensions = self.extensions.share();
        let hub = Hub(Arc::new(HubShared {
            obstacles: Mutex::new(ReadinessObstacles {
                core: Some(NotReady::Joining),
                ..ReadinessObstacles::default()
            }),
            extensions: extensions.clone(),
            stateless_kinds: self.stateless_kinds,
            warned: Default::default(),
            placement_changed: watch::Sender::new(()),
            services: Default::default(),
            #[cfg(feature = "streams")]
            streams: crate::streams::Streams::new(&resources),
            routes: Routes::new(node.map_seed),
            awake: Default::default(),
            lease_end: Default::default(),
            change_round: Default::default(),
            remote: Remote::new(node.map_seed),
            owed: Default::default(),
            watchdog: Default::default(),
            unapplied_endings: Arc::default(),
            allows_direct: self.direct,
            on_blocked: self.on_blocked,
            takeover_delays: self.takeover_delays,
            health: self.health,
            startup_nodes: self.startup_nodes,
            config,
            node,
            kinds,
            resources,
            view,
            events,
            hooks,
            distributor: self.distributor,
            timing,
            phase,
            readiness,
            awaits_starts_until: Default::default(),
        }));

        if let Some(strategy) = &hub.0.distributor {
            strategy.set_up(&hub).await.map_err(OpenHubError::Distribution)?;
        }
        hub.0.hooks.hand_to_driver();

        for extension in &extensions {
            extension
                .clone()
                .prepare(Layer::of(&hub))
                .await
                .map_err(OpenHubError::Extension)?;
        }

        let (answer, opened) = oneshot::channel();
        hub.commands()
            .send(Command::Open { hub: hub.clone(), answer })
            .await
            .map_err(|_| Closed)?;

        if children.is_empty() && extensions.is_empty() {
            await_answer(hub.commands(), opened).await??;
            return Ok(hub);
        }

        // The hub opens even if the caller cancels, so a task starts the extensions and the static children. The
        // children wait until this function returns or is dropped, which lets the caller subscribe to events first.
        let (opened_tx, outcome) = oneshot::channel();
        let (_waits, over) = oneshot::channel::<()>();
        let task_hub = hub.clone();
        hub.runtime().spawn(Box::pin(async move {
            let opened = await_answer(task_hub.commands(), opened)
                .await
                .unwrap_or_else(|closed| Err(closed.into()));
            let is_open = opened.is_ok();
            for extension in extensions {
                if is_open {
                    extension.start(Layer::of(&task_hub)).await;
                }
            }

            let _ = opened_tx.send(opened);
            let _ = over.await;
            if is_open && !children.is_empty() {
                let _ = super::static_children::start(task_hub, children, min_nodes).await;
            }
        }));

        outcome.await.map_err(|_| Closed)??;
        Ok(hub)
    }
}

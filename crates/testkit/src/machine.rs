//! A simulated machine, and how it boots its node.

use std::any::Any;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};

use process_hub_history::viewer::What;
use process_hub_typed::core::config::HubConfig;
use process_hub_typed::core::id::{HubId, NodeId};
use process_hub_typed::record::Sink;
use process_hub_typed::saved::Store;
use process_hub_typed::{Cookie, Hub, HubBuilder, NodeHandle, NodeOptions, Runtime};

use crate::database::Database;
use crate::disk::Disk;
use crate::gate::Cause;
use crate::history::ClusterFault;
use crate::hosts::HostSpec;
use crate::log::Event;
use crate::platform::{NodeStart, Task, ip, name};
use crate::process::{Clock, Process};
use crate::story::LineKind;
use crate::witness::Watcher;
use crate::world::{World, lock};

pub(crate) const PORT: u16 = 7_400;

type Resources = Arc<dyn Fn(HubBuilder, &Machine) -> HubBuilder + Send + Sync>;

/// Opens the hubs of a node. The result lasts as long as the node, as it would in a `main` function.
pub(crate) type Service = Arc<dyn Fn(NodeHandle) -> Task<Result<Box<dyn Send>, String>> + Send + Sync>;

pub(crate) fn service<T: Send + 'static, E: fmt::Display, F>(
    open: impl Fn(NodeHandle) -> F + Send + Sync + 'static,
) -> Service
where
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    Arc::new(move |node| {
        let opening = open(node);
        Box::pin(async {
            opening
                .await
                .map(|it| Box::new(it) as Box<dyn Send>)
                // The alternate form of anyhow's errors has their causes.
                .map_err(|error| format!("{error:#}"))
        })
    })
}

#[expect(clippy::expect_used, reason = "the name is valid")]
pub(crate) fn one_hub(kinds: fn(HubBuilder) -> HubBuilder) -> Service {
    service(move |node| kinds(node.hub(HubConfig::new(HubId::new("sim").expect("a name")))).start())
}

/// The service, settings and resources that every machine boots with.
#[derive(Clone)]
pub(crate) struct Software {
    pub(crate) open_hubs: Service,
    pub(crate) hosts: Vec<HostSpec>,
    pub(crate) settings: fn(&mut HubConfig),
    pub(crate) upgraded_open_hubs: Option<Service>,
    pub(crate) next_settings: Option<fn(&mut HubConfig)>,
    pub(crate) resources: Vec<Resources>,
    pub(crate) has_disks: bool,
    /// Whether all messages pass the core, as flight records need. Only a run for a page writes those records.
    pub(crate) is_recorded: bool,
    /// Whether each node's first boot sets `first_start`, which saves a quorum's idle wait before the scenario.
    pub(crate) starts_quickly: bool,
}

// Tests catch the panic of a simulation. That is safe, because a run never mutates `Software`.
impl UnwindSafe for Software {}
impl RefUnwindSafe for Software {}

impl Software {
    /// The kind of a caller's line about a call. Only a call that passes the core also has a line of its receiver.
    pub(crate) fn echo(&self) -> LineKind {
        if self.is_recorded { LineKind::Echo } else { LineKind::Step }
    }

    pub(crate) fn host_names(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.name.clone()).collect()
    }

    pub(crate) fn of(service: Service) -> Self {
        Self {
            open_hubs: service,
            hosts: Vec::new(),
            settings: |_| {},
            upgraded_open_hubs: None,
            next_settings: None,
            resources: Vec::new(),
            has_disks: false,
            is_recorded: false,
            starts_quickly: false,
        }
    }
}

/// Which version, settings and store a machine boots with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) upgraded: bool,
    pub(crate) reconfigured: bool,
    pub(crate) uses_new_store: bool,
}

/// A simulated machine. It is passed to the callback of `Simulation::resources`.
pub struct Machine {
    world: Arc<World>,
    index: usize,
    pub(crate) software: Software,
    pub(crate) release: Mutex<Release>,
    pub(crate) disk: Disk,
    pub(crate) clock: Arc<Mutex<Clock>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    incarnations: u64,
    is_destroyed: bool,
    process: Option<Process>,
    /// The latest incarnation of the node that has started its hub. It is kept even after that incarnation crashes.
    latest_incarnation: Option<Running>,
    /// The number of panics in the incarnations before `latest_incarnation`.
    earlier_panic_count: u64,
}

#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) process: Process,
    pub(crate) node: NodeHandle,
    /// The first hub with durable children, or else the first hub.
    pub(crate) hub: Hub,
    /// The hubs that the service has opened, in that order.
    pub(crate) hubs: Arc<[Hub]>,
}

impl Running {
    pub(crate) fn alive(&self) -> impl Iterator<Item = &Hub> {
        self.hubs.iter().filter(|hub| hub.is_alive())
    }

    pub(crate) fn hub_named(&self, id: &HubId) -> Option<&Hub> {
        self.alive().find(|hub| hub.id() == id)
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.alive().all(|hub| hub.readiness().is_ok())
    }

    fn panic_count(&self) -> u64 {
        let stats = self.node.stats();
        stats.children_panicked + stats.hook_handlers_panicked
    }
}

impl Machine {
    pub(crate) fn new(world: Arc<World>, index: usize, software: Software) -> Arc<Self> {
        Arc::new(Self {
            world,
            index,
            software,
            release: Mutex::default(),
            disk: Disk::default(),
            clock: Arc::default(),
            state: Mutex::default(),
        })
    }

    /// The machine's index, from 0.
    #[must_use]
    pub fn index(&self) -> usize {
        self.index
    }

    /// The machine's connection to the run's database.
    #[must_use]
    pub fn database(&self) -> Database {
        Database { world: self.world.clone(), machine: Some(self.index) }
    }

    /// The run's one value of type `T`, such as a fake service. All machines share it, and it survives their crashes.
    #[must_use]
    pub fn shared<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.world.shared()
    }

    pub(crate) fn process(&self) -> Option<Process> {
        lock(&self.state).process.clone()
    }

    pub(crate) fn latest_incarnation(&self) -> Option<Running> {
        lock(&self.state).latest_incarnation.clone()
    }

    /// The current incarnation, once it has started its hub.
    pub(crate) fn started_node(&self) -> Option<Running> {
        self.latest_incarnation().filter(|running| !running.process.is_killed())
    }

    /// Like `started_node`, but `None` once the node has left its hubs or shut down.
    pub(crate) fn running_node(&self) -> Option<Running> {
        self.started_node().filter(|running| running.alive().next().is_some())
    }

    pub(crate) fn panic_count(&self) -> u64 {
        let state = lock(&self.state);
        state.earlier_panic_count + state.latest_incarnation.as_ref().map_or(0, Running::panic_count)
    }

    /// Ends the process. Returns false if there was none.
    pub(crate) fn kill(&self) -> bool {
        let Some(process) = lock(&self.state).process.take() else { return false };
        process.kill();
        self.world.log(self.index, Event::Process(What::Crash, "the process ends"));
        lock(&self.world.history).node_ended(&self.world, self.index, "its node's process ends");
        self.world.platform.kill(self.index);
        true
    }

    /// Ends the process, and prevents all further boots.
    pub(crate) fn destroy(&self) {
        lock(&self.state).is_destroyed = true;
        self.kill();
    }

    pub(crate) fn is_destroyed(&self) -> bool {
        lock(&self.state).is_destroyed
    }

    pub(crate) fn pause(&self, cause: Cause, paused: bool) {
        if self.process().is_some_and(|process| process.paused.set(cause, paused)) {
            self.world.platform.pause(self.index, paused);
            self.world.record_fault(if paused {
                ClusterFault::Pause(self.index)
            } else {
                ClusterFault::Resume(self.index)
            });

            let (kind, text) = if paused {
                (What::Pause, "the process is paused")
            } else {
                (What::Resume, "the process resumes")
            };
            self.world.log(self.index, Event::Process(kind, text));
        }
    }

    /// Starts a new incarnation, in place of the current one if there is one.
    pub(crate) fn boot(self: &Arc<Self>) {
        if self.is_destroyed() {
            return;
        }

        self.kill();
        let process = {
            let mut state = lock(&self.state);
            state.incarnations += 1;
            let process = Process::new(self.world.clone(), self.index, state.incarnations, self.clock.clone());
            state.process.insert(process).clone()
        };
        self.world.log(self.index, Event::Process(What::Boot, "the process starts"));

        let start = self.clone().start(process.clone());
        self.world
            .platform
            .boot(self.index, Box::pin(async move { process.spawn(start) }));
    }

    #[expect(clippy::expect_used, reason = "the names and the cookie are valid")]
    async fn start(self: Arc<Self>, process: Process) {
        let software = &self.software;
        let release = *lock(&self.release);
        let name = name(self.index);
        let addr = |machine| format!("{}:{PORT}", ip(machine));
        let mut options = NodeOptions::new(NodeId::new(&name).expect("a name"), addr(self.index));
        options.join = (0..self.world.founders)
            .filter(|other| *other != self.index)
            .map(|other| addr(other).into())
            .collect();
        options.cookies = vec![Cookie::new("only for simulations").expect("a cookie")];
        options.record =
            (software.is_recorded && lock(&self.world.log).keeps_records).then(|| Sink::new(process.clone()));

        let watcher = Arc::new(Watcher::new(&self, process.clone(), release));
        options.witness = Some(watcher.clone());
        options.store = software.has_disks.then(|| Store::new(self.disk.clone()));
        if release.reconfigured && software.next_settings.is_none() {
            options.weight = 2;
        }

        let node = self
            .world
            .platform
            .start_node(NodeStart { options, process: process.clone() })
            .await;
        let node = node.unwrap_or_else(|error| panic!("{name} cannot start: {error}"));

        let open = software
            .upgraded_open_hubs
            .as_ref()
            .filter(|_| release.upgraded)
            .unwrap_or(&software.open_hubs);
        let _service = open(node.clone())
            .await
            .unwrap_or_else(|error| panic!("{name} cannot start its hub: {error}"));

        let hubs: Arc<[Hub]> = watcher.end_set_up().iter().filter_map(|id| node.get_hub(id)).collect();
        let first = hubs.first();
        #[cfg(feature = "durable")]
        let first = hubs
            .iter()
            .find(|hub| process_hub_durable::__private::simulation::unanswered(hub).is_some())
            .or(first);

        let hub = first.unwrap_or_else(|| panic!("the service has opened no hub on {name}: await `HubBuilder::start`"));
        {
            let running = Running { process, node: node.clone(), hub: hub.clone(), hubs: hubs.clone() };
            let mut state = lock(&self.state);
            state.earlier_panic_count += state
                .latest_incarnation
                .replace(running)
                .map_or(0, |before| before.panic_count());
        }

        node.closed().await;
        lock(&self.world.history).node_ended(&self.world, self.index, "its node shuts down");
    }

    /// Applies the test's settings to a hub of the service.
    pub(crate) fn configure_hub(&self, config: &mut HubConfig, release: Release) {
        (self.software.settings)(config);
        // `first_start` declares that the node was never a member. An operator sets it only for the first boot, so
        // clear it when a node with a disk restarts.
        config.first_start &= !self.software.has_disks || lock(&self.state).incarnations == 1;
        config.first_start |=
            self.software.starts_quickly && self.index < self.world.founders && lock(&self.state).incarnations == 1;

        if release.reconfigured {
            self.software.next_settings.unwrap_or(|config| config.concurrent_moves = 1)(config);
        }
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("index", &self.index).finish_non_exhaustive()
    }
}

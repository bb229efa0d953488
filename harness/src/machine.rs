//! A simulated machine, and how it boots its node.

use std::any::Any;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};

use driver::core::config::HubConfig;
use driver::core::id::{HubId, NodeId};
use driver::record::Sink;
use driver::saved::Store;
use driver::{Cookie, Hub, HubBuilder, NodeHandle, NodeOptions, Runtime};
use process_hub_viewer::What;

use crate::database::Database;
use crate::disk::Disk;
use crate::gate::Cause;
use crate::log::Event;
use crate::platform::{NodeStart, ip, name};
use crate::process::{Clock, Process};
use crate::world::{World, lock};

pub(crate) const PORT: u16 = 7_400;

type Resources = Arc<dyn Fn(HubBuilder, &Machine) -> HubBuilder + Send + Sync>;

/// The child kinds, settings and resources that every machine boots with.
#[derive(Clone)]
pub(crate) struct Software {
    pub(crate) kinds: fn(HubBuilder) -> HubBuilder,
    pub(crate) settings: fn(&mut HubConfig),
    pub(crate) next_kinds: Option<fn(HubBuilder) -> HubBuilder>,
    pub(crate) next_settings: Option<fn(&mut HubConfig)>,
    pub(crate) resources: Vec<Resources>,
    pub(crate) disks: bool,
    /// Whether nodes write flight records: logs of their inputs, from which a failed run is replayed.
    pub(crate) recorded: bool,
}

// Tests catch the panic of a simulation. That is safe, because a run never mutates `Software`.
impl UnwindSafe for Software {}
impl RefUnwindSafe for Software {}

impl Software {
    pub(crate) fn of(kinds: fn(HubBuilder) -> HubBuilder) -> Self {
        Self {
            kinds,
            settings: |_| {},
            next_kinds: None,
            next_settings: None,
            resources: Vec::new(),
            disks: false,
            recorded: false,
        }
    }
}

/// Which version, settings and store a machine boots with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) upgraded: bool,
    pub(crate) reconfigured: bool,
    pub(crate) moved: bool,
}

/// A simulated machine. It is passed to the callback of [`Simulation::resources`](crate::Simulation::resources).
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
    process: Option<Process>,
    /// The latest incarnation of the node that has started its hub. It is kept even after that incarnation crashes.
    latest: Option<Running>,
    /// The number of panics in the incarnations before `latest`.
    panics: u64,
}

#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) process: Process,
    pub(crate) node: NodeHandle,
    pub(crate) hub: Hub,
}

impl Running {
    fn panics(&self) -> u64 {
        let stats = self.node.stats();
        stats.children_panicked + stats.hook_handlers_panicked
    }
}

impl Machine {
    pub(crate) fn new(world: Arc<World>, index: usize, software: Software) -> Arc<Self> {
        let (release, disk, clock, state) = Default::default();
        Arc::new(Self { world, index, software, release, disk, clock, state })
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

    pub(crate) fn latest(&self) -> Option<Running> {
        lock(&self.state).latest.clone()
    }

    /// The current incarnation, once it has started its hub.
    pub(crate) fn started(&self) -> Option<Running> {
        self.latest().filter(|running| !running.process.is_killed())
    }

    /// Like `started`, but `None` once the node has left the hub or shut down.
    pub(crate) fn running(&self) -> Option<Running> {
        self.started().filter(|running| running.hub.is_alive())
    }

    pub(crate) fn panics(&self) -> u64 {
        let state = lock(&self.state);
        state.panics + state.latest.as_ref().map_or(0, Running::panics)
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

    pub(crate) fn pause(&self, cause: Cause, paused: bool) {
        if self.process().is_some_and(|process| process.paused.set(cause, paused)) {
            self.world.platform.pause(self.index, paused);
            let (what, text) =
                if paused { (What::Pause, "the process is paused") } else { (What::Resume, "the process resumes") };
            self.world.log(self.index, Event::Process(what, text));
        }
    }

    /// Starts a new incarnation, in place of the current one if there is one.
    pub(crate) fn boot(self: &Arc<Self>) {
        self.kill();
        let process = {
            let mut state = lock(&self.state);
            state.incarnations += 1;
            let process = Process::new(self.world.clone(), self.index, state.incarnations, self.clock.clone());
            state.process.insert(process).clone()
        };
        self.world.log(self.index, Event::Process(What::Boot, "the process starts"));
        let start = self.clone().start(process.clone());
        self.world.platform.boot(self.index, Box::pin(async move { process.spawn(start) }));
    }

    #[expect(clippy::expect_used, reason = "the names and the cookie are valid")]
    async fn start(self: Arc<Self>, process: Process) {
        let (software, release, name) = (&self.software, *lock(&self.release), name(self.index));
        let addr = |machine| format!("{}:{PORT}", ip(machine));
        let mut options = NodeOptions::new(NodeId::new(&name).expect("a name"), addr(self.index));
        options.join =
            (0..self.world.size).filter(|other| *other != self.index).map(|other| addr(other).into()).collect();
        options.cookies = vec![Cookie::new("only for simulations").expect("a cookie")];
        options.record = software.recorded.then(|| Sink::new(process.clone()));
        options.witness = Some(Arc::new(process.clone()));
        options.store = software.disks.then(|| Store::new(self.disk.clone()));
        let mut config = HubConfig::new(HubId::new("sim").expect("a name"));
        (software.settings)(&mut config);
        // `first_start` declares that the node was never a member. An operator sets it only for the first boot, so
        // clear it when a node with a disk restarts.
        config.first_start &= !software.disks || lock(&self.state).incarnations == 1;
        match software.next_settings {
            Some(change) if release.reconfigured => change(&mut config),
            None if release.reconfigured => (options.weight, config.concurrent_moves) = (2, 1),
            _ => {}
        }
        lock(&self.world.history).watch(&config.id);
        let node = self.world.platform.start_node(NodeStart { options, process: process.clone() }).await;
        let node = node.unwrap_or_else(|error| panic!("{name} cannot start: {error}"));
        let kinds = software.next_kinds.filter(|_| release.upgraded).unwrap_or(software.kinds);
        let hub = kinds(node.hub(config).resource(self.database()));
        let hub = software.resources.iter().fold(hub, |hub, add| add(hub, &self));
        #[cfg(feature = "durable")]
        let hub = crate::durable::attach(hub, &process, release.moved);
        let hub = crate::subscriptions::attach(hub, &process);
        let hub = hub.start().await.unwrap_or_else(|error| panic!("{name} cannot start its hub: {error}"));
        let mut state = lock(&self.state);
        state.panics += state.latest.replace(Running { process, node, hub }).map_or(0, |before| before.panics());
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("index", &self.index).finish_non_exhaustive()
    }
}

//! Hosts outside the cluster, such as devices and providers, and their faults.

use std::any::Any;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use driver::Runtime;
use process_hub_viewer::What;

use crate::cluster::Cluster;
use crate::faults::{Fault, PlannedFault};
use crate::gate::{Cause, Gate};
use crate::log::Event;
use crate::platform::{Task, name};
use crate::process::Process;
use crate::world::{World, lock};

/// For how long a slow host's packets are held back, and then flow. madsim looks at a held packet after twice the time
/// that the packet has waited, so the second span must be the longer one.
const SLOW_LINK_CYCLE: [(bool, Duration); 2] =
    [(true, Duration::from_millis(250)), (false, Duration::from_millis(270))];

pub(crate) type Program = Arc<dyn Fn(Host) -> Task<io::Result<()>> + Send + Sync>;

/// One process of a host outside the cluster: see [`Simulation::host`](crate::Simulation::host). Cheap to clone.
#[derive(Clone, Debug)]
pub struct Host(Process);

impl Host {
    /// The run's one value of type `T`. The value survives the host's restarts, and the scenario can
    /// [read it](Cluster::shared).
    #[must_use]
    pub fn shared<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.0.world.shared()
    }

    /// Runs a task, and drops its result. Unlike the tasks of `tokio::spawn` on turmoil, these tasks end in a
    /// repeatable order when the host crashes. Their [notes](crate::note) begin with the host's name.
    pub fn spawn(&self, task: impl Future + Send + 'static) {
        self.0.spawn(async { drop(task.await) });
    }
}

/// The machine of a host.
pub(crate) struct HostMachine {
    world: Arc<World>,
    /// Hosts are numbered after the nodes.
    machine: usize,
    program: Program,
    process: Mutex<Option<Process>>,
    /// For each node, a gate that is closed while its link with the host is held.
    link_gates: Vec<Gate>,
}

impl HostMachine {
    pub(crate) fn new(world: &Arc<World>, machine: usize, program: Program) -> Self {
        let links = (0..world.cluster_size).map(|_| Gate::default()).collect();
        Self { world: world.clone(), machine, program, process: Mutex::default(), link_gates: links }
    }

    pub(crate) fn boot(&self) {
        self.kill();
        let process = Process::new(self.world.clone(), self.machine, 0, Arc::default());
        *lock(&self.process) = Some(process.clone());
        self.world.log(self.machine, Event::Process(What::Boot, "the process starts"));
        let (program, host, name) = (self.program.clone(), Host(process.clone()), self.name());
        let run = async move { program(host).await.unwrap_or_else(|error| panic!("the host {name} fails: {error}")) };
        self.world.platform.boot(self.machine, Box::pin(async move { process.spawn(run) }));
    }

    pub(crate) fn kill(&self) {
        let Some(process) = lock(&self.process).take() else { return };
        process.kill();
        self.world.log(self.machine, Event::Process(What::Crash, "the process ends"));
        self.world.platform.kill(self.machine);
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.link_gates.iter().any(Gate::is_closed)
    }

    pub(crate) async fn inject_fault(
        &self,
        cause: Cause,
        PlannedFault { family, duration: span, machine: node, .. }: PlannedFault,
    ) {
        let (host, seconds) = (self.name(), span.as_secs_f64());
        match family {
            Fault::HostCut => {
                self.log_fault(format!("{} and {host} cannot reach each other for {seconds:.2} s.", name(node)));
                self.hold_link(cause, node, true);
                self.world.sleep(span).await;
                self.hold_link(cause, node, false);
                self.log_fault(format!("The cut between {} and {host} heals.", name(node)));
            }
            Fault::HostSlow => {
                self.log_fault(format!("The packets of {host} are delayed for {seconds:.2} s."));
                let end = self.world.now() + span;
                while self.world.now() < end {
                    for (is_held, pulse) in SLOW_LINK_CYCLE {
                        self.hold_all_links(cause, is_held);
                        self.world.sleep(pulse).await;
                    }
                }
            }
            _ if lock(&self.process).is_none() => {}
            _ => {
                self.log_fault(format!("{host} crashes, and its connections close."));
                self.kill();
                self.world.sleep(span).await;
                self.log_fault(format!("{host} restarts."));
                self.boot();
            }
        }
    }

    fn hold_link(&self, cause: Cause, node: usize, is_held: bool) {
        if self.link_gates[node].set(cause, is_held) {
            self.world.platform.hold(node, self.machine, is_held);
            self.world.log(node, Event::Cut(self.machine, is_held));
            self.world.log(self.machine, Event::Cut(node, is_held));
        }
    }

    fn hold_all_links(&self, cause: Cause, is_held: bool) {
        (0..self.world.cluster_size).for_each(|node| self.hold_link(cause, node, is_held));
    }

    fn name(&self) -> String {
        self.world.name(self.machine)
    }

    fn log_fault(&self, text: String) {
        self.world.log(self.machine, Event::Fault(text));
    }
}

impl fmt::Debug for HostMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())
    }
}

/// Faults of [hosts](crate::Simulation::host). These methods panic when no host has the name.
impl Cluster {
    /// Closes the connections of a host, and runs its program from the beginning.
    pub fn restart_host(&self, host: &str) {
        self.log_manual_host_fault(host, "restarts").boot();
    }

    /// Holds back all packets between a host and the nodes, until [`Cluster::heal_host`].
    pub fn cut_host(&self, host: &str) {
        self.log_manual_host_fault(host, "cuts the nodes off from").hold_all_links(Cause::Scenario, true);
    }

    /// Lets the nodes reach a host again.
    pub fn heal_host(&self, host: &str) {
        self.log_manual_host_fault(host, "connects the nodes to").hold_all_links(Cause::Scenario, false);
    }

    fn log_manual_host_fault(&self, name: &str, verb: &str) -> &HostMachine {
        let host = self.hosts.iter().find(|host| host.name() == name);
        let host = host.unwrap_or_else(|| panic!("there is no host \"{name}\": add it with `Simulation::host`"));
        *lock(&self.world.max_durable_wait) = None;
        host.log_fault(format!("The test {verb} {name}."));
        host
    }
}

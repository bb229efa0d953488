//! Hosts outside the cluster, such as devices and providers, and their faults.

use std::any::Any;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use process_hub_history::viewer::What;
use process_hub_typed::Runtime;

use crate::cluster::Cluster;
use crate::faults::{Fault, PlannedFault};
use crate::gate::{Cause, Gate};
use crate::log::Event;
use crate::platform::{Task, name};
use crate::process::Process;
use crate::relay::{Relay, RelayFaults};
use crate::world::{World, lock, rng_stream};

/// For how long a slow host's packets are held back, and then flow. madsim looks at a held packet after twice the time
/// that the packet has waited, so the second span must be the longer one.
const SLOW_LINK_CYCLE: [(bool, Duration); 2] =
    [(true, Duration::from_millis(250)), (false, Duration::from_millis(270))];

#[derive(Clone)]
pub(crate) struct HostSpec {
    pub(crate) name: String,
    pub(crate) port: Option<u16>,
    pub(crate) program: Arc<dyn Fn(Host) -> Task<io::Result<()>> + Send + Sync>,
}

impl HostSpec {
    /// A host with a port takes two machines: a relay has its name, and this one runs its program.
    pub(crate) fn backend(&self) -> Option<String> {
        self.port.map(|_| format!("{}_backend", self.name))
    }
}

/// One process of a host outside the cluster: see `Simulation::host`. Cheap to clone.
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
    /// The machine of the program. Backends are numbered after the hosts.
    program_machine: usize,
    spec: HostSpec,
    process: Mutex<Option<Process>>,
    relay: Mutex<Option<Process>>,
    relay_faults: Arc<RelayFaults>,
    /// For each node, a gate that is closed while its link with the host is held.
    link_gates: Vec<Gate>,
}

impl HostMachine {
    pub(crate) fn new(world: &Arc<World>, hosts: &[HostSpec], index: usize) -> Self {
        let spec = hosts[index].clone();
        let machine = world.cluster_size + index;
        let backend = world.cluster_size + hosts.len() + hosts[..index].iter().filter_map(HostSpec::backend).count();
        let program_machine = if spec.port.is_some() { backend } else { machine };
        let link_gates = (0..world.cluster_size).map(|_| Gate::default()).collect();
        let rng = Mutex::new(rng_stream(world.seed, &format!("relay {index}")));
        let relay_faults = Arc::new(RelayFaults { fragments: Gate::default(), vanish_count: AtomicU64::new(0), rng });
        Self {
            world: world.clone(),
            machine,
            program_machine,
            spec,
            process: Mutex::default(),
            relay: Mutex::default(),
            relay_faults,
            link_gates,
        }
    }

    pub(crate) fn can_suffer(&self, family: Fault) -> bool {
        self.spec.port.is_some() || !family.needs_port()
    }

    pub(crate) fn boot(&self) {
        self.kill_program();
        if let (Some(port), Some(backend), slot @ None) = (self.spec.port, self.spec.backend(), &mut *lock(&self.relay))
        {
            let process = slot
                .insert(Process::new(self.world.clone(), self.machine, 0, Arc::default()))
                .clone();
            let relay = Relay { process: process.clone(), port, backend, faults: self.relay_faults.clone() };
            let run = self.world.platform.start_relay(relay);
            self.world
                .platform
                .boot(self.machine, Box::pin(async move { process.spawn(run) }));
        }

        let process = Process::new(self.world.clone(), self.machine, 0, Arc::default());
        *lock(&self.process) = Some(process.clone());
        self.world.log(self.machine, Event::Process(What::Boot, "the process starts"));

        let program = self.spec.program.clone();
        let host = Host(process.clone());
        let name = self.name();
        let run = async move {
            program(host)
                .await
                .unwrap_or_else(|error| panic!("the host {name} fails: {error}"))
        };
        self.world
            .platform
            .boot(self.program_machine, Box::pin(async move { process.spawn(run) }));
    }

    pub(crate) fn kill(&self) {
        self.kill_program();
        if let Some(relay) = lock(&self.relay).take() {
            relay.kill();
            self.world.platform.kill(self.machine);
        }
    }

    fn kill_program(&self) {
        let Some(process) = lock(&self.process).take() else { return };
        process.kill();
        self.world.log(self.machine, Event::Process(What::Crash, "the process ends"));
        self.world.platform.kill(self.program_machine);
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.link_gates.iter().any(Gate::is_closed)
    }

    pub(crate) async fn inject_fault(
        &self,
        cause: Cause,
        PlannedFault { family, duration: span, machine: node, .. }: PlannedFault,
    ) {
        let host = self.name();
        let seconds = span.as_secs_f64();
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
            Fault::HostFragments => {
                self.log_fault(format!("The writes of {host} arrive in fragments for {seconds:.2} s."));
                self.relay_faults.fragments.set(cause, true);
                self.world.sleep(span).await;
                self.relay_faults.fragments.set(cause, false);
            }
            _ if lock(&self.process).is_none() => {}
            Fault::HostVanish => {
                self.log_fault(format!("{host} vanishes: its connections stay open, and nothing arrives on them."));
                self.relay_faults.vanish_count.fetch_add(1, Ordering::Relaxed);
                self.hold_all_links(cause, true);
                self.kill_program();
                self.world.sleep(span).await;
                self.log_fault(format!("{host} restarts, and knows none of its old connections."));
                self.boot();
                self.hold_all_links(cause, false);
            }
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
        for node in 0..self.world.cluster_size {
            self.hold_link(cause, node, is_held);
        }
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

/// Faults of the hosts of `Simulation::host`. These methods panic when no host has the name.
impl Cluster {
    /// Closes the connections of a host, and runs its program from the beginning.
    pub fn restart_host(&self, host: &str) {
        self.log_manual_host_fault(host, "restarts").boot();
    }

    /// Holds back all packets between a host and the nodes, until [`Cluster::heal_host`].
    pub fn cut_host(&self, host: &str) {
        self.log_manual_host_fault(host, "cuts the nodes off from")
            .hold_all_links(Cause::Scenario, true);
    }

    /// Lets the nodes reach a host again.
    pub fn heal_host(&self, host: &str) {
        self.log_manual_host_fault(host, "connects the nodes to")
            .hold_all_links(Cause::Scenario, false);
    }

    fn log_manual_host_fault(&self, name: &str, verb: &str) -> &HostMachine {
        let host = self.hosts.iter().find(|host| host.name() == name);
        let host = host.unwrap_or_else(|| panic!("there is no host \"{name}\": add it with `Simulation::host`"));
        *lock(&self.world.max_durable_wait) = None;
        host.log_fault(format!("The test {verb} {name}."));
        host
    }
}

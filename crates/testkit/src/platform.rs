//! The traits that a simulator implements for the harness.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use process_hub_typed::{NodeHandle, NodeOptions, StartNodeError, Transport};

use crate::network::FaultyTransport;
use crate::process::Process;
use crate::proxies::ProxiedTransport;
pub use crate::relay::Relay;

/// The most simulated time that a run may take. A scenario that waits for ever fails after this.
pub const LONGEST: Duration = Duration::from_secs(24 * 3_600);

/// The wall clock when a run begins, since 1970.
pub const WALL_CLOCK_START: Duration = Duration::from_secs(1_700_000_000);

/// A boxed future that can be spawned.
pub type Task<T = ()> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The main task of a run. It runs outside the machines, so no fault reaches it.
pub type Main = Box<dyn FnOnce(Arc<dyn Platform>) -> Pin<Box<dyn Future<Output = ()>>>>;

/// The parameters of one run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Setup {
    /// Decides everything that is random in the simulator.
    pub seed: u64,
    /// The number of machines. See [`name`] and [`ip`].
    pub machines: usize,
    /// The names of further machines outside the cluster, which are numbered after the others. Each name must resolve.
    pub hosts: Vec<String>,
    /// The range of a packet's one-way delay. The range is never empty.
    pub latency: Range<Duration>,
}

/// A deterministic simulator.
pub trait Simulator {
    /// Runs `main` to completion on the current thread. The harness creates a new thread for each run.
    ///
    /// # Panics
    /// When `main` takes more simulated time than [`LONGEST`].
    fn run(setup: Setup, main: Main);
}

/// A running simulation.
pub trait Platform: Send + Sync {
    /// The simulated time since the run began.
    fn now(&self) -> Duration;

    /// Completes when [`Platform::now`] has reached `at`.
    fn sleep_until(&self, at: Duration) -> Task;

    /// Spawns a task on the caller's machine.
    fn spawn(&self, task: Task);

    /// Runs `program` on a machine that is new or was killed.
    fn boot(&self, machine: usize, program: Task);

    /// Drops the tasks of a machine and closes its sockets.
    fn kill(&self, machine: usize);

    /// Calls [`NodeStart::on`] with the simulator's transport.
    fn start_node(&self, node: NodeStart) -> Task<Result<NodeHandle, StartNodeError>>;

    /// Calls [`Relay::on`] with the simulator's transport.
    fn start_relay(&self, _relay: Relay) -> Task {
        panic!("this simulator cannot run a host with a port: implement `Platform::start_relay`")
    }

    /// A number that differs between two runs that used the simulator's randomness differently. Constant if the
    /// simulator cannot detect that.
    fn fingerprint(&self) -> u64 {
        0
    }

    /// Pauses or resumes the tasks that children spawned directly on the simulator. The harness pauses all others.
    fn pause(&self, _machine: usize, _paused: bool) {}

    /// Cuts or heals one direction of a link at the scenario's request. Returns false if the simulator does not do this
    /// itself, in which case the harness does.
    fn cut(&self, _from: usize, _to: usize, _cut: bool) -> bool {
        false
    }

    /// Holds back or releases all packets between a node and one of [`Setup::hosts`].
    fn hold(&self, node: usize, host: usize, is_held: bool) {
        let can = self.cut(node, host, is_held) && self.cut(host, node, is_held);
        assert!(can, "this simulator cannot cut a host off: implement `Platform::hold`");
    }

    /// Drops a share of all packets from now on. Returns false if the simulator does not do this itself, in which case
    /// the harness does.
    fn lose_packets(&self, _share: f64) -> bool {
        false
    }
}

/// A node that needs only a transport to start.
#[derive(Debug)]
pub struct NodeStart {
    pub(crate) options: NodeOptions,
    pub(crate) process: Process,
}

impl NodeStart {
    /// Starts the node on a transport whose addresses are `IP:PORT`.
    pub fn on(mut self, transport: impl Transport) -> Task<Result<NodeHandle, StartNodeError>> {
        let transport =
            ProxiedTransport::new(FaultyTransport::new(transport, &self.process), &self.process, &mut self.options);
        Box::pin(process_hub_typed::start(self.options, self.process, transport))
    }
}

/// The name of the node on a machine: machine 0 runs `n1`.
#[must_use]
pub fn name(machine: usize) -> String {
    format!("n{}", machine + 1)
}

/// The address of a machine.
#[must_use]
pub fn ip(machine: usize) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(machine + 1).unwrap_or(u8::MAX)).into()
}

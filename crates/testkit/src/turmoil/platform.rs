//! turmoil as the harness's simulator.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use crate::platform::{LONGEST, Main, NodeStart, Platform, Relay, Setup, Simulator, Task, WALL_CLOCK_START, ip};
use process_hub_typed::{NodeHandle, StartNodeError};

use crate::turmoil::{Turmoil, TurmoilTcp, runtime};

/// The number of TCP segments that a socket can buffer. A cut link or a paused node holds back far more segments than
/// turmoil's default capacity allows.
const TCP_CAPACITY: usize = 1 << 16;

struct Hosts {
    ips: Vec<IpAddr>,
    /// For each simulated host that must restart, the program that it runs next. Restarts are queued here because
    /// turmoil can restart a host only between two simulation steps.
    restarts: Mutex<BTreeMap<usize, Task>>,
}

impl Hosts {
    fn restarts(&self) -> MutexGuard<'_, BTreeMap<usize, Task>> {
        self.restarts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Simulator for Turmoil {
    fn run(setup: Setup, main: Main) {
        let mut sim = turmoil::Builder::new()
            .rng_seed(setup.seed)
            .epoch(UNIX_EPOCH + WALL_CLOCK_START)
            .simulation_duration(LONGEST)
            .min_message_latency(setup.latency.start)
            .max_message_latency(setup.latency.end)
            .tcp_capacity(TCP_CAPACITY)
            .enable_random_order()
            .build();

        let ips = (0..setup.machines)
            .map(ip)
            .chain(setup.hosts.iter().map(|name| sim.lookup(name.as_str())))
            .collect();
        let hosts = Arc::new(Hosts { ips, restarts: Mutex::default() });

        for (machine, ip) in hosts.ips.iter().enumerate() {
            let hosts = hosts.clone();
            sim.host(*ip, move || {
                let program = hosts.restarts().remove(&machine);
                async move {
                    if let Some(program) = program {
                        program.await;
                    }
                    std::future::pending().await
                }
            });
        }

        let platform = hosts.clone();
        sim.client("test", async move {
            main(platform).await;
            Ok(())
        });

        while !sim
            .step()
            .unwrap_or_else(|error| panic!("the simulation cannot continue: {error}"))
        {
            let restarts: Vec<_> = hosts.restarts().keys().copied().collect();
            for machine in restarts {
                sim.bounce(hosts.ips[machine]);
            }
        }
    }
}

impl Platform for Hosts {
    fn now(&self) -> Duration {
        runtime::now()
    }

    fn sleep_until(&self, at: Duration) -> Task {
        Box::pin(runtime::sleep_until(at))
    }

    fn spawn(&self, task: Task) {
        tokio::spawn(task);
    }

    fn boot(&self, machine: usize, program: Task) {
        self.restarts().insert(machine, program);
    }

    /// Restarts the simulated host with an empty program. The host stays up and refuses connections, as a real machine
    /// does after a process has crashed.
    fn kill(&self, machine: usize) {
        self.boot(machine, Box::pin(async {}));
    }

    fn hold(&self, node: usize, host: usize, is_held: bool) {
        let node = self.ips[node];
        let host = self.ips[host];
        if is_held {
            turmoil::hold(node, host)
        } else {
            turmoil::release(node, host)
        }
    }

    fn start_relay(&self, relay: Relay) -> Task {
        relay.on(TurmoilTcp, true)
    }

    fn start_node(&self, node: NodeStart) -> Task<Result<NodeHandle, StartNodeError>> {
        node.on(TurmoilTcp)
    }
}

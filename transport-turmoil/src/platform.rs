//! turmoil as the harness's simulator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use process_hub::{NodeHandle, StartNodeError};
use process_hub_harness::platform::{LONGEST, Main, NodeStart, Platform, Setup, Simulator, Task, ip};

use crate::{Turmoil, TurmoilTcp, runtime};

/// The number of segments that a socket can buffer. A cut or a pause holds back far more than turmoil's default allows.
const TCP_CAPACITY: usize = 1 << 16;

/// The next program of each host that must restart. turmoil can restart a host only between two steps.
#[derive(Default)]
struct Hosts(Mutex<BTreeMap<usize, Task>>);

impl Hosts {
    fn restarts(&self) -> MutexGuard<'_, BTreeMap<usize, Task>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Simulator for Turmoil {
    fn run(setup: Setup, main: Main) {
        let hosts = Arc::new(Hosts::default());
        let mut sim = turmoil::Builder::new()
            .rng_seed(setup.seed)
            .epoch(UNIX_EPOCH)
            .simulation_duration(LONGEST)
            .min_message_latency(setup.latency.start)
            .max_message_latency(setup.latency.end)
            .tcp_capacity(TCP_CAPACITY)
            .enable_random_order()
            .build();
        for machine in 0..setup.machines {
            let hosts = hosts.clone();
            sim.host(ip(machine), move || {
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
        while !sim.step().unwrap_or_else(|error| panic!("the simulation cannot continue: {error}")) {
            let restarts: Vec<_> = hosts.restarts().keys().copied().collect();
            restarts.into_iter().for_each(|machine| sim.bounce(ip(machine)));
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

    /// The host stays up without a program, so that it refuses connections as after the crash of a process.
    fn kill(&self, machine: usize) {
        self.boot(machine, Box::pin(async {}));
    }

    fn start_node(&self, node: NodeStart) -> Task<Result<NodeHandle, StartNodeError>> {
        node.on(TurmoilTcp)
    }
}

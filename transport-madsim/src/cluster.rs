//! Runs a single simulation and starts a cluster in it, without the test harness's search over seeds or its failure
//! reports.

use std::future::Future;
use std::thread;
use std::time::Duration;

use madsim::runtime::Handle;
use madsim::time::sleep;
use process_hub_typed::HubBuilder;

use crate::platform::Machines;
use crate::{Cluster, executor};

/// How long [`until`] waits, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a simulation to its end on a new thread, because madsim keeps some of its deterministic state in thread-locals.
///
/// # Panics
/// When the simulation panics or takes longer than [`crate::LONGEST`]. The seed is printed.
pub fn simulate<F, T>(seed: u64, run: impl FnOnce() -> F + Send + 'static) -> T
where
    F: Future<Output = T>,
    T: Send + 'static,
{
    let simulation = thread::spawn(move || executor::with_runtime(seed, |runtime| runtime.block_on(run())));
    simulation.join().unwrap_or_else(|panic| {
        eprintln!("to repeat this simulation: MADSIM_TEST_SEED={seed}");
        std::panic::resume_unwind(panic)
    })
}

/// Waits, in simulated time, until `done`.
///
/// # Panics
/// When `done` is still false after two simulated minutes.
#[expect(clippy::panic, reason = "it is for tests")]
pub async fn until(description: &str, mut done: impl FnMut() -> bool) {
    let mut waited = Duration::ZERO;
    while !done() {
        if waited > TIMEOUT {
            panic!("still not true after two simulated minutes: {description}");
        }
        let step = Duration::from_millis(5);
        sleep(step).await;
        waited += step;
    }
}

/// Starts `size` nodes that join each other, each with the hub `sim` and the kinds that `kinds` registers. Returns once
/// all are in each other's view. For random faults and failure reports, use [`crate::Simulation`].
pub async fn cluster(size: usize, kinds: fn(HubBuilder) -> HubBuilder) -> Cluster {
    Cluster::on(Machines::create(size, &[]), Handle::current().seed(), size, kinds).await
}

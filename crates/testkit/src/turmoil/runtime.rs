//! turmoil as a runtime.

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use process_hub_typed::Runtime;
use process_hub_typed::core::Time;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// The simulation's executor and clocks. Tasks run on the host that spawns them.
#[derive(Clone, Debug)]
pub struct Turmoil(Arc<Mutex<ChaCha8Rng>>);

impl Turmoil {
    /// A runtime whose randomness comes from `seed`. Create one, and give each node a clone.
    #[must_use]
    pub fn seeded(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(ChaCha8Rng::seed_from_u64(seed))))
    }
}

/// The simulated time, common to all hosts. `tokio::time::Instant` cannot be used here, because it differs per host,
/// while a handle to a node may be used from other hosts.
pub(crate) fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

pub(crate) async fn sleep_until(at: Duration) {
    tokio::time::sleep(at.saturating_sub(now())).await;
}

impl Runtime for Turmoil {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        tokio::spawn(future);
    }

    fn now(&self) -> Time {
        Time::ZERO + now()
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        sleep_until(Duration::from_micros(at.0))
    }

    fn wall_clock_ms(&self) -> u64 {
        u64::try_from(turmoil::since_epoch().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }

    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fill_bytes(bytes);
    }
}

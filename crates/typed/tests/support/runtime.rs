//! Tokio as a runtime for tests: with a paused clock, time is virtual.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use process_hub_typed::Runtime;
use process_hub_typed::core::Time;
use tokio::time::Instant;

/// A tokio runtime whose clock starts when this value is created. All `TestRuntime`s share one sequence of random
/// numbers, so no two of them get the same numbers.
#[derive(Clone, Debug)]
pub struct TestRuntime {
    origin: Instant,
    held: Arc<()>,
}

static RANDOM: AtomicU64 = AtomicU64::new(1);

impl TestRuntime {
    /// The current tokio runtime.
    pub fn current() -> Self {
        Self { origin: Instant::now(), held: Arc::default() }
    }

    /// A weak reference that stays alive while any part of a node started with this runtime exists.
    pub fn left(&self) -> Weak<()> {
        Arc::downgrade(&self.held)
    }
}

impl Runtime for TestRuntime {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        tokio::spawn(future);
    }

    fn now(&self) -> Time {
        Time(self.origin.elapsed().as_micros() as u64)
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        tokio::time::sleep_until(self.origin + Duration::from_micros(at.0))
    }

    fn wall_clock_ms(&self) -> u64 {
        1_700_000_000_000 + self.now().0 / 1_000
    }

    fn fill(&self, bytes: &mut [u8]) {
        for byte in bytes {
            let drawn = RANDOM.fetch_add(1, Ordering::Relaxed);
            *byte = xxhash_rust::xxh3::xxh3_64(&drawn.to_le_bytes()) as u8;
        }
    }
}

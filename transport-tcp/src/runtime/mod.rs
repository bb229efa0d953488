//! tokio as the hub's runtime: the implementation of the driver's trait `Runtime`.
//!
//! Tasks, clocks, timers, randomness and the load of the process belong here. Sockets and files do not.

mod clock;
mod load;
mod processors;
mod timer;
mod watchdog;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::LoadSample;
use process_hub_typed::Runtime;
use tokio::runtime::Handle;

use self::clock::Clock;
use self::load::LoadMeter;
use self::timer::Timer;
use self::watchdog::Watchdog;

/// A [`Runtime`] that uses tokio, the system clocks and the OS random source. Its time starts at zero on creation.
///
/// Tasks and timers always go to the tokio runtime on which this value was created, so any thread can use it. Its clocks
/// follow that runtime's paused time.
#[derive(Clone, Debug)]
pub struct Tokio {
    handle: Handle,
    clock: Clock,
    meter: Arc<LoadMeter>,
    _watchdog: Watchdog,
}

impl Tokio {
    /// Uses the current tokio runtime. This starts a thread that times callbacks, and keeps sockets and timers
    /// working while one worker is blocked. The thread ends with the last clone.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn current() -> Self {
        Self {
            handle: Handle::current(),
            clock: Clock::start(&Handle::current()),
            meter: Arc::new(LoadMeter::new()),
            _watchdog: Watchdog::start(Handle::current()),
        }
    }

    /// Whether the calling thread works for this runtime.
    fn is_current(&self) -> bool {
        Handle::try_current().is_ok_and(|current| current.id() == self.handle.id())
    }
}

impl Runtime for Tokio {
    fn spawn<F>(&self, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // Detach the task: it ends by itself, or when the runtime shuts down.
        drop(self.handle.spawn(future));
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.clock.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        let at = self.clock.instant_at(Duration::from_micros(at.0.min(MAX_DEADLINE_MICROS)));
        if self.is_current() {
            Timer::until(at)
        } else {
            Timer::on(&self.handle, at)
        }
    }

    fn wall_clock_ms(&self) -> u64 {
        u64::try_from(self.clock.wall().as_millis()).unwrap_or(u64::MAX)
    }

    fn enter(&self, work: &mut dyn FnMut()) {
        let _entered = (!self.is_current()).then(|| self.handle.enter());
        work();
    }

    fn wake_together(&self, batch: Waker) {
        // Another runtime may end before it wakes the batch.
        if !self.is_current() {
            return batch.wake();
        }

        // `yield_now` makes tokio's worker thread wake `batch` right after it has checked its sockets. At that point
        // tokio notifies another thread only once for all the tasks that `batch` wakes, instead of once per task. tokio
        // does not promise that behaviour; if it changed, calls would still work but cost more.
        let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&batch));
    }

    fn load(&self) -> LoadSample {
        self.meter.sample(&self.handle)
    }

    fn fill(&self, bytes: &mut [u8]) {
        #[expect(clippy::expect_used, reason = "without randomness there are no secrets, and nothing here may run")]
        getrandom::fill(bytes).expect("the operating system has no randomness");
    }
}

/// A hundred years in microseconds. Later deadlines are clamped to this, so that they cannot overflow `Instant`.
const MAX_DEADLINE_MICROS: u64 = 100 * 365 * 24 * 3_600 * 1_000_000;

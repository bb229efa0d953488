//! madsim as a runtime.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Poll, Waker};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use madsim::rand::RngCore;
use madsim::time::Instant;
use process_hub_typed::Runtime;
use process_hub_typed::core::Time;

/// The simulation's executor, clocks and randomness. Tasks run on the simulated machine on which they are spawned.
#[derive(Clone, Debug)]
pub struct Madsim {
    origin: Instant,
}

impl Madsim {
    /// Returns a runtime for the current simulation.
    ///
    /// # Panics
    /// Outside of a simulation.
    #[must_use]
    pub fn current() -> Self {
        Self { origin: Instant::now() }
    }
}

/// Sleeps with one timer. madsim's own future adds a timer at each poll.
pub(crate) fn sleep_until(at: Instant) -> impl Future<Output = ()> + Send + 'static {
    let mut sleep = madsim::time::sleep_until(at);
    let mut waker = None::<Waker>;
    poll_fn(move |cx| {
        if !sleep.is_elapsed() && waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        waker = Some(cx.waker().clone());
        Pin::new(&mut sleep).poll(cx)
    })
}

impl Runtime for Madsim {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        madsim::task::spawn(future);
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        sleep_until(self.origin + Duration::from_micros(at.0))
    }

    fn wall_clock_ms(&self) -> u64 {
        // madsim intercepts `SystemTime::now`, so this is simulated time too.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn fill(&self, bytes: &mut [u8]) {
        madsim::rand::thread_rng().fill_bytes(bytes);
    }
}

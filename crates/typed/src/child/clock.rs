//! The clock of a child's tasks and streams.

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::child::moment::Moment;
use crate::runtime::AnyRuntime;
use crate::runtime::wait::unless;

/// The node's clocks, from [`Context::clock`](crate::Context::clock). They are virtual in a simulation and in a unit
/// test. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Clock(pub(crate) AnyRuntime);

impl Clock {
    /// The monotonic clock.
    #[must_use]
    pub fn now(&self) -> Moment {
        Moment::of(self.0.now())
    }

    /// The wall clock, in whole milliseconds. It may jump, and differs between nodes.
    #[must_use]
    pub fn wall_clock(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.0.wall_clock_ms())
    }

    /// Waits for `span`, counted from this call.
    pub fn sleep(&self, span: Duration) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.0.sleep_until(self.0.now() + span)
    }

    /// Awaits `work` for at most `limit`. Work that is ready wins, however late it is polled.
    ///
    /// # Errors
    /// [`io::ErrorKind::TimedOut`] once the limit has passed. `work` is then dropped.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> io::Result<T> {
        let output = unless(work, self.sleep(limit)).await.err();
        output.ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {limit:?}")))
    }
}

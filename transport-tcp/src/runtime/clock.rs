//! The node's clocks. They follow tokio's clock, which a test can pause.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::runtime::{Handle, RuntimeFlavor};

#[derive(Clone, Debug)]
pub(crate) struct Clock {
    /// The node's runtime, if it is of the one flavour whose time can be paused. Others skip the cost of entering it.
    pausable: Option<Handle>,
    origin: Instant,
    /// The system's clock at `origin`.
    real_origin: Instant,
}

impl Clock {
    pub(crate) fn start(runtime: &Handle) -> Self {
        let pausable = (runtime.runtime_flavor() == RuntimeFlavor::CurrentThread).then(|| runtime.clone());
        // Read first, so that `elapsed` never runs ahead of a clock that is not paused.
        let real_origin = Instant::now();
        let origin = read(pausable.as_ref());
        Self { pausable, origin, real_origin }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        read(self.pausable.as_ref()).saturating_duration_since(self.origin)
    }

    pub(crate) fn instant_at(&self, elapsed: Duration) -> tokio::time::Instant {
        (self.origin + elapsed).into()
    }

    /// The time since 1970. It includes the time that a paused runtime has skipped, so that durable alarms fall due.
    pub(crate) fn wall(&self) -> Duration {
        let elapsed = self.elapsed();
        let skipped = elapsed.saturating_sub(self.real_origin.elapsed());
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + skipped
    }
}

fn read(pausable: Option<&Handle>) -> Instant {
    let Some(runtime) = pausable else { return Instant::now() };

    // tokio reads the clock of the calling thread's runtime, which need not be the node's.
    let _entered = runtime.enter();
    tokio::time::Instant::now().into_std()
}

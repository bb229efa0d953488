//! Sends keep-alives on behalf of the driver (the node's event loop) while the driver is too busy to send them or to
//! answer pings.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::Time;
use process_hub_core::driver::{Lane, Packet};

use crate::links::LinkId;
use crate::links::outbox::Outbox;
use crate::links::urgent::Urgent;
use crate::runtime::Runtime;

type Links = LiteMap<LinkId, (Arc<Outbox>, Arc<Urgent>)>;

/// Detects stalls of the driver. A healthy driver with links runs its loop at least twice in each keep-alive period.
#[derive(Debug, Default)]
pub(crate) struct StallGuard {
    /// When the driver last ran an iteration of its loop.
    last_turn_at: AtomicU64,
    links: Mutex<Links>,
}

impl StallGuard {
    pub(crate) fn record_turn(&self, now: Time) {
        self.last_turn_at.store(now.0, Ordering::Relaxed);
    }

    /// The time since the driver's loop last ran.
    pub(crate) fn stall(&self, now: Time) -> Duration {
        now.since(Time(self.last_turn_at.load(Ordering::Relaxed)))
    }

    pub(crate) fn add(&self, link: LinkId, outbox: Arc<Outbox>, urgent: Arc<Urgent>) {
        self.links().insert(link, (outbox, urgent));
    }

    pub(crate) fn remove(&self, link: LinkId) {
        self.links().remove(&link);
    }

    /// Sends the keep-alives that the links need in each `period`, and calls `sent` for each one during a stall. Calls
    /// `stalled` in each period of a stall, and helps writers that are held up. Never returns.
    pub(crate) async fn run(&self, runtime: &impl Runtime, period: Duration, stalled: impl Fn(), sent: impl Fn()) {
        loop {
            let now = runtime.now();
            let turned = Time(self.last_turn_at.load(Ordering::Relaxed));
            let stall = now.since(turned);
            for (outbox, urgent) in self.links().values() {
                outbox.help_writer();
                if urgent.pulse().needs_keepalive(stall, period) {
                    outbox.push(now, Lane::Probe, Packet::KEEPALIVE);
                    outbox.flush();
                    if stall >= period {
                        sent();
                    }
                }
            }

            if stall >= period {
                stalled();
            }
            runtime.sleep_until(if stall < period { turned } else { now } + period).await;
        }
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;
    use crate::runtime::wait::within;
    use crate::testing::TestRuntime;

    const PERIOD: Duration = Duration::from_millis(500);

    /// The times in milliseconds at which keep-alives are queued during one minute, if the driver's loop runs at
    /// intervals of `turns`.
    async fn keepalives(turns: Duration) -> Vec<u64> {
        let runtime = TestRuntime::current();
        let guard = StallGuard::default();
        let outbox = Arc::new(Outbox::new(1_024, process_hub_core::wire::PROTOCOL));
        let began = runtime.now();
        let times = Mutex::new(Vec::new());
        guard.add(LinkId(1), outbox.clone(), Arc::default());

        let driver = async {
            loop {
                guard.record_turn(runtime.now());
                runtime.sleep_until(runtime.now() + turns).await;
            }
        };

        let sent = || times.lock().unwrap().push(runtime.now().since(began).as_millis() as u64);
        let both = futures_util::future::join(driver, guard.run(&runtime, PERIOD, || (), sent));
        within(&runtime, Duration::from_secs(60), both).await;

        let times = times.into_inner().unwrap();
        let mut queued = Vec::new();
        let _ = outbox.poll_take(&mut Context::from_waker(Waker::noop()), began, 1_024, &mut queued);
        assert_eq!(queued, vec![Packet::KEEPALIVE; times.len()]);

        times
    }

    #[tokio::test(start_paused = true)]
    async fn keepalives_of_a_stall_stop_after_ten_seconds() {
        let due = keepalives(Duration::from_secs(3_600)).await;
        assert!(due.len() >= 12 && due[0] >= 500 && due.windows(2).all(|two| two[1] - two[0] <= 550), "{due:?}");
        assert!(due.last().is_some_and(|last| *last < 10_000), "{due:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn punctual_driver_needs_no_extra_keepalives() {
        assert_eq!(keepalives(PERIOD / 2).await, [0; 0]);
    }
}

//! Keep-alives that a link's writer sends while the driver is too busy to send them.

use std::task::{Context, Poll};
use std::time::Duration;

use process_hub_core::Time;

use crate::runtime::{BoxFuture, Runtime};

/// For how long the writer sends keep-alives in the driver's place. One step of the driver may take this long; after
/// that the driver counts as stuck.
const MAX_DRIVER_STALL: Duration = Duration::from_secs(10);

/// The timer for a writer's own keep-alives. The driver normally sends one per period, so it fires only if the driver
/// is late.
pub(crate) struct Idle<R> {
    runtime: R,
    /// How long the link may be idle before the writer sends a keep-alive.
    period: Duration,
    /// When the driver last sent a message (`driven`), and when the link last sent any (`sent`).
    driven: Time,
    sent: Time,
    sleep: BoxFuture<()>,
}

impl<R: Runtime> Idle<R> {
    pub(crate) fn new(runtime: &R, keepalive: Duration) -> Self {
        let (now, period) = (runtime.now(), keepalive + keepalive / 2);
        let sleep = Box::pin(runtime.sleep_until(now + period));
        Self { runtime: runtime.clone(), period, driven: now, sent: now, sleep }
    }

    /// Records that the driver has sent a message, which restarts the timer.
    pub(crate) fn reset(&mut self) {
        self.driven = self.runtime.now();
        self.sent = self.driven;
    }

    /// Ready when a keep-alive is due that the driver has not sent.
    pub(crate) fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.sleep.as_mut().poll(cx).is_ready() {
            let now = self.runtime.now();
            let due = now.since(self.sent) >= self.period;
            if due {
                self.sent = now;
            }
            self.sleep = Box::pin(self.runtime.sleep_until(self.sent + self.period));
            if due && now.since(self.driven) < MAX_DRIVER_STALL {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::testing::TestRuntime;
    use crate::wait::within;

    const PERIOD: Duration = Duration::from_millis(500);

    /// The times at which keep-alives are due during `span`, in milliseconds from its start.
    async fn due(runtime: &TestRuntime, idle: &mut Idle<TestRuntime>, span: Duration) -> Vec<u64> {
        let began = runtime.now();
        let mut due = Vec::new();
        while within(runtime, span.saturating_sub(runtime.now().since(began)), poll_fn(|cx| idle.poll_due(cx)))
            .await
            .is_some()
        {
            due.push(runtime.now().since(began).as_millis() as u64);
        }
        due
    }

    #[tokio::test(start_paused = true)]
    async fn writer_keepalives_stop_after_ten_seconds() {
        let runtime = TestRuntime::current();
        let mut idle = Idle::new(&runtime, PERIOD);
        let due = due(&runtime, &mut idle, Duration::from_secs(60)).await;
        assert!(due.len() >= 12 && due[0] >= 750 && due.windows(2).all(|two| two[1] - two[0] <= 800), "{due:?}");
        assert!(due.last().is_some_and(|last| *last < 10_000), "{due:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn punctual_driver_needs_no_writer_keepalives() {
        let runtime = TestRuntime::current();
        let mut idle = Idle::new(&runtime, PERIOD);
        for _ in 0..60 {
            assert_eq!(due(&runtime, &mut idle, PERIOD).await, [0; 0]);
            idle.reset();
        }
    }
}

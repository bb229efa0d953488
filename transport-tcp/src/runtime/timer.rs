//! A timer that the work beside it cannot starve.

use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use tokio::task::coop::{has_budget_remaining, unconstrained};
use tokio::time::{Instant, Sleep, sleep_until};

pin_project_lite::pin_project! {
    /// tokio's `Sleep` stays pending while its task has no budget left. A timeout polls its work first, so it would never
    /// end work that uses up each budget. This timer heeds the budget only in its first poll, which suffices to make a
    /// loop over expired timers yield.
    pub(crate) struct Timer {
        #[pin]
        sleep: Sleep,
        was_polled: bool,
    }
}

impl Timer {
    pub(crate) fn until(at: Instant) -> Self {
        Self { sleep: sleep_until(at), was_polled: false }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        if std::mem::replace(this.was_polled, true) && !has_budget_remaining() {
            return pin!(unconstrained(this.sleep)).poll(cx);
        }
        this.sleep.poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use driver::Runtime;

    #[tokio::test]
    async fn timers_end_work_that_uses_up_each_budget() {
        let runtime = crate::Tokio::current();
        let work = async {
            loop {
                tokio::task::coop::consume_budget().await;
            }
        };
        let limited = async {
            tokio::select! {
                biased;
                () = work => {}
                () = runtime.sleep_until(runtime.now() + Duration::from_millis(10)) => {}
            }
        };

        tokio::time::timeout(Duration::from_secs(60), limited).await.unwrap();
    }
}

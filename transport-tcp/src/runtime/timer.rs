//! A timer that the work beside it cannot starve.

use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::task::coop::{has_budget_remaining, unconstrained};
use tokio::time::{Instant, Sleep, sleep_until};

pin_project_lite::pin_project! {
    /// tokio's `Sleep` stays pending while its task has no budget left. A timeout polls its work first, so it would never
    /// end work that uses up each budget. This timer heeds the budget only in its first poll, which suffices to make a
    /// loop over expired timers yield.
    pub(crate) struct Timer {
        #[pin]
        wait: Wait,
        was_polled: bool,
    }
}

pin_project_lite::pin_project! {
    #[project = PinnedWait]
    enum Wait {
        Here { #[pin] sleep: Sleep },
        Elsewhere { task: SleepingTask },
    }
}

struct SleepingTask(JoinHandle<()>);

impl Timer {
    /// A timer of the calling thread's runtime.
    pub(crate) fn until(at: Instant) -> Self {
        Self { wait: Wait::Here { sleep: sleep_until(at) }, was_polled: false }
    }

    /// A timer of another runtime. A task sleeps there, because a `Sleep` panics once its runtime has shut down, and
    /// the caller may outlive the node. This timer then ends early.
    pub(crate) fn on(runtime: &Handle, at: Instant) -> Self {
        let task = SleepingTask(runtime.spawn(async move { sleep_until(at).await }));
        Self { wait: Wait::Elsewhere { task }, was_polled: false }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        if std::mem::replace(this.was_polled, true) && !has_budget_remaining() {
            return pin!(unconstrained(this.wait)).poll(cx);
        }
        this.wait.poll(cx)
    }
}

impl Future for Wait {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match self.project() {
            PinnedWait::Here { sleep } => sleep.poll(cx),
            // Like a `Sleep`, an expired timer may be polled again, which a `JoinHandle` does not allow.
            PinnedWait::Elsewhere { task } if task.0.is_finished() => Poll::Ready(()),
            PinnedWait::Elsewhere { task } => Pin::new(&mut task.0).poll(cx).map(drop),
        }
    }
}

impl Drop for SleepingTask {
    fn drop(&mut self) {
        self.0.abort();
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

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
        Elsewhere { task: SleepingTask, at: Instant },
        Over,
    }
}

struct SleepingTask(JoinHandle<()>);

impl Timer {
    /// A timer of the calling thread's runtime.
    pub(crate) fn until(at: Instant) -> Self {
        Self { wait: Wait::Here { sleep: sleep_until(at) }, was_polled: false }
    }

    /// A timer of another runtime. A task sleeps there, because a `Sleep` panics once its runtime has shut down, and
    /// the caller may outlive the node. The caller's runtime then takes over, and without one the timer ends early.
    pub(crate) fn on(runtime: &Handle, at: Instant) -> Self {
        let task = SleepingTask(runtime.spawn(async move { sleep_until(at).await }));
        Self { wait: Wait::Elsewhere { task, at }, was_polled: false }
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

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let next = match self.as_mut().project() {
            PinnedWait::Here { sleep } => return sleep.poll(cx),
            // Like a `Sleep`, an expired timer may be polled again, which a `JoinHandle` does not allow.
            PinnedWait::Over => return Poll::Ready(()),
            PinnedWait::Elsewhere { task, at } => match std::task::ready!(Pin::new(&mut task.0).poll(cx)) {
                Err(_) if Handle::try_current().is_ok() => Self::Here { sleep: sleep_until(*at) },
                _ => Self::Over,
            },
        };

        self.set(next);
        self.poll(cx)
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

    use process_hub_typed::Runtime;

    #[test]
    fn a_timer_outlasts_the_runtime_of_its_node() {
        let new_runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let ended = new_runtime().block_on(async { crate::Tokio::current() });

        let until = ended.now() + Duration::from_millis(20);
        new_runtime().block_on(async { ended.sleep_until(until).await });
        assert!(ended.now() >= until);
    }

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

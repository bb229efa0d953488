//! Tasks to start or to wake once the driver, or a link's reader, has handled its present inputs.
//!
//! A multi-threaded runtime wakes an idle thread when a task becomes ready, and that costs more than a call to a child.
//! If tasks were woken one by one, the thread would fall asleep again between them. Tasks that are woken together share
//! one wake-up of the thread, and their answers reach the driver as one batch.

mod launcher;

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::{fmt, mem};

use process_hub_core::Time;
use process_hub_core::driver::Reply;
use tokio::sync::oneshot;

use crate::runtime::wakeups::launcher::{Launcher, MAX_BURST};
use crate::runtime::{AnyRuntime, BoxFuture};
use crate::shared::error::CallError;

/// A task's one timer.
#[derive(Default)]
pub(crate) struct Alarm(Option<(Time, BoxFuture<()>)>);

impl Alarm {
    /// Sets the timer to fire at `at` or sooner. An earlier timer is kept: most timers never expire, and creating one
    /// costs more than a spurious wake-up.
    pub(crate) fn set(&mut self, runtime: &AnyRuntime, at: Time) {
        if self.0.as_ref().is_none_or(|(ends, _)| *ends > at) {
            self.0 = Some((at, runtime.sleep_until(at)));
        }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let rung = self.0.as_mut().map_or(Poll::Pending, |(_, sleep)| sleep.as_mut().poll(cx));
        rung.map(|()| self.0 = None)
    }
}

enum Wakeup {
    Spawn(BoxFuture<()>),
    Wake(Waker),
    Reply(oneshot::Sender<Reply>, Reply),
    Answer(oneshot::Sender<Result<Reply, CallError>>, Reply),
}

impl Wakeup {
    fn run(self, runtime: &AnyRuntime) {
        match self {
            Wakeup::Spawn(task) => runtime.spawn(task),
            Wakeup::Wake(waker) => waker.wake(),
            // It is no error if the caller has stopped waiting.
            Wakeup::Reply(answer, reply) => drop(answer.send(reply)),
            Wakeup::Answer(answer, reply) => drop(answer.send(Ok(reply))),
        }
    }
}

/// The pending wake-ups, in the order of the core's effects that caused them.
pub(crate) struct Wakeups {
    runtime: AnyRuntime,
    pending: Vec<Wakeup>,
    /// How many messages were delivered since the pending wake-ups were last run.
    messages: usize,
    launcher: Launcher,
}

/// Wake-ups that were handed to the runtime. Waking the batch runs them.
struct Batch {
    runtime: AnyRuntime,
    wakeups: Mutex<Vec<Wakeup>>,
}

impl Wakeups {
    pub(crate) fn new(runtime: AnyRuntime) -> Self {
        Self { runtime, pending: Vec::new(), messages: 0, launcher: Launcher::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Spawns an instance's task with the other wake-ups or, if these are many, through the launcher.
    pub(crate) fn spawn(&mut self, task: BoxFuture<()>) {
        let has_room = self.pending.len() < MAX_BURST && self.launcher.is_idle();
        let task = if has_room {
            Some(task)
        } else {
            self.launcher.push(&self.runtime, task)
        };
        self.pending.extend(task.map(Wakeup::Spawn));
    }

    pub(crate) fn wake(&mut self, waker: Option<Waker>) {
        self.pending.extend(waker.map(Wakeup::Wake));
    }

    /// Like `wake`, after a message was put into a mailbox of this capacity. Runs the pending wake-ups early once the
    /// messages could fill half a mailbox, so that a burst cannot fill the mailbox of a task that is still asleep.
    pub(crate) fn delivered(&mut self, waker: Option<Waker>, capacity: usize) {
        self.wake(waker);
        self.messages += 1;
        if self.messages > capacity / 2 {
            self.release();
        }
    }

    pub(crate) fn reply(&mut self, answer: oneshot::Sender<Reply>, reply: Reply) {
        self.pending.push(Wakeup::Reply(answer, reply));
    }

    /// Like [`Wakeups::reply`], for a message that has passed the driver.
    pub(crate) fn answer(&mut self, answer: oneshot::Sender<Result<Reply, CallError>>, reply: Reply) {
        self.pending.push(Wakeup::Answer(answer, reply));
    }

    /// Runs the wake-ups one by one.
    pub(crate) fn release(&mut self) {
        self.messages = 0;
        for wakeup in self.pending.drain(..) {
            wakeup.run(&self.runtime);
        }
    }

    /// Asks the runtime to run the wake-ups together, and resumes after the woken tasks have had their turn. If the
    /// runtime has not run the wake-ups by `until`, for example because a child blocks its thread, this function runs
    /// them itself.
    pub(crate) async fn release_together(&mut self, alarm: &mut Alarm, until: Time) {
        let batch = Arc::new(Batch { runtime: self.runtime.clone(), wakeups: Mutex::default() });
        self.messages = 0;
        alarm.set(&self.runtime, until);

        let mut has_begun = false;
        poll_fn(|cx| {
            if mem::replace(&mut has_begun, true) {
                batch.wake_by_ref();
                return Poll::Ready(());
            }

            // Insert this task's own waker second to last, because tokio runs the most recently woken task ahead of
            // the others.
            self.pending
                .insert(self.pending.len().saturating_sub(1), Wakeup::Wake(cx.waker().clone()));
            *batch.wakeups() = mem::take(&mut self.pending);
            self.runtime.wake_together(batch.clone().into());

            if alarm.poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }

            Poll::Pending
        })
        .await;
    }
}

impl Batch {
    fn wakeups(&self) -> MutexGuard<'_, Vec<Wakeup>> {
        self.wakeups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Batch {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let wakeups = mem::take(&mut *self.wakeups());
        for wakeup in wakeups {
            wakeup.run(&self.runtime);
        }
    }
}

impl Drop for Wakeups {
    /// Runs the pending wake-ups, except spawns. A task whose waker is pending would otherwise sleep forever, even
    /// after it was killed.
    fn drop(&mut self) {
        self.launcher.clear();
        self.pending.retain(|wakeup| !matches!(wakeup, Wakeup::Spawn(_)));
        self.release();
    }
}

impl fmt::Debug for Wakeups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wakeups").field("pending", &self.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::runtime::Runtime;
    use crate::testing::TestRuntime;

    /// A runtime that never runs a batch of wake-ups, as if a child blocked its thread.
    #[derive(Clone)]
    struct Blocked(TestRuntime);

    impl Runtime for Blocked {
        fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
            self.0.spawn(future);
        }
        fn now(&self) -> Time {
            self.0.now()
        }
        fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
            self.0.sleep_until(at)
        }
        fn wall_clock_ms(&self) -> u64 {
            0
        }
        fn fill(&self, _: &mut [u8]) {}
        fn wake_together(&self, _: Waker) {}
    }

    fn with_a_reply() -> (Wakeups, oneshot::Receiver<Reply>) {
        let mut wakeups = Wakeups::new(AnyRuntime::new(Blocked(TestRuntime::current())));
        let (answer, reply) = oneshot::channel();
        wakeups.reply(answer, Reply::Cast(Ok(())));
        (wakeups, reply)
    }

    #[tokio::test(start_paused = true)]
    async fn driver_runs_a_batch_that_the_runtime_does_not() {
        let (mut wakeups, mut reply) = with_a_reply();
        let until = wakeups.runtime.now() + Duration::from_millis(5);
        wakeups.release_together(&mut Alarm::default(), until).await;
        assert!(reply.try_recv().is_ok() && wakeups.runtime.now() >= until);
    }

    #[tokio::test]
    async fn many_new_tasks_start_in_order_and_let_others_run() {
        let mut wakeups = Wakeups::new(AnyRuntime::new(TestRuntime::current()));
        let (starts, mut started) = tokio::sync::mpsc::unbounded_channel();
        for number in 0..10_000 {
            let starts = starts.clone();
            wakeups.spawn(Box::pin(async move { starts.send(number).unwrap() }));
        }
        wakeups.release();

        let (done, bystander) = oneshot::channel();
        wakeups.runtime.spawn(Box::pin(async move {
            let mut order = Vec::new();
            while order.len() < 10_000 {
                assert!(started.len() <= MAX_BURST, "{} tasks have run since the last turn", started.len());
                order.extend(std::iter::from_fn(|| started.try_recv().ok()));
                crate::runtime::wait::yield_now().await;
            }
            done.send(order).unwrap();
        }));
        assert!(bystander.await.unwrap().is_sorted());
    }

    #[tokio::test(start_paused = true)]
    async fn wakeups_are_released_before_a_mailbox_can_fill() {
        let (mut wakeups, mut reply) = with_a_reply();
        for _ in 0..4 {
            wakeups.delivered(None, 8);
        }
        assert!(reply.try_recv().is_err());

        wakeups.delivered(None, 8);
        assert!(reply.try_recv().is_ok());
    }
}

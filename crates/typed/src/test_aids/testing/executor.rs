//! A runtime for one thread, whose clock moves only when a test lets it.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};

use process_hub_core::Time;
use xxhash_rust::xxh3::xxh3_64;

use crate::runtime::{BoxFuture, Runtime};

/// 1 January 2030, at midnight in UTC.
const WALL_CLOCK_START_MS: u64 = 1_893_456_000_000;
/// The most polls at one instant.
const MAX_POLLS: usize = 100_000;

#[derive(Clone, Default)]
pub(super) struct Executor(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    now: Time,
    /// Numbers the tasks, the sleeps and the random bytes.
    count: u64,
    tasks: BTreeMap<u64, (BoxFuture<()>, Waker)>,
    woken: VecDeque<u64>,
    sleeps: BTreeMap<(Time, u64), Waker>,
}

struct TaskWaker(u64, Weak<Mutex<State>>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let Some(executor) = self.1.upgrade().map(Executor) else { return };
        let woken = &mut executor.state().woken;
        if !woken.contains(&self.0) {
            woken.push_back(self.0);
        }
    }
}

impl Executor {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_number(&self) -> u64 {
        let mut state = self.state();
        state.count += 1;
        state.count
    }

    /// Runs the tasks until all of them wait.
    #[track_caller]
    pub(super) fn run_until_idle(&self) {
        for _ in 0..MAX_POLLS {
            let Some(number) = self.state().woken.pop_front() else { return };
            let Some((mut task, waker)) = self.state().tasks.remove(&number) else { continue };
            if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                self.state().tasks.insert(number, (task, waker));
            }
        }
        panic!("the child never waits: let its streams end, and its loops sleep on `ctx.clock()`");
    }

    /// Moves the clock to the end of the next sleep. Returns false if the clock reaches `limit` first.
    pub(super) fn wake_next(&self, limit: Time) -> bool {
        let mut state = self.state();
        let due = state
            .sleeps
            .first_entry()
            .filter(|sleep| sleep.key().0 <= limit)
            .map(|sleep| sleep.remove_entry());

        state.now = due.as_ref().map_or(limit, |((at, _), _)| *at);
        drop(state);
        due.map(|(_, waker)| waker.wake()).is_some()
    }

    /// Drops the tasks, which refer back to this runtime.
    pub(super) fn clear(&self) {
        let tasks = std::mem::take(&mut self.state().tasks);
        drop(tasks);
    }
}

impl Runtime for Executor {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        let number = self.next_number();
        let mut state = self.state();
        state
            .tasks
            .insert(number, (Box::pin(future), Arc::new(TaskWaker(number, Arc::downgrade(&self.0))).into()));
        state.woken.push_back(number);
    }

    fn now(&self) -> Time {
        self.state().now
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        let executor = self.clone();
        let number = self.next_number();
        poll_fn(move |cx| {
            if at <= executor.now() {
                return Poll::Ready(());
            }
            executor.state().sleeps.insert((at, number), cx.waker().clone());
            Poll::Pending
        })
    }

    fn wall_clock_ms(&self) -> u64 {
        WALL_CLOCK_START_MS + self.now().since(Time::ZERO).as_millis() as u64
    }

    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| xxh3_64(&self.next_number().to_le_bytes()) as u8);
    }
}

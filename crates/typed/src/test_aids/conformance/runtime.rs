//! The duties of a [`Runtime`]. No test sets an upper bound that a slow machine could miss.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use process_hub_core::Time;
use tokio::sync::{Notify, oneshot};

use super::{DUTY_TIMEOUT, DutyResult, DutyRunner, Timer, ensure};
use crate::runtime::Runtime;
use crate::runtime::wait::unless;

/// A wait by the executor's timer. A thousand times as much exceeds `DUTY_TIMEOUT`, which shows a clock of
/// nanoseconds.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn check<R: Runtime>(suite: &mut DutyRunner, runtime: &R) {
    let timer = &suite.timer.clone();
    let rule = "`now` must count microseconds, never go back, and be the same in all clones";
    let has_clock = suite.check_duty("clock", rule, clock(runtime, timer)).await;

    suite
        .check_duty("wall_clock", "`wall_clock_ms` must count milliseconds", wall_clock(runtime, timer))
        .await;
    suite
        .check_duty("randomness", "`fill` must set every bit at random, and never repeat", async {
            randomness(runtime)
        })
        .await;

    if suite
        .check_duty("spawn", "each spawned task must run, beside all others", spawn(runtime))
        .await
    {
        suite
            .check_duty("wake_together", "`wake_together` must wake its batch", wake_together(runtime))
            .await;
    }

    let rule = "a sleep must end, and not before `now` has reached its time";
    if has_clock && suite.check_duty("sleep", rule, sleep(runtime)).await {
        let rule = "a sleep whose time has passed must end at once, however late it is polled";
        suite.check_duty("sleep_past", rule, sleep_past(runtime, timer)).await;
        suite
            .check_duty("sleep_far", "a sleep until the largest `Time` must wait", sleep_far(runtime, timer))
            .await;
        suite
            .check_duty("sleep_waker", "a sleep must wake the task that polled it last", sleep_waker(runtime))
            .await;
    }
}

async fn clock(runtime: &impl Runtime, timer: &Timer) -> DutyResult {
    let began = runtime.now();
    let mut last = Time::ZERO;
    for _ in 0..10 {
        timer.sleep(PAUSE / 10).await;
        for now in [runtime.now(), runtime.clone().now(), runtime.now()] {
            ensure(now >= last, format_args!("it went from {} to {}", last.0, now.0))?;
            last = now;
        }
    }

    let passed = last.since(began);
    ensure(
        (PAUSE / 2..2 * DUTY_TIMEOUT).contains(&passed),
        format_args!("it counted {} in {PAUSE:?}", passed.as_micros()),
    )
}

async fn wall_clock(runtime: &impl Runtime, timer: &Timer) -> DutyResult {
    let mut counted = 0;
    // Try again, since the wall clock may jump.
    for _ in 0..3 {
        let before = runtime.wall_clock_ms();
        // A `Boot` has 44 bits for this clock.
        ensure(before < 1 << 44, format_args!("it shows {before}, which is centuries away"))?;
        timer.sleep(PAUSE).await;
        counted = runtime.wall_clock_ms().saturating_sub(before);

        if (PAUSE / 2..2 * DUTY_TIMEOUT).contains(&Duration::from_millis(counted)) {
            return Ok(());
        }
    }

    Err(format_args!("it counted {counted} in {PAUSE:?}").into())
}

fn randomness(runtime: &impl Runtime) -> DutyResult {
    // An odd length shows a generator that fills only whole words.
    const LEN: usize = 37;

    let mut seen = BTreeSet::new();
    let mut numbers = BTreeSet::new();
    let mut ones = [0; LEN];
    let mut zeros = [0; LEN];
    for _ in 0..64 {
        let mut bytes = [0; LEN];
        runtime.clone().fill(&mut bytes);
        ensure(seen.insert(bytes), "two clones gave the same bytes")?;
        ensure(numbers.insert(runtime.random_u64()), "`random_u64` gave a number twice")?;

        for (at, byte) in bytes.into_iter().enumerate() {
            ones[at] |= byte;
            zeros[at] |= !byte;
        }
    }

    match (0..LEN).find(|at| ones[*at] & zeros[*at] != u8::MAX) {
        Some(at) => Err(format_args!("a bit of byte {at} of {LEN} never changes").into()),
        None => Ok(()),
    }
}

/// Spawns a chain of tasks, from within a task. Each waits for the task that is spawned after it.
async fn spawn(runtime: &impl Runtime) -> DutyResult {
    let (mut done, all_done) = oneshot::channel();
    let inner = runtime.clone();
    runtime.clone().spawn(async move {
        for _ in 0..1_000 {
            let (next, next_done) = oneshot::channel();
            let done = std::mem::replace(&mut done, next);
            inner.spawn(async move {
                if next_done.await.is_ok() {
                    let _ = done.send(());
                }
            });
        }

        let _ = done.send(());
    });

    ensure(all_done.await.is_ok(), "a task was dropped before its end")
}

async fn wake_together(runtime: &impl Runtime) -> DutyResult {
    struct Batch(Notify);

    impl Wake for Batch {
        fn wake(self: Arc<Self>) {
            self.0.notify_one();
        }
    }

    let (done, woken) = oneshot::channel();
    let inner = runtime.clone();
    runtime.spawn(async move {
        let batch = Arc::new(Batch(Notify::new()));
        inner.wake_together(batch.clone().into());
        batch.0.notified().await;
        let _ = done.send(());
    });
    ensure(woken.await.is_ok(), "the calling task has ended")
}

async fn sleep(runtime: &impl Runtime) -> DutyResult {
    for micros in [0, 1, 400, 999, 1_000, 1_900, 20_500, 0, 1, 999] {
        let at = runtime.now() + Duration::from_micros(micros);
        runtime.sleep_until(at).await;
        let early = at.since(runtime.now());
        ensure(early.is_zero(), format_args!("a sleep of {micros} µs ended {early:?} early"))?;
    }

    Ok(())
}

async fn sleep_past(runtime: &impl Runtime, timer: &Timer) -> DutyResult {
    let sleeps = [Time::ZERO, runtime.now() + 2 * PAUSE].map(|at| runtime.sleep_until(at));
    timer.sleep(2 * PAUSE).await;
    for sleep in sleeps {
        // Start the timer after the sleep's first poll, so that a stall of the process cannot decide the race.
        let has_ended = unless(sleep, async { timer.sleep(PAUSE).await }).await.is_err();
        ensure(has_ended, format_args!("it went on for another {PAUSE:?}"))?;
    }

    Ok(())
}

async fn sleep_far(runtime: &impl Runtime, timer: &Timer) -> DutyResult {
    let waits = unless(runtime.sleep_until(Time(u64::MAX)), timer.sleep(PAUSE / 10))
        .await
        .is_ok();
    ensure(waits, "it has ended")
}

async fn sleep_waker(runtime: &impl Runtime) -> DutyResult {
    let mut sleep = pin!(runtime.sleep_until(runtime.now() + PAUSE));
    if sleep.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        sleep.await;
    }
    Ok(())
}

//! The process of a simulated node, from boot to exit. It provides the node's runtime, which faults can pause and whose
//! clocks they can skew, and receives the node's flight record.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::ops::Deref;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use process_hub_typed::core::Time;
use process_hub_typed::record::{Piece, RecordSink};
use process_hub_typed::{ChildId, Runtime};
use rand::Rng;
use rand_chacha::ChaCha8Rng;

use crate::aims::Activity;
use crate::failure::Promise;
use crate::gate::Gate;
use crate::log::Event;
use crate::notes::{self, Owner};
use crate::panics;
use crate::platform::{Task, WALL_CLOCK_START};
use crate::world::{World, lock, rng_stream, to_micros};

const MILLION: i128 = 1_000_000;
/// How many waits of a task a delay may strike. Otherwise an endless loop would leave no delay for a short task.
const DELAYABLE_WAITS: u8 = 4;

/// The clocks of a machine. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    /// The simulator's time at the last call of `skew`, which makes the clocks jump and drift.
    skewed_at: u64,
    /// The monotonic clock's reading at `skewed_at`.
    reading_at_skew: u64,
    drift_ppm: i32,
    wall_offset_ms: i64,
}

impl Clock {
    fn reading(&self, now: Duration) -> u64 {
        if self.skewed_at == 0 {
            return to_micros(now);
        }
        let passed = i128::from(to_micros(now).saturating_sub(self.skewed_at)) * self.rate() / MILLION;
        self.reading_at_skew.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    /// The earliest simulator time at which the monotonic clock reads `time`.
    fn time_of_reading(&self, time: u64) -> Duration {
        let left = (i128::from(time.saturating_sub(self.reading_at_skew)) * MILLION + self.rate() - 1) / self.rate();
        Duration::from_micros(self.skewed_at.saturating_add(u64::try_from(left).unwrap_or(u64::MAX)))
    }

    fn rate(&self) -> i128 {
        (MILLION + i128::from(self.drift_ppm)).max(1)
    }

    pub(crate) fn jump(&mut self, ahead_ms: u64) {
        self.wall_offset_ms = self.wall_offset_ms.saturating_add_unsigned(ahead_ms);
    }

    pub(crate) fn skew(&mut self, now: Duration, drift_ppm: i32, jump_ms: i64) {
        let wall_offset_ms = self.wall_offset_ms + jump_ms;
        *self = Self {
            skewed_at: to_micros(now),
            reading_at_skew: self.reading(now),
            drift_ppm,
            wall_offset_ms,
        };
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Process(Arc<State>);

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) world: Arc<World>,
    pub(crate) machine: usize,
    pub(crate) paused: Gate,
    /// Closed from a mark until its fault has begun.
    pub(crate) fault_gate: Gate,
    /// When an instance last failed, or failed to start.
    pub(crate) last_failure_at: Mutex<Option<Duration>>,
    /// The children that this process has started or found, or that a message of its children has reached.
    pub(crate) known_children: Mutex<BTreeSet<ChildId>>,
    killed: AtomicBool,
    tasks: Mutex<Tasks>,
    clock: Arc<Mutex<Clock>>,
    /// The reading of the machine's clock when this process booted.
    reading_at_boot: u64,
    rng: Mutex<ChaCha8Rng>,
}

/// A weak reference to a `Process`, which `World` can hold without creating a reference cycle.
#[cfg_attr(test, derive(Default))]
pub(crate) struct WeakProcess(Weak<State>);

impl WeakProcess {
    pub(crate) fn is_alive(&self) -> bool {
        self.0.upgrade().is_some_and(|state| !Process(state).is_killed())
    }
}

impl Deref for Process {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl Process {
    pub(crate) fn new(world: Arc<World>, machine: usize, incarnation: u64, clock: Arc<Mutex<Clock>>) -> Self {
        let rng = Mutex::new(rng_stream(world.seed, &format!("node {machine} {incarnation}")));
        let origin = lock(&clock).reading(world.now());
        Self(Arc::new(State {
            world,
            machine,
            paused: Gate::default(),
            fault_gate: Gate::default(),
            last_failure_at: Mutex::new(None),
            known_children: Mutex::default(),
            killed: AtomicBool::new(false),
            tasks: Mutex::default(),
            clock,
            reading_at_boot: origin,
            rng,
        }))
    }

    pub(crate) fn downgrade(&self) -> WeakProcess {
        WeakProcess(Arc::downgrade(&self.0))
    }

    pub(crate) fn kill(&self) {
        self.killed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.killed.load(Ordering::Relaxed)
    }
}

/// The tasks of a process, by the order in which they were spawned.
#[derive(Default)]
struct Tasks {
    spawn_count: u64,
    waiting: BTreeMap<u64, Slot>,
}

/// Holds a task between its polls. Its wrapper shares the slot, and so needs no lookup.
type Slot = Arc<Mutex<Option<Task>>>;

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.waiting.keys()).finish()
    }
}

/// The wrapper that the simulator polls in place of a task, so that the harness can pause and kill the task.
struct Spawned {
    process: Process,
    number: u64,
    slot: Slot,
    owner: Option<Owner>,
    /// `None` unless a child has spawned the task.
    lateness: Option<Lateness>,
}

/// Lets a [`Fault::Delay`](crate::Fault::Delay) hold a task back once the thing that it awaits is ready.
#[derive(Default)]
struct Lateness {
    polls: u8,
    delay: Option<Task>,
}

impl Lateness {
    fn poll_due(&mut self, process: &Process, cx: &mut Context<'_>) -> Poll<()> {
        if self.delay.is_none()
            && (1..=DELAYABLE_WAITS).contains(&self.polls)
            && process.world.has_armed_delay()
            && let Some(owner) = notes::current_owner()
        {
            let sort = format!("task of {}", owner.1);
            self.delay = process.world.delay(process.machine, &sort, "one of its tasks", Duration::MAX);
        }

        if let Some(delay) = &mut self.delay {
            ready!(delay.as_mut().poll(cx));
        }

        self.delay = None;
        self.polls = self.polls.saturating_add(1);
        Poll::Ready(())
    }
}

impl Future for Spawned {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { process, slot, owner, lateness, .. } = self.get_mut();
        process.world.interrupt.show_clock(process.world.now());
        process.world.interrupt.pass_on();
        if process.is_killed() {
            return Poll::Pending;
        }

        ready!(process.fault_gate.poll_open(cx));
        ready!(process.paused.poll_open(cx));
        let Some(mut task) = lock(slot).take() else { return Poll::Ready(()) };
        let outer = notes::replace_owner(owner.take());
        let polled = notes::with_process(process, || {
            if let Some(lateness) = lateness {
                ready!(lateness.poll_due(process, cx));
            }
            panics::poll_catching_panic(Pin::new(&mut task), cx)
        });
        *owner = notes::replace_owner(outer);
        panics::log(&process.world);

        match polled {
            Poll::Pending => {
                *lock(slot) = Some(task);
                Poll::Pending
            }
            Poll::Ready(Ok(())) => Poll::Ready(()),
            // Record the panic as a violation, because tokio would swallow it.
            Poll::Ready(Err(panic)) => {
                lock(&process.world.log).record_violation(panics::violation(Promise::NoPanic, &panic));
                resume_unwind(panic)
            }
        }
    }
}

impl Drop for Spawned {
    /// After a crash, the first wrapper to be dropped drops all of the process's tasks, in spawn order. This keeps runs
    /// deterministic: tokio's own drop order depends on earlier runs, and would decide which socket closes first.
    fn drop(&mut self) {
        // After a panic, turmoil with `tokio_unstable` drops all tasks while its scheduler is borrowed. A destructor that
        // woke another task would then abort the test program, so the tasks of such a failed run are leaked.
        if !self.process.is_killed() && panics::last().1.is_some() {
            return;
        }

        let mut tasks = lock(&self.process.tasks);
        let all = self.process.is_killed().then(|| std::mem::take(&mut tasks.waiting));
        let own = tasks.waiting.remove(&self.number);
        // Release the lock first: a task may spawn another as it is dropped.
        drop(tasks);
        for slot in all.into_iter().flat_map(BTreeMap::into_values).chain(own) {
            let task = lock(&slot).take();
            drop(task);
        }
    }
}

impl Runtime for Process {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        if self.is_killed() {
            return;
        }

        let mut tasks = lock(&self.tasks);
        let number = tasks.spawn_count;
        tasks.spawn_count += 1;
        let slot: Slot = Arc::new(Mutex::new(Some(Box::pin(future))));
        tasks.waiting.insert(number, slot.clone());
        drop(tasks);

        let owner = notes::current_owner();
        if let Some((hub, child)) = owner.as_deref() {
            self.world.note_activity(Activity::Task, hub, child, Duration::ZERO);
        }

        self.world.platform.spawn(Box::pin(Spawned {
            process: self.clone(),
            number,
            slot,
            lateness: owner.is_some().then(Lateness::default),
            owner,
        }));
    }

    fn now(&self) -> Time {
        Time(lock(&self.clock).reading(self.world.now()).saturating_sub(self.reading_at_boot))
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        let process = self.clone();
        async move {
            // Sleep again if needed, because a fault may slow the clock down during the sleep.
            loop {
                let due = lock(&process.clock).time_of_reading(at.0.saturating_add(process.reading_at_boot));
                process.world.platform.sleep_until(due).await;
                if process.now() >= at {
                    return;
                }
            }
        }
    }

    fn wall_clock_ms(&self) -> u64 {
        let clock = *lock(&self.clock);
        (WALL_CLOCK_START.as_secs() * 1_000 + clock.reading(self.world.now()) / 1_000)
            .saturating_add_signed(clock.wall_offset_ms)
    }

    fn fill(&self, bytes: &mut [u8]) {
        lock(&self.rng).fill_bytes(bytes);
    }
}

impl RecordSink for Process {
    fn put(&self, piece: Piece) -> Result<(), Piece> {
        if !self.is_killed() {
            self.world.log(self.machine, Event::FlightRecord(piece));
        }
        Ok(())
    }
}

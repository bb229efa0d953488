//! The hub's only interface to an async runtime: tasks, clocks, sleeping and randomness.

pub(crate) mod wait;
pub(crate) mod wakeups;
pub(crate) mod watch;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Waker;

use process_hub_core::Time;
use process_hub_core::driver::LoadSample;

/// An async runtime, its clocks and its randomness. Cheap to clone.
///
/// A deterministic runtime (a simulator) makes everything above it deterministic: the hub takes time and randomness
/// from nowhere else. The module `conformance`, behind the feature of that name, tests an implementation.
///
/// Handles call these methods on their caller's thread, which may have another executor or none. So keep a handle of
/// the executor, and do not look one up from the thread.
pub trait Runtime: Clone + Send + Sync + 'static {
    /// Runs `future` as a separate task. The task is never joined or aborted; it ends by itself.
    fn spawn<F>(&self, future: F)
    where
        F: Future<Output = ()> + Send + 'static;

    /// The monotonic clock, in microseconds since an origin of the runtime's choosing.
    fn now(&self) -> Time;

    /// Completes when [`Runtime::now`] has reached `at`, at once if that time has passed. Timeouts poll their work
    /// first, so this must complete even if that work always uses up the task's budget, on a runtime that has one.
    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static;

    /// The wall clock, in milliseconds since 1970; it may jump. Used to derive a node's incarnation number (`Boot`),
    /// and for timestamps shown to operators.
    fn wall_clock_ms(&self) -> u64;

    /// Fills `bytes` with randomness fit for secrets.
    fn fill(&self, bytes: &mut [u8]);

    /// The load of the process: processor, runnable tasks and memory. (The hub counts children itself.) The driver
    /// calls this once per `push_interval` of a load-balanced hub, so it must not block. Default: zero, so that only
    /// children count. In a simulation it must be deterministic.
    fn load(&self) -> LoadSample {
        LoadSample::default()
    }

    /// Wakes `batch`, which in turn wakes or spawns several tasks. A runtime may put that off until the calling task has
    /// yielded, if it can then schedule them together at less cost. Default: wakes it at once.
    fn wake_together(&self, batch: Waker) {
        batch.wake();
    }

    /// Runs `work` once, on the calling thread, so that the tasks, timers and sockets that it creates belong to this
    /// runtime. Handles poll a store's requests in this way. Default: only runs it, which suits an executor that keeps no
    /// context in its threads.
    fn enter(&self, work: &mut dyn FnMut()) {
        work();
    }

    /// A random number, from [`Runtime::fill`].
    fn random_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }
}

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A type-erased [`Runtime`], so that a child's context and a hub's handle need no type parameter for it.
#[derive(Clone)]
pub(crate) struct AnyRuntime(Arc<dyn Erased>);

trait Erased: Send + Sync {
    fn spawn(&self, future: BoxFuture<()>);
    fn now(&self) -> Time;
    fn sleep_until(&self, at: Time) -> BoxFuture<()>;
    fn wake_together(&self, batch: Waker);
    fn enter(&self, work: &mut dyn FnMut());
    fn load(&self) -> LoadSample;
    fn wall_clock_ms(&self) -> u64;
    fn fill(&self, bytes: &mut [u8]);
}

impl<R: Runtime> Erased for R {
    fn spawn(&self, future: BoxFuture<()>) {
        Runtime::spawn(self, future);
    }
    fn now(&self) -> Time {
        Runtime::now(self)
    }
    fn sleep_until(&self, at: Time) -> BoxFuture<()> {
        Box::pin(Runtime::sleep_until(self, at))
    }
    fn wake_together(&self, batch: Waker) {
        Runtime::wake_together(self, batch);
    }
    fn enter(&self, work: &mut dyn FnMut()) {
        Runtime::enter(self, work);
    }
    fn load(&self) -> LoadSample {
        Runtime::load(self)
    }
    fn wall_clock_ms(&self) -> u64 {
        Runtime::wall_clock_ms(self)
    }
    fn fill(&self, bytes: &mut [u8]) {
        Runtime::fill(self, bytes);
    }
}

impl AnyRuntime {
    pub(crate) fn new(runtime: impl Runtime) -> Self {
        Self(Arc::new(runtime))
    }
    pub(crate) fn spawn(&self, future: BoxFuture<()>) {
        self.0.spawn(future);
    }
    pub(crate) fn now(&self) -> Time {
        self.0.now()
    }
    pub(crate) fn sleep_until(&self, at: Time) -> BoxFuture<()> {
        self.0.sleep_until(at)
    }
    pub(crate) fn wake_together(&self, batch: Waker) {
        self.0.wake_together(batch);
    }
    pub(crate) fn enter(&self, work: &mut dyn FnMut()) {
        self.0.enter(work);
    }
    pub(crate) fn load(&self) -> LoadSample {
        self.0.load()
    }
    pub(crate) fn wall_clock_ms(&self) -> u64 {
        self.0.wall_clock_ms()
    }
    #[cfg(feature = "streams")]
    pub(crate) fn random_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }
    pub(crate) fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }
}

impl fmt::Debug for AnyRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AnyRuntime")
    }
}

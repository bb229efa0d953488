//! Tests that a [`Runtime`] and a [`Transport`] do their duties, and that nodes work on them.
//! `docs/reference/duties.md` in the project's source lists the duties.
//!
//! ```no_run
//! use process_hub::{Runtime, Transport, conformance};
//! # async fn sleep(_: std::time::Duration) {}
//!
//! async fn test<T: Transport + Default>(runtime: impl Runtime) -> Result<(), conformance::Violations> {
//!     conformance::run(runtime, sleep, |_node| (T::default(), "127.0.0.1:0")).await
//! }
//! ```

mod nodes;
mod runtime;
mod threads;
mod transport;

use std::fmt::{self, Display};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use process_hub_core::id::Addr;

use crate::links::transport::Transport;
use crate::runtime::wait::unless;
use crate::runtime::{BoxFuture, Runtime};

/// How long the test of one duty may take. Only a failing test gets near it.
const DUTY_TIMEOUT: Duration = Duration::from_secs(60);
/// The names of the two nodes.
const NODES: [&str; 2] = ["n1", "n2"];

/// The duties that a runtime or a transport has failed, one to a line.
#[derive(Clone, Default, thiserror::Error)]
#[error("{}", Vec::from_iter(.0.iter().map(|(duty, text)| format!("duty `{duty}`: {text}"))).join("\n"))]
pub struct Violations(Vec<(&'static str, String)>);

impl Violations {
    /// The names of the failed duties, in the order in which they were tested.
    pub fn duties(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|(duty, _)| *duty)
    }
}

/// Like `Display`, because a test that returns or unwraps the error prints this form.
impl fmt::Debug for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

/// Tests all duties that need no second thread, and then runs two nodes that call each other's children and hand them
/// over. Use it on a simulator or a paused clock, and otherwise [`run_with_threads`].
///
/// `sleep` is the executor's own timer, such as smol's `Timer::after`. It ends a test that hangs, which the runtime
/// under test cannot be trusted to do. `node` gets the name `n1` or `n2`, and returns a transport for that node of the
/// cluster `default`, and a free address to listen at. It is called more than once for each name.
///
/// # Errors
/// Every failed duty. The transport is tested only if the runtime passes, and nodes run only if both pass.
pub async fn run<R, T, A, S>(
    runtime: R,
    sleep: impl Fn(Duration) -> S + Send + Sync + 'static,
    node: impl Fn(&'static str) -> (T, A),
) -> Result<(), Violations>
where
    R: Runtime,
    T: Transport,
    A: AsRef<str>,
    S: Future + Send + 'static,
{
    let mut suite = DutyRunner::new(sleep);
    let ends = || NODES.map(&node).map(|(transport, addr)| (transport, Addr::new(addr)));
    runtime::check(&mut suite, &runtime).await;

    if suite.failed.0.is_empty() {
        transport::check(&mut suite, ends()).await;
    }
    if suite.failed.0.is_empty() {
        nodes::check(&mut suite, &runtime, ends()).await;
    }

    suite.finish()
}

/// Like [`run`], and then uses the runtime and a node's handles from threads that have no executor. Pass the
/// standard library's `thread::spawn` as `spawn_thread`.
///
/// # Errors
/// As [`run`]. The threads run only if all other duties pass.
pub async fn run_with_threads<R, T, A, S, H>(
    runtime: R,
    sleep: impl Fn(Duration) -> S + Send + Sync + 'static,
    node: impl Fn(&'static str) -> (T, A),
    spawn_thread: impl Fn(Box<dyn FnOnce() + Send>) -> H + Sync,
) -> Result<(), Violations>
where
    R: Runtime,
    T: Transport,
    A: AsRef<str>,
    S: Future + Send + 'static,
{
    let mut suite = DutyRunner::new(sleep);
    let timer = suite.timer.clone();
    let (transport, addr) = node(NODES[0]);
    let end = (transport, Addr::new(addr));
    run(runtime.clone(), move |span| timer.sleep(span), node).await?;

    threads::check(&mut suite, &runtime, end, &|work| drop(spawn_thread(work))).await;
    suite.finish()
}

/// The executor's own timer.
#[derive(Clone)]
struct Timer(Arc<dyn Fn(Duration) -> BoxFuture<()> + Send + Sync>);

impl Timer {
    fn sleep(&self, span: Duration) -> BoxFuture<()> {
        self.0(span)
    }
}

/// How the test of a duty has failed. Any error converts to it.
struct DutyError(String);

impl<E: Display> From<E> for DutyError {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

type DutyResult<T = ()> = Result<T, DutyError>;

fn ensure(holds: bool, otherwise: impl Display) -> DutyResult {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

struct DutyRunner {
    timer: Timer,
    failed: Violations,
}

impl DutyRunner {
    fn new<S: Future + Send + 'static>(sleep: impl Fn(Duration) -> S + Send + Sync + 'static) -> Self {
        let timer = Timer(Arc::new(move |span| Box::pin(sleep(span).map(drop))));
        Self { timer, failed: Violations::default() }
    }

    fn finish(self) -> Result<(), Violations> {
        if self.failed.0.is_empty() { Ok(()) } else { Err(self.failed) }
    }

    /// Runs the test of one duty. Returns whether it has passed.
    async fn check_duty(&mut self, name: &'static str, rule: &str, test: impl Future<Output = DutyResult>) -> bool {
        // `unless` polls the timer first, so the timer's wake-up cannot complete a test whose own wake-up was lost.
        let found = match unless(self.timer.sleep(DUTY_TIMEOUT), AssertUnwindSafe(Box::pin(test)).catch_unwind()).await
        {
            Ok(Ok(Ok(()))) => return true,
            Ok(Ok(Err(DutyError(text)))) => text,
            Ok(Err(_)) => "the test has panicked".to_owned(),
            Err(()) => format!("the test still waits after {DUTY_TIMEOUT:?}"),
        };

        self.failed.0.push((name, format!("{rule}, but {found}")));
        false
    }
}

//! The serial time of a remote call: its processor time in the tasks that it shares with other calls. A node has one
//! driver, and each link has one reader and one writer. A task runs on one core at a time, so no number of cores gives
//! more calls than fit into one second of the busiest task.
//!
//! The nodes run on a [`Runtime`] that times these tasks, so the library needs no code for the measurement.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use cpu_time::ThreadTime;
use process_hub::core::Time;
use process_hub::{Cookie, NodeHandle, NodeOptions, Runtime};
use process_hub_tcp::{Tcp, Tokio};

use crate::calls::{make, pair};
use crate::process::ask;
use crate::{Result, report};

/// Enough callers to give the tasks the batches that they would have at their limit.
const CALLERS: usize = 256;
const CALLS: usize = 1_000 * CALLERS;

/// Parts of the type names of the driver's, the writers' and the readers' futures. The first match counts.
const TASKS: [&[&str]; 3] = [&["Movable::"], &["Writer::run"], &["::serve_inbound<", "::dial::dial"]];
/// The processor time of each of [`TASKS`] in this process, in nanoseconds.
static USED: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];

#[derive(Clone)]
struct Timed(Tokio);

impl Runtime for Timed {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        let name = std::any::type_name::<F>();
        let Some(task) = TASKS.iter().position(|parts| parts.iter().any(|part| name.contains(part))) else {
            return self.0.spawn(future);
        };
        let mut future = Box::pin(future);
        self.0.spawn(poll_fn(move |cx| {
            // The thread's own clock stops while another thread has the core.
            let began = ThreadTime::now();
            let polled = future.as_mut().poll(cx);
            USED[task].fetch_add(began.elapsed().as_nanos() as u64, Ordering::Relaxed);
            polled
        }));
    }

    fn now(&self) -> Time {
        self.0.now()
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        self.0.sleep_until(at)
    }

    fn wall_clock_ms(&self) -> u64 {
        self.0.wall_clock_ms()
    }

    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn wake_together(&self, batch: Waker) {
        self.0.wake_together(batch);
    }
}

/// Starts a node whose tasks are timed. A node without `join` only calls.
pub async fn node(name: &str, join: Option<&str>) -> Result<NodeHandle> {
    let mut options = NodeOptions::new(name.parse()?, "127.0.0.1:0");
    options.cookies = vec![Cookie::new("the cookie of this benchmark, on loopback only")?];
    match join {
        Some(addr) => options.join = vec![addr.into()],
        None => options.weight = 0,
    }

    Ok(process_hub::start(options, Timed(Tokio::current()), Tcp).await?)
}

/// Takes the microseconds that one of [`TASKS`] has used since the last call of this function.
pub fn take_used(task: usize) -> f64 {
    USED[task].swap(0, Ordering::Relaxed) as f64 / 1e3
}

pub async fn remote_calls() -> Result<()> {
    let (host, children) = pair(node("caller", None).await?, "timed-node").await?;
    let mut host = [host];
    let mut used = [[0.0; 2]; 3];

    // The first round only warms up.
    for calls in [CALLS / 10, CALLS] {
        make(&children, CALLERS, calls).await;
        for (task, sides) in used.iter_mut().enumerate() {
            *sides = [take_used(task), ask(&mut host, &format!("used {task}"))?[0]];
        }
    }

    for (at, side) in ["caller", "host"].into_iter().enumerate() {
        let [driver, writer, reader] = used.map(|sides| sides[at] / CALLS as f64);
        if driver == 0.0 || reader == 0.0 {
            return Err("no task has the type name of a driver or a reader: update `TASKS` in serial.rs".into());
        }

        report(&format!("{side}-driver"), driver);
        report(&format!("{side}-link"), reader.max(writer));
        report(&format!("{side}-ceiling"), 1e3 / driver);
        report(&format!("{side}-link-ceiling"), 1e3 / driver.max(reader).max(writer));
    }

    Ok(())
}

//! The future that writes to a link. Normally the link's writer task polls it, but the driver (the node's event loop)
//! may also poll it directly.
//!
//! When the driver polls it directly, a call on an otherwise idle link needs one task switch fewer in each direction.
//! On tokio that switch would also wake an idle thread, which costs more than the write.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::instance::catch_panic;
use crate::runtime::BoxFuture;

pub(crate) struct Writer {
    /// The link's write future; `None` once it has completed.
    future: Mutex<Option<BoxFuture<()>>>,
    task: OnceLock<Waker>,
}

impl Writer {
    pub(crate) fn new(future: BoxFuture<()>) -> Arc<Self> {
        Arc::new(Self { future: Mutex::new(Some(future)), task: OnceLock::new() })
    }

    /// The body of the writer's task.
    pub(crate) async fn run(self: Arc<Self>) {
        poll_fn(|cx| Poll::Ready(self.task.get_or_init(|| cx.waker().clone()))).await;
        poll_fn(|cx| poll(&mut self.future.lock().unwrap_or_else(PoisonError::into_inner), cx)).await;
    }

    /// Polls the future on the calling task instead of waking the writer's task. If the future has to wait, it later
    /// wakes the writer's task through `waker`.
    pub(crate) fn poll_inline(&self, waker: Waker) {
        let polled = self
            .future
            .try_lock()
            .map(|mut future| poll(&mut future, &mut Context::from_waker(&waker)));
        if !matches!(polled, Ok(Poll::Pending)) {
            waker.wake();
        }
    }

    /// Polls the future in place of the writer's task, if that task has begun.
    pub(crate) fn stand_in(&self) {
        if let Some(task) = self.task.get() {
            self.poll_inline(task.clone());
        }
    }
}

/// Polls the future and catches panics, so that a panic in the transport ends the link, not the driver.
fn poll(slot: &mut Option<BoxFuture<()>>, cx: &mut Context<'_>) -> Poll<()> {
    let Some(future) = slot else { return Poll::Ready(()) };
    if matches!(catch_panic(|| future.as_mut().poll(cx)), Ok(Poll::Pending)) {
        return Poll::Pending;
    }
    let _ = catch_panic(|| *slot = None);
    Poll::Ready(())
}

#[cfg(test)]
mod tests;

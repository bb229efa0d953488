//! The future that writes to a link. Its own task polls it, and the driver may do so in that task's place.
//!
//! A lone call so saves a task switch in each direction. On tokio that switch would also wake an idle thread, which costs more than
//! the write.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::instance::caught;
use crate::runtime::BoxFuture;

/// `None` once the future has ended.
pub(crate) struct Writer(Mutex<Option<BoxFuture<()>>>);

impl Writer {
    pub(crate) fn new(future: BoxFuture<()>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(future))))
    }

    /// The writer's own task.
    pub(crate) async fn run(self: Arc<Self>) {
        poll_fn(|cx| poll(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), cx)).await;
    }

    /// Does here what waking the task would do. Whatever has to wait wakes the task later, through its `waker`.
    pub(crate) fn poll_for(&self, waker: Waker) {
        let polled = self.0.try_lock().map(|mut future| poll(&mut future, &mut Context::from_waker(&waker)));
        if !matches!(polled, Ok(Poll::Pending)) {
            waker.wake();
        }
    }
}

/// A panic of the transport ends the link, and never the driver.
fn poll(slot: &mut Option<BoxFuture<()>>, cx: &mut Context<'_>) -> Poll<()> {
    let Some(future) = slot else { return Poll::Ready(()) };
    if matches!(caught(|| future.as_mut().poll(cx)), Ok(Poll::Pending)) {
        return Poll::Pending;
    }
    let _ = caught(|| *slot = None);
    Poll::Ready(())
}

#[cfg(test)]
mod tests;

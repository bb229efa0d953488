//! Timeouts and cancellation for futures.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use tokio::io::AsyncWrite;

use crate::runtime::Runtime;

/// Returns the output of `future`, or `None` if it takes longer than `limit`.
pub(crate) async fn within<R: Runtime, F: Future>(runtime: &R, limit: Duration, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut sleep = pin!(runtime.sleep_until(runtime.now() + limit));
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => sleep.as_mut().poll(cx).map(|()| None),
    })
    .await
}

/// Returns the output of `future`, or that of `cut` as an error if `cut` completes first.
pub(crate) async fn unless<F: Future, C: Future>(cut: C, future: F) -> Result<F::Output, C::Output> {
    let mut future = pin!(future);
    let mut cut = pin!(cut);
    poll_fn(|cx| match cut.as_mut().poll(cx) {
        Poll::Ready(cut) => Poll::Ready(Err(cut)),
        Poll::Pending => future.as_mut().poll(cx).map(Ok),
    })
    .await
}

/// Writes and flushes all of `bytes`.
///
/// # Errors
/// The stream's errors, and `TimedOut` when a single write makes no progress for `limit`.
pub(crate) async fn write_all<R: Runtime, W: AsyncWrite + Unpin>(
    runtime: &R,
    limit: Duration,
    stream: &mut W,
    bytes: &[u8],
) -> io::Result<()> {
    let mut written = 0;
    // Most writes complete at once, so the timer is created only when a write has to wait.
    let mut sleep = None;
    poll_fn(|cx| {
        loop {
            let step = match bytes.get(written..) {
                Some(rest) if !rest.is_empty() => Pin::new(&mut *stream).poll_write(cx, rest)?,
                _ => match Pin::new(&mut *stream).poll_flush(cx)? {
                    Poll::Ready(()) => return Poll::Ready(Ok(())),
                    Poll::Pending => Poll::Pending,
                },
            };

            match step {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(count) => {
                    written += count;
                    sleep = None;
                }
                Poll::Pending => {
                    let sleep = sleep.get_or_insert_with(|| Box::pin(runtime.sleep_until(runtime.now() + limit)));
                    return sleep.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()));
                }
            }
        }
    })
    .await
}

/// Lets other tasks of the runtime run. When a child's report wakes the driver, the runtime may schedule the driver
/// next on this thread, where no other thread can steal it. Without a yield, the driver would stall for as long as the
/// child keeps running.
pub(crate) async fn yield_now() {
    let mut yielded = false;
    poll_fn(|cx| {
        if yielded {
            return Poll::Ready(());
        }
        yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

//! Moves large requests off tokio's worker threads. Parsing and answering a large request takes seconds, and other
//! nodes would close their connections to this node if those stalled for that long.

use std::future::poll_fn;
use std::pin::pin;

use axum::body::HttpBody;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The largest body, in bytes, that is handled directly on a worker thread. Handling a body of this size takes a few
/// milliseconds.
const MAX_INLINE_BYTES: u64 = 256 << 10;

/// Middleware that runs a request through [`run_blocking`] if its body is large or of unknown size.
pub(crate) async fn offload_large_requests(request: Request, next: Next) -> Response {
    let is_small = request
        .body()
        .size_hint()
        .upper()
        .is_some_and(|bytes| bytes <= MAX_INLINE_BYTES);

    if is_small {
        next.run(request).await
    } else {
        run_blocking(next.run(request)).await
    }
}

/// Polls a CPU-heavy future in `block_in_place`, so that another thread takes over this worker's tasks and sockets. On
/// a single-threaded runtime, simply awaits the future.
async fn run_blocking<T>(work: impl Future<Output = T>) -> T {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return work.await;
    }
    let mut work = pin!(work);
    poll_fn(|context| tokio::task::block_in_place(|| work.as_mut().poll(context))).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_large_request_computes() {
        let request = tokio::spawn(super::run_blocking(async {
            let (link, answer) = std::sync::mpsc::channel();
            tokio::spawn(async move { link.send(()) });
            answer.recv_timeout(Duration::from_secs(30))
        }));
        assert!(matches!(request.await, Ok(Ok(()))));
    }

    #[tokio::test]
    async fn single_threaded_runtime_runs_work_inline() {
        assert_eq!(super::run_blocking(async { 1 }).await, 1);
    }
}

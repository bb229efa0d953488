//! The closure that a program passes to `run`. Its panic waits here until the node has left.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::thread;

use futures_util::FutureExt;

pub(super) enum Service<F, E> {
    Running(Pin<Box<F>>),
    Ended(thread::Result<Result<(), E>>),
}

impl<F: Future<Output = Result<(), E>>, E> Service<F, E> {
    pub(super) fn new(future: F) -> Self {
        Self::Running(Box::pin(future))
    }

    /// Runs the service until it has ended, and says how. The caller may drop this future, and call again later.
    pub(super) async fn ended(&mut self) -> &'static str {
        if let Self::Running(future) = self {
            // The panic goes on after the leave, and nothing uses the closure's values until then.
            *self = Self::Ended(AssertUnwindSafe(future).catch_unwind().await);
        }

        match self {
            Self::Ended(Err(_)) => "the service has panicked",
            Self::Ended(Ok(Err(_))) => "the service has failed",
            _ => "the service has ended",
        }
    }

    /// Drops the service if it still runs.
    pub(super) fn stop(&mut self) {
        let service = std::mem::replace(self, Self::Ended(Ok(Ok(()))));
        *self = Self::Ended(service.end());
    }

    /// Drops the service if it still runs. Returns its result, or its panic.
    pub(super) fn end(self) -> thread::Result<Result<(), E>> {
        match self {
            // A destructor can panic too, for example by printing to a closed terminal.
            Self::Running(future) => catch_unwind(AssertUnwindSafe(|| drop(future))).map(Ok),
            Self::Ended(outcome) => outcome,
        }
    }
}

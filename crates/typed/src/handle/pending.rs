//! The future of an operation in progress.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::shared::error::Closed;

/// The outcome of an operation in progress, to await later. Dropping it cancels the wait, not the operation.
#[must_use = "the outcome is lost unless this is awaited"]
pub struct Pending<T, E>(Pin<Box<dyn Future<Output = Result<T, E>> + Send + Sync>>);

impl<T, E> Pending<T, E> {
    pub(crate) fn new(outcome: impl Future<Output = Result<T, E>> + Send + Sync + 'static) -> Self {
        Self(Box::pin(outcome))
    }
}

impl<T, E> std::fmt::Debug for Pending<T, E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl<T, E: From<Closed>> Future for Pending<T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

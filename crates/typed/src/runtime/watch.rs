//! tokio's `watch` channel, except that it wakes receivers in the order in which they began to wait.
//!
//! tokio picks that order with a random generator that turmoil cannot seed, so a simulation might not be repeatable.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::watch::error::RecvError;
use tokio::sync::watch::{self, Ref};

#[derive(Debug)]
pub(crate) struct Sender<T> {
    value: watch::Sender<T>,
    /// Must be dropped after `value`, so that the woken receivers find the channel closed.
    waiters: WakeOnDrop,
}

#[derive(Debug)]
struct WakeOnDrop(Arc<Notify>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Sender<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), waiters: WakeOnDrop(Arc::default()) }
    }

    pub(crate) fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    pub(crate) fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), waiters: self.waiters.0.clone() }
    }

    pub(crate) fn has_receivers(&self) -> bool {
        self.value.receiver_count() > 0
    }

    pub(crate) fn send_replace(&self, value: T) {
        self.send_modify(|old| *old = value);
    }

    pub(crate) fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.value.send_modify(modify);
        self.waiters.0.notify_waiters();
    }

    /// Wakes the receivers only if `modify` returns true.
    pub(crate) fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) {
        if self.value.send_if_modified(modify) {
            self.waiters.0.notify_waiters();
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Receiver<T> {
    value: watch::Receiver<T>,
    waiters: Arc<Notify>,
}

impl<T: Clone> Receiver<T> {
    /// Returns the current value, and marks it as seen.
    pub(crate) fn latest(&mut self) -> T {
        self.value.borrow_and_update().clone()
    }

    /// Waits for a value that has not been seen. Fails once the sender is gone.
    pub(crate) async fn changed(&mut self) -> Result<T, RecvError> {
        loop {
            // `woken` receives wake-ups from its creation on, so none is lost between the checks below and the wait.
            let woken = self.waiters.notified();
            let is_open = self.value.has_changed();
            {
                let value = self.value.borrow_and_update();
                if value.has_changed() {
                    return Ok(value.clone());
                }
            }

            is_open?;
            woken.await;
        }
    }

    /// Waits until `wanted` accepts the value. Fails once the sender is gone.
    pub(crate) async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<T, RecvError> {
        let mut value = self.latest();
        while !wanted(&value) {
            value = self.changed().await?;
        }
        Ok(value)
    }
}

#[cfg(test)]
mod tests;

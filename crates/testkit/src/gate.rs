//! A gate at which tasks wait while a fault lasts.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use crate::world::lock;

/// The reason why a gate is closed. Faults overlap, so a gate opens only when every cause has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Scenario,
    Fault(usize),
}

#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// Whether there is a cause. Each poll of a task and each read of a socket asks this, so it needs no lock.
    is_closed: AtomicBool,
    causes: Mutex<BTreeSet<Cause>>,
    waiting: Mutex<Vec<Waker>>,
}

impl Gate {
    /// Adds or removes a cause. Returns whether that closed or opened the gate.
    pub(crate) fn set(&self, cause: Cause, closed: bool) -> bool {
        let mut causes = lock(&self.causes);
        if closed {
            causes.insert(cause);
        } else {
            causes.remove(&cause);
        }

        let is_closed = !causes.is_empty();
        if !is_closed {
            lock(&self.waiting).drain(..).for_each(Waker::wake);
        }

        self.is_closed.swap(is_closed, Ordering::Relaxed) != is_closed
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    pub(crate) fn poll_open(&self, cx: &Context<'_>) -> Poll<()> {
        if !self.is_closed() {
            return Poll::Ready(());
        }

        lock(&self.waiting).push(cx.waker().clone());
        Poll::Pending
    }
}

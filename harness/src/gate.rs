//! A gate at which tasks wait while a fault lasts.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use crate::world::lock;

/// The reason why a gate is closed. Faults overlap, so a gate opens only when every cause has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Scenario,
    Fault(usize),
}

#[derive(Debug, Default)]
pub(crate) struct Gate(Mutex<(BTreeSet<Cause>, Vec<Waker>)>);

impl Gate {
    /// Adds or removes a cause. Returns whether that closed or opened the gate.
    pub(crate) fn set(&self, cause: Cause, closed: bool) -> bool {
        let (causes, waiting) = &mut *lock(&self.0);
        if closed {
            return causes.insert(cause) && causes.len() == 1;
        }

        let opened = causes.remove(&cause) && causes.is_empty();
        if opened {
            waiting.drain(..).for_each(Waker::wake);
        }

        opened
    }

    pub(crate) fn is_closed(&self) -> bool {
        !lock(&self.0).0.is_empty()
    }

    pub(crate) fn poll_open(&self, cx: &Context<'_>) -> Poll<()> {
        let (causes, waiting) = &mut *lock(&self.0);
        if causes.is_empty() {
            return Poll::Ready(());
        }
        waiting.push(cx.waker().clone());
        Poll::Pending
    }
}

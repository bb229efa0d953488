//! The instance whose callback this thread is polling. The callback must await nothing that needs its own end.

use std::cell::Cell;

use crate::instance::mailbox::Mailbox;

thread_local! {
    static CURRENT: Cell<Option<CurrentInstance>> = const { Cell::new(None) };
}

/// Identifies an instance by the address of its mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CurrentInstance(usize);

impl CurrentInstance {
    #[inline]
    pub(crate) fn of(mailbox: &Mailbox) -> Self {
        Self(std::ptr::from_ref(mailbox).addr())
    }

    #[inline]
    pub(crate) fn get() -> Option<Self> {
        CURRENT.get()
    }

    /// Runs one poll of a callback. `poll` must catch panics.
    #[inline]
    pub(super) fn during<T>(self, poll: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self));
        let polled = poll();
        CURRENT.set(outer);
        polled
    }
}

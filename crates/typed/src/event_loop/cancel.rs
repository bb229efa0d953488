//! Ends the get-or-starts whose callers have dropped their futures.

use std::sync::atomic::Ordering;

use process_hub_core::Time;
use process_hub_core::driver::Input;

use crate::event_loop::{Caller, Driver};

impl Driver {
    /// Cancels the get-or-starts whose callers are gone. Runs before each tick, since the core retries them only then.
    pub(super) fn cancel_dropped(&mut self, now: Time) {
        let flag = &self.shared.has_cancelled;
        if !flag.load(Ordering::Relaxed) || !flag.swap(false, Ordering::Acquire) {
            return;
        }

        let dropped = self.callers.iter().filter_map(|(id, caller)| match caller {
            Caller::GetOrStart(hub, answer) if answer.is_closed() => Some((*id, hub.clone())),
            _ => None,
        });
        let mut dropped: Vec<_> = dropped.collect();
        dropped.sort_unstable();

        for (id, hub) in dropped {
            self.handle(now, Input::Cancel { hub, id });
        }
    }
}

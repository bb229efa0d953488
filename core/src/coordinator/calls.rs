//! Gives the calls their routes, for messages to children and for [shortcuts](crate::shortcut).

use crate::calls::{Calls, Routes};
use crate::config::limits;
use crate::coordinator::Hub;
use crate::driver::QueuedMessage;
use crate::id::RequestId;
use crate::registry::Key;
use crate::shortcut::Shortcut;
use crate::step::Step;
use crate::time::Time;

impl Hub {
    pub(super) fn with_routes<T>(&mut self, act: impl FnOnce(&mut Calls, &mut Routes<'_>) -> T) -> T {
        let other_requests = self.open_requests() - self.calls.len();
        let buffers = self.migrations.buffers(self.site.config().scaled_limit(limits::WAITING_MESSAGES));
        act(&mut self.calls, &mut Routes { site: &self.site, other_request_count: other_requests, buffers })
    }

    /// Sends the messages that wait for a serving copy of the child.
    pub(super) fn retry_waiting_calls(&mut self, step: &mut Step<'_>, key: &Key) {
        self.with_routes(|calls, routes| calls.retry_waiting(step, routes, key));
    }

    /// Routes a message again that the local instance `sequence` will not handle.
    pub(super) fn reroute_message(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, message: QueuedMessage) {
        self.with_routes(|calls, routes| calls.bounce(step, routes, key, sequence, message));
    }

    pub(crate) fn lend_shortcut<T>(&mut self, shortcut: &mut Shortcut<T>) -> bool {
        !self.site.presence().incarnations().is_past(shortcut.peer())
            && self.with_routes(|calls, routes| calls.lend(routes, shortcut))
    }

    pub(crate) fn recall_shortcut<T>(
        &mut self,
        now: Time,
        shortcut: &mut Shortcut<T>,
        request: impl FnMut(T) -> RequestId,
    ) {
        self.calls.recall(now, &self.site, shortcut, request);
    }
}

//! Lends the hub's state to the calls, so that they can serve a [shortcut](crate::shortcut).

use crate::coordinator::Hub;
use crate::id::RequestId;
use crate::shortcut::Shortcut;
use crate::time::Time;

impl Hub {
    pub(crate) fn lend<T>(&mut self, shortcut: &mut Shortcut<T>) -> bool {
        let routes = routes!(self);
        !self.presence.incarnations().is_past(shortcut.peer()) && self.calls.lend(routes, shortcut)
    }

    pub(crate) fn recall<T>(&mut self, now: Time, shortcut: &mut Shortcut<T>, request: impl FnMut(T) -> RequestId) {
        self.calls.recall(now, topology!(self), shortcut, request);
    }
}

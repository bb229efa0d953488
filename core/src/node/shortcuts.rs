//! The node's side of [shortcuts](crate::__private::shortcut). None of these methods is a step, so a flight record
//! lacks them: a driver that records uses no shortcut.

use alloc::vec::Vec;

use super::Node;
use crate::children::calls::shortcut::{RemoteCopy, Shortcut};
use crate::driver::Reply;
use crate::id::{ChildId, HubId, Member, RequestId};
use crate::time::Time;

impl Node {
    /// The copy that a new call to this child goes to, and its member; `None` unless that is another member. The
    /// answer holds until the next `RegistryChanged` of the child, or the next `ViewChanged`.
    #[must_use]
    pub(crate) fn remote_copy(&self, hub: &HubId, id: &ChildId) -> Option<(&Member, RemoteCopy)> {
        RemoteCopy::of(self.hubs.get(hub)?.registry(), id)
    }

    /// Lets a shortcut send and take calls. Returns false, and changes nothing, if its calls need the core.
    #[must_use]
    pub(crate) fn lend<T>(&mut self, shortcut: &mut Shortcut<T>) -> bool {
        self.detector.has_link(shortcut.peer())
            && !self.detector.is_checking_boot()
            && self.hubs.get_mut(shortcut.hub()).is_some_and(|hub| hub.lend_shortcut(shortcut))
    }

    /// Moves a shortcut's calls into the core, which may bring [`Node::next_timeout`] forward. `request` gives a local
    /// caller the id under which the core will reply. Returns the callers whose calls have failed because their peer
    /// or their hub is gone. The shortcut takes no call from its peer until the next [`Node::lend`].
    pub(crate) fn recall<T>(
        &mut self,
        now: Time,
        shortcut: &mut Shortcut<T>,
        request: impl FnMut(T) -> RequestId,
    ) -> Vec<(T, Reply)> {
        if shortcut.sent() > 0 {
            self.detector.expect_frame(now, shortcut.peer());
        }

        let has_received = shortcut.take_has_received();
        for hub in self.hubs.values_mut() {
            if has_received {
                hub.note_link_progress(now, &shortcut.peer().node);
            }
        }

        if let Some(hub) = self.hubs.get_mut(shortcut.hub()) {
            hub.recall_shortcut(now, shortcut, request);
        }

        shortcut.abandon().collect()
    }
}

//! Restores newly opened hubs from the store, one part of the saved data in each pass of the driver's loop. The node
//! serves its links and its other hubs in between. A hub is saved again only once it is completely restored.

use std::collections::VecDeque;
use std::fmt::Display;

use litemap::LiteMap;
use process_hub_core::Time;
use process_hub_core::driver::Request;
use process_hub_core::id::HubId;
use process_hub_core::saved::SavedPart;

use crate::event_loop::disk::saving::Answer;
use crate::event_loop::{Caller, Driver};
use crate::shared::error::SaveError;

/// The restores under way.
pub(crate) type Restores = LiteMap<HubId, Restore>;

pub(crate) struct Restore {
    parts: VecDeque<SavedPart>,
    children: usize,
    /// Callers that have asked for a save during the restore.
    callers: Vec<Answer>,
}

impl Driver {
    /// Begins to restore a newly opened hub. Passes the first part at once, which makes the hub wait for the remaining
    /// parts.
    pub(crate) fn begin_restore(&mut self, now: Time, hub: &HubId) {
        let Some(saver) = &self.saver else { return };
        if self.node.hub(hub).is_none() {
            return;
        }

        let parts = saver.load(hub);
        if parts.last().is_some_and(|part| !part.is_last()) {
            self.restore_failed(hub.clone(), &"its last parts are missing");
        }

        let children = parts.iter().map(SavedPart::len).sum();
        self.restore_part(now, hub.clone(), Restore { parts: parts.into(), children, callers: Vec::new() });
        self.publish_readiness();
    }

    /// Restores the next part of each hub. Call it before each tick of the core. Otherwise, after the node has stalled,
    /// the tick would time out the hub's wait for that part.
    pub(crate) fn continue_restores(&mut self, now: Time) {
        for (hub, restore) in std::mem::take(&mut self.restores) {
            self.restore_part(now, hub, restore);
        }
    }

    fn restore_part(&mut self, now: Time, hub: HubId, mut restore: Restore) {
        // Skip the restore if the node has left the hub meanwhile.
        if self.node.hub(&hub).is_some() {
            if let Some(part) = restore.parts.pop_front() {
                let request = Request::Restore { hub: hub.clone(), part: Box::new(part) };
                self.request(now, request, Caller::Restore(hub.clone()));
            }

            if !restore.parts.is_empty() {
                self.restores.insert(hub, restore);
                return;
            }

            if self.saver.as_mut().is_some_and(|saver| saver.open(hub.clone())) && restore.children > 0 {
                crate::log::info!(%hub, children = restore.children, "restored what was saved");
            }
        }

        for answer in restore.callers {
            self.save(now, hub.clone(), answer);
        }
    }

    /// Keeps the saved data of a hub from being overwritten, and logs that once.
    pub(crate) fn restore_failed(&mut self, hub: HubId, error: &dyn Display) {
        let Some(saver) = self.saver.as_mut().filter(|saver| !saver.is_unrestored(&hub)) else { return };
        crate::log::error!(%hub, error = error.to_string(), "the saved data could not be restored completely; it is left unchanged, and saving is off: stop the node, move the hub's data away or put a copy in its place, and start it again");
        saver.set_unrestored(hub);
    }

    /// Handles a caller's request for a save. If the hub is still being restored, the request waits until the restore
    /// ends.
    pub(crate) fn save(&mut self, now: Time, hub: HubId, answer: Answer) {
        match (self.restores.get_mut(&hub), &mut self.saver) {
            (Some(restore), _) => restore.callers.push(answer),
            (None, Some(saver)) => saver.save_now(now, hub, answer),
            (None, None) => drop(answer.send(Err(SaveError::NoStore(hub)))),
        }
    }
}

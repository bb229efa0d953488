//! A leave beside a service that still finishes its open requests. The children move meanwhile, but the node *lingers*:
//! it stays a member, accepts requests, and runs the children that no other member takes.

use core::time::Duration;

use super::Node;
use crate::coordinator::HubInput;
use crate::driver::Effects;
use crate::id::HubId;

impl Node {
    /// Lets the leave end. Its deadline counts from here, as it does for a leave that begins after its service.
    pub(super) fn service_ended(&mut self, time_left: Duration, effects: &mut Effects) {
        if !self.has_open_service {
            return;
        }

        if let Some(leaving) = &mut self.leaving {
            leaving.deadline = self.now + time_left;
        }
        self.stop_lingering(effects);
    }

    pub(super) fn stop_lingering(&mut self, effects: &mut Effects) {
        self.has_open_service = false;
        self.update_lingering(effects);
    }

    /// Tells each hub whether it lingers. A hub that the node leaves by itself does not wait for the service.
    pub(super) fn update_lingering(&mut self, effects: &mut Effects) {
        let is_wanted = |id: &HubId| self.has_open_service && !self.closing_hubs.contains_key(id);
        let changes = self.hubs.iter().filter(|(id, hub)| hub.presence().lingers() != is_wanted(id));
        let changes = alloc::vec::Vec::from_iter(changes.map(|(id, _)| (id.clone(), is_wanted(id))));

        for (hub, lingers) in changes {
            self.hub_input(&hub, HubInput::Linger(lingers), effects);
        }
    }
}

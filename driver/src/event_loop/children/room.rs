//! Reports the room in mailboxes for which the core keeps messages.

use process_hub_core::driver::{ChildEvent, Input};
use process_hub_core::host::room::RoomWait;
use process_hub_core::id::HubId;

use super::Children;

impl Children {
    pub(crate) fn await_room(&mut self, hub: HubId, sequence: u64, is_half: bool) {
        let Some(local) = self.hubs.get_mut(&hub).filter(|local| local.instances.contains_key(&sequence)) else {
            return;
        };
        // The wait must see every delivery.
        local.close_route(sequence);
        local.room_waits.insert(sequence, RoomWait::new(is_half));
        self.check_room(hub, sequence);
    }

    pub(crate) fn check_room(&mut self, hub: HubId, sequence: u64) {
        self.room_checks.push_back((hub, sequence));
    }

    /// The next report of room, which is true only if it is the core's next input.
    pub(crate) fn next_room(&mut self) -> Option<Input> {
        while let Some((hub, sequence)) = self.room_checks.pop_front() {
            let Some(local) = self.hubs.get_mut(&hub) else { continue };
            let Some(wait) = local.room_waits.get(&sequence) else { continue };
            let Some(instance) = local.instances.get(&sequence) else { continue };

            let free = instance
                .mailbox
                .room_or_watch(local.hub.shared().node.mailbox_capacity, |usage| wait.free(usage));
            if free > 0 {
                local.room_waits.remove(&sequence);
                let event = ChildEvent::Room { free: free.try_into().unwrap_or(u32::MAX) };
                return Some(Input::Child { hub, sequence, event });
            }
        }

        None
    }
}

//! Reports the room in mailboxes for which the core keeps messages, and knows which senders cannot wait long for room.

use process_hub_core::__private::host::room::RoomWait;
use process_hub_core::driver::{ChildEvent, Input};
use process_hub_core::id::HubId;

use super::Children;
use crate::instance::current::CurrentInstance;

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

    /// Notes that an instance must move or stop, and returns it as the sender of its callbacks' messages.
    pub(crate) fn mark_hurried(&mut self, hub: &HubId, sequence: u64) -> Option<CurrentInstance> {
        let local = self.hubs.get_mut(hub)?;
        let sender = CurrentInstance::of(&local.instances.get(&sequence)?.mailbox);
        local.hurried.insert(sender);
        Some(sender)
    }

    /// Notes that an instance stays after all.
    pub(super) fn unmark_hurried(&mut self, hub: &HubId, sequence: u64) {
        if let Some(local) = self.hubs.get_mut(hub)
            && let Some(instance) = local.instances.get(&sequence)
        {
            local.hurried.remove(&CurrentInstance::of(&instance.mailbox));
        }
    }

    pub(crate) fn is_hurried(&self, sender: CurrentInstance) -> bool {
        self.hubs.values().any(|local| local.hurried.contains(&sender))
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

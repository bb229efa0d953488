//! Reports the room in mailboxes for which the core keeps messages.

use process_hub_core::driver::{ChildEvent, Input};
use process_hub_core::id::HubId;

use super::Children;
use crate::instance::mailbox::{Usage, cast_capacity};

/// The core's wait for room in one mailbox. The direct route is closed meanwhile, so the driver sees every delivery.
#[derive(Debug)]
pub(super) struct RoomWait {
    is_half: bool,
    /// The messages that have entered since the wait began. They do not lengthen the wait, or steady calls would keep
    /// all waiting senders out.
    pub(super) overtakers: usize,
}

impl RoomWait {
    /// How many of the core's messages may enter now.
    pub(super) fn free(&self, Usage { queued, capacity }: Usage) -> usize {
        let share = if self.is_half { cast_capacity(capacity) } else { capacity };
        share
            .saturating_sub(queued.saturating_sub(self.overtakers))
            .min(capacity.saturating_sub(queued))
    }

    /// Whether another message would take the last place, which is due to the core's messages.
    pub(super) fn reserves_rest(&self, usage: Usage) -> bool {
        usage.queued + 1 == usage.capacity && self.free(usage) > 0
    }
}

impl Children {
    pub(crate) fn await_room(&mut self, hub: HubId, sequence: u64, is_half: bool) {
        let Some(local) = self.hubs.get_mut(&hub).filter(|local| local.instances.contains_key(&sequence)) else {
            return;
        };
        local.close_route(sequence);
        local.room_waits.insert(sequence, RoomWait { is_half, overtakers: 0 });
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

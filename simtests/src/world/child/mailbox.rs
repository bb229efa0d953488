//! The bounded mailboxes of instances, and their handlers.

use process_hub_core::__private::host::room::{RoomWait, Usage};
use process_hub_core::driver::{ChildEvent, DropCause, Queued};
use process_hub_core::id::ChildId;

use super::{ChildStep, Children, Context, Instance, Occasion, Outcome, QuirkKind, Stage, Unhandled};
use crate::oracles::payload::{operation_of, reply_to};

impl Children {
    /// The children that serve and have no message.
    pub(crate) fn idle(&self) -> impl Iterator<Item = &ChildId> {
        let serving = self
            .instances
            .values()
            .filter(|it| it.stage == Stage::Up && !it.standby && !it.frozen);
        serving.filter(|it| it.mailbox.is_empty()).map(|it| &it.id)
    }

    pub(crate) fn has_messages_for(&self, child: &ChildId) -> bool {
        self.instances.values().any(|it| it.id == *child && !it.mailbox.is_empty())
    }

    /// Empties all mailboxes, by the instances' sequence numbers.
    pub(in crate::world) fn abandon(&mut self) -> Vec<(u64, Unhandled)> {
        self.instances
            .values_mut()
            .map(|it| (it.sequence, it.give_up_mailbox()))
            .collect()
    }

    /// The report of an instance that has handled a message, unless the instance has made it in this `round` before.
    pub(crate) fn report_change(&mut self, sequence: u64, round: u16) -> Option<ChildEvent> {
        let it = self
            .instances
            .get_mut(&sequence)
            .filter(|it| round != 0 && it.reported_round != round)?;
        it.reported_round = round;
        Some(ChildEvent::Changed)
    }

    pub(crate) fn has_room(&self, sequence: u64, capacity: usize) -> bool {
        self.instances
            .get(&sequence)
            .is_some_and(|it| it.stage == Stage::Up && it.mailbox.len() < capacity)
    }

    pub(crate) fn deliver(&mut self, sequence: u64, message: Queued, capacity: usize) -> Result<(), DropCause> {
        let it = self.up(sequence).ok_or(DropCause::Ended)?;
        let usage = Usage { queued: it.mailbox.len(), capacity };
        if usage.queued >= capacity || it.room_wait.as_ref().is_some_and(|wait| wait.reserves_rest(usage)) {
            return Err(DropCause::MailboxFull);
        }

        it.mailbox.push_back(message);
        if let Some(wait) = &mut it.room_wait {
            wait.note_entry();
        }
        Ok(())
    }

    /// The node waits until the mailbox is not full, or less than half full.
    pub(crate) fn await_room(&mut self, sequence: u64, is_half: bool) {
        self.instances
            .entry(sequence)
            .and_modify(|it| it.room_wait = Some(RoomWait::new(is_half)));
    }

    pub(crate) fn is_room_awaited(&self, sequence: u64) -> bool {
        self.instances.get(&sequence).is_some_and(|it| it.room_wait.is_some())
    }

    /// Ends the node's wait, if the mailbox has the awaited room.
    pub(crate) fn report_room(&mut self, sequence: u64, capacity: usize) -> Option<ChildEvent> {
        let it = self.up(sequence)?;
        let usage = Usage { queued: it.mailbox.len(), capacity };
        let free = it.room_wait.take_if(|wait| wait.free(usage) > 0)?.free(usage);
        Some(ChildEvent::Room { free: u32::try_from(free).unwrap_or(u32::MAX) })
    }

    /// Starts to handle the next message, if the instance is free to. A message of a burst takes `burst_time` at least.
    pub(crate) fn begin_next_message(&mut self, cx: &mut Context<'_>, sequence: u64, burst_time: u64) {
        let Some(it) = self.up(sequence).filter(|it| it.serves() && !it.is_handling) else { return };
        let Some(message) = it.mailbox.front() else { return };

        // Other messages consist of their operation alone.
        let least = if message.payload.len() > size_of::<u64>() { burst_time } else { 0 };
        let takes = it.roll(cx, Occasion::Handle).span(5, 3_000).max(least);
        it.is_handling = true;
        it.schedule(cx, takes, ChildStep::Handle);
    }
}

impl Instance {
    pub(super) fn give_up_mailbox(&mut self) -> Unhandled {
        let cut_off = self.mailbox.pop_front_if(|_| self.is_handling);
        Unhandled { id: self.id.clone(), cut_off, queued: self.mailbox.drain(..).collect() }
    }

    pub(super) fn finish_message(&mut self, cx: &mut Context<'_>) -> Option<Outcome> {
        let roll = self.roll(cx, Occasion::Call);
        let fails = cx.dice.occurs(&roll, QuirkKind::CallFails, cx.child_faults.call_fails);
        self.is_handling = false;

        let Queued { call, payload, .. } = self.mailbox.pop_front()?;
        let operation = operation_of(&payload);
        self.handled_count += 1;
        self.operations.push(operation);
        cx.count_if(fails && call.is_some(), "call_fails");

        let reply = || {
            if fails {
                Err("told to fail".into())
            } else {
                Ok(reply_to(operation, self.handled_count))
            }
        };

        Some(Outcome::Handled { operation, reply: call.map(|call| ChildEvent::Replied { call, reply: reply() }) })
    }
}

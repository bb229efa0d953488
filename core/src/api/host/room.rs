//! The room in a mailbox for the messages that the core keeps.

/// How many messages are queued in a mailbox, and how many fit.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// The messages in the mailbox.
    pub queued: usize,
    /// The most messages that the mailbox holds.
    pub capacity: usize,
}

/// How far direct casts and the core's backlog fill a mailbox. The rest is left for messages that cannot wait.
#[inline]
#[must_use]
pub fn cast_capacity(capacity: usize) -> usize {
    (capacity / 2).max(1)
}

/// The core's wait for room in one mailbox. The driver must see every delivery meanwhile.
#[derive(Debug)]
pub struct RoomWait {
    is_half: bool,
    /// The messages that have entered since the wait began. They do not lengthen the wait, or steady calls would keep
    /// all waiting senders out.
    overtakers: usize,
}

impl RoomWait {
    /// The wait that an [`Effect::AwaitRoom`](crate::driver::Effect::AwaitRoom) begins.
    #[must_use]
    pub fn new(is_half: bool) -> Self {
        Self { is_half, overtakers: 0 }
    }

    /// Records that a message has entered the mailbox.
    pub fn note_entry(&mut self) {
        self.overtakers += 1;
    }

    /// How many of the core's messages may enter now.
    #[must_use]
    pub fn free(&self, Usage { queued, capacity }: Usage) -> usize {
        let share = if self.is_half { cast_capacity(capacity) } else { capacity };
        share
            .saturating_sub(queued.saturating_sub(self.overtakers))
            .min(capacity.saturating_sub(queued))
    }

    /// Whether another message would take the last place, which is due to the core's messages.
    #[must_use]
    pub fn reserves_rest(&self, usage: Usage) -> bool {
        usage.queued + 1 == usage.capacity && self.free(usage) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_eight(queued: usize) -> Usage {
        Usage { queued, capacity: 8 }
    }

    #[test]
    fn later_messages_do_not_lengthen_the_wait() {
        let mut wait = RoomWait::new(true);
        assert_eq!([0, 3, 4, 7].map(|queued| wait.free(of_eight(queued))), [4, 1, 0, 0]);
        assert!(!wait.reserves_rest(of_eight(7)));

        for _ in 0..6 {
            wait.note_entry();
        }
        assert_eq!([6, 7, 8].map(|queued| wait.free(of_eight(queued))), [2, 1, 0]);
        assert_eq!([6, 7].map(|queued| wait.reserves_rest(of_eight(queued))), [false, true]);
    }
}

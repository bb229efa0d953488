//! The keep-alives that a link sends by itself, under a driver whose links run beside the node's loop.

use alloc::vec::Vec;
use core::time::Duration;

use crate::driver::Packet;
use crate::wire::protocol::Message;

/// One step of the node may take this long. After that the node counts as stuck, and its links fall silent.
const MAX_STALL: Duration = Duration::from_secs(10);
/// After this many unanswered bytes, a ping may be stuck behind further data.
const BACKLOG_BYTES: usize = 1_024;

/// Decides whether the peer of one link needs a sign of life. A `stall` is the time since the node's loop last ran.
#[derive(Debug, Default)]
pub struct Pulse {
    /// The bytes that were read since the last write.
    unanswered_bytes: usize,
    /// A peer that has pinged once asks whenever it needs a sign of life.
    peer_pings: bool,
    has_news: bool,
    is_reader_blocked: bool,
}

impl Pulse {
    /// Records that bytes have arrived.
    pub fn note_read(&mut self, bytes: usize) {
        self.unanswered_bytes = self.unanswered_bytes.saturating_add(bytes);
        self.has_news = true;
    }

    /// Records a write. Any frame is a sign of life.
    pub fn note_write(&mut self) {
        self.unanswered_bytes = 0;
    }

    /// Records whether the reader waits for room in the backlog, and so reads no pings.
    pub fn set_reader_blocked(&mut self, is_blocked: bool) {
        self.is_reader_blocked = is_blocked;
        self.has_news = true;
    }

    /// Whether the peer has shown life since the last call. A peer that is not read must not count as silent.
    pub fn take_news(&mut self) -> bool {
        core::mem::take(&mut self.has_news) || self.is_reader_blocked
    }

    /// Whether to answer these packets with a keep-alive. Removes the answered pings, except the link's first one,
    /// after which the node ends its periodic keep-alives.
    pub fn answer_pings(&mut self, packets: &mut Vec<Packet>, stall: impl FnOnce() -> Duration) -> bool {
        let is_ping = |packet: &Packet| matches!(packet.0, Message::Ping);
        if !packets.iter().any(is_ping) || stall() >= MAX_STALL {
            return false;
        }

        if self.peer_pings {
            packets.retain(|packet| !is_ping(packet));
        }
        self.peer_pings = true;
        true
    }

    /// Whether to send a keep-alive. The driver asks once in each keep-alive `period`.
    #[must_use]
    pub fn needs_keepalive(&self, stall: Duration, period: Duration) -> bool {
        let may_miss_ping = self.is_reader_blocked || self.unanswered_bytes >= BACKLOG_BYTES;
        let is_node_keepalive_late = stall >= period && !self.peer_pings;
        stall < MAX_STALL && (may_miss_ping || is_node_keepalive_late)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(500);

    /// The decisions for a punctual, a late and a stuck node.
    fn keepalives(pulse: &Pulse) -> [bool; 3] {
        [Duration::ZERO, PERIOD, MAX_STALL].map(|stall| pulse.needs_keepalive(stall, PERIOD))
    }

    #[test]
    fn peer_that_pings_gets_only_answers_until_the_node_is_stuck() {
        let mut pulse = Pulse::default();
        for (stall, expected) in [(PERIOD, (true, 1)), (PERIOD, (true, 0)), (MAX_STALL, (false, 1))] {
            let mut packets = alloc::vec![Packet(Message::Ping)];
            assert_eq!((pulse.answer_pings(&mut packets, || stall), packets.len()), expected);
            assert_eq!(keepalives(&pulse), [false; 3]);
        }
    }

    #[test]
    fn any_write_answers_bulk_data() {
        let mut pulse = Pulse::default();
        pulse.note_read(BACKLOG_BYTES);
        assert_eq!(keepalives(&pulse), [true, true, false]);
        pulse.note_write();
        assert_eq!(keepalives(&pulse), [false, true, false]);
    }

    #[test]
    fn blocked_reader_keeps_both_ends_alive() {
        let mut pulse = Pulse::default();
        pulse.set_reader_blocked(true);
        assert_eq!(([pulse.take_news(), pulse.take_news()], keepalives(&pulse)), ([true; 2], [true, true, false]));
        pulse.set_reader_blocked(false);
        assert_eq!([pulse.take_news(), pulse.take_news()], [true, false]);
    }
}

//! One end of a session, as a state machine. A session carries all subscriptions of one node to the children of another.
//!
//! Its frames arrive once and in order, or the session breaks, and the subscribers' node begins a new one. So nothing in
//! it needs repeating, and a session at rest costs one small frame in each direction for each tick.

use std::time::Duration;

use process_hub_core::invariant;

use super::wire::Frame;

/// How often each end sends a frame at least, so that the other end notices a loss.
pub(super) const TICK: Duration = Duration::from_secs(2);
/// After this many ticks without a sign of life, a session or a subscriber has ended. Ticks are counted
/// instead of time, so that a node does not blame its peers for its own pause.
pub(super) const MAX_SILENT_TICKS: u8 = 5;
/// How many frames an end may send beyond those that the other end has acknowledged.
const CREDIT: u64 = 8;
/// A frame takes no further item once it has about this many bytes.
const FRAME_BYTES: usize = 128 << 10;

/// A frame was lost or overtaken.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Broken;

#[derive(Debug)]
pub(super) struct Session {
    id: u64,
    /// How many frames with items this end has sent, and how many of them the other end has acknowledged.
    sent: u64,
    acknowledged: u64,
    /// How many frames with items this end has received, and how many of them it has acknowledged.
    received: u64,
    reported: u64,
    silent_ticks: u8,
    is_keepalive_due: bool,
}

impl Session {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            sent: 0,
            acknowledged: 0,
            received: 0,
            reported: 0,
            silent_ticks: 0,
            is_keepalive_due: false,
        }
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Returns the items of a frame of this session, or none if the frame is a repeat.
    pub(super) fn receive<T>(&mut self, frame: Frame<T>) -> Result<Vec<T>, Broken> {
        if frame.number > self.received || frame.received > self.sent {
            return Err(Broken);
        }

        self.silent_ticks = 0;
        self.acknowledged = self.acknowledged.max(frame.received);
        if frame.number < self.received {
            return Ok(Vec::new());
        }

        self.received += u64::from(!frame.items.is_empty());
        Ok(frame.items)
    }

    /// The next frame, if one is due. `next_item` returns an item with its size, and is called only with credit.
    pub(super) fn send<T>(&mut self, mut next_item: impl FnMut() -> Option<(T, usize)>) -> Option<Frame<T>> {
        let has_credit = self.sent - self.acknowledged < CREDIT;
        let mut items = Vec::new();
        let mut bytes = 0;
        while has_credit
            && bytes < FRAME_BYTES
            && let Some((item, size)) = next_item()
        {
            items.push(item);
            bytes += size;
        }

        let owes_credit = self.received - self.reported >= CREDIT / 2;
        if items.is_empty() && !owes_credit && !self.is_keepalive_due {
            return None;
        }

        let number = self.sent;
        self.sent += u64::from(!items.is_empty());
        self.reported = self.received;
        self.is_keepalive_due = false;
        invariant!(self.sent - self.acknowledged <= CREDIT, "a session sends only on credit");
        Some(Frame { session: self.id, number, received: self.received, items })
    }

    /// Counts a tick. Fails once the other end has been silent for too long.
    pub(super) fn tick(&mut self) -> Result<(), Broken> {
        self.is_keepalive_due = true;
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        if self.silent_ticks > MAX_SILENT_TICKS { Err(Broken) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_frame(session: &mut Session) -> Option<Frame<()>> {
        session.send(|| Some(((), FRAME_BYTES)))
    }

    fn empty_frame(session: &mut Session) -> Option<Frame<()>> {
        session.send(|| None)
    }

    #[test]
    fn a_sender_waits_for_credit() {
        let mut sender = Session::new(1);
        let mut receiver = Session::new(1);
        let frames: Vec<_> = std::iter::from_fn(|| full_frame(&mut sender)).collect();
        assert_eq!(frames.len() as u64, CREDIT);

        for frame in frames {
            assert_eq!(receiver.receive(frame.clone()), Ok(vec![()]));
            assert_eq!(receiver.receive(frame), Ok(Vec::new()), "a repeat has no items");
        }
        sender.receive(empty_frame(&mut receiver).unwrap()).unwrap();
        assert!(empty_frame(&mut receiver).is_none() && full_frame(&mut sender).is_some());
    }

    #[test]
    fn the_next_tick_reveals_a_lost_last_frame() {
        let mut sender = Session::new(1);
        full_frame(&mut sender).unwrap();
        assert!(empty_frame(&mut sender).is_none());

        sender.tick().unwrap();
        assert_eq!(Session::new(1).receive(empty_frame(&mut sender).unwrap()), Err(Broken));
    }
}

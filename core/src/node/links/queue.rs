//! The messages that wait to be sent to one peer, with a limit on the bytes in each lane.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::lanes::Lanes;
use crate::driver::{Lane, Packet};
use crate::time::Time;

/// The most bytes that may be queued in the lane of probes. The limit is low because probes are tiny, and stale ones
/// are worthless.
const MAX_PROBE_BYTES: usize = 256 << 10;

/// The result of [`SendQueue::enqueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// The message waits to be written.
    Queued,
    /// The message was dropped, and the queue has just become congested: report
    /// [`Congested`](crate::driver::LinkEvent::Congested).
    Overflowed,
    /// The message was dropped because its lane was already full.
    Dropped,
}

/// The send queue of one link.
///
/// Each [`Lane`] overtakes the later ones, which still get a share of the link. Small calls overtake states and large
/// calls to other children. A call that waits until its deadline is dropped. A slow link sends large messages in parts.
#[derive(Debug)]
pub struct SendQueue {
    high_watermark: usize,
    probes: VecDeque<Packet>,
    probe_bytes: usize,
    lanes: Lanes,
    /// The lanes that have overflowed, and drop their messages until they have drained.
    congested: Vec<Lane>,
}

impl SendQueue {
    /// Creates the queue of a link of this [version](crate::wire::Peer::version). A lane becomes congested above `high`
    /// bytes, and recovers when it drains to a quarter of that.
    #[must_use]
    pub fn new(high: usize, version: u16) -> Self {
        Self {
            high_watermark: high,
            probes: VecDeque::new(),
            probe_bytes: 0,
            lanes: Lanes::new(version),
            congested: Vec::new(),
        }
    }

    /// Appends a message to its lane, unless that is full.
    #[inline]
    pub fn enqueue(&mut self, now: Time, lane: Lane, message: Packet) -> Pushed {
        let weight = message.0.weight();
        match lane {
            Lane::Probe if self.probe_bytes + weight > MAX_PROBE_BYTES => Pushed::Dropped,
            Lane::Probe => {
                self.probe_bytes += weight;
                self.probes.push_back(message);
                Pushed::Queued
            }
            _ if self.congested.contains(&lane) => Pushed::Dropped,
            _ if self.lanes.bytes_in(lane) + weight > self.high_watermark => {
                self.congested.push(lane);
                if self.congested.len() == 1 {
                    Pushed::Overflowed
                } else {
                    Pushed::Dropped
                }
            }
            _ => {
                self.lanes.push(now, lane, message, weight);
                Pushed::Queued
            }
        }
    }

    /// Appends a message to the mail only if that lane stays at most half full, so that the message causes no
    /// congestion. Returns false if it has dropped the message.
    #[doc(hidden)]
    #[inline]
    pub fn offer(&mut self, now: Time, message: Packet) -> bool {
        let weight = message.0.weight();
        let has_room = self.congested.is_empty() && self.lanes.bytes_in(Lane::Mail) + weight <= self.high_watermark / 2;
        if has_room {
            self.lanes.push(now, Lane::Mail, message, weight);
        }
        has_room
    }

    /// Moves all probes to `into`, and about `room` bytes of each other lane. Call it as soon as the socket has taken
    /// the last messages. Returns true if that ends a congestion: report [`Drained`](crate::driver::LinkEvent::Drained).
    pub fn dequeue(&mut self, now: Time, room: usize, into: &mut Vec<Packet>) -> bool {
        if !self.probes.is_empty() {
            into.extend(self.probes.drain(..));
        }
        self.probe_bytes = 0;
        self.lanes.take(now, room, into);

        let was_congested = !self.congested.is_empty();
        self.congested
            .retain(|lane| self.lanes.bytes_in(*lane) > self.high_watermark / 4);
        was_congested && self.congested.is_empty()
    }

    /// The estimated size of all queued messages, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.probe_bytes + self.lanes.bytes()
    }

    /// Drops all messages.
    pub fn clear(&mut self) {
        self.probes.clear();
        self.probe_bytes = 0;
        self.lanes.clear();
        self.congested.clear();
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;
    use alloc::{format, vec};

    use bytes::Bytes;

    use super::*;
    use crate::id::{Boot, ChildId, HubId, Member, NodeId};
    use crate::wire::PROTOCOL;
    use crate::wire::protocol::{
        Assignment, Batch, HandoverStep, HubMessage, Message, WireAssign, WireDot, WireMemory,
    };

    const KIB: usize = 1_024;

    fn swim(len: usize) -> Packet {
        Packet(Message::Swim(Bytes::from(vec![7; len - Message::Keepalive.weight()])))
    }

    fn take(queue: &mut SendQueue, room: usize) -> (Vec<Packet>, bool) {
        let mut taken = Vec::new();
        let drained = queue.dequeue(Time::ZERO, room, &mut taken);
        (taken, drained)
    }

    #[test]
    fn probes_overtake_other_messages() {
        let mut queue = SendQueue::new(8 * KIB, PROTOCOL);
        for _ in 0..4 {
            queue.enqueue(Time::ZERO, Lane::Mail, swim(KIB));
        }

        queue.enqueue(Time::ZERO, Lane::Probe, Packet::KEEPALIVE);
        assert_eq!(take(&mut queue, 2 * KIB), ([Packet::KEEPALIVE, swim(KIB), swim(KIB)].into(), false));
        assert_eq!(take(&mut queue, 64 * KIB).0.len(), 2);
        assert_eq!(take(&mut queue, 64 * KIB).0, []);
    }

    #[test]
    fn a_congested_lane_drops_only_its_own_messages() {
        let mut queue = SendQueue::new(4 * KIB, PROTOCOL);
        let push = |queue: &mut SendQueue| queue.enqueue(Time::ZERO, Lane::Mail, swim(KIB));
        assert_eq!([(); 4].map(|()| push(&mut queue)), [Pushed::Queued; 4]);
        assert_eq!([(); 2].map(|()| push(&mut queue)), [Pushed::Overflowed, Pushed::Dropped]);
        assert_eq!(queue.enqueue(Time::ZERO, Lane::Probe, Packet::KEEPALIVE), Pushed::Queued);
        assert_eq!(queue.enqueue(Time::ZERO, Lane::Hub, swim(KIB)), Pushed::Queued);
        assert_eq!(queue.enqueue(Time::ZERO, Lane::State, swim(KIB)), Pushed::Queued);
        assert!(!take(&mut queue, 2 * KIB).1);
        assert_eq!(push(&mut queue), Pushed::Dropped, "half is not drained");
        assert!(take(&mut queue, KIB).1);
        assert_eq!(push(&mut queue), Pushed::Queued);
    }

    #[test]
    fn offers_take_only_half_of_the_queue() {
        let mut queue = SendQueue::new(4 * KIB, PROTOCOL);
        assert_eq!([(); 3].map(|()| queue.offer(Time::ZERO, swim(KIB))), [true, true, false]);
        assert_eq!(queue.enqueue(Time::ZERO, Lane::Mail, swim(2 * KIB)), Pushed::Queued);
    }

    #[test]
    fn large_messages_count_with_their_contents() {
        let hub = HubId::new("demo").unwrap();
        let id = ChildId::new("c").unwrap();
        let step = HandoverStep::Chunk { offset: 0, bytes: Bytes::from(vec![7; 2 * KIB]) };
        let names: Vec<_> = (0..200).map(|n| NodeId::new(format!("node-{n:05}")).unwrap()).collect();
        let memory = WireMemory { names: names.clone(), ..WireMemory::default() };
        let nodes = names.clone();
        let assignment = Assignment { version: 1, by: names[0].clone(), nodes, is_preference: false };
        let assigns = vec![WireAssign { id: id.clone(), dot: WireDot { origin: 0, counter: 1 }, assignment }];
        let origin = Member { node: names[0].clone(), boot: Boot(1) };
        let bitmap = Bytes::from(vec![1; 2 * KIB]);
        for body in [
            HubMessage::Handover { id, source: 1, to: 1, attempt: 1, step },
            HubMessage::Memory(memory),
            HubMessage::Batch { epoch: 1, number: 1, batch: Arc::new(Batch { assigns, ..Batch::default() }) },
            HubMessage::Rumor { origin, view: 1, told: bitmap, batch: Arc::default() },
        ] {
            let mut queue = SendQueue::new(4 * KIB, PROTOCOL);
            let description = format!("{body:?}");
            let pushed = (0..100).map(|_| {
                queue.enqueue(Time::ZERO, Lane::Mail, Packet(Message::Hub { hub: hub.clone(), body: body.clone() }))
            });
            let queued = pushed.filter(|pushed| *pushed == Pushed::Queued).count();
            assert!((1..=2).contains(&queued), "{queued} of {}", &description[..description.len().min(40)]);
        }
    }

    #[test]
    fn probes_are_bounded_too() {
        let mut queue = SendQueue::new(4 * KIB, PROTOCOL);
        let pushed = (0..1_000)
            .filter(|_| queue.enqueue(Time::ZERO, Lane::Probe, swim(KIB)) == Pushed::Queued)
            .count();
        assert_eq!(pushed, MAX_PROBE_BYTES / KIB);
    }
}

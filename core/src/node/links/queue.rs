//! The messages that wait to be sent to one peer, in two queues (lanes) with byte limits: one for probes, and one for
//! bulk messages.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::bulk::BulkQueue;
use super::weight::weight;
use crate::driver::{Lane, Packet};

/// The most bytes that may be queued in the priority (probe) lane. The limit is low because probes are tiny, and stale
/// ones are worthless.
const MAX_PROBE_BYTES: usize = 256 << 10;

/// The result of [`SendQueue::enqueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// The message waits to be written.
    Queued,
    /// The message was dropped, and the queue has just become congested: report
    /// [`Congested`](crate::driver::LinkEvent::Congested).
    Overflowed,
    /// The message was dropped because its queue (lane) was already full.
    Dropped,
}

/// The send queue of one link. Probes overtake all other messages, and small calls overtake large ones.
#[derive(Debug)]
pub struct SendQueue {
    high_watermark: usize,
    probes: VecDeque<Packet>,
    probe_bytes: usize,
    bulk: BulkQueue,
    is_congested: bool,
    version: Option<u16>,
}

impl SendQueue {
    /// Creates a queue that becomes congested above `high` bytes, and recovers when it drains to a quarter of that.
    #[must_use]
    pub fn new(high: usize) -> Self {
        Self {
            high_watermark: high,
            probes: VecDeque::new(),
            probe_bytes: 0,
            bulk: BulkQueue::default(),
            is_congested: false,
            version: None,
        }
    }

    /// Lets the queue split large messages into parts, if the link's [version](crate::wire::Peer::version) supports
    /// that, so that small calls need not wait for a whole large message. The receiving node joins the parts. Splitting
    /// costs extra copying, so it helps only on a slow link. `None`, the default, turns it off.
    pub fn allow_parts(&mut self, version: Option<u16>) {
        self.version = version;
    }

    /// Appends a message to the queue that `lane` selects, unless that queue is full.
    #[inline]
    pub fn enqueue(&mut self, lane: Lane, message: Packet) -> Pushed {
        let weight = weight(&message.0);
        match lane {
            Lane::Probe if self.probe_bytes + weight > MAX_PROBE_BYTES => Pushed::Dropped,
            Lane::Probe => {
                self.probe_bytes += weight;
                self.probes.push_back(message);
                Pushed::Queued
            }
            Lane::Bulk if self.is_congested => Pushed::Dropped,
            Lane::Bulk if self.bulk.bytes() + weight > self.high_watermark => {
                self.is_congested = true;
                Pushed::Overflowed
            }
            Lane::Bulk => {
                self.bulk.push(message, weight);
                Pushed::Queued
            }
        }
    }

    /// Appends a message to the bulk lane only if that lane stays at most half full, so that the message causes no
    /// congestion. Returns false if it has dropped the message.
    #[doc(hidden)]
    #[inline]
    pub fn offer(&mut self, message: Packet) -> bool {
        let weight = weight(&message.0);
        let has_room = !self.is_congested && self.bulk.bytes() + weight <= self.high_watermark / 2;
        if has_room {
            self.bulk.push(message, weight);
        }
        has_room
    }

    /// Moves all probes and about `room` bytes of other messages to `into`. Returns true if that ends a congestion:
    /// report [`Drained`](crate::driver::LinkEvent::Drained).
    pub fn dequeue(&mut self, room: usize, into: &mut Vec<Packet>) -> bool {
        if !self.probes.is_empty() {
            into.extend(self.probes.drain(..));
        }
        self.probe_bytes = 0;
        self.bulk.take(room, self.version, into);
        let drained = self.is_congested && self.bulk.bytes() <= self.high_watermark / 4;
        self.is_congested &= !drained;
        drained
    }

    /// The estimated size of all queued messages, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.probe_bytes + self.bulk.bytes()
    }

    /// Drops all messages.
    pub fn clear(&mut self) {
        *self = Self::new(self.high_watermark);
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;
    use alloc::{format, vec};

    use bytes::Bytes;

    use super::*;
    use crate::id::{Boot, ChildId, HubId, Member, NodeId};
    use crate::node::links::weight::OVERHEAD;
    use crate::wire::protocol::{
        Assignment, Batch, HandoverStep, HubMessage, Message, WireAssign, WireDot, WireMemory,
    };

    const KIB: usize = 1_024;

    fn swim(len: usize) -> Packet {
        Packet(Message::Swim(Bytes::from(vec![7; len - OVERHEAD])))
    }

    fn take(queue: &mut SendQueue, room: usize) -> (Vec<Packet>, bool) {
        let mut taken = Vec::new();
        let drained = queue.dequeue(room, &mut taken);
        (taken, drained)
    }

    #[test]
    fn probes_overtake_bulk_messages() {
        let mut queue = SendQueue::new(8 * KIB);
        for _ in 0..4 {
            queue.enqueue(Lane::Bulk, swim(KIB));
        }

        queue.enqueue(Lane::Probe, Packet::KEEPALIVE);
        assert_eq!(take(&mut queue, 2 * KIB), ([Packet::KEEPALIVE, swim(KIB), swim(KIB)].into(), false));
        assert_eq!(take(&mut queue, 64 * KIB).0.len(), 2);
        assert_eq!(take(&mut queue, 64 * KIB).0, []);
    }

    #[test]
    fn congestion_drops_bulk_but_not_probes() {
        let mut queue = SendQueue::new(4 * KIB);
        let push = |queue: &mut SendQueue| queue.enqueue(Lane::Bulk, swim(KIB));
        assert_eq!([(); 4].map(|()| push(&mut queue)), [Pushed::Queued; 4]);
        assert_eq!([(); 2].map(|()| push(&mut queue)), [Pushed::Overflowed, Pushed::Dropped]);
        assert_eq!(queue.enqueue(Lane::Probe, Packet::KEEPALIVE), Pushed::Queued);
        assert!(!take(&mut queue, 2 * KIB).1);
        assert_eq!(push(&mut queue), Pushed::Dropped, "half is not drained");
        assert!(take(&mut queue, KIB).1);
        assert_eq!(push(&mut queue), Pushed::Queued);
    }

    #[test]
    fn offers_take_only_half_of_the_queue() {
        let mut queue = SendQueue::new(4 * KIB);
        assert_eq!([(); 3].map(|()| queue.offer(swim(KIB))), [true, true, false]);
        assert_eq!(queue.enqueue(Lane::Bulk, swim(2 * KIB)), Pushed::Queued);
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
            let mut queue = SendQueue::new(4 * KIB);
            let description = format!("{body:?}");
            let pushed = (0..100)
                .map(|_| queue.enqueue(Lane::Bulk, Packet(Message::Hub { hub: hub.clone(), body: body.clone() })));
            let queued = pushed.filter(|pushed| *pushed == Pushed::Queued).count();
            assert!((1..=2).contains(&queued), "{queued} of {}", &description[..description.len().min(40)]);
        }
    }

    #[test]
    fn probes_are_bounded_too() {
        let mut queue = SendQueue::new(4 * KIB);
        let pushed = (0..1_000)
            .filter(|_| queue.enqueue(Lane::Probe, swim(KIB)) == Pushed::Queued)
            .count();
        assert_eq!(pushed, MAX_PROBE_BYTES / KIB);
    }
}

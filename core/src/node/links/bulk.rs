//! A link's queue for ordinary messages (the bulk lane): first in, first out, except that small calls and replies
//! overtake other messages.
//!
//! A call never overtakes an earlier call to the same child, nor the news of a restart. No message overtakes a small
//! call or reply.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::driver::Packet;
use crate::id::ChildId;
use crate::wire::protocol::{HubMessage, Message, RowState};

/// The maximum size in bytes of a message that may overtake others.
const MAX_EXPRESS_BYTES: usize = 8 << 10;
/// The maximum number of places by which a message can be overtaken. The limit is needed because a receiver treats a
/// call as a duplicate if it arrives after 4,096 later calls.
const MAX_OVERTAKES: u64 = 2_048;
/// Large messages are split into parts only if a small call or reply was among this many most recent messages.
const RECENT_MESSAGES: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct BulkQueue {
    express: VecDeque<Entry>,
    regular: VecDeque<Entry>,
    /// How many calls to each child are in `regular`.
    regular_calls: BTreeMap<ChildId, usize>,
    /// The encoded first message of `regular`, and how many of its bytes have been sent as parts.
    partly_sent: Option<(Bytes, usize)>,
    /// The position, among all pushed messages, of the last one that was put into `express`.
    last_express: Option<u64>,
    /// The position of the last message that announces an instance which is still starting.
    last_restart: u64,
    pushed: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    position: u64,
    weight: usize,
    message: Packet,
}

impl BulkQueue {
    /// The estimated size of all queued messages, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, message: Packet, weight: usize) {
        let overtakes = match (callee(&message), &message.0) {
            (Some(id), _) => {
                let follows_restart = self.regular.front().is_some_and(|first| first.position <= self.last_restart);
                let overtakes = weight <= MAX_EXPRESS_BYTES && !follows_restart && !self.regular_calls.contains_key(id);
                if !overtakes {
                    *self.regular_calls.entry(id.clone()).or_default() += 1;
                }
                overtakes
            }
            // Replies may overtake other messages. So may `Finishing`, because it must stay ahead of the last reply of
            // the instance that it announces.
            (_, Message::Hub { body: HubMessage::CallReply { .. } | HubMessage::Finishing { .. }, .. }) => {
                weight <= MAX_EXPRESS_BYTES
            }
            _ => false,
        };

        self.pushed += 1;
        if announces_restart(&message) {
            self.last_restart = self.pushed;
        }
        self.bytes += weight;
        self.last_express = overtakes.then_some(self.pushed).or(self.last_express);
        let queue = if overtakes { &mut self.express } else { &mut self.regular };
        queue.push_back(Entry { position: self.pushed, weight, message });
    }

    /// Moves about `room` bytes of small calls and replies to `into`, and as many bytes of other messages, so that
    /// neither queue starves the other. If the link's `version` is given, a large message may be split into parts.
    pub(super) fn take(&mut self, room: usize, version: Option<u16>, into: &mut Vec<Packet>) {
        if self.express.is_empty() && self.regular.is_empty() {
            return;
        }

        let last = self.regular.front().map_or(u64::MAX, |first| first.position + MAX_OVERTAKES);
        let mut taken = 0;
        while let Some(entry) = self.express.pop_front_if(|entry| taken < room && entry.position <= last) {
            taken += entry.weight;
            into.push(entry.message);
        }
        self.bytes -= taken;

        let last = self.express.front().map_or(u64::MAX, |first| first.position);
        let mut taken = 0;
        while taken < room && self.regular.front().is_some_and(|entry| entry.position <= last) {
            let part = self.next_part(room, version);
            if self.partly_sent.is_some() {
                return into.extend(part);
            }
            let Some(Entry { weight, message, .. }) = self.regular.pop_front() else { return };
            taken += weight;
            self.bytes -= weight;

            if let Some(id) = callee(&message)
                && let Some(count) = self.regular_calls.get_mut(id)
            {
                *count -= 1;
                if *count == 0 {
                    self.regular_calls.remove(id);
                }
            }

            match part {
                Some(part) => into.push(part),
                None => into.push(message),
            }
        }
    }

    /// The next `room` bytes of the first message in `regular`, if that message is split into parts. Splitting copies
    /// the data, so only a link that has recently carried small calls does it.
    fn next_part(&mut self, room: usize, version: Option<u16>) -> Option<Packet> {
        let first = self.regular.front()?;
        let is_shared = self.last_express.is_some_and(|place| self.pushed - place < RECENT_MESSAGES);
        let begins = self.partly_sent.is_none() && is_shared && first.weight > 2 * room;
        if let Some(version) = version
            && begins
        {
            let mut encoded = Vec::with_capacity(first.weight);
            first.message.encode(version, &mut encoded).ok()?;
            self.partly_sent = Some((encoded.into(), 0));
        }

        let (whole, from) = self.partly_sent.take()?;
        let to = whole.len().min(from + room);
        let offset = u32::try_from(from).ok()?;
        let bytes = whole.slice(from..to);
        let is_last = to == whole.len();
        self.partly_sent = (!is_last).then_some((whole, to));
        Some(Packet(Message::Part { offset, bytes, is_last }))
    }
}

/// The new instance may call its watcher, which must then know that the old instance has ended.
fn announces_restart(Packet(message): &Packet) -> bool {
    let Message::Hub { body: HubMessage::Batch { batch, .. }, .. } = message else { return false };
    batch.rows.iter().any(|row| row.state == RowState::Starting)
}

/// The child that a message calls.
fn callee(Packet(message): &Packet) -> Option<&ChildId> {
    match message {
        Message::Hub { body, .. } => body.as_call().map(|call| call.id),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::HubId;

    const LARGE: usize = 500 << 10;
    const ROOM: usize = 64 << 10;

    fn call(bulk: &mut BulkQueue, child: &str, weight: usize) {
        let number = bulk.pushed;
        let id = ChildId::new(child).unwrap();
        let body = HubMessage::Call { number, id, sequence: 1, reply: true, payload: Bytes::new() };
        bulk.push(Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body }), weight);
    }

    /// The numbers of the calls in the order in which they are written; `u64::MAX` for any other message.
    fn written(bulk: &mut BulkQueue) -> Vec<u64> {
        let mut messages = Vec::new();
        while bulk.bytes() > 0 {
            bulk.take(ROOM, None, &mut messages);
        }
        assert!(bulk.regular_calls.is_empty());

        let number = |Packet(message)| match message {
            Message::Hub {
                body: HubMessage::Call { number, .. } | HubMessage::TracedCall { number, .. }, ..
            } => number,
            _ => u64::MAX,
        };

        messages.into_iter().map(number).collect()
    }

    #[test]
    fn small_calls_overtake_only_other_children() {
        let mut bulk = BulkQueue::default();
        for (child, weight) in [("a", LARGE), ("b", LARGE), ("a", 64), ("c", 64), ("c", LARGE), ("c", 64)] {
            call(&mut bulk, child, weight);
        }
        assert_eq!(written(&mut bulk), [3, 0, 1, 2, 4, 5]);
    }

    /// Queues a small and a large call, takes once, and queues two more calls. Returns all packets in the order taken.
    fn large_between_small(version: Option<u16>) -> Vec<Packet> {
        let mut bulk = BulkQueue::default();
        let mut messages = Vec::new();
        let id = ChildId::new("large").unwrap();
        let payload = Bytes::from(alloc::vec![7; 3 * ROOM]);
        call(&mut bulk, "a", 64);

        let body = HubMessage::Call { number: 1, id, sequence: 1, reply: true, payload };
        bulk.push(Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body }), 3 * ROOM + 64);
        bulk.take(ROOM, version, &mut messages);
        for child in &["large", "a"] {
            call(&mut bulk, child, 64);
        }

        // Once a message is split, the rest of it is also sent as parts, even without a version.
        while bulk.bytes() > 0 {
            bulk.take(ROOM, None, &mut messages);
        }
        assert!(bulk.regular_calls.is_empty());

        messages
    }

    #[test]
    fn small_calls_to_other_children_travel_between_parts() {
        let name = |packet| callee(packet).map_or("part", ChildId::as_str);
        let split = large_between_small(Some(crate::wire::PROTOCOL));
        let whole = large_between_small(None);
        assert!(split.iter().map(name).eq(["a", "part", "a", "part", "part", "part", "large"]), "{}", split.len());
        assert!(whole.iter().map(name).eq(["a", "large", "large", "a"]));

        let mut joined = Vec::new();
        for Packet(message) in &split {
            if let Message::Part { offset, bytes, is_last } = message {
                assert_eq!((*offset as usize, *is_last), (joined.len(), bytes.len() < ROOM));
                joined.extend_from_slice(bytes);
            }
        }
        assert!(Packet::decode(&joined).unwrap() == whole[1]);
    }

    #[test]
    fn traced_calls_keep_their_order_with_plain_ones() {
        let mut bulk = BulkQueue::default();
        let trace = crate::driver::TraceContext::new([1; 16], [1; 8], 1, "").unwrap().to_wire();
        let id = ChildId::new("a").unwrap();
        let body = HubMessage::TracedCall { number: 0, id, sequence: 1, reply: true, payload: Bytes::new(), trace };
        bulk.push(Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body }), LARGE);
        call(&mut bulk, "a", 64);
        assert_eq!(written(&mut bulk), [0, 1]);
    }

    #[test]
    fn a_goodbye_stays_behind_all_small_calls() {
        let mut bulk = BulkQueue::default();
        for _ in 0..100 {
            call(&mut bulk, "a", MAX_EXPRESS_BYTES);
        }
        bulk.push(Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body: HubMessage::Bye }), 64);
        assert!(written(&mut bulk).is_sorted());
    }

    #[test]
    fn overtaken_calls_stay_within_duplicate_window() {
        let mut bulk = BulkQueue::default();
        for _ in 0..16 {
            call(&mut bulk, "large", LARGE);
        }
        for _ in 0..20_000 {
            call(&mut bulk, "small", 64);
        }

        let late = (0..)
            .zip(written(&mut bulk))
            .map(|(at, number): (u64, _)| at.saturating_sub(number))
            .max();
        assert!(late.is_some_and(|late| (1_000..4_096).contains(&late)), "{late:?}");
    }
}

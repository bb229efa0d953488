//! The bulk lane of a link: first in, first out, except that small calls and replies overtake other messages.
//!
//! A call never overtakes an earlier call to the same child, and no message overtakes a small call or reply.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::driver::Packet;
use crate::id::ChildId;
use crate::protocol::{HubMessage, Message};

/// The maximum size in bytes of a message that may overtake others.
const SMALL: usize = 8 << 10;
/// The maximum number of places by which a message can be overtaken. A receiver treats a call as a duplicate if it
/// arrives after 4,096 later ones.
const LEAD: u64 = 2_048;

#[derive(Debug, Default)]
pub(super) struct Bulk {
    express: VecDeque<Entry>,
    rest: VecDeque<Entry>,
    /// How many calls to each child are in `rest`.
    behind: BTreeMap<ChildId, usize>,
    pushed: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    place: u64,
    weight: usize,
    message: Packet,
}

impl Bulk {
    /// The estimated size of all queued messages, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, message: Packet, weight: usize) {
        let overtakes = match &message.0 {
            Message::Hub { body: HubMessage::Call { id, .. } | HubMessage::TracedCall { id, .. }, .. } => {
                let overtakes = weight <= SMALL && !self.behind.contains_key(id);
                if !overtakes {
                    *self.behind.entry(id.clone()).or_default() += 1;
                }
                overtakes
            }
            // `Finishing` must stay ahead of the instance's last reply.
            Message::Hub { body: HubMessage::CallReply { .. } | HubMessage::Finishing { .. }, .. } => weight <= SMALL,
            _ => false,
        };
        self.pushed += 1;
        self.bytes += weight;
        let queue = if overtakes { &mut self.express } else { &mut self.rest };
        queue.push_back(Entry { place: self.pushed, weight, message });
    }

    /// Moves about `room` bytes of small calls and replies to `into`, and as many of the rest, so that neither starves
    /// the other.
    pub(super) fn take(&mut self, room: usize, into: &mut Vec<Packet>) {
        let last = self.rest.front().map_or(u64::MAX, |first| first.place + LEAD);
        self.bytes -= take(&mut self.express, last, room, into);
        let (last, from) = (self.express.front().map_or(u64::MAX, |first| first.place), into.len());
        self.bytes -= take(&mut self.rest, last, room, into);
        for Packet(message) in &into[from..] {
            if let Message::Hub { body: HubMessage::Call { id, .. } | HubMessage::TracedCall { id, .. }, .. } = message
                && let Some(count) = self.behind.get_mut(id)
            {
                *count -= 1;
                if *count == 0 {
                    self.behind.remove(id);
                }
            }
        }
    }
}

/// Moves about `room` bytes of entries whose `place` is at most `last` to `into`. Returns their estimated size.
fn take(queue: &mut VecDeque<Entry>, last: u64, room: usize, into: &mut Vec<Packet>) -> usize {
    let mut taken = 0;
    while let Some(entry) = queue.pop_front_if(|entry| taken < room && entry.place <= last) {
        taken += entry.weight;
        into.push(entry.message);
    }
    taken
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::id::HubId;

    const LARGE: usize = 500 << 10;
    const ROOM: usize = 64 << 10;

    fn call(bulk: &mut Bulk, child: &str, weight: usize) {
        let (number, id) = (bulk.pushed, ChildId::new(child).unwrap());
        let body = HubMessage::Call { number, id, sequence: 1, reply: true, payload: Bytes::new() };
        bulk.push(Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body }), weight);
    }

    /// The numbers of the calls in the order in which they are written; `u64::MAX` for any other message.
    fn written(bulk: &mut Bulk) -> Vec<u64> {
        let mut messages = Vec::new();
        while bulk.bytes() > 0 {
            bulk.take(ROOM, &mut messages);
        }
        assert!(bulk.behind.is_empty());
        let number = |Packet(message)| match message {
            Message::Hub { body: HubMessage::Call { number, .. } | HubMessage::TracedCall { number, .. }, .. } => {
                number
            }
            _ => u64::MAX,
        };
        messages.into_iter().map(number).collect()
    }

    #[test]
    fn small_calls_overtake_only_other_children() {
        let mut bulk = Bulk::default();
        for (child, weight) in [("a", LARGE), ("b", LARGE), ("a", 64), ("c", 64), ("c", LARGE), ("c", 64)] {
            call(&mut bulk, child, weight);
        }
        assert_eq!(written(&mut bulk), [3, 0, 1, 2, 4, 5]);
    }

    #[test]
    fn traced_calls_keep_their_order_with_plain_ones() {
        let mut bulk = Bulk::default();
        let trace = crate::driver::TraceContext::new([1; 16], [1; 8], 1, "").unwrap().to_wire();
        let id = ChildId::new("a").unwrap();
        let body = HubMessage::TracedCall { number: 0, id, sequence: 1, reply: true, payload: Bytes::new(), trace };
        bulk.push(Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body }), LARGE);
        call(&mut bulk, "a", 64);
        assert_eq!(written(&mut bulk), [0, 1]);
    }

    #[test]
    fn a_goodbye_stays_behind_all_small_calls() {
        let mut bulk = Bulk::default();
        (0..100).for_each(|_| call(&mut bulk, "a", SMALL));
        bulk.push(Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body: HubMessage::Bye }), 64);
        assert!(written(&mut bulk).is_sorted());
    }

    #[test]
    fn overtaken_calls_stay_within_duplicate_window() {
        let mut bulk = Bulk::default();
        (0..16).for_each(|_| call(&mut bulk, "large", LARGE));
        (0..20_000).for_each(|_| call(&mut bulk, "small", 64));
        let late = (0..).zip(written(&mut bulk)).map(|(at, number): (u64, _)| at.saturating_sub(number)).max();
        assert!(late.is_some_and(|late| (1_000..4_096).contains(&late)), "{late:?}");
    }
}

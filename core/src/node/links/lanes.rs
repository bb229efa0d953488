//! The order in which a link writes its messages, apart from probes.
//!
//! | queue | overtakes | share of a full link |
//! |---|---|---|
//! | the hub's lane | all others | equal to that of states |
//! | the lane of states | mail | equal to that of the hub |
//! | small mail | states, and the other mail, unless that is for the same child | a seventh of those two together |
//! | other mail | nothing | the same |
//!
//! No message overtakes the hub's lane, so a call never arrives before the news that its sender had. A message that
//! overtakes nothing shows that all earlier ones have arrived. A link of protocol 10 has only the last queue.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::driver::{Lane, Packet};
use crate::id::ChildId;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, MailRequest, Message, WireCall};
use crate::wire::v10::backlog::lacks_lanes;

/// The maximum size of small mail, in bytes.
const MAX_SMALL_BYTES: usize = 8 << 10;
/// The maximum number of places by which small mail overtakes other mail. A receiver treats a call as a duplicate if it
/// arrives after 4,096 later calls.
const MAX_OVERTAKES: u64 = 2_048;
/// While the other lanes fill the link, each queue of mail gets one byte for this many of theirs.
const BYTES_PER_MAIL_BYTE: usize = 7;
/// If the socket needs this long for a full batch of messages, the link counts as slow for [`SLOW_SPAN`].
const SLOW_WRITE: Duration = Duration::from_millis(20);
const SLOW_SPAN: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Hub,
    State,
    SmallMail,
    Mail,
}

#[derive(Debug)]
pub(super) struct Lanes {
    version: u16,
    /// One queue for each [`Class`].
    queues: [Queue; 4],
    /// How many messages for each child are in the queue of other mail.
    mail_for: BTreeMap<ChildId, usize>,
    /// The estimated bytes in each [`Lane`].
    bytes: [usize; 4],
    pushed: u64,
    /// When the last call of `take` has filled its room.
    filled_at: Option<Time>,
    slow_until: Time,
}

#[derive(Debug, Default)]
struct Queue {
    entries: VecDeque<Entry>,
    /// The encoded first message, and how many of its bytes have been sent as parts.
    partly_sent: Option<(Bytes, usize)>,
    /// How many bytes of mail may go although other lanes wait. A large message overdraws this.
    credit: isize,
}

#[derive(Debug)]
struct Entry {
    position: u64,
    queued_at: Time,
    lane: Lane,
    weight: usize,
    message: Packet,
}

impl Entry {
    /// Shortens a call's timeout by its wait so far. Returns false if its sender has given up.
    fn update_timeout(&mut self, now: Time) -> bool {
        let (Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. }) =
            &mut self.message.0
        else {
            return true;
        };
        let HubMessage::Call(WireCall { timeout_ms: Some(left), .. }) = body else { return true };

        let waited = u32::try_from(now.0.saturating_sub(self.queued_at.0) / 1_000).unwrap_or(u32::MAX);
        *left = left.saturating_sub(waited);
        *left > 0 || waited == 0
    }
}

impl Lanes {
    pub(super) fn new(version: u16) -> Self {
        Self {
            version,
            queues: Default::default(),
            mail_for: BTreeMap::new(),
            bytes: [0; 4],
            pushed: 0,
            filled_at: None,
            slow_until: Time::ZERO,
        }
    }

    /// The estimated size of the messages in a lane.
    pub(super) fn bytes_in(&self, lane: Lane) -> usize {
        self.bytes[lane as usize]
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.version);
    }

    pub(super) fn push(&mut self, now: Time, lane: Lane, message: Packet, weight: usize) {
        let class = match lane {
            _ if lacks_lanes(self.version) => Class::Mail,
            Lane::Probe | Lane::Hub => Class::Hub,
            Lane::State => Class::State,
            Lane::Mail if weight <= MAX_SMALL_BYTES && self.may_overtake_mail(&message) => Class::SmallMail,
            Lane::Mail => Class::Mail,
        };
        if class == Class::Mail
            && let Some(id) = child_of(&message)
        {
            *self.mail_for.entry(id.clone()).or_default() += 1;
        }

        self.pushed += 1;
        self.bytes[lane as usize] += weight;
        let entry = Entry { position: self.pushed, queued_at: now, lane, weight, message };
        self.queues[class as usize].entries.push_back(entry);
    }

    fn may_overtake_mail(&self, message: &Packet) -> bool {
        let Message::Hub { body, .. } = &message.0 else { return false };
        match body {
            // Replies have no order among themselves.
            HubMessage::CallReply { .. } => true,
            // Its reply shows that the link has carried all earlier messages.
            HubMessage::Mail { request: MailRequest::Flush, .. } => false,
            _ => child_of(message).is_some_and(|id| !self.mail_for.contains_key(id)),
        }
    }

    /// Moves the next messages to `into`: about `room` bytes of each queue, unless its share is less. Call it as soon as
    /// the socket has taken the last ones.
    pub(super) fn take(&mut self, now: Time, room: usize, into: &mut Vec<Packet>) {
        if self.filled_at.take().is_some_and(|at| now.since(at) >= SLOW_WRITE) {
            self.slow_until = now + SLOW_SPAN;
        }
        if self.bytes() == 0 {
            return;
        }

        let ahead =
            self.take_from(Class::Hub, now, room, room, into) + self.take_from(Class::State, now, room, room, into);
        let is_link_full = self.first_position(Class::Hub).min(self.first_position(Class::State)) < u64::MAX;

        let mut taken = ahead;
        for class in [Class::SmallMail, Class::Mail] {
            let earned = self.queues[class as usize]
                .credit
                .saturating_add_unsigned(ahead / BYTES_PER_MAIL_BYTE);
            let credit = if is_link_full {
                earned.min(room.cast_signed())
            } else {
                room.cast_signed()
            };

            let sent = self.take_from(class, now, credit.try_into().unwrap_or(0), room, into);
            self.queues[class as usize].credit = credit.saturating_sub_unsigned(sent);
            taken += sent;
        }

        self.filled_at = (taken >= room).then_some(now);
    }

    /// Takes messages from one queue until they have `limit` bytes, or the next must wait. Returns their size.
    fn take_from(&mut self, class: Class, now: Time, limit: usize, room: usize, into: &mut Vec<Packet>) -> usize {
        let mut taken = 0;
        while taken < limit && self.may_go(class) {
            let queue = &mut self.queues[class as usize];
            let Some(first) = queue.entries.front_mut() else { break };

            if queue.partly_sent.is_none() {
                if !first.update_timeout(now) {
                    self.pop(class);
                    continue;
                }

                // Parts cost copies, so only a slow link has them.
                if now < self.slow_until && first.weight > 2 * room && class != Class::Hub {
                    let mut encoded = Vec::with_capacity(first.weight);
                    if first.message.encode(self.version, &mut encoded).is_ok() {
                        queue.partly_sent = Some((encoded.into(), 0));
                    }
                }
            }

            if let Some(part) = queue.next_part(room, class == Class::State) {
                taken += part.0.weight();
                into.push(part);
                if queue.partly_sent.is_none() {
                    self.pop(class);
                }
            } else if let Some(entry) = self.pop(class) {
                taken += entry.weight;
                into.push(entry.message);
            }
        }
        taken
    }

    /// Whether a queue has a message that need not wait for an earlier one.
    fn may_go(&self, class: Class) -> bool {
        let position = self.first_position(class);
        let precedes = |other| position < self.first_position(other);
        position < u64::MAX
            && match class {
                Class::Hub => true,
                Class::State => precedes(Class::Hub),
                Class::SmallMail => {
                    precedes(Class::Hub) && position <= self.first_position(Class::Mail).saturating_add(MAX_OVERTAKES)
                }
                Class::Mail => precedes(Class::Hub) && precedes(Class::State) && precedes(Class::SmallMail),
            }
    }

    /// `u64::MAX` for an empty queue.
    fn first_position(&self, class: Class) -> u64 {
        self.queues[class as usize]
            .entries
            .front()
            .map_or(u64::MAX, |first| first.position)
    }

    fn pop(&mut self, class: Class) -> Option<Entry> {
        let entry = self.queues[class as usize].entries.pop_front()?;
        self.bytes[entry.lane as usize] -= entry.weight;

        if class == Class::Mail
            && let Some(id) = child_of(&entry.message)
            && let Some(count) = self.mail_for.get_mut(id)
        {
            *count -= 1;
            if *count == 0 {
                self.mail_for.remove(id);
            }
        }
        Some(entry)
    }
}

impl Queue {
    /// The next `room` bytes of the first message, if that is being sent in parts.
    fn next_part(&mut self, room: usize, is_state: bool) -> Option<Packet> {
        let (whole, from) = self.partly_sent.take()?;
        let to = whole.len().min(from + room);
        let offset = u32::try_from(from).ok()?;
        let bytes = whole.slice(from..to);

        let is_last = to == whole.len();
        self.partly_sent = (!is_last).then_some((whole, to));
        Some(Packet(Message::Part { is_state, offset, bytes, is_last }))
    }
}

/// The child whose mail this message belongs to.
fn child_of(Packet(message): &Packet) -> Option<&ChildId> {
    match message {
        Message::Hub { body: HubMessage::Call(WireCall { id, .. }) | HubMessage::Mail { id, .. }, .. } => Some(id),
        Message::Hub { body: HubMessage::StartOnce { spec, .. }, .. } => Some(&spec.id),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

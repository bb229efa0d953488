//! Urgent incoming messages of a link, such as probes and lease requests, which bypass the driver's input queue.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use process_hub_core::driver::Packet;
use process_hub_core::id::Member;

/// The most urgent messages queued per link. Further ones go through the normal queue.
const MAX_QUEUED: usize = 256;

/// If at least this many bytes arrive from a peer between two checks by the driver, the peer counts as having a
/// backlog: more data may be on its way.
const BACKLOG_BYTES: usize = 1_024;

/// How much a peer has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Light,
    /// The peer has sent so much that its pings may be waiting behind other data.
    Backlog,
}

/// The urgent messages of one link. The link's reader adds them, and the driver takes them in each iteration of its
/// loop.
#[derive(Debug, Default)]
pub(crate) struct Urgent {
    messages: Mutex<Vec<Packet>>,
    /// How many bytes have arrived since the driver last checked.
    received_bytes: AtomicUsize,
    /// Whether the reader is waiting for room in the driver's queue. It reads nothing meanwhile, so the peer must not
    /// count as silent.
    is_reader_blocked: AtomicBool,
}

impl Urgent {
    pub(crate) fn record_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes, Ordering::AcqRel);
    }

    pub(crate) fn set_reader_blocked(&self, held_up: bool) {
        self.is_reader_blocked.store(held_up, Ordering::Release);
        self.record_received(1);
    }

    /// Moves the urgent messages out of `messages`, as far as there is room. Returns whether there were any.
    pub(crate) fn extract_urgent(&self, messages: &mut Vec<Packet>) -> bool {
        if !messages.iter().any(Packet::is_urgent) {
            return false;
        }
        let mut urgent = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        let mut room = MAX_QUEUED.saturating_sub(urgent.len());
        urgent.extend(messages.extract_if(.., |message| {
            let fits = room > 0 && message.is_urgent();
            room -= usize::from(fits);
            fits
        }));
        true
    }

    /// Takes the urgent messages, in order of arrival.
    pub(crate) fn take(&self) -> Vec<Packet> {
        std::mem::take(&mut *self.messages.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The peer's activity since the last call. `None` if no bytes have arrived and the reader is not waiting for room
    /// in the driver's queue.
    pub(crate) fn take_activity(&self) -> Option<Activity> {
        let bytes = self.received_bytes.swap(0, Ordering::AcqRel);
        let is_backlog = bytes >= BACKLOG_BYTES || self.is_reader_blocked.load(Ordering::Acquire);
        if is_backlog { Some(Activity::Backlog) } else { (bytes > 0).then_some(Activity::Light) }
    }
}

/// The members whose links have urgent messages, so that the driver need not check every link in every iteration of its
/// loop.
#[derive(Debug, Default)]
pub(crate) struct UrgentMembers(Mutex<BTreeSet<Member>>);

impl UrgentMembers {
    pub(crate) fn add(&self, member: &Member) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(member.clone());
    }

    pub(crate) fn take(&self) -> Option<BTreeSet<Member>> {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (!members.is_empty()).then(|| std::mem::take(&mut *members))
    }
}

#[cfg(test)]
mod tests {
    use process_hub_core::id::{Boot, HubId, NodeId};
    use process_hub_core::internals::{HubMessage, Message};

    use super::*;

    fn work() -> Packet {
        Packet(Message::Hub { hub: HubId::new("demo").unwrap(), body: HubMessage::Bye })
    }

    fn refused() -> Packet {
        Packet(Message::Refused { member: Member { node: NodeId::new("n1").unwrap(), boot: Boot(1) } })
    }

    #[test]
    fn urgent_messages_overtake_normal_ones() {
        let urgent = Urgent::default();
        let mut messages = vec![work(), Packet::KEEPALIVE, work(), refused()];
        assert!(urgent.extract_urgent(&mut messages));
        assert_eq!(messages, [work(), work()]);
        assert_eq!(urgent.take(), [Packet::KEEPALIVE, refused()]);
        assert!(!urgent.extract_urgent(&mut messages) && urgent.take().is_empty());
    }

    #[test]
    fn excess_urgent_messages_stay_in_order() {
        let urgent = Urgent::default();
        let mut messages = vec![Packet::KEEPALIVE; MAX_QUEUED + 3];
        urgent.extract_urgent(&mut messages);
        assert_eq!((urgent.take().len(), messages.len()), (MAX_QUEUED, 3));
    }

    #[test]
    fn blocked_reader_keeps_its_peer_alive() {
        let urgent = Urgent::default();
        let twice = || [urgent.take_activity(), urgent.take_activity()];
        urgent.record_received(5);
        assert_eq!(twice(), [Some(Activity::Light), None]);
        urgent.record_received(BACKLOG_BYTES);
        assert_eq!(twice(), [Some(Activity::Backlog), None]);
        urgent.set_reader_blocked(true);
        assert_eq!(twice(), [Some(Activity::Backlog); 2]);
        urgent.set_reader_blocked(false);
        assert_eq!(twice(), [Some(Activity::Light), None]);
    }
}

//! Urgent incoming messages of a link, such as probes and lease requests, which bypass the driver's input queue.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use process_hub_core::__private::Pulse;
use process_hub_core::driver::Packet;
use process_hub_core::id::Member;

/// The most urgent messages queued per link. Further ones go through the normal queue.
const MAX_QUEUED: usize = 256;

/// The urgent messages of one link. The link's reader adds them, and the driver takes them in each iteration of its
/// loop.
#[derive(Debug, Default)]
pub(crate) struct Urgent {
    messages: Mutex<Vec<Packet>>,
    pulse: Mutex<Pulse>,
}

impl Urgent {
    pub(crate) fn pulse(&self) -> MutexGuard<'_, Pulse> {
        self.pulse.lock().unwrap_or_else(PoisonError::into_inner)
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
}

/// The members whose links have urgent messages, so that the driver need not check every link in every iteration of its
/// loop.
#[derive(Debug, Default)]
pub(crate) struct UrgentMembers(Mutex<BTreeSet<Member>>);

impl UrgentMembers {
    /// Returns whether the member is the first, so that the driver must be woken.
    pub(crate) fn add(&self, member: &Member) -> bool {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        members.insert(member.clone()) && members.len() == 1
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
}

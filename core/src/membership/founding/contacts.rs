//! Decides whether a joining node must search for longer, because of the peers that it has met.
//!
//! A hub founds a cluster if it has no active peer when its search ends. The hub does not remember a peer whose link
//! has broken meanwhile.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use super::{BROKEN_LINK_TTL, SearchReason};
use crate::api::status::{MemberInfo, MemberState};
use crate::driver::{DialFailure, Input, LinkEvent, SearchEvent};
use crate::id::{HubId, Member};
use crate::time::Time;
use crate::util::small_map::SmallMap;

const SEARCH_PERIOD: Duration = SearchEvent::PERIOD;
/// A peer sends its hello when the link opens. A frame that arrives this much later shows that no hello is stuck.
const HELLO_WAIT: Duration = Duration::from_millis(500);
/// Replaces [`HELLO_WAIT`] for a peer that was in the view, or whose link keeps closing: the nodes may first have to
/// revive each other. If the peer stays out of the view for this long over a working link, it does not serve the hub.
const STEADY_LINK_WAIT: Duration = Duration::from_secs(5);
/// A starved node may stall in every round of its search, and must still finish.
const MAX_STALLS: u8 = 3;

/// The state of the search, for as long as a hub is joining.
#[derive(Debug)]
pub(crate) struct Contacts {
    /// The earliest time at which the search can end.
    search_ends_at: Time,
    /// The peers that may have a registry which this node lacks. Each end of the search drops all but members.
    contacts: SmallMap<Member, Contact>,
    /// Whether the node has stalled since the search began or was last extended.
    has_stalled: bool,
    stalls_left: u8,
}

#[derive(Debug)]
struct Contact {
    /// The joining hubs whose registries the peer has had.
    hubs_with_registry: BTreeSet<HubId>,
    link: Link,
    /// How often the link has closed. Once is normal, when two nodes dial each other at the same time.
    link_loss_count: u8,
    /// When the link last opened or closed, or the peer was last in the view.
    since: Time,
}

#[derive(Debug)]
enum Link {
    Open,
    Down,
    /// The peer's address refuses connections, so its process has probably ended.
    Refused,
}

impl Contact {
    fn is_active(&self) -> bool {
        !self.hubs_with_registry.is_empty()
    }

    /// Whether a frame that arrives now shows that the peer has no registry for this node.
    fn is_hello_wait_over(&self, now: Time) -> bool {
        now.since(self.since)
            >= if self.is_active() || self.link_loss_count > 1 {
                STEADY_LINK_WAIT
            } else {
                HELLO_WAIT
            }
    }

    fn search_reason(&self, now: Time, info: &MemberInfo) -> Option<SearchReason> {
        let age = now.since(self.since);
        match self.link {
            // A member that was met through a relay is lost without a link that closes.
            Link::Open if !self.is_active() || info.state != MemberState::Down => Some(SearchReason::Meeting),
            Link::Down if !self.is_active() => {
                (age < BROKEN_LINK_TTL).then(|| SearchReason::BrokenLink(info.addr.clone()))
            }
            Link::Open | Link::Down => Some(SearchReason::LostMember(info.addr.clone())),
            // The peer may advertise a wrong address, and answer again at the one to join.
            Link::Refused => (age < SEARCH_PERIOD).then_some(SearchReason::Meeting),
        }
    }
}

impl Contacts {
    pub(crate) fn new(ends: Time) -> Self {
        Self {
            search_ends_at: ends,
            contacts: SmallMap::new(),
            has_stalled: false,
            stalls_left: MAX_STALLS,
        }
    }

    /// Records that `member` can send the registry of a joining hub.
    pub(crate) fn record_registry(&mut self, now: Time, member: Member, hub: &HubId) {
        let contact = self.contact(now, member);
        contact.hubs_with_registry.insert(hub.clone());
        contact.since = now;
    }

    /// Forgets the registries of the hubs that search no more. A member of such a hub must not hold up the other hubs.
    pub(crate) fn keep_hubs(&mut self, searches: impl Fn(&HubId) -> bool) {
        for contact in self.contacts.values_mut() {
            contact.hubs_with_registry.retain(&searches);
        }
    }

    /// Applies an input that the node is about to get.
    pub(crate) fn observe(&mut self, now: Time, input: &Input, members: impl FnOnce() -> Vec<MemberInfo>) {
        match input {
            // If the search is over and the hub is still joining, it waits for something else, such as the nodes that
            // went down with this one. A new peer must not prolong that.
            Input::Link(LinkEvent::Up { member, .. })
                if now < self.search_ends_at || self.contacts.contains_key(member) =>
            {
                let contact = self.contact(now, member.clone());
                contact.link = Link::Open;
                contact.since = now;
            }
            Input::Link(LinkEvent::Down { member }) => {
                let contact = self.contact(now, member.clone());
                contact.link = Link::Down;
                contact.since = now;
                contact.link_loss_count = contact.link_loss_count.saturating_add(1);
            }
            Input::Link(LinkEvent::Failed { addr, reason: DialFailure::Refused, .. }) => {
                for info in members().iter().filter(|info| info.addr == *addr) {
                    if let Some(contact) = self.contacts.get_mut(&info.member) {
                        contact.link = Link::Refused;
                    }
                }
            }
            Input::Search(SearchEvent::Stalled) => self.has_stalled = true,
            Input::Message { from, .. } | Input::Frame { from, .. }
                if self.contacts.get(from).is_some_and(|contact| contact.is_hello_wait_over(now)) =>
            {
                self.contacts.remove(from);
            }
            _ => {}
        }
    }

    fn contact(&mut self, now: Time, member: Member) -> &mut Contact {
        self.contacts.entry(member).or_insert(Contact {
            hubs_with_registry: BTreeSet::new(),
            link: Link::Open,
            link_loss_count: 0,
            since: now,
        })
    }

    /// Whether a hub may end its search in a step at `now`.
    pub(crate) fn may_end_search(&self, now: Time) -> bool {
        now >= self.search_ends_at
    }

    /// The strongest reason to search on. Forgets the peers that have left, have restarted, or give no such reason.
    pub(crate) fn search_reason(&mut self, now: Time, members: &[MemberInfo]) -> Option<SearchReason> {
        let mut strongest = (self.has_stalled && self.stalls_left > 0).then_some(SearchReason::Stall);
        self.contacts.retain(|member, contact| {
            let info = members
                .iter()
                .find(|info| info.member == *member && info.state != MemberState::Left);
            let reason = info.and_then(|info| contact.search_reason(now, info));
            let stays = reason.is_some();
            strongest = strongest.take().max(reason);
            stays
        });

        strongest
    }

    /// Records that the search has been extended.
    pub(crate) fn record_extension(&mut self, now: Time) {
        self.stalls_left = self.stalls_left.saturating_sub(u8::from(self.has_stalled));
        self.search_ends_at = now + SEARCH_PERIOD;
        self.has_stalled = false;
    }
}

#[cfg(test)]
mod tests;

//! Tracks which member listens at which address, so that when a host name is resolved again, this node dials only the
//! nodes to which it has no link yet. An address behind which there may be further nodes is left to the
//! [survey](super::survey()).

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use litemap::LiteMap;
use process_hub_core::__private::choice::Listener;
use process_hub_core::id::{Addr, Member, NodeId};

use crate::links::LinkId;

/// How many addresses of ended links are remembered. They only choose the level of a log line.
const MAX_FORMER_ADDRESSES: usize = 256;

/// The listening addresses that this node has learned from its links.
#[derive(Debug)]
pub(crate) struct Addresses {
    local: NodeId,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    links: LiteMap<LinkId, Member>,
    listeners: LiteMap<Addr, Member>,
    /// The addresses of the members whose links have ended, oldest first.
    former: VecDeque<Addr>,
    running_lookups: BTreeSet<Addr>,
}

impl Addresses {
    /// Creates the table with `own`, the addresses of the `local` node.
    pub(crate) fn new(local: &Member, own: impl IntoIterator<Item = Addr>) -> Self {
        let mut state = State::default();
        for addr in own {
            state.listeners.insert(addr, local.clone());
        }
        Self { local: local.node.clone(), state: Mutex::new(state) }
    }

    /// Records that `member` answered at `addr`.
    pub(crate) fn record_answer(&self, addr: &Addr, member: &Member) {
        let mut state = self.state();
        state.listeners.insert(addr.clone(), member.clone());
    }

    /// Forgets which member answered at `addr`.
    pub(crate) fn forget(&self, addr: &Addr) {
        self.state().listeners.remove(addr);
    }

    /// Records an open link to `member`, which advertises `addr`.
    pub(crate) fn link_up(&self, link: LinkId, member: &Member, addr: &Addr) {
        let mut state = self.state();
        state.links.insert(link, member.clone());
        state.listeners.insert(addr.clone(), member.clone());
    }

    pub(crate) fn link_down(&self, link: LinkId) {
        let mut state = self.state();
        let State { links, listeners, former, .. } = &mut *state;
        links.remove(&link);

        let is_gone = |member: &Member| member.node != self.local && !links.values().any(|linked| linked == member);
        for (addr, _) in listeners.iter().filter(|(_, member)| is_gone(member)) {
            former.retain(|earlier| earlier != addr);
            former.push_back(addr.clone());
        }
        former.drain(..former.len().saturating_sub(MAX_FORMER_ADDRESSES));

        // Forget the addresses of members without a link: another node may listen there next.
        listeners.retain(|_, member| !is_gone(member));
    }

    /// Whether this node has had a link with a member at `addr`.
    pub(crate) fn has_met_member_at(&self, addr: &Addr) -> bool {
        let state = self.state();
        state.former.contains(addr) || state.listeners.get(addr).is_some_and(|member| member.node != self.local)
    }

    /// Whether `addr` belongs to this node or to a linked member. `None` if it is worth dialling.
    pub(crate) fn listener(&self, addr: &Addr) -> Option<Listener> {
        let state = self.state();
        let member = state.listeners.get(addr)?;
        if member.node == self.local {
            return Some(Listener::Myself);
        }
        state.links.values().any(|linked| linked == member).then_some(Listener::Linked)
    }

    pub(crate) fn is_linked(&self, member: &Member) -> bool {
        self.state().links.values().any(|linked| linked == member)
    }

    pub(crate) fn has_link(&self) -> bool {
        !self.state().links.is_empty()
    }

    /// Marks a DNS look-up of `addr` as running, or returns `None` if one already is. This keeps look-ups from piling
    /// up: they may take a long time, and cannot always be cancelled.
    pub(crate) fn begin_lookup(&self, addr: &Addr) -> Option<LookupGuard<'_>> {
        self.state()
            .running_lookups
            .insert(addr.clone())
            .then(|| LookupGuard { addresses: self, addr: addr.clone() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard that marks a DNS look-up as running until the guard is dropped.
#[derive(Debug)]
pub(crate) struct LookupGuard<'a> {
    addresses: &'a Addresses,
    addr: Addr,
}

impl Drop for LookupGuard<'_> {
    fn drop(&mut self) {
        self.addresses.state().running_lookups.remove(&self.addr);
    }
}

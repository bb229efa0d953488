//! Opens links to other members, and reopens them.

use alloc::vec::Vec;
use core::time::Duration;

use foca::State;
use smol_str::SmolStr;

use super::identity::Id;
use super::{Due, Fact, Membership};
use crate::driver::{DialFailure, LinkEvent};
use crate::id::{Addr, Boot, Member, NodeId};
use crate::protocol::Message;
use crate::time::Time;

/// The redial interval for an alias: a second address of a member that is linked already.
const ALIAS: Duration = Duration::from_secs(30);

/// How many dials of a seed address must reach this node itself before the address is redialled only at the slow
/// `ALIAS` interval.
const OFTEN: u32 = 8;

/// If a peer already knows this node's boot (incarnation number), how long this node waits for another link that
/// explains it. Without such a link, the node assumes that an earlier incarnation used the same boot.
const DOUBT: Duration = Duration::from_millis(100);

pub(super) const RAISED: &str = "one end of this link goes on under a higher boot";
pub(super) const OUTLIVED: &str = "a later life of this name is known";

impl Membership {
    /// Handles a link event from the driver, such as an opened or closed link or a failed dial.
    pub(crate) fn link(&mut self, now: Time, event: LinkEvent, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.left {
            return;
        }
        match event {
            LinkEvent::Up { member, addr, dialled, known } => self.linked(member, addr, dialled, known, facts),
            LinkEvent::Down { member } => {
                if self.names.has_link(&member) {
                    self.unlink(&member.node, facts);
                }
            }
            LinkEvent::Failed { addr, reason, node } => self.dial_failed(&addr, reason, node, facts),
            // A process or its proxy is there, as after a rejection, so no member becomes suspect.
            LinkEvent::Unanswered { addr } => self.dial_failed(&addr, DialFailure::Rejected, None, facts),
            LinkEvent::Congested { member } => facts.push(Fact::Congested(member)),
            LinkEvent::Drained { member } => facts.push(Fact::Drained(member)),
        }
        self.settle(facts);
        self.report_change(facts);
    }

    /// Handles a report that another node knows a later incarnation of this node's name: raises this node's boot
    /// (incarnation number) above `known`.
    pub(crate) fn outlived(&mut self, now: Time, known: Boot, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.left || known < self.me.boot {
            return;
        }
        self.raise(known, facts);
        self.settle(facts);
        self.report_change(facts);
    }

    /// Dials each known node that has no link or has left, now: it may have restarted since.
    pub(crate) fn dial_absent(&mut self, now: Time) {
        self.advance_clock(now);
        for (_, name) in self.names.iter().filter(|(_, name)| name.link.is_none() || name.id.has_left()) {
            if name.id.addr != self.addr && !name.is_hidden() {
                self.sought.insert(name.id.addr.clone());
                self.dials.at(&name.id.addr, self.now, &mut self.queue);
            }
        }
    }

    /// Whether a dial of [`Membership::dial_absent`] has neither failed nor led to a link yet.
    pub(crate) fn is_dialling_absent(&self) -> bool {
        !self.sought.is_empty()
    }

    /// Records that a frame arrived on the link to `from`.
    pub(crate) fn frame_received(&mut self, now: Time, from: &Member, message: &Message) {
        self.advance_clock(now);
        if let Some(link) = self.names.link_mut(from) {
            (link.received, link.awaited) = (self.now, None);
            link.owes |= message.is_for_hubs();
        }
    }

    fn linked(
        &mut self,
        member: Member,
        addr: Addr,
        dialled: Option<Addr>,
        known: Option<Boot>,
        facts: &mut Vec<Fact>,
    ) {
        let id = Id::new(&member, &addr);
        if let Some(reason) = self.rejection_reason(&id, known) {
            facts.push(Fact::Hangup { member, reason: SmolStr::new_static(reason) });
            if let Some(dialled) = dialled {
                self.dials.failed(&dialled, None, self.now, &mut self.queue);
            }
            return;
        }
        self.drop_link(&member.node, facts);
        self.dials.linked(&addr, &mut self.queue);
        if let Some(alias) = dialled.as_ref().filter(|dialled| **dialled != addr) {
            self.dials.linked(alias, &mut self.queue);
            self.dials.answered(alias, &member.node);
        }
        if self.names.get(&member.node).is_some_and(|name| name.id.boot > member.boot) {
            // Close the link to this outdated incarnation. The handshake has shown the peer that a later incarnation is
            // known, so it will reconnect with a higher boot number.
            let reason = SmolStr::new_static(OUTLIVED);
            facts.push(Fact::Hangup { member, reason });
            self.dials.failed(&addr, None, self.now, &mut self.queue);
            return;
        }
        match known {
            Some(known) if known > self.me.boot => {
                facts.push(Fact::Hangup { member, reason: SmolStr::new_static(RAISED) });
                self.dials.at(&addr, self.now, &mut self.queue);
                return self.raise(known, facts);
            }
            Some(known) if known == self.me.boot => self.doubt(),
            _ => self.introduce(facts),
        }
        self.sought.retain(|sought| *sought != addr && Some(sought) != dialled.as_ref());
        if let Some(name) = self.names.get_mut(&member.node) {
            name.linked(member.boot, self.now);
            if let Some(since) = name.expected.take() {
                self.meeting.link_opened(self.now, since);
            }
            if name.id.addr != addr {
                name.id.addr = addr;
                self.changed = true;
            }
        }
        // Report the peer as alive. `id` has generation 0, so this revives no member that is down, but it makes a new
        // incarnation known at once.
        self.swim.apply(id, 0, State::Alive);
        self.settle(facts);
        facts.push(Fact::LinkUp(member.clone()));
        self.greet(&member.node);
        if !self.beating {
            self.beating = true;
            self.queue.push(self.now + self.config.keepalive / 2, Due::Beat);
        }
    }

    /// The reason to reject a link, if any. If there is none, this records the peer's name.
    fn rejection_reason(&mut self, id: &Id, known: Option<Boot>) -> Option<&'static str> {
        if id.node == self.me.node {
            return Some("this is the name of the node at this end");
        }
        if id.boot > Boot::MAX || known.is_some_and(|known| known > Boot::MAX) {
            return Some("a boot is less than 2^62");
        }
        if known == Some(Boot::MAX) && self.me.boot < Boot::MAX {
            return Some("a life of this node's name is known above which there can be none");
        }
        if id.addr.is_empty() || id.addr.len() > 256 || id.addr.chars().any(char::is_control) {
            return Some("an address is 1 to 256 bytes without control characters");
        }
        if !self.learn(id) {
            return Some("the cluster is full");
        }
        None
    }

    /// Adds a name if it is new, and evicts another if the table is full. Returns whether the name is now known.
    pub(super) fn learn(&mut self, id: &Id) -> bool {
        if self.names.get(&id.node).is_some() {
            return true;
        }
        if !self.names.has_room() {
            let Some(other) = self.names.eviction_candidate(self.now) else { return false };
            self.swim.forget(&other);
            self.names.forget(&other);
        }
        self.names.learn(id.clone(), self.now);
        self.changed = true;
        true
    }

    /// Starts a timer because a peer already knows this node's boot (incarnation number). The peer may have learned it
    /// from a node whose link the driver has not reported yet. If no such link appears in time, an earlier incarnation
    /// used the same boot.
    fn doubt(&mut self) {
        if !self.introduced && !self.doubtful {
            self.doubtful = true;
            self.queue.push(self.now + DOUBT, Due::Doubt);
        }
    }

    /// Whether this node may be about to raise its boot. Its peers would take that for a crash, so until the doubt ends
    /// its hubs must get no message, or they might join and start children.
    pub(crate) fn doubts_boot(&self) -> bool {
        self.doubtful && !self.introduced
    }

    /// Records a link to a peer that did not know this node's boot. That ends any doubt, so the hubs repeat their
    /// hellos on the other links.
    fn introduce(&mut self, facts: &mut Vec<Fact>) {
        if self.doubts_boot() {
            facts.extend(self.linked_members().map(Fact::DoubtEnded));
        }
        self.introduced = true;
    }

    /// Handles the timer that `doubt` started: raises this node's boot (incarnation number), unless a new link has
    /// explained why a peer already knew it.
    pub(super) fn resolve_doubt(&mut self, facts: &mut Vec<Fact>) {
        self.doubtful = false;
        if !self.introduced {
            self.raise(self.me.boot, facts);
        }
    }

    /// Raises this node's boot (incarnation number) above `known`, if possible, and reopens its links. Each incarnation
    /// adds a different amount, so that two which rise above the same boot do not collide.
    pub(super) fn raise(&mut self, known: Boot, facts: &mut Vec<Fact>) {
        let above = |by: u64| Some(Boot(known.0.checked_add(by)?)).filter(|boot| *boot <= Boot::MAX);
        let Some(boot) = above(1 + self.stride).or_else(|| above(1)) else { return };
        self.me.boot = boot;
        self.changed = true;
        facts.push(Fact::Raised(boot));
        let linked: Vec<Member> = self.linked_members().collect();
        for member in linked {
            self.hang_up(&member, RAISED, facts);
        }
        self.swim.become_id(Id::new(&self.me, &self.addr));
    }

    pub(crate) fn linked_members(&self) -> impl Iterator<Item = Member> {
        self.names.linked().filter_map(|(node, name)| {
            let boot = name.link.as_ref()?.boot;
            Some(Member { node: node.clone(), boot })
        })
    }

    /// Removes the link to `node`, if any, and reports `LinkDown`. Returns the peer's address and the link's age.
    fn drop_link(&mut self, node: &NodeId, facts: &mut Vec<Fact>) -> Option<(Addr, Duration)> {
        self.names.get(node)?.link.as_ref()?;
        for (_, other) in self.names.iter_mut() {
            other.proven_relay.take_if(|relay| relay == node);
        }
        let name = self.names.get_mut(node)?;
        let link = name.link.take()?;
        self.changed |= name.is_hidden();
        facts.push(Fact::LinkDown(Member { node: node.clone(), boot: link.boot }));
        Some((name.id.addr.clone(), self.now.since(link.since)))
    }

    /// Removes the link to `node` and schedules a redial, unless the node has left.
    fn unlink(&mut self, node: &NodeId, facts: &mut Vec<Fact>) {
        let Some((addr, lifetime)) = self.drop_link(node, facts) else { return };
        if self.names.get(node).is_some_and(|name| !name.id.has_left()) {
            self.dials.unlinked(&addr, lifetime, self.now, &mut self.queue);
            for alias in self.dials.aliases_of(node) {
                self.dials.later(&alias, self.now, &mut self.queue);
            }
        } else {
            self.dials.rest(&addr, self.now, &mut self.queue);
            self.dials.aliases_of(node).iter().for_each(|alias| self.dials.rest(alias, self.now, &mut self.queue));
        }
        if self.names.linked().next().is_none() {
            self.dials.hurry_seeds(self.now, &mut self.queue);
        }
    }

    /// Closes the link to `member` and schedules a redial.
    pub(super) fn hang_up(&mut self, member: &Member, reason: &'static str, facts: &mut Vec<Fact>) {
        facts.push(Fact::Hangup { member: member.clone(), reason: SmolStr::new_static(reason) });
        self.unlink(&member.node, facts);
    }

    /// Announces this node to a linked member, which answers with the members that are up.
    pub(super) fn greet(&mut self, node: &NodeId) {
        if let Some(name) = self.names.get(node) {
            self.swim.announce(name.id.clone());
        }
    }

    pub(super) fn dial(&mut self, addr: &Addr, facts: &mut Vec<Fact>) {
        let wanted = self.is_wanted(addr) || self.sought.contains(addr);
        if self.dials.due(addr, wanted, self.now, &mut self.queue) {
            facts.push(Fact::Dial { addr: addr.clone() });
        }
    }

    /// Whether to dial `addr`: it belongs to a known node without a link, or is a seed that leads to no linked node.
    fn is_wanted(&self, addr: &Addr) -> bool {
        if *addr == self.addr {
            return false;
        }
        let mut linked = false;
        for (node, name) in self.names.iter().filter(|(_, name)| name.id.addr == *addr) {
            let dials_first = name.expected.is_some() && *node < self.me.node;
            if name.link.is_none() && !name.id.has_left() && !name.is_hidden() && !dials_first {
                return true;
            }
            linked |= name.link.is_some();
        }
        linked |= self
            .dials
            .last_answerer(addr)
            .and_then(|node| self.names.get(node))
            .is_some_and(|name| name.link.is_some());
        !linked && self.dials.is_seed(addr)
    }

    fn dial_failed(&mut self, addr: &Addr, reason: DialFailure, node: Option<NodeId>, facts: &mut Vec<Fact>) {
        self.sought.remove(addr);
        let mut here = Vec::new();
        for (node, name) in self.names.iter_mut().filter(|(_, name)| name.id.addr == *addr && name.link.is_none()) {
            if matches!(reason, DialFailure::Refused | DialFailure::Unreachable) {
                facts.extend(name.end_grace());
            }
            here.push(node.clone());
        }
        match reason {
            // Keep dialling a seed that led to this node itself: it may be a DNS name for all nodes, so another node
            // may answer next time.
            DialFailure::Myself if self.dials.is_seed(addr) => {
                let often = self.dials.failures(addr) >= OFTEN;
                return self.dials.failed(addr, often.then_some(ALIAS), self.now, &mut self.queue);
            }
            DialFailure::Myself => return self.dials.is_myself(addr, &mut self.queue),
            DialFailure::Refused => here.iter().for_each(|node| self.was_refused(node, facts)),
            DialFailure::Unreachable => here.iter().for_each(|node| self.suspect(node)),
            DialFailure::Rejected | DialFailure::Duplicate => {}
        }
        // The address may have passed to another node, which is linked already.
        let another = node.as_ref().is_some_and(|node| !here.contains(node));
        let alias = reason == DialFailure::Duplicate && (here.is_empty() || another);
        if let Some(node) = node.filter(|_| alias) {
            self.dials.answered(addr, &node);
        }
        // No back-off while the node's final probes run: the link must reopen before the node is declared down, and
        // before leases expire.
        let is_urgent = reason == DialFailure::Unreachable
            && here.iter().any(|node| self.names.get(node).is_some_and(|name| name.called));
        let wait = if alias {
            Some(ALIAS)
        } else {
            is_urgent.then(|| (self.config.keepalive / 4).min(self.config.redial_max))
        };
        self.dials.failed(addr, wait, self.now, &mut self.queue);
    }
}

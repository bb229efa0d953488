//! Opens links to other members, and reopens them.

use alloc::vec::Vec;
use core::time::Duration;

use foca::State;
use smol_str::SmolStr;

use super::datagram::MAX_ADDR_LEN;
use super::identity::Id;
use super::{Due, Fact, FailureDetector};
use crate::driver::{DialFailure, LinkEvent};
use crate::id::{Addr, Boot, Member, NodeId};
use crate::time::Time;
use crate::wire::protocol::Message;

/// The redial interval for an alias: a second address of a member that is linked already.
const ALIAS_REDIAL: Duration = Duration::from_secs(30);

/// How many dials of a seed address must reach this node itself before the address is redialled only at the slow
/// `ALIAS_REDIAL` interval.
const MAX_SELF_DIALS: u32 = 8;

/// If a peer already knows this node's boot, how long this node waits for another link that explains it. Without such a
/// link, the node assumes that an earlier incarnation used the same boot.
const BOOT_CHECK_DELAY: Duration = Duration::from_millis(100);

pub(super) const REASON_BOOT_RAISED: &str = "one end of this link has raised its boot";
pub(super) const REASON_SUPERSEDED: &str = "a later incarnation of this name is known";

impl FailureDetector {
    /// Handles a link event from the driver, such as an opened or closed link or a failed dial.
    pub(crate) fn link(&mut self, now: Time, event: LinkEvent, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.has_left {
            return;
        }

        match event {
            LinkEvent::Up { member, addr, dialled, known } => self.on_link_up(member, addr, dialled, known, facts),
            LinkEvent::Down { member } => {
                if self.names.has_link(&member) {
                    self.unlink(&member.node, facts);
                }
            }
            LinkEvent::Failed { addr, reason, node } => self.dial_failed(&addr, reason, node, facts),
            // A dying process may close its links before its listener, which then resets the dial. The next dial is
            // refused, and the takeover waits for that.
            LinkEvent::Unanswered { addr } if self.dials.follows_close(&addr) => {
                self.dials
                    .record_failed_dial(&addr, Some(Duration::ZERO), self.now, &mut self.timers);
            }
            // A process or its proxy is there, as after a rejection, so no member becomes suspect.
            LinkEvent::Unanswered { addr } => self.dial_failed(&addr, DialFailure::Rejected, None, facts),
            LinkEvent::Congested { member } => facts.push(Fact::Congested(member)),
            LinkEvent::Drained { member } => facts.push(Fact::Drained(member)),
        }

        self.drain_outbox(facts);
        self.report_change(facts);
    }

    /// Handles a report that another node knows a later incarnation of this node's name: raises this node's boot above
    /// `known`.
    pub(crate) fn on_superseded(&mut self, now: Time, known: Boot, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.has_left || known < self.me.boot {
            return;
        }

        self.raise_boot(known, facts);
        self.drain_outbox(facts);
        self.report_change(facts);
    }

    /// Dials each known node that has no link or has left, now: it may have restarted since.
    pub(crate) fn dial_absent(&mut self, now: Time) {
        self.advance_clock(now);
        for (_, name) in self.names.iter().filter(|(_, name)| name.link.is_none() || name.id.has_left()) {
            if name.id.addr != self.addr && !name.is_hidden() {
                self.pending_absent_dials.insert(name.id.addr.clone());
                self.dials.schedule_at(&name.id.addr, self.now, &mut self.timers);
            }
        }
    }

    /// Whether a dial of [`FailureDetector::dial_absent`] has neither failed nor led to a link yet.
    pub(crate) fn is_dialling_absent(&self) -> bool {
        !self.pending_absent_dials.is_empty()
    }

    /// Records that a frame arrived on the link to `from`.
    pub(crate) fn frame_received(&mut self, now: Time, from: &Member, message: &Message) {
        self.advance_clock(now);
        if let Some(link) = self.names.link_mut(from) {
            link.received_at = self.now;
            link.waiting_since = None;
            link.owes_keepalive |= message.expects_frame();
        }
    }

    fn on_link_up(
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
                self.dials.record_failed_dial(&dialled, None, self.now, &mut self.timers);
            }
            return;
        }

        self.drop_link(&member.node, facts);
        self.dials.record_link_up(&addr, &mut self.timers);
        if let Some(alias) = dialled.as_ref().filter(|dialled| **dialled != addr) {
            self.dials.record_link_up(alias, &mut self.timers);
            self.dials.record_alias(alias, &member.node);
        }

        if self.names.get(&member.node).is_some_and(|name| name.id.boot > member.boot) {
            // Close the link to this outdated incarnation. The handshake has shown the peer that a later incarnation is
            // known, so it will reconnect with a higher boot number.
            let reason = SmolStr::new_static(REASON_SUPERSEDED);
            facts.push(Fact::Hangup { member, reason });
            self.dials.record_failed_dial(&addr, None, self.now, &mut self.timers);
            return;
        }

        match known {
            Some(known) if known > self.me.boot => {
                facts.push(Fact::Hangup { member, reason: SmolStr::new_static(REASON_BOOT_RAISED) });
                self.dials.schedule_at(&addr, self.now, &mut self.timers);
                return self.raise_boot(known, facts);
            }
            Some(known) if known == self.me.boot => self.begin_boot_check(),
            _ => self.confirm_boot(facts),
        }

        self.pending_absent_dials
            .retain(|sought| *sought != addr && Some(sought) != dialled.as_ref());
        if let Some(name) = self.names.get_mut(&member.node) {
            name.record_link_up(member.boot, self.now);
            if let Some(since) = name.link_expected_since.take() {
                self.link_pace.link_opened(self.now, since);
            }

            if name.id.addr != addr {
                name.id.addr = addr;
                self.has_changed = true;
            }
        }

        // Report the peer as alive. `id` has generation 0, so this revives no member that is down, but it makes a new
        // incarnation known at once.
        self.swim.apply(id, 0, State::Alive);
        self.drain_outbox(facts);
        facts.push(Fact::LinkUp(member.clone()));
        self.greet(&member.node);

        if !self.is_keepalive_scheduled {
            self.is_keepalive_scheduled = true;
            self.timers.push(self.now + self.config.keepalive / 2, Due::KeepAlive);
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
            return Some("a peer knows this name at the highest incarnation");
        }
        if id.addr.is_empty() || id.addr.len() > MAX_ADDR_LEN || id.addr.chars().any(char::is_control) {
            return Some("an address is 1 to 256 bytes without control characters");
        }
        if !self.learn_name(id) {
            return Some("the cluster is full");
        }

        None
    }

    /// Adds a name if it is new, and evicts another if the table is full. Returns whether the name is now known.
    pub(super) fn learn_name(&mut self, id: &Id) -> bool {
        if self.names.get(&id.node).is_some() {
            return true;
        }

        if !self.names.has_room() {
            let Some(other) = self.names.eviction_candidate(self.now) else { return false };
            self.swim.forget(&other);
            self.names.forget(&other);
        }

        self.names.learn(id.clone(), self.now);
        self.has_changed = true;
        true
    }

    /// Starts a timer because a peer already knows this node's boot. The peer may have learned it from a node whose
    /// link the driver has not reported yet. If no such link appears in time, an earlier incarnation used the same
    /// boot.
    fn begin_boot_check(&mut self) {
        if !self.is_boot_confirmed && !self.is_boot_check_scheduled {
            self.is_boot_check_scheduled = true;
            self.timers.push(self.now + BOOT_CHECK_DELAY, Due::BootCheck);
        }
    }

    /// Whether this node may be about to raise its boot. Its peers would take that for a crash, so until the check ends
    /// its hubs must get no message, or they might join and start children.
    pub(crate) fn is_checking_boot(&self) -> bool {
        self.is_boot_check_scheduled && !self.is_boot_confirmed
    }

    /// Records a link to a peer that did not know this node's boot. That confirms the boot, so the hubs repeat their
    /// hellos on the other links.
    fn confirm_boot(&mut self, facts: &mut Vec<Fact>) {
        if self.is_checking_boot() {
            facts.extend(self.linked_members().map(Fact::BootConfirmed));
        }
        self.is_boot_confirmed = true;
    }

    /// Handles the timer that `begin_boot_check` started: raises this node's boot, unless a new link has explained why
    /// a peer already knew it.
    pub(super) fn finish_boot_check(&mut self, facts: &mut Vec<Fact>) {
        self.is_boot_check_scheduled = false;
        if !self.is_boot_confirmed {
            self.raise_boot(self.me.boot, facts);
        }
    }

    /// Raises this node's boot above `known`, if possible, and reopens its links. Each incarnation adds a different
    /// amount, so that two which rise above the same boot do not collide.
    pub(super) fn raise_boot(&mut self, known: Boot, facts: &mut Vec<Fact>) {
        let above = |by: u64| Some(Boot(known.0.checked_add(by)?)).filter(|boot| *boot <= Boot::MAX);
        let Some(boot) = above(1 + self.boot_stride).or_else(|| above(1)) else { return };

        self.me.boot = boot;
        self.has_changed = true;
        facts.push(Fact::BootRaised(boot));

        let linked: Vec<Member> = self.linked_members().collect();
        for member in linked {
            self.hang_up(&member, REASON_BOOT_RAISED, facts);
        }
        self.swim.change_identity(Id::new(&self.me, &self.addr));
    }

    pub(crate) fn linked_members(&self) -> impl Iterator<Item = Member> {
        self.names.linked().filter_map(|(node, name)| {
            let boot = name.link.as_ref()?.boot;
            Some(Member { node: node.clone(), boot })
        })
    }

    /// Removes the link to `node`, if any, and reports `LinkDown`. Returns the peer's address and the link's age.
    fn drop_link(&mut self, node: &NodeId, facts: &mut Vec<Fact>) -> Option<(Addr, Duration)> {
        let is_linked = self.names.get(node).is_some_and(|name| name.link.is_some());
        if !is_linked {
            return None;
        }

        for (_, other) in self.names.iter_mut() {
            other.proven_relay.take_if(|relay| relay == node);
        }

        let name = self.names.get_mut(node)?;
        let link = name.link.take()?;
        self.has_changed |= name.is_hidden();
        facts.push(Fact::LinkDown(Member { node: node.clone(), boot: link.boot }));
        Some((name.id.addr.clone(), self.now.since(link.since)))
    }

    /// Removes the link to `node` and schedules a redial, unless the node has left.
    fn unlink(&mut self, node: &NodeId, facts: &mut Vec<Fact>) {
        let Some((addr, lifetime)) = self.drop_link(node, facts) else { return };
        if self.names.get(node).is_some_and(|name| !name.id.has_left()) {
            self.dials.record_link_down(&addr, lifetime, self.now, &mut self.timers);
            for alias in self.dials.aliases_of(node) {
                self.dials.schedule_retry(&alias, self.now, &mut self.timers);
            }
        } else {
            self.dials.stop_dialling(&addr, self.now, &mut self.timers);
            for alias in &self.dials.aliases_of(node) {
                self.dials.stop_dialling(alias, self.now, &mut self.timers);
            }
        }

        if self.names.linked().next().is_none() {
            self.dials.hurry_seeds(self.now, &mut self.timers);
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
        let wanted = self.should_dial(addr) || self.pending_absent_dials.contains(addr);
        if self.dials.on_timer(addr, wanted, self.now, &mut self.timers) {
            facts.push(Fact::Dial { addr: addr.clone() });
        }
    }

    /// Whether to dial `addr`: it belongs to a known node without a link, or is a seed that leads to no linked node.
    fn should_dial(&self, addr: &Addr) -> bool {
        if *addr == self.addr {
            return false;
        }

        let mut linked = false;
        for (node, name) in self.names.iter().filter(|(_, name)| name.id.addr == *addr) {
            let dials_first = name.link_expected_since.is_some() && *node < self.me.node;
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
        self.pending_absent_dials.remove(addr);
        let mut here = Vec::new();
        let unlinked = self
            .names
            .iter_mut()
            .filter(|(_, name)| name.id.addr == *addr && name.link.is_none());
        for (node, name) in unlinked {
            if matches!(reason, DialFailure::Refused | DialFailure::Unreachable) {
                facts.extend(name.end_grace());
            }
            here.push(node.clone());
        }

        match reason {
            // Keep dialling a seed that led to this node itself: it may be a DNS name for all nodes, so another node
            // may answer next time.
            DialFailure::Myself if self.dials.is_seed(addr) => {
                let often = self.dials.failures(addr) >= MAX_SELF_DIALS;
                return self
                    .dials
                    .record_failed_dial(addr, often.then_some(ALIAS_REDIAL), self.now, &mut self.timers);
            }
            DialFailure::Myself => return self.dials.record_own_address(addr, &mut self.timers),
            DialFailure::Refused => {
                for node in &here {
                    self.on_dial_refused(node, facts);
                }
            }
            DialFailure::Unreachable => {
                for node in &here {
                    self.suspect(node);
                }
            }
            DialFailure::Rejected | DialFailure::Duplicate => {}
        }

        // The address may have passed to another node, which is linked already.
        let another = node.as_ref().is_some_and(|node| !here.contains(node));
        let alias = reason == DialFailure::Duplicate && (here.is_empty() || another);
        if alias && let Some(node) = node {
            self.dials.record_alias(addr, &node);
        }

        // No back-off while the node's final probes run: the link must reopen before the node is declared down, and
        // before leases expire.
        let is_urgent = reason == DialFailure::Unreachable
            && here
                .iter()
                .any(|node| self.names.get(node).is_some_and(|name| name.is_in_final_probes));
        let wait = if alias {
            Some(ALIAS_REDIAL)
        } else {
            is_urgent.then(|| (self.config.keepalive / 4).min(self.config.redial_max))
        };
        self.dials.record_failed_dial(addr, wait, self.now, &mut self.timers);
    }
}

//! Cluster membership: which nodes are up, suspect, down or gone, and how to reach them. It runs SWIM over one link for
//! each pair of members.
//!
//! This module emits no effects. Each call updates the state and appends the resulting [`Fact`]s in order.

mod datagram;
mod dials;
mod foca_adapter;
mod health;
mod identity;
mod keepalive;
mod link_grace;
mod links;
mod names;
mod queue;
mod relay;
#[cfg(test)]
mod tests;
mod verdict;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use foca::{State, Timer};
use smol_str::SmolStr;

use self::datagram::Datagram;
use self::dials::Dials;
use self::foca_adapter::{Event, Swim};
use self::health::Health;
use self::identity::Id;
use self::link_grace::LinkPace;
use self::names::NodeTable;
use self::queue::TimerQueue;
use crate::api::status::{MemberInfo, MemberState};
use crate::config::{MembershipConfig, NodeConfig};
use crate::hashing::stable_hash;
use crate::id::{Addr, Boot, Member, NodeId};
use crate::time::Time;
use crate::wire::protocol::Message;

/// The minimum interval between two broadcasts of this node's identity on all its links.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(50);

/// An output of membership: a change that it has detected, or an action for the node to perform.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fact {
    /// A member is up. For each incarnation, `MemberUp` alternates with `MemberDown` or `MemberLeft`.
    MemberUp(Member),
    /// A member that was up is considered dead, or a later incarnation of its name is about to be up.
    MemberDown(Member),
    /// A member that was up has announced that it leaves.
    MemberLeft(Member),
    /// Send `message` on the open link to `to`, using the queue for probes.
    Send { to: Member, message: Message },
    /// Try once to open a link.
    Dial { addr: Addr },
    /// Close the link to `member`.
    Hangup { member: Member, reason: SmolStr },
    /// This node has raised its boot to this value, because a later incarnation of its name was already known.
    BootRaised(Boot),
    /// A link to a member is open. The member need not be up yet.
    LinkUp(Member),
    /// This node has confirmed its boot. Its hubs have missed the messages on the open link to this member.
    BootConfirmed(Member),
    /// The expected link to a member has not opened. The hellos that have waited for the link may now take a relay.
    GraceEnded(Member),
    /// The link to a member has closed. The last messages sent on it may be lost.
    LinkDown(Member),
    /// The link to a member is congested and drops outgoing messages for now.
    Congested(Member),
    /// The link to a member is no longer congested.
    Drained(Member),
    /// The result of [`FailureDetector::members`] has changed.
    MembersChanged,
}

/// How a message reaches a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Over the direct link to the member.
    Direct,
    /// Through this relay, which may have a link to the member.
    Via(Member),
    /// The member is unreachable at present.
    Nowhere,
}

/// A timer that is this many keep-alive periods late means that the process stalled. Shorter delays only stretch the
/// timeouts: at the most, a link may then stay silent for four times this many periods.
const STALL_PERIODS: u32 = 6;

/// The action to take when a timer expires.
#[derive(Debug)]
enum Due {
    /// Pass a timer back to foca.
    Swim(Timer<Id>),
    /// Dial an address, or time out the dial that is in flight.
    Dial(Addr),
    /// Extend or end the wait for the link to a member that has just come up.
    Grace(NodeId),
    /// Send keep-alives and pings, and close silent links.
    KeepAlive,
    /// This node announces its identity on all links.
    Announce,
    /// Decide whether an earlier incarnation used this node's boot.
    BootCheck,
    /// The suspicion timeout has passed `times` times without a refutation.
    SuspicionTimeout { id: Id, incarnation: u16, times: u32 },
    /// Run the next round of indirect probes of a suspect, or declare it down if no rounds are left.
    FinalProbes(FinalProbes),
}

/// The last check before a suspect is declared down: other members are asked to probe it, for several rounds.
#[derive(Debug)]
struct FinalProbes {
    id: Id,
    swim_incarnation: u16,
    since: Time,
    rounds_left: u32,
    interval: Duration,
}

/// Whether a datagram announces that its sender leaves.
pub(crate) fn is_goodbye(bytes: &[u8]) -> bool {
    Datagram::parse(bytes).is_ok_and(|datagram| identity::is_farewell(datagram.sender.generation))
}

/// The upper bound of `FailureDetector::boot_stride`, the amount that a node adds when it raises its boot.
const MAX_BOOT_STRIDE: u64 = 1 << 20;

/// One node's state of the cluster membership.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    config: MembershipConfig,
    addr: Addr,
    me: Member,
    /// The amount that this incarnation adds when it has to raise its boot.
    boot_stride: u64,
    now: Time,
    health: Health,
    swim: Swim,
    names: NodeTable,
    dials: Dials,
    link_pace: LinkPace,
    /// The addresses at which [`FailureDetector::dial_absent`] has no outcome yet.
    pending_absent_dials: BTreeSet<Addr>,
    timers: TimerQueue<Due>,
    /// The nodes that are currently suspect, sorted by name.
    suspects: Vec<NodeId>,
    /// Whether the first tick has happened. Timers that are overdue before it do not count as delays.
    has_ticked: bool,
    /// Whether a [`Due::KeepAlive`] is scheduled.
    is_keepalive_scheduled: bool,
    /// Whether this node has ever had enough links to switch from keep-alives to pings.
    has_pinged: bool,
    /// Whether this incarnation has linked to a node that did not know its boot. From then on, other nodes may learn
    /// the boot by gossip.
    is_boot_confirmed: bool,
    /// Whether a [`Due::BootCheck`] is scheduled, because an earlier incarnation may have used this node's boot.
    is_boot_check_scheduled: bool,
    /// Whether a [`Due::Announce`] is scheduled.
    is_announce_scheduled: bool,
    announced_at: Time,
    has_left: bool,
    has_changed: bool,
    /// The number of rejected datagrams.
    refused_datagrams: u64,
}

impl FailureDetector {
    /// Creates a membership that knows only this node, and schedules dials of the seeds.
    pub(crate) fn new(config: &NodeConfig, boot: Boot, seed: u64) -> Self {
        let me = Member { node: config.name.clone(), boot };
        let mut queue = TimerQueue::new();
        let mut dials = Dials::new(&config.membership, seed ^ 1);
        for addr in config.join.iter().filter(|addr| **addr != config.advertise) {
            dials.add_seed(addr, &mut queue);
        }

        Self {
            config: config.membership.clone(),
            addr: config.advertise.clone(),
            health: Health::new(config.membership.probe_rtt),
            swim: Swim::new(Id::new(&me, &config.advertise), &config.membership, seed),
            names: NodeTable::new(),
            dials,
            link_pace: LinkPace::default(),
            pending_absent_dials: BTreeSet::new(),
            timers: queue,
            me,
            boot_stride: stable_hash(&(seed ^ boot.0.rotate_left(32)).to_le_bytes()) % MAX_BOOT_STRIDE,
            now: Time::ZERO,
            suspects: Vec::new(),
            has_ticked: false,
            is_keepalive_scheduled: false,
            has_pinged: false,
            is_boot_confirmed: false,
            is_boot_check_scheduled: false,
            is_announce_scheduled: false,
            announced_at: Time::ZERO,
            has_left: false,
            has_changed: false,
            refused_datagrams: 0,
        }
    }

    /// This node, in its current incarnation.
    pub(crate) fn me(&self) -> &Member {
        &self.me
    }

    /// How many datagrams were rejected because they were malformed or named a wrong sender.
    pub(crate) fn refused_datagrams(&self) -> u64 {
        self.refused_datagrams
    }

    /// The factor by which this node stretches its failure detection timeouts because it is slow itself.
    pub(crate) fn timeout_factor(&self) -> u32 {
        self.health.factor(self.now)
    }

    /// Whether a member is up. A suspected member still counts as up.
    pub(crate) fn is_up(&self, member: &Member) -> bool {
        match self.names.get(&member.node) {
            Some(name) => name.up_incarnation == Some(member.boot),
            None => *member == self.me && !self.has_left,
        }
    }

    pub(crate) fn has_link(&self, member: &Member) -> bool {
        self.names.has_link(member)
    }

    /// The lowest boot that a new incarnation of `node` may use, if the node is known. The handshake reports it.
    pub(crate) fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        if *node == self.me.node {
            return Some(self.me.boot);
        }
        let id = &self.names.get(node)?.id;
        // The boot of an incarnation that has left cannot be reused, so the minimum is the next one.
        Some(if id.has_left() { Boot(id.boot.0.saturating_add(1)) } else { id.boot })
    }

    /// All known members, including this node, sorted by name.
    pub(crate) fn members(&self) -> Vec<MemberInfo> {
        self.list_members(false)
    }

    pub(crate) fn list_members(&self, with_forgotten: bool) -> Vec<MemberInfo> {
        let state = if self.has_left { MemberState::Left } else { MemberState::Up };
        let me = MemberInfo { member: self.me.clone(), addr: self.addr.clone(), state };
        let mut members: Vec<_> = self
            .names
            .iter()
            .filter(|(_, name)| with_forgotten || !name.is_hidden())
            .map(|(node, name)| MemberInfo {
                member: name.id.member(),
                addr: name.id.addr.clone(),
                state: match name.up_incarnation {
                    Some(_) if self.suspects.binary_search(node).is_ok() => MemberState::Suspect,
                    Some(_) => MemberState::Up,
                    None if name.id.has_left() => MemberState::Left,
                    None => MemberState::Down,
                },
            })
            .collect();

        let at = members.partition_point(|other| other.member.node < me.member.node);
        members.insert(at, me);
        members
    }

    /// The last known incarnation of `node`, if it is down or has left.
    pub(crate) fn absent_incarnation(&self, node: &NodeId) -> Option<Member> {
        self.names
            .get(node)
            .filter(|name| name.up_incarnation.is_none())
            .map(|name| name.id.member())
    }

    /// Stops listing and dialling the absent members for which `is_forgotten` returns true, and resumes both for the
    /// other absent members. Returns whether that changes [`FailureDetector::members`].
    pub(crate) fn hide_forgotten(&mut self, is_forgotten: impl Fn(&Member) -> bool) -> bool {
        let mut changed = false;
        for (_, name) in self.names.iter_mut().filter(|(_, name)| name.up_incarnation.is_none()) {
            let was_hidden = name.is_hidden();
            name.forgotten = is_forgotten(&name.id.member()).then_some(name.id.boot);
            changed |= was_hidden != name.is_hidden();
            if was_hidden && !name.is_hidden() && !self.has_left {
                self.dials.schedule_retry(&name.id.addr, self.now, &mut self.timers);
            }
        }

        changed
    }

    /// When to call [`FailureDetector::tick`] next.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.timers.next_deadline()
    }

    /// Handles a datagram that arrived on the link to `from`.
    pub(crate) fn receive_datagram(&mut self, now: Time, from: &Member, bytes: &[u8], facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.has_left || !self.names.has_link(from) {
            return;
        }
        if self.names.get(&from.node).is_some_and(|name| name.id.boot > from.boot) {
            // Close the link: a later incarnation of the sender's name is known, and the sender would rejoin over and
            // over trying to outrank it. A new handshake makes the sender raise its boot instead.
            return self.hang_up(from, links::REASON_SUPERSEDED, facts);
        }

        // Datagrams are never forwarded, so the sender must be the link's peer.
        let datagram = Datagram::parse(bytes)
            .ok()
            .filter(|datagram| datagram.sender.node == from.node.as_str() && datagram.sender.boot >= from.boot);
        let Some(datagram) = datagram else {
            self.refused_datagrams += 1;
            return;
        };

        let has_left = self
            .names
            .get(&from.node)
            .is_some_and(|name| name.id.boot == from.boot && name.id.has_left());
        if has_left && !identity::is_farewell(datagram.sender.generation) {
            // The sender is recorded as having left but still runs, so its goodbye was forged. Close the link, so that
            // the next handshake makes it raise its boot.
            return self.hang_up(from, links::REASON_SUPERSEDED, facts);
        }

        if datagram.sender.boot > from.boot {
            // The sender raised its boot while this link was being opened, so the link is to an outdated incarnation.
            return self.hang_up(from, links::REASON_BOOT_RAISED, facts);
        }

        if let Some(id) = &datagram.probed_member {
            self.names.record_indirect_ack(id.node, id.boot, &from.node, self.now);
        }

        if let Some(number) = datagram.ack_number()
            && let Some(name) = self.names.get_mut(&from.node)
            && let Some(asked_at) = name.record_ack(number)
        {
            self.health.record_delay(self.now, self.now.since(asked_at));
        }

        let sifted = self.inspect_updates(&datagram);
        if sifted.dropped_updates.is_empty() {
            self.swim.receive(bytes);
        } else {
            self.swim.receive(&datagram.without_updates(&sifted.dropped_updates));
        }

        if let Some(next) = sifted.new_identity {
            self.swim.change_identity(next);
            self.announce_soon();
        } else if sifted.must_raise_boot {
            self.raise_boot(self.me.boot, facts);
        }

        self.drain_outbox(facts);
        for id in sifted.contested_deaths {
            self.contest_death(&id, facts);
        }
        for node in sifted.revived {
            self.gossip_down_to(from, &node, facts);
        }

        if sifted.has_suspicion || !self.suspects.is_empty() {
            self.refresh_suspects();
        }
        self.report_change(facts);
    }

    /// Handles all timers that are due at `now`.
    pub(crate) fn tick(&mut self, now: Time, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        self.has_ticked = true;

        while let Some(due) = self.timers.pop(self.now) {
            match due {
                Due::Swim(timer) => self.protocol_timer(timer),
                Due::Dial(addr) => self.dial(&addr, facts),
                Due::Grace(node) => self.review_grace(node, facts),
                Due::KeepAlive => self.keepalive_tick(facts),
                Due::BootCheck => self.finish_boot_check(facts),
                Due::Announce => self.announce_all(),
                Due::SuspicionTimeout { id, incarnation, times } => self.on_suspicion_timeout(id, incarnation, times),
                Due::FinalProbes(call) => self.final_probe_round(call, facts),
            }
            self.drain_outbox(facts);
        }

        self.report_change(facts);
    }

    /// Announces on every link that this node leaves, and ignores all later input. The links stay open.
    pub(crate) fn leave(&mut self, now: Time, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.has_left {
            return;
        }

        let gone = self.swim.id().departed();
        for (_, name) in self.names.linked() {
            let farewell = foca::Member::new(gone.clone(), 0, State::Down);
            let bytes = datagram::encode_datagram(&gone, &name.id, foca::Message::Gossip, Some(farewell));
            facts.push(Fact::Send { to: name.id.member(), message: Message::Swim(bytes.into()) });
        }

        self.has_left = true;
        self.timers.clear();
        facts.push(Fact::MembersChanged);
    }

    /// Advances the clock. After a stall or a clock jump all deadlines shift, so that peers do not look silent. Call
    /// this before scheduling a timer, or the new timer shifts too. Short delays only stretch the timeouts: if each of
    /// them shifted the deadlines, no timeout might ever expire.
    fn advance_clock(&mut self, now: Time) {
        self.now = self.now.max(now);
        let late = self.timers.next_deadline().map_or(Duration::ZERO, |due| self.now.since(due));
        if !self.has_ticked {
            return;
        }

        self.health.record_delay(self.now, late);
        if late > self.config.keepalive * STALL_PERIODS {
            let Self { timers: queue, dials, .. } = self;
            queue.shift(late, |due, ticket| {
                if let Due::Dial(addr) = due {
                    dials.update_timer(addr, ticket);
                }
            });
            self.names.shift_timestamps(late);
        }
    }

    /// Drains the outbox of foca into the timer queue and `facts`.
    fn drain_outbox(&mut self, facts: &mut Vec<Fact>) {
        if self.swim.outbox.is_empty() {
            return;
        }

        let mut outbox = core::mem::take(&mut self.swim.outbox);
        let mut probed = None;
        for (after, timer) in outbox.timers.drain(..) {
            let (delay, due) = match timer {
                Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                    (after, Due::SuspicionTimeout { id: member_id, incarnation, times: 1 })
                }
                Timer::SendIndirectProbe { ref probed_id, .. } => {
                    probed = Some(probed_id.clone());
                    (after * self.timeout_factor(), Due::Swim(timer))
                }
                Timer::ProbeRandomMember(_) => (after * self.timeout_factor(), Due::Swim(timer)),
                // Gossip about members that are only slow would slow a large cluster further.
                Timer::PeriodicGossip(_) if self.has_pinged && !self.has_silent_suspect() => {
                    (after * self.timeout_factor(), Due::Swim(timer))
                }
                _ => (after, Due::Swim(timer)),
            };
            self.timers.push(self.now + delay, due);
        }

        for at in 0..outbox.events.len() {
            let next = outbox.events.get(at + 1);
            self.apply_foca_event(&outbox.events[at], next, facts);
        }
        outbox.events.clear();

        for (to, bytes) in outbox.sends.drain(..) {
            if self.names.record_send(&to.node, to.boot, self.now) {
                if probed.as_ref() == Some(&to) {
                    self.names.record_probe(&to.node, &bytes, self.now);
                }
                facts.push(Fact::Send { to: to.member(), message: Message::Swim(bytes) });
            }
        }

        // Put the empty lists back, so that their capacity is reused.
        self.swim.outbox = outbox;
    }

    /// Applies one event from foca. `next` is the following event in the outbox, if any.
    fn apply_foca_event(&mut self, event: &Event, next: Option<&Event>, facts: &mut Vec<Fact>) {
        match event {
            Event::Renamed(old, new) => {
                let Some(name) = self.names.replace_identity(new) else { return };
                self.has_changed = true;
                if name.up_incarnation.is_none_or(|boot| boot == new.boot) {
                    return;
                }

                name.set_down(self.now);
                facts.push(Fact::MemberDown(old.member()));

                // If the new incarnation is down already, report no `MemberUp` for it, and so no second `MemberDown`.
                if !matches!(next, Some(Event::MemberDown(id)) if id == new) {
                    self.came_up(new, facts);
                }
            }
            Event::MemberUp(id) => self.came_up(id, facts),
            Event::MemberDown(id) => self.went_down(id, facts),
            Event::Rejoined => self.announce_soon(),
        }
    }

    fn came_up(&mut self, id: &Id, facts: &mut Vec<Fact>) {
        let Some(name) = self.names.replace_identity(id) else { return };
        self.has_changed = true;
        if id.has_left() {
            // Report no `MemberUp` for a member that has left: foca reports the sender of a goodbye as up just before
            // it applies the goodbye.
            return;
        }

        if name.up_incarnation != Some(id.boot) {
            name.set_up(id.boot, self.now);
            facts.push(Fact::MemberUp(id.member()));
        }
        if name.link.is_none() {
            self.expect_link(&id.node);
        }
    }

    fn went_down(&mut self, id: &Id, facts: &mut Vec<Fact>) {
        let Some(name) = self.names.replace_identity(id) else { return };
        self.has_changed = true;
        if let Some(boot) = name.up_incarnation {
            name.set_down(self.now);
            let member = Member { node: id.node.clone(), boot };
            facts.push(if id.has_left() {
                Fact::MemberLeft(member)
            } else {
                Fact::MemberDown(member)
            });
        }

        if name.link.is_none() && !id.has_left() {
            self.dials.schedule_retry(&id.addr, self.now, &mut self.timers);
        }
    }

    fn announce_soon(&mut self) {
        // One pending announcement is enough, as it carries the latest identity. An announcement for each change would
        // leave a long backlog after a burst.
        if !self.is_announce_scheduled {
            self.is_announce_scheduled = true;
            let at = self.now.max(self.announced_at + ANNOUNCE_INTERVAL);
            self.timers.push(at, Due::Announce);
        }
    }

    fn announce_all(&mut self) {
        self.is_announce_scheduled = false;
        self.announced_at = self.now;
        for (_, name) in self.names.linked() {
            self.swim.announce(name.id.clone());
        }
    }

    fn refresh_suspects(&mut self) {
        let mut suspects: Vec<NodeId> = self.swim.suspects().cloned().collect();
        suspects.sort_unstable();
        if suspects != self.suspects {
            self.suspects = suspects;
            self.has_changed = true;
        }
    }

    fn report_change(&mut self, facts: &mut Vec<Fact>) {
        if core::mem::take(&mut self.has_changed) {
            facts.push(Fact::MembersChanged);
        }
    }
}

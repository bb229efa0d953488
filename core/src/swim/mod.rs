//! Cluster membership: which nodes are up, suspect, down or gone, and how to reach them. It runs SWIM over one link for
//! each pair of members.
//!
//! This module emits no effects. Each call updates the state and appends the resulting [`Fact`]s in order.

mod datagram;
mod dials;
mod health;
mod identity;
mod keepalive;
mod library;
mod links;
mod meeting;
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
use self::health::Health;
use self::identity::Id;
use self::library::{Event, Swim};
use self::meeting::Meeting;
use self::names::Names;
use self::queue::Queue;
use crate::config::{MembershipConfig, NodeConfig};
use crate::hashing::stable_hash;
use crate::id::{Addr, Boot, Member, NodeId};
use crate::node::{MemberInfo, MemberState};
use crate::protocol::Message;
use crate::time::Time;

/// The minimum interval between two broadcasts of this node's identity on all its links.
const ANNOUNCE: Duration = Duration::from_millis(50);

/// An output of membership: a change that it has detected, or an action for the node to perform.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fact {
    /// A member is up. For each incarnation, `Up` alternates with `Down` or `Left`.
    Up(Member),
    /// A member that was up is considered dead, or a later incarnation of its name is about to be up.
    Down(Member),
    /// A member that was up has announced that it leaves.
    Left(Member),
    /// Send `message` on the open link to `to`, using the queue for probes.
    Send { to: Member, message: Message },
    /// Try once to open a link.
    Dial { addr: Addr },
    /// Close the link to `member`.
    Hangup { member: Member, reason: SmolStr },
    /// This node has raised its boot (incarnation number) to this value, because a later incarnation of its name was
    /// already known.
    Raised(Boot),
    /// A link to a member is open. The member need not be up yet.
    LinkUp(Member),
    /// This node no longer doubts its boot. Its hubs have missed the messages on the open link to this member.
    DoubtEnded(Member),
    /// The expected link to a member has not opened. The hellos that have waited for the link may now take a relay.
    GraceEnded(Member),
    /// The link to a member has closed. The last messages sent on it may be lost.
    LinkDown(Member),
    /// The link to a member is congested and drops outgoing messages for now.
    Congested(Member),
    /// The link to a member is no longer congested.
    Drained(Member),
    /// The result of [`Membership::members`] has changed.
    Changed,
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
const PAUSE: u32 = 6;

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
    Beat,
    /// This node announces its identity on all links.
    Announce,
    /// Decide whether an earlier incarnation used this node's boot (incarnation number).
    Doubt,
    /// The suspicion timeout has passed `times` times without a refutation.
    Unrefuted { id: Id, incarnation: u16, times: u32 },
    /// Run the next round of indirect probes of a suspect, or declare it down if no rounds are left.
    LastCall(LastCall),
}

/// The last check before a suspect is declared down: other members are asked to probe it, for `rounds` more rounds.
#[derive(Debug)]
struct LastCall {
    id: Id,
    incarnation: u16,
    since: Time,
    rounds: u32,
    every: Duration,
}

/// Whether a datagram announces that its sender leaves.
pub(crate) fn is_goodbye(bytes: &[u8]) -> bool {
    Datagram::parse(bytes).is_ok_and(|datagram| identity::is_farewell(datagram.sender.generation))
}

/// The upper bound of `Membership::stride`, the amount that a node adds when it raises its boot (incarnation number).
const STRIDES: u64 = 1 << 20;

/// One node's state of the cluster membership.
#[derive(Debug)]
pub(crate) struct Membership {
    config: MembershipConfig,
    addr: Addr,
    me: Member,
    /// The amount that this incarnation adds when it has to raise its boot (incarnation number).
    stride: u64,
    now: Time,
    health: Health,
    swim: Swim,
    names: Names,
    dials: Dials,
    meeting: Meeting,
    /// The addresses at which [`Membership::dial_absent`] has no outcome yet.
    sought: BTreeSet<Addr>,
    queue: Queue<Due>,
    /// The nodes that are currently suspect, sorted by name.
    suspects: Vec<NodeId>,
    /// Whether the first tick has happened. Timers that are overdue before it do not count as delays.
    started: bool,
    /// Whether a [`Due::Beat`] is scheduled.
    beating: bool,
    /// Whether this node has ever had enough links to switch from keep-alives to pings.
    has_pinged: bool,
    /// Whether this incarnation has linked to a node that did not know its boot (incarnation number). From then on,
    /// other nodes may learn the boot by gossip.
    introduced: bool,
    /// Whether a [`Due::Doubt`] is scheduled, because an earlier incarnation may have used this node's boot
    /// (incarnation number).
    doubtful: bool,
    /// Whether a [`Due::Announce`] is scheduled.
    announcing: bool,
    announced: Time,
    left: bool,
    changed: bool,
    /// The number of rejected datagrams.
    refused: u64,
}

impl Membership {
    /// Creates a membership that knows only this node, and schedules dials of the seeds.
    pub(crate) fn new(config: &NodeConfig, boot: Boot, seed: u64) -> Self {
        let me = Member { node: config.name.clone(), boot };
        let mut queue = Queue::new();
        let mut dials = Dials::new(&config.membership, seed ^ 1);
        for addr in config.join.iter().filter(|addr| **addr != config.advertise) {
            dials.add_seed(addr, &mut queue);
        }
        Self {
            config: config.membership.clone(),
            addr: config.advertise.clone(),
            health: Health::new(config.membership.probe_rtt),
            swim: Swim::new(Id::new(&me, &config.advertise), &config.membership, seed),
            names: Names::new(),
            dials,
            meeting: Meeting::default(),
            sought: BTreeSet::new(),
            queue,
            me,
            stride: stable_hash(&(seed ^ boot.0.rotate_left(32)).to_le_bytes()) % STRIDES,
            now: Time::ZERO,
            suspects: Vec::new(),
            started: false,
            beating: false,
            has_pinged: false,
            introduced: false,
            doubtful: false,
            announcing: false,
            announced: Time::ZERO,
            left: false,
            changed: false,
            refused: 0,
        }
    }

    /// This node, in its current incarnation.
    pub(crate) fn me(&self) -> &Member {
        &self.me
    }

    /// How many datagrams were rejected because they were malformed or named a wrong sender.
    pub(crate) fn refused_datagrams(&self) -> u64 {
        self.refused
    }

    /// The factor by which this node stretches its failure detection timeouts because it is slow itself.
    pub(crate) fn timeout_factor(&self) -> u32 {
        self.health.factor(self.now)
    }

    /// Whether a member is up. A suspected member still counts as up.
    pub(crate) fn is_up(&self, member: &Member) -> bool {
        match self.names.get(&member.node) {
            Some(name) => name.up == Some(member.boot),
            None => *member == self.me && !self.left,
        }
    }

    pub(crate) fn has_link(&self, member: &Member) -> bool {
        self.names.has_link(member)
    }

    /// The lowest boot (incarnation number) that a new incarnation of `node` may use, if the node is known. The
    /// handshake reports it.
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
        let state = if self.left { MemberState::Left } else { MemberState::Up };
        let me = MemberInfo { member: self.me.clone(), addr: self.addr.clone(), state };
        let mut members: Vec<_> = self
            .names
            .iter()
            .filter(|(_, name)| !name.is_hidden())
            .map(|(node, name)| MemberInfo {
                member: name.id.member(),
                addr: name.id.addr.clone(),
                state: match name.up {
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
    pub(crate) fn absent(&self, node: &NodeId) -> Option<Member> {
        self.names.get(node).filter(|name| name.up.is_none()).map(|name| name.id.member())
    }

    /// Stops listing and dialling the absent members for which `is_forgotten` returns true, and resumes both for the
    /// other absent members. Returns whether that changes [`Membership::members`].
    pub(crate) fn hide(&mut self, is_forgotten: impl Fn(&Member) -> bool) -> bool {
        let mut changed = false;
        for (_, name) in self.names.iter_mut().filter(|(_, name)| name.up.is_none()) {
            let was_hidden = name.is_hidden();
            name.forgotten = is_forgotten(&name.id.member()).then_some(name.id.boot);
            changed |= was_hidden != name.is_hidden();
            if was_hidden && !name.is_hidden() && !self.left {
                self.dials.later(&name.id.addr, self.now, &mut self.queue);
            }
        }
        changed
    }

    /// When to call [`Membership::tick`] next.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.queue.next()
    }

    /// Handles a datagram that arrived on the link to `from`.
    pub(crate) fn swim(&mut self, now: Time, from: &Member, bytes: &[u8], facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.left || !self.names.has_link(from) {
            return;
        }
        if self.names.get(&from.node).is_some_and(|name| name.id.boot > from.boot) {
            // Close the link: a later incarnation of the sender's name is known, and the sender would rejoin over and
            // over trying to outrank it. A new handshake makes the sender raise its boot (incarnation number) instead.
            return self.hang_up(from, links::OUTLIVED, facts);
        }
        // Datagrams are never forwarded, so the sender must be the link's peer.
        let datagram = Datagram::parse(bytes).ok().filter(|datagram| datagram.sender.node == from.node.as_str());
        let Some(datagram) = datagram.filter(|datagram| datagram.sender.boot >= from.boot) else {
            self.refused += 1;
            return;
        };
        let has_left = self.names.get(&from.node).is_some_and(|name| name.id.boot == from.boot && name.id.has_left());
        if has_left && datagram.sender.generation != u32::MAX {
            // The sender is recorded as having left but still runs, so its goodbye was forged. Close the link, so that
            // the next handshake makes it raise its boot (incarnation number).
            return self.hang_up(from, links::OUTLIVED, facts);
        }
        if datagram.sender.boot > from.boot {
            // The sender raised its boot (incarnation number) while this link was being opened, so the link is to an
            // outdated incarnation.
            return self.hang_up(from, links::RAISED, facts);
        }
        if let Some(id) = &datagram.vouched {
            self.names.vouch(id.node, id.boot, &from.node, self.now);
        }
        let answers = datagram.acknowledges();
        if let Some(asked) = answers.and_then(|number| self.names.get_mut(&from.node)?.answered(number)) {
            self.health.delayed(self.now, self.now.since(asked));
        }
        let sifted = self.sift(&datagram);
        if sifted.dropped.is_empty() {
            self.swim.receive(bytes);
        } else {
            self.swim.receive(&datagram.without(&sifted.dropped));
        }
        if let Some(next) = sifted.outgrown {
            self.swim.become_id(next);
            self.announce_soon();
        } else if sifted.outlived {
            self.raise(self.me.boot, facts);
        }
        self.settle(facts);
        for id in sifted.contested {
            self.contest(&id, facts);
        }
        for node in sifted.risen {
            self.deny(from, &node, facts);
        }
        if sifted.suspicion || !self.suspects.is_empty() {
            self.watch_suspects();
        }
        self.report_change(facts);
    }

    /// Handles all timers that are due at `now`.
    pub(crate) fn tick(&mut self, now: Time, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        self.started = true;
        while let Some(due) = self.queue.pop(self.now) {
            match due {
                Due::Swim(timer) => self.protocol_timer(timer),
                Due::Dial(addr) => self.dial(&addr, facts),
                Due::Grace(node) => self.review_grace(node, facts),
                Due::Beat => self.beat(facts),
                Due::Doubt => self.resolve_doubt(facts),
                Due::Announce => self.announce_all(),
                Due::Unrefuted { id, incarnation, times } => self.unrefuted(id, incarnation, times),
                Due::LastCall(call) => self.last_call(call, facts),
            }
            self.settle(facts);
        }
        self.report_change(facts);
    }

    /// Announces on every link that this node leaves, and ignores all later input. The links stay open.
    pub(crate) fn leave(&mut self, now: Time, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.left {
            return;
        }
        let gone = self.swim.id().departed();
        for (_, name) in self.names.linked() {
            let farewell = foca::Member::new(gone.clone(), 0, State::Down);
            let bytes = datagram::make(&gone, &name.id, foca::Message::Gossip, Some(farewell));
            facts.push(Fact::Send { to: name.id.member(), message: Message::Swim(bytes.into()) });
        }
        self.left = true;
        self.queue.clear();
        facts.push(Fact::Changed);
    }

    /// Advances the clock. After a stall or a clock jump all deadlines shift, so that peers do not look silent. Call
    /// this before scheduling a timer, or the new timer shifts too. Short delays only stretch the timeouts: if each of
    /// them shifted the deadlines, no timeout might ever expire.
    fn advance_clock(&mut self, now: Time) {
        self.now = self.now.max(now);
        let late = self.queue.next().map_or(Duration::ZERO, |due| self.now.since(due));
        if !self.started {
            return;
        }
        self.health.delayed(self.now, late);
        if late > self.config.keepalive * PAUSE {
            let Self { queue, dials, .. } = self;
            queue.shift(late, |due, ticket| {
                if let Due::Dial(addr) = due {
                    dials.moved(addr, ticket);
                }
            });
            self.names.shift(late);
        }
    }

    /// Drains the outbox of foca (the SWIM library) into the timer queue and `facts`.
    fn settle(&mut self, facts: &mut Vec<Fact>) {
        if self.swim.outbox.is_empty() {
            return;
        }
        let mut outbox = core::mem::take(&mut self.swim.outbox);
        let mut probed = None;
        for (after, timer) in outbox.timers.drain(..) {
            let due = match timer {
                Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                    (after, Due::Unrefuted { id: member_id, incarnation, times: 1 })
                }
                Timer::SendIndirectProbe { ref probed_id, .. } => {
                    probed = Some(probed_id.clone());
                    (after * self.timeout_factor(), Due::Swim(timer))
                }
                Timer::ProbeRandomMember(_) => (after * self.timeout_factor(), Due::Swim(timer)),
                _ => (after, Due::Swim(timer)),
            };
            self.queue.push(self.now + due.0, due.1);
        }
        for at in 0..outbox.events.len() {
            let next = outbox.events.get(at + 1);
            self.event(&outbox.events[at], next, facts);
        }
        outbox.events.clear();
        for (to, bytes) in outbox.sends.drain(..) {
            if self.names.sent(&to.node, to.boot, self.now) {
                if probed.as_ref() == Some(&to) {
                    self.names.probed(&to.node, &bytes, self.now);
                }
                facts.push(Fact::Send { to: to.member(), message: Message::Swim(bytes) });
            }
        }
        self.swim.outbox = outbox;
    }

    /// Applies one event from foca. `next` is the following event in the outbox, if any.
    fn event(&mut self, event: &Event, next: Option<&Event>, facts: &mut Vec<Fact>) {
        match event {
            Event::Renamed(old, new) => {
                let Some(name) = self.names.rename(new) else { return };
                self.changed = true;
                if name.up.is_none_or(|boot| boot == new.boot) {
                    return;
                }
                name.fell(self.now);
                facts.push(Fact::Down(old.member()));
                // If the new incarnation is down already, report no `Up` for it, and so no second `Down`.
                if !matches!(next, Some(Event::Down(id)) if id == new) {
                    self.came_up(new, facts);
                }
            }
            Event::Up(id) => self.came_up(id, facts),
            Event::Down(id) => self.went_down(id, facts),
            Event::Rejoined => self.announce_soon(),
        }
    }

    fn came_up(&mut self, id: &Id, facts: &mut Vec<Fact>) {
        let Some(name) = self.names.rename(id) else { return };
        self.changed = true;
        if id.has_left() {
            // Report no `Up` for a member that has left: foca reports the sender of a goodbye as up just before it
            // applies the goodbye.
            return;
        }
        if name.up != Some(id.boot) {
            name.rose(id.boot, self.now);
            facts.push(Fact::Up(id.member()));
        }
        if name.link.is_none() {
            self.expect_link(&id.node);
        }
    }

    fn went_down(&mut self, id: &Id, facts: &mut Vec<Fact>) {
        let Some(name) = self.names.rename(id) else { return };
        self.changed = true;
        if let Some(boot) = name.up {
            name.fell(self.now);
            let member = Member { node: id.node.clone(), boot };
            facts.push(if id.has_left() { Fact::Left(member) } else { Fact::Down(member) });
        }
        if name.link.is_none() && !id.has_left() {
            self.dials.later(&id.addr, self.now, &mut self.queue);
        }
    }

    fn announce_soon(&mut self) {
        // One pending announcement is enough, as it carries the latest identity. An announcement for each change would
        // leave a long backlog after a burst.
        if !core::mem::replace(&mut self.announcing, true) {
            self.queue.push(self.now.max(self.announced + ANNOUNCE), Due::Announce);
        }
    }

    fn announce_all(&mut self) {
        (self.announcing, self.announced) = (false, self.now);
        for (_, name) in self.names.linked() {
            self.swim.announce(name.id.clone());
        }
    }

    fn watch_suspects(&mut self) {
        let mut suspects: Vec<NodeId> = self.swim.suspects().cloned().collect();
        suspects.sort_unstable();
        if suspects != self.suspects {
            self.suspects = suspects;
            self.changed = true;
        }
    }

    fn report_change(&mut self, facts: &mut Vec<Fact>) {
        if core::mem::take(&mut self.changed) {
            facts.push(Fact::Changed);
        }
    }
}

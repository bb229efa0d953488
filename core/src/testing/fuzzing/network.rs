//! Machines on a simulated network: virtual time, and links that open, close, refuse and stall.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::Time;
use crate::driver::{DialFailure, Input, LinkEvent, Packet};
use crate::id::{Addr, Boot, Member, NodeId};
use crate::wire::protocol::Message;

const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a machine that `Network::starve` has slowed down runs between two pauses.
const STARVED_RUN_TIME: Duration = Duration::from_millis(5);
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);
/// The limit on events at one instant. Reaching it indicates a livelock.
const MAX_EVENTS_AT_ONCE: usize = 20_000;

/// A node, or a part of a node, that a [`Network`] can run. [`Host`](super::Host) implements this trait.
pub trait Machine {
    /// The member that this machine claims to be.
    fn member(&self) -> &Member;
    /// The highest boot that this machine knows for `node`. It is sent in the handshake.
    fn known_boot(&self, node: &NodeId) -> Option<Boot>;
    /// When the machine needs its next tick.
    fn next_timeout(&self) -> Option<Time>;
    /// Handles a tick, a link event or a message.
    fn handle(&mut self, now: Time, input: Input);
    /// Removes and returns the machine's outgoing traffic since the last call, in order.
    fn take_traffic(&mut self) -> Vec<Traffic>;
}

/// An effect that the network carries out.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Traffic {
    /// Sends a message, if there is a link to that member.
    Send(Member, Packet),
    /// Opens a link.
    Dial(Addr),
    /// Closes a link.
    Hangup(Member),
}

/// Whether a machine runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Power {
    /// It runs.
    #[default]
    Running,
    /// Its process is gone, and its host refuses dials.
    Killed,
    /// Its host does not answer.
    Silent,
}

/// The network's state for one machine.
#[derive(Debug, Default)]
struct MachineState {
    addr: Addr,
    power: Power,
    /// Counts restarts, so that a link event does not reach a later process.
    process_number: u32,
    paused: Option<Time>,
    starved: Option<Duration>,
    tick: Option<Time>,
    /// Indices into `Network::links`, by the machine at the other end.
    links: BTreeMap<usize, usize>,
}

/// The two ends of a link. The first end belongs to the machine that opened the link.
#[derive(Debug)]
struct Link([End; 2]);

#[derive(Debug)]
struct End {
    at: usize,
    member: Member,
    process: u32,
    /// The arrival time of the latest frame sent to this end. Later frames never arrive before it.
    last_arrival_at: Time,
}

impl Link {
    fn end(&self, at: usize) -> &End {
        &self.0[usize::from(self.0[1].at == at)]
    }

    fn other(&self, at: usize) -> &End {
        &self.0[usize::from(self.0[0].at == at)]
    }
}

#[derive(Debug)]
enum Event {
    Tick,
    Dialled(Addr),
    Link { process: u32, link: Option<usize>, event: LinkEvent },
    Frame { link: usize, message: Packet },
}

/// Runs machines on virtual time, the same way for the same seed. Methods name a machine by its index in `machines`.
///
/// It panics if events keep coming without time advancing.
#[derive(Debug)]
pub struct Network<M> {
    /// The clock of all machines.
    pub now: Time,
    /// The machines. Give them inputs through [`Network::with`].
    pub machines: Vec<M>,
    /// The range of a frame's latency, in microseconds. Must not be empty. By default frames arrive instantly.
    pub latency: Range<u64>,
    /// How many of 1,000 membership datagrams are lost.
    pub loss: u32,
    /// Whether `loss` applies to all messages, not only to membership datagrams.
    pub lose_all: bool,
    machine_states: Vec<MachineState>,
    links: Vec<Link>,
    /// The machines that have had a link under each node name, so that a send need not search all links.
    machines_by_name: BTreeSet<(NodeId, usize)>,
    queue: BTreeMap<(Time, u64), (usize, Event)>,
    sequence: u64,
    pub(crate) rng: ChaCha8Rng,
    /// The (from, to) directions in which no traffic passes.
    cut: BTreeSet<(usize, usize)>,
    /// Directions in which dials are refused.
    refused_directions: BTreeSet<(usize, usize)>,
}

impl<M: Machine> Network<M> {
    /// A network without machines.
    pub fn new(seed: u64) -> Self {
        Self {
            now: Time::from_millis(1),
            machines: Vec::new(),
            latency: 0..1,
            loss: 0,
            lose_all: false,
            machine_states: Vec::new(),
            links: Vec::new(),
            machines_by_name: BTreeSet::new(),
            queue: BTreeMap::new(),
            sequence: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
            cut: BTreeSet::new(),
            refused_directions: BTreeSet::new(),
        }
    }

    /// Starts a machine that listens at `addr`. Returns its index.
    pub fn add(&mut self, addr: Addr, machine: M) -> usize {
        let at = self.machines.len();
        self.machines.push(machine);
        self.machine_states.push(MachineState { addr, ..MachineState::default() });
        self.with(at, |_, _| ());
        at
    }

    /// Lets the test act on a machine, then carries out its traffic.
    pub fn with<T>(&mut self, at: usize, act: impl FnOnce(&mut M, Time) -> T) -> T {
        let result = act(&mut self.machines[at], self.now);
        for traffic in self.machines[at].take_traffic() {
            match traffic {
                Traffic::Send(to, message) => self.send(at, &to, message),
                Traffic::Dial(addr) => {
                    let arrival = self.arrival_time();
                    self.push(arrival, at, Event::Dialled(addr));
                }
                Traffic::Hangup(member) => self.hang_up(at, member),
            }
        }

        if let Some(next) = self.machines[at].next_timeout().map(|next| next.max(self.now))
            && self.machine_states[at].tick.is_none_or(|tick| tick > next)
        {
            self.machine_states[at].tick = Some(next);
            self.push(next, at, Event::Tick);
        }

        result
    }

    /// Lets time pass.
    pub fn run(&mut self, span: Duration) {
        let end = self.now + span;
        let mut at_once = 0;
        while let Some(first) = self.queue.first_entry().filter(|first| first.key().0 <= end) {
            let ((time, _), (at, event)) = first.remove_entry();
            at_once = if time > self.now { 0 } else { at_once + 1 };
            assert!(at_once < MAX_EVENTS_AT_ONCE, "the events at {time} have no end");
            self.now = self.now.max(time);
            self.step(at, event);
        }
        self.now = end;
    }

    /// Whether a machine runs.
    pub fn power(&self, at: usize) -> Power {
        self.machine_states[at].power
    }

    /// The machines that run.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.machine_states.len()).filter(|at| self.power(*at) == Power::Running)
    }

    /// The member (node name and incarnation) that machine `other` claimed to be in its handshake with machine `at`, if
    /// they have a link.
    pub fn peer(&self, at: usize, other: usize) -> Option<&Member> {
        Some(&self.links[*self.machine_states[at].links.get(&other)?].other(at).member)
    }

    /// Ends a machine's process. Its host closes the links.
    pub fn kill(&mut self, at: usize) {
        self.machine_states[at].power = Power::Killed;
        for link in core::mem::take(&mut self.machine_states[at].links).into_values() {
            self.close(at, link);
        }
    }

    /// Switches a machine's host off. Its links stay open at the other ends.
    pub fn silence(&mut self, at: usize) {
        self.machine_states[at].power = Power::Silent;
        self.machine_states[at].links.clear();
    }

    /// Replaces the machine at index `at` with `machine`, as a new process. Kills the old process first if it is
    /// running.
    pub fn replace(&mut self, at: usize, machine: M) {
        if self.power(at) == Power::Running {
            self.kill(at);
        }

        let site = &mut self.machine_states[at];
        site.power = Power::Running;
        site.process_number += 1;
        site.tick = None;
        self.with(at, |old, _| *old = machine);
    }

    /// Holds a machine's inputs back for a time.
    pub fn pause(&mut self, at: usize, span: Duration) {
        self.machine_states[at].paused = Some(self.now + span);
    }

    /// Pauses a machine repeatedly, for up to `span` each time, as an overloaded processor does. `None` turns this off.
    pub fn starve(&mut self, at: usize, span: Option<Duration>) {
        self.machine_states[at].starved = span.filter(|span| !span.is_zero());
    }

    /// Closes the link between two machines, and refuses their dials to each other from now on.
    pub fn refuse(&mut self, one: usize, other: usize) {
        self.refused_directions.extend([(one, other), (other, one)]);
        self.flap(one, other);
    }

    /// Closes the link between two machines, at both ends.
    pub fn flap(&mut self, one: usize, other: usize) {
        let Some(&link) = self.machine_states[one].links.get(&other) else { return };
        self.close(one, link);
        self.close(other, link);
    }

    /// Holds back all frames in one direction until [`Network::heal`].
    pub fn cut_one_way(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    /// Holds back all frames between two machines, in both directions, until `heal` is called.
    pub fn cut(&mut self, one: usize, other: usize) {
        self.cut.extend([(one, other), (other, one)]);
    }

    /// Partitions the network: cuts all traffic between the first `count` machines and the remaining ones.
    pub fn split(&mut self, count: usize) {
        for one in 0..count {
            for other in count..self.machines.len() {
                self.cut(one, other);
            }
        }
    }

    /// Lets traffic pass again in all directions that were cut.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// Opens a link that neither machine has dialled.
    pub fn connect(&mut self, from: usize, to: usize) {
        let link = self.links.len();
        let later = self.arrival_time();
        let end = |at: usize| End {
            at,
            member: self.machines[at].member().clone(),
            process: self.machine_states[at].process_number,
            last_arrival_at: later,
        };

        self.links.push(Link([end(from), end(to)]));
        self.machines_by_name
            .extend([from, to].map(|at| (self.machines[at].member().node.clone(), at)));

        for (at, other, when) in [(to, from, self.now), (from, to, later)] {
            let member = self.machines[other].member().clone();
            let addr = self.machine_states[other].addr.clone();
            let known = self.machines[other].known_boot(&self.machines[at].member().node);
            let dialled = (at == from).then(|| addr.clone());
            let process = self.machine_states[at].process_number;
            let event = LinkEvent::Up { member, addr, dialled, known };
            self.push(when, at, Event::Link { process, link: Some(link), event });
        }
    }

    fn can_reach(&self, from: usize, to: usize) -> bool {
        self.power(to) != Power::Silent && !self.cut.contains(&(from, to))
    }

    fn arrival_time(&mut self) -> Time {
        self.now + Duration::from_micros(self.rng.random_range(self.latency.clone()))
    }

    fn push(&mut self, time: Time, at: usize, event: Event) {
        self.sequence += 1;
        self.queue.insert((time, self.sequence), (at, event));
    }

    fn step(&mut self, at: usize, event: Event) {
        let is_stale = matches!(event, Event::Tick) && self.machine_states[at].tick.is_none_or(|due| due > self.now);
        if is_stale || self.power(at) != Power::Running {
            return;
        }

        if !matches!(event, Event::Dialled(_))
            && let Some(until) = self.paused_until(at)
        {
            if matches!(event, Event::Tick) {
                self.machine_states[at].tick = Some(until);
            }
            return self.push(until, at, event);
        }

        let input = match event {
            Event::Tick => self.machine_states[at].tick.take().map(|_| Input::Tick),
            Event::Dialled(addr) => return self.dial(at, addr),
            Event::Link { process, .. } if process != self.machine_states[at].process_number => None,
            Event::Link { link, event, .. } => self.link_event(at, link, event),
            Event::Frame { link, message } => self.frame(at, link, message),
        };

        if let Some(input) = input {
            self.with(at, |machine, now| machine.handle(now, input));
        }
    }

    fn paused_until(&mut self, at: usize) -> Option<Time> {
        let site = &mut self.machine_states[at];
        if let Some(most) = site.starved
            && site.paused.is_none_or(|until| until + STARVED_RUN_TIME <= self.now)
        {
            site.paused = Some(self.now + self.rng.random_range(Duration::ZERO..most));
        }

        site.paused.filter(|until| *until > self.now)
    }

    fn link_event(&mut self, at: usize, link: Option<usize>, event: LinkEvent) -> Option<Input> {
        let site = &mut self.machine_states[at];
        if let Some(link) = link {
            let other = self.links[link].other(at).at;
            match event {
                LinkEvent::Up { .. } => site.links.insert(other, link),
                _ if site.links.get(&other) == Some(&link) => site.links.remove(&other),
                // A newer link has replaced the one that closed.
                _ => return None,
            };
        }

        Some(Input::Link(event))
    }

    fn frame(&mut self, at: usize, link: usize, message: Packet) -> Option<Input> {
        let sender = self.links[link].other(at);
        if self.machine_states[at].links.get(&sender.at) != Some(&link) {
            return None;
        }
        if self.cut.contains(&(sender.at, at)) {
            self.push(self.now + RETRANSMISSION_DELAY, at, Event::Frame { link, message });
            return None;
        }

        Some(Input::Message { from: sender.member.clone(), message })
    }

    fn link_to(&self, at: usize, member: &Member) -> Option<usize> {
        let others = self
            .machines_by_name
            .range((member.node.clone(), 0)..)
            .take_while(|(node, _)| *node == member.node);
        let mut links = others.filter_map(|(_, other)| self.machine_states[at].links.get(other).copied());
        links.find(|link| self.links[*link].other(at).member == *member)
    }

    fn send(&mut self, from: usize, to: &Member, message: Packet) {
        let Some(link) = self.link_to(from, to) else { return };
        let is_lossy = self.lose_all || matches!(message.0, Message::Swim(_));
        if is_lossy && self.loss > 0 && self.rng.random_range(0..1_000) < self.loss {
            return;
        }

        let arrival = self.arrival_time();
        let Link([opener, other]) = &mut self.links[link];
        let end = if opener.at == from { other } else { opener };
        end.last_arrival_at = end.last_arrival_at.max(arrival);

        let arrival = end.last_arrival_at;
        let at = end.at;
        self.push(arrival, at, Event::Frame { link, message });
    }

    fn hang_up(&mut self, at: usize, member: Member) {
        let Some(link) = self.link_to(at, &member) else { return };
        self.machine_states[at].links.remove(&self.links[link].other(at).at);
        let process = self.machine_states[at].process_number;
        let event = LinkEvent::Down { member };
        self.push(self.now, at, Event::Link { process, link: None, event });
        self.close(at, link);
    }

    /// Machine `at` has closed its end of the link. The other end notices, unless that direction is cut.
    fn close(&mut self, at: usize, link: usize) {
        let End { at: other, process, .. } = *self.links[link].other(at);
        if self.can_reach(at, other) {
            let event = LinkEvent::Down { member: self.links[link].end(at).member.clone() };
            let arrival = self.arrival_time();
            self.push(arrival, other, Event::Link { process, link: Some(link), event });
        }
    }

    fn dial(&mut self, from: usize, addr: Addr) {
        let (reason, node) = match self.machine_states.iter().position(|site| site.addr == addr) {
            None => (DialFailure::Refused, None),
            Some(to) if to == from => (DialFailure::Myself, None),
            Some(to) if !(self.can_reach(from, to) && self.can_reach(to, from)) => (DialFailure::Unreachable, None),
            Some(to) if self.power(to) == Power::Killed || self.refused_directions.contains(&(from, to)) => {
                (DialFailure::Refused, None)
            }
            Some(to) if self.is_duplicate_dial(from, to) => {
                (DialFailure::Duplicate, Some(self.machines[to].member().node.clone()))
            }
            Some(to) => return self.connect(from, to),
        };

        let time = if reason == DialFailure::Unreachable {
            self.now + DIAL_TIMEOUT
        } else {
            self.arrival_time()
        };
        let process = self.machine_states[from].process_number;
        let event = LinkEvent::Failed { addr, reason, node };
        self.push(time, from, Event::Link { process, link: None, event });
    }

    /// Whether a dial would duplicate an existing link. If two machines dial each other, the link opened by the machine
    /// with the lower index is kept.
    fn is_duplicate_dial(&self, from: usize, to: usize) -> bool {
        let Some(link) = self.machine_states[to].links.get(&from) else { return false };
        self.machine_states[from].links.get(&to) == Some(link) && (from > to || self.links[*link].0[0].at == from)
    }
}

//! A node's connections (links) to its peers, without the sockets: handshakes, framing, duplicate links, send queues
//! and congestion.
//!
//! [`Links`] turns streams of bytes into [`Input`]s, and the network's [`Effect`]s into bytes. The driver only
//! connects, reads, writes and closes. The crate `process-hub-embed` has such a driver.
//!
//! A driver that runs each link in its own task, as `process-hub` does, uses the three parts of `Links` directly:
//! [`Opening`], [`Table`] and [`SendQueue`].

pub(crate) mod choice;
pub(crate) mod inbox;
mod lanes;
mod names;
mod opening;
pub(crate) mod pulse;
mod queue;
mod stream;
pub(crate) mod survey;
mod table;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha20Rng;

pub use opening::{OpenError, Opening, Proved, holder};
pub use queue::{Pushed, SendQueue};
use survey::Survey;
pub use table::{LinkId, OpenLink, Table};

use crate::driver::{ChildEvent, DialFailure, Effect, Input, Lane, LinkEvent, Packet, SearchEvent};
use crate::id::{Addr, Member, NodeId, Pid};
use crate::util::log_backoff::Troubles;
use crate::wire::protocol::Phase;
use crate::wire::{HandshakeConfig, HandshakeError, Nonce, Peer};
use crate::{Node, Time};
use choice::Listener;
use inbox::{Inbox, Turn};
use names::Names;
use stream::{Progress, Stage, Stream};

/// The limit on queued outgoing bytes in each lane to one peer.
const MAX_OUTBOUND_BYTES: usize = 8 << 20;
/// The limit on accepted connections that have not finished their handshake.
const MAX_HANDSHAKES: usize = 128;
/// The events, and the bytes of their frames, that a driver may leave for its next turn.
const MAX_BACKLOG: usize = 1 << 16;
const MAX_BACKLOG_BYTES: usize = 64 << 20;
/// A new link waits behind at most this many events.
const MAX_EVENTS_BEFORE_LINK: usize = 1_024;
const CANNOT_JOIN: &str = "the node there cannot be joined";

/// The driver's next job on its sockets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Socket {
    /// Connect to this address. Call [`Links::refused`] or [`Links::closed`] if that fails. Answer a host name with
    /// [`Links::resolved`].
    Connect(LinkId, Addr),
    /// Close the connection, if it is open.
    Close(LinkId),
}

/// All links of one node.
///
/// In each turn of its loop, the driver:
/// 1. reports its sockets' events: [`accepted`](Self::accepted), [`received`](Self::received),
///    [`closed`](Self::closed);
/// 2. passes each [`next_input`](Self::next_input) to the node, and each effect to [`apply`](Self::apply);
/// 3. calls [`write`](Self::write), and does each [`socket`](Self::socket) job;
/// 4. waits for a socket event, or until the [`next_timeout`](Self::next_timeout) of `Links` or of the node, whichever
///    is earlier.
pub struct Links {
    config: HandshakeConfig,
    nonces: ChaCha20Rng,
    next_link_id: u64,
    streams: BTreeMap<LinkId, Stream>,
    table: Table<()>,
    /// The events that precede the backlog: the results of the node's own effects, and new links.
    first_events: VecDeque<Event>,
    events: VecDeque<Event>,
    /// The earlier events, among which `next_urgent` has found nothing, each with the size of its frame.
    backlog: Inbox<(Event, usize)>,
    backlog_bytes: usize,
    /// The inputs that one event has become. They precede all events.
    translated: VecDeque<Input>,
    jobs: VecDeque<Socket>,
    failures: Troubles,
    /// Kept apart, so that strangers cannot crowd the failed dials out of the log.
    rejections: Troubles,
    names: Names,
    /// Whether the node was ready in all its hubs at the latest look-up.
    was_ready: bool,
    survey: Survey,
    /// The time of the survey's next dial, or of its end.
    survey_at: Option<Time>,
    /// The time of the latest write, for the back-off of warnings.
    now: Time,
}

/// A pending link event. The table of open links changes only when the event is passed to the node, so the table and
/// the node always agree on which link is open.
#[derive(Debug)]
enum Event {
    Authenticated(LinkId, Peer, Option<Addr>),
    /// An input from a link. It is dropped if that link is no longer the open link to the member.
    OnLink(LinkId, Member, Input),
    Down(LinkId, Member),
    Input(Input),
}

/// Whether another process with the peer's name has connected during the peer's handshake.
fn has_lost_name<'a>(peer: &Peer, node: &Node, mut pending: impl Iterator<Item = &'a Event>) -> bool {
    let is_rival = |other: &Peer| {
        other.member.node == peer.member.node && other.member.boot != peer.member.boot && other.addr != peer.addr
    };
    holder(&node.members(), &peer.member, &peer.addr).is_some()
        || pending.any(|event| matches!(event, Event::Authenticated(_, other, _) if is_rival(other)))
}

impl Links {
    /// Creates the links of a node. `config` holds the node's name, its address and the cluster's secret (cookie).
    /// `seed` is used to generate handshake nonces: each process must take a fresh seed from the operating system's
    /// random source.
    #[must_use]
    pub fn new(config: HandshakeConfig, seed: [u8; 32]) -> Self {
        Self {
            table: Table::new(config.node().clone()),
            config,
            nonces: ChaCha20Rng::from_seed(seed),
            next_link_id: 0,
            streams: BTreeMap::new(),
            first_events: VecDeque::new(),
            events: VecDeque::new(),
            backlog: Inbox::default(),
            backlog_bytes: 0,
            translated: VecDeque::new(),
            jobs: VecDeque::new(),
            failures: Troubles::default(),
            rejections: Troubles::default(),
            names: Names::default(),
            was_ready: false,
            survey: Survey::default(),
            survey_at: None,
            now: Time::ZERO,
        }
    }

    /// Names the addresses to join. Those that turn out to be host names, by [`resolved`](Self::resolved), are dialled
    /// again now and then, since their records may change.
    #[must_use]
    pub fn with_seeds(mut self, seeds: &[Addr]) -> Self {
        self.names.set_seeds(seeds);
        self
    }

    /// Answers a [`Socket::Connect`] to a host name with all of the name's addresses, in place of a connection. Each
    /// address that leads to neither this node nor a linked member then gets its own `Connect`. So nodes that share one
    /// name form one cluster.
    pub fn resolved(&mut self, now: Time, node: &Node, link: LinkId, found: &[Addr]) {
        let Some(name) = self.streams.get(&link).and_then(|stream| stream.dialled.clone()) else { return };
        self.streams.remove(&link);
        self.jobs.push_back(Socket::Close(link));
        self.was_ready = node.hubs().all(|hub| hub.readiness().is_ok());
        self.survey.resolved(&name, found);

        let Self { names, table, config, nonces, .. } = self;
        let listener = |at: &Addr| match names.listener(at) {
            _ if at == config.addr() => Some(Listener::Myself),
            Some(member) if member.node == *config.node() => Some(Listener::Myself),
            Some(member) => table.named(&member.node).map(|_| Listener::Linked),
            None => None,
        };
        let mut found = found.to_vec();
        found.sort_unstable();
        found.dedup();
        let (chosen, failure) = choice::choose(found, listener, || nonces.next_u64());

        if chosen.is_empty() {
            self.events.push_back(Event::Input(Input::Link(failure.event(name.clone()))));
        }
        self.names.begin(now, name, chosen.clone(), failure);
        for at in chosen {
            self.dial(now, at);
        }
    }

    /// A dial or a look-up has failed with an error of this node's system, such as a lack of descriptors. Logs `why`
    /// with a back-off.
    pub fn failed(&mut self, link: LinkId, why: &str) {
        if let Some(addr) = self.streams.get_mut(&link).and_then(|stream| stream.dialled.take()) {
            self.warn(&addr, "no connection can be opened to this address", why);
            let failed = LinkEvent::Failed { addr, reason: DialFailure::Unreachable, node: None };
            self.events.push_back(Event::Input(Input::Link(failed)));
        }
        self.closed(link);
    }

    /// Registers an accepted connection. Returns `None` if too many handshakes are in progress; the driver must then
    /// close it. A slow handshake gives way instead, so that idle connections keep no peer out.
    pub fn accepted(&mut self, now: Time, node: &Node) -> Option<LinkId> {
        let is_stranger = |stream: &Stream| stream.dialled.is_none() && matches!(stream.stage, Stage::Opening(_));
        let mut strangers = self.streams.iter().filter(|(_, stream)| is_stranger(stream));
        if strangers.clone().count() >= MAX_HANDSHAKES {
            let (&slow, _) = strangers.find(|(_, stream)| stream.is_slow(now))?;
            self.closed(slow);
        }
        self.config.set_member(node.member());

        let (config, nonce) = self.credentials(now);
        Some(self.add(Stream::new(now, Opening::accepted(config, nonce), None, Vec::new())))
    }

    /// A security layer such as TLS has authenticated a connection. `exporter` is the connection's
    /// [binding](HandshakeConfig::exporter). `certified` has the names that the peer may use; `None` allows any name.
    ///
    /// Call this before the connection's first [`received`](Self::received). A later call closes the connection,
    /// because the peer's name may have passed unchecked.
    pub fn secured(&mut self, link: LinkId, exporter: [u8; 32], certified: Option<Vec<NodeId>>) {
        match self.streams.get_mut(&link) {
            Some(Stream { stage: Stage::Opening(opening), progress, .. }) if *progress < Progress::Answered => {
                opening.handshake.bind(exporter, certified);
            }
            _ => self.untrusted(link, "the connection was secured too late: report its binding before its first bytes"),
        }
    }

    /// A security layer has ended a connection, for example because one side rejects the other's certificate. Logs
    /// `why` with a back-off, so the same cause should always have the same text.
    pub fn untrusted(&mut self, link: LinkId, why: &str) {
        let Some(stream) = self.streams.get_mut(&link) else { return };
        if let Some(addr) = stream.dialled.take() {
            self.warn(&addr, CANNOT_JOIN, why);
            let failed = LinkEvent::Failed { addr, reason: DialFailure::Rejected, node: None };
            self.events.push_back(Event::Input(Input::Link(failed)));
        } else {
            self.warn_of_rejection(why);
        }
        self.closed(link);
    }

    /// Bytes have arrived on a connection.
    pub fn received(&mut self, node: &Node, link: LinkId, bytes: &[u8]) {
        let Some(stream) = self.streams.get_mut(&link).filter(|stream| !stream.is_closing) else { return };
        stream.progress = Progress::Answered;
        match &mut stream.stage {
            Stage::Open { frames, .. } => frames.push(bytes),
            Stage::Opening(opening) => match opening.receive(bytes, &node.handshake_members(), &mut stream.out) {
                Ok(None) => return,
                Ok(Some(Proved { peer, frames })) => {
                    let backlog = self.backlog.mail().map(|(event, _)| event);
                    let pending = self.first_events.iter().chain(backlog).chain(&self.events);
                    if has_lost_name(&peer, node, pending) {
                        // The handshake of the peer's next dial gives the reason.
                        return self.end(link, DialFailure::Duplicate);
                    }

                    let dialled = stream.dialled.take();
                    let queue = SendQueue::new(MAX_OUTBOUND_BYTES, peer.version);
                    stream.stage = Stage::Open { peer: peer.clone(), frames, queue };
                    self.dial_answered(node, dialled.as_ref(), &peer.addr);
                    self.events.push_back(Event::Authenticated(link, peer, dialled));
                }
                Err(error) => {
                    stream.is_closing = true;
                    let dialled = stream.dialled.take();
                    if matches!(error, OpenError::Handshake(HandshakeError::Myself)) {
                        // Later look-ups dial the address again, since a load balancer may lead to another node then.
                        self.dial_answered(node, dialled.as_ref(), &self.config.addr().clone());
                    }
                    return self.rejected(dialled, &error);
                }
            },
        }

        let Some(Stream { stage: Stage::Open { peer, frames, .. }, .. }) = self.streams.get_mut(&link) else { return };
        while let Some(frame) = frames.next().transpose() {
            let Ok(bytes) = frame else { return self.closed(link) };
            let from = peer.member.clone();
            self.events
                .push_back(Event::OnLink(link, from.clone(), Input::Frame { from, bytes }));
        }
    }

    /// A connection has ended or failed.
    pub fn closed(&mut self, link: LinkId) {
        self.end(link, DialFailure::Unreachable);
    }

    /// The host has refused a connection. Reporting this lets the node replace a dead member in milliseconds instead of
    /// seconds.
    pub fn refused(&mut self, link: LinkId) {
        self.end(link, DialFailure::Refused);
    }

    /// The next input that must not wait for a later turn. A driver that limits its work in each turn passes all of
    /// these to the node, and then as many of [`next_input`](Self::next_input) as it has time for. Among those, the hub's
    /// own messages then go ahead of the mail.
    ///
    /// These are the [urgent](Packet::is_urgent) packets, hang-ups and congestions, new links behind more than 1,024
    /// inputs, and the oldest inputs of a backlog of more than 65,536 inputs or 64 MiB.
    #[inline]
    pub fn next_urgent(&mut self) -> Option<Input> {
        if self.is_idle() { None } else { self.find_urgent() }
    }

    /// Whether no event waits. A driver asks for inputs much more often than it gets any.
    #[inline]
    fn is_idle(&self) -> bool {
        self.translated.is_empty() && self.first_events.is_empty() && self.events.is_empty() && self.backlog.is_empty()
    }

    fn find_urgent(&mut self) -> Option<Input> {
        loop {
            if let Some(input) = self.next_input_from(|links| links.first_events.pop_front()) {
                return Some(input);
            }

            let Some(event) = self.events.pop_front() else { break };
            if let Some(urgent) = self.sort(event) {
                return Some(urgent);
            }
        }

        let is_overlong = self.backlog.len() > MAX_BACKLOG || self.backlog_bytes > MAX_BACKLOG_BYTES;
        if is_overlong { self.next_input() } else { None }
    }

    /// Returns an urgent packet, and queues any other event.
    fn sort(&mut self, mut event: Event) -> Option<Input> {
        // A new link's messages would be dropped if they overtook it.
        let mut turn = if matches!(event, Event::Authenticated(..)) {
            Turn::Fence
        } else {
            Turn::Mail
        };
        let mut len = 0;
        if let Event::OnLink(link, member, input) = &mut event
            && let Input::Frame { bytes, .. } = input
        {
            len = bytes.len();
            // A bad frame stays as it is, so that the node closes the link.
            if let Ok(message) = Packet::decode(bytes) {
                if message.is_urgent() && self.table.is_open(*link, member) {
                    return Some(Input::Message { from: member.clone(), message });
                }
                if let Some(Stream { stage: Stage::Open { peer, .. }, .. }) = self.streams.get(link)
                    && message.goes_ahead(peer.version)
                {
                    turn = Turn::Ahead;
                }
                *input = Input::Message { from: member.clone(), message };
            }
        }

        self.backlog.push(turn, (event, len));
        self.backlog_bytes += len;
        if turn == Turn::Fence && self.backlog.len() > MAX_EVENTS_BEFORE_LINK {
            self.promote_new_links();
        }
        None
    }

    /// Moves the new links ahead of the backlog, since no probe or vote on a link counts before the link is open. That
    /// drops the waiting messages of the links that they replace, so a short backlog keeps its order.
    fn promote_new_links(&mut self) {
        let Self { backlog, first_events, table, streams, .. } = self;
        while let Some((Event::Authenticated(link, peer, dialled), _)) = backlog.pop_fence() {
            // A link that has ended could otherwise win against its successor.
            let old = table.named(&peer.member.node).filter(|old| !streams.contains_key(&old.id));
            let own_end = (!streams.contains_key(&link)).then(|| Event::Down(link, peer.member.clone()));

            first_events.extend(old.map(|old| Event::Down(old.id, old.member.clone())));
            first_events.push_back(Event::Authenticated(link, peer, dialled));
            first_events.extend(own_end);
        }
    }

    fn next_event(&mut self) -> Option<Event> {
        if let Some(event) = self.first_events.pop_front() {
            return Some(event);
        }

        let Some((event, len)) = self.backlog.pop() else { return self.events.pop_front() };
        self.backlog_bytes -= len;
        Some(event)
    }

    /// The next input for the node.
    #[inline]
    pub fn next_input(&mut self) -> Option<Input> {
        if self.is_idle() {
            None
        } else {
            self.next_input_from(Self::next_event)
        }
    }

    fn next_input_from(&mut self, next_event: fn(&mut Self) -> Option<Event>) -> Option<Input> {
        loop {
            if let Some(input) = self.translated.pop_front() {
                return Some(input);
            }

            let event = match next_event(self)? {
                Event::Input(Input::Link(event)) => Some(event),
                Event::Input(input) => return Some(input),
                Event::OnLink(link, member, input) if self.table.is_open(link, &member) => return Some(input),
                Event::Down(link, member) if self.table.is_open(link, &member) => {
                    self.table.remove(&member);
                    Some(LinkEvent::Down { member })
                }
                Event::Authenticated(link, peer, dialled) => self.offer(link, peer, dialled),
                Event::OnLink(_, _, Input::Message { message, .. }) => {
                    self.translated.extend(message.loss_report());
                    None
                }
                Event::OnLink(..) | Event::Down(..) => None,
            };

            let Some(event) = event else { continue };
            if matches!(event, LinkEvent::Up { .. } | LinkEvent::Down { .. }) {
                let Self { names, table, config, .. } = self;
                let is_linked = |member: &Member| table.named(&member.node).is_some_and(|it| it.member == *member);
                names.keep_listeners(|member| member.node == *config.node() || is_linked(member));
            }
            self.translated.extend(self.names.translate(event).into_iter().flatten());
        }
    }

    /// Carries out [`Effect::Send`], [`Effect::Dial`] and [`Effect::Hangup`], and hands all other effects back. The
    /// exception is a call from another node's admin API, which it fails: `doctor` would take silence for a stall.
    pub fn apply(&mut self, now: Time, node: &Node, effect: Effect) -> Option<Effect> {
        self.config.set_member(node.member());
        match effect {
            Effect::Send { to, lane, message } => self.send(now, to, lane, message),
            Effect::Dial { addr } => self.dial(now, addr),
            Effect::Hangup { member, .. } => {
                if let Some(link) = self.table.remove(&member) {
                    self.close_when_written(link.id);
                    self.first_events
                        .push_front(Event::Input(Input::Link(LinkEvent::Down { member })));
                }
            }
            Effect::Deliver { hub, id, sequence: sequence @ Pid::SERVICES, call: Some(call), .. }
                if id.as_str().starts_with("admin.") =>
            {
                let event = ChildEvent::Replied { call, reply: Err("the node has no admin service".into()) };
                self.events.push_back(Event::Input(Input::Child { hub, sequence, event }));
            }
            other => return Some(other),
        }

        None
    }

    /// Passes each connection's pending bytes to `socket`, which returns how many it wrote: 0 while the connection is
    /// full or not established yet. Also closes connections that have timed out.
    pub fn write(&mut self, now: Time, mut socket: impl FnMut(LinkId, &[u8]) -> usize) {
        self.now = now;
        if self.survey_at.take_if(|at| *at <= now).is_some() {
            self.continue_survey(now);
        }
        for name in self.names.take_due(now, !self.was_ready || self.table.links().len() == 0) {
            self.dial(now, name);
        }

        let mut ended = Vec::new();
        for (link, stream) in &mut self.streams {
            if let (true, Stage::Open { peer, .. }) = (stream.write(now, |bytes| socket(*link, bytes)), &stream.stage) {
                let drained = Input::Link(LinkEvent::Drained { member: peer.member.clone() });
                self.events.push_back(Event::OnLink(*link, peer.member.clone(), drained));
            }

            if stream.silent_at().is_some_and(|at| at <= now) {
                stream.progress = Progress::Silent;
                let silent = stream.dialled.clone().map(|at| Input::Search(SearchEvent::Silent { at }));
                self.events.extend(silent.map(Event::Input));
            }

            if stream.is_closing && stream.out.is_empty() || stream.deadline().is_some_and(|at| at <= now) {
                ended.push(*link);
            }
        }

        for link in ended {
            self.closed(link);
        }
    }

    /// The next job on the sockets.
    pub fn socket(&mut self) -> Option<Socket> {
        self.jobs.pop_front()
    }

    /// Whether [`write`](Self::write) has passed on all messages of the open links. A node that has left waits for this
    /// before its process ends, so that its goodbye goes out.
    #[must_use]
    pub fn is_flushed(&self) -> bool {
        self.streams.values().all(|stream| match &stream.stage {
            Stage::Opening(_) => true,
            Stage::Open { queue, .. } => stream.out.is_empty() && queue.bytes() == 0,
        })
    }

    /// When the driver must run its loop again even without an event. A time in the past means at once.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        let has_events = !(self.first_events.is_empty() && self.backlog.is_empty() && self.events.is_empty());
        let is_idle = !has_events && self.translated.is_empty() && self.jobs.is_empty();
        let at_once = (!is_idle).then_some(Time::ZERO);
        let deadlines = self
            .streams
            .values()
            .filter_map(|stream| stream.silent_at().or(stream.deadline()));
        at_once.or_else(|| deadlines.chain(self.survey_at).chain(self.names.next_timeout()).min())
    }

    /// The configuration and a fresh nonce for one handshake. The driver's clock starts with its process, so `now` also
    /// gives the process's age, which decides between two processes with the same node name.
    fn credentials(&mut self, now: Time) -> (HandshakeConfig, Nonce) {
        let mut nonce = Nonce::default();
        self.nonces.fill_bytes(&mut nonce);
        (self.config.clone().age(now.since(Time::ZERO)), nonce)
    }

    fn dial(&mut self, now: Time, addr: Addr) {
        let (config, nonce) = self.credentials(now);
        let mut hello = Vec::new();
        match Opening::dialled(config, nonce, &mut hello) {
            Ok(opening) => {
                let link = self.add(Stream::new(now, opening, Some(addr.clone()), hello));
                self.jobs.push_back(Socket::Connect(link, addr));
            }
            Err(error) => self.rejected(Some(addr), &error),
        }
    }

    /// Remembers the member at one of a name's addresses, so that later look-ups skip the address.
    fn note_listener(&mut self, dialled: Option<&Addr>, member: &Member) {
        if let Some(at) = dialled.filter(|at| self.names.name_of(at).is_some()) {
            self.names.record_listener(at.clone(), member.clone());
        }
    }

    /// A handshake has reached a node. If that node advertises neither the dialled address nor its name, a joining node
    /// looks for further nodes there.
    fn dial_answered(&mut self, node: &Node, dialled: Option<&Addr>, advertised: &Addr) {
        let name = dialled.and_then(|at| self.names.name_of(at));
        let is_direct = name.is_some_and(|name| name == advertised || !self.names.is_seed(name));
        let indirect = dialled.filter(|at| *at != advertised && !is_direct);
        if node.hubs().all(|hub| hub.phase() != Phase::Joining) {
            self.survey = Survey::default();
        } else if indirect.is_some_and(|at| self.survey.answered_indirectly(name.unwrap_or(at), at, true)) {
            self.survey_at = Some(Time::ZERO);
            self.events
                .push_back(Event::Input(Input::Search(SearchEvent::Survey { is_running: true })));
        }
    }

    fn continue_survey(&mut self, now: Time) {
        let Some((_, at)) = self.survey.next_dial().filter(|_| self.survey.is_running()) else {
            return self
                .events
                .push_back(Event::Input(Input::Search(SearchEvent::Survey { is_running: false })));
        };

        self.survey_at = Some(now + self.survey.pause(Duration::ZERO, self.nonces.next_u64()));
        self.survey.dialled();
        self.dial(now, at);
    }

    fn add(&mut self, stream: Stream) -> LinkId {
        self.next_link_id += 1;
        self.streams.insert(LinkId(self.next_link_id), stream);
        LinkId(self.next_link_id)
    }

    fn offer(&mut self, link: LinkId, peer: Peer, dialled: Option<Addr>) -> Option<LinkEvent> {
        let Peer { member, addr, known, .. } = peer;
        self.note_listener(dialled.as_ref(), &member);
        self.names.record_listener(addr.clone(), member.clone());

        // A look-up must not replace a link that works.
        let is_from_look_up = dialled.as_ref().is_some_and(|at| self.names.name_of(at).is_some());
        let offered = if is_from_look_up && self.table.to(&member).is_some() {
            Err(())
        } else {
            self.table.offer(link, &member, dialled.is_some(), ())
        };
        let Ok(replaced) = offered else {
            self.close_when_written(link);
            return dialled.map(|addr| LinkEvent::Failed {
                addr,
                reason: DialFailure::Duplicate,
                node: Some(member.node),
            });
        };

        if let Some(old) = replaced {
            self.close_when_written(old.id);
        }

        // The first frame confirms to the peer that this node kept the link.
        self.send(self.now, member.clone(), Lane::Probe, Packet::KEEPALIVE);
        Some(LinkEvent::Up { member, addr, dialled, known })
    }

    fn send(&mut self, now: Time, to: Member, lane: Lane, message: Packet) {
        let loss = message.loss_report();
        let link = self.table.to(&to).map(|link| link.id);
        if let Some(link) = link
            && let Some(Stream { stage: Stage::Open { queue, .. }, .. }) = self.streams.get_mut(&link)
        {
            match queue.enqueue(now, lane, message) {
                Pushed::Queued => return,
                Pushed::Overflowed => {
                    let congested = Input::Link(LinkEvent::Congested { member: to.clone() });
                    self.first_events.push_front(Event::OnLink(link, to, congested));
                }
                Pushed::Dropped => {}
            }
        }
        self.events.extend(loss.map(Event::Input));
    }

    fn rejected(&mut self, dialled: Option<Addr>, error: &OpenError) {
        let is_dialled = dialled.is_some();
        let (addr, reason, node) = match error {
            OpenError::Handshake(HandshakeError::Myself) => (dialled, DialFailure::Myself, None),
            OpenError::Handshake(HandshakeError::NameTaken { holder, addr, by }) => {
                let taken = SearchEvent::NameTaken { holder: holder.clone(), addr: addr.clone(), by: by.clone() };
                self.events.push_back(Event::Input(Input::Search(taken)));
                (dialled.or(Some(addr.clone())), DialFailure::Rejected, Some(self.config.node().clone()))
            }
            _ => (dialled, DialFailure::Rejected, None),
        };

        let Some(addr) = addr else {
            return match error {
                // The peer's log only refers the operator to this log.
                OpenError::Handshake(why) if why.is_setting() => self.warn_of_rejection(&why.to_string()),
                _ => crate::util::log::debug!(%error, "an incoming connection was rejected"),
            };
        };

        if reason == DialFailure::Rejected {
            self.warn(&addr, CANNOT_JOIN, &error.to_string());
        }

        // Drivers may watch for a failure with this node's own name. Such a failure ends no dial, so a second follows.
        let of_dial = (is_dialled && node.is_some()).then_some(None);
        for node in [node].into_iter().chain(of_dial) {
            self.events
                .push_back(Event::Input(Input::Link(LinkEvent::Failed { addr: addr.clone(), reason, node })));
        }
    }

    fn close_when_written(&mut self, link: LinkId) {
        if let Some(stream) = self.streams.get_mut(&link) {
            stream.is_closing = true;
        }
    }

    fn end(&mut self, link: LinkId, reason: DialFailure) {
        let Some(stream) = self.streams.remove(&link) else { return };
        self.jobs.push_back(Socket::Close(link));
        match (stream.stage, stream.dialled) {
            (Stage::Open { peer, .. }, _) => self.events.push_back(Event::Down(link, peer.member)),
            (_, Some(addr)) => self.dial_failed(addr, reason, stream.progress),
            (_, None) => {}
        }
    }

    fn dial_failed(&mut self, addr: Addr, reason: DialFailure, progress: Progress) {
        let at = addr.clone();
        let (sign, why) = match progress {
            _ if reason == DialFailure::Refused => (None, "the host refused the connection: is a node running there?"),
            Progress::Connecting => (None, "no answer from there: check the address and the network"),
            Progress::Accepted | Progress::Silent => {
                (Some(SearchEvent::Silent { at }), "the connection gets no answer: check the node, and any proxy")
            }
            Progress::Answered => {
                (Some(SearchEvent::BrokeOff { at }), "the handshake breaks off: check the network, and any proxy")
            }
        };

        // A node with a link has found its cluster, where members are down now and then.
        if self.table.links().len() == 0 {
            self.warn(&addr, "this node reaches no other node", why);
        }

        let end = match sign {
            Some(_) => LinkEvent::Unanswered { addr },
            None => LinkEvent::Failed { addr, reason, node: None },
        };
        self.events
            .extend(sign.map(Input::Search).into_iter().chain([Input::Link(end)]).map(Event::Input));
    }

    fn warn_of_rejection(&mut self, error: &str) {
        if let Some(times) = self.rejections.happened(self.now, self.config.addr(), error) {
            crate::util::log::warn!(error, times, "a connection was rejected");
        }
    }

    fn warn(&mut self, addr: &Addr, problem: &str, error: &str) {
        if let Some(times) = self.failures.happened(self.now, addr, error) {
            crate::util::log::warn!(%addr, error, times, "{problem}");
        }
    }
}

/// Omits the nonce generator, whose state is secret.
impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links")
            .field("table", &self.table)
            .field("streams", &self.streams.len())
            .finish_non_exhaustive()
    }
}

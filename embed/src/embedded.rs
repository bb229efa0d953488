//! A complete driver: a node with its links, its instances and its disk.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;
use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Effects, ExitReason, Input, Reply, Request, SearchEvent};
use process_hub_core::id::{ChildId, HubId, Pid, RequestId};
use process_hub_core::links::{Links, Socket};
use process_hub_core::metadata::MetadataChange;
use process_hub_core::monitor::WatchFrom;
use process_hub_core::request::{CallError, StartOptions, Target};
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::NotReady;
use process_hub_core::{Hub, Node, Time};

use crate::messages::{reply_after_leave, waiting_for_room};
use crate::overload::refusal;
use crate::resend::Resends;
use crate::slice::{Slice, Turn};
use crate::termination::Termination;
use crate::{Children, Disk, EmbedError, Files, Instance, Instances, Setup, SocketEvent, Sockets};

/// The most ticks in each half of a pump. The node asks for one tick after another while it works off a backlog.
const MAX_TICKS: usize = 2;
/// How long a node that has left waits for its last writes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// One node in one hub, whose children have the type `C`. Nothing happens between two calls of [`pump`](Self::pump).
pub struct Embedded<C> {
    node: Node,
    hub: HubId,
    links: Links,
    instances: Instances<C>,
    disk: Option<(Disk, Box<dyn Files + Send>)>,
    messages_per_pump: usize,
    slice: Slice,
    /// The inputs that precede those of the links: the start-up, the facts of the search, and deferrals of moves.
    first_inputs: VecDeque<Input>,
    /// The user's inputs. A request beyond the limit on open requests goes to `refused` instead.
    inputs: VecDeque<Input>,
    /// The replies that the next pump returns first.
    refused: Vec<Effect>,
    effects: Effects,
    requests: u64,
    /// The user's open calls and casts, each with its reply if the node leaves first. The core limits their number.
    calls: BTreeMap<RequestId, Reply>,
    resends: Resends,
    termination: Option<Termination>,
    pumped_at: Option<Time>,
    sockets_due_at: Option<Time>,
    left_at: Option<Time>,
    /// Whether `has_left` was true before the last pump.
    had_left: bool,
    /// Set only in a simulation.
    #[cfg(feature = "conformance")]
    pub(crate) tap: Option<crate::conformance::Tap>,
}

impl<C> Embedded<C> {
    /// A node that saves its hub in `files`, and continues from them. So its declared children and its quorum survive a
    /// stop of all nodes.
    ///
    /// # Errors
    /// When a setting is out of its range, or a file cannot be restored.
    pub fn new(mut setup: Setup, mut files: impl Files + Send + 'static) -> Result<Self, EmbedError> {
        let mut this = Self::unopened(&mut setup)?;
        let mut disk = Disk::open(&mut files, &setup.cluster, &setup.node.name, &this.hub)?;
        this.first_inputs = disk.start_up(setup.hub, setup.options, || this.next_id()).into();
        this.disk = Some((disk, Box::new(files)));
        Ok(this)
    }

    /// A node that remembers nothing across restarts.
    ///
    /// # Errors
    /// When a setting is out of its range.
    pub fn without_disk(mut setup: Setup) -> Result<Self, EmbedError> {
        let mut this = Self::unopened(&mut setup)?;
        let id = this.next_id();
        this.first_inputs
            .push_back(Input::Request { id, request: Request::OpenHub(setup.hub.into(), setup.options) });
        Ok(this)
    }

    fn unopened(setup: &mut Setup) -> Result<Self, EmbedError> {
        setup.options.reports_room = true;
        setup.options.accounting.answers_abandon = true;
        let (node, links) = setup.node_and_links()?;
        Ok(Self {
            node,
            hub: setup.hub.id.clone(),
            links,
            instances: Instances::new(setup.mailbox_capacity),
            disk: None,
            messages_per_pump: setup.messages_per_pump,
            slice: Slice::new(setup.inputs_per_pump),
            first_inputs: VecDeque::new(),
            inputs: VecDeque::new(),
            refused: Vec::new(),
            effects: Effects::new(),
            requests: 0,
            calls: BTreeMap::new(),
            resends: Resends::new(setup.hub.id.clone()),
            termination: None,
            pumped_at: None,
            sockets_due_at: None,
            left_at: None,
            had_left: false,
            #[cfg(feature = "conformance")]
            tap: None,
        })
    }

    /// Runs one turn: reads the sockets, steps the node, lets the children handle messages, and writes. `now` is the
    /// time since the process began, on a monotonic clock.
    ///
    /// The work is bounded by [`Setup::inputs_per_pump`] and [`Setup::messages_per_pump`], so a burst takes several pumps.
    ///
    /// Returns the effects that are left for you: each [`Effect::Reply`] to your requests, and notices such as
    /// [`Effect::Hook`], which need no answer.
    ///
    /// # Errors
    /// When another process has this node's name. End this process then.
    pub fn pump(
        &mut self,
        now: Time,
        sockets: &mut (impl Sockets + ?Sized),
        children: &mut impl Children<Child = C>,
    ) -> Result<Vec<Effect>, EmbedError> {
        if let Some(addr) = self.node.name_taken() {
            return Err(EmbedError::NameTaken { node: self.node.member().node.clone(), addr: addr.clone() });
        }
        let is_long_ago = |time: Time| now.since(time) >= SearchEvent::STALL;
        if self.pumped_at.is_some_and(is_long_ago) && self.node.next_timeout().is_some_and(is_long_ago) {
            self.first_inputs.push_front(Input::Search(SearchEvent::Stalled));
        }
        self.had_left = self.has_left();
        self.slice.begin(now.since(self.now()));
        self.pumped_at = Some(now);
        children.set_time(now);
        if let Some(termination) = &mut self.termination {
            self.inputs.extend(termination.next_input(now, &self.node));
        }

        let Self { node, links, first_inputs, .. } = self;
        sockets.accept(&mut || links.accepted(now, node));
        sockets.poll(&mut |event| match event {
            SocketEvent::Received(link, bytes) => links.received(node, link, bytes),
            SocketEvent::Closed(link) => links.closed(link),
            SocketEvent::Refused(link) => links.refused(link),
            SocketEvent::Search(event) => first_inputs.push_back(Input::Search(event)),
            SocketEvent::Secured(link, exporter, names) => links.secured(link, exporter, names.map(<[_]>::to_vec)),
            SocketEvent::Untrusted(link, why) => links.untrusted(link, why),
            SocketEvent::Resolved(link, found) => links.resolved(now, node, link, found),
            SocketEvent::Failed(link, why) => links.failed(link, why),
        });

        // The node goes first. If its lease has run out since the last pump, the children must handle nothing more.
        let mut rest = core::mem::take(&mut self.refused);
        self.poll_disk(now);
        self.advance(now, children, &mut rest);
        self.instances.report_idle(now, children, self.messages_per_pump);
        self.instances.run(children, self.messages_per_pump);
        #[cfg(feature = "conformance")]
        if let Some(tap) = &mut self.tap {
            tap.children_ran(&self.instances);
        }
        self.advance(now, children, &mut rest);
        self.poll_disk(now);
        self.end_calls(&mut rest);

        self.links.write(now, |link, bytes| sockets.write(link, bytes));
        while let Some(job) = self.links.socket() {
            match job {
                Socket::Connect(link, addr) => {
                    if !sockets.look_up(link, &addr) {
                        sockets.connect(link, &addr);
                    }
                }
                Socket::Close(link) => sockets.close(link),
            }
        }
        self.sockets_due_at = sockets.max_sleep().map(|sleep| now + sleep);
        Ok(rest)
    }

    /// Notes the answered calls and casts. Once the node has left, fails the others: no member will answer them any more.
    fn end_calls(&mut self, rest: &mut Vec<Effect>) {
        rest.retain(|effect| match effect {
            Effect::Reply { id, reply: Reply::Call(_) | Reply::Cast(_) } => {
                self.calls.remove(id).is_some() || self.left_at.is_none()
            }
            _ => true,
        });

        if self.left_at.is_some() {
            let gone = |(id, reply)| Effect::Reply { id, reply };
            rest.extend(core::mem::take(&mut self.calls).into_iter().map(gone));
        }
    }

    fn poll_disk(&mut self, now: Time) {
        if let Some((disk, files)) = &mut self.disk {
            disk.poll(now, &self.node, files);
        }
    }

    /// Passes this pump's inputs to the node, and then the ticks that are due. No tick waits for the remaining inputs.
    fn advance(&mut self, now: Time, children: &mut impl Children<Child = C>, rest: &mut Vec<Effect>) {
        let mut ticks = (0..MAX_TICKS).map(|_| Input::Tick);
        let is_due = |node: &Node| node.next_timeout().is_some_and(|due| due <= now);
        while let Some(input) = self.next_input(now).or_else(|| ticks.next().filter(|_| is_due(&self.node))) {
            let Self { node, links, instances, disk, effects, left_at, resends, .. } = self;
            resends.note(now, &input);
            #[cfg(feature = "conformance")]
            let input = match &mut self.tap {
                Some(tap) => tap.input(input, node, instances),
                None => input,
            };
            node.step(now, input, effects);
            self.slice.count_effects(effects.len());

            for effect in effects.drain() {
                #[cfg(feature = "conformance")]
                if let Some(tap) = &mut self.tap {
                    tap.begin_effect(&effect, instances);
                }
                let mut effect = links
                    .apply(now, node, effect)
                    .and_then(|it| instances.apply(node, children, it));
                if let Some((disk, _)) = disk {
                    effect = effect.and_then(|effect| disk.apply(effect));
                }

                if let Some(Effect::Reply { reply: Reply::Left(_), .. }) = effect {
                    left_at.get_or_insert(now);
                }
                if let Some(termination) = &mut self.termination {
                    effect = effect.and_then(|effect| termination.apply(now, effect));
                }
                if !resends.is_empty() {
                    effect = effect.and_then(|effect| resends.apply(now, effect, left_at.is_some()));
                }
                #[cfg(feature = "conformance")]
                if let Some(tap) = &mut self.tap {
                    effect = tap.end_effect(effect, instances);
                }

                // The first request is the start-up's own.
                rest.extend(
                    effect.filter(|it| !matches!(it, Effect::Reply { id: RequestId(1), reply: Reply::Opened(Ok(())) })),
                );
            }
        }
    }

    fn next_input(&mut self, now: Time) -> Option<Input> {
        if let Some(urgent) = self.next_urgent() {
            return Some(urgent);
        }

        let input = self.next_of_backlog(now)?;
        self.slice.count_input();
        Some(input)
    }

    /// The inputs that never wait for a later pump. Each answer follows from an earlier step, whose work is bounded.
    fn next_urgent(&mut self) -> Option<Input> {
        let answer = self.instances.next_input().or_else(|| self.disk.as_mut()?.0.next_input());
        answer
            .or_else(|| self.first_inputs.pop_front())
            .or_else(|| self.links.next_urgent())
    }

    fn next_of_backlog(&mut self, now: Time) -> Option<Input> {
        match self.slice.turn()? {
            Turn::Requests => self.next_request(now).or_else(|| self.links.next_input()),
            Turn::Links => self.links.next_input().or_else(|| self.next_request(now)),
        }
    }

    fn next_request(&mut self, now: Time) -> Option<Input> {
        self.resends.next_input(now).or_else(|| self.inputs.pop_front())
    }

    /// When to pump again even if no socket has an event. A time in the past means at once. A loop with short frames
    /// need not ask.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        let is_idle = self.first_inputs.is_empty() && self.inputs.is_empty() && self.refused.is_empty();
        let at_once = (!is_idle || self.instances.has_work()).then_some(Time::ZERO);
        let children = at_once.or(self.instances.next_timeout());
        [
            children,
            self.resends.next_timeout(),
            self.termination.as_ref().and_then(Termination::next_timeout),
            self.node.next_timeout(),
            self.links.next_timeout(),
            self.sockets_due_at,
            self.disk_timeout(),
            self.exit_timeout(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// A loop may ask `has_left` only after its sleep, and no socket may ever end that sleep.
    fn exit_timeout(&self) -> Option<Time> {
        let left_at = self.left_at.filter(|_| !self.had_left)?;
        Some(if self.has_left() { Time::ZERO } else { left_at + FLUSH_TIMEOUT })
    }

    fn disk_timeout(&self) -> Option<Time> {
        self.disk.as_ref()?.0.next_timeout()
    }

    /// Makes a request. A later pump returns exactly one [`Effect::Reply`] with this id. Once the node has left,
    /// its open calls and casts fail with [`CallError::Gone`], and other requests may stay unanswered until their deadlines.
    ///
    /// A [`Request::Cast`] waits up to 5 s for room in the child's mailbox, and then fails with `Overloaded`. For another
    /// timeout, or for `SendOptions::cast_or_drop`, use a [`Request::Send`].
    ///
    /// A timeout begins when a pump passes the request to the node. While 65,536 requests wait for that, further
    /// messages, starts and stops fail with `Overloaded`.
    pub fn request(&mut self, request: Request) -> RequestId {
        let id = self.next_id();
        let request = waiting_for_room(request);
        self.calls.extend(reply_after_leave(&request).map(|reply| (id, reply)));

        let waiting = self.inputs.len();
        if waiting >= limits::OPEN_REQUESTS
            && let Some(reply) = refusal(&request, waiting)
        {
            self.refused.push(Effect::Reply { id, reply });
        } else {
            self.inputs.push_back(Input::Request { id, request });
        }
        id
    }

    fn next_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    /// Starts children, wherever in the cluster they belong. The answer is a [`Reply::Start`].
    pub fn start(&mut self, children: impl IntoIterator<Item = ChildSpec>) -> RequestId {
        let children = children.into_iter().collect();
        self.request(Request::Start { hub: self.hub.clone(), children, options: StartOptions::default() })
    }

    /// Sets and removes keys of a child's metadata. The answer is a [`Reply::MetadataChanged`].
    pub fn change_metadata(&mut self, child: ChildId, change: MetadataChange, timeout: Duration) -> RequestId {
        self.request(Request::ChangeMetadata { hub: self.hub.clone(), id: child, change, timeout })
    }

    /// Calls a child on any node. The answer is a [`Reply::Call`].
    pub fn call(&mut self, child: ChildId, message: impl Into<Bytes>, timeout: Duration) -> RequestId {
        let hub = self.hub.clone();
        let to = Target::Child(child);
        self.request(Request::Call { hub, to, payload: message.into(), timeout })
    }

    /// Calls a child, and starts it from `spec` whenever the message finds none. So a message that races with the
    /// removal of an [idle](Children::idle_timeout) child goes to a new child. The message is handled at most once,
    /// and later messages may overtake it.
    ///
    /// The answer is always a [`Reply::Call`]. A child that fails to start, or has another kind, gives
    /// [`CallError::Failed`] with the reason. A child that does not come up in time gives [`CallError::NotFound`].
    pub fn call_or_start(&mut self, spec: ChildSpec, message: impl Into<Bytes>, timeout: Duration) -> RequestId {
        let id = self.request(Request::GetOrStart { hub: self.hub.clone(), spec: spec.clone(), timeout });
        self.calls.insert(id, Reply::Call(Err(CallError::Gone(spec.id.clone()))));
        match self.refused.last_mut() {
            Some(Effect::Reply { id: last, reply }) if *last == id => {
                *reply = Reply::Call(Err(CallError::Overloaded(spec.id)));
            }
            _ => self.resends.add(id, spec, message.into()),
        }
        id
    }

    /// Watches an instance on any node. The answer is a [`Reply::Ended`]. [`Input::Cancel`] ends the watch.
    pub fn monitor(&mut self, child: ChildId, pid: Pid) -> RequestId {
        self.request(Request::Monitor { hub: self.hub.clone(), id: child, pid })
    }

    /// Follows a child by its name, across its moves. The answer is a [`Reply::Ended`]. [`Input::Cancel`] ends the watch.
    pub fn watch(&mut self, child: ChildId) -> RequestId {
        self.request(Request::Watch { hub: self.hub.clone(), id: child, from: WatchFrom::Now })
    }

    /// Hands this node's children over to the others and leaves the cluster, for a process that must end. Call this on
    /// SIGTERM, and keep pumping until [`has_left`](Self::has_left). The answer is [`Reply::Left`].
    ///
    /// While the quorum or the children cannot do without this node, it keeps serving, for up to two thirds of `timeout`.
    /// If others can keep its states, it waits for a taker only during one third. Then it leaves anyway. A further call
    /// changes nothing, and returns the same id.
    pub fn terminate(&mut self, timeout: Duration) -> RequestId {
        if let Some(termination) = &self.termination {
            return termination.id();
        }

        let id = self.next_id();
        self.termination = Some(Termination::new(id, timeout));
        id
    }

    /// Like [`terminate`](Self::terminate), but makes one attempt and never forces the leave. The answer is
    /// [`Reply::Left`], or [`Reply::Stayed`] if the quorum or the children cannot do without this node.
    pub fn leave(&mut self, deadline: Duration) -> RequestId {
        self.request(Request::TryLeave { hub: None, deadline, guards_last_copies: true })
    }

    /// Whether the process may end: the node has left, and has finished its last writes or waited five seconds for them.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let is_done = || self.links.is_flushed() && self.is_saved();
        self.left_at.is_some_and(|at| is_done() || at + FLUSH_TIMEOUT <= self.now())
    }

    /// Whether the disk has all changes up to the last pump. Always true without a disk.
    #[must_use]
    pub fn is_saved(&self) -> bool {
        self.disk_timeout().is_none()
    }

    /// Queues an input that only you can know of, such as [`Input::DeferMove`] or [`Input::Datagram`].
    pub fn input(&mut self, input: Input) {
        // Behind a burst of requests, a deferral would come after the move that it should delay.
        if matches!(input, Input::DeferMove { .. }) {
            self.first_inputs.push_back(input);
        } else {
            self.inputs.push_back(input);
        }
    }

    /// See [`Instances::serving`]. Pump first: the node may have lost its right to serve since the last pump.
    pub fn serving(&mut self) -> impl Iterator<Item = (&Instance, &mut C)> {
        self.instances.serving()
    }

    /// See [`Instances::end`]. `sequence` is the instance's `pid.sequence`.
    pub fn end(&mut self, sequence: u64, reason: ExitReason) -> Option<C> {
        self.instances.end(&self.hub, sequence, reason)
    }

    /// Whether the node has joined its hub, and has its quorum.
    ///
    /// # Errors
    /// The reason why the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        let absent = if self.pumped_at.is_none() {
            NotReady::Joining
        } else {
            NotReady::Leaving
        };
        self.hub().map_or(Err(absent), Hub::readiness)
    }

    /// The hub, for lookups. `None` before the first pump, and after [`Request::LeaveHub`].
    #[must_use]
    pub fn hub(&self) -> Option<&Hub> {
        self.node.hub(&self.hub)
    }

    /// The time of the last pump.
    #[must_use]
    pub fn now(&self) -> Time {
        self.pumped_at.unwrap_or_default()
    }

    /// The node, for its members and diagnostics.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }
}

impl<C> fmt::Debug for Embedded<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Embedded")
            .field("member", self.node.member())
            .field("hub", &self.hub)
            .finish_non_exhaustive()
    }
}

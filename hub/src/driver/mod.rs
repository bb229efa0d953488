//! The loop that drives one core node: inputs in, effects carried out in order, one sleep.

mod blocked;
mod children;
mod effects;
mod id_map;
mod inbox;
mod journal;
mod leave;
mod link_events;
mod links;
#[cfg(feature = "metrics")]
mod measure;
mod mismatches;
mod name_conflict;
mod saving;
mod settings;
mod start_cause;
mod takeovers;
mod unreadable;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use process_hub_core::config::{HubOptions, NodeConfig};
use process_hub_core::driver::{ChildEvent, Effects, Input, Reply, Request};
use process_hub_core::hook::HookKind;
use process_hub_core::id::{Addr, Boot, HubId, RequestId};
use process_hub_core::saved::SavedPart;
use process_hub_core::wire::record::Beginning;
use process_hub_core::{Node, Time};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::Instrument;

use crate::driver::children::Children;
use crate::driver::id_map::IdMap;
use crate::driver::inbox::{Inbox, Woken};
use crate::driver::journal::Journal;
use crate::driver::leave::LeaveLosses;
use crate::driver::links::Links;
use crate::driver::mismatches::Mismatches;
use crate::driver::name_conflict::NameConflict;
use crate::driver::saving::Saver;
use crate::driver::start_cause::Unseen;
use crate::error::{OpenHubError, SaveError, StartNodeError};
use crate::instance::yield_now;
use crate::options::NodeOptions;
use crate::record::Recorder;
use crate::runtime::{AnyRuntime, Runtime};
use crate::session::{self, Credentials, SessionEvent, Stop};
use crate::shared::{ChildReport, Command, Hub, NodeShared, Report};
use crate::stats::Stats;
use crate::transport::{Listener, Transport};

/// Requests that may wait for the driver; callers beyond wait in line.
const COMMANDS: usize = 1_024;
/// Pieces of news from the links that may wait for the driver; readers beyond wait, and their peers with them.
const SESSION_EVENTS: usize = 256;
/// How long what is queued on the links may take to be written when the node ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long inputs are handled without a look at the clock and the links: probes and keep-alives must not wait for a
/// burst of other work to be over, or the others take this node for dead.
const TURN: Duration = Duration::from_millis(5);

/// How often the core learns of members that were heard, though what they said waits.
const LIVENESS_PERIOD: Duration = Duration::from_millis(100);

/// Binds the node's address and spawns the driver and the tasks of its links.
pub(crate) async fn spawn<R: Runtime, T: Transport>(
    options: NodeOptions,
    runtime: R,
    transport: T,
) -> Result<Arc<NodeShared>, StartNodeError> {
    options.check()?;
    let listener = transport
        .listen(&options.listen)
        .await
        .map_err(|source| StartNodeError::Listen { addr: options.listen.clone(), source })?;
    let listens_at = listener.local_addr();
    let advertises = options.advertise.clone().unwrap_or_else(|| listens_at.clone());
    let mut config = NodeConfig::new(options.name.clone(), &advertises);
    config.join.clone_from(&options.join);
    if config.join.is_empty() && options.awaits_others {
        // Who is given its own address alone looks for nobody, and waits to be found.
        config.join.push(advertises.clone());
    }
    config.membership = options.membership.clone();
    (config.weight, config.labels) = (options.weight, options.labels.clone());
    let boot = options.boot.unwrap_or_else(|| boot(&runtime));
    let seed = runtime.random_u64();
    let beginning = options.record.is_some().then(|| Beginning { config: config.clone(), boot, seed });
    let node = Node::new(config, boot, seed)?;

    let credentials = Credentials::new(&options, node.member(), &advertises)?;
    let (commands, from_handles) = mpsc::channel(COMMANDS);
    let (reports, from_children) = mpsc::unbounded_channel();
    let shared = Arc::new(NodeShared {
        member: node.member().clone(),
        boot: AtomicU64::new(node.member().boot.0),
        cluster: options.cluster.clone(),
        listens_at,
        advertises,
        started: runtime.now(),
        failure: Default::default(),
        map_seed: runtime.random_u64(),
        mailbox_capacity: options.mailbox_capacity,
        has_store: options.store.is_some(),
        keepalive: options.membership.keepalive,
        runtime: AnyRuntime::new(runtime.clone()),
        commands,
        reports,
        members: watch::Sender::new(node.members().into()),
        hubs: Default::default(),
        stats: Stats::default(),
    });
    let (news, from_links) = mpsc::channel(SESSION_EVENTS);
    let (stop, stopped) = oneshot::channel();
    let links = session::Links::new(runtime.clone(), transport, shared.clone(), options.limits, credentials, news);
    let links = Arc::new(links);
    let span = tracing::info_span!("node", node = %shared.member.node, boot = shared.member.boot.0);
    let dialler = Dialler { links: links.clone(), span: span.clone() };
    let mut driver = Driver::new(node, shared.clone(), Box::new(dialler), stop);
    driver.name_conflict = NameConflict::new(&options.membership);
    driver.saver = options.store.map(Saver::new);
    driver.recorder = options.record.zip(beginning).and_then(|(sink, beginning)| Recorder::begin(sink, beginning));
    driver.hub_options.max_protocol = options.max_protocol;
    for addr in &options.join {
        runtime.spawn(session::resolve_periodically(links.clone(), addr.clone()).instrument(span.clone()));
    }
    let inbox = Inbox::new(from_handles, from_children, from_links);
    runtime.spawn(session::accept(links, listener, stopped).instrument(span.clone()));
    runtime.spawn(driver.run(inbox).instrument(span));
    Ok(shared)
}

/// Opens links, without their types.
trait Dial: Send {
    fn dial(&self, addr: Addr);
}

struct Dialler<R, T> {
    links: Arc<session::Links<R, T>>,
    span: tracing::Span,
}

impl<R: Runtime, T: Transport> Dial for Dialler<R, T> {
    fn dial(&self, addr: Addr) {
        self.links.runtime.spawn(session::dial(self.links.clone(), addr).instrument(self.span.clone()));
    }
}

/// A boot that is higher than any earlier one of this name as far as a clock can tell: milliseconds, then 20 random
/// bits for two starts within one of them.
fn boot(runtime: &impl Runtime) -> Boot {
    Boot(runtime.wall_clock_ms() << 20 | runtime.random_u64() >> 44)
}

/// Everything the loop owns.
struct Driver {
    node: Node,
    shared: Arc<NodeShared>,
    /// The options of every hub that this node opens.
    hub_options: HubOptions,
    children: Children,
    links: Links,
    dialler: Box<dyn Dial>,
    // Dropped to stop listening.
    listening: Option<Stop>,
    callers: IdMap<RequestId, Caller>,
    journal: Journal,
    #[cfg(feature = "metrics")]
    meter: measure::Meter,
    next_request: u64,
    effects: Effects,
    // What carrying out an effect has brought about, for the core to hear after the present step.
    follow_ups: VecDeque<Input>,
    // The instances that got a message in the present step: a direct route may open to them after it.
    delivered: Vec<(HubId, u64)>,
    unseen: Unseen,
    // When the timers and the links were last looked after, or there was nothing to do.
    maintained_at: Time,
    // When the core last learnt who was heard.
    heard: Time,
    // When other tasks had a turn on its thread.
    yielded_at: Time,
    // The core's next timeout, unless it has taken a step since.
    timeout: Option<Option<Time>>,
    // The core's steps since the driver last waited.
    steps: usize,
    stopping: bool,
    /// What is recorded of the node, if anything is.
    recorder: Option<Recorder>,
    /// What saves its hubs, if they are to be saved.
    saver: Option<Saver>,
    /// What has ended with it as it left.
    leave_losses: LeaveLosses,
    /// Who does not share its hubs.
    mismatches: Mismatches,
    settings_monitor: settings::SettingsMonitor,
    /// Whether another process has this node's name.
    name_conflict: NameConflict,
    /// Specs that this node cannot read, for the log.
    unreadable: crate::log_backoff::Trouble,
}

/// Who waits for a reply of the core.
enum Caller {
    Handle(oneshot::Sender<Reply>),
    /// One that has asked to leave this hub.
    LeaveHub(HubId, oneshot::Sender<Reply>),
    Explain(HubId, oneshot::Sender<Reply>),
    Open(Hub, oneshot::Sender<Result<(), OpenHubError>>),
    /// Nobody: what was saved of this hub is restored.
    Restore(HubId),
}

impl Drop for Driver {
    /// The hubs know their node, and it knows them until it ends, which it may do with its runtime, or by a panic in what its user gave
    /// it: others start its children then.
    fn drop(&mut self) {
        self.children.kill_all();
        // Whoever waits for a hub to be joined keeps it, and would wait for ever.
        let hubs: Vec<Hub> = self.hubs_mut().values().cloned().collect();
        for hub in hubs {
            hub.shared().end();
        }
        self.hubs_mut().clear();
    }
}

impl Driver {
    fn new(node: Node, shared: Arc<NodeShared>, dialler: Box<dyn Dial>, stop: Stop) -> Self {
        Self {
            node,
            hub_options: HubOptions::default(),
            children: Children::default(),
            links: Links::new(shared.member.node.clone()),
            journal: Journal::new(shared.member.node.clone()),
            #[cfg(feature = "metrics")]
            meter: measure::Meter::new(),
            dialler,
            listening: Some(stop),
            shared,
            callers: IdMap::default(),
            next_request: 0,
            effects: Effects::new(),
            follow_ups: VecDeque::new(),
            delivered: Vec::new(),
            unseen: Unseen::default(),
            maintained_at: Time::ZERO,
            heard: Time::ZERO,
            yielded_at: Time::ZERO,
            timeout: None,
            steps: 0,
            stopping: false,
            recorder: None,
            saver: None,
            leave_losses: LeaveLosses::default(),
            mismatches: Mismatches::default(),
            settings_monitor: settings::SettingsMonitor::default(),
            name_conflict: NameConflict::new(&Default::default()),
            unreadable: Default::default(),
        }
    }

    async fn run(mut self, mut inbox: Inbox) {
        tracing::info!(addr = %self.shared.advertises, "node started");
        while !self.stopping {
            let saves = self.saver.as_ref().and_then(Saver::next_due);
            let wake = [self.next_timeout(), self.children.next_deadline(), saves].into_iter().flatten().min();
            let woken = inbox.wait(&self.shared.runtime, self.maintained_at, wake).await;
            (self.maintained_at, self.steps) = (self.now(), 0);
            match woken {
                Woken::Inputs => self.take(&mut inbox).await,
                Woken::Time => {}
                Woken::Busy => self.yield_to_tasks().await,
            }
            // Under load, the tasks that this turn has woken run first. Otherwise the first of them to answer would wake the driver
            // again, and each message would take a turn and a write of its own.
            let gathers = self.steps > 1;
            self.maintain();
            if gathers || self.maintained_at.since(self.yielded_at) >= TURN {
                self.yield_to_tasks().await;
            }
        }
        self.close(inbox).await;
    }

    /// Handles what is urgent, does what is due, and has what was said written.
    fn maintain(&mut self) {
        let now = self.now();
        self.shared.stats.longest_turn_us.at_least(now.since(self.maintained_at).as_micros() as u64);
        self.handle_urgent();
        if now.since(self.heard) >= LIVENESS_PERIOD {
            self.heard = now;
            self.report_live_peers();
        }
        let is_lone = self.steps == 1;
        self.tick(now);
        self.shared.stats.timeout_factor.set(self.node.timeout_factor().into());
        self.links.flush(is_lone);
        self.publish_readiness();
        if let Some(recorder) = &mut self.recorder {
            recorder.flush();
        }
        if let Some(saver) = &mut self.saver {
            saver.save_due_parts(&self.node, &self.shared.runtime);
        }
        self.maintained_at = self.now();
        self.journal.look(self.maintained_at, &self.node, &self.children);
        #[cfg(feature = "metrics")]
        self.measure_if_due(self.maintained_at);
        self.check_mismatches(self.maintained_at);
        self.check_settings(self.maintained_at);
    }

    /// Whatever was woken here, such as the task that writes to a link, may be next on this very thread, and no other takes it over: it would
    /// stand still for as long as inputs come.
    async fn yield_to_tasks(&mut self) {
        yield_now().await;
        self.yielded_at = self.now();
    }

    /// The present time; in a long burst of inputs, what is due is done first.
    fn maintain_if_due(&mut self) -> Time {
        let now = self.now();
        if now.since(self.maintained_at) >= TURN {
            self.maintain();
        }
        now
    }

    /// The same where others can have a turn.
    async fn maintain_and_yield(&mut self) -> Time {
        let now = self.maintain_if_due();
        if now.since(self.yielded_at) < TURN {
            return now;
        }
        self.yield_to_tasks().await;
        self.now()
    }

    /// Handles everything that has arrived.
    async fn take(&mut self, inbox: &mut Inbox) {
        for news in inbox.news.drain(..) {
            let now = self.maintain_and_yield().await;
            self.news(now, news);
        }
        for ChildReport { hub, sequence, report } in inbox.reports.drain(..) {
            // Before the report, which takes what waits out of a frozen child's mailbox: what is due may have it go on.
            let now = self.maintain_and_yield().await;
            match report {
                Report::Event(event) => self.child_event(now, hub, sequence, event),
                Report::Deferral(unread) => {
                    self.handle(now, Input::DeferMove { hub, sequence, limit: unread.take().unwrap_or_default() });
                }
            }
        }
        for command in inbox.commands.drain(..) {
            let now = self.maintain_and_yield().await;
            self.command(now, command);
        }
    }

    fn child_event(&mut self, now: Time, hub: HubId, sequence: u64, mut event: ChildEvent) {
        if !self.children.report(&hub, sequence, &mut event) {
            return;
        }
        if Journal::reads(&event)
            && let Some(core) = self.node.hub(&hub)
        {
            self.journal.report(now, core, sequence, &event);
        }
        self.handle(now, Input::Child { hub, sequence, event });
    }

    fn next_timeout(&mut self) -> Option<Time> {
        *self.timeout.get_or_insert_with(|| self.node.next_timeout())
    }

    fn tick(&mut self, now: Time) {
        self.children.take_over(now);
        while let Some((hub, sequence, event)) = self.children.overdue(now) {
            self.handle(now, Input::Child { hub, sequence, event });
        }
        if self.next_timeout().is_some_and(|at| at <= now) {
            self.handle(now, Input::Tick);
        }
    }

    fn command(&mut self, now: Time, command: Command) {
        match command {
            Command::Request { request: Request::LeaveHub { hub, deadline }, answer } => {
                let caller = Caller::LeaveHub(hub.clone(), answer);
                self.request(now, Request::LeaveHub { hub, deadline }, caller);
            }
            Command::Request { request: Request::Explain { hub, id }, answer } => {
                self.request(now, Request::Explain { hub: hub.clone(), id }, Caller::Explain(hub, answer));
            }
            Command::Message { request, ticket, answer } => {
                drop(ticket);
                self.request(now, request, Caller::Handle(answer));
            }
            Command::Request { request, answer } => self.request(now, request, Caller::Handle(answer)),
            Command::LastCopies { hub, answer } => drop(answer.send(self.last_copies(hub.as_ref()))),
            Command::Save { hub, answer } => match &mut self.saver {
                Some(saver) => saver.save_now(now, hub, answer),
                None => drop(answer.send(Err(SaveError::NoStore(hub)))),
            },
            Command::Open { hub, answer } => self.open(now, hub, answer),
            Command::Hooks { hub, change, answer } => drop(answer.send(self.change_hooks(now, hub, change))),
            #[cfg(feature = "metrics")]
            Command::Measure { answer } => {
                self.measure();
                let _ = answer.send(());
            }
            Command::Shutdown => self.stopping = true,
        }
    }

    fn request(&mut self, now: Time, request: Request, caller: Caller) {
        if let Request::Start { hub, children, options } = &request
            && !options.wait
        {
            self.journal.initiated(hub, children);
        }
        let id = RequestId(self.next_request);
        self.next_request += 1;
        self.callers.insert(id, caller);
        self.handle(now, Input::Request { id, request });
    }

    fn open(&mut self, now: Time, hub: Hub, answer: oneshot::Sender<Result<(), OpenHubError>>) {
        if self.hubs_mut().get(hub.id()).is_some() {
            let _ = answer.send(Err(OpenHubError::AlreadyOpen(hub.id().clone())));
            return;
        }
        // Known before the core is told: its first effects may name the hub.
        self.hubs_mut().insert(hub.clone());
        self.children.open(hub.clone());
        let request = Request::OpenHub(hub.config().clone(), self.hub_options.clone());
        self.request(now, request, Caller::Open(hub.clone(), answer));
        if hub.shared().hooks.wants(HookKind::ChildDataAlter) {
            self.handle(now, Input::Altering { hub: hub.id().clone(), wanted: true });
        }
        self.restore(hub.id());
    }

    /// Hands a hub that has been opened what an earlier life has saved of it, and saves it from then on.
    fn restore(&mut self, hub: &HubId) {
        let Some(saver) = self.saver.as_mut().filter(|_| self.node.hub(hub).is_some()) else { return };
        let parts = saver.load(hub);
        let children: usize = parts.iter().map(SavedPart::len).sum();
        for part in parts {
            let now = self.maintain_if_due();
            self.request(
                now,
                Request::Restore { hub: hub.clone(), part: Box::new(part) },
                Caller::Restore(hub.clone()),
            );
        }
        if self.saver.as_mut().is_some_and(|saver| saver.open(hub.clone())) && children > 0 {
            tracing::info!(%hub, children, "restored what was saved");
        }
    }

    /// One step of the core, and those that follow from carrying out its effects.
    fn handle(&mut self, now: Time, input: Input) {
        self.step(now, input);
        self.settle(now);
    }

    fn step(&mut self, now: Time, input: Input) {
        self.shared.stats.inputs.one();
        (self.timeout, self.steps) = (None, self.steps + 1);
        let mut effects = std::mem::take(&mut self.effects);
        if let Some(recorder) = &mut self.recorder {
            recorder.input(now, &input);
        }
        self.node.step(now, input, &mut effects);
        if let Some(recorder) = &mut self.recorder {
            recorder.effects(&effects);
        }
        // Links that the effects open are to be opened in the life that the node goes by now.
        self.shared.boot.store(self.node.member().boot.0, Ordering::Release);
        self.shared.stats.effects.add(effects.len() as u64);
        for effect in effects.drain() {
            self.apply_effect(now, effect);
        }
        self.effects = effects;
        for (hub, sequence) in self.delivered.drain(..) {
            if let Some(core) = self.node.hub(&hub) {
                self.children.open_route(core, sequence);
            }
        }
    }

    /// Tells the core what carrying out its effects has brought about.
    fn settle(&mut self, now: Time) {
        // Such inputs are answers to effects and rarely lead to more of their sort, so this ends.
        while let Some(input) = self.follow_ups.pop_front() {
            self.step(now, input);
        }
    }

    /// Ends children, links and listening, and waits a little for what is queued on the links to be written.
    async fn close(mut self, mut inbox: Inbox) {
        self.journal.finish();
        self.announce_end();
        if let Some(recorder) = &mut self.recorder {
            recorder.flush();
        }
        self.children.kill_all();
        self.hubs_mut().clear();
        self.links.close_all();
        self.listening = None;
        let mut listening = true;
        let until = self.now() + FLUSH_TIMEOUT;
        if let Some(saver) = self.saver.take() {
            saver.finish(&self.node, &self.shared.runtime, until).await;
        }
        while (listening || !self.links.all_ended()) && self.now() < until {
            inbox.wait(&self.shared.runtime, self.now(), Some(until)).await;
            for news in inbox.news.drain(..) {
                match news {
                    SessionEvent::Lost { link, member, .. } => drop(self.links.lost(link, &member)),
                    SessionEvent::NotListening => listening = false,
                    _ => {}
                }
            }
            // Whoever still asks for something learns from the dropped answer that the node has ended.
            inbox.commands.clear();
            inbox.reports.clear();
        }
        // Last: the sink may wait for its disk as it is dropped.
        self.recorder = None;
        tracing::info!("node ended");
        // Only now: whoever waits for the end of the node sees a node that has ended.
        drop(inbox);
    }

    fn now(&self) -> Time {
        self.shared.runtime.now()
    }
}

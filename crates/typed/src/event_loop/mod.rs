//! The driver: the loop that passes inputs to one core node, applies its effects in order, and sleeps until the next
//! input or timeout.
//!
//! The loop is one task, and owns the core and everything in [`Driver`]. It makes no decision that a guarantee depends
//! on: those belong in the core. It imports nothing from the handles, and meets them only in [`crate::shared`].
//!
//! The files of this folder carry inputs to the core, and effects from the core. Other jobs have subfolders.
//!
//! | file or folder | job |
//! |---|---|
//! | `mod` | the loop's state, its turn, and the routing of commands and reports |
//! | `spawn` | starts a node |
//! | `movable` | moves the loop to a new task when its task does not get to run |
//! | `inbox` | waits on the input channels |
//! | `step` | passes one input through the core |
//! | `effects` | applies the effects of a step, and mirrors the registry into the read view |
//! | `metadata` | mirrors changes of metadata |
//! | `messages` | passes the handles' messages, monitors and watches to the core |
//! | `callback_waits` | ends a callback's wait for room when its instance must move or stop |
//! | `cancel` | cancels the get-or-starts whose callers are gone |
//! | `abandon` | gives the core the facts for the account of a leave, and ends the instances at its deadline |
//! | `handlers` | connects the core with the hook handlers that it waits for |
//! | `id_map` | hash maps keyed by this node's counters |
//! | `children/` | the table of the instances on this node |
//! | `links/` | the loop's ends of the links |
//! | `disk/` | saves and restores hubs |
//! | `reporting/` | logs, metrics and findings |

mod abandon;
mod callback_waits;
mod cancel;
mod children;
mod disk;
mod effects;
mod handlers;
mod id_map;
mod inbox;
mod links;
mod messages;
mod metadata;
mod movable;
mod reporting;
mod spawn;
mod step;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::__private::NodeExt;
use process_hub_core::config::{HubOptions, limits};
use process_hub_core::driver::{ChildEvent, Effects, Input, Queued, Reply, Request};
use process_hub_core::id::{Addr, HubId, RequestId};
use process_hub_core::{Node, Time};
use tokio::sync::{mpsc, oneshot};

use crate::event_loop::callback_waits::CallbackWaits;
use crate::event_loop::children::start_cause::UnseenChildren;
use crate::event_loop::children::{Abandoned, Children};
use crate::event_loop::disk::persisting::Persister;
use crate::event_loop::disk::restoring::Restores;
use crate::event_loop::disk::saving::Saver;
use crate::event_loop::id_map::IdMap;
use crate::event_loop::inbox::{Inbox, WakeReason};
use crate::event_loop::links::dialler::Dial;
use crate::event_loop::links::queues::Links;
use crate::event_loop::links::shortcuts::Shortcuts;
use crate::event_loop::reporting::journal::Journal;
#[cfg(feature = "metrics")]
use crate::event_loop::reporting::measure::Meter;
use crate::event_loop::reporting::mismatches::Mismatches;
use crate::event_loop::reporting::missing_peers::MissingPeers;
use crate::event_loop::reporting::quorum::QuorumMonitor;
use crate::event_loop::reporting::settings::SettingsMonitor;
use crate::event_loop::step::CallCaches;
use crate::instance::direct::Ticket;
use crate::links::{ListenGuard, Opened, SessionEvent};
use crate::record::Recorder;
use crate::runtime::wait::yield_now;
use crate::saved::WriteResult;
use crate::shared::error::{CallError, OpenHubError};
use crate::shared::{ChildReport, Command, Hub, NodeShared, Report};

#[cfg(test)]
pub(crate) use self::children::sabotage::OPEN_WHILE_FROZEN;
pub(crate) use self::spawn::spawn;

/// How long shutdown waits for the links to write their queued messages.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the driver handles inputs before it checks timers and links. If probes and keep-alives waited for a whole
/// burst of other work, peers would consider this node dead.
const MAX_TURN_TIME: Duration = Duration::from_millis(5);
/// After this many of the links' messages, the driver looks for new ones, which may go ahead of the remaining mail.
const MAX_MESSAGES_PER_TURN: usize = 1_024;

/// How often the driver reports to the core which peers have sent data, even if their messages are still queued.
const LIVENESS_PERIOD: Duration = Duration::from_millis(100);

/// The state of the driver loop.
struct Driver {
    node: Node,
    shared: Arc<NodeShared>,
    /// The options of every hub that this node opens.
    hub_options: HubOptions,
    children: Children,
    links: Links,
    shortcuts: Shortcuts,
    dialler: Box<dyn Dial>,
    // Dropped to stop listening.
    listen_guard: Option<ListenGuard>,
    accepted_links: mpsc::UnboundedReceiver<Opened>,
    callers: IdMap<RequestId, Caller>,
    callback_waits: CallbackWaits,
    journal: Journal,
    #[cfg(feature = "metrics")]
    meter: Meter,
    next_request: u64,
    effects: Effects,
    // Inputs that result from applying effects. The core receives them after the current step.
    follow_ups: VecDeque<Input>,
    // The instances that received a message in the current step. Direct routes to them may open after the step.
    delivered_to: Vec<(HubId, u64)>,
    // The hubs whose calls take no shortcut, because the core has yet to broadcast a restart.
    restart_holds: BTreeMap<HubId, Ticket>,
    unseen_children: UnseenChildren,
    // When the driver last checked timers and links, or last woke up.
    maintained_at: Time,
    liveness_reported_at: Time,
    // When the driver last yielded its thread to other tasks.
    yielded_at: Time,
    caches: CallCaches,
    stopping: bool,
    /// The flight recorder, which records the core's inputs for replay. `None` if recording is off.
    recorder: Option<Recorder>,
    restores: Restores,
    /// Saves the hubs, if the node has a store.
    saver: Option<Saver>,
    /// Writes the small state that the node keeps on disk for each hub, such as operators' decisions. `None` unless the
    /// store supports such states.
    persister: Option<Persister>,
    /// The hubs in which a leave has stopped children that no node took. The account of that leave names them.
    hubs_with_unplaced: BTreeSet<HubId>,
    /// Peers whose hub settings conflict with this node's.
    mismatches: Mismatches,
    missing_peers: MissingPeers,
    settings_monitor: SettingsMonitor,
    quorum_monitor: QuorumMonitor,
    /// The addresses to join, as configured.
    seeds: Vec<Addr>,
    /// Limits the rate of log lines about specs that this node cannot read.
    unreadable_spec_backoff: crate::observe::log_backoff::Trouble,
    declared_specs: metadata::DeclaredSpecs,
}

/// The receiver of a reply from the core.
enum Caller {
    Handle(oneshot::Sender<Reply>),
    Message(oneshot::Sender<Result<Reply, CallError>>),
    Explain(HubId, oneshot::Sender<Reply>),
    GetOrStart(HubId, oneshot::Sender<Reply>),
    Open(Hub, oneshot::Sender<Result<(), OpenHubError>>),
    /// The driver itself, which is restoring this hub's saved data.
    Restore(HubId),
}

impl Drop for Driver {
    /// Kills the children and breaks the reference cycle between the node and its hubs. This also runs if the runtime
    /// shuts down or user code panics in the driver; other nodes then take over the children.
    fn drop(&mut self) {
        self.children.kill_all();

        // A caller that waits to join a hub keeps the hub alive, and would wait forever unless it is woken here.
        let hubs: Vec<Hub> = self.hubs_mut().values().cloned().collect();
        for hub in hubs {
            hub.shared().end();
        }
        self.hubs_mut().clear();
    }
}

impl Driver {
    fn new(
        node: Node,
        shared: Arc<NodeShared>,
        dialler: Box<dyn Dial>,
        listen_guard: ListenGuard,
        accepted_links: mpsc::UnboundedReceiver<Opened>,
    ) -> Self {
        Self {
            node,
            hub_options: HubOptions::default(),
            children: Children::new(shared.runtime.clone()),
            links: Links::new(shared.member.node.clone()),
            shortcuts: Default::default(),
            journal: Journal::new(shared.member.node.clone()),
            #[cfg(feature = "metrics")]
            meter: Meter::new(),
            dialler,
            listen_guard: Some(listen_guard),
            accepted_links,
            shared,
            callers: IdMap::default(),
            callback_waits: CallbackWaits::default(),
            next_request: 0,
            effects: Effects::new(),
            follow_ups: VecDeque::new(),
            delivered_to: Vec::new(),
            restart_holds: BTreeMap::new(),
            unseen_children: UnseenChildren::default(),
            maintained_at: Time::ZERO,
            liveness_reported_at: Time::ZERO,
            yielded_at: Time::ZERO,
            caches: CallCaches::default(),
            stopping: false,
            recorder: None,
            restores: Restores::default(),
            saver: None,
            persister: None,
            hubs_with_unplaced: BTreeSet::new(),
            mismatches: Mismatches::default(),
            missing_peers: Default::default(),
            settings_monitor: SettingsMonitor::default(),
            quorum_monitor: QuorumMonitor::default(),
            seeds: Vec::new(),
            unreadable_spec_backoff: Default::default(),
            declared_specs: Default::default(),
        }
    }

    async fn run(mut self, mut inbox: Inbox) {
        crate::log::info!(addr = %self.shared.advertised_addr, "node started");
        while !self.stopping {
            let saves = self.saver.as_ref().and_then(Saver::next_due);
            let writes = self.persister.as_ref().and_then(Persister::next_due);
            let ends = self.children.next_deadline();
            let recall = self.shortcuts.recall_at;
            let due = [self.next_timeout(), ends, recall, saves, writes].into_iter().flatten();

            // A restore continues in every turn, so the loop does not sleep until all restores have ended.
            let wake = if self.restores.is_empty() {
                due.fold(self.journal.next_check_at(), Time::min)
            } else {
                Time::ZERO
            };
            let woken = inbox.wait(&self.shared.runtime, self.maintained_at, Some(wake)).await;

            self.maintained_at = self.read_clock();
            self.note_running(self.maintained_at, wake);
            if inbox.has_slept {
                self.yielded_at = self.maintained_at;
            }

            match woken {
                WakeReason::Inputs => {
                    if self.expects_more_starts(&inbox) {
                        yield_now().await;
                        inbox.receive_more_reports();
                        self.read_clock();
                    }
                    self.handle_inbox(&mut inbox).await;
                }
                WakeReason::Time => {}
                WakeReason::Busy => {
                    self.children.wakeups.release();
                    yield_now().await;
                    self.read_clock();
                }
            }

            self.maintain();
            if self.children.wakeups.len() > 1 || self.maintained_at.since(self.yielded_at) >= MAX_TURN_TIME {
                self.yield_to_tasks(&mut inbox, self.maintained_at).await;
            } else {
                self.children.wakeups.release();
            }
        }
        self.close(inbox).await;
    }

    /// Whether some instances have reported their starts, and others are about to. The first report may wake the driver
    /// ahead of the other instances' tasks, and each start would then get a broadcast of its own.
    fn expects_more_starts(&self, inbox: &Inbox) -> bool {
        let started = inbox.started_count();
        started > 0 && started < self.node.hubs().map(process_hub_core::Hub::starting_len).sum()
    }

    /// Handles urgent messages, runs due timers and periodic work, and flushes the links.
    fn maintain(&mut self) {
        let now = self.recent_time();
        self.shared.stall_guard.record_turn(now);
        self.shared
            .stats
            .longest_turn_us
            .raise_to(now.since(self.maintained_at).as_micros() as u64);
        self.note_running(now, Time::ZERO);

        self.handle_urgent();
        self.report_live_peers(now);
        self.continue_restores(now);
        self.tick(now);
        self.release_restart_holds();
        self.maintain_shortcuts(now);
        self.links.flush();

        if let Some(recorder) = &mut self.recorder {
            recorder.flush();
        }
        if let Some(saver) = &mut self.saver {
            saver.save_due_parts(&self.node, &self.shared.runtime);
        }
        if let Some(persister) = &mut self.persister {
            persister.retry_due(now);
        }

        self.maintained_at = self.recent_time();
        if self.caches.take_due_chores(self.maintained_at) {
            self.do_chores(self.maintained_at);
        }
    }

    /// Publishes the node's state to handles, logs and metrics.
    fn do_chores(&mut self, now: Time) {
        self.shared.stats.timeout_factor.set(self.node.timeout_factor().into());
        self.publish_readiness();
        self.journal.check_if_due(now, &self.node, &self.children);
        #[cfg(feature = "metrics")]
        self.measure_if_due(now);
        self.check_health(now);
        self.check_mismatches(now);
        self.check_settings(now);
        self.check_quorums(now);
    }

    fn read_clock(&mut self) -> Time {
        self.caches.keep_time(self.now())
    }

    /// The current time, or a recent reading of the clock.
    fn recent_time(&mut self) -> Time {
        self.caches.reuse_time().unwrap_or_else(|| self.read_clock())
    }

    /// Lets other tasks run. A task that the driver woke, such as a link's writer, may be scheduled next on this
    /// thread, where no other thread can steal it. Without this yield, that task would starve for as long as inputs
    /// keep coming. A plain yield would not do: tokio then checks its sockets only after dozens of turns, which on a
    /// slow machine outlast a lease.
    async fn yield_to_tasks(&mut self, inbox: &mut Inbox, now: Time) {
        self.children
            .wakeups
            .release_together(&mut inbox.alarm, now + MAX_TURN_TIME)
            .await;
        self.yielded_at = self.read_clock();
    }

    /// Runs `maintain` if a burst of inputs has lasted for [`MAX_TURN_TIME`]. Returns the time from before `maintain`
    /// ran.
    fn maintain_if_due(&mut self) -> Time {
        let now = self.recent_time();
        if now.since(self.maintained_at) >= MAX_TURN_TIME {
            self.maintain();
        }
        now
    }

    /// Like `maintain_if_due`, but also yields to other tasks once per [`MAX_TURN_TIME`], and then handles the finished
    /// writes.
    async fn maintain_and_yield(&mut self, inbox: &mut Inbox) -> Time {
        let now = self.maintain_if_due();
        if now.since(self.yielded_at) < MAX_TURN_TIME {
            return now;
        }

        self.yield_to_tasks(inbox, now).await;
        self.confirm_writes(inbox.take_write_results());
        self.recent_time()
    }

    /// Confirms finished writes to the core. They go ahead of other inputs, because votes for leases wait for them.
    fn confirm_writes(&mut self, written: Vec<WriteResult>) {
        for result in written {
            let now = self.now();
            let Some(persister) = &mut self.persister else { continue };
            if let Some(confirmation) = persister.write_finished(now, result) {
                self.handle(now, confirmation);
            }
        }
    }

    /// Handles all inputs that the inbox has received.
    async fn handle_inbox(&mut self, inbox: &mut Inbox) {
        self.confirm_writes(take(&mut inbox.write_results));

        let mut reports = take(&mut inbox.reports);
        let mut commands = take(&mut inbox.commands);

        let mut handled = 0;
        while handled < MAX_MESSAGES_PER_TURN
            && let Some(event) = inbox.session_events.pop()
        {
            handled += if let SessionEvent::Messages(received) = &event {
                received.messages.len()
            } else {
                1
            };
            let now = self.maintain_and_yield(inbox).await;
            self.handle_session_event(now, event);
        }

        for ChildReport { hub, sequence, report } in reports.drain(..) {
            // Run due timers before handling the report: handling it may drain the mailbox of a child that is frozen
            // for a handover, and a due timer may resume that child.
            let now = self.maintain_and_yield(inbox).await;
            match report {
                Report::Event(event) => self.child_event(now, hub, sequence, event),
                Report::ServiceReply(event) => self.handle(now, Input::Child { hub, sequence, event }),
                Report::Ending(reason, unapplied) => {
                    self.child_event(now, hub, sequence, ChildEvent::Ending { reason });
                    drop(unapplied);
                }
                Report::Deferral(unread, hold) => {
                    self.handle(now, Input::DeferMove { hub, sequence, limit: unread.take().unwrap_or_default() });
                    drop(hold);
                }
                Report::MonitorDropped(id) => self.cancel_monitor(now, hub, id),
                Report::Room => {
                    self.children.check_room(hub, sequence);
                    self.run_follow_ups(now);
                }
                Report::Dropped(id, cause, count) => self.handle(now, Input::Dropped { hub, id, cause, count }),
                Report::CastsOwed(id, count) => self.handle(now, Input::CastsOwed { hub, id, count }),
                Report::ShortcutUsed => self.shortcuts.schedule_recall(now),
            }
        }

        for command in commands.drain(..) {
            let now = self.maintain_and_yield(inbox).await;
            self.command(now, command);
        }

        // Keep the buffers.
        inbox.reports = reports;
        inbox.commands = commands;
    }

    /// Passes an instance's event to the core. [`Children::apply_event`] first adds the mailbox's messages to a state.
    fn child_event(&mut self, now: Time, hub: HubId, sequence: u64, mut event: ChildEvent) {
        let Some(unhandled) = self.children.apply_event(&self.node, &hub, sequence, &mut event) else { return };
        self.report_cut_off(now);
        self.run_follow_ups(now);
        self.return_unhandled(now, &hub, sequence, unhandled);
        if Journal::needs_event(&event)
            && let Some(core) = self.node.hub(&hub)
        {
            self.journal.report(now, core, sequence, &event);
        }
        self.handle(now, Input::Child { hub, sequence, event });
    }

    /// Passes an ended instance's unhandled messages back to the core.
    fn return_unhandled(&mut self, now: Time, hub: &HubId, sequence: u64, queued: Vec<Queued>) {
        if !queued.is_empty() {
            self.handle(now, Input::Child { hub: hub.clone(), sequence, event: ChildEvent::Unhandled { queued } });
        }
    }

    fn next_timeout(&mut self) -> Option<Time> {
        self.caches.next_timeout(&self.node)
    }

    fn tick(&mut self, now: Time) {
        self.cancel_dropped(now);
        self.children.start_due_takeovers(now);

        for _ in 0..limits::PASS {
            let abandoned = self.children.kill_overdue(&self.node, now);
            self.report_cut_off(now);
            self.run_follow_ups(now);

            let Some(Abandoned { hub, sequence, event, unhandled }) = abandoned else { break };
            self.return_unhandled(now, &hub, sequence, unhandled);
            self.handle(now, Input::Child { hub, sequence, event });
        }

        // Before the core's timers, one of which may be the timeout that the report suspends.
        for _ in 0..limits::PASS {
            let Some(report) = self.children.next_pending_snapshot(&self.node, now) else { break };
            self.handle(now, report);
        }

        if self.next_timeout().is_some_and(|at| at <= now) {
            self.handle(now, Input::Tick);
        }
    }

    fn command(&mut self, now: Time, command: Command) {
        match command {
            Command::Request {
                request: request @ (Request::Leave { .. } | Request::LeaveHub { .. } | Request::TryLeave { .. }),
                answer,
            } => self.leave(now, request, answer),
            Command::Request { request: Request::GetOrStart { .. }, answer } if answer.is_closed() => {}
            Command::Request { request: Request::GetOrStart { hub, spec, timeout }, answer } => {
                let caller = Caller::GetOrStart(hub.clone(), answer);
                self.request(now, Request::GetOrStart { hub, spec, timeout }, caller);
            }
            Command::Request { request: Request::Explain { hub, id }, answer } => {
                self.request(now, Request::Explain { hub: hub.clone(), id }, Caller::Explain(hub, answer));
            }
            Command::Message { request, sent_at, ticket, hold, sender, answer } => {
                // Only this task opens routes, and does so after a step's effects. A ticket that outlived the step
                // would keep this message from opening one.
                drop(ticket);
                self.send_to_child(now, sent_at, request, sender, answer);
                drop(hold);
            }
            Command::Request { request, answer } => self.request(now, request, Caller::Handle(answer)),
            Command::Monitor { hub, id, pid, answer } => drop(answer.send(self.monitor(now, hub, id, pid))),
            Command::Watch { hub, id, from, answer } => drop(answer.send(self.watch(now, hub, id, from))),
            Command::CheckWait { waiter, awaited, answer } => _ = answer.send(self.check_wait(waiter, &awaited)),
            Command::LeaveSituation { hub, answer } => drop(answer.send(self.node.leave_situation(hub.as_ref()))),
            Command::Checkup { answer } => drop(answer.send(self.checkup(now))),
            Command::Instance { hub, sequence, answer } => _ = answer.send(self.children.checkup(now, &hub, sequence)),
            Command::Save { hub, answer } => self.save(now, hub, answer),
            Command::Open { hub, answer } => self.open(now, hub, answer),
            Command::Hooks { hub, change, answer } => drop(answer.send(self.change_hooks(now, hub, change))),
            #[cfg(feature = "metrics")]
            Command::Measure { answer } => {
                self.measure();
                let _ = answer.send(());
            }
            #[cfg(feature = "streams")]
            Command::Datagram { hub, to, payload } => self.handle(now, Input::Datagram { hub, to, payload }),
            Command::CannotRun { hub, id, reason } => self.handle(now, Input::CannotRun { hub, id, reason }),
            Command::ServiceOpen => self.handle(now, Input::ServiceOpen),
            Command::ServiceEnded { time_left } => self.handle(now, Input::ServiceEnded { time_left }),
            Command::Account { hub, is_open } => self.handle(now, Input::Account { hub, is_open }),
            Command::Shutdown => self.stopping = true,
        }
    }

    fn request(&mut self, now: Time, request: Request, caller: Caller) {
        if let Request::Start { hub, children, options } = &request
            && !options.wait
        {
            self.journal.record_unawaited(hub, children);
        }

        self.settings_monitor.requested(&request);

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

        // Register the hub before the core opens it, because the core's first effects may refer to it.
        self.hubs_mut().insert(hub.clone());
        self.children.open(hub.clone());
        if let Some(disk) = self.persister.as_ref().map(|it| it.load(hub.id(), &self.shared.member.node)) {
            self.step(now, disk);
        }

        let mut options = self.hub_options.clone();
        options.move_after_failures = hub.shared().health.limits();
        options.reports_room = true;
        options.kinds = Some(hub.shared().kinds.names().cloned().collect());
        options.startup_nodes = hub.shared().startup_nodes;
        options.accounting = self.accounting(&hub);
        let request = Request::OpenHub(hub.config().clone().into(), options);

        // Answer the caller only after the first part of the saved data is restored. Until then, a node that has no
        // addresses to join would wrongly appear ready.
        let (opened, mut outcome) = oneshot::channel();
        self.request(now, request, Caller::Open(hub.clone(), opened));
        self.announce_handlers(now, &hub, handlers::AwaitedHandlers::default());
        self.refresh_settings(now);
        self.begin_restore(now, hub.id());

        if let Ok(outcome) = outcome.try_recv() {
            let _ = answer.send(outcome);
        }
    }

    /// Kills the children, closes the links and the listener, and waits up to [`FLUSH_TIMEOUT`] for the last save and
    /// for queued messages to be written.
    async fn close(mut self, mut inbox: Inbox) {
        self.journal.finish();
        self.announce_shutdown();
        if let Some(recorder) = &mut self.recorder {
            recorder.flush();
        }

        // Kill the children, but keep the hubs listed for as long as the node counts as alive, so that a caller can
        // distinguish an ended hub from an unknown one.
        self.children.kill_all();
        self.shortcuts.close_all();
        self.links.close_all();
        self.listen_guard = None;
        self.accepted_links.close();
        while self.accepted_links.try_recv().is_ok() {}

        let until = self.now() + FLUSH_TIMEOUT;
        if let Some(saver) = self.saver.take() {
            saver.finish(&self.node, &self.shared.runtime, until).await;
        }
        if let Some(persister) = self.persister.take() {
            persister.finish(&mut inbox, &self.shared.runtime, until).await;
        }

        let mut listening = true;
        while (listening || !self.links.all_ended()) && self.now() < until {
            inbox.wait(&self.shared.runtime, self.now(), Some(until)).await;
            while let Some(event) = inbox.session_events.pop() {
                match event {
                    SessionEvent::Down { link, member, .. } => drop(self.links.link_down(link, &member)),
                    SessionEvent::NotListening => listening = false,
                    _ => {}
                }
            }

            // Dropping a command drops its reply channel, so its caller sees that the node has ended.
            inbox.commands.clear();
            inbox.reports.clear();
        }

        // Drop the recorder late, because its sink may block on the disk when dropped.
        self.recorder = None;
        crate::log::info!("node ended");

        // Drop the inbox last: that wakes the callers that wait for the node to end.
        drop(inbox);
    }

    fn now(&self) -> Time {
        self.shared.runtime.now()
    }
}

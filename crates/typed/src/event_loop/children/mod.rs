//! The driver's table of the instances on this node.
//!
//! This folder has the loop's side of an instance: it spawns the task, writes to the mailbox, and enforces the deadline
//! of a stop. The task's side, with all callbacks, is in [`crate::instance`], which also explains the states. The core
//! decides which instances run.
//!
//! | file | job |
//! |---|---|
//! | `mod` | the table: applies the core's commands and the instances' events, and opens and closes direct routes |
//! | `unfit` | checks that this node can run a new spec |
//! | `start_cause` | derives why an instance starts |
//! | `takeovers` | delays a start while a lost node may return |
//! | `self_waits` | finds the waits of a callback that need its own end |
//! | `move_notices` | tells the instances with running work that their move has begun |
//! | `snapshots` | reports the snapshots that take a while |
//! | `room` | reports the room in a mailbox to the core, and knows which instances cannot wait long for room |
//! | `holds` | pauses the instances that may lose in a heal |
//! | `blocked` | remembers the instances that did not end when they were killed |
//! | `inspection` | finds hanging callbacks, full mailboxes and unused handover callbacks |
//! | `sabotage` | a deliberate bug, which a unit test must catch |

mod blocked;
mod holds;
mod inspection;
mod move_notices;
mod room;
#[cfg(test)]
pub(super) mod sabotage;
mod self_waits;
mod snapshots;
pub(super) mod start_cause;
mod takeovers;
pub(super) mod unfit;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::__private::HubExt;
use process_hub_core::__private::host::room::RoomWait;
use process_hub_core::driver::{CallKey, ChildEvent, DropCause, ExitReason, Queued, StopReason};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, HubId, Member, NodeId, Pid, Token};
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::steering::{Explanation, SteerError};
use process_hub_core::{Node, Time, invariant};
use smol_str::{SmolStr, format_smolstr};

use crate::child::StartCause;
use crate::event_loop::children::blocked::BlockedInstances;
use crate::event_loop::children::takeovers::Takeovers;
use crate::event_loop::id_map::IdMap;
use crate::event_loop::reporting::cut_off::{CutOff, Work};
use crate::instance::current::CurrentInstance;
use crate::instance::mailbox::{AcceptState, Envelope, Freeze, Mailbox};
use crate::instance::{Job, KILLED_EARLY};
use crate::runtime::AnyRuntime;
use crate::runtime::wakeups::Wakeups;
use crate::shared::hooks::Dispatcher;
use crate::shared::hub_event::HubEvent;
use crate::shared::{Hub, OnBlocked, Report};

/// All instances that have not ended, keyed by hub and sequence number, and the deadlines of the instances that are
/// stopping.
#[derive(Debug)]
pub(crate) struct Children {
    hubs: LiteMap<HubId, HubInstances>,
    deadlines: BTreeMap<(Time, HubId, u64), ChildId>,
    pub(super) wakeups: Wakeups,
    /// The mailboxes in which awaited room may have appeared.
    room_checks: VecDeque<(HubId, u64)>,
    snapshot_checks: BTreeSet<(Time, HubId, u64)>,
    /// The work that kills and ends have cut off. The loop reports it before the core learns of those ends.
    pub(super) cut_off: VecDeque<CutOff>,
}

#[derive(Debug)]
struct HubInstances {
    hub: Hub,
    hooks: Dispatcher,
    instances: IdMap<u64, Instance>,
    /// The instances that have an open direct route.
    routed: IdMap<u64, ChildId>,
    room_waits: IdMap<u64, RoomWait>,
    /// The instances that were asked to freeze or to stop, and whose callbacks therefore wait only briefly for room.
    hurried: BTreeSet<CurrentInstance>,
    blocked: BlockedInstances,
    takeovers: Takeovers,
    holds: holds::Holds,
    inspection: inspection::Inspection,
}

#[derive(Debug)]
struct Instance {
    mailbox: Arc<Mailbox>,
    /// The index of the instance's kind in the hub's kinds. It can differ from the declared kind, because a
    /// `ChildDataAlter` hook handler may change the spec.
    kind_index: u32,
    has_started: bool,
    is_standby: bool,
    /// Whether the instance was asked to begin serving at the end of a move.
    has_begun: bool,
    /// The instance's latest report of its running work.
    has_work: bool,
    token_counter: u64,
    /// The number of the handover attempt for which the instance is frozen. Cleared when the instance begins to serve again.
    frozen_attempt: Option<u32>,
    /// The attempt from which the instance resumes, until the instance serves.
    aborted_attempt: Option<u32>,
    /// Whether the core has had no report on the snapshot of that attempt.
    is_snapshot_unreported: bool,
    /// Whether the instance was asked to stop for a move or a leave, so that its child was meant to go on.
    is_moving: bool,
    /// Set once the instance was asked to stop.
    stop_deadlines: Option<StopDeadlines>,
}

/// The deadlines of a stopping instance.
#[derive(Clone, Copy, Debug)]
struct StopDeadlines {
    /// The next deadline. It is first the time at which the instance is killed, and after that `abandon_at`.
    next_at: Time,
    /// When the instance is abandoned: it is reported as ended even if its task still runs.
    abandon_at: Time,
}

/// The arguments of [`Children::start`].
pub(crate) struct NewInstance<'a> {
    pub(crate) spec: Arc<ChildSpec>,
    pub(crate) pid: &'a Pid,
    pub(crate) token: Token,
    pub(crate) role: Role,
    /// A standby handles no messages until [`Children::serve`] is called.
    pub(crate) standby: bool,
    pub(crate) cause: StartCause,
    /// A lost node that may still return, and the longest delay of the start.
    pub(crate) awaits: Option<(NodeId, Duration)>,
}

/// The arguments of [`Children::stop`].
#[derive(Clone, Copy)]
pub(crate) struct StopOrder {
    pub(crate) why: StopReason,
    /// The time that the instance has for its end.
    pub(crate) within: Duration,
    /// The latest time until which a moving instance may wait for its running work.
    pub(crate) work_by: Time,
}

/// An instance that has survived its kill, and counts as ended although its task still runs.
pub(crate) struct Abandoned {
    pub(crate) hub: HubId,
    pub(crate) sequence: u64,
    /// The end to report to the core.
    pub(crate) event: ChildEvent,
    /// The messages that were left in the mailbox.
    pub(crate) unhandled: Vec<Queued>,
}

/// The contents of an instance that was killed at the deadline of a leave.
pub(crate) struct Remains {
    pub(crate) sequence: u64,
    pub(crate) unhandled: Vec<Queued>,
}

/// How long before its stop deadline an instance is killed, so that its task has time to drop resources that the next
/// instance may need. Dropping takes longer than this only if a callback blocks its thread.
const KILL_MARGIN: Duration = Duration::from_millis(50);

/// The maximum number of delayed takeovers (instances that have waited for a lost node to return) that start per hub in
/// one pass of the driver's loop.
const MAX_TAKEOVERS_PER_TURN: usize = 1_024;

/// Spawns the task of an instance whose kind the hub knows.
fn spawn(wakeups: &mut Wakeups, hub: &Hub, job: Job) {
    if let Some(kind) = hub.shared().kinds.get(&job.spec.kind) {
        wakeups.spawn(kind.task(job));
    }
}

impl Instance {
    fn has_served(&self) -> bool {
        self.has_started && !self.is_standby
    }

    /// The callback that a kill would cut off.
    fn running_callback(&self) -> Option<Work> {
        (!self.mailbox.is_killed() && self.mailbox.progress.is_in_callback()).then_some(Work::Callback)
    }

    /// The tasks that end with the instance. A standby's do not count, since the next instance spawns its own.
    fn take_open_tasks(&self) -> Option<Work> {
        let count = self.mailbox.open_tasks.take();
        (count > 0 && self.has_served()).then_some(Work::Tasks(count))
    }

    fn cut_off(&self, node: &Node, hub: &HubId, sequence: u64, work: Work) -> Option<CutOff> {
        let id = node.hub(hub)?.local_child(sequence)?.clone();
        Some(CutOff { hub: hub.clone(), id, kind_index: self.kind_index, work })
    }

    /// Empties the mailbox, and reports the casts that cannot go on. Before an instance serves, only its own `start`
    /// can have sent casts, and the next instance sends those again.
    fn drain(&self, node: &Node, hub: &Hub, sequence: u64) -> Vec<Queued> {
        let mut lost = 0;
        let queued = self.mailbox.drain(|| lost += 1);
        let (queued, cause, lost) = if self.has_served() {
            (queued, DropCause::Encoding, lost)
        } else {
            (Vec::new(), DropCause::Ended, queued.len() as u64)
        };

        if lost > 0
            && let Some(id) = node.hub(hub.id()).and_then(|core| core.local_child(sequence))
        {
            hub.shared().report(sequence, Report::Dropped(id.clone(), cause, lost));
        }

        queued
    }

    /// Whether the core has use for the answer to this attempt. The state of an aborted move still saves the child if
    /// `begin_serving` fails.
    fn needs_snapshot(&self, attempt: u32, has_state: bool) -> bool {
        self.frozen_attempt == Some(attempt) || has_state && self.aborted_attempt == Some(attempt)
    }
}

impl HubInstances {
    fn close_route(&mut self, sequence: u64) {
        if let Some(id) = self.routed.remove(&sequence) {
            self.hub.shared().routes.close(&id);
        }
    }

    fn kill(self) {
        for id in self.routed.values() {
            self.hub.shared().routes.close(id);
        }

        let stats = &self.hub.shared().node.stats;
        // Sort the instances, so that callers wake in the same order in every run of a simulation.
        for instance in self.instances.iter().collect::<BTreeMap<_, _>>().into_values() {
            instance.mailbox.kill();
            instance.mailbox.close();
            if instance.has_started {
                stats.children_ended.increment();
            }
        }
    }
}

impl Children {
    pub(crate) fn new(runtime: AnyRuntime) -> Self {
        Self {
            hubs: LiteMap::new(),
            deadlines: BTreeMap::new(),
            wakeups: Wakeups::new(runtime),
            room_checks: VecDeque::new(),
            snapshot_checks: BTreeSet::new(),
            cut_off: VecDeque::new(),
        }
    }

    pub(crate) fn open(&mut self, hub: Hub) {
        let id = hub.id().clone();
        let local = HubInstances {
            hooks: Dispatcher::open(hub.clone()),
            hub,
            instances: IdMap::default(),
            routed: IdMap::default(),
            room_waits: IdMap::default(),
            hurried: BTreeSet::new(),
            blocked: BlockedInstances::default(),
            takeovers: Takeovers::default(),
            holds: holds::Holds::default(),
            inspection: inspection::Inspection::default(),
        };
        self.hubs.insert(id, local);
    }

    pub(crate) fn hub(&self, id: &HubId) -> Option<&Hub> {
        self.hubs.get(id).map(|local| &local.hub)
    }

    pub(crate) fn forget(&mut self, id: &HubId) {
        self.hubs.remove(id);
    }

    /// Queues an event for the hub's hook handlers, and for the readers of its events.
    pub(crate) fn emit_hook(&mut self, id: &HubId, event: HookEvent) {
        if let Some(HubInstances { hub, hooks, takeovers, .. }) = self.hubs.get_mut(id) {
            if let HookEvent::PostNodeJoin { node } = &event {
                takeovers.joined(node);
            }
            hooks.emit(&event);
            hub.shared().emit(|| HubEvent::Hook(event));
        }
    }

    /// Records a hub's new list of members, from which delayed takeovers learn when a node was lost.
    pub(crate) fn install_view(&mut self, now: Time, id: &HubId, members: &[Member]) {
        if let Some(local) = self.hubs.get_mut(id)
            && let Some(longest) = local.hub.shared().takeover_delays.values().max()
        {
            local.takeovers.install_members(now, members, *longest);
        }
    }

    /// Starts the instances that have waited long enough for a lost node to return.
    pub(crate) fn start_due_takeovers(&mut self, now: Time) {
        for (_, HubInstances { hub, takeovers, .. }) in &mut self.hubs {
            for job in std::iter::from_fn(|| takeovers.next_due(now)).take(MAX_TAKEOVERS_PER_TURN) {
                spawn(&mut self.wakeups, hub, job);
            }
        }
    }

    pub(crate) fn hooks(&mut self, id: &HubId) -> Option<&mut Dispatcher> {
        self.hubs.get_mut(id).map(|local| &mut local.hooks)
    }

    /// Starts an instance. Returns the reason if the instance cannot be started.
    pub(crate) fn start(&mut self, id: &HubId, new: NewInstance<'_>) -> Result<(), SmolStr> {
        let NewInstance { spec, pid, token, role, standby, cause, awaits } = new;
        let Some(local) = self.hubs.get_mut(id) else {
            return Err(format_smolstr!("this node is not in hub `{id}`"));
        };
        let shared = local.hub.shared().clone();
        shared.kinds.find(&spec.kind, &pid.node)?;

        let mailbox = Arc::new(Mailbox::default());
        let sequence = pid.sequence;
        let instance = Instance {
            mailbox: mailbox.clone(),
            kind_index: shared.kinds.position(&spec.kind),
            has_started: false,
            is_standby: standby,
            has_begun: false,
            has_work: false,
            token_counter: token.counter,
            frozen_attempt: None,
            aborted_attempt: None,
            is_snapshot_unreported: false,
            is_moving: false,
            stop_deadlines: None,
        };
        let replaced = local.instances.insert(sequence, instance);
        invariant!(replaced.is_none(), "{pid} is started twice");

        let job = Job { hub: local.hub.clone(), spec, sequence, token, role, mailbox, standby, cause };
        let job = match awaits {
            Some((node, delay)) => local.takeovers.delay_start(job, node, delay),
            None => Some(job),
        };
        if let Some(job) = job {
            spawn(&mut self.wakeups, &local.hub, job);
        }

        Ok(())
    }

    /// Asks an instance to stop, and sets its deadline.
    pub(crate) fn stop(&mut self, hub: &HubId, id: ChildId, sequence: u64, order: StopOrder, now: Time) {
        let StopOrder { why, within, work_by } = order;

        // A delayed takeover has no task yet that could report its end.
        let delayed = self.hubs.get_mut(hub).and_then(|local| local.takeovers.remove(sequence));
        if let Some(job) = delayed {
            job.hub
                .shared()
                .report(sequence, ChildEvent::StartFailed { reason: KILLED_EARLY });
            return;
        }

        self.close_route(hub, sequence);
        let Some(instance) = self.instance(hub, sequence) else { return };

        // Even a short deadline leaves three quarters of its time for the child's `stop`.
        let margin = KILL_MARGIN.min(within / 4);
        let kill_at = now + (within - margin);
        if instance.stop_deadlines.is_some_and(|earlier| earlier.next_at <= kill_at) {
            return;
        }

        let deadlines = StopDeadlines { next_at: kill_at, abandon_at: now + within };
        if let Some(earlier) = instance.stop_deadlines.replace(deadlines) {
            self.deadlines.remove(&(earlier.next_at, hub.clone(), sequence));
        } else {
            instance.is_moving = matches!(why, StopReason::Moved | StopReason::Leaving);
            let waker = if instance.is_moving {
                instance.mailbox.stop_after_work(why, work_by)
            } else {
                instance.mailbox.stop(why)
            };
            self.wakeups.wake(waker);
        }
        self.deadlines.insert((kill_at, hub.clone(), sequence), id);
    }

    /// The counter of an instance's fencing token, if the instance has started and was not asked to stop.
    pub(crate) fn token_counter(&self, hub: &HubId, sequence: u64) -> Option<u64> {
        let instance = self.hubs.get(hub)?.instances.get(&sequence)?;
        (instance.has_started && instance.stop_deadlines.is_none()).then_some(instance.token_counter)
    }

    /// Sends an instance its new role and fencing token.
    pub(crate) fn set_role(&mut self, hub: &HubId, sequence: u64, role: Role, token: Token) {
        self.close_route(hub, sequence);
        if let Some(instance) = self.instance(hub, sequence) {
            instance.token_counter = token.counter;
            instance.mailbox.set_role(role, token);
        }
    }

    /// Freezes an instance for a handover, so that it handles no more messages, and asks it for its state.
    pub(crate) fn freeze(&mut self, hub: &HubId, sequence: u64, freeze: Freeze) {
        #[cfg(test)]
        let closes = !sabotage::OPEN_WHILE_FROZEN.get();
        #[cfg(not(test))]
        let closes = true;
        if closes {
            self.close_route(hub, sequence);
        }

        if let Some(instance) = self.instance(hub, sequence) {
            instance.frozen_attempt = Some(freeze.attempt);
            instance.is_snapshot_unreported = true;
            instance.mailbox.freeze(freeze);
        }
    }

    /// Hands an instance the state of another copy.
    pub(crate) fn deliver_state(&mut self, hub: &HubId, sequence: u64, take: AcceptState) {
        if let Some(instance) = self.instance(hub, sequence) {
            instance.mailbox.accept_state(take);
        }
    }

    /// Lets a standby or frozen instance run `begin_serving`.
    pub(crate) fn begin_serving(&mut self, hub: &HubId, sequence: u64, token: Token) {
        self.unmark_hurried(hub, sequence);
        if let Some(instance) = self.instance(hub, sequence) {
            instance.has_begun = true;
            instance.aborted_attempt = instance.frozen_attempt.take();
            instance.token_counter = token.counter;
            instance.mailbox.begin(token);
        }
    }

    /// Lets that instance handle messages.
    pub(crate) fn serve(&mut self, hub: &HubId, sequence: u64) {
        if let Some(instance) = self.instance(hub, sequence) {
            instance.is_standby = false;
            instance.aborted_attempt = None;
            instance.mailbox.serve();
        }
    }

    /// Puts a message into an instance's mailbox. If the mailbox is full or the instance is gone, returns the call's
    /// key.
    pub(crate) fn deliver(
        &mut self,
        hub: &HubId,
        id: &ChildId,
        sequence: u64,
        envelope: Envelope,
    ) -> Result<(), Option<CallKey>> {
        let Some(local) = self.hubs.get_mut(hub) else { return Err(envelope.call) };
        let capacity = local.hub.shared().node.mailbox_capacity;
        let Some(instance) = local.instances.get(&sequence) else { return Err(envelope.call) };

        let pushed = match local.room_waits.get_mut(&sequence) {
            None => instance.mailbox.push(envelope, capacity),
            Some(wait) if wait.reserves_rest(instance.mailbox.usage(capacity)) => Err(envelope),
            Some(wait) => {
                let pushed = instance.mailbox.push(envelope, capacity);
                if pushed.is_ok() {
                    wait.note_entry();
                }
                pushed
            }
        };

        match pushed {
            Ok(waker) => {
                self.wakeups.delivered(waker, capacity);
                Ok(())
            }
            Err(refused) => {
                local.hub.shared().node.stats.mailbox_full.increment();
                local.inspection.full_mailboxes.insert(instance.kind_index, id.clone());
                Err(refused.call)
            }
        }
    }

    /// Opens a direct route to an instance that has none and serves as the active copy. Call it only after the driver
    /// has applied all effects, so that the messages that were queued in the core are already in the mailbox.
    pub(crate) fn open_route(&mut self, core: &process_hub_core::Hub, sequence: u64) {
        let Some(local) = self.hubs.get_mut(&core.config().id) else { return };
        let shared = local.hub.shared();
        if !shared.allows_direct || local.routed.contains_key(&sequence) {
            return;
        }

        let Some(instance) = local.instances.get(&sequence) else { return };
        if instance.frozen_attempt.is_some() || instance.stop_deadlines.is_some() {
            return;
        }

        // A direct message would overtake the messages that the core keeps.
        let Some(id) = core.child_of(sequence) else { return };
        if core.keeps_messages_for(id) {
            return;
        }

        // The core keeps nothing, so an earlier wait for room has ended.
        local.room_waits.remove(&sequence);

        let Some(lookup) = core.registry().lookup(id) else { return };
        let is_this_instance = |pid: &Pid| pid.sequence == sequence && pid.node == shared.node.member.node;
        let is_active = lookup
            .placements
            .iter()
            .any(|copy| is_this_instance(&copy.pid) && copy.role == Role::Active);
        if !is_active {
            return;
        }

        let Some(child) = shared.kinds.child_type(instance.kind_index) else { return };
        let kind = (child, instance.kind_index);
        if shared.routes.open(id, kind, sequence, &instance.mailbox, &shared.owed) {
            local.routed.insert(sequence, id.clone());
        }
    }

    /// Closes the direct route to a child whose registry entry has changed, so that the core decides where its next
    /// message goes. Returns the child's hub.
    pub(crate) fn close_route_to(&mut self, hub: &HubId, id: &ChildId) -> Option<&Hub> {
        let local = self.hubs.get_mut(hub)?;
        if !local.routed.is_empty()
            && let Some(sequence) = local.hub.shared().routes.close(id)
        {
            local.routed.remove(&sequence);
        }

        Some(&local.hub)
    }

    fn close_route(&mut self, hub: &HubId, sequence: u64) {
        if let Some(local) = self.hubs.get_mut(hub) {
            local.close_route(sequence);
        }
    }

    /// Adds to the core's answer to an operator's `explain` the obstacles that only the driver knows: blocked instances
    /// and delayed takeovers.
    pub(crate) fn explain(&self, hub: &HubId, why: Result<Explanation, SteerError>) -> Result<Explanation, SteerError> {
        let Some(local) = self.hubs.get(hub) else { return why };
        let mut why = local.blocked.explain(&local.hub, why)?;
        local.takeovers.explain(&local.hub.member().node, &mut why);
        Ok(why)
    }

    /// Applies an instance's event to this table. Returns the unhandled messages if the instance has ended, or `None`
    /// if the event must not be passed to the core.
    ///
    /// Rewrites a [`ChildEvent::State`]: the task reports that event without messages, and the core receives it with
    /// the contents of the mailbox.
    pub(crate) fn apply_event(
        &mut self,
        node: &Node,
        hub: &HubId,
        sequence: u64,
        event: &mut ChildEvent,
    ) -> Option<Vec<Queued>> {
        let local = self.hubs.get_mut(hub)?;
        if matches!(event, ChildEvent::Altered { .. }) {
            return Some(Vec::new());
        }

        if matches!(event, ChildEvent::StartFailed { .. } | ChildEvent::Exited { .. }) {
            local.blocked.ended(&local.hub, sequence);
        }

        let instance = local.instances.get_mut(&sequence)?;
        match event {
            ChildEvent::Started => {
                instance.has_started = true;
                local.hub.shared().node.stats.children_started.increment();
            }
            ChildEvent::Working { has_work } => instance.note_work(node, hub, sequence, *has_work),
            // A message may have arrived since the report. Once the route is closed, only the core can deliver another.
            ChildEvent::Idle => {
                local.close_route(sequence);
                let is_idle = local.instances.get(&sequence)?.mailbox.is_idle();
                if !is_idle {
                    return None;
                }
            }
            // The instance resumes, and handles its queued messages itself.
            ChildEvent::State { attempt, state, .. } if !instance.needs_snapshot(*attempt, state.is_ok()) => {
                return None;
            }
            // Here the messages of a moving child leave its mailbox: `handover::prepare` has left `queued` empty. These
            // are all the unhandled messages, because `freeze` has closed the direct route, and the core delivers no
            // more after this event. The core takes them back in `Hub::receive_snapshot`.
            ChildEvent::State { attempt, state, .. } => {
                instance.is_snapshot_unreported = false;
                let queued = instance.drain(node, &local.hub, sequence);
                *event = ChildEvent::State { attempt: *attempt, state: state.clone(), queued };
            }
            ChildEvent::StartFailed { .. } | ChildEvent::Exited { .. } => {
                return Some(self.remove(node, hub, sequence));
            }
            _ => {}
        }

        Some(Vec::new())
    }

    /// The earliest stop deadline, delayed takeover or check of a snapshot.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let takeovers = self.hubs.values().filter_map(|local| local.takeovers.deadline());
        takeovers
            .chain(self.next_stop_deadline())
            .chain(self.next_snapshot_check())
            .min()
    }

    fn next_stop_deadline(&self) -> Option<Time> {
        self.deadlines.first_key_value().map(|((at, ..), _)| *at)
    }

    /// Kills instances that are past their stop deadline. If a killed instance has still not ended, abandons and
    /// returns it.
    pub(crate) fn kill_overdue(&mut self, node: &Node, now: Time) -> Option<Abandoned> {
        while self.next_stop_deadline()? <= now {
            let ((_, hub, sequence), id) = self.deadlines.pop_first()?;
            let Some(instance) = self.instance(&hub, sequence) else { continue };
            let Some(ending) = &mut instance.stop_deadlines else { continue };
            let StopDeadlines { next_at, abandon_at } = *ending;
            ending.next_at = abandon_at;

            let has_started = instance.has_started;
            let cut_off = instance
                .running_callback()
                .and_then(|work| instance.cut_off(node, &hub, sequence, work));
            instance.mailbox.kill();
            self.cut_off.extend(cut_off);

            if next_at < abandon_at {
                self.deadlines.insert((abandon_at, hub, sequence), id);
                continue;
            }

            let event = if has_started {
                ChildEvent::Exited { reason: ExitReason::Killed }
            } else {
                ChildEvent::StartFailed { reason: KILLED_EARLY }
            };

            let Some(local) = self.hubs.get_mut(&hub) else { continue };
            local.blocked.insert(&local.hub, sequence, id);
            if local.hub.shared().on_blocked == OnBlocked::Wait {
                continue;
            }

            let unhandled = self.remove(node, &hub, sequence);
            return Some(Abandoned { hub, sequence, event, unhandled });
        }

        None
    }

    /// Kills every instance of a hub, and returns their contents.
    pub(crate) fn kill_for_account(&mut self, node: &Node, hub: &HubId) -> Vec<Remains> {
        let Some(local) = self.hubs.get_mut(hub) else { return Vec::new() };
        // Sorted, so that every run of a simulation has the same order.
        let mut sequences: Vec<u64> = local.instances.keys().copied().collect();
        sequences.sort_unstable();

        let mut all = Vec::new();
        for sequence in sequences {
            local.close_route(sequence);
            let Some(instance) = local.instances.get(&sequence) else { continue };

            // Before the kill, which ends the callback and the tasks.
            for work in [instance.running_callback(), instance.take_open_tasks()].into_iter().flatten() {
                self.cut_off.extend(instance.cut_off(node, hub, sequence, work));
            }
            instance.mailbox.kill();

            let unhandled = instance.drain(node, &local.hub, sequence);
            all.push(Remains { sequence, unhandled });
        }

        all
    }

    /// Kills every instance, without waiting for it to end.
    pub(crate) fn kill_all(&mut self) {
        for (_, local) in std::mem::take(&mut self.hubs) {
            local.kill();
        }
        self.deadlines.clear();
    }

    /// Kills every instance of a hub, and forgets the hub.
    pub(crate) fn close(&mut self, id: &HubId) {
        if let Some(local) = self.hubs.remove(id) {
            local.kill();
        }
        self.deadlines.retain(|(_, hub, _), _| hub != id);
    }

    /// How many instances there are, in all hubs.
    pub(crate) fn instance_count(&self) -> usize {
        self.hubs.values().map(|local| local.instances.len()).sum()
    }

    fn instance(&mut self, hub: &HubId, sequence: u64) -> Option<&mut Instance> {
        self.hubs.get_mut(hub)?.instances.get_mut(&sequence)
    }

    /// Forgets an instance that has ended, and returns the messages that it has left in its mailbox.
    fn remove(&mut self, node: &Node, hub: &HubId, sequence: u64) -> Vec<Queued> {
        let Some(local) = self.hubs.get_mut(hub) else { return Vec::new() };
        let Some(instance) = local.instances.remove(&sequence) else { return Vec::new() };
        local.close_route(sequence);
        local.room_waits.remove(&sequence);
        local.holds.held.remove(&sequence);
        local.hurried.remove(&CurrentInstance::of(&instance.mailbox));

        let unhandled = instance.drain(node, &local.hub, sequence);
        #[cfg(test)]
        let unhandled = sabotage::apply_deliberate_bug(unhandled);
        instance.mailbox.close();

        if instance.has_started {
            local.hub.shared().node.stats.children_ended.increment();
        }
        if let Some(StopDeadlines { next_at, .. }) = instance.stop_deadlines {
            self.deadlines.remove(&(next_at, hub.clone(), sequence));
        }

        if instance.is_moving
            && let Some(work) = instance.take_open_tasks()
        {
            self.cut_off.extend(instance.cut_off(node, hub, sequence, work));
        }

        unhandled
    }
}

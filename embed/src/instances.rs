//! The instances of a node: their mailboxes, and whether they stand by, serve or are frozen.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use process_hub_core::__private::causes::{MAX_LEN, with_causes};
use process_hub_core::__private::host::idle;
use process_hub_core::__private::host::room::{RoomWait, Usage};
use process_hub_core::driver::{
    Belongings, ChildEvent, DropCause, Effect, ExitReason, Input, LoadSample, Queued, Reply, StateUse, StopReason,
    Trace,
};
use process_hub_core::id::{ChildId, HubId, Pid};
use process_hub_core::monitor::EndReason;
use process_hub_core::request::CallError;
use process_hub_core::spec::ChildSpec;
use process_hub_core::{Hub, Node, Time, invariant};
use smol_str::SmolStr;

use crate::watches::{WatchChanges, Watches};
use crate::{BoxError, Children, Instance, Undecodable};

/// A hub and a sequence number.
pub(crate) type Key = (HubId, u64);

/// Carries out the effects that concern instances, on children of type `C`.
///
/// In each turn of its loop, the driver passes every effect to [`apply`](Self::apply), calls [`run`](Self::run), and
/// passes each [`next_input`](Self::next_input) to the node, ahead of all other inputs. Open the hub with
/// [`reports_room`](process_hub_core::config::HubOptions::reports_room), so that a move overflows no mailbox.
/// The children's watches use request ids from `u64::MAX` downwards.
#[derive(Debug)]
pub struct Instances<C> {
    all: BTreeMap<Key, Running<C>>,
    capacity: usize,
    /// The instances that may have a message to handle, in the order of their turns, and those that were busy.
    ready: VecDeque<Key>,
    busy: Vec<Key>,
    /// The declared specs that were reported as unreadable.
    unreadable: BTreeMap<(HubId, ChildId), Arc<ChildSpec>>,
    /// The trace of the next message.
    trace: Option<Trace>,
    /// The belongings of the next state.
    belongings: Option<Box<Belongings>>,
    watches: Watches,
    /// The instances whose watches the node has refused. They wait for `run`, since a child may watch again at once.
    refused_watchers: BTreeSet<Key>,
    /// The node's waits for room, each with the capacity of its mailbox.
    room_waits: BTreeMap<Key, (RoomWait, usize)>,
    /// The awaited mailboxes that may have room.
    room_checks: BTreeSet<Key>,
    idle: IdleTimers,
    inputs: VecDeque<Input>,
}

#[derive(Debug)]
struct Running<C> {
    instance: Instance,
    child: C,
    /// False for a standby, and for a frozen instance.
    serves: bool,
    mailbox: VecDeque<Queued>,
    /// Whether the instance is in `ready` or `busy`.
    is_scheduled: bool,
    /// How often the idle timer has fired since the last message.
    idle_checks: u8,
    /// The hub's change round at the last delivery, and the round in which the instance has last reported a change.
    round: u16,
    reported_round: u16,
}

/// The timers of the instances that have an idle time.
#[derive(Debug, Default)]
struct IdleTimers {
    /// Each timer's next time and period.
    all: BTreeMap<Key, (Time, Duration)>,
    due: BTreeSet<(Time, Key)>,
}

impl IdleTimers {
    fn set(&mut self, now: Time, key: &Key, period: Duration) {
        self.all.insert(key.clone(), (now + period, period));
        self.due.insert((now + period, key.clone()));
    }

    fn cancel(&mut self, key: &Key) -> Option<Duration> {
        let (at, period) = self.all.remove(key)?;
        self.due.remove(&(at, key.clone()));
        Some(period)
    }

    fn fire(&mut self, now: Time) -> Option<Key> {
        let (_, key) = self.due.first().filter(|(at, _)| *at <= now)?.clone();
        let period = self.cancel(&key)?;
        self.set(now, &key, period);
        Some(key)
    }
}

fn watch_changes<C>(children: &mut impl Children<Child = C>, child: &mut C) -> WatchChanges {
    let mut changes = WatchChanges(Vec::new());
    children.update_watches(child, &mut changes);
    changes
}

fn text(error: BoxError) -> SmolStr {
    with_causes(&*error, MAX_LEN).into()
}

impl<C> Instances<C> {
    /// No instances yet. Each will have a mailbox for `capacity` messages. A full mailbox refuses calls, and drops
    /// the casts that do not wait for room, with a warning.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self {
            all: BTreeMap::new(),
            capacity,
            ready: VecDeque::new(),
            busy: Vec::new(),
            unreadable: BTreeMap::new(),
            trace: None,
            belongings: None,
            watches: Watches::default(),
            room_waits: BTreeMap::new(),
            room_checks: BTreeSet::new(),
            refused_watchers: BTreeSet::new(),
            idle: IdleTimers::default(),
            inputs: VecDeque::new(),
        }
    }

    /// Carries out an effect on an instance, and answers [`Effect::SampleLoad`] with the number of instances. Hands all
    /// other effects back.
    pub fn apply(&mut self, node: &Node, children: &mut impl Children<Child = C>, effect: Effect) -> Option<Effect> {
        match effect {
            Effect::Start { hub, spec, pid, token, role, standby } => {
                self.start(node.now(), children, Instance::new(hub, spec, pid, token, role), standby);
            }
            Effect::BeginServing { hub, sequence, token, .. } => {
                let key = (hub, sequence);
                let running = self.all.get_mut(&key)?;
                running.instance.token = token;

                let result = children.try_serve(&mut running.child, &running.instance).map_err(text);
                self.report(key, ChildEvent::ServingBegun { result });
            }
            Effect::Serve { hub, sequence, token, .. } => {
                let key = (hub, sequence);
                let running = self.all.get_mut(&key)?;
                running.instance.token = token;
                running.serves = true;
                self.report_watches(children, &key);
                self.schedule(key);
            }
            Effect::SetRole { hub, sequence, role, token, .. } => {
                let key = (hub, sequence);
                let running = self.all.get_mut(&key)?;
                running.instance.role = role;
                running.instance.token = token;
                // A passive copy has seen none of the child's messages.
                running.idle_checks = 0;

                if running.serves {
                    children.serve(&mut running.child, &running.instance);
                    self.report_watches(children, &key);
                }
            }
            Effect::TakeState { hub, sequence, attempt, .. } => {
                let key = (hub, sequence);
                let running = self.all.get_mut(&key)?;
                running.serves = false;
                self.watches.change(&key, watch_changes(children, &mut running.child), false);

                let state = children.save(&mut running.child).map(Into::into).map_err(text);
                let event = ChildEvent::State { attempt, state, queued: mem::take(&mut running.mailbox).into() };
                let mut belongings = Belongings::default();
                belongings.watches = self.watches.pack(node, &key);

                if !belongings.is_empty() {
                    self.report(key.clone(), ChildEvent::Belongings { attempt, belongings: Box::new(belongings) });
                }
                self.report(key, event);
            }
            Effect::Belongings(belongings) => self.belongings = Some(belongings),
            Effect::GiveState { hub, id, sequence, state, why, .. } => {
                let key = (hub, sequence);
                let belongings = self.belongings.take();
                let child = &mut self.all.get_mut(&key)?.child;
                let result = match why {
                    StateUse::Handover => children
                        .load(child, &state)
                        .and_then(|()| belongings.map_or(Ok(()), |it| self.adopt(&key, &id, &it, !state.is_empty()))),
                    StateUse::Merge { .. } => {
                        let merged = children.merge(child, &state);
                        if let Some(belongings) = belongings {
                            self.count_unmerged(&key, &id, &belongings);
                        }
                        merged
                    }
                };

                self.report(key, ChildEvent::StateTaken { result: result.map_err(text) });
            }
            Effect::Stop { hub, sequence, why, .. } => {
                children.stop(self.end(&hub, sequence, ExitReason::Shutdown)?, why);
            }
            Effect::Abandon { hub } => self.return_mailboxes(hub),
            Effect::AwaitRoom { hub, sequence, is_half } => {
                let key = (hub, sequence);
                let running = self.all.get(&key)?;
                let capacity = children.mailbox_capacity(&running.child).unwrap_or(self.capacity);
                self.room_waits.insert(key.clone(), (RoomWait::new(is_half), capacity));
                self.room_checks.insert(key);
            }
            Effect::Reply { id, reply: Reply::Ended(outcome) } if self.watches.has_issued(id) => {
                let is_refused = outcome.is_err();
                let key = self.watches.answered(id, outcome.unwrap_or(EndReason::Lost))?;
                if is_refused {
                    self.refused_watchers.insert(key);
                } else {
                    self.report_watches(children, &key);
                }
            }
            Effect::Trace(trace) => self.trace = Some(trace),
            Effect::Deliver { hub, sequence, call, payload, .. } => {
                let message = Queued::new(call, payload, self.trace.take());
                let round = node.hub(&hub).map_or(0, Hub::change_round);
                self.deliver(children, (hub, sequence), message, round);
            }
            Effect::SampleLoad { hub } => {
                let children = u32::try_from(self.all.len()).unwrap_or(u32::MAX);
                self.inputs
                    .push_back(Input::Load { hub, sample: LoadSample { children, ..LoadSample::default() } });
            }
            other => {
                match &other {
                    Effect::RegistryChanged { hub, id } => self.check_spec(node, children, hub, id),
                    Effect::HubClosed { hub } => self.abandon(children, |of| of == hub),
                    Effect::Reply { reply: Reply::Left(_), .. } => self.abandon(children, |_| true),
                    _ => {}
                }
                return Some(other);
            }
        }

        None
    }

    /// Lets the serving instances handle at most `most` messages in all. They take turns, one message each.
    pub fn run(&mut self, children: &mut impl Children<Child = C>, most: usize) {
        for key in &core::mem::take(&mut self.refused_watchers) {
            self.report_watches(children, key);
        }
        self.ready.extend(self.busy.drain(..));

        let mut handled = 0;
        while handled < most
            && let Some(key) = self.ready.pop_front()
        {
            let Some(running) = self.all.get_mut(&key) else { continue };
            invariant!(running.is_scheduled, "{} has a turn that it has not asked for", running.instance.pid);

            if running.serves && !running.mailbox.is_empty() && children.is_busy(&running.child) {
                self.busy.push(key);
                continue;
            }

            running.is_scheduled = false;
            let Some(message) = running.mailbox.pop_front_if(|_| running.serves) else { continue };
            handled += 1;
            running.idle_checks = 0;

            let is_new_round = running.round != 0 && running.round != running.reported_round;
            if is_new_round && !children.only_reads(&running.child, &message.payload) {
                running.reported_round = running.round;
                let (hub, sequence) = key.clone();
                self.inputs
                    .push_back(Input::Child { hub, sequence, event: ChildEvent::Changed });
            }

            let result = children.handle(&mut running.child, &message.payload);
            let is_undecodable = result.as_ref().is_err_and(|error| error.is::<Undecodable>());
            let undecodable_for = is_undecodable.then(|| running.instance.spec.clone());
            let mut reply = result.map(Into::into).map_err(text);
            self.watches.change(&key, watch_changes(children, &mut running.child), false);

            if self.room_waits.contains_key(&key) {
                self.room_checks.insert(key.clone());
            }

            if let (Some(spec), Err(reason)) = (undecodable_for, &mut reply) {
                *reason = CallError::undecodable_reason(&spec.id, spec.kind.as_str(), reason);
                self.count_dropped(&key, &spec.id, DropCause::Encoding, usize::from(message.call.is_none()));
            }

            if let Some(call) = message.call {
                self.report(key.clone(), ChildEvent::Replied { call, reply });
            }
            self.schedule(key);
        }
    }

    /// Looks at up to `most` instances, and reports those whose [idle time](Children::idle_timeout) is over. Call this
    /// once the node has taken all inputs, so that no message arrives between the look and the report.
    pub fn report_idle(&mut self, now: Time, children: &mut impl Children<Child = C>, most: usize) {
        for _ in 0..most {
            let Some(key) = self.idle.fire(now) else { break };
            let Some(running) = self.all.get_mut(&key) else { continue };
            let is_busy = !running.serves || children.is_busy(&running.child);
            running.idle_checks = idle::count_tick(running.idle_checks, is_busy);

            if idle::is_over(running.idle_checks, running.mailbox.len()) {
                self.report(key, ChildEvent::Idle);
            }
        }
    }

    /// When [`report_idle`](Self::report_idle) is due.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        self.idle.due.first().map(|(at, _)| *at)
    }

    /// The next input for the node.
    pub fn next_input(&mut self) -> Option<Input> {
        self.watches
            .inputs
            .pop_front()
            .or_else(|| self.inputs.pop_front())
            .or_else(|| self.next_room())
    }

    /// The next report of room, which is true only as the node's next input.
    fn next_room(&mut self) -> Option<Input> {
        loop {
            let key = self.room_checks.pop_first()?;
            let Some(((wait, capacity), running)) = self.room_waits.get(&key).zip(self.all.get(&key)) else { continue };
            let free = wait.free(Usage { queued: running.mailbox.len(), capacity: *capacity });
            if free > 0 {
                self.room_waits.remove(&key);
                let event = ChildEvent::Room { free: free.try_into().unwrap_or(u32::MAX) };
                let (hub, sequence) = key;
                return Some(Input::Child { hub, sequence, event });
            }
        }
    }

    /// Whether the driver should run its loop again at once. Messages to busy children do not count.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !(self.inputs.is_empty()
            && self.ready.is_empty()
            && self.watches.inputs.is_empty()
            && self.refused_watchers.is_empty()
            && self.room_checks.is_empty())
    }

    /// The children that may act and change. Standbys and frozen instances are left out, since a change to them would
    /// be lost.
    pub fn serving(&mut self) -> impl Iterator<Item = (&Instance, &mut C)> {
        let serving = self.all.values_mut().filter(|running| running.serves);
        serving.map(|running| (&running.instance, &mut running.child))
    }

    /// Ends an instance that has finished or failed, and returns its child; `None` if there is no such instance. The
    /// child's restart rule decides whether it starts again, and gets the unhandled messages.
    pub fn end(&mut self, hub: &HubId, sequence: u64, reason: ExitReason) -> Option<C> {
        let (key, Running { child, mailbox, .. }) = self.all.remove_entry(&(hub.clone(), sequence))?;
        self.idle.cancel(&key);
        self.room_waits.remove(&key);
        self.watches.watcher_ended(&key);

        if !mailbox.is_empty() {
            self.report(key.clone(), ChildEvent::Unhandled { queued: mailbox.into() });
        }
        self.report(key, ChildEvent::Exited { reason });
        Some(child)
    }

    /// An instance, and the number of its waiting messages.
    #[cfg(feature = "conformance")]
    pub(crate) fn mailbox(&self, key: &Key) -> Option<(&Instance, usize)> {
        self.all.get(key).map(|running| (&running.instance, running.mailbox.len()))
    }

    #[cfg(feature = "conformance")]
    pub(crate) fn serves(&self, key: &Key) -> bool {
        self.all.get(key).is_some_and(|running| running.serves)
    }

    fn start(&mut self, now: Time, children: &mut impl Children<Child = C>, instance: Instance, standby: bool) {
        let key = (instance.hub.clone(), instance.pid.sequence);
        let mut child = match children.start(&instance) {
            Ok(child) => child,
            Err(error) => return self.report(key, ChildEvent::StartFailed { reason: text(error) }),
        };
        self.watches.change(&key, watch_changes(children, &mut child), true);

        if !standby {
            if let Err(error) = children.try_serve(&mut child, &instance) {
                self.watches.watcher_ended(&key);
                children.stop(child, StopReason::NotNeeded);
                return self.report(key, ChildEvent::StartFailed { reason: text(error) });
            }
            self.watches.change(&key, watch_changes(children, &mut child), false);
        }

        if let Some(timeout) = children.idle_timeout(&child) {
            self.idle.set(now, &key, idle::period(timeout));
        }

        let running = Running {
            instance,
            child,
            serves: !standby,
            mailbox: VecDeque::new(),
            is_scheduled: false,
            idle_checks: 0,
            round: 0,
            reported_round: 0,
        };

        let replaced = self.all.insert(key.clone(), running);
        invariant!(replaced.is_none(), "instance {} is started twice", key.1);
        self.report(key, ChildEvent::Started);
    }

    /// Continues a predecessor's watches.
    fn adopt(&mut self, key: &Key, id: &ChildId, belongings: &Belongings, has_state: bool) -> Result<(), BoxError> {
        self.watches.unpack(key, &belongings.watches, has_state)?;
        self.count_unsupported(key, id, belongings);
        Ok(())
    }

    /// Counts the belongings of a merged duplicate that the survivor lacks.
    fn count_unmerged(&mut self, key: &Key, id: &ChildId, belongings: &Belongings) {
        let lacking = self.watches.count_lacking(key, &belongings.watches);
        self.count_dropped(key, id, DropCause::Watch, lacking);
        self.count_unsupported(key, id, belongings);
    }

    /// An embedded child has no timers, events or subscriptions, and cannot read them. So each sort counts once.
    fn count_unsupported(&mut self, key: &Key, id: &ChildId, belongings: &Belongings) {
        let sorts = [&belongings.timers, &belongings.events];
        let count = sorts.into_iter().filter(|packed| !packed.is_empty()).count();
        self.count_dropped(key, id, DropCause::Unsupported, count);
    }

    fn count_dropped(&mut self, (hub, _): &Key, id: &ChildId, cause: DropCause, count: usize) {
        if count > 0 {
            self.inputs
                .push_back(Input::Dropped { hub: hub.clone(), id: id.clone(), cause, count: count as u64 });
        }
    }

    /// Takes a serving instance's changes to its watches, and tells the instance of their ends.
    fn report_watches(&mut self, children: &mut impl Children<Child = C>, key: &Key) {
        let Some(running) = self.all.get_mut(key).filter(|running| running.serves) else { return };
        loop {
            self.watches.change(key, watch_changes(children, &mut running.child), false);
            let Some((id, reason)) = self.watches.next_report(key) else { return };
            children.watch_ended(&mut running.child, id, reason);
        }
    }

    fn deliver(&mut self, children: &mut impl Children<Child = C>, key: Key, message: Queued, round: u16) {
        let Some(running) = self.all.get_mut(&key) else { return self.return_undeliverable(key, message) };
        running.round = round;

        let capacity = children.mailbox_capacity(&running.child).unwrap_or(self.capacity);
        let usage = Usage { queued: running.mailbox.len(), capacity };
        let wait = self.room_waits.get_mut(&key).map(|(wait, _)| wait);
        if usage.queued < capacity && !wait.as_ref().is_some_and(|wait| wait.reserves_rest(usage)) {
            if let Some(wait) = wait {
                wait.note_entry();
            }
            running.mailbox.push_back(message);
            return self.schedule(key);
        }

        let Some(call) = message.call else {
            let hub = key.0;
            let id = running.instance.spec.id.clone();
            return self
                .inputs
                .push_back(Input::Dropped { hub, id, cause: DropCause::MailboxFull, count: 1 });
        };

        self.report(key, ChildEvent::Refused { call });
    }

    /// Returns a message for a node's service, or for an instance whose exit the node has yet to learn of.
    fn return_undeliverable(&mut self, (hub, sequence): Key, message: Queued) {
        let is_its_exit = |input: &Input| match input {
            Input::Child { hub: of, sequence: its, event: ChildEvent::Exited { .. } } => (of, *its) == (&hub, sequence),
            _ => false,
        };
        if let Some(at) = self.inputs.iter().position(is_its_exit) {
            self.inputs
                .insert(at, Input::Child { hub, sequence, event: ChildEvent::Unhandled { queued: [message].into() } });
        } else if let (Pid::SERVICES, Some(call)) = (sequence, message.call) {
            let reply = Err(SmolStr::new_static("the node has no such service: it is embedded in another program"));
            self.report((hub, sequence), ChildEvent::Replied { call, reply });
        }
    }

    fn schedule(&mut self, key: Key) {
        let waits = |running: &&mut Running<C>| running.serves && !running.is_scheduled && !running.mailbox.is_empty();
        if let Some(running) = self.all.get_mut(&key).filter(waits) {
            running.is_scheduled = true;
            self.ready.push_back(key);
        }
    }

    /// Reports each declared spec that the children cannot read, once.
    fn check_spec(&mut self, node: &Node, children: &mut impl Children<Child = C>, hub: &HubId, id: &ChildId) {
        let key = (hub.clone(), id.clone());
        let reported = self.unreadable.remove(&key);
        let Some(spec) = node.hub(hub).and_then(|hub| hub.registry().declared(id).next().cloned()) else { return };
        if !reported.is_some_and(|reported| Arc::ptr_eq(&reported, &spec)) {
            let Err(error) = children.check(&spec) else { return };
            self.inputs
                .push_back(Input::Unreadable { hub: hub.clone(), id: id.clone(), reason: text(error) });
        }
        self.unreadable.insert(key, spec);
    }

    /// The deadline of a leave has passed. Only the node can enter the waiting casts in the leave's account.
    fn return_mailboxes(&mut self, hub: HubId) {
        for ((_, sequence), running) in self.all.range_mut((hub.clone(), 0)..=(hub.clone(), u64::MAX)) {
            running.serves = false;
            if !running.mailbox.is_empty() {
                let event = ChildEvent::Unhandled { queued: mem::take(&mut running.mailbox).into() };
                self.inputs
                    .push_back(Input::Child { hub: hub.clone(), sequence: *sequence, event });
            }
        }
        self.inputs.push_back(Input::Abandoned { hub });
    }

    /// Ends the instances of the hubs that the node has left. The node expects no report of that.
    fn abandon(&mut self, children: &mut impl Children<Child = C>, has_left: impl Fn(&HubId) -> bool) {
        self.unreadable.retain(|(hub, _), _| !has_left(hub));
        for (key, running) in self.all.extract_if(.., |(hub, _), _| has_left(hub)) {
            self.idle.cancel(&key);
            self.room_waits.remove(&key);
            self.watches.watcher_ended(&key);
            children.stop(running.child, StopReason::Leaving);
        }
    }

    fn report(&mut self, (hub, sequence): Key, event: ChildEvent) {
        self.inputs.push_back(Input::Child { hub, sequence, event });
    }
}

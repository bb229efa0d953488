//! Takes the driver's place for the instances of one child.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use process_hub_core::__private::host::work;
use process_hub_core::Time;
use process_hub_core::driver::{Belongings, CallKey, ChildEvent, ExitReason, StateUse, StopReason};
use tokio::sync::{mpsc, oneshot};

use super::executor::Executor;
use super::{FakeChildren, node_without_driver, or_panic, token};
use crate::child::codec;
use crate::instance::mailbox::{AcceptState, Envelope, Freeze, Mailbox};
use crate::instance::overload::CallWindow;
use crate::instance::timers::awaited::MoveBeginning;
use crate::instance::{Job, run_observed};
use crate::shared::{ChildReport, Command, Report};
use crate::{
    Child, ChildError, ChildSpec, Context, Hub, HubBuilder, HubConfig, HubId, Role, Runtime, SelfSender, SpecExt,
    StartCause, State,
};

/// How much virtual time a method waits for the child.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One ordinary child, without a cluster, on a virtual clock that begins on 1 January 2030. Use it in a plain `#[test]`.
///
/// The child runs in the same task as on a node, and its arguments, messages, replies and states are encoded. Each method
/// returns when the child and its tasks wait. Time passes in [`TestChild::advance`], and while a method waits for the
/// child's answer. Only [`FakeChildren`] can be called. Requests to the hub fail, and no hub removes an idle child.
///
/// # Panics
/// Each method panics if a value cannot be encoded, or if the child does not answer within a virtual minute.
#[cfg_attr(not(doctest), doc = include_str!("../../examples/test_child.md"))]
pub struct TestChild<C: Child> {
    host: Host,
    instance: Instance<C>,
    #[cfg(feature = "streams")]
    audience: Audience,
}

/// The subscribers of a child under test.
#[cfg(feature = "streams")]
struct Audience {
    recorded: mpsc::UnboundedReceiver<super::published::Recorded>,
    /// The events that the test has yet to take: the published ones, and those of each subscriber.
    untaken: BTreeMap<Option<crate::SubscriberId>, Vec<bytes::Bytes>>,
    values: BTreeMap<crate::SubscriberId, bytes::Bytes>,
    count: u64,
}

struct Instance<C: Child> {
    sequence: u64,
    mailbox: Arc<Mailbox>,
    sender: SelfSender<C>,
}

struct Host {
    executor: Executor,
    hub: Hub,
    spec: Arc<ChildSpec>,
    reports: mpsc::UnboundedReceiver<ChildReport>,
    /// The answer to the one open request.
    answer: Option<ChildEvent>,
    /// The belongings of the last snapshot.
    belongings: Option<Box<Belongings>>,
    exits: BTreeMap<u64, ExitReason>,
    /// The instances with running work.
    working: BTreeSet<u64>,
    /// Numbers the instances and their tokens.
    count: u64,
    /// Numbers the calls.
    calls: u64,
}

impl<C: Child> TestChild<C> {
    /// Starts the child, and panics if the start fails.
    #[must_use]
    #[track_caller]
    pub fn start(id: &str, args: C::Args) -> Self {
        or_panic("the child cannot start", Self::start_with(id, args, |hub| hub))
    }

    /// Starts the child in a hub to which `set_up` adds resources, such as [`FakeChildren`].
    ///
    /// # Errors
    /// When the id is invalid, a needed resource is missing, or [`Child::start`] fails.
    #[track_caller]
    pub fn start_with(
        id: &str,
        args: C::Args,
        set_up: impl FnOnce(HubBuilder) -> HubBuilder,
    ) -> Result<Self, ChildError> {
        let executor = Executor::default();
        let spec = Arc::new(ChildSpec::of::<C>(id, args)?);
        let (node, mut commands, reports) = node_without_driver(executor.clone(), 1_024);
        let builder = HubBuilder::new(node, HubConfig::new(HubId::new("test")?)).child::<C>();
        #[cfg(feature = "streams")]
        let (builder, recorded) = super::published::record(builder);
        let builder = set_up(builder);
        let (opened, mut hub) = oneshot::channel();
        executor.spawn(async { drop(opened.send(builder.start().await)) });
        executor.run_until_idle();

        if let Ok(Command::Open { answer, .. }) = commands.try_recv() {
            let _ = answer.send(Ok(()));
        }
        executor.run_until_idle();

        let hub = or_panic("the hub does not open: give it only resources", hub.try_recv())?;
        match hub.shared().resources.get::<FakeChildren>(C::KIND) {
            Ok(fakes) => executor.spawn(fakes.serve(commands)),
            Err(_) => drop(commands),
        }

        let mut host = Host {
            executor,
            hub,
            spec,
            reports,
            answer: None,
            belongings: None,
            exits: BTreeMap::new(),
            working: BTreeSet::new(),
            count: 0,
            calls: 0,
        };

        Ok(Self {
            instance: host.start(StartCause::New)?,
            host,
            #[cfg(feature = "streams")]
            audience: Audience { recorded, untaken: BTreeMap::new(), values: BTreeMap::new(), count: 0 },
        })
    }

    /// Sends a message, and returns the reply. Panics if the call fails.
    #[track_caller]
    pub fn call(&mut self, message: C::Message) -> C::Reply {
        let reply = self.call_within(TIMEOUT, message);
        or_panic("the call has failed", reply.ok_or_else(|| self.host.silence()))
    }

    /// Like [`TestChild::call`], for a caller that gives up after `timeout` and then gets `None`. The child sees that
    /// deadline in [`Context::caller_time_left`], and its [`Responder`](crate::Responder) closes.
    #[track_caller]
    pub fn call_within(&mut self, timeout: Duration, message: C::Message) -> Option<C::Reply> {
        // A late reply to an earlier call is not this call's.
        self.host.calls += 1;
        self.host.answer = None;
        let call = CallKey { caller: self.host.hub.member().clone(), number: self.host.calls };
        let since = self.host.executor.now();
        let deadline = since + timeout;
        self.deliver(&message, Some(call), Some(CallWindow { since, deadline }));

        let reply = self.host.wait_until(deadline, self.instance.sequence, |answer| match answer? {
            ChildEvent::Replied { reply, .. } => Some(reply.map_err(ChildError::new)),
            _ => None,
        })?;
        Some(or_panic("the reply cannot be read", codec::decode(&or_panic("the call has failed", reply))))
    }

    /// Sends a message without waiting for a reply.
    #[track_caller]
    pub fn cast(&mut self, message: C::Message) {
        self.deliver(&message, None, None);
        self.host.settle();
    }

    /// Runs a closure on the child, to read or change its fields. Panics if the instance has ended.
    #[track_caller]
    pub fn with<T: Send + 'static>(&mut self, run: impl FnOnce(&mut C, &mut Context<C>) -> T + Send + 'static) -> T {
        let sender = self.instance.sender.clone();
        let (done, mut value) = oneshot::channel();
        self.host
            .executor
            .spawn(async move { _ = sender.send(|child, ctx| drop(done.send(run(child, ctx)))).await });

        or_panic(
            "the closure has not returned",
            self.host.wait(self.instance.sequence, |_| value.try_recv().ok().map(Ok)),
        )
    }

    /// Lets time pass. Each timer and each sleep ends at its own time.
    #[track_caller]
    pub fn advance(&mut self, span: Duration) {
        let until = self.host.executor.now() + span;
        self.host.settle();
        while self.host.executor.wake_next(until) {
            self.host.settle();
        }
    }

    /// Moves the child to a new instance, as a hot swap with handover does. The move waits for the child's tasks and
    /// timers as it does on a node.
    ///
    /// # Errors
    /// When the successor's start or a callback of the handover fails. The old instance then goes on.
    #[track_caller]
    pub fn hand_over(&mut self) -> Result<(), ChildError> {
        self.replace_instance(None)
    }

    /// Like [`TestChild::hand_over`], but the successor gets `state`, such as one that an earlier release has written, and
    /// keeps the timers of its own `start`.
    ///
    /// # Errors
    /// As [`TestChild::hand_over`].
    #[track_caller]
    pub fn hand_over_state(&mut self, state: State) -> Result<(), ChildError> {
        self.replace_instance(Some(state))
    }

    #[track_caller]
    fn replace_instance(&mut self, saved: Option<State>) -> Result<(), ChildError> {
        let mut other = self.host.start(StartCause::Moved)?;
        let moved = self.snapshot().and_then(|state| {
            other.mailbox.accept_state(AcceptState {
                belongings: self.host.belongings.take().filter(|_| saved.is_none()),
                state: saved.unwrap_or(state).into_bytes(),
                why: StateUse::Handover,
                until: self.host.deadline(),
            });

            self.host.wait(other.sequence, |answer| match answer? {
                ChildEvent::StateTaken { result } => Some(result.map_err(ChildError::new)),
                _ => None,
            })
        });

        if moved.is_ok() {
            std::mem::swap(&mut self.instance, &mut other);
            for queued in other.mailbox.drain(|| ()) {
                self.push(queued.payload, queued.call, None);
            }
        }

        self.serve();
        #[cfg(feature = "streams")]
        self.claim_seats();
        self.host
            .stop(&other, if moved.is_ok() { StopReason::Moved } else { StopReason::NotNeeded });
        moved
    }

    /// Takes the child's state for a move, and then lets the same instance resume.
    ///
    /// # Errors
    /// When [`Child::prepare_handover`] fails.
    #[track_caller]
    pub fn abort_handover(&mut self) -> Result<State, ChildError> {
        let state = self.snapshot();
        self.serve();
        state
    }

    /// Stops the child, as a user's request does.
    #[track_caller]
    pub fn stop_instance(&mut self) {
        self.host.stop(&self.instance, StopReason::Stopped);
    }

    /// Why the instance has ended; `None` while it runs. Nothing restarts the child.
    #[must_use]
    pub fn exit_reason(&self) -> Option<&ExitReason> {
        self.host.exits.get(&self.instance.sequence)
    }

    #[track_caller]
    fn deliver(&mut self, message: &C::Message, call: Option<CallKey>, window: Option<CallWindow>) {
        self.host.settle();
        assert_eq!(self.exit_reason(), None, "the instance has ended, and takes no message");
        self.push(or_panic("the message cannot be sent", codec::encode_message::<C>(message)), call, window);
    }

    #[track_caller]
    fn push(&self, payload: bytes::Bytes, call: Option<CallKey>, window: Option<CallWindow>) {
        let pushed = self
            .instance
            .mailbox
            .push(Envelope { payload, call, window, trace: None, shortcut: None }, usize::MAX);
        assert!(pushed.is_ok(), "the mailbox is full: let the child work with `advance`");
        pushed.into_iter().flatten().for_each(Waker::wake);
    }

    #[track_caller]
    fn snapshot(&mut self) -> Result<State, ChildError> {
        self.host.settle();
        let now = self.host.executor.now();
        let work_by = now + work::LONGEST_WAIT;
        self.instance.mailbox.announce_move(MoveBeginning::of_move(now, work_by));
        self.host.settle();

        let serves_until = work::last_seconds_before(work_by);
        while self.host.working.contains(&self.instance.sequence) && self.host.executor.wake_next(serves_until) {
            self.host.settle();
        }

        self.host.belongings = None;
        let until = self.host.deadline();
        self.instance
            .mailbox
            .freeze(Freeze { until, work_by: until, ..Freeze::default() });
        self.host.wait(self.instance.sequence, |answer| match answer? {
            ChildEvent::State { state, .. } => Some(state.map(State::received).map_err(ChildError::new)),
            _ => None,
        })
    }

    fn serve(&mut self) {
        self.instance.mailbox.begin(token(self.host.count));
        self.instance.mailbox.serve();
        self.host.settle();
    }
}

#[cfg(feature = "streams")]
impl<C: Child> TestChild<C> {
    /// Returns the events that the child's instances have published since the last call, in order.
    pub fn take_published(&mut self) -> Vec<C::Event>
    where
        C: crate::Publisher,
    {
        self.take_events(None)
    }

    /// Lets a subscriber arrive. It stays through handovers, until [`TestChild::remove_subscriber`].
    #[track_caller]
    pub fn subscribe_as(&mut self, value: C::Subscriber) -> crate::SubscriberId
    where
        C: crate::Presence,
    {
        let value = codec::encode_named(&value, crate::streams::presence::MAX_VALUE);
        self.audience.count += 1;
        let id = crate::SubscriberId(self.audience.count);
        self.audience.values.insert(id, or_panic("the value cannot be sent", value));
        self.claim_seats();
        id
    }

    /// Lets a subscriber depart.
    #[track_caller]
    pub fn remove_subscriber(&mut self, id: crate::SubscriberId) {
        self.audience.values.remove(&id);
        crate::streams::presence::set_seat(&self.host.hub, &self.instance_pid(), id, None);
        self.host.settle();
    }

    /// Returns the events that the child has sent to this subscriber alone since the last call, in order.
    pub fn take_sent(&mut self, id: crate::SubscriberId) -> Vec<C::Event>
    where
        C: crate::Presence,
    {
        self.take_events(Some(id))
    }

    fn take_events<E: serde::de::DeserializeOwned>(&mut self, of: Option<crate::SubscriberId>) -> Vec<E> {
        while let Ok((to, event)) = self.audience.recorded.try_recv() {
            self.audience.untaken.entry(to).or_default().push(event);
        }

        let events = self.audience.untaken.remove(&of).unwrap_or_default();
        events
            .iter()
            .map(|event| or_panic("an event cannot be read", codec::decode(event)))
            .collect()
    }

    /// Does what the subscribers' nodes do for each instance.
    #[track_caller]
    fn claim_seats(&mut self) {
        for (id, value) in &self.audience.values {
            crate::streams::presence::set_seat(&self.host.hub, &self.instance_pid(), *id, Some(value.clone()));
        }
        self.host.settle();
    }

    fn instance_pid(&self) -> crate::Pid {
        let member = self.host.hub.member();
        crate::Pid { node: member.node.clone(), boot: member.boot, sequence: self.instance.sequence }
    }
}

impl Host {
    #[track_caller]
    fn start<C: Child>(&mut self, cause: StartCause) -> Result<Instance<C>, ChildError> {
        self.count += 1;
        let hub = self.hub.clone();
        let spec = self.spec.clone();
        let sequence = self.count;
        let mailbox = Arc::<Mailbox>::default();
        let token = token(sequence);
        let standby = cause == StartCause::Moved;
        let job = Job {
            hub,
            spec,
            sequence,
            token,
            role: Role::Active,
            mailbox: mailbox.clone(),
            standby,
            cause,
        };

        let (started, mut sender) = oneshot::channel();
        self.executor
            .spawn(run_observed::<C>(job, |ctx| drop(started.send(ctx.self_sender()))));

        let sender = self.wait(sequence, |answer| match answer {
            Some(ChildEvent::StartFailed { reason }) => Some(Err(ChildError::new(reason))),
            _ => sender.try_recv().ok().map(Ok),
        })?;
        Ok(Instance { sequence, mailbox, sender })
    }

    #[track_caller]
    fn stop<C: Child>(&mut self, instance: &Instance<C>, why: StopReason) {
        instance.mailbox.stop(why).into_iter().for_each(Waker::wake);
        let _ended = self.wait::<()>(instance.sequence, |_| None);
    }

    fn deadline(&self) -> Time {
        self.executor.now() + TIMEOUT
    }

    #[track_caller]
    fn settle(&mut self) {
        self.executor.run_until_idle();
        while let Ok(ChildReport { sequence, report, .. }) = self.reports.try_recv() {
            match report {
                Report::Event(ChildEvent::Exited { reason }) => drop(self.exits.insert(sequence, reason)),
                Report::Event(ChildEvent::Belongings { belongings, .. }) => self.belongings = Some(belongings),
                Report::Event(ChildEvent::Working { has_work: true }) => _ = self.working.insert(sequence),
                Report::Event(ChildEvent::Working { has_work: false }) => _ = self.working.remove(&sequence),
                Report::Event(ChildEvent::Idle | ChildEvent::Expired { .. }) => {}
                Report::Event(ChildEvent::Replied { call, .. }) if call.number != self.calls => {}
                Report::Event(event) => self.answer = Some(event),
                _ => {}
            }
        }
    }

    /// Lets time pass until `found` has a result, or the instance has ended.
    #[track_caller]
    fn wait<T>(
        &mut self,
        sequence: u64,
        found: impl FnMut(Option<ChildEvent>) -> Option<Result<T, ChildError>>,
    ) -> Result<T, ChildError> {
        let result = self.wait_until(self.deadline(), sequence, found);
        or_panic("the wait has failed", result.ok_or_else(|| self.silence()))
    }

    /// Like [`Host::wait`], but returns `None` at the deadline.
    #[track_caller]
    fn wait_until<T>(
        &mut self,
        deadline: Time,
        sequence: u64,
        mut found: impl FnMut(Option<ChildEvent>) -> Option<Result<T, ChildError>>,
    ) -> Option<Result<T, ChildError>> {
        loop {
            self.settle();
            if let Some(result) = found(self.answer.take()) {
                return Some(result);
            }
            if let Some(reason) = self.exits.get(&sequence) {
                return Some(Err(ChildError::new(format!("the instance has ended: {reason:?}"))));
            }
            if !self.executor.wake_next(deadline) {
                return None;
            }
        }
    }

    fn silence(&self) -> String {
        format!(
            "`{}` has not answered in {TIMEOUT:?} of virtual time: use a plain `#[test]`, and a resource in place of real I/O",
            self.spec.id
        )
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.executor.clear();
    }
}

impl<C: Child> fmt::Debug for TestChild<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestChild")
            .field("kind", &C::KIND)
            .field("id", &self.host.spec.id)
            .finish_non_exhaustive()
    }
}

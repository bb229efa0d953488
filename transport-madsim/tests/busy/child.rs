//! The busy child, in three kinds. Each callback draws its deeds, and records them and their results.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, BoxFuture};
use futures_util::{FutureExt, StreamExt, stream};
use process_hub::__private::layer::Layer;
use process_hub::prelude::*;
use process_hub::{EndReason, Restart, ServeCause, StopReason};
use serde::{Deserialize, Serialize};

use super::outage::{Arguments, Manner, Step};
use super::plan::{Deed, Dice, Plan};
use super::record::{OnDrop, Record};
use super::requests::Sender;
use crate::busy_checks::{Callback, End, Instance, Occasion, Reason, Task, Verb, Version, What};

/// Hands its state over.
pub(super) type Keeper = Busy<0>;
/// Has no handover.
pub(super) type Forgetter = Busy<1>;
/// Hands its state over, and has an idle time and a small mailbox.
pub(super) type Dozer = Busy<2>;

/// Evaluates an expression in which a name stands for the type of a kind.
macro_rules! with_kind {
    ($kind:expr, $name:ident => $body:expr) => {
        match $kind {
            super::plan::Kind::Keeper => with_kind!(@ Keeper, $name, $body),
            super::plan::Kind::Forgetter => with_kind!(@ Forgetter, $name, $body),
            super::plan::Kind::Dozer => with_kind!(@ Dozer, $name, $body),
        }
    };
    (@ $alias:ident, $name:ident, $body:expr) => {{
        type $name = super::child::$alias;
        $body
    }};
}
pub(super) use with_kind;

/// Below and above the grace of deferred replies and tasks.
const BACKGROUND_MILLIS: &[u64] = &[5, 300, 700, 3_000];
const TIMER_NAMES: &[&str] = &["first", "second"];
/// Shorter than any message between nodes.
const AT_ONCE: Duration = Duration::from_micros(500);
/// So that a child that fails in each start comes to rest.
const MAX_FAILURES: u32 = 8;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) request: usize,
    pub(super) from: Option<usize>,
    pub(super) hops: u32,
    pub(super) dice: Dice,
    pub(super) padding: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Message {
    Job(Job),
    Ping,
    /// Drains the child's node, if the operator still wants that. Has the number of its request.
    Drain(usize),
    Timer(u64, Option<Dice>),
    TaskResult(usize, Dice),
    Item(Dice),
}

#[derive(Serialize, Deserialize)]
struct Snapshot {
    instance: usize,
    messages: u64,
    note: usize,
    publishers: BTreeSet<usize>,
    padding: String,
}

pub(super) struct Busy<const KIND: u8> {
    sender: Sender,
    child: usize,
    instance: usize,
    dice: Dice,
    /// The children that this one subscribes to.
    publishers: BTreeSet<usize>,
    publishes_steadily: bool,
    has_served: bool,
    /// Whether the instance has given a snapshot, and has not resumed since.
    has_packed: bool,
    _lifetime: OnDrop,
}

/// One callback.
struct Turn {
    occasion: Occasion,
    callback: usize,
    dice: Dice,
    hops: u32,
    job: Option<Job>,
}

impl<const KIND: u8> Publisher for Busy<KIND> {
    type Event = usize;
}

macro_rules! child {
    ($kind:ident, $name:literal, $($more:tt)*) => {
        impl Child for $kind {
            const KIND: &'static str = $name;
            type Args = Arguments;
            type Message = Message;
            type Reply = Option<usize>;

            async fn start(Arguments(child): Arguments, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
                Self::begin(child, ctx).await
            }

            async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
                self.serve(ctx).await;
            }

            async fn handle(&mut self, message: Message, ctx: &mut Context<Self>) -> Option<usize> {
                self.receive(message, ctx).await
            }

            async fn watch_ended(&mut self, id: ChildId, reason: EndReason, ctx: &mut Context<Self>) {
                self.note_end(&id, &reason, ctx).await;
            }

            async fn stop(&mut self, cause: StopCause, ctx: &mut Context<Self>) {
                self.end(&cause, ctx).await;
            }

            $($more)*
        }
    };
}

macro_rules! handover {
    () => {
        async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
            self.pack(ctx).await
        }

        async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
            self.adopt(state, ctx).await
        }
    };
}

child!(Keeper, "keeper", handover!(););
child!(Forgetter, "forgetter",);
child!(Dozer, "dozer",
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(4));
    const MAILBOX_CAPACITY: Option<u32> = Some(8);
    handover!();
);

/// The callbacks.
impl<const KIND: u8> Busy<KIND>
where
    Self: Child<Message = Message, Reply = Option<usize>>,
{
    async fn begin(child: usize, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let plan = Arc::clone(&*ctx.resource::<Arc<Plan>>()?);
        let record = Arc::clone(&*ctx.resource::<Arc<Record>>()?);
        let node = record.node(ctx.hub().member());
        let lifetime = record.since_now();
        let row = Instance {
            child,
            node,
            lifetime,
            served_at: None,
            serves_since: None,
            end: None,
            state: None,
            adopted: None,
            has_stopped: false,
        };
        let instance = record.add(|it| &mut it.instances, row);
        record.lock().pids.insert((child, ctx.pid()), instance);

        let lifetime = record.on_drop(move |history, now| {
            history.instances[instance].lifetime.to = now;
            history.instances[instance].end.get_or_insert((now, End::Killed));
        });
        let dice = Dice(plan.dice.0 ^ instance as u64).fork();
        let sender = Sender {
            plan,
            record,
            node: Layer::of(ctx.hub()).node(),
            child: Some(child),
            waiter: None,
            reader: None,
        };
        let mut busy = Self {
            sender,
            child,
            instance,
            dice,
            publishers: BTreeSet::new(),
            publishes_steadily: false,
            has_served: false,
            has_packed: false,
            _lifetime: lifetime,
        };

        busy.set_up(ctx);
        busy.turn(Occasion::Start, None, None, ctx).await?;
        Ok(busy)
    }

    /// Makes the same timers, watches and subscriptions in each `start`, as a real child does.
    fn set_up(&mut self, ctx: &mut Context<Self>) {
        let plan = self.sender.plan.clone();
        let own = &plan.children[self.child];
        let neighbours = Vec::from_iter((0..plan.children.len()).filter(|it| plan.children[*it].hub == own.hub));
        let mut dice = own.setup;
        for deed in &plan.deeds {
            let other = dice.pick(&neighbours);
            let name = dice.pick(TIMER_NAMES);
            let span = dice.millis(BACKGROUND_MILLIS);
            match deed {
                _ if dice.one_in(2) => {}
                Deed::SetTimer => self.set_timer(Some(name.to_owned()), span, None, ctx),
                Deed::Watch => self.watch(other, ctx),
                Deed::Subscribe => self.subscribe(other, ctx),
                Deed::PublishSteadily => self.publish_steadily(ctx),
                _ => {}
            }
        }
    }

    async fn serve(&mut self, ctx: &mut Context<Self>) {
        let instance = self.instance;
        let now = self.sender.record.now();
        self.change(|it| {
            // A node tries again to resume an instance whose state it has not got.
            if it.end.take_if(|(_, end)| *end == End::FailedToResume).is_some() {
                it.has_stopped = false;
            }

            it.served_at.get_or_insert(now);
            it.state = Some(Version { instance, messages: it.state.map_or(0, |state| state.messages) });
        });

        if self.turn(Occasion::Serve, None, None, ctx).await.is_ok() {
            let now = self.sender.record.now();
            self.change(|it| _ = it.serves_since.get_or_insert(now));
            self.has_served = true;
            self.has_packed = false;
        }
    }

    async fn receive(&mut self, message: Message, ctx: &mut Context<Self>) -> Option<usize> {
        let record = self.sender.record.clone();
        let node = record.node(ctx.hub().member());
        self.change(|it| it.state.iter_mut().for_each(|state| state.messages += 1));

        let dice = match message {
            Message::Job(job) => {
                let request = job.request;
                record.lock().history.requests[request].handled_at.push(record.now());
                let handler = record.lock().history.callbacks.len();
                record.lock().history.requests[request].handler = Some(handler);

                let is_call = record.lock().history.requests[request].verb == Verb::Call;
                assert_eq!(ctx.caller_time_left().is_some(), is_call, "only a call has a deadline");

                _ = self.turn(Occasion::Message, Some(job.dice), Some(job), ctx).await;
                return Some(request);
            }
            Message::Drain(request) => {
                record.lock().history.requests[request].handled_at.push(record.now());
                if record.lock().may_drain.contains(&node) {
                    let (callback, _end) = self.open_callback(Occasion::Message);
                    self.sender.drain(self.child).await;
                    record.lock().history.callbacks[callback].is_cut = false;
                }
                None
            }
            Message::Ping => None,
            Message::Timer(timer, dice) => {
                self.note(What::TimerFires { timer });
                dice
            }
            Message::TaskResult(task, dice) => {
                record.lock().history.tasks[task].span.to = record.now();
                Some(dice)
            }
            Message::Item(dice) => Some(dice),
        };

        if dice.is_some() {
            _ = self.turn(Occasion::Event, dice, None, ctx).await;
        }
        None
    }

    async fn note_end(&mut self, id: &ChildId, reason: &EndReason, ctx: &mut Context<Self>) {
        let child = self.sender.plan.children.iter().position(|it| it.id == *id).unwrap();
        let reason = match reason {
            EndReason::Stopped | EndReason::Idle => Reason::Removed,
            EndReason::Finished => Reason::Finished,
            EndReason::Failed(_) => Reason::Failed,
            EndReason::Left => Reason::Left,
            EndReason::Unknown => Reason::Unknown,
            _ => Reason::Lost,
        };
        self.note(What::WatchEnds { child, reason });
        _ = self.turn(Occasion::Event, None, None, ctx).await;
    }

    async fn pack(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        self.turn(Occasion::Prepare, None, None, ctx).await?;
        let state = self.sender.record.lock().history.instances[self.instance].state;
        let Some(Version { instance, messages }) = state.filter(|_| self.sender.plan.children[self.child].gives_state)
        else {
            return Ok(None);
        };

        let note = self.note(What::Packs);
        self.has_packed = true;
        let padding = " ".repeat(self.sender.plan.crowd.map_or(0, |crowd| crowd.state_bytes));
        State::of(&Snapshot { instance, messages, note, publishers: self.publishers.clone(), padding }).map(Some)
    }

    async fn adopt(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        let accepted = self.turn(Occasion::Accept, None, None, ctx).await;
        if accepted.is_err() && self.strike(Occasion::Accept) == Some(Manner::Undecodable) {
            state.read::<bool>()?;
        }
        accepted?;

        let Snapshot { instance, messages, note, publishers, .. } = state.read()?;
        self.publishers = publishers;
        self.note(What::Adopts { snapshot: note });
        self.change(|it| {
            it.state = Some(Version { instance, messages });
            it.adopted = it.state;
        });
        Ok(())
    }

    async fn end(&mut self, cause: &StopCause, ctx: &mut Context<Self>) {
        // An order to stop that arrived during the first `begin_serving` ends an instance that has never served.
        let now = self.sender.record.now();
        if matches!(cause, StopCause::Told(_)) && self.last_occasion() == Some(Occasion::Serve) {
            self.change(|it| _ = it.serves_since.take_if(|since| now < *since + AT_ONCE));
        }

        self.set_end(match cause {
            StopCause::Told(StopReason::Moved) => End::Moved,
            StopCause::Told(StopReason::Leaving) => End::Left,
            StopCause::Told(StopReason::Stopped | StopReason::RolledBack) => End::Removed,
            StopCause::Told(_) => End::Replaced,
            StopCause::Done => End::Finished,
            _ => End::Failed,
        });

        self.change(|it| it.has_stopped = false);
        _ = self.turn(Occasion::Stop, None, None, ctx).await;
        self.change(|it| it.has_stopped = true);
    }

    fn last_occasion(&self) -> Option<Occasion> {
        let callbacks = &self.sender.record.lock().history.callbacks;
        callbacks.iter().rfind(|it| it.instance == self.instance).map(|it| it.occasion)
    }

    /// Records a callback until the returned value is dropped. The callback counts as cut unless it clears `is_cut`.
    fn open_callback(&mut self, occasion: Occasion) -> (usize, OnDrop) {
        let record = &self.sender.record;
        let row = Callback {
            instance: self.instance,
            occasion,
            span: record.since_now(),
            is_cut: true,
            has_failed: false,
        };
        let callback = record.add(|it| &mut it.callbacks, row);
        self.sender.waiter = Some(callback);
        (callback, record.on_drop(move |history, now| history.callbacks[callback].span.to = now))
    }

    /// The body of each callback. Boxed, so that it is compiled once for each kind.
    fn turn<'a>(
        &'a mut self,
        occasion: Occasion,
        dice: Option<Dice>,
        job: Option<Job>,
        ctx: &'a mut Context<Self>,
    ) -> BoxFuture<'a, Result<(), ChildError>> {
        Box::pin(async move {
            let (callback, _end) = self.open_callback(occasion);
            let dice = dice.unwrap_or_else(|| self.dice.fork());
            let hops = job.as_ref().map_or(1, |job| job.hops);
            let turn = &mut Turn { occasion, callback, dice, hops, job };

            if occasion == Occasion::Serve {
                self.subscribe_again(ctx).await;
            }
            let ending = self.do_deeds(turn, ctx).await.filter(|deed| self.may_end(occasion, *deed));
            let ending = match ending {
                Some(deed) => Some(deed),
                None => self.meet_outage(occasion, ctx).await,
            };

            self.sender.record.lock().history.callbacks[callback].is_cut = false;
            self.conclude(turn, ending, ctx)
        })
    }

    /// How the outage strikes this callback now. It spares a start and a restart, which are a matter of supervision.
    fn strike(&self, occasion: Occasion) -> Option<Manner> {
        let step = match occasion {
            Occasion::Start => Step::Start,
            Occasion::Accept => Step::Accept,
            Occasion::Serve if self.has_served => Step::Resume,
            Occasion::Serve => Step::Serve,
            _ => return None,
        };

        let outage = self.sender.plan.outage.as_ref()?;
        let now = self.sender.record.now();
        let history = &self.sender.record.lock().history;
        let is_under_way = history.outage.as_ref().is_some_and(|it| it.span.is_open());
        let is_struck = history.nodes[history.instances[self.instance].node].is_struck
            && outage.children.contains(&self.child)
            && outage.steps.contains(&step);
        (is_under_way && is_struck && history.predecessor(self.child, now).is_some()).then_some(outage.manner)
    }

    /// Hangs until the outage is over, or returns the deed that ends the callback.
    async fn meet_outage(&mut self, occasion: Occasion, ctx: &mut Context<Self>) -> Option<Deed> {
        loop {
            match self.strike(occasion)? {
                Manner::Hang => ctx.sleep(Duration::from_millis(500)).await,
                // A panic takes the only copy of a state along, as it does in any handler.
                Manner::Panic if !self.has_served || self.has_packed => return Some(Deed::Panic),
                _ => return Some(Deed::Fail),
            }
        }
    }

    /// A closure cannot move. The publisher's hub may open later than this one.
    async fn subscribe_again(&mut self, ctx: &mut Context<Self>) {
        for publisher in self.publishers.clone() {
            while self.sender.hub_of(publisher).is_none() {
                ctx.sleep(Duration::from_millis(50)).await;
            }
            self.subscribe(publisher, ctx);
        }
    }
}

/// Whether a callback of this occasion can end its instance through the context.
fn serves(occasion: Occasion) -> bool {
    matches!(occasion, Occasion::Serve | Occasion::Message | Occasion::Event)
}

/// The deeds.
impl<const KIND: u8> Busy<KIND>
where
    Self: Child<Message = Message, Reply = Option<usize>>,
{
    /// Does a few deeds. Returns the deed that is to end the callback, if one was drawn.
    async fn do_deeds(&mut self, turn: &mut Turn, ctx: &mut Context<Self>) -> Option<Deed> {
        let plan = self.sender.plan.clone();
        let is_of_move = matches!(turn.occasion, Occasion::Prepare | Occasion::Accept);
        if is_of_move && turn.dice.one_in(2) && self.sender.record.lock().refusing.remove(&self.child) {
            return Some(Deed::Fail);
        }

        // An event causes less than one further event on average.
        let habit = plan.habits.get(&turn.occasion)?;
        let count = if turn.occasion == Occasion::Event {
            turn.dice.below(2)
        } else {
            1 + turn.dice.below(3)
        };
        for _ in 0..count {
            match turn.dice.pick(&habit.deeds) {
                _ if !self.sender.record.is_busy() => break,
                Deed::Work => ctx.sleep(turn.dice.millis(&habit.work_millis)).await,
                ending @ (Deed::Finish | Deed::Fail | Deed::Panic) => return Some(ending),
                deed => self.do_deed(deed, turn, ctx).await,
            }
        }
        None
    }

    async fn do_deed(&mut self, deed: Deed, turn: &mut Turn, ctx: &mut Context<Self>) {
        // Children often answer the child that has written to them.
        let any = turn.dice.below(self.sender.plan.children.len());
        let other = match turn.job.as_ref().and_then(|job| job.from) {
            Some(from) if turn.dice.one_in(2) => from,
            _ => any,
        };

        let sender = &self.sender;
        match deed {
            Deed::Call | Deed::ConfirmedCast | Deed::PlainCast => {
                let verb = match deed {
                    Deed::Call => Verb::Call,
                    Deed::ConfirmedCast => Verb::ConfirmedCast,
                    _ => Verb::PlainCast,
                };
                if let Some(hops) = turn.hops.checked_sub(1) {
                    sender.send(verb, other, hops, &mut turn.dice).await;
                }
            }
            Deed::CallGroup => sender.call_group(other).await,
            Deed::GetOrStart => sender.get_or_start(other).await,
            Deed::ChangeMetadata => sender.change_metadata(other).await,
            Deed::StopChild | Deed::Migrate if !self.may_fail() => {}
            Deed::StopChild => sender.stop_child(other).await,
            Deed::Migrate => sender.migrate(other, &mut turn.dice).await,
            Deed::Spawn | Deed::SpawnMessage | Deed::SpawnAndCancel | Deed::Attach | Deed::ReplyLater => {
                self.use_task(deed, other, turn, ctx);
            }
            _ => self.use_belonging(deed, other, turn, ctx),
        }
    }

    fn use_task(&mut self, deed: Deed, other: usize, turn: &mut Turn, ctx: &mut Context<Self>) {
        let record = self.sender.record.clone();
        let mut dice = turn.dice.fork();
        let next = turn.dice.fork();
        let pause = ctx.sleep(dice.millis(BACKGROUND_MILLIS));
        let calls = turn.hops > 0 && dice.one_in(3);
        let is_stream = deed == Deed::Attach && !turn.dice.one_in(2);
        let reader = is_stream.then_some(self.instance);
        let sender = Sender { waiter: None, reader, ..self.sender.clone() };
        let work = Box::pin(async move {
            if calls {
                sender.send(Verb::Call, other, 0, &mut dice).await;
            } else {
                pause.await;
            }
        }) as BoxFuture<'static, ()>;

        let add_task = || record.add(|it| &mut it.tasks, Task { instance: self.instance, span: record.since_now() });
        match deed {
            Deed::SpawnMessage => {
                let task = add_task();
                ctx.spawn_message(async move {
                    work.await;
                    Message::TaskResult(task, next)
                });
            }
            Deed::SpawnAndCancel => {
                let key = ctx.spawn_cancellable(work, |_, (), _| {});
                ctx.cancel_task(key);
            }
            Deed::Attach if !is_stream => _ = ctx.attach_task(work, |_, (), _| {}),
            Deed::Attach => _ = ctx.attach_messages(stream::once(work).map(move |()| Message::Item(next))),
            _ => {
                // A second responder for one call would replace the first.
                let job = turn.job.take_if(|_| deed == Deed::ReplyLater);
                let reply = job.map(|Job { request, .. }| {
                    record.lock().history.requests[request].deferred = Some(record.since_now());
                    let end = record.on_drop(move |history, now| {
                        history.requests[request].deferred.iter_mut().for_each(|span| span.to = now);
                    });
                    (ctx.reply_later(), request, end)
                });

                let task = add_task();
                // Half of the tasks for a reply end when their callers go.
                let closed = reply.as_ref().map(|(responder, ..)| responder.closed());
                let work = match closed {
                    Some(closed) if turn.dice.one_in(2) => future::select(work, closed.boxed()).map(drop).boxed(),
                    _ => work,
                };
                ctx.spawn(work, move |_, (), _| {
                    record.lock().history.tasks[task].span.to = record.now();
                    if let Some((responder, request, _end)) = reply {
                        responder.send(Some(request));
                    }
                });
            }
        }
    }

    fn use_belonging(&mut self, deed: Deed, other: usize, turn: &mut Turn, ctx: &mut Context<Self>) {
        let span = turn.dice.millis(BACKGROUND_MILLIS);
        let next = Some(turn.dice.fork());
        let name = turn.dice.pick(TIMER_NAMES).to_owned();
        let new_name = |number| Some(format!("{}.{number}", turn.callback));

        // Until the instance serves, its predecessor decides the belongings that both have. `set_up` makes those.
        let is_starting = matches!(turn.occasion, Occasion::Start | Occasion::Accept);
        match deed {
            Deed::Publish => self.publish(ctx),
            Deed::PublishSteadily => self.publish_steadily(ctx),
            Deed::SendAfter => self.set_timer(None, span, next, ctx),
            Deed::SetTimer if is_starting => self.set_timer(new_name(0), span, next, ctx),
            Deed::SetManyTimers if self.sender.record.lock().timers < 300 => {
                (0..300).for_each(|number| self.set_timer(new_name(number), span, None, ctx));
            }
            Deed::Monitor => {
                let Some(hub) = self.sender.hub_of(other) else { return };
                let other = &self.sender.plan.children[other];
                with_kind!(other.kind, K => _ = ctx.monitor(&hub.child(&other.id).typed::<K>(), |_, _, _| {}));
            }
            _ if is_starting => {}
            Deed::SetTimer => self.set_timer(Some(name), span, next, ctx),
            Deed::CancelTimer => {
                ctx.cancel_timer(&name);
                self.note(What::CancelsTimer { name });
            }
            Deed::Watch => self.watch(other, ctx),
            Deed::Subscribe => self.subscribe(other, ctx),
            Deed::Unwatch | Deed::Unsubscribe => self.unfollow(deed, other, ctx),
            _ => {}
        }
    }

    fn set_timer(&self, name: Option<String>, span: Duration, next: Option<Dice>, ctx: &mut Context<Self>) {
        let record = &self.sender.record;
        let timer = record.lock().timers;
        record.lock().timers += 1;

        match &name {
            Some(name) => ctx.set_timer(name, span, Message::Timer(timer, next)),
            None => {
                ctx.run_after(span, move |busy, ctx| {
                    busy.note(What::TimerFires { timer });
                    // A closure cannot await the next turn's deeds.
                    if let Some(next) = next {
                        ctx.attach_messages(stream::iter([Message::Item(next)]));
                    }
                });
            }
        }
        self.note(What::SetsTimer { timer, name, due: record.now() + span });
    }

    fn watch(&self, child: usize, ctx: &mut Context<Self>) {
        let Some(hub) = self.sender.hub_of(child) else { return };
        let other = &self.sender.plan.children[child];
        let pid = hub.child(&other.id).pid();
        let seen = pid.and_then(|pid| self.sender.record.lock().pids.get(&(child, pid)).copied());

        with_kind!(other.kind, K => ctx.watch(&hub.child(&other.id).typed::<K>()));
        self.note(What::Watches { child, seen });
    }

    fn subscribe(&mut self, child: usize, ctx: &mut Context<Self>) {
        let Some(hub) = self.sender.hub_of(child) else { return };
        let other = &self.sender.plan.children[child];
        let then = move |busy: &mut Self, update: Update<usize>, _: &mut Context<Self>| {
            busy.note(match update {
                Update::Event(number, event) => What::Receives { child, number, event: *event },
                Update::Gap => What::Gap { child },
            });
        };

        with_kind!(other.kind, K => ctx.subscribe(&hub.child(&other.id).typed::<K>(), then));
        self.publishers.insert(child);
        self.note(What::Subscribes { child });
    }

    fn unfollow(&mut self, deed: Deed, child: usize, ctx: &mut Context<Self>) {
        let Some(hub) = self.sender.hub_of(child) else { return };
        let other = &self.sender.plan.children[child];
        if deed == Deed::Unwatch {
            with_kind!(other.kind, K => ctx.unwatch(&hub.child(&other.id).typed::<K>()));
            self.note(What::Unwatches { child });
        } else {
            with_kind!(other.kind, K => ctx.unsubscribe(&hub.child(&other.id).typed::<K>()));
            self.publishers.remove(&child);
            self.note(What::Unsubscribes { child });
        }
    }

    fn publish(&self, ctx: &mut Context<Self>) {
        ctx.publish(&self.note(What::Publishes)).unwrap();
    }

    fn publish_steadily(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.publishes_steadily, true) {
            ctx.run_every(Duration::from_millis(700), |busy, ctx| {
                if busy.sender.record.is_busy() {
                    busy.publish(ctx);
                }
            });
        }
    }

    fn may_end(&self, occasion: Occasion, deed: Deed) -> bool {
        let has_effect = occasion != Occasion::Stop && (deed != Deed::Finish || serves(occasion));
        has_effect && self.may_fail()
    }

    /// Ends a callback with the deed `Finish`, `Fail` or `Panic`.
    fn conclude(&mut self, turn: &Turn, ending: Option<Deed>, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        let Some(deed) = ending else { return Ok(()) };
        let record = &self.sender.record;
        record.lock().history.callbacks[turn.callback].has_failed = true;
        if deed == Deed::Fail && matches!(turn.occasion, Occasion::Prepare | Occasion::Accept) {
            return Err(ChildError::new("refused"));
        }

        // The node takes a forgetter's snapshot, which has only its belongings, without a callback.
        let has_snapshot = self.has_packed || Self::KIND == Forgetter::KIND;
        let leaves_state = turn.occasion == Occasion::Serve && (deed == Deed::Fail || has_snapshot);
        let end = match deed {
            Deed::Finish => End::Finished,
            _ if !self.has_served => End::FailedToStart,
            _ if leaves_state => End::FailedToResume,
            _ => End::Failed,
        };
        if end == End::Failed {
            // An instance that waits to resume can still panic, which takes its state along.
            self.change(|it| _ = it.end.take_if(|(_, end)| *end == End::FailedToResume));
        }
        self.set_end(end);
        if deed == Deed::Finish && self.sender.plan.children[self.child].restart != Restart::Permanent {
            let now = record.now();
            record.add(|it| &mut it.removals, (self.child, crate::busy_checks::Span { from: now, to: now }));
        }

        let needs_no_stop = deed == Deed::Panic || !self.has_served;
        self.change(|it| it.has_stopped |= needs_no_stop);
        match deed {
            Deed::Finish => {
                ctx.stop();
                return Ok(());
            }
            Deed::Fail if serves(turn.occasion) => ctx.fail(ChildError::new("failed")),
            Deed::Fail => {}
            // Unlike `panic!`, this prints nothing.
            _ => std::panic::resume_unwind(Box::new("a drawn panic")),
        }
        Err(ChildError::new("failed"))
    }

    /// Takes one from the run's allowance of failures, stops and moves by children.
    fn may_fail(&self) -> bool {
        let mut tables = self.sender.record.lock();
        tables.failures += 1;
        tables.failures <= MAX_FAILURES
    }

    fn note(&self, what: What) -> usize {
        self.sender.record.note(self.instance, what)
    }

    fn change(&self, change: impl FnOnce(&mut Instance)) {
        change(&mut self.sender.record.lock().history.instances[self.instance]);
    }

    fn set_end(&self, end: End) {
        let now = self.sender.record.now();
        self.change(|it| _ = it.end.get_or_insert((now, end)));
    }
}

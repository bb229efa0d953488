//! Runs the callbacks of one durable child in a plain test: without a node, a store or an async runtime.
//!
//! Begin with [`TestChild`]. `docs/durable/testing.md` in the project's source has an example.

use std::any::{Any, type_name};
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::FutureExt;
use process_hub_typed::__private::layer;
use process_hub_typed::{ChildId, Publisher};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::env::{Env, TestEnv};
use crate::kind::Durable;
use crate::machine::{Address, Changes, Job, Ran, Work};
use crate::record::{Order, Pending, Receiver, Record, RequestId, SentMessage, State, millis};
use crate::requests::{Activity, Failure};
use crate::rewrite::encode_request;
use crate::rows::Source;
use crate::store::Entry;
use crate::tasks::{AnyKind, Typed, lock, read_state, run};

/// The clock of a new test: 1 January 2030, at midnight in UTC.
const START_MS: u64 = 1_893_456_000_000;
/// The most alarms and timeouts in one [`TestChild::advance`].
const MOST_TIMERS: usize = 1_000_000;

/// One child of the kind `D`, whose requests go nowhere: the test looks at them, supplies their results, and moves the
/// clock. States, messages and rows are encoded as on a node.
///
/// A method panics if a callback fails, or waits for something other than its [`Turn`](crate::Turn).
pub struct TestChild<D> {
    address: Address,
    env: Arc<Mutex<TestEnv>>,
    record: Record,
    rows: Arc<Changes>,
    events: Vec<Bytes>,
    principal: Option<smol_str::SmolStr>,
    kind: PhantomData<fn() -> D>,
}

impl<D: Durable> TestChild<D> {
    /// A child with the default state. Its clock shows 1 January 2030, at midnight in UTC.
    #[must_use]
    #[track_caller]
    pub fn new(id: &str) -> Self {
        or_panic(Typed::<D>(PhantomData).check());
        let address = Address::new(0, or_panic(ChildId::new(id)));
        Self {
            address,
            env: Arc::default(),
            record: Record::default(),
            rows: Arc::default(),
            events: Vec::new(),
            principal: None,
            kind: PhantomData,
        }
        .at(UNIX_EPOCH + Duration::from_millis(START_MS))
    }

    /// Sets the clock.
    #[must_use]
    pub fn at(self, time: SystemTime) -> Self {
        lock(&self.env).wall_ms = millis(time.duration_since(UNIX_EPOCH).unwrap_or_default());
        self
    }

    /// Adds a resource, such as a fake.
    #[must_use]
    pub fn with_resource<T: Any + Send + Sync>(self, resource: T) -> Self {
        lock(&self.env).resources.insert(resource);
        self
    }

    /// Sets the stored state and its [version](Durable::VERSION). An older type and version test a migration.
    #[must_use]
    #[track_caller]
    pub fn with_state(mut self, version: u32, state: &impl Serialize) -> Self {
        self.record.state = Some(State { version, bytes: encode(state) });
        self
    }

    /// Sets the [principal](crate::Turn::principal) of the following calls. A new child has none.
    pub fn set_principal(&mut self, principal: Option<&str>) {
        self.principal = principal.map(Into::into);
    }

    /// Runs [`Durable::handle`].
    #[track_caller]
    pub fn call(&mut self, message: D::Message) -> D::Reply {
        decode(&self.turn(Work::Handle(or_panic(encode_request::<D, _>(&message, D::__MESSAGES)))))
    }

    /// Runs [`Durable::handle`] for a message from the child `id` of the kind `S`.
    #[track_caller]
    pub fn receive<S: Durable>(&mut self, id: &str, message: D::Message) -> D::Reply {
        let from = Some(Box::new(Receiver { kind: S::KIND.into(), id: or_panic(ChildId::new(id)) }));
        decode(&self.turn(Work::Receive { message: encode(&message), from, is_ask: true }))
    }

    /// Runs a query.
    #[track_caller]
    pub fn query(&self, query: D::Query) -> D::Reply {
        decode(&self.run(Work::Query(or_panic(encode_request::<D, _>(&query, D::__QUERIES)))).2)
    }

    /// The stored state as a callback gets it, so after [`Durable::migrate_state`] if its version is older. `None` before
    /// the first turn and after a deletion.
    #[must_use]
    #[track_caller]
    pub fn state(&self) -> Option<D> {
        let state = self.record.state.clone()?;
        Some(or_panic(read_state::<D>(Some(state)).map_err(|refusal| refusal.text)))
    }

    /// Takes the messages that the child has sent to the kind `R`, with their receivers. Asks are not among them.
    #[track_caller]
    pub fn sent<R: Durable>(&mut self) -> Vec<(String, R::Message)> {
        let sent = self.record.outbox.messages.extract_if(.., |_, sent| sent.to.kind == R::KIND);
        sent.map(|(_, sent)| (sent.to.id.to_string(), decode(&sent.message))).collect()
    }

    /// Takes the events that the child has published.
    #[track_caller]
    pub fn published(&mut self) -> Vec<D::Event>
    where
        D: Publisher,
    {
        self.events.drain(..).map(|event| decode(&event)).collect()
    }

    /// The unanswered asks of the kind `R`, with their receivers, the oldest first.
    #[must_use]
    pub fn asked<R: Durable>(&self) -> Vec<(String, R::Message)> {
        let asks = self.pending(R::KIND, true);
        asks.filter_map(|(_, ask)| Some((ask.asked()?.to_string(), decode(&ask.request))))
            .collect()
    }

    /// The activities of the type `A` that have no result, with their keys, the oldest first.
    #[must_use]
    pub fn running<A: Activity>(&self) -> Vec<(String, A)> {
        self.pending(A::NAME, false)
            .filter_map(|(_, it)| Some((it.key()?.to_string(), decode(&it.request))))
            .collect()
    }

    /// Whether the child has cancelled the running activity with this key.
    #[must_use]
    pub fn is_cancelled(&self, key: &str) -> bool {
        self.record
            .pending
            .values()
            .any(|pending| pending.is_cancelled && pending.key().is_some_and(|it| it == key))
    }

    /// How long it is until the alarm of this name fires, if it is set.
    #[must_use]
    pub fn alarm(&self, name: &str) -> Option<Duration> {
        Some(Duration::from_millis(self.record.alarms.get(name)?.at_ms.saturating_sub(self.wall_ms())))
    }

    /// Ends the oldest ask of the kind `R`, and runs the handler of its result.
    #[track_caller]
    pub fn answer<R: Durable>(&mut self, result: Result<R::Reply, Failure>) -> D::Reply {
        self.end(R::KIND, true, result.map(|reply| encode(&reply)))
    }

    /// Ends the oldest activity of the type `A`, and runs the handler of its result.
    #[track_caller]
    pub fn finish<A: Activity>(&mut self, result: Result<A::Output, Failure>) -> D::Reply {
        self.end(A::NAME, false, result.map(|output| encode(&output)))
    }

    /// Parks the oldest message to the kind `R` that [`TestChild::sent`] has not taken, and runs
    /// [`Durable::undelivered`].
    #[track_caller]
    pub fn park<R: Durable>(&mut self, may_have_taken_effect: bool) {
        let oldest = self
            .record
            .outbox
            .messages
            .extract_if(.., |_, sent| sent.to.kind == R::KIND)
            .next();

        let (number, sent) = or_panic(oldest.ok_or_else(|| format!("{self:?} has no message to `{}`", R::KIND)));
        let message = SentMessage { may_have_taken_effect, ..SentMessage::new(number, &sent, true) };
        self.turn(Work::Report(Box::new(message)));
    }

    /// Moves the clock on. Alarms fire and asks time out, each at its own time. Activities wait for
    /// [`TestChild::finish`].
    #[track_caller]
    pub fn advance(&mut self, span: Duration) {
        let end_ms = self.wall_ms().saturating_add(millis(span));
        for _ in 0..MOST_TIMERS {
            let alarms = self
                .record
                .alarms
                .iter()
                .map(|(name, alarm)| (alarm.at_ms, Timer::Alarm(name.clone())));
            let asks = self.record.pending.iter().filter(|(_, pending)| pending.asked().is_some());
            let timers = alarms.chain(asks.map(|(id, ask)| (ask.until_ms, Timer::Ask(*id))));
            let (at_ms, timer) = timers.fold((end_ms, Timer::End), Ord::min);
            let wall_ms = self.wall_ms().max(at_ms);
            lock(&self.env).wall_ms = wall_ms;

            match timer {
                Timer::Alarm(name) => {
                    self.record.alarms.remove(&name);
                    self.turn(Work::Alarm(name));
                }
                Timer::Ask(id) => drop(self.handle_result(id, |ask| ask.time_out(wall_ms))),
                Timer::End => return,
            }
        }
        panic!("{MOST_TIMERS} alarms have fired within {span:?}: one of them may set itself again without a pause");
    }

    fn wall_ms(&self) -> u64 {
        lock(&self.env).wall_ms
    }

    fn pending(&self, name: &str, is_ask: bool) -> impl Iterator<Item = (&RequestId, &Pending)> {
        self.record
            .pending
            .iter()
            .filter(move |(_, it)| it.name == name && it.asked().is_some() == is_ask)
    }

    #[track_caller]
    fn end(&mut self, name: &str, is_ask: bool, result: Result<Bytes, Failure>) -> D::Reply {
        let oldest = self.pending(name, is_ask).next().map(|(id, _)| *id);
        let id = or_panic(oldest.ok_or_else(|| format!("{self:?} awaits no result from `{name}`")));
        decode(&self.handle_result(id, |pending| {
            if let Err(failure) = &result {
                pending.error = failure.text().to_owned();
                pending.perhaps = failure.may_have_taken_effect();
            }
            pending.end(result.map_err(|failure| failure.kind()), 0);
        }))
    }

    #[track_caller]
    fn handle_result(&mut self, id: RequestId, end: impl FnOnce(&mut Pending)) -> Bytes {
        let Some(mut pending) = self.record.pending.remove(&id) else { return Bytes::new() };
        end(&mut pending);
        self.turn(Work::Result(Box::new(pending)))
    }

    #[track_caller]
    fn run(&self, work: Work) -> (Option<State>, Vec<Order>, Bytes) {
        let env = Env::Test(self.env.clone());
        let rows = Some(Source::Test(self.rows.clone()));
        let principal = self.principal.clone().filter(|_| matches!(work, Work::Handle(_)));
        let job = Job { principal, ..Job::new(&self.record, work) };
        let problem = match run::<D>(env, &self.address, job, rows).now_or_never() {
            Some(Ok(Ran::Done { state, orders, reply })) => return (state, orders, reply),
            Some(Ok(Ran::Failed(text) | Ran::Rejected(text))) => text,
            Some(Ok(Ran::Refused(refusal)) | Err(refusal)) => refusal.text,
            Some(Ok(Ran::Dropped)) | None => "it waits for something: use a fake that answers at once".to_owned(),
        };

        panic!("a callback of {} `{}` has failed: {problem}", D::KIND, self.address.id);
    }

    /// Runs a callback, applies its effects, and returns its reply.
    #[track_caller]
    fn turn(&mut self, work: Work) -> Bytes {
        let (state, orders, reply) = self.run(work);
        let wall_ms = self.wall_ms();
        let rows = Arc::make_mut(&mut self.rows);
        let deletes = orders.contains(&Order::Delete);
        self.record.state = state.or(self.record.state.take());

        for order in orders {
            match order.clone() {
                Order::Row { .. } | Order::Log { .. } | Order::Layout(..) if deletes => continue,
                Order::Row { key, value } => drop(rows.insert(key.clone(), value.map(|it| Entry::new(key, it, None)))),
                Order::Delete => rows.clear(),
                Order::Publish { event, .. } => self.events.push(event),
                Order::Request(_, ask) if ask.asked().is_some() => drop(self.record.outbox.messages.pop_last()),
                _ => {}
            }
            self.record.apply(order, wall_ms, || 1);
        }

        reply
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Alarm(smol_str::SmolStr),
    Ask(RequestId),
    End,
}

impl<D> fmt::Debug for TestChild<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pending: Vec<_> = self.record.pending.values().map(|pending| &pending.name).collect();
        f.debug_struct("TestChild")
            .field("id", &self.address.id)
            .field("pending", &pending)
            .finish_non_exhaustive()
    }
}

#[track_caller]
fn or_panic<T>(result: Result<T, impl fmt::Display>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

#[track_caller]
fn encode<T: Serialize>(value: &T) -> Bytes {
    or_panic(layer::encode(value, usize::MAX).map_err(|error| format!("`{}`: {error}", type_name::<T>())))
}

#[track_caller]
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    or_panic(layer::decode(bytes).map_err(|error| format!("`{}`: {error}", type_name::<T>())))
}

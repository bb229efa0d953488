//! Drives the state machines on a hub's runtime: feeds them inputs, and carries out their effects as tasks.
//!
//! The [`Host`] has no task of its own. Whichever task has an input takes its lock for one step.

mod keeper;
mod kinds;
mod report;
mod setup;
mod shard;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use keeper::is_shard;
pub(crate) use kinds::{AnyKind, Typed};
use process_hub::core::Time;
use process_hub::core::driver::Trace;
use process_hub::layer::{Callback, Layer, Scope, current_trace};
use process_hub::{ChildId, Responder, Runtime};
pub(crate) use setup::Setup;
pub(crate) use shard::Shard;

use self::report::Reporter;
use crate::error::DurableError;
use crate::handle::Numbers;
use crate::machine::{CallId, Config, Effect, Health, Host, Input, Job, Now, Ran, Work};
use crate::simulation::Observer;
use crate::store::{AnyStore, StateStore, StoreError, StoreTrouble, Written};
use crate::wire::{Answer, Request};

/// How long one request to the store may take.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Ignoring a poisoned lock is safe, because no user code runs under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The durable layer of one hub on this node.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) layer: Layer,
    pub(crate) state: Arc<State>,
}

pub(crate) struct State {
    pub(crate) config: Config,
    /// The registered kinds. They and `names` are in the order of [`Config::kinds`].
    pub(crate) kinds: Vec<Arc<dyn AnyKind>>,
    pub(crate) names: Arc<[&'static str]>,
    pub(crate) store: AnyStore,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) numbers: Mutex<Numbers>,
    pub(crate) health: Mutex<Health>,
    /// Why calls are refused, while the hub's shards belong to another store.
    pub(crate) other_store: Mutex<Option<DurableError>>,
    reporter: Reporter,
    machine: Mutex<Machine>,
}

struct Machine {
    host: Host,
    /// The call attempts that await an answer: the responder of each, and the trace in which it was sent.
    responders: BTreeMap<CallId, (Responder<Answer>, Option<Trace>)>,
    next_call: CallId,
    /// The earliest time at which a task will tick the host.
    tick_at: Option<Time>,
}

impl Node {
    /// The durable layer of a hub; `None` if the hub has no durable kind.
    pub(crate) fn of(layer: Layer) -> Option<Self> {
        let state = layer.extension::<Setup>()?.state.get()?.clone();
        Some(Self { layer, state })
    }

    pub(crate) fn kind(&self, name: &str) -> Result<usize, DurableError> {
        let names = &self.state.names;
        names.iter().position(|known| *known == name).ok_or_else(|| DurableError::unknown_kind(name, names))
    }

    pub(crate) fn awake(&self) -> usize {
        (0..self.state.kinds.len()).map(|kind| lock(&self.state.machine).host.gauges(self.now(), kind).0).sum()
    }

    pub(crate) fn unanswered(&self) -> usize {
        lock(&self.state.machine).responders.len()
    }

    pub(crate) async fn sleep(&self, span: Duration) {
        self.layer.sleep_until(self.layer.now() + span).await;
    }

    fn now(&self) -> Now {
        Now { time: self.layer.now(), wall_ms: self.layer.wall_clock_ms() }
    }

    fn call(&self, kind: usize, request: Request, responder: Responder<Answer>) {
        let trace = current_trace();
        let jobs = self.step(|machine| {
            machine.next_call += 1;
            machine.responders.insert(machine.next_call, (responder, trace));
            Input::Call(kind, machine.next_call, request)
        });
        jobs.into_iter().for_each(|job| self.spawn(job));
    }

    /// The tracing span for a job's callback. Its parent is the caller's span.
    fn scope(&self, kind: &str, id: &ChildId, job: &Job) -> Scope {
        let sender = job.call.and_then(|call| lock(&self.state.machine).responders.get(&call)?.1.clone());
        let callback = match job.work {
            Work::Handle(_) => Callback::Handle,
            Work::Query(_) => Callback::Query,
            Work::Alarm(_) => Callback::Alarm,
        };
        Scope::new(self.layer.hub(), callback, kind, id, sender.as_ref())
    }

    fn input(&self, input: Input) {
        self.step(|_| input).into_iter().for_each(|job| self.spawn(job));
    }

    /// Passes one input to the `Host` state machine, and carries out the effects that need no waiting. Returns the
    /// remaining effects.
    fn step(&self, input: impl FnOnce(&mut Machine) -> Input) -> Vec<Effect> {
        let (mut effects, mut answers) = (Vec::new(), Vec::new());
        let mut machine = lock(&self.state.machine);
        let (now, input) = (self.now(), input(&mut machine));
        if matches!(input, Input::Tick) {
            machine.tick_at.take_if(|at| *at <= now.time);
        }
        machine.host.step(now, input, &mut effects);
        let tick_at = machine.host.deadline(now).filter(|at| machine.tick_at.is_none_or(|planned| *at < planned));
        machine.tick_at = tick_at.or(machine.tick_at);
        for effect in effects.extract_if(.., |effect| matches!(effect, Effect::Answer(..))) {
            if let Effect::Answer(id, answer) = effect {
                answers.extend(machine.responders.remove(&id).map(|responder| (responder, answer)));
            }
        }
        drop(machine);
        answers.into_iter().for_each(|((responder, _), answer)| responder.send(answer));
        if let Some(at) = tick_at {
            let node = self.clone();
            self.layer.spawn(async move {
                node.layer.sleep_until(at).await;
                node.input(Input::Tick);
            });
        }
        effects.retain_mut(|effect| {
            match effect {
                Effect::Note(address, note) => self.state.reporter.note(now.time, address, note),
                Effect::Publish(address, before, events) => {
                    let kind = self.state.names[address.kind];
                    self.layer.publish(kind, address.id.clone(), *before, std::mem::take(events));
                }
                Effect::Writing(version, turns) => {
                    self.state.observer.iter().for_each(|observer| observer.writing(*version, std::mem::take(turns)));
                }
                _ => return true,
            }
            false
        });
        effects
    }

    /// Carries out an effect in a new task. If the result causes further effects, the same task continues with one of
    /// them, so that a single call needs no task switches.
    fn spawn(&self, effect: Effect) {
        /// After this many effects the task ends, so that it cannot keep a thread for ever.
        const IN_A_ROW: usize = 16;
        let node = self.clone();
        self.layer.spawn(async move {
            let mut next = Some(effect);
            for _ in 0..IN_A_ROW {
                let Some(effect) = next.take() else { return };
                let Some(input) = node.carry_out(effect).await else { return };
                let mut effects = node.step(|_| input);
                next = effects.pop();
                effects.into_iter().for_each(|effect| node.spawn(effect));
            }
            next.into_iter().for_each(|effect| node.spawn(effect));
        });
    }

    async fn carry_out(&self, effect: Effect) -> Option<Input> {
        let State { store, reporter, kinds, .. } = &*self.state;
        Some(match effect {
            Effect::Run(address, job) => {
                let observed = self.state.observer.as_ref().map(|observer| (observer, job.clone()));
                let ran = kinds[address.kind].run(self, address.id.clone(), job).await;
                if let (Some((observer, job)), Ran::Done { reply, .. }) = (observed, &ran)
                    && let Work::Query(query) = &job.work
                {
                    observer.queried(
                        &self.state.config.key(&address),
                        query,
                        job.state.as_ref().map(|it| &it.bytes),
                        reply,
                    );
                }
                Input::Ran(address, ran)
            }
            Effect::Load(addresses, reads) => {
                let loaded = self.ask_store(store.load(&reads)).await.and_then(|loaded| one_each(loaded, reads.len()));
                reporter.read(self.layer.now(), loaded.as_ref().err());
                Input::Loaded(addresses, loaded)
            }
            Effect::Write(addresses, writes) => {
                let began = self.layer.now();
                let written = self.ask_store(async { one_each(store.write(&writes).await, writes.len()) }).await;
                let written = written.unwrap_or_else(|error| vec![Written::Unknown(error); writes.len()]);
                reporter.wrote(began, self.layer.now(), &addresses, &written);
                Input::Written(addresses, written)
            }
            Effect::Scan(kind, scan) => {
                let page = self.ask_store(store.due(&scan)).await;
                reporter.read(self.layer.now(), page.as_ref().err());
                Input::Scanned(kind, page)
            }
            Effect::Deliver(address, delivery) => {
                let result = Box::pin(self.deliver(&delivery)).await;
                reporter.delivered(self.layer.now(), &address, &result);
                Input::Delivered(address, delivery, result.is_ok())
            }
            Effect::Answer(..) | Effect::Publish(..) | Effect::Writing(..) | Effect::Note(..) => return None,
        })
    }

    /// Awaits a request to the store. A timeout or a panic counts as a failure of the store.
    pub(crate) async fn ask_store<T>(
        &self,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        ask_store(&self.layer, request).await
    }
}

async fn ask_store<T>(layer: &Layer, request: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
    layer
        .guard(STORE_TIMEOUT, request)
        .await
        .unwrap_or_else(|error| Err(StoreError::new(StoreTrouble::Unreachable, error)))
}

/// Rejects the answer of a faulty store unless it has exactly one result for each request.
pub(crate) fn one_each<T>(results: Vec<T>, requests: usize) -> Result<Vec<T>, StoreError> {
    match results.len() {
        len if len == requests => Ok(results),
        len => Err(StoreError::new(StoreTrouble::Damaged, format!("it gave {len} results for {requests} requests"))),
    }
}

//! Drives the state machines on a hub's runtime: feeds them inputs, and carries out their effects as tasks.
//!
//! The [`Host`] has no task of its own. Whichever task has an input runs the step, and several may do so at once.

mod activities;
mod checks;
mod control;
mod inbox;
mod inbox_health;
mod keeper;
mod kinds;
pub(crate) mod leaving;
mod moving;
mod rare;
mod reader;
mod reindexing;
mod report;
mod routing;
mod setup;
mod shard;
mod standing_in;
mod waiters;
mod work;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

pub(crate) use control::stored_control;
use driver::layer::{Callback, Layer, Scope, current_trace};
use driver::{ChildId, Responder, Runtime};
pub use keeper::is_shard;
pub(crate) use keeper::{is_label_of, is_store_label};
pub(crate) use kinds::{AnyKind, Payload, SHORTEST_KEYS, Typed, read_state, run};
pub(crate) use reader::Reader;
pub(crate) use setup::{Setup, is_name};
pub(crate) use shard::Shard;
use tokio::sync::oneshot;
pub use work::Workload;

use self::checks::Checks;
use self::control::Probing;
use self::leaving::Leaving;
use self::rare::Rare;
use self::report::Reporter;
use self::routing::Routes;
use self::standing_in::StandIns;
use self::waiters::{Waiter, Waiters};
use self::work::{Sort, WorkMeters};
use crate::error::DurableError;
use crate::handle::Numbers;
use crate::locks::Stopwatch;
pub(crate) use crate::locks::lock;
use crate::machine::{
    Address, Config, Contact, Effect, Gauges, Health, Host, Input, Job, Lookup, Maintenance, Note, Now, Page, Ran,
    Settings, Work,
};
use crate::simulation::Observer;
use crate::store::{
    AnyStore, RowPage, RowRead, RowStore, RowWrite, Select, StateStore, StoreError, StoreTrouble, Written, shard_of,
};
use crate::wire::{Answer, Request};

/// How long one request to the store may take.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// The durable layer of one hub on this node.
#[derive(Clone)]
pub(crate) struct DurableLayer {
    pub(crate) layer: Layer,
    pub(crate) state: Arc<State>,
}

pub(crate) struct State {
    pub(crate) config: Config,
    /// The registered kinds. They and `names` are in the order of [`Config::kinds`].
    pub(crate) kinds: Vec<Arc<dyn AnyKind>>,
    pub(crate) names: Arc<[&'static str]>,
    /// The fingerprint of each kind's messages, from its first call with a key.
    pub(crate) fingerprints: Vec<OnceLock<u64>>,
    pub(crate) store: AnyStore,
    pub(crate) rows: Option<Arc<dyn RowStore>>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// The numbers of the calls to each stripe.
    pub(crate) numbers: Vec<Mutex<Numbers>>,
    pub(crate) health: Mutex<Health>,
    /// Why calls are refused, while the hub's shards belong to another store.
    pub(crate) other_store: Rare<DurableError>,
    /// A copy of the maintenance in `health`, for calls.
    pub(crate) maintenance: Rare<Maintenance>,
    /// A copy of the host's settings, while an operator has set the retention of keys.
    key_settings: Rare<Settings>,
    probing: tokio::sync::Mutex<Probing>,
    checks: Checks,
    /// Limits the store's connections that searches take, so that they cannot crowd out calls.
    pub(crate) searches: tokio::sync::Semaphore,
    stand_ins: Mutex<StandIns>,
    leaving: Leaving,
    routes: Routes,
    reporter: Reporter,
    work: WorkMeters,
    host: Host,
    waiters: Vec<Mutex<Waiters>>,
    contact: Mutex<Contact>,
}

impl DurableLayer {
    /// The durable layer of a hub; `None` if the hub has no durable kind.
    pub(crate) fn of(layer: Layer) -> Option<Self> {
        let state = layer.extension::<Setup>()?.state.get()?.clone();
        Some(Self { layer, state })
    }

    pub(crate) fn kind(&self, name: &str) -> Result<usize, DurableError> {
        let names = &self.state.names;
        names.iter().position(|known| *known == name).ok_or_else(|| DurableError::unknown_kind(name, names))
    }

    /// The gauges of each kind.
    pub(crate) fn gauges(&self) -> impl Iterator<Item = Gauges> {
        (0..self.state.kinds.len()).map(|kind| self.state.host.gauges(self.now(), kind))
    }

    /// How long the children of a kind remember a named key.
    pub(crate) fn keep_keys(&self, kind: usize) -> Duration {
        let State { config, key_settings, .. } = &*self.state;
        key_settings.map(|settings| settings.keep_keys(config, kind)).unwrap_or(config.kinds[kind].keep_keys)
    }

    pub(crate) fn has_many_senders(&self) -> bool {
        self.state.host.has_many_senders()
    }

    pub(crate) async fn sleep(&self, span: Duration) {
        self.layer.sleep_until(self.layer.now() + span).await;
    }

    fn now(&self) -> Now {
        Now { time: self.layer.now(), wall_ms: self.layer.wall_clock_ms() }
    }

    fn call(&self, kind: usize, request: Request, responder: Responder<Answer>) {
        let id = self.register(shard_of(&request.id), Waiter::Call(responder, current_trace()));
        self.input(Input::Call(kind, id, request));
    }

    /// Asks the host for rows on behalf of a child's running callback. `None` if the callback must be dropped.
    async fn look_up(&self, address: Address, select: Select, limit: usize) -> Option<Page> {
        let (answer, page) = oneshot::channel();
        let ticket = self.register(address.shard, Waiter::Lookup(answer));
        self.input(Input::Lookup(address, Lookup { ticket, select, limit }));
        page.await.ok()?
    }

    /// The tracing span for a job's callback. Its parent is the caller's span.
    fn scope(&self, kind: &str, id: &ChildId, job: &Job) -> Scope {
        let sender = job.call.and_then(|call| self.trace_of(call));
        let callback = match job.work {
            Work::Handle(_) | Work::Receive { .. } | Work::Result(_) => Callback::Handle,
            Work::Query(_) => Callback::Query,
            Work::Alarm(_) | Work::Report(_) => Callback::Alarm,
        };
        Scope::new(self.layer.hub(), callback, kind, id, sender.as_ref())
    }

    fn note(&self, address: &Address, note: &Note) {
        self.state.reporter.note(self.layer.now(), address, note);
    }

    fn input(&self, input: Input) {
        self.step(input).into_iter().for_each(|job| self.spawn(job));
    }

    /// Passes one input to the `Host` state machine, and carries out the effects that need no waiting. Returns the
    /// remaining effects.
    fn step(&self, input: Input) -> Vec<Effect> {
        if input.shows_contact() {
            lock(&self.state.contact).answered();
        }
        // Without the child's lock, another thread could publish its next events first, which causes a gap.
        let publish = |effects: &mut [Effect]| {
            for effect in effects {
                if let Effect::Publish(Address { kind, id, .. }, before, events) = effect {
                    self.layer.publish(self.state.names[*kind], id.clone(), *before, std::mem::take(events));
                }
            }
        };
        let (now, mut effects) = (self.now(), Vec::new());
        let tick_at = self.state.host.step(now, input, &mut effects, &publish);
        let is_reply = |effect: &mut _| matches!(effect, Effect::Answer(..) | Effect::Rows(..) | Effect::Publish(..));
        for effect in effects.extract_if(.., is_reply) {
            match effect {
                Effect::Answer(id, answer) => self.send_answer(id, answer),
                Effect::Rows(ticket, page) => self.send_page(ticket, page),
                _ => {}
            }
        }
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
                // A store may have one connection, whose next batch waits for this step.
                let _held = match input {
                    Input::Loaded(..) => Some(Stopwatch::start("the task that takes the results of reads", 0)),
                    Input::Written(..) => Some(Stopwatch::start("the task that takes the results of writes", 0)),
                    _ => None,
                };
                let mut effects = node.step(input);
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
                if let (Some(observer), Work::Alarm(name)) = (&self.state.observer, &job.work) {
                    observer.fires(&self.state.config.key(&address), name);
                }
                let sort = match job.work {
                    Work::Query(_) => None,
                    Work::Alarm(_) => Some(Sort::Alarms),
                    _ => Some(Sort::Turns),
                };
                let began = sort.and_then(|_| self.metered_now(address.kind));
                let ran = kinds[address.kind].run(self, &address, job).await;
                sort.into_iter().for_each(|sort| self.count_callback(&address, sort, began, &ran));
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
            Effect::Fetch(addresses, reads) => {
                let pages = self.fetch(&reads).await;
                reporter.read(self.layer.now(), pages.as_ref().err());
                Input::Fetched(addresses, pages)
            }
            Effect::Write(addresses, writes) => {
                let (began, written) = (self.layer.now(), self.write(writes).await);
                if written.iter().all(|written| matches!(written, Written::Unknown(_))) {
                    lock(&self.state.health).write_failed();
                }
                reporter.wrote(began, self.layer.now(), &addresses, &written);
                Input::Written(addresses, written)
            }
            Effect::Scan(kind, scan) => {
                let page = self.ask_store(store.due(&scan)).await;
                reporter.read(self.layer.now(), page.as_ref().err());
                Input::Scanned(kind, page)
            }
            Effect::Deliver(address, delivery) => {
                let receipt = Box::pin(self.deliver(&delivery)).await;
                Input::Delivered(address, delivery, receipt)
            }
            Effect::Attempt(address, launch) => Box::pin(self.run_activity(address, *launch)).await,
            Effect::Refer(address, permit, attempted) => Box::pin(self.refer(address, permit, attempted)).await,
            Effect::Answer(..) | Effect::Rows(..) | Effect::Publish(..) | Effect::Writing(..) | Effect::Note(..) => {
                return None;
            }
        })
    }

    fn row_store(&self) -> Result<&dyn RowStore, StoreError> {
        let lacks =
            || StoreError::new(StoreTrouble::Misconfigured, "a child has rows, but `StateStore::rows` gives none");
        self.state.rows.as_deref().ok_or_else(lacks)
    }

    async fn fetch(&self, reads: &[RowRead]) -> Result<Vec<RowPage>, StoreError> {
        one_each(self.ask_store(self.row_store()?.read(reads)).await?, reads.len())
    }

    /// Reads a page of a child's rows from the store, without waking the child.
    pub(crate) async fn read_rows(
        &self,
        address: &Address,
        select: Select,
        limit: usize,
    ) -> Result<RowPage, StoreError> {
        let _permit = self.state.checks.rows.acquire().await;
        let (key, value_bytes) = (self.state.config.key(address), Some(self.state.config.sizes.record));
        Ok(self.fetch(&[RowRead { key, select, limit, value_bytes }]).await?.pop().unwrap_or_default())
    }

    /// Sends a batch of writes to the store, and returns one result for each.
    pub(crate) async fn write(&self, writes: Vec<RowWrite>) -> Vec<Written> {
        let len = writes.len();
        let written = self.ask_store(async {
            if writes.iter().all(RowWrite::is_plain) {
                let heads: Vec<_> = writes.into_iter().map(|write| write.head).collect();
                return one_each(self.state.store.write(&heads).await, len);
            }
            one_each(self.row_store()?.write(&writes).await, len)
        });
        written.await.unwrap_or_else(|error| vec![Written::Unknown(error); len])
    }

    /// Awaits a request to the store. A timeout or a panic counts as a failure of the store.
    pub(crate) async fn ask_store<T>(
        &self,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let result = self.layer.guard(STORE_TIMEOUT, request).await;
        result.unwrap_or_else(|error| Err(StoreError::new(StoreTrouble::Unreachable, error)))
    }
}

/// Rejects the answer of a faulty store unless it has exactly one result for each request.
pub(crate) fn one_each<T>(results: Vec<T>, requests: usize) -> Result<Vec<T>, StoreError> {
    match results.len() {
        len if len == requests => Ok(results),
        len => Err(StoreError::new(StoreTrouble::Damaged, format!("it gave {len} results for {requests} requests"))),
    }
}

//! Drives the state machines on a hub's runtime: feeds them inputs, and carries out their effects as tasks.
//!
//! The `Host` has no task of its own. Whichever task has an input runs the step, and several may do so at once.
//! `state` has the parts that the tasks share.

mod activities;
mod control;
mod inbox;
pub(crate) mod inbox_health;
pub(crate) mod keeper;
mod kinds;
pub(crate) mod leaving;
pub(crate) mod moving;
mod reader;
mod reindexing;
mod setup;
mod shard;
pub(crate) mod standing_in;
mod state;
mod vetting;

use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "json")]
pub(crate) use kinds::JsonRequest;
pub(crate) use kinds::{AnyKind, Payload, SHORTEST_KEYS, Typed, read_state, run};
pub use process_hub_typed::__private::layer::is_shard;
use process_hub_typed::__private::layer::{Callback, Layer, Scope, current_trace};
pub(crate) use process_hub_typed::__private::layer::{is_label_of, is_store_label};
use process_hub_typed::{ChildId, IdError, Responder, Runtime};
pub(crate) use reader::Reader;
pub(crate) use setup::{Setup, is_name};
pub(crate) use shard::Shard;
pub(crate) use state::storage::one_each;
#[cfg(feature = "json")]
pub(crate) use state::storage::stored_control;
pub use state::work::Workload;
use tokio::sync::oneshot;

use self::activities::{refer, run_activity};
use self::shard::Range;
use self::state::State;
use self::state::routes::Route;
use self::state::waiters::Waiter;
use self::state::work::Sort;
use crate::error::DurableError;
use crate::locks::Stopwatch;
pub(crate) use crate::locks::lock;
use crate::machine::{Address, Control, Effect, Gauges, Input, Job, Lookup, Note, Now, Page, Ran, Work};
use crate::record::import::Terms;
use crate::store::{RowPage, RowRead, Select, StateStore, StoreError, Version, Written, shard_of};
use crate::wire::{Answer, Request};

/// The durable layer of one hub on this node.
#[derive(Clone)]
pub(crate) struct DurableLayer {
    pub(crate) layer: Layer,
    pub(crate) state: Arc<State>,
}

impl DurableLayer {
    /// The durable layer of a hub; `None` if the hub has no durable kind.
    pub(crate) fn of(layer: Layer) -> Option<Self> {
        let state = layer.extension::<Setup>()?.state.get()?.clone();
        Some(Self { layer, state })
    }

    pub(crate) fn kind(&self, name: &str) -> Result<usize, DurableError> {
        let names = &self.state.names;
        names
            .iter()
            .position(|known| *known == name)
            .ok_or_else(|| DurableError::unknown_kind(name, names))
    }

    /// The gauges of each kind.
    pub(crate) fn gauges(&self) -> impl Iterator<Item = Gauges> {
        (0..self.state.kinds.len()).map(|kind| self.state.host.gauges(self.now(), kind))
    }

    pub(crate) async fn sleep(&self, span: Duration) {
        self.layer.sleep_until(self.layer.now() + span).await;
    }

    pub(crate) fn now(&self) -> Now {
        Now { time: self.layer.now(), wall_ms: self.layer.wall_clock_ms() }
    }

    pub(crate) fn has_activities(&self) -> bool {
        self.state.config.kinds_with_activities().next().is_some()
    }

    /// Waits until this node leaves or drains.
    pub(crate) async fn stopping(&self, kind: usize) {
        self.state.leaves.until(|| self.state.host.is_stopping(kind)).await;
    }

    /// The terms under which this node imports and exports children.
    pub(crate) fn terms(&self) -> Terms {
        let settings = self.state.host.settings();
        let now = self.now();
        let config = &self.state.config;
        Terms {
            wall_ms: now.wall_ms,
            expiry_ms: settings.expiry_ms(now),
            has_rows: settings.has_rows,
            keeps_events: false,
            sizes: config.sizes,
        }
    }

    pub(crate) fn new_version(&self) -> Version {
        let mut version = Version([0; 16]);
        self.layer.fill(&mut version.0);
        version
    }

    /// The id of the ordinary child that hosts the durable child `id`.
    pub(crate) fn shard_id(&self, kind: &str, id: &ChildId) -> Result<ChildId, IdError> {
        Range::around(shard_of(id), self.state.config.sizes.shards_together).id(kind)
    }

    pub(crate) fn route(&self, kind: usize, id: &ChildId) -> Route<'_> {
        self.state.routes.to(&self.layer, &self.state.config, kind, id)
    }

    /// Awaits a request to the store. A timeout or a panic counts as a failure of the store.
    pub(crate) fn ask_store<T>(
        &self,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> impl Future<Output = Result<T, StoreError>> {
        state::storage::ask(&self.layer, request)
    }

    /// Reads a page of a child's rows from the store, without waking the child.
    pub(crate) async fn read_rows(
        &self,
        address: &Address,
        select: Select,
        limit: usize,
    ) -> Result<RowPage, StoreError> {
        let key = self.state.config.key(address);
        let value_bytes = Some(self.state.config.sizes.record);
        self.state
            .side_reads
            .rows(&self.layer, RowRead { key, select, limit, value_bytes })
            .await
    }

    /// Changes the control record, and returns it. Other nodes follow with their next probe.
    pub(crate) async fn change_control(&self, change: impl Fn(&mut Control)) -> Result<Control, StoreError> {
        self.state.probing.lock().await.change_control(self, change).await
    }

    fn register(&self, shard: u8, waiter: Waiter) -> u64 {
        self.state.waiters.register(self.state.config.stripe(shard), waiter)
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
        let sender = job.call.and_then(|call| self.state.waiters.trace_of(call));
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
        for job in self.step(input) {
            self.spawn(job);
        }
    }

    /// Passes one input to the `Host` state machine, and carries out the effects that need no waiting. Returns the
    /// remaining effects.
    fn step(&self, input: Input) -> Vec<Effect> {
        if input.shows_contact() {
            self.state.condition.answered();
        }

        // Without the child's lock, another thread could publish its next events first, which causes a gap.
        let publish = |effects: &mut [Effect]| {
            for effect in effects {
                if let Effect::Publish(Address { kind, id, .. }, before, events) = effect {
                    self.layer
                        .publish(self.state.names[*kind], id.clone(), *before, std::mem::take(events));
                }
            }
        };

        let now = self.now();
        let mut effects = Vec::new();
        let tick_at = self.state.host.step(now, input, &mut effects, &publish);
        let is_reply = |effect: &mut _| matches!(effect, Effect::Answer(..) | Effect::Rows(..) | Effect::Publish(..));
        for effect in effects.extract_if(.., is_reply) {
            match effect {
                Effect::Answer(id, answer) => self.state.waiters.send_answer(id, answer),
                Effect::Rows(ticket, page) => self.state.waiters.send_page(ticket, page),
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
                    if let Some(observer) = &self.state.observer {
                        observer.writing(*version, std::mem::take(turns));
                    }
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
                for effect in effects {
                    node.spawn(effect);
                }
            }

            if let Some(effect) = next {
                node.spawn(effect);
            }
        });
    }

    async fn carry_out(&self, effect: Effect) -> Option<Input> {
        let State { storage, reporter, kinds, work, .. } = &*self.state;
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
                let began = sort.and_then(|_| reporter.metered_now(&self.layer, address.kind));
                let ran = kinds[address.kind].run(self, &address, job).await;
                if let Some(sort) = sort {
                    work.count_callback(&self.layer, &address, sort, began, &ran);
                }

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
                let loaded = storage.load(&self.layer, &reads).await;
                reporter.read(self.layer.now(), loaded.as_ref().err());
                Input::Loaded(addresses, loaded)
            }
            Effect::Fetch(addresses, reads) => {
                let pages = storage.fetch(&self.layer, &reads).await;
                reporter.read(self.layer.now(), pages.as_ref().err());
                Input::Fetched(addresses, pages)
            }
            Effect::Write(addresses, writes) => {
                let began = self.layer.now();
                let written = storage.write(&self.layer, writes).await;
                if written.iter().all(|written| matches!(written, Written::Unknown(_))) {
                    self.state.condition.write_failed();
                }
                reporter.wrote(began, self.layer.now(), &addresses, &written);
                Input::Written(addresses, written)
            }
            Effect::Scan(kind, scan) => {
                let page = self.ask_store(storage.heads().due(&scan)).await;
                reporter.read(self.layer.now(), page.as_ref().err());
                Input::Scanned(kind, page)
            }
            Effect::Deliver(address, delivery) => {
                let receipt = Box::pin(self.deliver(&delivery)).await;
                Input::Delivered(address, delivery, receipt)
            }
            Effect::Attempt(address, launch) => Box::pin(run_activity(self, address, *launch)).await,
            Effect::Refer(address, permit, attempted) => Box::pin(refer(self, address, permit, attempted)).await,
            Effect::Answer(..) | Effect::Rows(..) | Effect::Publish(..) | Effect::Writing(..) | Effect::Note(..) => {
                return None;
            }
        })
    }
}

//! The state of a run that outlives its nodes.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use process_hub_typed::core::hashing::stable_hash;
use process_hub_typed::{ChildId, HubId};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

use crate::aims::Activities;
use crate::child_calls::CallFaults;
use crate::delays::Delays;
use crate::failure::{Promise, Violation};
use crate::faults::DrawnEvent;
use crate::history::History;
use crate::interrupt::Interrupt;
use crate::log::{Event, Log};
use crate::marks::PendingFaults;
use crate::network::Link;
use crate::platform::{Platform, Task, name};
use crate::store_faults::StoreFaults;
use crate::story::Narrator;
use crate::strategies::FirstAnswers;

/// Locks a mutex even if it is poisoned. Poisoning is expected, because a scenario fails by panicking.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A random stream for one purpose. Streams are independent, so that removing an event from a run changes no other
/// choice.
pub(crate) fn rng_stream(seed: u64, purpose: &str) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(stable_hash(purpose.as_bytes()));
    rng
}

pub(crate) fn to_micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

pub(crate) struct World {
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) seed: u64,
    /// The number of machines for nodes, including one for `Fault::Join`.
    pub(crate) cluster_size: usize,
    /// The number of nodes when the run begins.
    pub(crate) founders: usize,
    /// The names of the machines outside the cluster.
    pub(crate) host_names: Vec<String>,
    pub(crate) pending_faults: Mutex<PendingFaults>,
    pub(crate) activities: Mutex<Activities>,
    pub(crate) call_faults: Mutex<CallFaults>,
    pub(crate) delays: Mutex<Delays>,
    /// The children that fail after their next callback.
    pub(crate) doomed_children: Mutex<BTreeSet<(HubId, ChildId)>>,
    pub(crate) log: Arc<Mutex<Log>>,
    /// A copy of `Log::keeps_events`, which needs no lock.
    pub(crate) keeps_events: bool,
    pub(crate) narrator: Mutex<Narrator>,
    pub(crate) interrupt: Arc<Interrupt>,
    pub(crate) database_rows: Mutex<BTreeMap<String, Value>>,
    #[cfg(feature = "durable")]
    pub(crate) store: crate::durable::Store,
    pub(crate) store_faults: StoreFaults,
    pub(crate) history: Mutex<History>,
    pub(crate) strategy_answers: Mutex<FirstAnswers>,
    pub(crate) subscriptions: Mutex<crate::subscriptions::Oracle>,
    /// How long durable work may wait. `None` unless all faults so far are planned acts.
    pub(crate) max_durable_wait: Mutex<Option<Duration>>,
    links: Vec<Link>,
    shared: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
}

impl World {
    pub(crate) fn new(
        platform: Arc<dyn Platform>,
        seed: u64,
        founders: usize,
        size: usize,
        hosts: Vec<String>,
        log: Arc<Mutex<Log>>,
        interrupt: Arc<Interrupt>,
    ) -> Arc<Self> {
        let keeps_events = lock(&log).keeps_events;
        let links = (0..size * size)
            .map(|link| Link::new(rng_stream(seed, &format!("link {link}"))))
            .collect();
        Arc::new(Self {
            platform,
            seed,
            cluster_size: size,
            founders,
            host_names: hosts,
            pending_faults: Mutex::default(),
            activities: Mutex::default(),
            call_faults: Mutex::default(),
            delays: Mutex::default(),
            doomed_children: Mutex::default(),
            log,
            keeps_events,
            narrator: Mutex::default(),
            interrupt,
            database_rows: Mutex::default(),
            #[cfg(feature = "durable")]
            store: crate::durable::Store::new(seed),
            store_faults: StoreFaults::new(size),
            history: Mutex::new(History::new(founders)),
            strategy_answers: Mutex::default(),
            subscriptions: Mutex::default(),
            max_durable_wait: Mutex::default(),
            links,
            shared: Mutex::default(),
        })
    }

    /// The name of a node or a host.
    pub(crate) fn name(&self, machine: usize) -> String {
        machine
            .checked_sub(self.cluster_size)
            .map_or_else(|| name(machine), |host| self.host_names[host].clone())
    }

    pub(crate) fn now(&self) -> Duration {
        self.platform.now()
    }

    pub(crate) fn sleep(&self, span: Duration) -> Task {
        self.platform.sleep_until(self.now().saturating_add(span))
    }

    pub(crate) fn link(&self, from: usize, to: usize) -> &Link {
        &self.links[from * self.cluster_size + to]
    }

    pub(crate) fn links(&self) -> &[Link] {
        &self.links
    }

    pub(crate) fn log(&self, machine: usize, event: Event) {
        if self.keeps_events {
            lock(&self.log).push(self.now(), machine, event);
        }
    }

    /// Logs a line of a planned fault.
    pub(crate) fn log_strike(&self, machine: usize, fault: DrawnEvent, text: String) {
        if self.keeps_events {
            let mut log = lock(&self.log);
            log.note_first_line(fault);
            log.push(self.now(), machine, Event::Fault(text));
        }
    }

    /// Marks the run as failed, unless it has failed already.
    pub(crate) fn record_violation(&self, promise: Promise, text: String) {
        lock(&self.log).record_violation(Violation { promise, text, source_location: None });
    }

    /// Marks the run as failed and ends the scenario.
    pub(crate) fn fail(&self, promise: Promise, text: String) -> ! {
        self.record_violation(promise, text.clone());
        panic!("{text}");
    }

    pub(crate) fn shared<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let value = lock(&self.shared)
            .entry(TypeId::of::<T>())
            .or_insert_with(|| Arc::new(T::default()))
            .clone();
        value.downcast().unwrap_or_else(|_| unreachable!("the key is the value's type"))
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").field("seed", &self.seed).finish_non_exhaustive()
    }
}

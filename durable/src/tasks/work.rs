//! Counts the turns, alarms and attempts that run on this node, for the admin API and the metrics.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use driver::Runtime;
use driver::core::Time;
use driver::layer::{Layer, Meter, Traffic, Vitals};
use serde::{Deserialize, Serialize};

use super::DurableLayer;
use crate::handle::Durables;
use crate::machine::{Address, Config, Ran};
use crate::record::millis;
use crate::requests::ActivityError;

/// Work that has not run lately is listed once it has waited this long.
const NOTABLE: Duration = Duration::from_secs(1);

/// One sort of a kind's work on one node. Only for the admin API.
#[doc(hidden)]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Workload {
    pub kind: String,
    /// `turns`, `alarms` or `attempts`.
    pub sort: String,
    /// The activity of the attempts.
    pub activity: Option<String>,
    /// `None` if none has ended lately.
    pub traffic: Option<Traffic>,
    /// The age of the oldest that waits: an undelivered message, an overdue alarm, or an activity without a permit.
    pub waiting_ms: u64,
    pub is_paused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sort {
    Turns,
    Alarms,
    Attempts(&'static str),
}

pub(super) struct WorkMeters {
    /// Apart from the hub's vitals, whose meters count calls.
    vitals: Vitals,
    /// The meter of each kind and sort, with its name in `vitals`.
    meters: BTreeMap<(usize, Sort), (String, Arc<Meter>)>,
    counters: Vec<Counters>,
}

impl WorkMeters {
    pub(super) fn new(layer: &Layer, config: &Config) -> Self {
        let (vitals, mut meters) = (Vitals::default(), BTreeMap::new());
        vitals.start_meters();
        for (index, kind) in config.kinds.iter().enumerate() {
            let attempts = kind.activities.iter().map(|policy| Sort::Attempts(policy.name));
            for sort in [Sort::Turns, Sort::Alarms].into_iter().chain(attempts) {
                let name = format!("{index} {sort:?}");
                let meter = vitals.new_meter(&name);
                meters.insert((index, sort), (name, meter));
            }
        }
        Self { vitals, meters, counters: config.kinds.iter().map(|kind| Counters::new(layer, kind.name)).collect() }
    }
}

impl DurableLayer {
    /// Counts a callback that has ended. One that was dropped at a read runs again, and counts then. Without
    /// `began`, only the metrics count the callback.
    pub(super) fn count_callback(&self, address: &Address, sort: Sort, began: Option<Time>, ran: &Ran) {
        let error = match ran {
            Ran::Done { .. } => None,
            Ran::Failed(text) | Ran::Rejected(text) => Some(text),
            Ran::Refused(refusal) => Some(&refusal.text),
            Ran::Dropped => return,
        };
        self.state.work.counters[address.kind].count(sort, error.is_some());
        if let Some(began) = began {
            self.count_work(address, sort, began, error);
        }
    }

    pub(super) fn count_attempt(
        &self,
        address: &Address,
        name: &'static str,
        began: Time,
        error: Option<&ActivityError>,
    ) {
        self.count_work(address, Sort::Attempts(name), began, error.map(|error| &error.text));
    }

    fn count_work(&self, address: &Address, sort: Sort, began: Time, error: Option<&String>) {
        if let Some((_, meter)) = self.state.work.meters.get(&(address.kind, sort)) {
            meter.count(began, self.layer.now(), &address.id, error.map(|text| text as &dyn Display));
        }
    }

    /// For how long the oldest activity of this kind and name has waited for a permit.
    pub(super) fn queued_for(&self, kind: usize, name: &str) -> Duration {
        let since_ms = self.state.host.queued_since_ms(kind, name);
        self.age(since_ms)
    }

    fn age(&self, since_ms: Option<u64>) -> Duration {
        Duration::from_millis(since_ms.map_or(0, |since_ms| self.layer.wall_clock_ms().saturating_sub(since_ms)))
    }

    fn workloads(&self) -> Vec<Workload> {
        let (mut recent, gauges) = (self.state.work.vitals.traffic(self.layer.now()), Vec::from_iter(self.gauges()));
        let mut workloads = Vec::new();
        for (&(kind, sort), (name, _)) in &self.state.work.meters {
            let (sort, activity, waiting) = match sort {
                Sort::Turns => ("turns", None, self.age(gauges[kind].backlog.unsent_since_ms)),
                Sort::Alarms => ("alarms", None, gauges[kind].overdue),
                Sort::Attempts(activity) => ("attempts", Some(activity), self.queued_for(kind, activity)),
            };
            let (mut traffic, is_paused) =
                (recent.remove(name), activity.is_some_and(|it| self.overrides(it).is_paused));
            traffic.iter_mut().for_each(|traffic| traffic.busiest.clear());
            if traffic.is_some() || waiting >= NOTABLE || is_paused {
                let (kind, activity) = (self.state.names[kind].to_owned(), activity.map(str::to_owned));
                let (sort, waiting_ms) = (sort.to_owned(), millis(waiting));
                workloads.push(Workload { kind, sort, activity, traffic, waiting_ms, is_paused });
            }
        }
        workloads
    }
}

impl Durables {
    /// The work that this node has done lately, or that waits here.
    #[doc(hidden)]
    #[must_use]
    pub fn workloads(&self) -> Vec<Workload> {
        self.node().map(DurableLayer::workloads).unwrap_or_default()
    }
}

#[cfg(feature = "metrics")]
use driver::metrics::{Counter, counter};

#[cfg(feature = "metrics")]
struct Counters {
    turns: Counter,
    turn_failures: Counter,
    alarms: Counter,
}

#[cfg(feature = "metrics")]
impl Counters {
    fn new(layer: &Layer, kind: &str) -> Self {
        let labels = layer.metric_labels(&[("kind", kind)]);
        Self {
            turns: counter!("process_hub_durable_turns_total", labels.iter()),
            turn_failures: counter!("process_hub_durable_turn_failures_total", labels.iter()),
            alarms: counter!("process_hub_durable_alarms_total", labels.iter()),
        }
    }

    fn count(&self, sort: Sort, has_failed: bool) {
        if sort == Sort::Alarms {
            return self.alarms.increment(1);
        }
        self.turns.increment(1);
        if has_failed {
            self.turn_failures.increment(1);
        }
    }
}

#[cfg(not(feature = "metrics"))]
struct Counters;

#[cfg(not(feature = "metrics"))]
impl Counters {
    fn new(_: &Layer, _: &str) -> Self {
        Self
    }

    fn count(&self, _: Sort, _: bool) {}
}

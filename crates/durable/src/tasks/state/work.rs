//! Counts the turns, alarms and attempts that run on this node, for the admin API and the metrics.
//!
//! Each `Manual` comment goes into a row of `docs/reference/metrics.md`: see `cli/tests/guide/reference.rs`.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use process_hub_typed::__private::layer::{Layer, Meter, Traffic, Vitals};
use process_hub_typed::Runtime;
use process_hub_typed::core::Time;
use serde::{Deserialize, Serialize};

#[cfg(feature = "metrics")]
use crate::machine::PermitUsage;
use crate::machine::{Address, Config, Host, Now, Ran};
use crate::record::millis;

/// Work that has not run lately is listed once it has waited this long.
const NOTABLE: Duration = Duration::from_secs(1);

/// One sort of a kind's work on one node. Only for the admin API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Workload {
    /// The name of the kind.
    pub kind: String,
    /// `turns`, `alarms` or `attempts`.
    pub sort: String,
    /// The activity of the attempts.
    pub activity: Option<String>,
    /// `None` if none has ended lately.
    pub traffic: Option<Traffic>,
    /// The age of the oldest that waits: an undelivered message, an overdue alarm, or an activity without a permit.
    pub waiting_ms: u64,
    /// Whether an operator has paused this work.
    pub is_paused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sort {
    Turns,
    Alarms,
    Attempts(&'static str),
}

pub(crate) struct WorkMeters {
    /// Apart from the hub's vitals, whose meters count calls.
    vitals: Vitals,
    /// The meter of each kind and sort, with its name in `vitals`.
    meters: LiteMap<(usize, Sort), (String, Arc<Meter>)>,
    counters: Vec<Counters>,
}

fn age(now: Now, since_ms: Option<u64>) -> Duration {
    Duration::from_millis(since_ms.map_or(0, |since_ms| now.wall_ms.saturating_sub(since_ms)))
}

impl WorkMeters {
    pub(crate) fn new(layer: &Layer, config: &Config) -> Self {
        let vitals = Vitals::default();
        let mut meters = LiteMap::new_vec();
        vitals.start_meters();

        for (index, kind) in config.kinds.iter().enumerate() {
            let attempts = kind.activities.iter().map(|policy| Sort::Attempts(policy.name));
            for sort in [Sort::Turns, Sort::Alarms].into_iter().chain(attempts) {
                let name = format!("{index} {sort:?}");
                let meter = vitals.new_meter(&name);
                meters.insert((index, sort), (name, meter));
            }
        }

        Self {
            vitals,
            meters,
            counters: config.kinds.iter().map(|kind| Counters::new(layer, kind.name)).collect(),
        }
    }

    /// Counts a callback that has ended. One that was dropped at a read runs again, and counts then. Without
    /// `began`, only the metrics count the callback.
    pub(crate) fn count_callback(&self, layer: &Layer, address: &Address, sort: Sort, began: Option<Time>, ran: &Ran) {
        let error = match ran {
            Ran::Done { .. } => None,
            Ran::Failed(text) | Ran::Rejected(text) => Some(text),
            Ran::Refused(refusal) => Some(&refusal.text),
            Ran::Dropped => return,
        };

        self.counters[address.kind].count(sort, error.is_some());
        if let Some(began) = began {
            self.count(layer, address, sort, began, error);
        }
    }

    pub(crate) fn count(&self, layer: &Layer, address: &Address, sort: Sort, began: Time, error: Option<&String>) {
        if let Some((_, meter)) = self.meters.get(&(address.kind, sort)) {
            meter.count(began, layer.now(), &address.id, error.map(|text| text as &dyn Display));
        }
    }

    pub(crate) fn workloads(&self, now: Now, host: &Host, names: &[&str]) -> Vec<Workload> {
        let gauges = Vec::from_iter((0..names.len()).map(|kind| host.gauges(now, kind)));
        let mut recent = self.vitals.traffic(now.time);
        let mut workloads = Vec::new();
        for (&(kind, sort), (name, _)) in &self.meters {
            let (sort, activity, waiting) = match sort {
                Sort::Turns => ("turns", None, age(now, gauges[kind].backlog.unsent_since_ms)),
                Sort::Alarms => ("alarms", None, gauges[kind].overdue),
                Sort::Attempts(activity) => {
                    ("attempts", Some(activity), age(now, host.queued_since_ms(kind, activity)))
                }
            };

            let mut traffic = recent.remove(name);
            let is_paused = activity.is_some_and(|it| host.settings().overrides(it).is_paused);
            if let Some(traffic) = &mut traffic {
                traffic.busiest.clear();
            }

            if traffic.is_some() || waiting >= NOTABLE || is_paused {
                let kind = names[kind].to_owned();
                let activity = activity.map(str::to_owned);
                let sort = sort.to_owned();
                let waiting_ms = millis(waiting);
                workloads.push(Workload { kind, sort, activity, traffic, waiting_ms, is_paused });
            }
        }

        workloads
    }
}

#[cfg(feature = "metrics")]
use process_hub_typed::metrics::{Counter, counter, gauge, histogram};

#[cfg(feature = "metrics")]
impl WorkMeters {
    pub(crate) fn measure_attempt(layer: &Layer, name: &str, took: Duration, has_succeeded: bool) {
        let labels = layer.metric_labels(&[("activity", name)]);
        // Manual: By `activity`: attempts of activities that have ended
        histogram!("process_hub_durable_attempt_duration_seconds", labels.iter()).record(took);
        // Manual: By `activity`: failed attempts
        counter!("process_hub_durable_attempt_failures_total", labels.iter()).increment((!has_succeeded).into());
    }

    pub(crate) fn measure_permits(&self, layer: &Layer, now: Now, host: &Host) {
        for PermitUsage { name, taken, queued } in host.permits() {
            let labels = layer.metric_labels(&[("activity", name)]);
            // Manual: By `activity`: the use of `AT_ONCE`
            gauge!("process_hub_durable_attempts_running", labels.iter()).set(taken as f64);

            // Manual: By `activity`: children that wait for `AT_ONCE`, or for a
            //   [limit of the cluster](../durable/retries.md#rate-and-concurrency)
            gauge!("process_hub_durable_activity_queue", labels.iter()).set(queued as f64);

            let oldest = age(
                now,
                (0..self.counters.len())
                    .filter_map(|kind| host.queued_since_ms(kind, name))
                    .min(),
            );

            // Manual: By `activity`: for how long the oldest queued activity has waited
            gauge!("process_hub_durable_oldest_queued_seconds", labels.iter()).set(oldest.as_secs_f64());
        }
    }
}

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
            // Manual: [Turns](#how-calls-and-work-are-counted) that have run
            turns: counter!("process_hub_durable_turns_total", labels.iter()),
            // Manual: Failed turns
            turn_failures: counter!("process_hub_durable_turn_failures_total", labels.iter()),
            // Manual: Handlers of alarms that have run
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

#[cfg(not(feature = "metrics"))]
impl WorkMeters {
    pub(crate) fn measure_attempt(_: &Layer, _: &str, _: Duration, _: bool) {}

    pub(crate) fn measure_permits(&self, _: &Layer, _: Now, _: &Host) {}
}

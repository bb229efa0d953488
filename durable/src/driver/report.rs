//! The log lines and metrics of the durable layer.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::core::Time;
use process_hub::layer::Layer;
use process_hub::{HubId, Trouble};

use super::lock;
use crate::error::DurableError;
use crate::machine::{Address, Note};
use crate::store::{StoreError, Written};

pub(super) struct Reporter {
    hub: HubId,
    names: Arc<[&'static str]>,
    /// The metrics of each kind.
    meters: Vec<Meters>,
    troubles: Mutex<[Trouble; 5]>,
}

/// The kinds of problem. The log lines of each are rate-limited separately.
#[derive(Clone, Copy)]
enum Problem {
    Read,
    Write,
    Record,
    Alarm,
    Send,
}

#[derive(Clone, Copy)]
enum Count {
    Wakes,
    Conflicts,
    AlarmFailures,
    WriteFailures,
}

impl Reporter {
    pub(super) fn new(layer: &Layer, names: Arc<[&'static str]>) -> Self {
        let meters = names.iter().map(|kind| Meters::new(layer, kind)).collect();
        Self { hub: layer.hub().id().clone(), names, meters, troubles: Mutex::default() }
    }

    /// How often the problem has happened since its last log line; `None` if it is too early for another line.
    fn times(&self, problem: Problem, now: Time) -> Option<u64> {
        lock(&self.troubles)[problem as usize].happened(now)
    }

    pub(super) fn note(&self, now: Time, address: &Address, note: &Note) {
        let (hub, kind, id, meters) =
            (&self.hub, self.names[address.kind], address.id.as_str(), &self.meters[address.kind]);
        match note {
            Note::Woke => meters.count(Count::Wakes),
            Note::Conflict => meters.count(Count::Conflicts),
            Note::AlarmFailed(name, error) => {
                meters.count(Count::AlarmFailures);
                if let Some(times) = self.times(Problem::Alarm, now) {
                    tracing::warn!(%hub, kind, id, alarm = name.as_str(), error, times, "an alarm has failed, and will fire again");
                }
            }
            Note::Unreadable(error) => {
                if let Some(times) = self.times(Problem::Record, now) {
                    tracing::error!(%hub, kind, id, error, times, "a durable child cannot be loaded");
                }
            }
        }
    }

    pub(super) fn read(&self, now: Time, error: Option<&StoreError>) {
        if let Some((error, times)) = error.and_then(|error| Some((error, self.times(Problem::Read, now)?))) {
            tracing::warn!(hub = %self.hub, error = error.to_string(), times, "a read from the store has failed");
        }
    }

    pub(super) fn wrote(&self, began: Time, now: Time, addresses: &[Address], results: &[Written]) {
        for (address, result) in addresses.iter().zip(results) {
            self.meters[address.kind].wrote(now.since(began));
            if let Written::Unknown(error) = result {
                self.meters[address.kind].count(Count::WriteFailures);
                if let Some(times) = self.times(Problem::Write, now) {
                    tracing::warn!(hub = %self.hub, error = error.to_string(), times, "a write to the store has failed");
                }
            }
        }
    }

    /// Logs a message between durable children if its receiver did not answer it, or failed to handle it.
    pub(super) fn delivered(&self, now: Time, from: &Address, result: &Result<Option<DurableError>, DurableError>) {
        let (error, is_repeated) = match result {
            Ok(None) => return,
            Ok(Some(error)) => (error, false),
            Err(error) => (error, true),
        };
        if let Some(times) = self.times(Problem::Send, now) {
            let (hub, kind, id, error) = (&self.hub, self.names[from.kind], from.id.as_str(), error.to_string());
            tracing::warn!(%hub, kind, id, error, times, is_repeated, "a message of a durable child has not taken effect");
        }
    }

    pub(super) fn gauges(&self, kind: usize, awake: usize, overdue: Duration, is_store_up: bool) {
        self.meters[kind].gauges(awake, overdue, is_store_up);
    }
}

#[cfg(feature = "metrics")]
use process_hub::metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

#[cfg(feature = "metrics")]
struct Meters {
    /// One counter for each variant of [`Count`], in the same order.
    counters: [Counter; 4],
    write_time: Histogram,
    awake: Gauge,
    overdue: Gauge,
    store_up: Gauge,
}

#[cfg(feature = "metrics")]
impl Meters {
    fn new(layer: &Layer, kind: &str) -> Self {
        let labels = layer.metric_labels(&[("kind", kind)]);
        Self {
            counters: [
                counter!("process_hub_durable_wakes_total", labels.iter()),
                counter!("process_hub_durable_conflicts_total", labels.iter()),
                counter!("process_hub_durable_alarm_failures_total", labels.iter()),
                counter!("process_hub_durable_write_failures_total", labels.iter()),
            ],
            write_time: histogram!("process_hub_durable_write_duration_seconds", labels.iter()),
            awake: gauge!("process_hub_durable_awake", labels.iter()),
            overdue: gauge!("process_hub_durable_overdue_seconds", labels.iter()),
            store_up: gauge!("process_hub_durable_store_up", labels.iter()),
        }
    }

    fn count(&self, count: Count) {
        self.counters[count as usize].increment(1);
    }

    fn wrote(&self, took: Duration) {
        self.write_time.record(took);
    }

    fn gauges(&self, awake: usize, overdue: Duration, is_store_up: bool) {
        self.store_up.set(u8::from(is_store_up));
        self.awake.set(awake as f64);
        self.overdue.set(overdue);
    }
}

#[cfg(not(feature = "metrics"))]
struct Meters;

#[cfg(not(feature = "metrics"))]
impl Meters {
    fn new(_: &Layer, _: &str) -> Self {
        Self
    }

    fn count(&self, _: Count) {}

    fn wrote(&self, _: Duration) {}

    fn gauges(&self, _: usize, _: Duration, _: bool) {}
}

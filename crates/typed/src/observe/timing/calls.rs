//! The metrics of calls, by kind and error. Each series is registered once, so that a call builds no labels.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, PoisonError, RwLock};

use metrics::{Counter, Histogram, Label};
use process_hub_core::Time;
use process_hub_core::id::ChildId;
use process_hub_core::request::CallError as Refusal;
use smol_str::SmolStr;

use super::label;
use crate::child::kinds::Kinds;
use crate::observe::vitals::{Meter, Vitals};
use crate::shared::error::CallError;

/// The values of the metric label `error`. [`error_index`] gives an error's index in this list.
const ERROR_LABELS: [&str; 9] =
    ["not_found", "overloaded", "too_large", "timeout", "gone", "failed", "locked", "codec", "closed"];

/// How many kinds that are not registered on this node get their own metric series. Any further kinds share one series
/// with an empty kind name.
const MAX_UNREGISTERED: usize = 64;

pub(super) struct Calls {
    labels: [Label; 2],
    vitals: Arc<Vitals>,
    /// The series of the kinds registered on this node, sorted by name like the hub's kinds.
    registered: Box<[(SmolStr, Series)]>,
    /// The series of the kinds that this node calls but has not registered. Each is added at the first call of its
    /// kind.
    unregistered: RwLock<BTreeMap<SmolStr, Arc<Series>>>,
}

struct Series {
    meter: Arc<Meter>,
    durations: Histogram,
    failures: [Counter; ERROR_LABELS.len()],
}

impl Calls {
    pub(super) fn new(labels: [Label; 2], kinds: &Kinds, vitals: Arc<Vitals>) -> Self {
        let registered = kinds
            .names()
            .map(|kind| (kind.as_str().into(), Series::new(&labels, &vitals, kind.as_str())));
        Self {
            registered: registered.collect(),
            labels,
            vitals,
            unregistered: RwLock::default(),
        }
    }

    pub(super) fn record_reply(&self, position: u32, span: Range<Time>, id: &ChildId) {
        if let Some((_, series)) = self.registered.get(position as usize) {
            series.record(span, id, None);
        }
    }

    pub(super) fn record(&self, kind: &str, span: Range<Time>, id: &ChildId, error: Option<&CallError>) {
        match self.registered.binary_search_by(|(name, _)| name.as_str().cmp(kind)) {
            Ok(at) => self.registered[at].1.record(span, id, error),
            Err(_) => self.unregistered_series(kind).record(span, id, error),
        }
    }

    fn unregistered_series(&self, kind: &str) -> Arc<Series> {
        if let Some(series) = self.unregistered.read().unwrap_or_else(PoisonError::into_inner).get(kind) {
            return series.clone();
        }

        let mut others = self.unregistered.write().unwrap_or_else(PoisonError::into_inner);
        let kind = if others.len() < MAX_UNREGISTERED { kind } else { "" };
        others
            .entry(kind.into())
            .or_insert_with(|| Arc::new(Series::new(&self.labels, &self.vitals, kind)))
            .clone()
    }
}

impl Series {
    /// Also registers the failure counters, at zero: if a series began only with its first failure, a rate query would
    /// miss that failure.
    fn new(common: &[Label], vitals: &Vitals, kind: &str) -> Self {
        let labels = [common, &[label("kind", kind)]].concat();
        let failures = |error| {
            metrics::counter!("process_hub_call_failures_total", [&labels[..], &[label("error", error)]].concat())
        };
        Self {
            meter: vitals.new_meter(kind),
            durations: metrics::histogram!("process_hub_call_duration_seconds", labels.iter()),
            failures: ERROR_LABELS.map(failures),
        }
    }

    fn record(&self, span: Range<Time>, id: &ChildId, error: Option<&CallError>) {
        self.durations.record(span.end.since(span.start));

        // A call to an id that does not exist is the caller's mistake.
        let failure = error.filter(|error| !matches!(error, CallError::Refused(Refusal::NotFound(_))));
        self.meter.count(span.start, span.end, id, failure.map(|error| error as _));
        if let Some(error) = error {
            self.failures[error_index(error)].increment(1);
        }
    }
}

fn error_index(error: &CallError) -> usize {
    match error {
        CallError::Refused(Refusal::NotFound(_)) | CallError::StartFailed { .. } => 0,
        CallError::Refused(Refusal::Overloaded(_)) => 1,
        CallError::Refused(Refusal::TooLarge { .. }) => 2,
        CallError::Refused(Refusal::Timeout(_)) => 3,
        _ if error.is_not_serving() => 3,
        CallError::Refused(Refusal::Gone(_)) => 4,
        CallError::Refused(Refusal::Locked(_)) => 6,
        CallError::Codec(_) => 7,
        CallError::Refused(Refusal::UnknownHub(_)) | CallError::Closed(_) | CallError::NoSuccessor(_) => 8,
        CallError::Refused(_) | CallError::SelfCall(_) | CallError::OtherKind { .. } => 5,
    }
}

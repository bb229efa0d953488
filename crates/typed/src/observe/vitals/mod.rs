//! The recent results of a hub's real work on this node, for the admin API: the calls of each kind, and the failures
//! that layers have met.

mod meter;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use litemap::LiteMap;
pub use meter::{Meter, Period, Traffic};
use process_hub_core::Time;
use serde::{Deserialize, Serialize};

use crate::observe::log_backoff::Trouble;

/// The longest text of an error that is kept, in characters.
const MAX_TEXT_LEN: usize = 600;

/// The meters and symptoms of one hub on this node.
#[derive(Debug, Default)]
pub struct Vitals(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    is_metering: bool,
    meters: LiteMap<String, Arc<Meter>>,
    /// The latest symptom of each check and cause, and when it expires.
    symptoms: LiteMap<(String, String), (Time, Symptom)>,
    /// The back-off of the log lines of each check and cause.
    log_backoffs: LiteMap<(String, String), Trouble>,
    /// The kinds whose starts wait on purpose.
    slow_starters: BTreeSet<&'static str>,
}

/// A failure that operators should see. The admin API decides how grave it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Symptom {
    /// The name under which `process-hub doctor` reports it.
    pub check: String,
    /// A few words that stay the same while it lasts, for an alert.
    pub cause: String,
    /// The latest failure.
    pub message: String,
    /// The operator's next step.
    pub remedy: String,
}

impl Symptom {
    /// A symptom. Its `cause` must come from a small set, such as the names of kinds.
    #[must_use]
    pub fn new(check: &'static str, cause: &str, message: &str, remedy: &str) -> Self {
        Self {
            check: check.to_owned(),
            cause: truncated(cause),
            message: truncated(message),
            remedy: truncated(remedy),
        }
    }
}

impl Vitals {
    /// Creates the meter of a kind. It replaces an earlier one, so that a layer can count whole calls in place of their
    /// attempts.
    pub fn new_meter(&self, kind: &str) -> Arc<Meter> {
        let mut inner = lock(&self.0);
        let meter = Arc::new(Meter::new(inner.is_metering));
        inner.meters.insert(kind.to_owned(), meter.clone());
        meter
    }

    /// Turns the meters on. Until then they cost a call nothing.
    pub fn start_meters(&self) {
        let mut inner = lock(&self.0);
        inner.is_metering = true;
        for meter in inner.meters.values() {
            meter.start();
        }
    }

    /// The traffic of each kind that this node has called lately.
    pub fn traffic(&self, now: Time) -> BTreeMap<String, Traffic> {
        let meters = lock(&self.0).meters.clone().into_iter().filter(|(kind, _)| !kind.is_empty());
        meters.filter_map(|(kind, meter)| Some((kind, meter.read(now)?))).collect()
    }

    /// Reports a symptom for the span `lasts`. Of those with one check and cause, the one that lasts longest is kept.
    pub fn report(&self, now: Time, lasts: Duration, symptom: Symptom) {
        let symptoms = &mut lock(&self.0).symptoms;
        // Some causes are the names of nodes, which never cease to come and go.
        symptoms.retain(|_, (until, _)| now < *until);

        let key = (symptom.check.clone(), symptom.cause.clone());
        if symptoms.get(&key).is_none_or(|(until, _)| *until <= now + lasts) {
            symptoms.insert(key, (now + lasts, symptom));
        }
    }

    /// Whether a log line about this symptom is due.
    pub(crate) fn should_log(&self, now: Time, Symptom { check, cause, .. }: &Symptom) -> bool {
        lock(&self.0)
            .log_backoffs
            .entry((check.clone(), cause.clone()))
            .or_default()
            .happened(now)
            .is_some()
    }

    /// Exempts a kind from `start_hanging`, because the kind reports the waits of its starts by itself.
    pub fn allow_slow_starts(&self, kind: &'static str) {
        lock(&self.0).slow_starters.insert(kind);
    }

    pub(crate) fn is_slow_start_kind(&self, kind: &str) -> bool {
        lock(&self.0).slow_starters.contains(kind)
    }

    /// Ends the symptoms of a check before they expire.
    pub(crate) fn withdraw_symptoms(&self, check: &str) {
        lock(&self.0).symptoms.retain(|(of, _), _| of != check);
    }

    /// The symptoms that have not expired.
    pub fn symptoms(&self, now: Time) -> Vec<Symptom> {
        lock(&self.0)
            .symptoms
            .values()
            .filter(|(until, _)| now < *until)
            .map(|(_, it)| it.clone())
            .collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn truncated(text: &str) -> String {
    text.chars().take(MAX_TEXT_LEN).collect()
}

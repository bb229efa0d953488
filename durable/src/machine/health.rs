//! Decides from probes of the store whether this node offers to host shards (rule 20).

use std::time::Duration;

use process_hub::core::Time;

use crate::store::{StoreError, StoreId, StoreTrouble};

/// How long the store may fail before the node gives its shards to others.
const TOLERANCE: Duration = Duration::from_secs(30);
const PROBE_EVERY: Duration = Duration::from_secs(5);
const PROBE_FAILING_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The store's identity, from the first probe that succeeded.
    identity: Option<StoreId>,
    /// Since when the probes have failed, and the last error.
    failure: Option<(Time, StoreError)>,
}

impl Health {
    pub(crate) fn probed(&mut self, now: Time, result: Result<StoreId, StoreError>) {
        let result = result.and_then(|found| match *self.identity.get_or_insert(found) {
            known if known == found => Ok(()),
            known => Err(StoreError::new(StoreTrouble::Replaced, format!("its identity was {known}, and is {found}"))),
        });
        let since = self.failure.as_ref().map_or(now, |(since, _)| *since);
        self.failure = result.err().map(|error| (since, error));
    }

    pub(crate) fn identity(&self) -> Option<StoreId> {
        self.identity
    }

    pub(crate) fn failure(&self) -> Option<&StoreError> {
        self.failure.as_ref().map(|(_, error)| error)
    }

    /// Whether the node should host the shards of its store.
    pub(crate) fn offers(&self, now: Time) -> bool {
        let is_tolerable = |(since, error): &(Time, StoreError)| {
            now.since(*since) < TOLERANCE && error.trouble() != StoreTrouble::Replaced
        };
        self.identity.is_some() && self.failure.as_ref().is_none_or(is_tolerable)
    }

    /// The wait until the next probe.
    pub(crate) fn interval(&self) -> Duration {
        if self.failure.is_some() { PROBE_FAILING_EVERY } else { PROBE_EVERY }
    }
}

//! Decides from probes of the store whether it works, and whether this node offers to host shards (rule 20).
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use process_hub_typed::core::Time;

use super::Maintenance;
use crate::store::{StoreError, StoreId, StoreTrouble};

/// How long the store may fail before the node gives its shards to others.
const TOLERANCE: Duration = Duration::from_secs(30);
pub(crate) const PROBE_EVERY: Duration = Duration::from_secs(5);
const PROBE_FAILING_EVERY: Duration = Duration::from_secs(1);
/// How long a node may stand in after a read of the control record has begun. The next probe can take 10 s.
pub(crate) const STAND_IN_LEASE: Duration = PROBE_EVERY.saturating_add(Duration::from_secs(10));

#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The store's identity, from the first probe that succeeded.
    identity: Option<StoreId>,
    /// Since when the probes have failed, and the last error.
    failure: Option<(Time, StoreError)>,
    /// The result of the last write of the control record. `None` before the first, and after other writes have failed.
    writes: Option<Result<(), StoreError>>,
    /// The maintenance that the control record showed at the last probe.
    pub(crate) maintenance: Option<Maintenance>,
    /// When the last successful read of the control record began.
    pub(crate) read_at: Option<Time>,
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

    /// A write has failed. Its own record may be the cause, so only a write of the control record counts as a verdict.
    pub(crate) fn write_failed(&mut self) {
        self.writes.take_if(|writes| writes.is_ok());
    }

    pub(crate) fn doubts_writes(&self) -> bool {
        self.writes != Some(Ok(()))
    }

    pub(crate) fn wrote_control(&mut self, result: Result<(), StoreError>) {
        self.writes = Some(result);
    }

    pub(crate) fn identity(&self) -> Option<StoreId> {
        self.identity
    }

    pub(crate) fn failure(&self) -> Option<&StoreError> {
        self.failure
            .as_ref()
            .map(|(_, error)| error)
            .or(self.writes.as_ref().and_then(|writes| writes.as_ref().err()))
    }

    /// Whether the node should host the shards of its store. It does if only writes fail, since it still answers queries.
    pub(crate) fn offers(&self, now: Time) -> bool {
        let is_tolerable = |(since, error): &(Time, StoreError)| {
            now.since(*since) < TOLERANCE && error.trouble() != StoreTrouble::Replaced
        };
        self.identity.is_some() && self.maintenance.is_none() && self.failure.as_ref().is_none_or(is_tolerable)
    }

    /// Rule 49: a node that cannot read the control record may have missed the beginning of a maintenance.
    pub(crate) fn has_lease(&self, now: Time) -> bool {
        self.read_at.is_some_and(|at| now.since(at) < STAND_IN_LEASE)
    }

    /// The wait until the next probe.
    pub(crate) fn interval(&self) -> Duration {
        if self.failure().is_some() || self.maintenance.is_some() {
            PROBE_FAILING_EVERY
        } else {
            PROBE_EVERY
        }
    }
}

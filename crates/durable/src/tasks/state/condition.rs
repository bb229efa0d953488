//! This node's knowledge of its store: whether the store works, is the hub's, or is in maintenance.

use std::ops::Deref;
use std::sync::Mutex;
use std::time::Duration;

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Runtime;
use process_hub_typed::core::Time;

use super::rare::Rare;
use crate::error::DurableError;
use crate::locks::lock;
use crate::machine::{Config, Contact, Health, Maintenance, SILENCE, Settings};
use crate::store::{StoreError, StoreId};

#[derive(Default)]
pub(crate) struct Condition {
    health: Mutex<Health>,
    contact: Mutex<Contact>,
    other_store: Rare<DurableError>,
    /// A copy of the maintenance in `health`, for calls.
    maintenance: Rare<Maintenance>,
    /// A copy of the host's settings, while an operator has set the retention of keys.
    key_settings: Rare<Settings>,
}

impl Condition {
    /// Holds a lock until the result is dropped.
    pub(crate) fn health(&self) -> impl Deref<Target = Health> {
        lock(&self.health)
    }

    pub(crate) fn identity(&self) -> Option<StoreId> {
        self.health().identity()
    }

    pub(crate) fn maintenance(&self) -> Option<Maintenance> {
        self.maintenance.map(|reason| *reason)
    }

    /// Why calls are refused, while the hub's shards belong to another store.
    pub(crate) fn other_store(&self) -> Option<DurableError> {
        self.other_store.map(DurableError::clone)
    }

    /// How long the children of a kind remember a named key.
    pub(crate) fn keep_keys(&self, config: &Config, kind: usize) -> Duration {
        self.key_settings
            .map(|settings| settings.keep_keys(config, kind))
            .unwrap_or(config.kinds[kind].keep_keys)
    }

    pub(in crate::tasks) fn set_maintenance(&self, maintenance: Option<Maintenance>) {
        self.maintenance.replace(maintenance);
        lock(&self.health).maintenance = maintenance;
    }

    pub(in crate::tasks) fn set_other_store(&self, refusal: Option<DurableError>) {
        self.other_store.replace(refusal);
    }

    pub(in crate::tasks) fn set_keep_keys(&self, settings: &Settings) {
        self.key_settings
            .replace(settings.keep_keys.iter().any(Option::is_some).then(|| settings.clone()));
    }

    pub(in crate::tasks) fn probed(&self, now: Time, result: Result<StoreId, StoreError>) {
        lock(&self.health).probed(now, result);
    }

    pub(in crate::tasks) fn read_control(&self, began: Time) {
        lock(&self.health).read_at = Some(began);
    }

    pub(in crate::tasks) fn wrote_control(&self, result: Result<(), StoreError>) {
        lock(&self.health).wrote_control(result);
    }

    pub(in crate::tasks) fn write_failed(&self) {
        lock(&self.health).write_failed();
    }

    pub(in crate::tasks) fn answered(&self) {
        lock(&self.contact).answered();
    }

    /// Runs one round of the [`Contact`], and returns whether contact is lost. `test` is a small read, which is only
    /// awaited in doubt.
    pub(in crate::tasks) async fn is_lost(
        &self,
        layer: &Layer,
        calls_wait: bool,
        test: impl Future<Output = bool>,
    ) -> bool {
        let probe_fails = {
            let health = self.health();
            health.failure().is_some() || !health.has_lease(layer.now())
        };
        let is_in_doubt = !probe_fails && lock(&self.contact).is_in_doubt(calls_wait);
        let tested = is_in_doubt.then(|| layer.now());
        if is_in_doubt {
            let has_answered = matches!(layer.guard(SILENCE, test).await, Ok(true));
            if has_answered {
                self.answered();
            }
        }

        lock(&self.contact).is_lost(layer.now(), tested, probe_fails)
    }
}

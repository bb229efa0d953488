//! This node's facts about its durable children. Without the feature `durable`, `no_durables.rs` replaces this file.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use process_hub_durable::__private::{store_risks, workloads};
use process_hub_durable::DurableHub;
use process_hub_typed::Hub;

use crate::shared::api::checkup::{HubCheckupRow, millis};
use crate::shared::api::traffic::NodeWork;

const SHARDS_PER_KIND: usize = 256;

pub(crate) fn kinds(hub: &Hub) -> Vec<&'static str> {
    hub.durables().kinds().to_vec()
}

pub(crate) fn running_attempts(hub: &Hub) -> usize {
    process_hub_durable::__private::running_attempts(&hub.durables())
}

pub(crate) fn work(hub: &Hub) -> Vec<NodeWork> {
    let workloads = workloads(&hub.durables());
    let rows = workloads.into_iter().map(|workload| NodeWork {
        kind: workload.kind,
        sort: workload.sort,
        activity: workload.activity,
        traffic: workload.traffic,
        waiting_ms: workload.waiting_ms,
        is_paused: workload.is_paused,
    });
    rows.collect()
}

/// The fields of a hub's checkup that describe durable children and their store. The others have their defaults.
pub(crate) fn checkup(hub: &Hub) -> HubCheckupRow {
    let durables = hub.durables();

    // In this order, a message never looks more overdue than it is old.
    let overdue = durables.overdue();
    let backlog = durables.backlog();

    let store_failure = durables.store_failure();
    // Finding `store_down` (error): while a node's probe of the store fails. After a failed write, the probe writes too
    let mut symptoms = Vec::from_iter(store_failure.iter().map(|error| error.symptom("store_down")));
    symptoms.extend(store_risks(&durables));

    // Finding `store_bloated` (warning): while old versions pile up in [PostgreSQL](../durable/postgres.md#vacuum), or
    //   in [SQLite's log](../durable/stores.md#sqlite)
    symptoms.extend(durables.store_bloat().map(|bloat| bloat.symptom("store_bloated")));
    HubCheckupRow {
        shards: durables.kinds().len() * SHARDS_PER_KIND,
        store_failure: store_failure.map(|error| error.to_string()),
        lost_writes: durables.lost_writes().map(|error| error.to_string()),
        overdue_ms: millis(overdue),
        oldest_unsent_ms: millis(backlog.oldest_unsent),
        parked_messages: backlog.parked,
        maintenance: durables.maintenance().map(Into::into),
        symptoms,
        ..HubCheckupRow::default()
    }
}

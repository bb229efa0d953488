//! The fields of `HubConfig`, as a user's build has them.

use std::time::Duration;

use process_hub_core::config::{Distribution, HubConfig, Migration, Partition, Redundancy, Synchronization};
use process_hub_core::id::HubId;

structs! {
    HubConfig {
        id: HubId, distribution: Distribution, redundancy: Redundancy, migration: Migration,
        synchronization: Synchronization, partition: Partition, concurrent_moves: u32, max_restarts: u32,
        restart_window: Duration, restart_backoff: Duration, stop_timeout: Duration, barrier_timeout: Duration,
        lease: Duration, pause_bound: Duration, clock_drift_ppm: u32, first_start: bool, past_lives: u32,
        recovery_grace: Duration,
    }
}

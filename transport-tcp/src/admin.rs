//! The admin API over HTTP, re-exported from `process_hub_admin`. Start with [`Admin`].

pub use process_hub_admin::{Admin, AdminError, AdminServer, Probes};
// Keep these re-exports: they were never documented, but existing programs may use them.
#[doc(hidden)]
pub use process_hub_admin::{
    MAX_CONNECTIONS as CLIENTS, MIN_SECRET_BYTES as SHORTEST_SECRET,
    shared::{ApiError, api, exact, is_loopback, mapping, specs},
};

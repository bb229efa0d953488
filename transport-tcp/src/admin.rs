//! The admin API over HTTP, re-exported from `process_hub_admin`. Start with [`Admin`].

pub use process_hub_admin::{Admin, AdminError, AdminServer, Probes};

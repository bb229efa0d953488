//! What the other crates of ProcessHub need of this one. Programs do not need it, and it may change in any release.

pub use crate::backup::restoring::{OperatorSettings, PendingWork};
#[cfg(feature = "json")]
pub use crate::handle::bulk::{change_each, rows, states};
pub use crate::handle::catalog::{detour, store_risks};
pub use crate::handle::erasing::selector_of;
pub use crate::handle::inbox::inbox_repair;
pub use crate::handle::limits::{running_attempts, workloads};
pub use crate::handle::stored_keys::has_literal_key;
pub use crate::rewrite::Distortion;
pub use crate::selector::Selector;
pub use crate::tasks::Workload;
pub use crate::tasks::leaving::Stopping;

/// The order of a move, a restore and a pausing backup.
pub mod commands {
    pub use crate::backup::commands::*;
}

/// The interface for simulations and for fuzzing.
pub mod simulation {
    pub use crate::simulation::*;
}

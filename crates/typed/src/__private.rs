//! What the other crates of ProcessHub need of this one. Programs do not need it, and it may change in any release.

pub use crate::child::{MethodFailure, Reason};
pub use crate::instance::progress::advance_coarse_clock;
#[cfg(feature = "streams")]
pub use crate::streams::subscription::ReplayStored;
use crate::{Child, Context, TaskKey};

/// The interface for crates that build on a hub.
pub mod layer {
    pub use crate::layer::*;
}

/// The steps of a leave, for `process-hub-tcp` and for simulations.
pub mod leaving {
    pub use crate::handle::leaving::error_of_ended;
    pub use crate::handle::leaving::exit::{ServiceEnd, leave_without_signals};
    pub use crate::handle::leaving::service::{close_service, fail_probes};
    #[cfg(feature = "signals")]
    pub use crate::handle::leaving::signals::{counted_signal, time_for_duplicates, urgent_signal};
    #[cfg(feature = "signals")]
    pub use crate::handle::leaving::{TimeoutFlag, leave_now};
}

/// The parts of the check of a release, to which `process-hub-durable` adds its own.
#[cfg(feature = "json")]
pub mod release {
    pub use crate::test_aids::release::change::Change;
    pub use crate::test_aids::release::compare::{Fault, Finding, Way};
    pub use crate::test_aids::release::description::describe_after;
    pub use crate::test_aids::release::part::{Answer, EventPart, Part, Versions};
    pub use crate::test_aids::release::values::Rewrite;
    pub use crate::test_aids::release::{ReleaseParts, problem_at};
}

/// Spawns a task for a kind of this project. A handover neither waits for the task nor reports it.
pub fn spawn_helper<C: Child, T: Send + 'static>(
    ctx: &mut Context<C>,
    work: impl Future<Output = T> + Send + 'static,
    then: impl FnOnce(&mut C, T, &mut Context<C>) + Send + 'static,
) -> TaskKey {
    ctx.spawn_helper(work, then)
}

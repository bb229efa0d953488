//! The restart rules: whether the exit of an instance ends its child.

use smol_str::SmolStr;

use crate::config::HubConfig;
use crate::driver::{ExitReason, StopReason};
use crate::hook::HookEvent;
use crate::registry::{Dot, Key, Row};
use crate::site::Site;
use crate::site::supervision::{LocalInstance, Supervisor};
use crate::spec::Restart;
use crate::step::{Step, truncate_error};
use crate::wire::protocol::RowState;

/// Describes an exit reason for operators.
pub(crate) fn describe_exit(reason: &ExitReason) -> SmolStr {
    match reason {
        ExitReason::Error(why) => truncate_error(why.clone()),
        ExitReason::Normal | ExitReason::Shutdown => SmolStr::new_static("it ended by itself"),
        ExitReason::Killed => SmolStr::new_static("it was killed"),
    }
}

impl Supervisor {
    pub(crate) fn plan_restart(&mut self, step: &mut Step<'_>, config: &HubConfig, key: &Key, dot: Option<Dot>) {
        if let Some(dot) = dot {
            self.record_failed_start(key, dot);
        }

        let plan =
            self.schedule_restart(key, step.now, config.max_restarts, config.restart_window, config.restart_backoff);
        if plan.is_throttled {
            step.emit_hook(HookEvent::RestartIntensityReached { id: key.id.clone() });
        }
    }
}

/// Whether the exit of an instance that is not a standby ends its child for good.
pub(crate) fn ends_child(site: &Site, local: &LocalInstance, reason: &ExitReason) -> bool {
    let key = &local.key;
    // A child may finish or fail by itself just as this node stops it, because the child moves, the hub locks or
    // the node leaves. Such an exit can still end the child.
    let in_time = matches!(local.stop_reason, Some(StopReason::Moved | StopReason::Locked | StopReason::Leaving));
    let dot = site.registry.own_row(key).map(Row::dot);
    let serves_elsewhere = || {
        let others = site.registry.peer_rows(key);
        others
            .filter(|row| Some(row.dot()) == dot)
            .any(|row| row.state == RowState::Running)
    };

    let by_itself = match reason {
        ExitReason::Normal => true,
        // An error in a copy that is no longer needed must not end the child's other copies.
        ExitReason::Error(_) => local.stop_reason != Some(StopReason::Locked) && !serves_elsewhere(),
        _ => false,
    };
    (local.stop_reason.is_none() || in_time && by_itself)
        && dot.is_some_and(|dot| is_final_exit(site, key, dot, reason))
}

/// Whether this exit ends the child for good, according to its restart rule.
pub(crate) fn is_final_exit(site: &Site, key: &Key, dot: Dot, reason: &ExitReason) -> bool {
    let Some(start) = site.registry.start(key, dot) else { return false };
    match start.spec.restart {
        Restart::Permanent => false,
        Restart::Transient => matches!(reason, ExitReason::Normal | ExitReason::Shutdown),
        Restart::Temporary if sabotaged!(site.config(), RestartTemporary) => false,
        Restart::Temporary => true,
    }
}

//! Logs why a node that has not found its cluster does not start a new one.

use std::time::Duration;

use process_hub_core::driver::{Input, SearchEvent};
use process_hub_core::id::Addr;
use process_hub_core::{NotReady, Time};

use crate::driver::Driver;
use crate::log_backoff::Trouble;

/// How long the lookup of an address to join may take before a warning is logged.
const SLOW_LOOK_UP: Duration = Duration::from_secs(2);

/// The last logged reason why the node cannot join, and the back-off for logging it again.
#[derive(Debug, Default)]
pub(super) struct SearchLog {
    why: Option<NotReady>,
    trouble: Trouble,
    /// Whether the node has an address to join.
    pub(super) has_seeds: bool,
}

impl Driver {
    /// Reports to the core that the seeds (the addresses to join) are not resolved yet. Call it before any hub is
    /// opened.
    pub(super) fn begin_search(&mut self, seeds: &[Addr]) {
        self.search_log.has_seeds = !seeds.is_empty();
        for seed in seeds {
            self.handle(self.now(), Input::Search(SearchEvent::LookingUp { seed: seed.clone() }));
        }
    }

    /// Warns, at growing intervals, while an obstacle keeps a hub from joining.
    pub(super) fn check_search(&mut self, now: Time) {
        let Some((why, addr)) = self.node.search_obstacle() else { return };
        let is_early = why == NotReady::LookingUp && now.since(self.shared.started) < SLOW_LOOK_UP;
        if is_early || self.node.hubs().all(|hub| hub.readiness() != Err(why)) {
            return;
        }
        if self.search_log.why != Some(why) {
            (self.search_log.why, self.search_log.trouble) = (Some(why), Trouble::default());
        }
        if self.search_log.trouble.happened(now).is_some() {
            let hint = why.search_hint().unwrap_or_default();
            tracing::warn!(%addr, reason = why.code(), "not ready, and no child starts here: {why}: {hint}");
        }
    }
}

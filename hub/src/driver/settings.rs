//! Mirrors each hub's shared settings for handles, and logs while a change that this node proposes is pending.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::id::HubId;
use process_hub_core::{Difference, Time};

use crate::driver::Driver;
use crate::log_backoff::Trouble;

/// How often the driver polls the settings. The core emits no effect when another member's proposal changes.
const EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct SettingsMonitor {
    next: Time,
    waiting: BTreeMap<HubId, Trouble>,
}

impl Driver {
    pub(super) fn check_settings(&mut self, now: Time) {
        if self.settings_monitor.next > now {
            return;
        }
        self.settings_monitor.next = now + EVERY;
        let mut former = std::mem::take(&mut self.settings_monitor.waiting);
        for core in self.node.hubs() {
            let (hub, settings) = (&core.config().id, core.settings());
            if let Some((fields, why)) = settings.waiting.get(&self.node.member().node).zip(settings.hindrance.as_ref())
            {
                let mut trouble = former.remove(hub).unwrap_or_default();
                if core.readiness().is_ok() && trouble.happened(now).is_some() {
                    tracing::warn!(%hub, "this node's settings wait ({}), because {why}", describe(fields));
                }
                self.settings_monitor.waiting.insert(hub.clone(), trouble);
            }
            if let Some(hub) = self.children.hub(hub) {
                hub.shared().view.set_settings(settings);
            }
        }
    }
}

/// Formats changed settings for the log.
pub(super) fn describe(fields: &[Difference]) -> String {
    let describe = |(name, from, to): &Difference| format!("{name} from {from} to {to}");
    fields.iter().map(describe).collect::<Vec<_>>().join(", ")
}

//! Publishes to handles the settings that all members of a hub share. Logs while a change that this node proposes is
//! pending, and when operators' decisions override this node's configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::driver::Request;
use process_hub_core::id::{HubId, NodeId};
use process_hub_core::spec::Labels;
use process_hub_core::status::Difference;
use process_hub_core::steering::{SharedSettings, Steer};
use process_hub_core::{Hub, Time};
use smol_str::SmolStr;

use crate::event_loop::Driver;
use crate::observe::log_backoff::Trouble;

/// How often the driver polls the settings. The core emits no effect when another member's proposal changes.
const POLL_PERIOD: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct SettingsMonitor {
    next_poll_at: Time,
    /// The weight and labels that this node is configured with.
    pub(crate) configured: (u32, Labels),
    /// The labels that crates built on the hub have added to this node through `Steer::Offer`. They are not logged as
    /// an operator's override.
    offered_labels: BTreeSet<SmolStr>,
    waiting: LiteMap<HubId, Trouble>,
    /// The overrides of this node's configuration that were logged last.
    overrides: LiteMap<HubId, String>,
    /// The hubs for which the operators' decisions that were restored from disk have been logged.
    restore_logged: BTreeSet<HubId>,
}

impl SettingsMonitor {
    pub(crate) fn requested(&mut self, request: &Request) {
        if let Request::Steer { act: Steer::Offer { labels, .. }, .. } = request {
            self.offered_labels.extend(labels.iter().cloned());
        }
    }

    /// Logs, once per hub, the operators' decisions (such as a drain) that are in effect and may have been restored
    /// from disk.
    fn log_restored_steering(&mut self, core: &Hub, node: &NodeId) {
        let hub = &core.config().id;
        if !core.has_disk() || self.restore_logged.contains(hub) {
            return;
        }

        let steering = core.steering();
        // A node that is still joining may not be in the hub's list of members yet.
        let Some(me) = steering.nodes.get(node) else { return };

        self.restore_logged.insert(hub.clone());
        let decisions = [
            (me.draining, "this node is still drained: it takes no children until `undrain`"),
            (me.cordoned, "this node is still cordoned: it takes no new children until `uncordon`"),
            (steering.paused, "rebalancing is still paused in the hub, until `resume`"),
        ];
        for (_, text) in decisions.into_iter().filter(|(holds, _)| *holds) {
            crate::log::warn!(%hub, "{text}");
        }

        let (weight, labels) = &self.configured;
        let lasting = || me.labels.iter().filter(|label| !self.offered_labels.contains(*label));
        if me.weight != *weight || !lasting().eq(labels.iter()) {
            let labels = lasting().map(SmolStr::as_str).collect::<Vec<_>>().join(" ");
            crate::log::warn!(%hub, weight = me.weight, labels, "an operator's weight or labels override this node's configuration");
        }
    }

    fn log_overrides(&mut self, hub: &HubId, settings: &SharedSettings, mine: &[(SmolStr, SmolStr)]) {
        let describe = |(name, configured): &(SmolStr, SmolStr)| {
            let (_, value) = settings.effective.iter().find(|(other, _)| other == name)?;
            Some(format!("{name} is {value} instead of {configured}"))
        };
        let text = mine.iter().filter_map(describe).collect::<Vec<_>>().join(", ");
        if self.overrides.insert(hub.clone(), text.clone()).as_ref() == Some(&text) || text.is_empty() {
            return;
        }

        let risk = if settings.is_saved {
            ""
        } else {
            ". This node has no data directory to keep the order"
        };

        crate::log::warn!(
            %hub,
            "an operator's order overrides this node's configuration ({text}): configure the nodes alike, or withdraw \
             it with `process-hub settings --unset`{risk}"
        );
    }
}

impl Driver {
    /// Checks the settings of all hubs now, after a hub was opened or an operator's command has changed them.
    pub(crate) fn refresh_settings(&mut self, now: Time) {
        self.settings_monitor.next_poll_at = now;
        self.check_settings(now);
    }

    pub(crate) fn check_settings(&mut self, now: Time) {
        if self.settings_monitor.next_poll_at > now {
            return;
        }

        self.settings_monitor.next_poll_at = now + POLL_PERIOD;
        let mut former = std::mem::take(&mut self.settings_monitor.waiting);
        for core in self.node.hubs() {
            let hub = &core.config().id;
            let settings = core.settings();
            if let Some((fields, why)) = settings.waiting.get(&self.node.member().node).zip(settings.hindrance.as_ref())
            {
                let mut trouble = former.remove(hub).unwrap_or_default();
                if core.readiness().is_ok() && trouble.happened(now).is_some() {
                    crate::log::warn!(%hub, "this node's settings wait ({}), because {why}", describe(fields));
                }
                self.settings_monitor.waiting.insert(hub.clone(), trouble);
            }

            self.settings_monitor.log_restored_steering(core, &self.node.member().node);
            let mine = settings.overridden.get(&self.node.member().node);
            self.settings_monitor
                .log_overrides(hub, &settings, mine.map_or(&[], Vec::as_slice));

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

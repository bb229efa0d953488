//! Finds members that cannot share a hub because their settings differ. Logs them while the conflict lasts, and
//! publishes them in the read view.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::id::{HubId, NodeId};
use process_hub_core::{Mismatch, Time};

use crate::event_loop::Driver;
use crate::log_backoff::Trouble;

const LOG: &str = "process_hub::driver::mismatches";

/// How often the driver checks for mismatches.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Mismatches {
    next_check_at: Time,
    log_backoffs: BTreeMap<(HubId, NodeId), Trouble>,
}

impl Mismatches {
    /// Makes the next check run at once, because the core has just reported a mismatch.
    pub(crate) fn check_now(&mut self) {
        self.next_check_at = Time::ZERO;
    }
}

impl Driver {
    pub(crate) fn check_mismatches(&mut self, now: Time) {
        if self.mismatches.next_check_at > now {
            return;
        }

        self.mismatches.next_check_at = now + CHECK_PERIOD;
        let mut former = std::mem::take(&mut self.mismatches.log_backoffs);
        for core in self.node.hubs() {
            let id = &core.config().id;
            let mismatches = core.mismatches();
            for mismatch in &mismatches {
                let about = (id.clone(), mismatch.member.node.clone());
                let mut trouble = former.remove(&about).unwrap_or_default();
                if trouble.happened(now).is_some() {
                    log(id, mismatch);
                }
                self.mismatches.log_backoffs.insert(about, trouble);
            }

            if let Some(hub) = self.children.hub(id) {
                hub.shared().view.set_mismatches(mismatches);
            }
        }

        for ((hub, peer), mut trouble) in former {
            if trouble.over(now).is_some() {
                tracing::info!(target: LOG, %hub, %peer, "the node's settings of this hub no longer conflict");
            }
        }
    }
}

fn log(hub: &HubId, mismatch: &Mismatch) {
    let peer = &mismatch.member;
    let settings: Vec<&str> = mismatch.fields.iter().map(|(name, ..)| name.as_str()).collect();
    tracing::error!(
        target: LOG,
        %hub, %peer, settings = settings.join(" "),
        "the nodes do not share this hub, and neither takes over the other's children: {}. One of them lacks a custom strategy, or speaks an older protocol version: restart it with the settings of the other",
        mismatch.words()
    );
}

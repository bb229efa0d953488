//! Finds members that cannot share a hub because their settings differ. Logs them while the conflict lasts, and
//! publishes them in the read view. Also logs a hub that no other member runs, as after a typo in its name.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::{HubId, NodeId};
use process_hub_core::status::{Mismatch, NotTaking};

use crate::event_loop::Driver;
use crate::observe::log_backoff::Trouble;

/// How often the driver checks for mismatches.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// How long other nodes may take to open a hub.
const OPENING_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Mismatches {
    next_check_at: Time,
    log_backoffs: BTreeMap<(HubId, NodeId), Trouble>,
    /// The hubs that no other member runs, and when to log that. `None` once it is logged.
    unshared: BTreeMap<HubId, Option<Time>>,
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
        self.check_unshared_hubs(now);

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
                crate::log::info!(%hub, %peer, "the node's settings of this hub no longer conflict");
            }
        }
    }

    fn check_unshared_hubs(&mut self, now: Time) {
        let mut former = std::mem::take(&mut self.mismatches.unshared);
        for core in self.node.hubs() {
            let hub = &core.config().id;
            let is_alone = self.children.hub(hub).is_some_and(|hub| hub.members().len() <= 1);
            let others = if is_alone { self.node.non_takers(hub) } else { Vec::new() };
            let Some((peer, _)) = others.first() else { continue };
            if others.iter().any(|(_, why)| *why != NotTaking::NotInHub) {
                continue;
            }

            let mut log_at = former.remove(hub).unwrap_or(Some(now + OPENING_TIME));
            if log_at.take_if(|at| *at <= now).is_some() {
                crate::log::warn!(
                    %hub, %peer,
                    "no other node runs this hub, so its children cannot move: unless that is meant, compare the hub's name on the nodes"
                );
            }
            self.mismatches.unshared.insert(hub.clone(), log_at);
        }
    }
}

fn log(hub: &HubId, mismatch: &Mismatch) {
    let peer = &mismatch.member;
    let settings: Vec<&str> = mismatch.fields.iter().map(|(name, ..)| name.as_str()).collect();
    crate::log::error!(
        %hub, %peer, settings = settings.join(" "),
        "the nodes do not share this hub, and neither takes over the other's children: {}. One of them lacks a custom strategy: restart it with the settings of the other",
        mismatch.words()
    );
}

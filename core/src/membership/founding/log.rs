//! Logs why a node founds no cluster, at growing intervals.

use alloc::format;
use core::time::Duration;

use super::SearchReason;
use crate::id::Addr;
use crate::membership::peers::readiness::NotReady;
use crate::time::Time;
use crate::util::log_backoff::Trouble;

const NOT_READY: &str = "not ready, and no child starts here";
const FOUNDING_HINT: &str =
    "to found a new cluster on purpose, start the node once with `--set first_start=true` (`HubConfig::first_start`)";
const NAME_HINT: &str = "another process has this node's name: give this node another name, or stop that process";

/// How long the look-up of an address to join may take before a warning is logged.
const SLOW_LOOK_UP: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct SearchLog {
    /// The latest obstacle, and since when the obstacle has held up a hub.
    latest_obstacle: Option<(NotReady, Time)>,
    obstacle_backoff: Trouble,
    extension_backoff: Trouble,
}

impl SearchLog {
    pub(crate) fn log_extension(&mut self, now: Time, cause: &SearchReason) {
        let (addr, why) = match cause {
            SearchReason::BrokenLink(addr) => (addr, "a node answers, but the link to it breaks"),
            SearchReason::LostMember(addr) => (addr, "a member was lost before this node had its registry"),
            _ => return crate::util::log::debug!(doubt = ?cause, "the search for the cluster goes on"),
        };

        if self.extension_backoff.happened(now).is_some() {
            let hint = "check that node, the network and any proxy in between";
            crate::util::log::warn!(%addr, reason = NotReady::Joining.code(), "{NOT_READY}: {why}: {hint}; {FOUNDING_HINT}");
        }
    }

    pub(crate) fn log_obstacle(&mut self, now: Time, why: NotReady, addr: &Addr, is_name_taken: bool) {
        if self.latest_obstacle.take_if(|(latest, _)| *latest != why).is_some() {
            self.obstacle_backoff = Trouble::default();
        }

        let (_, since) = *self.latest_obstacle.get_or_insert((why, now));
        let is_early = why == NotReady::LookingUp && now.since(since) < SLOW_LOOK_UP;
        if !is_early && self.obstacle_backoff.happened(now).is_some() {
            let hint = match why {
                // A second cluster would not mend a duplicate name.
                NotReady::Rejected if is_name_taken => NAME_HINT.into(),
                // The general hint guesses at causes, whereas the failed handshake has logged its own.
                NotReady::Rejected => format!("an earlier warning about this address has the cause; {FOUNDING_HINT}"),
                _ => why.search_hint().unwrap_or_default().into(),
            };
            crate::util::log::warn!(%addr, reason = why.code(), "{NOT_READY}: {why}: {hint}");
        }
    }
}

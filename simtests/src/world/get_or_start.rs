//! Cancels get-or-start requests, and counts their outcomes and races, to show that a sweep over many seeds covers each
//! case.

use process_hub_core::driver::{Effect, Packet, Reply};
use process_hub_core::id::ChildId;
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::request::{GetOrStartError, GetOrStartOutcome};

use super::World;
use super::host::Arrival;
use crate::base::HostId;

impl World {
    /// Cancels the host's latest unanswered get-or-start request for `child`, if there is one.
    pub(super) fn cancel_get_or_start(&mut self, host: HostId, child: &ChildId) {
        if let Some(id) = self.observer.truth.ledger.last_get_or_start(host, child) {
            self.count("getter_cancelled");
            self.arrive(host, Arrival::Cancel { id });
        }
    }

    /// Counts a race: `host` receives a get-or-start request for a child that it does not know, while another host has
    /// an unanswered one for the same child.
    pub(super) fn count_race(&mut self, host: HostId, id: &ChildId) {
        let ledger = &self.observer.truth.ledger;
        let races = (0..self.hosts.len()).any(|other| other != host && ledger.has_get_or_start(other, id));
        if !races || ledger.listed_version(host, id).is_some() {
            return;
        }

        let was_stopped = ledger
            .starts
            .values()
            .any(|start| start.id.as_ref() == Some(id) && start.stopped);
        self.count(if was_stopped { "getters_race_after_stop" } else { "getters_race" });
    }

    /// Counts the replies to get-or-start requests by outcome, and the starts that these requests forward to another
    /// node.
    pub(super) fn count_get_or_start(&mut self, host: HostId, effect: &Effect) {
        let name = match effect {
            Effect::Reply { reply: Reply::GetOrStart(outcome), .. } => match outcome {
                Ok(GetOrStartOutcome::Started) => "getter_started",
                Ok(_) => "getter_found",
                Err(GetOrStartError::OtherKind(..)) => "getter_other_kind",
                Err(GetOrStartError::Timeout(_)) => "getter_timed_out",
                Err(_) => "getter_failed",
            },
            Effect::Send { to, message: Packet(Message::Hub { body: HubMessage::StartOnce { .. }, .. }), .. } => {
                let version = |host: HostId| self.hosts[host].protocols.last();
                let is_mixed = self
                    .host_named(&to.node)
                    .is_some_and(|starter| version(starter) != version(host));
                if is_mixed {
                    "getter_forwards_across_versions"
                } else {
                    "getter_forwards"
                }
            }
            _ => return,
        };
        self.count(name);
    }
}

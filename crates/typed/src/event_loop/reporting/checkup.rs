//! Collects the node's health report, which `process-hub doctor` reads.

use std::time::{Duration, SystemTime};

use process_hub_core::__private::HubExt;
use process_hub_core::{Hub, Time};

use crate::event_loop::Driver;
use crate::observe::checkup::{Checkup, HubCheckup};

impl Driver {
    /// Runs the health checks that are due.
    pub(crate) fn check_health(&mut self, now: Time) {
        self.children.inspect(now, &self.node);
        if self.missing_peers.next_check_at <= now {
            self.check_peers(now);
        }
    }

    pub(crate) fn checkup(&mut self, now: Time) -> Checkup {
        self.check_peers(now);
        Checkup {
            clock: SystemTime::UNIX_EPOCH + Duration::from_millis(self.shared.runtime.wall_clock_ms()),
            certificate: self.dialler.certificate_validity(),
            joins: !self.seeds.is_empty(),
            join_addresses: self.seeds.clone(),
            silent_address: self.node.silent_address().cloned(),
            has_previous_cookie: self.dialler.has_previous_cookie(),
            has_weak_cookie: self.dialler.has_weak_cookie(),
            has_data_dir: self.shared.has_store,
            stalls: self.journal.stalls.count,
            longest_stall: self.journal.stalls.longest,
            hubs: self.node.hubs().map(|hub| self.hub_checkup(now, hub)).collect(),
        }
    }

    fn hub_checkup(&self, now: Time, hub: &Hub) -> HubCheckup {
        let id = &hub.config().id;
        let counts = self.journal.counts(id);
        let saves = self.saver.as_ref().and_then(|saver| saver.stats(id, now));
        let (down_children, down_child) = self.journal.down_children(id);
        let mut protocols = hub.protocols();
        for node in hub.remembered_nodes() {
            _ = protocols.entry(node.clone()).or_insert(0);
        }

        HubCheckup {
            id: id.clone(),
            locks: counts.quorum_losses,
            lost_states: counts.lost_states,
            duplicates: counts.duplicates,
            down_children,
            down_child: down_child.cloned(),
            unsaved: saves.map_or(Duration::ZERO, |saves| saves.unsaved_for),
            crowded: hub.crowded().map(|crowded| crowded.to_string()),
            many_forgotten: hub.many_forgotten(),
            protocols,
        }
    }
}

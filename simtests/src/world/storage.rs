//! Connects each host's disk to its node and to the oracles.

use process_hub_core::driver::{Input, Request};
use process_hub_core::saved::SavedState;

use super::World;
use super::context::context;
use super::host::{Arrival, Host};
use crate::base::HostId;
use crate::oracles::seen::Seen;

impl World {
    /// In runs with disks, passes the stored state to a node that is about to open its hub.
    pub(super) fn mount_disk(&mut self, host: HostId) {
        if let Err(text) = self.hosts[host].disk.mount(context!(self)) {
            self.observer.fail("ROBUST", self.now, text);
        }
        self.observer.truth.saves_states = self.has_disks;

        if self.has_disks {
            let last = self.hosts[host].disk.read_state().map(Box::new);
            self.step(host, Input::Disk { hub: self.hub_id().clone(), last });
        }
    }

    pub(crate) fn wipe(&mut self, host: HostId) {
        self.hosts[host].disk.wipe();
    }

    pub(crate) fn save(&mut self, host: HostId) {
        self.begin_save(host, self.slow_disks);
    }

    /// Saves a host's declared children. If the save `is_gradual`, the node keeps running meanwhile.
    pub(super) fn begin_save(&mut self, host: HostId, is_gradual: bool) {
        let Host { disk, process, .. } = &mut self.hosts[host];
        if disk.begin_save(context!(self), process.as_ref().and_then(|it| it.node.hub(&self.config.hub.id))) {
            self.notify_oracles(&Seen::Saving { host });
            self.continue_save(host, is_gradual);
        }
    }

    pub(super) fn continue_save(&mut self, host: HostId, is_gradual: bool) {
        let Host { disk, process, .. } = &mut self.hosts[host];
        match disk.write(context!(self), process.as_ref().and_then(|it| it.node.hub(&self.config.hub.id)), is_gradual) {
            Ok(true) => self.notify_oracles(&Seen::Saved { host }),
            Ok(false) => {}
            Err(text) => self.observer.fail("ROBUST", self.now, text),
        }
    }

    /// Passes the node its remaining saved parts. With slow disks, timers and urgent messages are handled between
    /// parts, as in the real driver.
    pub(super) fn restore(&mut self, host: HostId) {
        while let Some(part) = self.hosts[host].disk.read_part() {
            let is_last = part.is_last();
            let request = Request::Restore { hub: self.hub_id().clone(), part: Box::new(part) };
            self.count("restored");

            // If disks must be up to date, a process saves whenever it ends, and so needs its restore at once.
            if !self.slow_disks || !self.disks_lag {
                self.request(host, request);
                continue;
            }

            let id = self.next_request_id();
            self.step(host, Input::Request { id, request });
            if !is_last {
                return self.hosts[host].disk.schedule_read(context!(self));
            }

            self.wake_at(host, self.now);
        }
    }

    pub(super) fn persist(&mut self, host: HostId, number: u64, state: &SavedState) {
        if let Err(text) = self.hosts[host].disk.persist(context!(self), number, state) {
            self.observer.fail("ROBUST", self.now, text);
        }
    }

    pub(super) fn persist_due(&mut self, host: HostId) {
        let Some((number, state)) = self.hosts[host].disk.finish_write(context!(self)) else { return };
        self.notify_oracles(&Seen::StatePersisted { host, promises: state.promised() });
        self.arrive(host, Arrival::Persisted { number });
    }

    pub(super) fn back_up(&mut self, host: HostId) {
        self.hosts[host].disk.back_up();
        self.notify_oracles(&Seen::BackedUp { host });
    }

    /// Crashes a host, and restarts it from its backup, if it has one.
    pub(super) fn restore_backup(&mut self, host: HostId) {
        if self.hosts[host].disk.has_backup() {
            let hosts = &self.observer.truth.hosts;
            let is_known = self
                .member(host)
                .is_some_and(|it| hosts.iter().all(|other| other.view.contains(&it)));
            self.end_process(host, false);
            self.hosts[host].disk.restore_backup(context!(self), is_known);
            self.observer.truth.has_disks = false;
            self.notify_oracles(&Seen::BackupRestored { host });
            self.boot(host, false);
        }
    }
}

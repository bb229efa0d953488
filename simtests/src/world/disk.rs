//! Simulated disks, which keep the declared children across restarts.

use std::collections::VecDeque;

use process_hub_core::driver::{Input, Request};
use process_hub_core::saved::{SavedPart, Saving};

use super::World;
use super::event::Event;
use super::moment::Moment;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;
use crate::oracles::seen::Seen;

/// The range of times to write one part or to commit the save, in microseconds. It allows for a busy disk.
const WRITE_TIMES: (u64, u64) = (1_000, 1_000_000);
/// The range of times to restore one part of a save, in microseconds.
const READ_TIMES: (u64, u64) = (10, 5_000);

/// A save in progress. It replaces the previous save only once it is complete.
#[derive(Debug)]
pub(crate) struct PendingSave {
    saving: Saving,
    /// The fingerprint of the state being saved.
    fingerprint: u64,
    parts: Vec<SavedPart>,
}

impl World {
    /// Starts to save a host's declared children if they have changed since this incarnation's last save, as the real
    /// driver does. With slow disks the node keeps running during the save.
    pub(crate) fn save(&mut self, host: HostId) {
        if self.begin_saving(host) {
            self.write(host);
        }
    }

    /// On an orderly exit: finishes the save in progress, then saves any later changes.
    pub(super) fn save_on_exit(&mut self, host: HostId) {
        while self.write_part(host) {}
        if self.begin_saving(host) {
            while self.write_part(host) {}
        }
    }

    /// Discards the save in progress when a host's process ends.
    pub(super) fn abort_save(&mut self, host: HostId) {
        let Some(unfinished) = self.hosts[host].pending_save.take() else { return };
        let is_whole = unfinished.parts.last().is_some_and(SavedPart::is_last);
        self.count(if is_whole { "save_not_put_in_place" } else { "save_cut_short" });
    }

    fn begin_saving(&mut self, host: HostId) -> bool {
        // Only one save runs at a time, and none before the restore is complete.
        if self.is_restoring(host) || self.hosts[host].pending_save.is_some() {
            self.count("saves_already");
            return false;
        }
        // Sometimes fail the save, as a full or failing disk would. The disk then keeps the previous save.
        let rate = self.disk_failure_rate / 4;
        if !self.healed && self.dice.roll_for(QuirkKind::SaveFails, rate, Occasion::Save, host, "").is_some() {
            self.count("save_failed");
            return false;
        }
        let Some(hub) = self.hub(host) else { return false };
        let print = hub.saved_print();
        if self.hosts[host].last_save == Some((self.hosts[host].incarnation, print)) {
            self.count("nothing_to_save");
            return false;
        }
        let saving = hub.begin_saving();
        self.hosts[host].pending_save = Some(PendingSave { saving, fingerprint: print, parts: Vec::new() });
        self.notify_oracles(&Seen::Saving { host });
        true
    }

    /// Writes the remaining parts. A slow disk writes one and schedules the next.
    fn write(&mut self, host: HostId) {
        while self.write_part(host) {
            if self.slow_disks {
                if self.want_moments {
                    self.moments.push((host, Moment::Part));
                }
                let incarnation = self.hosts[host].incarnation;
                let wait = self.dice.roll(Occasion::Part, host, "").span(WRITE_TIMES.0, WRITE_TIMES.1);
                return self.queue.push(self.now + wait, Event::Save { host, incarnation });
            }
        }
    }

    pub(super) fn save_due(&mut self, host: HostId, incarnation: u32) {
        if !self.is_up(host) || self.hosts[host].incarnation != incarnation {
            return;
        }
        let busy_until = self.hosts[host].busy_until;
        if busy_until > self.now {
            return self.queue.push(busy_until, Event::Save { host, incarnation });
        }
        self.write(host);
    }

    /// Writes the next part, or commits the save after the last one. Returns whether there is more to do.
    fn write_part(&mut self, host: HostId) -> bool {
        let Some(mut unfinished) = self.hosts[host].pending_save.take() else { return false };
        // Stop saving if the node has left the hub.
        let Some(hub) = self.hub(host) else { return false };
        if let Some(part) = hub.save_part(&mut unfinished.saving) {
            if !unfinished.parts.last().map_or(part.is_first(), |before| part.follows(before)) {
                self.observer.fail("ROBUST", self.now, "a saved part does not follow the one before it".to_owned());
            }
            unfinished.parts.push(part);
            self.hosts[host].pending_save = Some(unfinished);
            return true;
        }
        let disk = unfinished.parts.iter().map(|part| {
            let mut bytes = Vec::new();
            match part.encode(&mut bytes) {
                Ok(()) => bytes,
                Err(error) => unreachable!("whatever is declared has an encoding: {error}"),
            }
        });
        self.hosts[host].disk = disk.collect();
        self.hosts[host].last_save = Some((self.hosts[host].incarnation, unfinished.fingerprint));
        self.count("saved");
        self.notify_oracles(&Seen::Saved { host });
        if self.slow_disks && self.want_moments {
            // Let a waiting fault crash the host now. The parts of this save date from different times, and the run
            // should test a restore from such a save before the next save replaces it.
            self.moments.push((host, Moment::Part));
        }
        false
    }

    /// Called before a node starts. Draws whether the host's disk has failed, and if so erases it, so that the node
    /// starts without saved data.
    pub(super) fn maybe_fail_disk(&mut self, host: HostId) {
        if self.has_failed(host) {
            self.wipe(host);
        }
    }

    pub(crate) fn wipe(&mut self, host: HostId) {
        let this = &mut self.hosts[host];
        (this.disk, this.last_save, this.state.stored) = (Vec::new(), None, None);
    }

    /// Restores a node from its disk. With slow disks, timers and urgent messages are handled between parts, as in the
    /// real driver.
    pub(super) fn restore(&mut self, host: HostId) {
        let parts: VecDeque<_> = self.hosts[host].disk.iter().cloned().collect();
        if let Some(process) = &mut self.hosts[host].process {
            process.to_restore = parts;
        }
        self.restore_part(host);
    }

    fn restore_part(&mut self, host: HostId) {
        let next = |world: &mut Self| world.hosts[host].process.as_mut()?.to_restore.pop_front();
        while let Some(bytes) = next(self) {
            let part = match SavedPart::decode(&bytes) {
                Ok(part) => Box::new(part),
                Err(error) => unreachable!("what was encoded is read back: {error}"),
            };
            let (hub, is_last) = (self.hub_id().clone(), part.is_last());
            let request = Request::Restore { hub, part };
            self.count("restored");
            // Restore gradually only if disks are both slow and allowed to be out of date. If disks must be up to date,
            // a process saves whenever it ends, and it can do so only once its restore is complete.
            if !self.slow_disks || !self.disks_lag {
                self.request(host, request);
                continue;
            }
            let id = self.next_request_id();
            self.step(host, Input::Request { id, request });
            if !is_last {
                let incarnation = self.hosts[host].incarnation;
                let wait = self.dice.roll(Occasion::Part, host, "").span(READ_TIMES.0, READ_TIMES.1);
                return self.queue.push(self.now + wait, Event::Restore { host, incarnation });
            }
            self.wake_at(host, self.now);
        }
    }

    pub(super) fn restore_due(&mut self, host: HostId, incarnation: u32) {
        if !self.is_up(host) || self.hosts[host].incarnation != incarnation {
            return;
        }
        let busy_until = self.hosts[host].busy_until;
        if busy_until > self.now {
            return self.queue.push(busy_until, Event::Restore { host, incarnation });
        }
        self.count("restored_by_and_by");
        self.restore_part(host);
    }

    /// Whether a host still has parts to restore.
    pub(super) fn is_restoring(&self, host: HostId) -> bool {
        self.hosts[host].process.as_ref().is_some_and(|process| !process.to_restore.is_empty())
    }

    /// Draws whether the saved data is lost, truncated or corrupted. A real driver detects that by checksum. Decoding
    /// the damaged bytes anyway must give a value or a non-empty error, and never panic.
    fn has_failed(&mut self, host: HostId) -> bool {
        let parts = self.hosts[host].disk.len();
        if self.healed || parts == 0 {
            return false;
        }
        let Some(mut roll) = self.dice.roll_for(QuirkKind::DiskFails, self.disk_failure_rate, Occasion::Boot, host, "")
        else {
            return false;
        };
        self.count("disk_failed");
        let mut bytes = self.hosts[host].disk[roll.below(parts)].clone();
        let at = roll.below(bytes.len());
        bytes[at] ^= 1 << roll.below(8);
        bytes.truncate(if roll.coin() { at + 1 } else { bytes.len() });
        if let Err(error) = SavedPart::decode(&bytes)
            && error.to_string().is_empty()
        {
            self.observer.fail("ROBUST", self.now, "an error without words".to_owned());
        }
        true
    }
}

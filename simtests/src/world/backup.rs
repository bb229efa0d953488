//! Backups of a host's data directory, and restarts from them.

use super::World;
use crate::base::HostId;
use crate::oracles::seen::Seen;

/// A copy of a host's data directory.
#[derive(Debug)]
pub(crate) struct Backup {
    /// The incarnation that ran, or had last run, when the copy was made.
    incarnation: u32,
    disk: Vec<Vec<u8>>,
    state: Option<Vec<u8>>,
}

impl World {
    pub(super) fn back_up(&mut self, host: HostId) {
        let this = &mut self.hosts[host];
        this.backup =
            Some(Backup { incarnation: this.incarnation, disk: this.disk.clone(), state: this.state.stored.clone() });
        self.notify_oracles(&Seen::BackedUp { host });
    }

    /// Crashes a host, and restarts it from its backup. The state file is deleted, as the manual demands, unless the
    /// core promises to notice that it is old: all other hosts know a later incarnation.
    pub(super) fn restore_backup(&mut self, host: HostId) {
        let Some(backup) = self.hosts[host].backup.take() else { return };
        let member = self.member(host);
        let knows_it =
            |other: HostId| member.as_ref().is_some_and(|it| self.observer.truth.hosts[other].view.contains(it));
        let is_noticed = backup.incarnation < self.hosts[host].incarnation && (0..self.hosts.len()).all(knows_it);
        self.count(if is_noticed { "backup_with_state" } else { "backup_restored" });
        self.end_process(host, false);
        let this = &mut self.hosts[host];
        (this.disk, this.last_save, this.state.stored) = (backup.disk, None, backup.state.filter(|_| is_noticed));
        self.observer.truth.has_disks = false;
        self.notify_oracles(&Seen::BackupRestored { host });
        self.boot(host, false);
    }
}

//! A host's disk, which keeps the declared children and the state file across restarts, and its backup.

mod state_file;

use std::collections::VecDeque;

use process_hub_core::__private::files;
use process_hub_core::Hub;
use process_hub_core::saved::{SavedPart, Saving, apply_changes};

use super::context::Context;
use super::event::{Event, Task};
use super::moment::Moment;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;

/// The range of times to write one part or to commit the save, in microseconds. It allows for a busy disk.
const WRITE_TIMES: (u64, u64) = (1_000, 1_000_000);
/// The range of times to restore one part of a save, in microseconds.
const READ_TIMES: (u64, u64) = (10, 5_000);

/// A save in progress. It replaces the previous save only once it is complete.
#[derive(Debug)]
struct PendingSave {
    saving: Saving,
    /// The fingerprint of the state being saved.
    fingerprint: u64,
    parts: Vec<SavedPart>,
}

/// The data directory.
#[derive(Clone, Debug, Default)]
struct Files {
    /// The encoded parts of the last snapshot that was completed, and of the changes since.
    parts: Vec<Vec<u8>>,
    state: Option<Vec<u8>>,
}

impl Files {
    fn snapshot(&self) -> Vec<SavedPart> {
        let decode = |bytes: &Vec<u8>| {
            SavedPart::decode(bytes).unwrap_or_else(|error| unreachable!("an encoded part decodes: {error}"))
        };
        apply_changes(self.parts.iter().map(decode).collect())
    }

    fn append(&mut self, part: &SavedPart) {
        let mut bytes = Vec::new();
        part.encode(&mut bytes)
            .unwrap_or_else(|error| unreachable!("a declared child has an encoding: {error}"));
        self.parts.push(bytes);
    }
}

/// An `Err` of a method describes a defect of the core.
#[derive(Debug, Default)]
pub(super) struct Disk {
    host: HostId,
    incarnation: u32,
    files: Files,
    /// A copy of the files, with the incarnation that ran, or had last run, when the copy was made.
    backup: Option<(u32, Files)>,
    /// This incarnation's last save, with its fingerprint.
    last_save: Option<(u64, Saving)>,
    pending_save: Option<PendingSave>,
    to_restore: VecDeque<SavedPart>,
    writes: state_file::Writes,
}

impl Disk {
    pub(super) fn new(host: HostId) -> Self {
        Self { host, ..Self::default() }
    }

    /// Passes the disk to the host's next incarnation, and erases the disk if it has failed. The shipped reader must
    /// then reject the damaged file.
    pub(super) fn mount(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        self.incarnation += 1;
        self.last_save = None;
        if cx.healed || self.files.parts.is_empty() {
            return Ok(());
        }

        let roll = cx
            .dice
            .roll_for(QuirkKind::DiskFails, cx.disk_failure_rate, Occasion::Boot, self.host, "");
        let Some(mut roll) = roll else { return Ok(()) };

        cx.count("disk_failed");
        let mut file = files::begin_children("cluster").unwrap_or_default();
        for part in self.files.snapshot() {
            files::write_part(&part, &mut file).unwrap_or_default();
        }
        self.wipe();

        let at = roll.below(file.len());
        let was_intact = files::read_children(&file).is_ok();
        file[at] ^= 1 << roll.below(8);
        file.truncate(if roll.below(4) == 0 { at } else { file.len() });

        let is_noticed = was_intact && files::read_children(&file).is_err();
        if is_noticed {
            Ok(())
        } else {
            Err(format!("damage at byte {at} of a saved file goes unnoticed"))
        }
    }

    pub(super) fn wipe(&mut self) {
        self.files = Files::default();
        self.last_save = None;
    }

    /// Abandons the work of a process that ends.
    pub(super) fn interrupt(&mut self, cx: &mut Context<'_>) {
        self.to_restore.clear();
        if let Some(unfinished) = self.pending_save.take() {
            let is_whole = unfinished.parts.last().is_some_and(SavedPart::is_last);
            cx.count(if is_whole { "save_not_put_in_place" } else { "save_cut_short" });
        }
        self.interrupt_write(cx);
    }

    /// Draws whether a write fails, as on a full disk. `key` names the file.
    fn fails_write(&self, cx: &mut Context<'_>, rate: u32, key: &str) -> bool {
        !cx.healed
            && cx
                .dice
                .roll_for(QuirkKind::SaveFails, rate, Occasion::Save, self.host, key)
                .is_some()
    }

    fn schedule(&self, cx: &mut Context<'_>, after: u64, task: Task) {
        cx.schedule(after, Event::Task((self.host, self.incarnation), task));
    }

    /// Begins to save the declared children if they have changed, as the real driver does. Returns whether it has.
    pub(super) fn begin_save(&mut self, cx: &mut Context<'_>, hub: Option<&Hub>) -> bool {
        if self.is_restoring() || self.pending_save.is_some() {
            cx.count("saves_already");
        } else if self.fails_write(cx, cx.disk_failure_rate / 4, "") {
            cx.count("save_failed");
        } else if let Some(hub) = hub {
            let fingerprint = hub.saved_print();
            if self.last_save.as_ref().is_none_or(|(saved, _)| *saved != fingerprint) {
                let saving = match self.last_save.take() {
                    Some((_, last)) => hub.begin_saving_after(&last),
                    None => hub.begin_saving(),
                };
                self.pending_save = Some(PendingSave { saving, fingerprint, parts: Vec::new() });
                return true;
            }
            cx.count("nothing_to_save");
        }

        false
    }

    /// Writes the remaining parts, or only one if `is_gradual`. Returns whether that has completed a save. A node that
    /// has left the hub stops saving.
    pub(super) fn write(&mut self, cx: &mut Context<'_>, hub: Option<&Hub>, is_gradual: bool) -> Result<bool, String> {
        let Some((mut save, hub)) = self.pending_save.take().zip(hub) else { return Ok(false) };
        if cx.slow_disks {
            // Also after the last part: the parts date from different times, and a crash tests their restore.
            cx.offer(self.host, Moment::Part);
        }

        while let Some(part) = hub.save_part(&mut save.saving) {
            if part.is_change() {
                cx.count("change_appended");
                self.files.append(&part);
            } else if save.parts.last().map_or(part.is_first(), |before| part.follows(before)) {
                save.parts.push(part);
            } else {
                return Err("a saved part does not follow the one before it".to_owned());
            }

            if is_gradual {
                self.pending_save = Some(save);
                let wait = cx.dice.roll(Occasion::Part, self.host, "").span(WRITE_TIMES.0, WRITE_TIMES.1);
                self.schedule(cx, wait, Task::Save);
                return Ok(false);
            }
        }

        if !save.saving.is_change() {
            self.files.parts.clear();
        }
        for part in &save.parts {
            self.files.append(part);
        }

        self.last_save = Some((save.fingerprint, save.saving));
        cx.count("saved");
        Ok(true)
    }

    pub(super) fn begin_restore(&mut self) {
        self.to_restore = self.files.snapshot().into();
    }

    pub(super) fn is_restoring(&self) -> bool {
        !self.to_restore.is_empty()
    }

    pub(super) fn read_part(&mut self) -> Option<SavedPart> {
        self.to_restore.pop_front()
    }

    pub(super) fn schedule_read(&self, cx: &mut Context<'_>) {
        let wait = cx.dice.roll(Occasion::Part, self.host, "").span(READ_TIMES.0, READ_TIMES.1);
        self.schedule(cx, wait, Task::Restore);
    }

    pub(super) fn back_up(&mut self) {
        self.backup = Some((self.incarnation, self.files.clone()));
    }

    pub(super) fn has_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Replaces the files by their backup. The state file is deleted, as the manual demands, unless the core promises
    /// to notice that it is old: the last incarnation is a later one, and `is_known` to all hosts.
    pub(super) fn restore_backup(&mut self, cx: &mut Context<'_>, is_known: bool) {
        let Some((incarnation, Files { parts, state })) = self.backup.take() else { return };
        let is_noticed = incarnation < self.incarnation && is_known;
        cx.count(if is_noticed { "backup_with_state" } else { "backup_restored" });
        self.files = Files { parts, state: state.filter(|_| is_noticed) };
        self.last_save = None;
    }
}

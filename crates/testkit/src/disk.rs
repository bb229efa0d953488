//! The simulated disk on which a node saves each hub's declared children and its `SavedState` (the decisions of
//! operators).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};

use process_hub_typed::core::id::{ChildId, HubId};
use process_hub_typed::core::saved::apply_changes;
use process_hub_typed::saved::{Outcome, SavedPart, SavedState, SavedStateStore, SavedStore, StateWrite};

use crate::gate::Gate;
use crate::world::lock;

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    /// Simulates a full disk: while this gate is closed, every write fails.
    pub(crate) full: Arc<Gate>,
    files: Arc<Mutex<BTreeMap<HubId, File>>>,
}

#[derive(Debug, Default)]
struct File {
    complete: Vec<SavedPart>,
    partial: Vec<SavedPart>,
    failed: bool,
    state: Option<SavedState>,
}

impl Disk {
    pub(crate) fn wipe(&self) {
        lock(&self.files).clear();
    }

    pub(crate) fn children(&self, hub: &HubId) -> BTreeSet<ChildId> {
        apply_changes(self.load(hub))
            .iter()
            .flat_map(SavedPart::children)
            .map(|spec| spec.id.clone())
            .collect()
    }
}

impl SavedStore for Disk {
    fn load(&self, hub: &HubId) -> Vec<SavedPart> {
        lock(&self.files).get(hub).map(|file| file.complete.clone()).unwrap_or_default()
    }

    fn save(&self, part: Box<SavedPart>) -> Result<(), Box<SavedPart>> {
        let mut files = lock(&self.files);
        let file = files.entry(part.hub().clone()).or_default();
        if part.is_first() {
            file.partial = Vec::new();
            file.failed = false;
        }
        file.failed |= self.full.is_closed();

        if part.is_change() {
            file.complete.extend((!file.failed).then_some(*part));
            return Ok(());
        }

        let last = part.is_last();
        file.partial.push(*part);
        if last && !file.failed {
            file.complete = std::mem::take(&mut file.partial);
        }

        Ok(())
    }

    fn appends(&self) -> bool {
        true
    }

    fn outcome(&self, hub: &HubId) -> Outcome {
        if lock(&self.files).get(hub).is_some_and(|file| file.failed) {
            Outcome::Lost
        } else {
            Outcome::Written
        }
    }

    fn states(&self) -> Option<&dyn SavedStateStore> {
        Some(self)
    }
}

impl SavedStateStore for Disk {
    fn load_state(&self, hub: &HubId) -> Option<SavedState> {
        lock(&self.files).get(hub)?.state.clone()
    }

    fn save_state(&self, write: StateWrite) {
        if self.full.is_closed() {
            return write.finish(Err(io::ErrorKind::StorageFull.into()));
        }
        lock(&self.files).entry(write.state().hub().clone()).or_default().state = Some(write.state().clone());
        write.finish(Ok(()));
    }
}

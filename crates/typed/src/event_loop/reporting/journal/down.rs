//! Finds the children that should be running but run on no node. A child counts only if two scans (passes) in a row
//! find it not running, which leaves out children that are merely starting or moving.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::ChildId;

use crate::shared::view::{ReadView, SHARDS};

/// The number of steps into which a scan of all children is split, so that no step delays the driver, even with a
/// million children.
const STEPS: usize = 8;
const STEP_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct DownScan {
    next_step_at: Time,
    step: usize,
    parts: [ScanPart; STEPS],
}

/// The result of one step of the scan for children that are not running.
#[derive(Debug, Default)]
struct ScanPart {
    /// The hashes of the children that ran nowhere, sorted.
    down_hashes: Vec<u64>,
    /// `still_down` is how many of the children in `down_hashes` also ran nowhere in the previous scan. `first` is the
    /// one among them whose name sorts first.
    still_down: usize,
    first: Option<ChildId>,
}

impl DownScan {
    pub(super) fn scan_if_due(&mut self, now: Time, view: &ReadView) {
        if now < self.next_step_at {
            return;
        }

        // Discard the results while the hub is locked: the node then cannot know where children run.
        if view.is_locked() {
            *self = Self::default();
            return;
        }

        self.next_step_at = now + STEP_PERIOD;
        self.step = (self.step + 1) % STEPS;

        let before = &self.parts[self.step].down_hashes;
        let mut part = ScanPart::default();
        view.for_each_down((self.step..SHARDS).step_by(STEPS), |id, hash| {
            part.down_hashes.push(hash);
            if before.binary_search(&hash).is_ok() {
                part.still_down += 1;
                if part.first.as_ref().is_none_or(|first| id < first) {
                    part.first = Some(id.clone());
                }
            }
        });

        part.down_hashes.sort_unstable();
        self.parts[self.step] = part;
    }

    /// How many children are down, and the first by name.
    pub(super) fn summary(&self) -> (usize, Option<&ChildId>) {
        let count = self.parts.iter().map(|part| part.still_down).sum();
        (count, self.parts.iter().filter_map(|part| part.first.as_ref()).min())
    }
}

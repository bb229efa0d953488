//! Finds the children that should be running but run on no node. A child counts only if two scans (passes) in a row
//! find it not running, which leaves out children that are merely starting or moving.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::ChildId;

use crate::view::{ReadView, SHARDS};

/// The number of steps into which a scan of all children is split, so that no step delays the driver, even with a
/// million children.
const STEPS: usize = 8;
const STEP_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Down {
    next: Time,
    step: usize,
    parts: [Part; STEPS],
}

/// The result of one step of the scan for children that are not running.
#[derive(Debug, Default)]
struct Part {
    /// The hashes of the children that ran nowhere, sorted.
    seen: Vec<u64>,
    /// `lasting` is how many of the children in `seen` also ran nowhere in the previous scan. `first` is the one among
    /// them whose name sorts first.
    lasting: usize,
    first: Option<ChildId>,
}

impl Down {
    pub(super) fn look(&mut self, now: Time, view: &ReadView) {
        if now < self.next {
            return;
        }
        // Discard the results while the hub is locked (has no quorum): the node then cannot know where children run.
        if view.is_locked() {
            *self = Self::default();
            return;
        }
        (self.next, self.step) = (now + STEP_EVERY, (self.step + 1) % STEPS);
        let (before, mut part) = (&self.parts[self.step].seen, Part::default());
        view.each_down((self.step..SHARDS).step_by(STEPS), |id, hash| {
            part.seen.push(hash);
            if before.binary_search(&hash).is_ok() {
                part.lasting += 1;
                if part.first.as_ref().is_none_or(|first| id < first) {
                    part.first = Some(id.clone());
                }
            }
        });
        part.seen.sort_unstable();
        self.parts[self.step] = part;
    }

    /// How many children are down, and the first by name.
    pub(super) fn found(&self) -> (usize, Option<&ChildId>) {
        let count = self.parts.iter().map(|part| part.lasting).sum();
        (count, self.parts.iter().filter_map(|part| part.first.as_ref()).min())
    }
}

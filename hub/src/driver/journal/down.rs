//! Finds the declared children that run nowhere. A child counts only if it ran nowhere in two passes in a row, which
//! leaves out children that are merely starting or moving.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::ChildId;

use crate::view::{ReadView, SHARDS};

/// A pass has this many steps, so that none of them delays the driver, even with a million children.
const STEPS: usize = 8;
const STEP_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Down {
    next: Time,
    step: usize,
    parts: [Part; STEPS],
}

/// The result of one step.
#[derive(Debug, Default)]
struct Part {
    /// The hashes of the children that ran nowhere, sorted.
    seen: Vec<u64>,
    /// How many of those children also ran nowhere in the previous pass, and the first of them by name.
    lasting: usize,
    first: Option<ChildId>,
}

impl Down {
    pub(super) fn look(&mut self, now: Time, view: &ReadView) {
        if now < self.next {
            return;
        }
        // A locked node cannot know where children run.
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

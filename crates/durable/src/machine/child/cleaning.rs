//! Removes the rows that are no longer needed: trimmed entries of logs, earlier generations, ended events, and
//! expired rows. Each step is an ordinary write, which removes a page of them.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use super::Step;
use super::draft::Draft;
use crate::machine::Page;
use crate::record::{ENTRY, LATEST, millis, rows};
use crate::store::Select;

const LONGEST_INTERVAL: Duration = Duration::from_secs(3_600);

impl Step<'_> {
    /// When to remove a row that expires at this time. Rounding up limits the wake-ups, and each shard rounds to other
    /// times, so that they are spread evenly.
    pub(super) fn clean_time_ms(&self, expires_ms: u64) -> u64 {
        let interval = millis(self.kind().keep_keys.min(LONGEST_INTERVAL)).max(1);
        let offset = interval * u64::from(self.address.shard) / 256;
        (expires_ms.min(LATEST).saturating_sub(offset).next_multiple_of(interval) + offset).min(LATEST)
    }
}

impl Draft {
    /// Whether entries that were trimmed from logs still have rows.
    pub(super) fn has_trimmed(&self) -> bool {
        self.record.rows.logs.values().any(|bounds| bounds.cleaned < bounds.first)
    }

    /// Adds the removal of some of those rows to the write that begins: a page more than the write appends, so that a
    /// busy log cannot outgrow its trimming. Their keys are known, so this needs no read.
    pub(super) fn remove_trimmed(&mut self, step: &Step<'_>) {
        let index = &mut self.record.upkeep().rows;
        let most = step.sizes().page + self.layers.appended();
        let mut names = Vec::new();
        for (log, bounds) in &mut index.logs {
            let end = bounds.first.min(bounds.cleaned.saturating_add((most - names.len()) as u64));
            names.extend((bounds.cleaned..end).map(|number| rows::log_key(log, number)));
            bounds.cleaned = bounds.cleaned.max(end);
        }

        for key in names.iter().filter_map(|name| index.key(name)) {
            self.layers.remove(key);
        }

        if names.len() == most {
            reached!(TrimmedPage);
            index.clean_by(step.expiry_ms());
        }
        self.unwritten_bytes += names.len() * ENTRY;
    }

    /// The rows that the next step of a clean-up must look at.
    pub(super) fn rows_to_clean(&self) -> Select {
        self.record
            .rows
            .garbage()
            .map_or(Select::Expiring, |(_, from, to)| Select::Ascending(from, to))
    }

    /// Takes one step with the page that the store has returned for [`Draft::rows_to_clean`].
    pub(super) fn clean(&mut self, select: &Select, page: Page, step: &Step<'_>) {
        let now_ms = step.expiry_ms();
        let is_current = *select == self.rows_to_clean();
        self.record.change().rows.clean_at_ms = Some(now_ms);

        if *select != Select::Expiring {
            let Page { entries, last } = page.under(select, step.sizes().page, self.layers.changes());
            for entry in entries {
                self.layers.remove(entry.key);
            }

            if is_current
                && last.is_none()
                && let Some((area, ..)) = self.record.rows.garbage()
            {
                self.record.change().rows.garbage_removed(area);
            }
            return;
        }

        let stored = page
            .entries
            .iter()
            .filter_map(|entry| entry.expires_ms)
            .find(|at_ms| *at_ms > now_ms);

        // Rule 31: a row that has changed since the read left may have a later expiry.
        let is_changed = |key| self.layers.changes().any(|layer| layer.contains_key(key));
        let expired = page
            .entries
            .iter()
            .filter(|entry| entry.expires_ms.is_some_and(|at_ms| at_ms <= now_ms));
        let expired = expired.filter(|entry| !is_changed(&entry.key));
        let expired: Vec<_> = expired.map(|entry| entry.key.clone()).collect();
        for key in expired {
            self.layers.remove(key);
        }

        // If trimmed entries remain after this step's write, that write plans the next step.
        if is_current && (page.last.is_none() || stored.is_some()) {
            let changed = self.layers.changes().flat_map(|layer| layer.values().flatten());
            let next = changed.filter_map(|entry| entry.expires_ms).chain(stored).min();
            self.record.change().rows.clean_at_ms = next.map(|at_ms| step.clean_time_ms(at_ms));
        }
    }
}

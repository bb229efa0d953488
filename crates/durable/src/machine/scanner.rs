//! Decides when to scan the store for records of one kind that have work due, such as an alarm. A *pass* reads them
//! page by page, from the oldest.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use process_hub_typed::core::Time;

use super::{Config, Now};
use crate::record::millis;
use crate::store::Due;

/// The delay before a scan after a shard has started, so that shards which start together share one scan.
const AFTER_START: Duration = Duration::from_millis(50);
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// The next page is requested this long before the last record of the previous page is due.
const LEAD_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Scanner {
    /// When the next pass begins; `None` while the node has no shard of the kind.
    next: Option<Time>,
    pass: Option<Pass>,
    is_asking: bool,
    /// Whether a shard has started whose records the current pass does not cover, or the clock has jumped back.
    is_outdated: bool,
    /// The oldest due time that the last pass found, and the wall-clock time of that pass. The second value is `None`
    /// while scans fail.
    oldest: Option<(u64, Option<u64>)>,
}

#[derive(Debug)]
struct Pass {
    began_ms: u64,
    until_ms: u64,
    after: Option<Due>,
}

/// The wall-clock time up to which a pass looks for due records: two scan intervals from now.
pub(super) fn horizon_ms(config: &Config, now: Now) -> u64 {
    now.wall_ms.saturating_add(2 * millis(config.profile.scan_every))
}

impl Scanner {
    pub(super) fn shard_started(&mut self, now: Now) {
        let soon = now.time + AFTER_START;
        self.next = Some(self.next.map_or(soon, |next| next.min(soon)));
        self.is_outdated = true;
    }

    /// A pass waits until its last record is nearly due. After the clock has jumped back, that could take as long as the
    /// jump, and no other record would be found meanwhile.
    pub(super) fn check_clock(&mut self, now: Now) {
        self.is_outdated |= self.pass.as_ref().is_some_and(|pass| now.wall_ms < pass.began_ms);
    }

    pub(super) fn stop(&mut self) {
        self.next = None;
        self.pass = None;
        self.oldest = None;
    }

    /// When the scanner wants its next page.
    pub(super) fn deadline(&self, now: Now) -> Option<Time> {
        if self.is_asking {
            return None;
        }

        let next = self.next?;
        Some(match self.pass.as_ref().and_then(|pass| pass.after.as_ref()) {
            Some(Due(at_ms, _)) if !self.is_outdated => now.reaches(at_ms.saturating_sub(LEAD_MS)),
            _ => next,
        })
    }

    /// Whether the next page may hold a record that was due before `at_ms`.
    pub(super) fn may_find_before(&self, at_ms: u64) -> bool {
        self.is_outdated
            || self
                .pass
                .as_ref()
                .and_then(|pass| pass.after.as_ref())
                .is_none_or(|after| after.0 < at_ms)
    }

    /// The bounds of the page to ask for now, if one is wanted.
    pub(super) fn ask(&mut self, now: Now, config: &Config) -> Option<(u64, Option<Due>)> {
        self.deadline(now).filter(|at| *at <= now.time)?;
        if std::mem::take(&mut self.is_outdated) || self.pass.is_none() {
            // Rule 14: each pass starts from the oldest record, because an instance on another node may have set an
            // alarm for any time since the last pass.
            self.pass = Some(Pass { began_ms: now.wall_ms, until_ms: horizon_ms(config, now), after: None });
            self.next = Some(now.time + config.profile.scan_every);
        }

        self.is_asking = true;
        self.pass.as_ref().map(|pass| (pass.until_ms, pass.after.clone()))
    }

    pub(super) fn scanned(&mut self, now: Now, config: &Config, page: &[Due]) {
        self.is_asking = false;
        let Some(pass) = self.pass.take() else { return };
        if pass.after.is_none() {
            self.oldest = page.first().map(|Due(at_ms, _)| (*at_ms, Some(now.wall_ms)));
        }

        // Rule 18: after a full page, continue with the next. Records that cannot be read stay due, and may fill any
        // number of pages.
        if page.len() >= config.sizes.page {
            self.pass = Some(Pass { after: page.last().cloned(), ..pass });
        }
    }

    pub(super) fn failed(&mut self, now: Now) {
        self.is_asking = false;
        self.pass = None;
        self.next = self.next.map(|_| now.time + AFTER_FAILURE);
        self.oldest = self.oldest.map(|(at_ms, _)| (at_ms, None));
    }

    /// For how long the oldest record had been due at the last pass. It grows while scans fail.
    pub(super) fn overdue_ms(&self, now: Now) -> u64 {
        self.oldest
            .map_or(0, |(at_ms, seen_ms)| seen_ms.unwrap_or(now.wall_ms).saturating_sub(at_ms))
    }
}

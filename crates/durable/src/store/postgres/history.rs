//! The versions that this process knows to be durable. They spare reads a confirmation, and reveal a store that has
//! lost acknowledged writes.

use std::time::{Duration, Instant};

use crate::store::{StoreError, StoreTrouble, Version};

/// How many versions are remembered. A new one displaces the one in its slot.
const SLOTS: usize = 1 << 14;
/// For how long a loss is reported.
const REPORTED: Duration = Duration::from_secs(3_600);
/// The time of a version that has not been replaced.
const NEVER: u64 = u64::MAX;

pub(super) struct History {
    /// Durable versions, each with the value of `writes` at which this process replaced it.
    slots: Vec<Option<(Version, u64)>>,
    /// How many writes the server has acknowledged.
    pub(super) writes: u64,
    /// The store's counter when it was last read or raised.
    pub(super) counter: Counter,
    /// The value of `writes` when the counter was last raised. `None` until then.
    pub(super) counted: Option<u64>,
    loss: Option<(Instant, StoreError)>,
}

/// A record that the nodes raise every few seconds while they write.
#[derive(Clone, Copy, Default)]
pub(super) struct Counter {
    pub(super) value: u64,
    pub(super) version: Option<Version>,
}

fn slot(Version([low, high, ..]): Version) -> usize {
    usize::from(u16::from_le_bytes([low, high])) % SLOTS
}

impl History {
    pub(super) fn new() -> Self {
        Self {
            slots: vec![None; SLOTS],
            writes: 0,
            counter: Counter::default(),
            counted: None,
            loss: None,
        }
    }

    fn replaced_at(&self, version: Version) -> Option<u64> {
        self.slots[slot(version)]
            .filter(|(found, _)| *found == version)
            .map(|(_, at)| at)
    }

    pub(super) fn is_confirmed(&self, version: Version) -> bool {
        self.replaced_at(version).is_some()
    }

    pub(super) fn confirm(&mut self, version: Version) {
        if !self.is_confirmed(version) {
            self.slots[slot(version)] = Some((version, NEVER));
        }
    }

    /// Records an acknowledged write.
    pub(super) fn wrote(&mut self, replaced: Option<Version>, version: Version) {
        self.writes += 1;
        self.confirm(version);
        if let Some(replaced) = replaced {
            self.slots[slot(replaced)] = Some((replaced, self.writes));
        }
    }

    /// Whether `version` had been replaced when `writes` had this value, so that no later read may return it.
    pub(super) fn was_replaced(&self, version: Version, writes: u64) -> bool {
        self.replaced_at(version).is_some_and(|at| at <= writes)
    }

    pub(super) fn report_loss(&mut self, detail: String) {
        let error = StoreError::new(StoreTrouble::Rewound, detail);
        // One failover can affect thousands of children.
        if self.loss.as_ref().is_none_or(|(at, _)| at.elapsed() > Duration::from_secs(60)) {
            crate::log::error!(error = error.to_string(), "acknowledged calls have been undone");
            self.loss = Some((Instant::now(), error));
        }
    }

    pub(super) fn loss(&self) -> Option<StoreError> {
        self.loss
            .as_ref()
            .filter(|(at, _)| at.elapsed() < REPORTED)
            .map(|(_, error)| error.clone())
    }
}

//! The simulated disk of one node. A write takes time and may fail, and a crash leaves the old content or the new.

use core::time::Duration;
use std::collections::BTreeMap;
use std::string::String;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::vec::Vec;

use bytes::Bytes;
use process_hub_core::Time;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::{BoxError, Files};

#[derive(Clone)]
pub(super) struct SimFiles(Arc<Mutex<Storage>>);

pub(super) struct Storage {
    now: Time,
    rng: ChaCha8Rng,
    files: BTreeMap<String, Bytes>,
    /// The writes in progress, each with its end.
    writes: BTreeMap<String, (Time, Bytes)>,
    outcomes: BTreeMap<String, bool>,
    /// Until this time writes fail if `fails` is set, and hang otherwise.
    pub(super) is_bad_until: Time,
    pub(super) fails: bool,
    /// When the driver last took the outcome of a successful write.
    pub(super) succeeded_at: Option<Time>,
}

impl SimFiles {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Storage {
            now: Time::ZERO,
            rng: ChaCha8Rng::seed_from_u64(seed),
            files: BTreeMap::new(),
            writes: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            is_bad_until: Time::ZERO,
            fails: false,
            succeeded_at: None,
        })))
    }

    pub(super) fn storage(&self) -> MutexGuard<'_, Storage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage {
    pub(super) fn due(&self) -> Option<Time> {
        self.writes.values().map(|(end, _)| *end).min()
    }

    pub(super) fn advance(&mut self, now: Time) {
        self.now = now;
        for (name, (end, content)) in self.writes.extract_if(.., |_, (end, _)| *end <= now) {
            let succeeds = !self.fails || self.is_bad_until <= end;
            if succeeds {
                self.files.insert(name.clone(), content);
            }
            self.outcomes.insert(name, succeeds);
        }
    }

    pub(super) fn end_process(&mut self) {
        self.outcomes.clear();
        self.succeeded_at = None;

        for (name, (_, content)) in core::mem::take(&mut self.writes) {
            self.files.extend(self.rng.random::<bool>().then_some((name, content)));
        }
    }
}

impl Files for SimFiles {
    fn read(&mut self, name: &str) -> Result<Option<Vec<u8>>, BoxError> {
        Ok(self.storage().files.get(name).map(|content| content.to_vec()))
    }

    fn replace(&mut self, name: &str, content: Bytes) {
        let mut storage = self.storage();
        let begins = if storage.fails {
            storage.now
        } else {
            storage.now.max(storage.is_bad_until)
        };
        let end = begins + Duration::from_micros(storage.rng.random_range(200..20_000));
        let earlier = storage.writes.insert(name.into(), (end, content));
        assert!(earlier.is_none(), "{name} is written twice at once: wait for `Files::outcome`");
    }

    fn outcome(&mut self, name: &str) -> Option<Result<(), BoxError>> {
        let mut storage = self.storage();
        if !storage.outcomes.remove(name)? {
            return Some(Err("the simulated disk is full".into()));
        }
        storage.succeeded_at = Some(storage.now);
        Some(Ok(()))
    }
}

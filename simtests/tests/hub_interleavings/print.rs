//! Fingerprints of hub states. They ignore absolute time, which keeps the state space finite.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use process_hub_core::{Hub, Time};
use xxhash_rust::xxh3::Xxh3;

/// The model never fires a timer that is further away than this, so its exact time does not matter.
pub(crate) const HORIZON: Duration = Duration::from_secs(60);
/// The greatest age of a timestamp that can still affect a hub's behaviour, in microseconds.
const LOOK_BACK: i64 = 60_000_000;

/// The fingerprint of a hub at `now`. It is equal for states that differ only by a shift of the clock.
pub(crate) fn of_hub(hub: &Hub, now: Time) -> u64 {
    let mut hasher = Relative { now: now.0.cast_signed(), inner: Xxh3::new() };
    hub.hash(&mut hasher);
    hasher.finish()
}

/// The fingerprint of a value that contains no time.
pub(crate) fn of(value: &impl Hash) -> u64 {
    let mut hasher = Xxh3::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Hashes times relative to `now`. The core hashes a [`Time`], and nothing else, as an `i64` to make that possible.
struct Relative {
    now: i64,
    inner: Xxh3,
}

impl Hasher for Relative {
    fn finish(&self) -> u64 {
        self.inner.finish()
    }

    fn write(&mut self, bytes: &[u8]) {
        self.inner.write(bytes);
    }

    fn write_i64(&mut self, time: i64) {
        let ahead = i64::try_from(HORIZON.as_micros()).unwrap_or(i64::MAX);
        let relative = time.saturating_sub(self.now).clamp(-LOOK_BACK, ahead);
        self.inner.write(&relative.to_le_bytes());
    }
}

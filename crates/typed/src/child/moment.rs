//! A reading of the monotonic clock that stays right when its child moves.
//!
//! Each node's clock has its own origin, so a successor shifts the readings in its predecessor's state. Only serde
//! knows where a state has them, and serde passes no context. So the shift reaches it through the thread.

use std::cell::Cell;
use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

use process_hub_core::Time;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

thread_local! {
    /// The microseconds that are added to each moment that this thread decodes.
    static SHIFT: Cell<i64> = const { Cell::new(0) };
    static HAS_WRITTEN: Cell<bool> = const { Cell::new(false) };
}

/// A reading of a node's monotonic clock, from [`Context::now`](crate::Context::now).
///
/// A moment may be part of a [`State`](crate::State), or of a named timer's message. A move converts it to the next
/// node's clock, which makes it later by the flight of one message. In any other message, and in a database, it means
/// nothing: use [`Context::wall_clock`](crate::Context::wall_clock) there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    /// Negative if the moment precedes the origin of this node's clock, as most do on a node that has just started.
    micros: i64,
}

/// A moment is written like a [`Time`], so a state's field can change from that type to this.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Time")]
struct Written(u64);

impl Moment {
    pub(crate) fn of(time: Time) -> Self {
        Self { micros: i64::try_from(time.0).unwrap_or(i64::MAX) }
    }

    /// The time from `earlier` to this moment, or zero if this one is not later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        let micros = self.micros.saturating_sub(earlier.micros);
        Duration::from_micros(u64::try_from(micros).unwrap_or(0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        let span = i64::try_from(span.as_micros()).unwrap_or(i64::MAX);
        Self { micros: self.micros.saturating_add(span) }
    }
}

impl AddAssign<Duration> for Moment {
    fn add_assign(&mut self, span: Duration) {
        *self = *self + span;
    }
}

impl Sub for Moment {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.since(earlier)
    }
}

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        HAS_WRITTEN.set(true);
        Written(self.micros.cast_unsigned()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Moment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Written(micros) = Written::deserialize(deserializer)?;
        Ok(Self { micros: micros.cast_signed().saturating_add(SHIFT.get()) })
    }
}

/// Runs `encode`, and also returns whether it has written a moment.
pub(crate) fn detect<T>(encode: impl FnOnce() -> T) -> (T, bool) {
    let outer = HAS_WRITTEN.replace(false);
    let encoded = encode();
    let has_written = HAS_WRITTEN.get();
    HAS_WRITTEN.set(outer || has_written);
    (encoded, has_written)
}

/// Runs `decode`, and adds `micros` to each moment that it reads.
pub(crate) fn shift<T>(micros: i64, decode: impl FnOnce() -> T) -> T {
    /// A user's `Deserialize` may panic.
    struct Restore(i64);

    impl Drop for Restore {
        fn drop(&mut self) {
            SHIFT.set(self.0);
        }
    }

    let _restore = Restore(SHIFT.replace(micros));
    decode()
}

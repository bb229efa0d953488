//! The limits of an activity over the whole cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How many attempts may begin in a span of time. They are spread evenly, so 60 a minute are the same as one a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Rate(u64);

impl Rate {
    /// This many attempts a second.
    #[must_use]
    pub const fn per_second(attempts: u64) -> Self {
        Self(attempts.saturating_mul(3_600))
    }

    /// This many attempts a minute.
    #[must_use]
    pub const fn per_minute(attempts: u64) -> Self {
        Self(attempts.saturating_mul(60))
    }

    /// This many attempts an hour.
    #[must_use]
    pub const fn per_hour(attempts: u64) -> Self {
        Self(attempts)
    }

    /// The attempts in an hour.
    #[must_use]
    pub const fn hourly(self) -> u64 {
        self.0
    }
}

/// Such as `50/s`, `90/m` or `5/h`.
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            hourly if hourly.is_multiple_of(3_600) => write!(f, "{}/s", hourly / 3_600),
            hourly if hourly.is_multiple_of(60) => write!(f, "{}/m", hourly / 60),
            hourly => write!(f, "{hourly}/h"),
        }
    }
}

/// The limits of an activity over all nodes: see [`Durables::change_limits`](crate::Durables::change_limits).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Limits {
    /// As [`Activity::RATE`](crate::Activity::RATE).
    pub rate: Option<Rate>,
    /// As [`Activity::CONCURRENCY`](crate::Activity::CONCURRENCY).
    pub concurrency: Option<u32>,
    /// Whether no attempt begins. Running ones go on, and [`Activity::RETRY_FOR`](crate::Activity::RETRY_FOR) keeps
    /// passing.
    pub is_paused: bool,
}

impl Limits {
    /// An operator's limits, completed by the activity's own.
    pub(crate) fn or(self, own: Self) -> Self {
        Self {
            rate: self.rate.or(own.rate),
            concurrency: self.concurrency.or(own.concurrency),
            ..self
        }
    }
}

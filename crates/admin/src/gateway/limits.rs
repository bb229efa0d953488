//! Counts requests and streams, in all and for each principal. Nothing waits for room.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use serde::{Deserialize, Deserializer};

use crate::http::error::ApiError;
use crate::server::connections::IDLE_TIMEOUT;

const WARN_EVERY: Duration = Duration::from_secs(60);

/// The limits of a gateway. Begin with the default, and change fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Limits {
    /// The open connections that have shown a token. At the limit, an idle one is closed for each new one. Default 20,000.
    pub connections: usize,
    /// The calls, queries and searches under way. Default 4,000.
    pub requests: usize,
    /// The open event streams. Each takes a connection. Default 16,000.
    pub streams: usize,
    /// How many requests one principal may have, and how many streams. Raise this for a web tier with one token.
    /// Default 100.
    pub per_principal: usize,
    /// How many of a principal's requests may be searches, for which all principals wait in one queue. Default 8.
    pub searches_per_principal: usize,
    /// The size of a request's body. Default 64 KiB.
    pub body_bytes: usize,
    /// How long a stream goes on before [`Gateway::authorize`](super::Gateway::authorize) is asked again. Default 30 s.
    #[serde(skip)]
    pub recheck: Duration,
    /// How long a connection stays open between requests. A proxy must close its idle connections sooner, or it may send
    /// a request just as the gateway closes. Default 120 s. In a file, `idle_seconds`.
    #[serde(rename = "idle_seconds", deserialize_with = "seconds")]
    pub idle: Duration,
}

fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    NonZeroU32::deserialize(from).map(|seconds| Duration::from_secs(seconds.get().into()))
}

impl Limits {
    /// How many connections may be open before they have shown a token. A proxy may open one for each request at once.
    #[doc(hidden)]
    #[must_use]
    pub fn new_connections(&self) -> usize {
        self.requests.min(self.connections).clamp(256, 4_000)
    }
}

impl Default for Limits {
    fn default() -> Self {
        let recheck = Duration::from_secs(30);
        Self {
            connections: 20_000,
            requests: 4_000,
            streams: 16_000,
            per_principal: 100,
            searches_per_principal: 8,
            body_bytes: 64 << 10,
            recheck,
            idle: IDLE_TIMEOUT,
        }
    }
}

/// Keeps clients from flooding the log.
pub(super) struct WarningThrottle(Mutex<Option<Instant>>);

impl WarningThrottle {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    pub(super) fn is_due(&self) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.is_none_or(|at| at.elapsed() >= WARN_EVERY)
            .then(|| *last = Some(Instant::now()))
            .is_some()
    }
}

pub(super) struct Quota {
    name: &'static str,
    max_total: usize,
    per_principal: usize,
    used: Arc<Mutex<Used>>,
    warnings: WarningThrottle,
}

#[derive(Default)]
struct Used {
    total: usize,
    by_principal: HashMap<Arc<str>, usize>,
}

/// One unit of a [`Quota`], until it is dropped.
pub(super) struct Permit(Arc<Mutex<Used>>, Arc<str>);

impl Quota {
    pub(super) fn new(name: &'static str, most: usize, per_principal: usize) -> Self {
        Self {
            name,
            max_total: most,
            per_principal,
            used: Arc::default(),
            warnings: WarningThrottle::new(),
        }
    }

    pub(super) fn used(&self) -> usize {
        self.used.lock().unwrap_or_else(PoisonError::into_inner).total
    }

    pub(super) fn take(&self, principal: &Arc<str>) -> Result<Permit, ApiError> {
        let Self { name, max_total: most, per_principal, .. } = self;
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let refusal = if used.by_principal.get(principal).unwrap_or(&0) >= per_principal {
            let message = format!("this principal has reached its limit of {per_principal} {name}");
            // Error `too_many` (429): the token's principal has used up its
            //   [share of the gateway](limits.md#the-gateway)
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many", message, "keep fewer open at a time")
        } else if used.total >= *most {
            let message = format!("the gateway has reached its limit of {most} {name}");
            ApiError::unavailable("overloaded", message, "try again, or use another gateway")
        } else {
            used.total += 1;
            *used.by_principal.entry(principal.clone()).or_default() += 1;
            return Ok(Permit(self.used.clone(), principal.clone()));
        };

        if self.warnings.is_due() {
            crate::log::warn!(principal = &**principal, error = refusal.to_string(), "the gateway refuses requests");
        }

        Err(refusal)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Self(shared, principal) = &*self;
        let mut used = shared.lock().unwrap_or_else(PoisonError::into_inner);
        used.total -= 1;
        match used.by_principal.get_mut(principal) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(used.by_principal.remove(principal)),
        }
    }
}

//! The activities that move money.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use process_hub::durable::{Activity, ActivityError, Attempt};
use serde::{Deserialize, Serialize};

/// A payment provider. It charges once for each key, and never for a key that was refunded.
pub trait Provider: Send + Sync {
    fn charge<'a>(&'a self, key: &'a str, charge: Charge) -> BoxFuture<'a, Result<(), ActivityError>>;
    fn refund<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), ActivityError>>;
}

pub type Payments = Arc<dyn Provider>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Charge {
    pub card: String,
    pub cents: i64,
}

impl Activity for Charge {
    const NAME: &'static str = "charge";
    const TIMEOUT: Duration = Duration::from_secs(25);
    const AT_ONCE: usize = 5_000;
    type Output = ();

    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        attempt.resource::<Payments>()?.charge(attempt.key(), self).await
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Refund {
    /// The key of the charge.
    pub charge: String,
}

impl Activity for Refund {
    const NAME: &'static str = "refund";
    const RETRY_FOR: Duration = Duration::MAX;
    type Output = ();

    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        attempt.resource::<Payments>()?.refund(&self.charge).await
    }
}

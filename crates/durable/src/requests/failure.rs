//! The result of an activity or ask that has not succeeded, and the failure of one attempt.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why an activity has no output, or an ask no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    kind: FailureKind,
    text: String,
    may_have_taken_effect: bool,
}

/// The class of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FailureKind {
    /// The activity has returned [`ActivityError::rejected`](crate::ActivityError::rejected).
    Rejected,
    /// The last attempt of the activity, or of the asked child's handler, has failed. Or an ask's message was parked or
    /// dropped.
    Failed,
    /// [`Activity::RETRY_FOR`](crate::Activity::RETRY_FOR) or [`Durable::ASK_TIMEOUT`](crate::Durable::ASK_TIMEOUT) has
    /// passed.
    TimedOut,
    /// The child has [cancelled](crate::Turn::cancel) the activity.
    Cancelled,
}

impl Failure {
    /// A failure to pass to a handler in a [test](crate::testing).
    pub fn new(kind: FailureKind, text: impl ToString, may_have_taken_effect: bool) -> Self {
        Self { kind, text: text.to_string(), may_have_taken_effect }
    }

    /// The class of the failure.
    #[must_use]
    pub fn kind(&self) -> FailureKind {
        self.kind
    }

    /// The first 300 bytes of the last attempt's error. Empty if no attempt has failed.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether any attempt may have taken effect, or may still do so. If so, undo the request as if it had succeeded.
    #[must_use]
    pub fn may_have_taken_effect(&self) -> bool {
        self.may_have_taken_effect
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.kind {
            FailureKind::Rejected => "it was rejected",
            FailureKind::Failed => "it has failed",
            FailureKind::TimedOut => "it has timed out",
            FailureKind::Cancelled => "it was cancelled",
        })?;

        if self.may_have_taken_effect {
            f.write_str(", and may have taken effect")?;
        }

        if self.text.is_empty() { Ok(()) } else { write!(f, ": {}", self.text) }
    }
}

impl std::error::Error for Failure {}

/// One attempt of an activity that has failed: see [`Results::failed_attempt`](crate::Results::failed_attempt).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedAttempt {
    key: String,
    number: u32,
    text: String,
    may_have_taken_effect: bool,
}

impl FailedAttempt {
    /// A failed attempt to pass to a handler in a [test](crate::testing).
    pub fn new(key: impl ToString, number: u32, text: impl ToString, may_have_taken_effect: bool) -> Self {
        Self { key: key.to_string(), number, text: text.to_string(), may_have_taken_effect }
    }

    /// The activity's idempotency key, with which the child can [cancel](crate::Turn::cancel) it.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The number of the attempt, from 1.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.number
    }

    /// The first 300 bytes of the attempt's error.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether this attempt may have taken effect, or may still do so.
    #[must_use]
    pub fn may_have_taken_effect(&self) -> bool {
        self.may_have_taken_effect
    }
}

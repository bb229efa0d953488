//! The notice of a failed attempt. It reaches the child's code like a result, but its activity stays pending.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use serde::{Deserialize, Serialize};

use super::{Pending, Schedule};
use crate::requests::FailedAttempt;

/// A failed attempt that the child has yet to handle. The attempt's text is the request's error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Notice {
    pub(crate) number: u32,
    /// Whether this attempt may have taken effect.
    pub(crate) perhaps: bool,
    /// When the handler runs, and how often it has run.
    pub(crate) retry: Schedule,
}

impl Pending {
    /// The schedule of the handler, if the request has a notice or a result for it. Rule 99: the notice comes first.
    pub(crate) fn handling(&self) -> Option<Schedule> {
        self.notice
            .map(|notice| notice.retry)
            .or(self.has_ended().then_some(self.retry))
    }

    /// The schedule of the request's next step.
    pub(crate) fn schedule_mut(&mut self) -> &mut Schedule {
        self.notice.as_mut().map_or(&mut self.retry, |notice| &mut notice.retry)
    }

    pub(crate) fn failed_attempt(&self) -> Option<FailedAttempt> {
        let Notice { number, perhaps, .. } = self.notice?;
        Some(FailedAttempt::new(self.key()?, number, &self.error, perhaps))
    }
}

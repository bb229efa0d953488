//! A child's pending requests: its activities and asks, from the turn that makes one to the turn that handles its result.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;
use process_hub_typed::ChildId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{ENTRY, Notice, Record, Schedule, is_default};
use crate::requests::{Failure, FailureKind};

/// The most bytes of an error in a record.
pub(crate) const BRIEF: usize = 300;

/// The error of a request that an operator has failed. It is stored, and must never change.
const BY_OPERATOR: &str = "an operator has ended it";

/// The error of an attempt whose deadline has passed on a node that lacks the activity. It is stored, and must never change.
const OVERDUE: &str = "its attempt is overdue, and its node lacks the activity";

/// The beginning of an error, for a record.
pub(crate) fn brief(error: &str) -> String {
    error[..error.floor_char_boundary(BRIEF)].to_owned()
}

/// Identifies a request. It is random, so that a result never reaches a later child of the same name.
pub type RequestId = u128;
/// Identifies one attempt of an activity. It is random, since a restore takes the count of attempts back.
pub(crate) type AttemptId = u64;

/// An activity or an ask whose result the child has not handled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pending {
    /// The activity's name, or the kind of the child that is asked.
    pub name: SmolStr,
    /// The encoded activity or message.
    pub request: Bytes,
    pub(crate) target: Target,
    /// When the request was made.
    pub since_ms: u64,
    /// When an ask times out, and from when an activity gets no further attempt.
    pub until_ms: u64,
    pub(crate) stage: Stage,
    /// When the stage ends. Counts the attempts of the activity, and then those of the result's handler.
    pub(crate) retry: Schedule,
    /// Why the last attempt, or the whole request, has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) error: String,
    /// Whether the request may have taken effect although it has not succeeded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) perhaps: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_cancelled: bool,
    /// The node that runs the current attempt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) runner: Option<Runner>,
    /// The deadline of the last attempt that a leave interrupted, or whose runner counted as dead, or 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) abandoned_ms: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) notice: Option<Notice>,
}

/// Identifies an incarnation of a node: the stable hash of `NAME#BOOT`.
pub(crate) type RunnerId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Runner {
    pub(crate) id: RunnerId,
    /// When the child next checks that the runner is alive. The record is due then, so that a new host finds it.
    pub(crate) check_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Target {
    /// An activity, with its idempotency key.
    Outside(SmolStr),
    /// An ask, with the number of its message in the outbox.
    Child(ChildId, u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// An activity waits for the time of its next attempt, or an ask for its reply.
    Waiting,
    /// An activity waits for a permit.
    Queued,
    Running(AttemptId),
    /// The result waits for its handler.
    Ended(Result<Bytes, FailureKind>),
}

impl Pending {
    pub(crate) fn new(name: &str, request: Bytes, target: Target, since_ms: u64, until_ms: u64) -> Self {
        let at_ms = if matches!(target, Target::Child(..)) { until_ms } else { since_ms };
        Self {
            name: name.into(),
            request,
            target,
            since_ms,
            until_ms,
            stage: Stage::Waiting,
            retry: Schedule { at_ms, attempts: 0 },
            error: String::new(),
            perhaps: false,
            is_cancelled: false,
            runner: None,
            abandoned_ms: 0,
            notice: None,
        }
    }

    /// The idempotency key, if this is an activity.
    #[must_use]
    pub fn key(&self) -> Option<&SmolStr> {
        if let Target::Outside(key) = &self.target { Some(key) } else { None }
    }

    /// The child that is asked, if this is an ask.
    #[must_use]
    pub fn asked(&self) -> Option<&ChildId> {
        if let Target::Child(id, _) = &self.target { Some(id) } else { None }
    }

    /// The result, once there is one.
    #[must_use]
    pub fn result(&self) -> Option<Result<Bytes, Failure>> {
        let Stage::Ended(result) = &self.stage else { return None };
        Some(result.clone().map_err(|kind| Failure::new(kind, &self.error, self.perhaps)))
    }

    /// The number of the message whose reply this ask still awaits.
    pub(crate) fn awaited_message(&self) -> Option<u64> {
        if let (Target::Child(_, number), Stage::Waiting) = (&self.target, &self.stage) {
            Some(*number)
        } else {
            None
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Ended(_))
    }

    /// When the child must next look at the request.
    pub(crate) fn due_ms(&self) -> u64 {
        self.runner
            .map_or(u64::MAX, |runner| runner.check_ms)
            .min(self.handling().unwrap_or(self.retry).at_ms)
    }

    /// Lets an activity wait for its next attempt.
    pub(crate) fn wait_until(&mut self, at_ms: u64) {
        self.stage = Stage::Waiting;
        self.retry.at_ms = at_ms;
        self.runner = None;
    }

    pub(crate) fn end(&mut self, result: Result<Bytes, FailureKind>, wall_ms: u64) {
        if result.is_ok() {
            self.error = String::new();
            self.notice = None;
        }

        // Rule 79: an abandoned attempt may still take effect, so the child must not undo the activity yet.
        let at_ms = if result.is_ok() { wall_ms } else { wall_ms.max(self.abandoned_ms) };
        self.stage = Stage::Ended(result);
        self.retry = Schedule { at_ms, attempts: 0 };
        self.runner = None;
    }

    /// Whether an attempt may still land.
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running(_)) && self.error != OVERDUE
    }

    /// Postpones a due activity that this release lacks. The stage stays, so the error shows that an attempt's deadline
    /// has passed. A release that has the activity replaces the error before its next attempt.
    pub(crate) fn postpone_undeclared(&mut self, at_ms: u64) {
        if self.is_running() {
            OVERDUE.clone_into(&mut self.error);
        }
        self.retry.at_ms = at_ms;
    }

    pub(crate) fn fail_by_operator(&mut self, wall_ms: u64) {
        self.error = BY_OPERATOR.to_owned();
        self.perhaps = true;
        self.notice = None;
        self.end(Err(FailureKind::Failed), wall_ms);
    }

    pub(crate) fn is_failed_by_operator(&self) -> bool {
        self.error == BY_OPERATOR
    }

    /// Ends an ask whose deadline has passed. Its message is still delivered.
    pub(crate) fn time_out(&mut self, wall_ms: u64) {
        self.perhaps = true;
        self.end(Err(FailureKind::TimedOut), wall_ms);
    }

    /// By how many bytes an output enlarges a request. Room for an error or a small output is reserved from the start,
    /// so a full record still takes those.
    pub(crate) fn growth(output: &[u8]) -> usize {
        output.len().saturating_sub(BRIEF)
    }

    /// The [`Pending::growth`] from its own output.
    pub(crate) fn output_size(&self) -> usize {
        if let Stage::Ended(Ok(output)) = &self.stage {
            Self::growth(output)
        } else {
            0
        }
    }

    pub(crate) fn size(&self) -> usize {
        let target = self.key().map_or(0, SmolStr::len) + self.asked().map_or(0, |id| id.as_str().len());
        2 * ENTRY + self.name.len() + self.request.len() + target + BRIEF + self.output_size()
    }
}

impl Record {
    pub(crate) fn pending_size(&self) -> usize {
        self.pending.values().map(Pending::size).sum()
    }

    /// Adds a request. An ask awaits the reply to the message that was sent last.
    pub(super) fn add_request(&mut self, id: RequestId, mut pending: Pending) {
        if let Target::Child(_, number) = &mut pending.target {
            *number = self.outbox.next.saturating_sub(1);
        }
        self.pending.insert(id, pending);
    }

    pub(super) fn cancel_activity(&mut self, key: &SmolStr) {
        for it in self.pending.values_mut().filter(|it| it.key() == Some(key)) {
            it.is_cancelled = true;
        }
    }
}

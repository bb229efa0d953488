//! Summaries of a record, for users and operators.

use bytes::Bytes;
use process_hub_typed::ChildId;
use smol_str::SmolStr;

use super::{Pending, Record, RequestId, Schedule, Sent, Stage};
use crate::kind::Durable;

/// A summary of a child's record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordInfo {
    /// The version of its state. `None` if the child was deleted.
    pub state_version: Option<u32>,
    /// Its alarms, by name. Of very many, these are the next 1,000 or fewer.
    pub alarms: Vec<AlarmInfo>,
    /// How many further alarms it has.
    pub unlisted_alarms: u64,
    /// How many callers and `call_once` keys the record remembers, in order to recognise repeated calls. Those that
    /// have moved to rows do not count.
    pub keys: usize,
    /// How many of its messages to other children are unanswered.
    pub unsent: usize,
    /// How many of its messages to other children are parked.
    pub parked: u64,
    /// Its activities and asks whose results it has not handled, the oldest first. Of very many, these are up to 1,000.
    pub pending: Vec<PendingInfo>,
    /// How many further activities and asks it has.
    pub unlisted_pending: u64,
    /// Its size without its rows, as it counts towards the limit of 1 MiB.
    pub bytes: usize,
}

/// An alarm of a child.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AlarmInfo {
    /// Its name.
    pub name: String,
    /// When it fires next, in milliseconds since 1970.
    pub at_ms: u64,
    /// How often it has fired without success.
    pub attempts: u32,
}

/// An activity or an ask of a child.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingInfo {
    /// Its id, for [`Durables::drop_request`](crate::Durables::drop_request).
    pub id: String,
    /// The activity's name, or the kind of the child that is asked.
    pub name: String,
    /// An activity's idempotency key.
    pub key: Option<String>,
    /// The child that is asked.
    pub asked: Option<ChildId>,
    /// `waiting` for a retry or a reply, `queued` behind other attempts, `running`, or `ended` with a result to handle.
    /// It is `failed` while the child has a [`FailedAttempt`](crate::FailedAttempt) to handle.
    pub stage: &'static str,
    /// How many attempts have begun; once it has ended, how often the result's handler has failed.
    pub attempts: u32,
    /// When the child made the request, in milliseconds since 1970.
    pub since_ms: u64,
    /// Why the last attempt has failed.
    pub error: Option<String>,
    /// Whether the child has cancelled the activity.
    pub is_cancelled: bool,
}

impl Pending {
    fn info(&self, id: RequestId) -> PendingInfo {
        PendingInfo {
            id: format!("{id:032x}"),
            name: self.name.to_string(),
            key: self.key().map(SmolStr::to_string),
            asked: self.asked().cloned(),
            stage: match self.stage {
                _ if self.notice.is_some() => "failed",
                Stage::Waiting => "waiting",
                Stage::Queued => "queued",
                Stage::Running(_) => "running",
                Stage::Ended(_) => "ended",
            },
            attempts: self.retry.attempts,
            since_ms: self.since_ms,
            error: Some(self.error.clone()).filter(|error| !error.is_empty()),
            is_cancelled: self.is_cancelled,
        }
    }
}

/// A message from [`Turn::send`](crate::Turn::send) that is not known to have taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SentMessage {
    /// Its number among the sender's messages.
    pub number: u64,
    /// The receiver's kind.
    pub kind: String,
    /// The receiver.
    pub id: ChildId,
    /// When it was sent, in milliseconds since 1970, if the record has that time.
    pub sent_ms: Option<u64>,
    /// Why its last delivery has failed.
    pub error: Option<String>,
    /// Whether the sender has stopped delivering it.
    pub is_parked: bool,
    /// Whether the message is parked because the receiver has returned an `Err`, which `error` shows.
    pub is_rejected: bool,
    /// False only if the receiver has stored its failure. Otherwise a redelivery could apply it a second time.
    pub may_have_taken_effect: bool,
    /// Whether it comes from [`Turn::ask`](crate::Turn::ask). A parked ask cannot be redelivered, since its asker has had
    /// a failure, and may have undone it.
    pub is_ask: bool,
    pub(crate) message: Bytes,
}

impl SentMessage {
    pub(crate) fn new(number: u64, sent: &Sent, is_parked: bool) -> Self {
        Self {
            number,
            kind: sent.to.kind.to_string(),
            id: sent.to.id.clone(),
            sent_ms: Some(sent.since_ms).filter(|since_ms| *since_ms > 0),
            error: sent.error.clone(),
            is_parked,
            is_rejected: sent.is_rejected(),
            may_have_taken_effect: !sent.has_failed,
            is_ask: sent.ask.is_some(),
            message: sent.message.clone(),
        }
    }

    /// The message, if its receiver has the kind `R` and it fits that kind's present type.
    #[must_use]
    pub fn message<R: Durable>(&self) -> Option<R::Message> {
        crate::kind::decode_message::<R>(&self.message)
            .ok()
            .filter(|_| self.kind == R::KIND)
    }

    /// The message in JSON, if it has such a form.
    #[cfg(feature = "json")]
    #[must_use]
    pub fn json(&self) -> Option<serde_json::Value> {
        crate::any_json::decode(&self.message).ok()
    }
}

impl Record {
    pub(crate) fn info(&self) -> RecordInfo {
        let alarm = |(name, it): (&SmolStr, &Schedule)| AlarmInfo {
            name: name.to_string(),
            at_ms: it.at_ms,
            attempts: it.attempts,
        };
        let mut pending: Vec<_> = self.pending.iter().map(|(id, pending)| pending.info(*id)).collect();
        pending.sort_by_key(|pending| pending.since_ms);

        let [unlisted_alarms, unlisted_pending, unsent, ..] = self.spilled.as_ref().map_or([0; 5], |it| it.counts());
        RecordInfo {
            state_version: self.state.as_ref().map(|state| state.version),
            alarms: self.alarms.iter().map(alarm).collect(),
            unlisted_alarms,
            keys: self.keys.len(),
            unsent: self.outbox.messages.len().saturating_add(unsent as usize),
            parked: self.outbox.parked_len(),
            pending,
            unlisted_pending,
            bytes: self.size() - if self.spilled.is_some() { self.queues_size() } else { 0 },
        }
    }
}

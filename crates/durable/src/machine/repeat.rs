//! The caller's decisions: which key a request gets, when the request is repeated, and which error ends the repeats.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use process_hub_typed::core::Time;
use process_hub_typed::{CallError, CallRefusal};

use super::{Address, Maintenance};
use crate::error::{DurableError, ErrorKind};
use crate::record::{Outcome, millis};
use crate::wire::{Answer, CallKey, Receipt, Refusal, Request, Stop, Why};

/// For how long a request is repeated by default.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const LONGEST_ATTEMPT: Duration = Duration::from_secs(5);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
const MAINTENANCE_PAUSE: Duration = Duration::from_millis(200);
/// A call may itself crash the process that runs it, and each repeat would then end a further node.
const MAX_LOST_ATTEMPTS: u8 = 2;

/// Numbers this node's calls to one stripe, and tracks which of them still await an answer.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Numbers {
    caller: u128,
    next: u64,
    /// A set for each child, so that the many calls to one child compare only numbers. No set is empty.
    awaited: BTreeMap<Address, BTreeSet<u64>>,
}

impl Numbers {
    pub(crate) fn new(caller: u128) -> Self {
        Self { caller, next: 0, awaited: BTreeMap::new() }
    }

    /// The number and the key of a new call.
    pub(crate) fn begin(&mut self, address: &Address) -> (u64, CallKey) {
        let number = self.next;
        self.next += 1;
        let awaited = self.awaited.entry(address.clone()).or_default();
        let floor = awaited.first().copied().unwrap_or(number);
        awaited.insert(number);
        (number, CallKey::Numbered { caller: self.caller, number, floor, is_send: false })
    }

    pub(crate) fn end(&mut self, address: &Address, number: u64) {
        if let Entry::Occupied(mut awaited) = self.awaited.entry(address.clone()) {
            awaited.get_mut().remove(&number);
            if awaited.get().is_empty() {
                awaited.remove();
            }
        }
    }
}

/// The facts about the caller's node. They are read on demand, because most requests need few, and some take a lock.
pub(crate) trait Caller {
    fn time(&self) -> Time;
    /// How long the children of a kind remember a named key, or a numbered one.
    fn key_retention(&self, kind: usize, is_named: bool) -> Duration;
    fn maintenance_reason(&self) -> Option<Maintenance>;
    /// Whether many of the node's children have deliveries under way.
    fn is_crowded(&self) -> bool;

    /// The error for all requests, if the hub uses another store than this node.
    fn store_mismatch(&self) -> Option<DurableError> {
        None
    }

    /// The failure of this node's store, or else the hub's maintenance.
    fn outage(&self) -> Option<DurableError> {
        self.maintenance_reason().map(Maintenance::error)
    }
}

/// One request, through all its attempts.
#[derive(Debug)]
pub(crate) struct Repeat {
    is_send: bool,
    has_key: bool,
    is_named: bool,
    deadline: Time,
    longest_attempt: Duration,
    pause: Duration,
    /// Whether an attempt may have taken effect.
    perhaps: bool,
    /// How many attempts were under way on a shard when that shard was lost.
    lost_attempts: u8,
    cause: Option<DurableError>,
}

pub(crate) enum Next {
    /// Send the request, and pass the result to [`Repeat::answered`].
    Attempt(Window),
    /// Ask again after this span.
    Wait(Duration),
    Fail(DurableError),
}

/// The time that an attempt may take, and the time that then remains for further attempts.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) limit: Duration,
    spare: Duration,
}

impl Window {
    /// The request of this attempt. The host gives up a little before the caller, so that the refusal arrives in time.
    pub(crate) fn stamp(self, request: &Request) -> Request {
        let as_ms = |span| u32::try_from(millis(span)).unwrap_or(u32::MAX);
        let wait = self.limit - (self.limit / 10).min(LONGEST_PAUSE);
        Request { wait_ms: as_ms(wait), spare_ms: as_ms(self.spare), ..request.clone() }
    }
}

impl Repeat {
    pub(crate) fn new(caller: &impl Caller, kind: usize, request: &Request, timeout: Duration) -> Self {
        let key = request.op.key();
        let is_named = matches!(key, Some(CallKey::Named(_)));
        let retention = caller.key_retention(kind, is_named);
        Self {
            is_send: request.batch.is_some(),
            has_key: key.is_some(),
            is_named,
            deadline: caller.time() + timeout.min(retention / 2),
            longest_attempt: LONGEST_ATTEMPT,
            pause: FIRST_PAUSE,
            perhaps: false,
            lost_attempts: 0,
            cause: None,
        }
    }

    pub(crate) fn next(&mut self, caller: &impl Caller) -> Next {
        if let Some(error) = caller.store_mismatch() {
            return Next::Fail(error.perhaps(self.perhaps));
        }

        if let Some(reason) = caller.maintenance_reason() {
            // A delivery ends at once, so that it cannot reach its receiver after a restore.
            if self.is_send || caller.time() + MAINTENANCE_PAUSE >= self.deadline {
                return Next::Fail(reason.error().perhaps(self.perhaps));
            }
            self.cause = Some(reason.error());
            return Next::Wait(MAINTENANCE_PAUSE);
        }

        let left = self.deadline.since(caller.time());
        let limit = left.min(self.longest_attempt);
        Next::Attempt(Window { limit, spare: left - limit })
    }

    /// Breaks with the request's outcome, or continues with the pause before [`Repeat::next`].
    pub(crate) fn answered(
        &mut self,
        caller: &impl Caller,
        answer: Result<Answer, CallError>,
    ) -> ControlFlow<Result<Answer, DurableError>, Duration> {
        let is_lost = matches!(answer, Err(CallError::Refused(CallRefusal::Gone(_))));
        self.lost_attempts += u8::from(is_lost);

        let (error, is_final) = match answer {
            _ if self.lost_attempts == MAX_LOST_ATTEMPTS => (suspicion(), true),
            // Rule 11: the key stays unused, so an earlier attempt that got no answer may still take effect.
            Ok(Answer::Done(Outcome::Failed(text))) if self.is_named => (DurableError::failed_turn(&text), true),
            Ok(answer @ (Answer::Done(_) | Answer::Delivered(_))) => return Break(Ok(answer)),
            Ok(answer @ Answer::Refused { refusal: Refusal { why: Why::Abandoned, .. }, .. }) if self.is_send => {
                return Break(Ok(answer));
            }
            Ok(Answer::Refused { refusal, perhaps }) => refused(refusal, perhaps),
            Err(error) => unanswered(&error),
        };

        self.perhaps |= error.may_have_taken_effect() && self.has_key;
        if is_final || self.is_send && error.kind() == ErrorKind::Overloaded && caller.is_crowded() {
            return Break(Err(error.perhaps(self.perhaps)));
        }

        // Attempts near the deadline are short, and their timeouts must not hide the real cause.
        let error = unless_timeout(error, self.cause.take());
        let pause = self.pause;
        if caller.time() + pause >= self.deadline {
            // An outage is the likely cause of a timeout, since no node may be hosting shards.
            return Break(Err(unless_timeout(error, caller.outage()).perhaps(self.perhaps)));
        }

        // A query's result is not stored, so a slow query must finish within one attempt. Allow more time for the next.
        if !self.has_key {
            self.longest_attempt += LONGEST_ATTEMPT;
        }

        self.cause = Some(error);
        self.pause = (pause * 2).min(LONGEST_PAUSE);
        Continue(pause)
    }

    /// Another node has taken over the child's shard during the pause.
    pub(crate) fn rerouted(&mut self) {
        self.pause = FIRST_PAUSE;
    }
}

fn suspicion() -> DurableError {
    let text = "its node was lost twice during this request, which may have crashed the process: see the last lines \
                of those nodes' logs before you try again";
    DurableError::new(ErrorKind::Timeout, text).perhaps(true)
}

fn unless_timeout(error: DurableError, cause: Option<DurableError>) -> DurableError {
    cause.filter(|_| error.kind() == ErrorKind::Timeout).unwrap_or(error)
}

/// Whether a request that has ended with this error may succeed later.
pub(crate) fn may_pass(error: &DurableError) -> bool {
    matches!(error.kind(), ErrorKind::Maintenance | ErrorKind::Overloaded | ErrorKind::Store | ErrorKind::Timeout)
}

/// The sender's receipt for the outcome of a delivery.
pub(crate) fn receipt(outcome: Result<Answer, DurableError>) -> Receipt {
    let stopped = |stop, text| Receipt { applied: 0, stop: Some((stop, text)), reply: None };
    match outcome {
        Ok(Answer::Delivered(receipt)) => receipt,
        Ok(_) => stopped(Stop::Unanswered, "the receiver's node has sent no receipt".to_owned()),
        Err(error) => {
            use ErrorKind::{Full, Invalid, Newer, UnknownKind, Unreadable};
            let is_refusal = matches!(error.kind(), Full | Invalid | Newer | UnknownKind | Unreadable);
            stopped(if is_refusal { Stop::Refused } else { Stop::Unanswered }, error.to_string())
        }
    }
}

/// The error for a shard's refusal, and whether a repeat is pointless.
fn refused(Refusal { why, text }: Refusal, perhaps: bool) -> (DurableError, bool) {
    let kind = match why {
        Why::Moved | Why::Expired | Why::Other | Why::Abandoned => ErrorKind::Timeout,
        Why::Overloaded => ErrorKind::Overloaded,
        Why::Store => ErrorKind::Store,
        Why::BadMessage => ErrorKind::Invalid,
        Why::Unreadable => ErrorKind::Unreadable,
        Why::Newer => ErrorKind::Newer,
        Why::Full => ErrorKind::Full,
        Why::KeyReused => ErrorKind::KeyReused,
        Why::NotFound => ErrorKind::NotFound,
    };

    (DurableError::new(kind, text).perhaps(perhaps), why.is_lasting())
}

/// The error for an attempt that no shard has answered, and whether a repeat is pointless. The hub's own error names the
/// shard, which the caller has never heard of.
fn unanswered(error: &CallError) -> (DurableError, bool) {
    let passing = |text: &str| (ErrorKind::Timeout, text.to_owned(), false);
    let (kind, text, is_final) = match error {
        CallError::Closed(_) | CallError::Refused(CallRefusal::UnknownHub(_)) => {
            (ErrorKind::Closed, "this node has left the hub: ask another node".to_owned(), true)
        }
        CallError::Refused(CallRefusal::Overloaded(_)) => {
            (ErrorKind::Overloaded, "too many calls wait on its node: try again later".to_owned(), false)
        }
        CallError::Refused(CallRefusal::NotFound(_)) => passing("no node hosts it yet: check that this node is ready"),
        CallError::Refused(CallRefusal::Timeout(_) | CallRefusal::Gone(_)) => {
            passing("its node has not answered in time: `process-hub explain` with its id shows where it runs")
        }
        CallError::Refused(CallRefusal::Failed(_, reason)) => passing(&format!("its node has failed on it: {reason}")),
        CallError::StartFailed { reason, .. } => passing(&format!("its node cannot host it: {reason}")),
        CallError::NoSuccessor(_) => passing("this node leaves, and no other hosts its kind: start another node first"),
        _ => passing(&error.to_string()),
    };

    (DurableError::new(kind, text).perhaps(error.may_have_been_handled()), is_final)
}

#[cfg(test)]
mod tests;

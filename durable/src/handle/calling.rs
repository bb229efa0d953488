//! The caller's side of a request: gives it a key, and repeats it under that key until it has an outcome.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use driver::core::hashing::stable_hash;
use driver::{CallError, CallRefusal, Runtime};
use smol_str::SmolStr;

use crate::error::{DurableError, ErrorKind};
use crate::machine::{Address, Delivery, Maintenance};
use crate::record::{Origin, Outcome, RequestId, Scheduled, millis};
use crate::simulation::{Asked, CallName, Ended};
use crate::tasks::{DurableLayer, Payload, lock};
use crate::wire::{Answer, CallKey, MAX_KEY, Op, Receipt, Refusal, Request, Stop, Why};

/// For how long a request is repeated by default.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const LONGEST_ATTEMPT: Duration = Duration::from_secs(5);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
const MAINTENANCE_PAUSE: Duration = Duration::from_millis(200);

/// A request that has not yet been given the key that identifies its repeats.
#[cfg_attr(not(feature = "json"), allow(dead_code, reason = "only the admin API deletes under a key"))]
pub(super) enum Ask<'a> {
    Call { name: Option<&'a str>, message: Bytes, is_strict: bool, request: Option<u64> },
    Delete,
    DeleteOnce(&'a str),
    Erase(Vec<Bytes>),
    Unpark { number: u64, redeliver: bool },
    Dismiss { request: RequestId, fails: bool },
    Expedite(Scheduled),
    Query { query: Bytes, is_cached: bool },
}

/// The settings of a handle that travel with its requests: see [`Request`].
#[derive(Clone, Default)]
pub(super) struct Extras {
    pub(super) principal: Option<SmolStr>,
    pub(super) must_exist: bool,
    pub(super) is_brief: bool,
}

impl Extras {
    pub(super) const BRIEF: Self = Self { principal: None, must_exist: false, is_brief: true };
}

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
}

/// A guard that marks a call's number as awaited until it is dropped.
struct Awaited<'a> {
    table: &'a Mutex<Numbers>,
    address: &'a Address,
    number: u64,
}

impl<'a> Awaited<'a> {
    fn new(node: &'a DurableLayer, address: &'a Address) -> (Self, CallKey) {
        let table = &node.state.numbers[node.state.config.stripe(address.shard)];
        let mut numbers = lock(table);
        let number = numbers.next;
        numbers.next += 1;
        let awaited = numbers.awaited.entry(address.clone()).or_default();
        let floor = awaited.first().copied().unwrap_or(number);
        awaited.insert(number);
        (Self { table, address, number }, CallKey::Numbered { caller: numbers.caller, number, floor, is_send: false })
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        let mut numbers = lock(self.table);
        if let Entry::Occupied(mut awaited) = numbers.awaited.entry(self.address.clone()) {
            awaited.get_mut().remove(&self.number);
            if awaited.get().is_empty() {
                awaited.remove();
            }
        }
    }
}

impl DurableLayer {
    pub(super) async fn request(
        &self,
        address: &Address,
        ask: Ask<'_>,
        timeout: Duration,
    ) -> Result<Bytes, DurableError> {
        self.request_with(address, ask, timeout, Extras::default()).await
    }

    pub(super) async fn request_with(
        &self,
        address: &Address,
        ask: Ask<'_>,
        timeout: Duration,
        Extras { principal, must_exist, is_brief }: Extras,
    ) -> Result<Bytes, DurableError> {
        let about = |error: DurableError| error.about(self.state.names[address.kind], address.id.as_str());
        let (mut metered, mut awaited) = (self.state.reporter.meter(&self.layer, address), None);
        let mut numbered = || {
            let (guard, key) = Awaited::new(self, address);
            awaited = Some(guard);
            key
        };
        let is_strict = matches!(ask, Ask::Call { name: Some(_), is_strict: true, .. } | Ask::DeleteOnce(_));
        let origin = if let Ask::Call { name: Some(_), request, .. } = ask {
            let form =
                self.state.fingerprints[address.kind].get_or_init(|| self.state.kinds[address.kind].fingerprint());
            let principal = principal.as_ref().map(|name| stable_hash(name.as_bytes()));
            Some(Box::new(Origin { form: *form, request, principal }))
        } else {
            None
        };
        let op = match ask {
            Ask::Call { name: Some(name), .. } if !(1..=MAX_KEY).contains(&name.len()) => {
                let text = format!("the key has {} bytes: give one of 1 to {MAX_KEY}", name.len());
                return Err(about(DurableError::new(ErrorKind::Invalid, text)));
            }
            Ask::Call { name, message, .. } => {
                Op::Call { key: name.map_or_else(numbered, |name| CallKey::Named(name.into())), message }
            }
            Ask::Delete => Op::Delete { key: numbered() },
            Ask::DeleteOnce(name) => Op::Delete { key: CallKey::Named(name.into()) },
            Ask::Erase(rows) => Op::Erase { key: numbered(), rows },
            Ask::Unpark { number, redeliver } => Op::Unpark { key: numbered(), number, redeliver },
            Ask::Dismiss { request, fails } => Op::Dismiss { key: numbered(), request, fails },
            Ask::Expedite(work) => Op::Expedite { key: numbered(), work },
            Ask::Query { query, is_cached } => Op::Query { query, is_cached },
        };
        let observed = self.state.observer.as_ref().zip(asked(&op));
        let observed =
            observed.map(|(observer, asked)| (observer, observer.began(&self.state.config.key(address), asked)));
        let request =
            Request { is_strict, is_brief, origin, principal, must_exist, ..Request::new(address.id.clone(), op) };
        let answer = self.repeat(address.kind, &request, timeout).await;
        let result = answer.map_err(|error| self.explain_misfit(address, &request.op, error)).and_then(|it| match it {
            Answer::Done(outcome) => Ok(outcome),
            _ => Err(DurableError::new(ErrorKind::Invalid, "its node has answered like to a message").perhaps(true)),
        });
        drop(awaited);
        if let Some((observer, number)) = observed {
            let failed = |error: &DurableError| Ended::Error(error.to_string(), error.may_have_taken_effect());
            observer.ended(number, result.as_ref().map_or_else(failed, |outcome| Ended::Done(outcome.reply())));
        }
        let result = result.and_then(reply).map_err(about);
        metered.end(result.as_ref().err());
        result
    }

    /// Delivers messages from one durable child to another.
    pub(crate) async fn deliver(&self, delivery: &Delivery) -> Receipt {
        let answer = async { self.repeat(self.kind(&delivery.to.kind)?, &delivery.request(), TIMEOUT).await };
        let stopped = |stop, text| Receipt { applied: 0, stop: Some((stop, text)), reply: None };
        match answer.await {
            Ok(Answer::Delivered(receipt)) => receipt,
            // A host of protocol 4 has handled only the first message. If it has a later one from this sender already,
            // it refuses this one as abandoned.
            Ok(Answer::Done(Outcome::Failed(text))) => stopped(Stop::Failed, text),
            Ok(_) => Receipt { applied: 1, stop: None, reply: None },
            Err(error) => {
                use ErrorKind::{Full, Invalid, Newer, UnknownKind, Unreadable};
                let is_refusal = matches!(error.kind(), Full | Invalid | Newer | UnknownKind | Unreadable);
                stopped(if is_refusal { Stop::Refused } else { Stop::Unanswered }, error.to_string())
            }
        }
    }

    /// Sends a request until it has an answer other than a refusal.
    pub(crate) async fn repeat(
        &self,
        kind: usize,
        request: &Request,
        timeout: Duration,
    ) -> Result<Answer, DurableError> {
        let (op, is_send) = (&request.op, request.batch.is_some());
        let is_named = matches!(op.key(), Some(CallKey::Named(_)));
        let keep_keys = if is_named {
            self.state.condition.keep_keys(&self.state.config, kind)
        } else {
            self.state.config.kinds[kind].keep_keys
        };
        let deadline = self.layer.now() + timeout.min(keep_keys / 2);
        let (mut pause, mut perhaps, mut cause) = (FIRST_PAUSE, false, None::<DurableError>);
        let mut longest = LONGEST_ATTEMPT;
        loop {
            if let Some(error) = self.state.condition.other_store() {
                return Err(error.perhaps(perhaps));
            }
            // A delivery ends at once, so that it cannot reach its receiver after a restore.
            if let Some(reason) = self.state.condition.maintenance() {
                if is_send || self.layer.now() + MAINTENANCE_PAUSE >= deadline {
                    return Err(reason.error().perhaps(perhaps));
                }
                cause = Some(reason.error());
                self.sleep(MAINTENANCE_PAUSE).await;
                continue;
            }
            let left = deadline.since(self.layer.now());
            let (limit, as_ms) = (left.min(longest), |span| u32::try_from(millis(span)).unwrap_or(u32::MAX));
            let (wait_ms, spare_ms) = (as_ms(limit - (limit / 10).min(LONGEST_PAUSE)), as_ms(left - limit));
            let route = self.route(kind, &request.id);
            let (error, is_final) = match route.call(Request { wait_ms, spare_ms, ..request.clone() }, limit).await {
                Ok(answer @ (Answer::Done(_) | Answer::Delivered(_))) => return Ok(answer),
                Ok(answer @ Answer::Refused { refusal: Refusal { why: Why::Abandoned, .. }, .. }) if is_send => {
                    return Ok(answer);
                }
                Ok(Answer::Refused { refusal, perhaps }) => refused(refusal, perhaps),
                Err(error) => unanswered(&error),
            };
            perhaps |= error.may_have_taken_effect() && op.key().is_some();
            if is_final || is_send && error.kind() == ErrorKind::Overloaded && self.state.host.has_many_senders() {
                return Err(error.perhaps(perhaps));
            }
            // Prefer an earlier error to a timeout: attempts near the deadline are short, and their timeouts must not
            // hide the real cause.
            let error = cause.take().filter(|_| error.kind() == ErrorKind::Timeout).unwrap_or(error);
            if self.layer.now() + pause >= deadline {
                return Err(self.explain(error).perhaps(perhaps));
            }
            // A query's result is not stored, so a slow query must finish within one attempt. Allow more time for the
            // next.
            if op.key().is_none() {
                longest += LONGEST_ATTEMPT;
            }
            cause = Some(error);
            let is_rerouted = Box::pin(self.layer.within(pause, route.changed())).await.is_some();
            pause = if is_rerouted { FIRST_PAUSE } else { (pause * 2).min(LONGEST_PAUSE) };
        }
    }

    /// A message that this node can read, but the child's node cannot, is no mistake of the caller.
    fn explain_misfit(&self, address: &Address, op: &Op, error: DurableError) -> DurableError {
        let (payload, bytes) = match op {
            Op::Call { message, .. } => (Payload::Message, message),
            Op::Query { query, .. } => (Payload::Query, query),
            _ => return error,
        };
        if error.kind() != ErrorKind::Invalid || !self.state.kinds[address.kind].can_read(payload, bytes) {
            return error;
        }
        self.state
            .reporter
            .other_release(self.layer.now(), address, payload, &error.to_string())
            .perhaps(error.may_have_taken_effect())
    }

    /// The error for a reply that the caller cannot decode. Only the caller's own type can be its mistake.
    pub(super) fn unreadable_reply(&self, address: &Address, reply: &[u8], problem: &str) -> DurableError {
        let error = if reply.is_empty() {
            DurableError::new(ErrorKind::Invalid, "it has taken effect, but an operator has erased its reply")
        } else if self.state.kinds[address.kind].can_read(Payload::Reply, reply) {
            DurableError::new(ErrorKind::Invalid, problem)
        } else {
            self.state.reporter.other_release(self.layer.now(), address, Payload::Reply, problem)
        };
        error.about(self.state.names[address.kind], address.id.as_str())
    }

    /// Replaces a timeout with this node's store failure or the hub's maintenance. That is the likely cause, since
    /// no node may be hosting shards.
    fn explain(&self, error: DurableError) -> DurableError {
        let health = self.state.condition.health();
        let cause = health.failure().cloned().map(DurableError::from).or(health.maintenance.map(Maintenance::error));
        cause.filter(|_| error.kind() == ErrorKind::Timeout).unwrap_or(error)
    }
}

fn reply(outcome: Outcome) -> Result<Bytes, DurableError> {
    match outcome {
        Outcome::Reply(reply) => Ok(reply),
        Outcome::Failed(text) => {
            Err(DurableError::new(ErrorKind::Failed, format!("it has failed, and is unchanged: {text}")))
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

/// The error for an attempt that no shard has answered, and whether a repeat is pointless.
fn unanswered(error: &CallError) -> (DurableError, bool) {
    let (kind, text, is_final) = match error {
        CallError::Closed(_) | CallError::Refused(CallRefusal::UnknownHub(_)) => {
            (ErrorKind::Closed, "this node has left the hub: ask another node".to_owned(), true)
        }
        CallError::Refused(CallRefusal::Overloaded(_)) => (ErrorKind::Overloaded, error.to_string(), false),
        CallError::Refused(CallRefusal::NotFound(shard)) => (
            ErrorKind::Timeout,
            format!("its shard `{shard}` is not declared yet: check that this node is ready"),
            false,
        ),
        CallError::Refused(CallRefusal::Timeout(shard) | CallRefusal::Gone(shard)) => (
            ErrorKind::Timeout,
            format!("its shard has not answered in time: `process-hub explain {shard}` shows where it runs"),
            false,
        ),
        _ => (ErrorKind::Timeout, error.to_string(), false),
    };
    (DurableError::new(kind, text).perhaps(error.may_have_been_handled()), is_final)
}

fn asked(op: &Op) -> Option<Asked> {
    match op {
        Op::Call { key, message } => Some(Asked::Call(CallName::of(key), message.clone())),
        Op::Delete { key } | Op::Unpark { key, .. } | Op::Dismiss { key, .. } | Op::Expedite { key, .. } => {
            Some(Asked::Call(CallName::of(key), Bytes::new()))
        }
        Op::Erase { key, .. } => Some(Asked::Call(CallName::of(key), Bytes::new())),
        Op::Query { query, is_cached } => (!is_cached).then(|| Asked::Query(query.clone())),
        Op::Settle(_) => None,
    }
}

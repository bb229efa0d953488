//! The caller's side of a request: gives it a key, and repeats it under that key until it has an outcome.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use process_hub::{CallError, CallRefusal, Runtime};

use crate::driver::{Node, lock};
use crate::error::{DurableError, ErrorKind};
use crate::machine::{Address, Delivery};
use crate::record::{Outcome, millis};
use crate::simulation::{Asked, CallName, Ended};
use crate::wire::{Answer, CallKey, MAX_KEY, Op, Refusal, Request, Why};

/// For how long a request is repeated by default.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
const LONGEST_ATTEMPT: Duration = Duration::from_secs(5);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// A request that has not yet been given the key that identifies its repeats.
pub(super) enum Ask<'a> {
    Call { name: Option<&'a str>, message: Bytes },
    Delete,
    Query { query: Bytes, is_cached: bool },
}

/// Numbers this node's calls, and tracks which of them still await an answer.
#[derive(Debug)]
pub(crate) struct Numbers {
    caller: u128,
    next: u64,
    awaited: BTreeSet<(Address, u64)>,
}

impl Numbers {
    pub(crate) fn new(caller: u128) -> Self {
        Self { caller, next: 0, awaited: BTreeSet::new() }
    }
}

/// A guard that marks a call's number as awaited until it is dropped.
struct Awaited<'a> {
    node: &'a Node,
    entry: (Address, u64),
}

impl<'a> Awaited<'a> {
    fn new(node: &'a Node, address: &Address) -> (Self, CallKey) {
        let mut numbers = lock(&node.state.numbers);
        let number = numbers.next;
        numbers.next += 1;
        numbers.awaited.insert((address.clone(), number));
        let floor = numbers.awaited.range((address.clone(), 0)..).next().map_or(number, |(_, lowest)| *lowest);
        (
            Self { node, entry: (address.clone(), number) },
            CallKey::Numbered { caller: numbers.caller, number, floor, is_send: false },
        )
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        lock(&self.node.state.numbers).awaited.remove(&self.entry);
    }
}

impl Node {
    pub(super) async fn request(
        &self,
        address: &Address,
        ask: Ask<'_>,
        timeout: Duration,
    ) -> Result<Bytes, DurableError> {
        let about = |error: DurableError| error.about(self.state.names[address.kind], address.id.as_str());
        let mut awaited = None;
        let mut numbered = || {
            let (guard, key) = Awaited::new(self, address);
            awaited = Some(guard);
            key
        };
        let op = match ask {
            Ask::Call { name: Some(name), .. } if !(1..=MAX_KEY).contains(&name.len()) => {
                let text = format!("the key has {} bytes: give one of 1 to {MAX_KEY}", name.len());
                return Err(about(DurableError::new(ErrorKind::Invalid, text)));
            }
            Ask::Call { name, message } => {
                Op::Call { key: name.map_or_else(numbered, |name| CallKey::Named(name.into())), message }
            }
            Ask::Delete => Op::Delete { key: numbered() },
            Ask::Query { query, is_cached } => Op::Query { query, is_cached },
        };
        let observed = self.state.observer.as_ref().zip(asked(&op));
        let observed =
            observed.map(|(observer, asked)| (observer, observer.began(&self.state.config.key(address), asked)));
        let result = self.repeat(address, op, timeout).await;
        drop(awaited);
        if let Some((observer, number)) = observed {
            let failed = |error: &DurableError| Ended::Error(error.to_string(), error.may_have_taken_effect());
            observer.ended(number, result.as_ref().map_or_else(failed, |outcome| Ended::Done(outcome.reply())));
        }
        result.and_then(reply).map_err(about)
    }

    /// Delivers a message from one durable child to another. `Ok` means that no retry is needed, and holds the
    /// receiver's error if it failed.
    pub(crate) async fn deliver(&self, delivery: &Delivery) -> Result<Option<DurableError>, DurableError> {
        let Delivery { to, key, message } = delivery;
        let about = |error: DurableError| error.about(&to.kind, to.id.as_str());
        let address = Address::new(self.kind(&to.kind)?, to.id.clone());
        let outcome = self.repeat(&address, Op::Call { key: key.clone(), message: message.clone() }, TIMEOUT).await;
        Ok(reply(outcome.map_err(about)?).err().map(about))
    }

    async fn repeat(&self, address: &Address, op: Op, timeout: Duration) -> Result<Outcome, DurableError> {
        let (kind, config) = (&self.state.kinds[address.kind], &self.state.config.kinds[address.kind]);
        let deadline = self.layer.now() + timeout.min(config.keep_keys / 2);
        let is_send = matches!(op.key(), Some(CallKey::Numbered { is_send: true, .. }));
        let (mut pause, mut perhaps, mut cause) = (FIRST_PAUSE, false, None::<DurableError>);
        let mut longest = LONGEST_ATTEMPT;
        loop {
            if let Some(error) = lock(&self.state.other_store).clone() {
                return Err(error.perhaps(perhaps));
            }
            let limit = deadline.since(self.layer.now()).min(longest);
            let wait_ms = u32::try_from(millis(limit - (limit / 10).min(LONGEST_PAUSE))).unwrap_or(u32::MAX);
            let request = Request { id: address.id.clone(), op: op.clone(), wait_ms };
            let (error, is_final) = match kind.call(self, request, limit).await {
                Ok(Answer::Done(outcome)) => return Ok(outcome),
                // The receiver already has a later message from this sender, so another instance of the sender must
                // have delivered this one.
                Ok(Answer::Refused { refusal: Refusal { why: Why::Abandoned, .. }, .. }) if is_send => {
                    return Ok(Outcome::Reply(Bytes::new()));
                }
                Ok(Answer::Refused { refusal, perhaps }) => refused(refusal, perhaps),
                Err(error) => unanswered(&error),
            };
            perhaps |= error.may_have_taken_effect() && op.key().is_some();
            if is_final {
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
            self.sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Replaces a timeout with this node's store failure, if there is one. That failure is the likely cause: if the
    /// store fails on all nodes, none of them hosts shards.
    fn explain(&self, error: DurableError) -> DurableError {
        let failure = lock(&self.state.health).failure().cloned();
        failure.filter(|_| error.kind() == ErrorKind::Timeout).map_or(error, DurableError::from)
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
    let (kind, is_final) = match why {
        Why::Moved | Why::Expired | Why::Other => (ErrorKind::Timeout, false),
        Why::Overloaded => (ErrorKind::Overloaded, false),
        Why::Store => (ErrorKind::Store, false),
        Why::Abandoned => (ErrorKind::Timeout, true),
        Why::BadMessage => (ErrorKind::Invalid, true),
        Why::Unreadable => (ErrorKind::Unreadable, true),
        Why::Newer => (ErrorKind::Newer, true),
        Why::Full => (ErrorKind::Full, true),
    };
    (DurableError::new(kind, text).perhaps(perhaps), is_final)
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
        Op::Delete { key } => Some(Asked::Call(CallName::of(key), Bytes::new())),
        Op::Query { query, is_cached } => (!is_cached).then(|| Asked::Query(query.clone())),
    }
}

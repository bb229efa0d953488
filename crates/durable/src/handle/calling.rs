//! The caller's side of a request: builds the request, and carries out the attempts that [`Repeat`] decides.

use std::ops::ControlFlow;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::Runtime;
use process_hub_typed::core::Time;
use process_hub_typed::core::hashing::stable_hash;
use smol_str::SmolStr;

use crate::error::{DurableError, ErrorKind};
pub(super) use crate::machine::repeat::TIMEOUT;
use crate::machine::repeat::{Caller, Next, Numbers, Repeat, receipt};
use crate::machine::{Address, Delivery, Maintenance};
use crate::record::{Origin, Outcome, RequestId, Scheduled};
use crate::simulation::{Asked, CallName, Ended};
use crate::tasks::{DurableLayer, Payload, lock};
use crate::wire::{Answer, CallKey, MAX_KEY, Op, Receipt, Request};

/// A request that has not yet been given the key that identifies its repeats.
#[cfg_attr(not(feature = "json"), allow(dead_code, reason = "only the admin API deletes under a key"))]
pub(super) enum Ask<'a> {
    Call { name: Option<&'a str>, message: Bytes, request: Option<u64> },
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

/// A guard that marks a call's number as awaited until it is dropped.
struct Awaited<'a> {
    table: &'a Mutex<Numbers>,
    address: &'a Address,
    number: u64,
}

impl<'a> Awaited<'a> {
    fn new(node: &'a DurableLayer, address: &'a Address) -> (Self, CallKey) {
        let table = &node.state.numbers[node.state.config.stripe(address.shard)];
        let (number, key) = lock(table).begin(address);
        (Self { table, address, number }, key)
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        lock(self.table).end(self.address, self.number);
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
        let mut metered = self.state.reporter.meter(&self.layer, address);
        let mut awaited = None;
        let mut numbered = || {
            let (guard, key) = Awaited::new(self, address);
            awaited = Some(guard);
            key
        };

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
        let request = Request { is_brief, origin, principal, must_exist, ..Request::new(address.id.clone(), op) };

        let answer = self.repeat(address.kind, &request, timeout).await;
        let result = answer
            .map_err(|error| self.explain_misfit(address, &request.op, error))
            .and_then(|it| match it {
                Answer::Done(outcome) => Ok(outcome),
                _ => {
                    Err(DurableError::new(ErrorKind::Invalid, "its node has answered like to a message").perhaps(true))
                }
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
        receipt(answer.await)
    }

    /// Sends a request until it has an answer other than a refusal.
    pub(crate) async fn repeat(
        &self,
        kind: usize,
        request: &Request,
        timeout: Duration,
    ) -> Result<Answer, DurableError> {
        let mut repeat = Repeat::new(self, kind, request, timeout);
        loop {
            let window = match repeat.next(self) {
                Next::Attempt(window) => window,
                Next::Fail(error) => return Err(error),
                Next::Wait(span) => {
                    self.sleep(span).await;
                    continue;
                }
            };

            let route = self.route(kind, &request.id);
            let pause = match repeat.answered(self, route.call(window.stamp(request), window.limit).await) {
                ControlFlow::Break(outcome) => return outcome,
                ControlFlow::Continue(pause) => pause,
            };
            if Box::pin(self.layer.within(pause, route.changed())).await.is_some() {
                repeat.rerouted();
            }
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
            self.state
                .reporter
                .other_release(self.layer.now(), address, Payload::Reply, problem)
        };

        error.about(self.state.names[address.kind], address.id.as_str())
    }
}

impl Caller for DurableLayer {
    fn time(&self) -> Time {
        self.layer.now()
    }

    fn key_retention(&self, kind: usize, is_named: bool) -> Duration {
        let config = &self.state.config;
        if is_named {
            self.state.condition.keep_keys(config, kind)
        } else {
            config.kinds[kind].keep_keys
        }
    }

    fn maintenance_reason(&self) -> Option<Maintenance> {
        self.state.condition.maintenance()
    }

    fn is_crowded(&self) -> bool {
        self.state.host.has_many_senders()
    }

    fn store_mismatch(&self) -> Option<DurableError> {
        self.state.condition.other_store()
    }

    fn outage(&self) -> Option<DurableError> {
        let health = self.state.condition.health();
        health
            .failure()
            .cloned()
            .map(DurableError::from)
            .or(health.maintenance.map(Maintenance::error))
    }
}

fn reply(outcome: Outcome) -> Result<Bytes, DurableError> {
    match outcome {
        Outcome::Reply(reply) => Ok(reply),
        Outcome::Failed(text) => Err(DurableError::failed_turn(&text)),
    }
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

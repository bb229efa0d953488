//! The registered kinds, type-erased, and the code that runs a user's callbacks on an encoded state.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use process_hub_typed::__private::layer::{self, Layer};
use process_hub_typed::{CallError, ChildId, ChildSpec, CodecError, HubId, Runtime, SpecError, SpecExt};
use serde::{Deserialize, Serialize};
#[cfg(feature = "json")]
use serde_json::Value;

use super::shard::Range;
use super::{DurableLayer, Reader, Shard};
use crate::env::Env;
use crate::index::{Declared, Index};
use crate::kind::{Durable, OldState, Parked, decode_message, decode_query};
use crate::machine::{Address, Job, KindConfig, Note, Ran, Work, space};
use crate::record::{MAX_RECORD, Order, Pending, Receiver, State, brief, encode_value};
use crate::requests::{AnyActivity, Results};
use crate::rows::{Rows, Source};
use crate::turn::Turn;
use crate::unread::{Erased, Kept, Retired, Unread, would_erase};
use crate::wire::{Answer, MAX_MESSAGE, Refusal, Request, Why};

/// The minimum for `KEEP_KEYS`. With less, a caller could still be retrying a call after the child has forgotten the
/// key that identifies it.
pub(crate) const SHORTEST_KEYS: Duration = Duration::from_secs(60);

/// An encoded value that travels between a caller and a child.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Payload {
    Message,
    Query,
    Reply,
}

/// The use of a request that is given as JSON.
#[cfg(feature = "json")]
#[derive(Clone, Copy)]
pub(crate) enum JsonRequest {
    Call,
    Query,
    /// A message from the inbox.
    Queued,
}

/// How well a release reads a stored state, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Fit {
    /// Every turn that writes the state is refused.
    Refused,
    /// The state has values that the release only carries. A turn that leaves their place uncertain is refused.
    Carried,
    Whole,
}

pub(crate) trait AnyKind: Send + Sync {
    fn name(&self) -> &'static str;
    fn config(&self, hub: &HubId) -> KindConfig;
    fn activities(&self) -> Vec<AnyActivity>;
    fn fingerprint(&self) -> u64;
    fn declared_index(&self) -> Declared;
    fn reindexes(&self) -> bool;
    /// Whether the result of an ended request becomes a message. It runs the user's code, which may panic.
    fn can_handle(&self, pending: &Pending) -> bool;
    /// Whether this node's release decodes the bytes.
    fn can_read(&self, payload: Payload, bytes: &[u8]) -> bool;
    /// See [`Durable::is_result`]. It runs the user's code, which may panic.
    #[cfg(feature = "json")]
    fn is_result(&self, message: &[u8]) -> bool;
    /// Checks the kind's constants.
    fn check(&self) -> Result<(), String>;
    fn spec(&self, range: Range) -> Result<ChildSpec, SpecError>;
    /// Sends one attempt of a request to the shard that hosts the durable child.
    fn call<'a>(
        &self,
        layer: &'a Layer,
        shard: &'a ChildId,
        request: Request,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Answer, CallError>>;
    fn run<'a>(&self, node: &'a DurableLayer, address: &'a Address, job: Job) -> BoxFuture<'a, Ran>;
    fn fit(&self, node: &DurableLayer, state: State) -> Fit;
    /// The index of a stored state. It runs the user's code, which may panic.
    fn index(&self, state: State) -> Result<Option<Arc<Index>>, String>;

    /// Encodes a message, or a query.
    #[cfg(feature = "json")]
    fn encode_json(&self, json: &Value, sort: JsonRequest) -> Result<Bytes, String>;
    #[cfg(feature = "json")]
    fn reply_as_json(&self, reply: &[u8]) -> Result<Value, String>;
    #[cfg(feature = "json")]
    fn is_rolled_back(&self, reply: &[u8]) -> bool;
}

pub(crate) struct Typed<D>(pub(crate) PhantomData<fn() -> D>);

impl<D: Durable> AnyKind for Typed<D> {
    fn name(&self) -> &'static str {
        D::KIND
    }

    fn config(&self, hub: &HubId) -> KindConfig {
        KindConfig {
            name: D::KIND,
            space: space(hub.as_str(), D::KIND),
            idle: D::IDLE,
            turn_timeout: D::TURN_TIMEOUT,
            keep_keys: D::KEEP_KEYS,
            keep_events: D::KEEP_EVENTS,
            uses_rows: D::ROWS,
            index_version: D::INDEX_VERSION,
            attempts: D::MESSAGE_ATTEMPTS,
            handles_rejections: D::HANDLES_REJECTIONS,
            activities: self.activities().iter().map(|activity| activity.policy).collect(),
        }
    }

    fn activities(&self) -> Vec<AnyActivity> {
        Results::<D>::declared().activities().collect()
    }

    fn fingerprint(&self) -> u64 {
        layer::fingerprint::<D::Message>((D::VERSION, D::READS))
    }

    fn declared_index(&self) -> Declared {
        Declared { version: D::INDEX_VERSION, names: D::INDEX_NAMES }
    }

    fn can_handle(&self, pending: &Pending) -> bool {
        Results::<D>::declared().message(pending).is_ok()
    }

    fn can_read(&self, payload: Payload, bytes: &[u8]) -> bool {
        match payload {
            Payload::Message => decode_message::<D>(bytes).is_ok(),
            Payload::Query => decode_query::<D>(bytes).is_ok(),
            Payload::Reply => layer::decode::<D::Reply>(bytes).is_ok(),
        }
    }

    #[cfg(feature = "json")]
    fn is_result(&self, message: &[u8]) -> bool {
        layer::decode(message).is_ok_and(|message| D::is_result(&message))
    }

    fn reindexes(&self) -> bool {
        D::AUTO_REINDEX
    }

    fn check(&self) -> Result<(), String> {
        self.declared_index()
            .check()
            .map_err(|problem| format!("in `INDEX_NAMES` of kind `{}`, {problem}", D::KIND))?;
        if D::READS < D::VERSION {
            return Err(format!("kind `{}` could not read its own states: raise `READS` to `VERSION`", D::KIND));
        }

        if D::KEEP_KEYS < SHORTEST_KEYS {
            return Err(format!(
                "kind `{}` could handle a repeated call twice: raise `KEEP_KEYS` to a minute or more",
                D::KIND
            ));
        }

        Results::<D>::declared().check()
    }

    fn fit(&self, node: &DurableLayer, state: State) -> Fit {
        let retired = Retired::of::<D>(Env::Node(node.clone()));
        let is_retired = |name: &str| retired.contains(name);
        let judge = || {
            let Ok(child) = read_state::<D>(Some(state.clone())) else { return Fit::Refused };
            match unread_in_state(&state, &child) {
                Some(unread) if unread.certain_loss(&is_retired).is_some() => Fit::Refused,
                Some(unread) if unread.has_value(&is_retired) => Fit::Carried,
                _ => Fit::Whole,
            }
        };

        catch_unwind(AssertUnwindSafe(judge)).unwrap_or(Fit::Refused)
    }

    fn index(&self, state: State) -> Result<Option<Arc<Index>>, String> {
        Index::of(&read_state::<D>(Some(state)).map_err(|refusal| refusal.text)?)
    }

    fn spec(&self, range: Range) -> Result<ChildSpec, SpecError> {
        ChildSpec::of::<Shard<D>>(range.id(D::KIND)?, range)
    }

    fn call<'a>(
        &self,
        layer: &'a Layer,
        shard: &'a ChildId,
        request: Request,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Answer, CallError>> {
        Box::pin(async move {
            let shard = layer.hub().child(shard).typed::<Shard<D>>();
            shard.with_timeout(timeout).call(request).await
        })
    }

    fn run<'a>(&self, node: &'a DurableLayer, address: &'a Address, job: Job) -> BoxFuture<'a, Ran> {
        /// A callback with rows has a timeout of its own, which pauses during its reads.
        const NEVER: Duration = Duration::from_secs(365 * 24 * 3_600);

        let scope = layer::spans_are_on().then(|| node.scope(D::KIND, &address.id, &job));
        let running = Box::pin(async move {
            let may_read_alarms = job.alarms.is_none() && !matches!(job.work, Work::Query(_));
            let reader = (D::ROWS || may_read_alarms).then(|| Arc::new(Reader::new(node.clone(), address.clone())));
            let env = Env::Node(node.clone());
            let rows = reader.clone().map(Source::Node);
            let callback = async { run::<D>(env, address, job, rows).await.unwrap_or_else(Ran::Refused) };
            let ran = match &reader {
                Some(reader) => {
                    node.layer
                        .guard(NEVER, Box::pin(reader.supervise(D::TURN_TIMEOUT, callback)))
                        .await
                }
                None => node.layer.guard(D::TURN_TIMEOUT, callback).await,
            };

            if let Ok(Ran::Refused(Refusal { why: Why::Newer | Why::Unreadable, .. })) = &ran {
                node.state.refused.add(address);
            }
            ran.unwrap_or_else(|error| Ran::Failed(error.to_string()))
        });

        match scope {
            Some(scope) => Box::pin(scope.around(running)),
            None => running,
        }
    }

    #[cfg(feature = "json")]
    fn encode_json(&self, json: &Value, sort: JsonRequest) -> Result<Bytes, String> {
        fn convert<T: serde::Serialize + serde::de::DeserializeOwned>(
            json: &Value,
            signatures: &[layer::Signature],
        ) -> Result<Bytes, String> {
            let request = T::deserialize(json).map_err(|error| layer::without_value(&error.to_string()))?;
            crate::rewrite::Distortion::of(&request).map_or(Ok(()), |distortion| Err(distortion.to_string()))?;
            layer::encode_request(&request, signatures, MAX_MESSAGE).map_err(|error| error.to_string())
        }

        match sort {
            JsonRequest::Call => convert::<D::Message>(json, D::__MESSAGES),
            JsonRequest::Query => convert::<D::Query>(json, D::__QUERIES),
            JsonRequest::Queued => convert::<D::Message>(json, &[]),
        }
    }

    #[cfg(feature = "json")]
    fn is_rolled_back(&self, reply: &[u8]) -> bool {
        layer::decode(reply).is_ok_and(|reply| D::rolls_back(&reply))
    }

    #[cfg(feature = "json")]
    fn reply_as_json(&self, reply: &[u8]) -> Result<Value, String> {
        serde_json::to_value(layer::decode::<D::Reply>(reply).map_err(|error| error.to_string())?)
            .map_err(|error| error.to_string())
    }
}

pub(crate) async fn run<D: Durable>(
    env: Env,
    address: &Address,
    job: Job,
    rows: Option<Source>,
) -> Result<Ran, Refusal> {
    let Job { state, published, logs, layouts, alarms, work, principal, .. } = job;
    let version = state.as_ref().map_or(D::VERSION, |state| state.version.max(D::VERSION));

    let before = state.as_ref().map(|state| state.bytes.clone());
    let mut child = read_state::<D>(state.clone())?;
    let unread = match state {
        Some(state) if !matches!(work, Work::Query(_)) => unread_in_state(&state, &child),
        _ => None,
    };

    let rows = Rows::new::<D>(env.clone(), rows, version, logs, layouts);
    let mut turn = Turn::begin(address.id.clone(), env, sender(&work), published, rows);
    turn.principal = principal;
    turn.alarms = alarms;
    if let Work::Alarm(name) = &work {
        turn.firing = Some(name.clone());
    }

    let mut rolls_back = false;
    let reply = match &work {
        Work::Query(query) => {
            let query = read_request::<D, _>(&turn.env, address, query, D::__QUERIES)?;
            let reply = child.query_rows(query, &turn.rows).await;
            let reply = layer::encode(&reply, MAX_MESSAGE);
            let done = |reply| Ran::Done { state: None, orders: Vec::new(), reply };
            return Ok(reply.map_or_else(|error| Ran::Failed(format!("its reply cannot be sent: {error}")), done));
        }
        Work::Handle(message) | Work::Receive { message, .. } => {
            let message = read_request::<D, _>(&turn.env, address, message, D::__MESSAGES)?;
            let reply = child.handle(message, &mut turn).await;
            encode_reply::<D>(&reply, &mut rolls_back)
        }
        Work::Result(pending) => {
            let message = Results::<D>::declared().message(pending)?;
            let Some(message) = message else {
                return Ok(Ran::Done { state: None, orders: Vec::new(), reply: Bytes::new() });
            };
            encode_reply::<D>(&child.handle(message, &mut turn).await, &mut rolls_back)
        }
        Work::Alarm(name) => child
            .alarm(name, &mut turn)
            .await
            .map(|()| Bytes::new())
            .map_err(|error| error.to_string()),
        Work::Report(message) => {
            let fate = child.undelivered(message, &mut turn).await.map_err(|error| error.to_string());
            turn.orders
                .extend((fate == Ok(Parked::Drop)).then_some(Order::DropMessage(message.number)));
            fate.map(|_| Bytes::new())
        }
    };

    turn.rows.refusal.take().map_or(Ok(()), Err)?;
    if let Some(failure) = &turn.failure {
        return Ok(Ran::Failed(failure.to_string()));
    }

    if let (true, Ok(reply)) = (rolls_back, &reply) {
        match (&work, &turn.env) {
            _ if turn.is_err_final => {}
            (Work::Receive { is_ask: false, .. }, _) => return Ok(Ran::Rejected(readable(reply))),
            (Work::Result(pending), Env::Node(node)) => {
                let cause = format!("a result from `{}`, with the reply {}", pending.name, readable(reply));
                node.note(address, &Note::RolledBack(cause));
            }
            _ => {}
        }
        return Ok(Ran::Done { state: None, orders: Vec::new(), reply: reply.clone() });
    }

    Ok(match reply.and_then(|reply| Ok((reply, encode_state(&child)?))) {
        Ok((reply, bytes)) => {
            let bytes = keep_unread(&mut turn, address, unread, bytes)?;
            conclude(&child, turn, State { version, bytes }, before, reply).unwrap_or_else(Ran::Failed)
        }
        Err(text) => Ran::Failed(text),
    })
}

/// Adds the unread fields of the stored state to the new one. Refuses a turn that would erase a value of the state or
/// of a row.
fn keep_unread<D: Durable>(
    turn: &mut Turn<D>,
    address: &Address,
    unread: Option<Unread>,
    state: Bytes,
) -> Result<Bytes, Refusal> {
    // A deletion erases everything on purpose.
    if turn.orders.contains(&Order::Delete) {
        return Ok(state);
    }

    let Kept { bytes, mut erased } = match unread {
        Some(unread) => unread.keep(state, MAX_RECORD, &|name| turn.rows.retired.contains(name)),
        None => Kept { bytes: state, erased: Vec::new() },
    };
    erased.append(&mut turn.rows.erased);
    check_erasure(turn, address, erased)?;
    Ok(bytes)
}

/// The result of a turn that writes `state`. `before` is the stored state.
fn conclude<D: Durable>(
    child: &D,
    turn: Turn<D>,
    state: State,
    before: Option<Bytes>,
    reply: Bytes,
) -> Result<Ran, String> {
    let mut orders = turn.orders;
    orders.extend(turn.rows.into_orders());
    if D::INDEX_VERSION > 0 && !orders.contains(&Order::Delete) {
        orders.extend(Index::of(child)?.map(Order::Index));
    }

    // A child could answer no further call if its state could not be read back.
    if before.as_ref() != Some(&state.bytes) {
        let remedy = "give each field that serde may skip a default";
        layer::decode::<D>(&state.bytes)
            .map_err(|error| format!("its state could not be read back ({error}): {remedy}"))?;
    }

    Ok(Ran::Done { state: Some(state), orders, reply })
}

/// Decodes a message or a query, and reports an argument that is ignored.
fn read_request<D: Durable, T: serde::de::DeserializeOwned>(
    env: &Env,
    address: &Address,
    bytes: &[u8],
    signatures: &[layer::Signature],
) -> Result<T, Refusal> {
    let decoded = layer::decode_request(bytes, signatures).map_err(|error| {
        Refusal::new(Why::BadMessage, format!("the message does not fit the kind on the child's node: {error}"))
    })?;

    if let (Some(argument), Env::Node(node)) = (&decoded.ignored, env) {
        layer::report_ignored_argument(node.layer.hub(), D::KIND, &address.id, argument, "a message");
    }
    Ok(decoded.value)
}

/// The parts of a stored state that `child`, which was read from it, has lost.
fn unread_in_state<D: Durable>(state: &State, child: &D) -> Option<Unread> {
    let rewrite = |bytes: &[u8]| {
        let state = State { version: state.version, bytes: Bytes::copy_from_slice(bytes) };
        read_state::<D>(Some(state)).ok().map(|child| encode_value(&child))
    };
    Unread::of(&state.bytes, encode_value(child), state.version < D::VERSION, &rewrite)
}

/// Refuses a turn that would erase a part that neither the kind nor an operator has retired.
fn check_erasure<D: Durable>(turn: &Turn<D>, address: &Address, mut parts: Vec<Erased>) -> Result<(), Refusal> {
    // Only a loss by a label is reported.
    parts.retain(|part| !D::RETIRED_FIELDS.contains(&part.name.as_str()));
    let node = if let Env::Node(node) = &turn.env { Some(node) } else { None };
    let (retired, kept): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| turn.rows.retired.contains(&part.name));

    if !kept.is_empty() {
        let text = would_erase(D::KIND, &kept);
        if let Some(node) = node {
            node.state.reporter.erasure_refused(node.layer.now(), address, &text);
        }
        return Err(Refusal::new(Why::Newer, text));
    }

    if let Some((node, part)) = node.zip(retired.first()) {
        node.state.reporter.erased(node.layer.now(), address, &part.to_string());
    }
    Ok(())
}

fn encode_reply<D: Durable>(reply: &D::Reply, rolls_back: &mut bool) -> Result<Bytes, String> {
    *rolls_back = D::rolls_back(reply);
    layer::encode(reply, MAX_MESSAGE).map_err(|error| format!("its reply cannot be sent: {error}"))
}

fn sender(work: &Work) -> Option<Receiver> {
    match work {
        Work::Receive { from, .. } => from.as_deref().cloned(),
        Work::Result(pending) => Some(Receiver { kind: pending.name.clone(), id: pending.asked()?.clone() }),
        _ => None,
    }
}

/// An encoded reply as JSON, or else its names and texts. A reply need not implement `Debug`.
fn readable(value: &[u8]) -> String {
    #[cfg(feature = "json")]
    if let Ok(json) = layer::decode::<Value>(value) {
        return brief(&json.to_string());
    }
    let words = value.utf8_chunks().flat_map(|chunk| chunk.valid().split(char::is_control));
    brief(&words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" "))
}

fn encode_state<D: Durable>(child: &D) -> Result<Bytes, String> {
    layer::encode(child, MAX_RECORD).map_err(|error| match error {
        CodecError::TooLarge { .. } => {
            format!("its state cannot be stored: {error}, and move what grows to a map or a log")
        }
        error => format!("its state cannot be stored: {error}"),
    })
}

/// Decodes a stored state, or returns the default if there is none. Rule 10: a state that cannot be read is refused,
/// and never replaced by the default.
pub(crate) fn read_state<D: Durable>(state: Option<State>) -> Result<D, Refusal> {
    let Some(State { version, bytes }) = state else { return Ok(D::default()) };
    if version > D::READS {
        let text = format!("its state has version {version}, and its node reads up to {}: upgrade that node", D::READS);
        return Err(Refusal::new(Why::Newer, text));
    }

    let old = OldState { version, bytes: &bytes, is_version_read: None };
    if version < D::VERSION { D::migrate_state(old) } else { old.read() }.map_err(|error| {
        let text = if version < D::VERSION {
            format!("`migrate_state` has failed for its state of version {version} ({error}): add or correct that function, so that it reads every state of that version")
        } else {
            format!("its state of version {version} does not fit the kind ({error}): raise `VERSION`, and convert it in `migrate_state`")
        };
        Refusal::new(Why::Unreadable, text)
    })
}

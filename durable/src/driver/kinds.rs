//! The registered kinds, type-erased, and the code that runs a user's callbacks on an encoded state.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use process_hub::{CallError, ChildId, ChildSpec, HubId, SpecError, SpecExt, layer};
#[cfg(feature = "json")]
use serde_json::Value;

use super::shard::Range;
use super::{Node, Shard};
use crate::kind::{Durable, OldState};
use crate::machine::{Job, KindConfig, Ran, Work, space};
use crate::record::{MAX_RECORD, State};
use crate::turn::Turn;
use crate::wire::{Answer, MAX_MESSAGE, Refusal, Request, Why};

pub(crate) trait AnyKind: Send + Sync {
    fn name(&self) -> &'static str;
    fn config(&self, hub: &HubId) -> KindConfig;
    /// Checks the kind's constants.
    fn check(&self) -> Result<(), String>;
    fn spec(&self, range: Range) -> Result<ChildSpec, SpecError>;
    /// Sends one attempt of a request to the shard that hosts the durable child.
    fn call<'a>(&self, node: &'a Node, request: Request, timeout: Duration)
    -> BoxFuture<'a, Result<Answer, CallError>>;
    fn run<'a>(&self, node: &'a Node, id: ChildId, job: Job) -> BoxFuture<'a, Ran>;

    /// Encodes a message, or a query.
    #[cfg(feature = "json")]
    fn encode_json(&self, json: &Value, is_query: bool) -> Result<Bytes, String>;
    #[cfg(feature = "json")]
    fn reply_as_json(&self, reply: &[u8]) -> Result<Value, String>;
}

pub(crate) struct Typed<D>(pub(crate) PhantomData<fn() -> D>);

impl<D: Durable> AnyKind for Typed<D> {
    fn name(&self) -> &'static str {
        D::KIND
    }

    fn config(&self, hub: &HubId) -> KindConfig {
        KindConfig { space: space(hub.as_str(), D::KIND), idle: D::IDLE, keep_keys: D::KEEP_KEYS }
    }

    fn check(&self) -> Result<(), String> {
        /// The minimum for `KEEP_KEYS`. With less, a caller could still be retrying a call after the child has
        /// forgotten the key that identifies it.
        const SHORTEST: Duration = Duration::from_secs(60);
        if D::READS < D::VERSION {
            return Err(format!("kind `{}` could not read its own states: raise `READS` to `VERSION`", D::KIND));
        }
        if D::KEEP_KEYS < SHORTEST {
            return Err(format!(
                "kind `{}` could handle a repeated call twice: raise `KEEP_KEYS` to a minute or more",
                D::KIND
            ));
        }
        Ok(())
    }

    fn spec(&self, range: Range) -> Result<ChildSpec, SpecError> {
        ChildSpec::of::<Shard<D>>(range.id(D::KIND)?, range)
    }

    fn call<'a>(
        &self,
        node: &'a Node,
        request: Request,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Answer, CallError>> {
        Box::pin(async move {
            let shard = node.shard_id(D::KIND, &request.id);
            let shard = shard.map_err(|error| process_hub::CodecError::Encode(error.to_string()))?;
            node.layer.hub().child(&shard).typed::<Shard<D>>().with_timeout(timeout).call(request).await
        })
    }

    fn run<'a>(&self, node: &'a Node, id: ChildId, job: Job) -> BoxFuture<'a, Ran> {
        let scope = layer::spans_are_on().then(|| node.scope(D::KIND, &id, &job));
        let running = Box::pin(async move {
            let ran = node.layer.guard(D::TURN_TIMEOUT, run::<D>(node, id, job)).await;
            ran.unwrap_or_else(|error| Ok(Ran::Failed(error.to_string()))).unwrap_or_else(Ran::Refused)
        });
        match scope {
            Some(scope) => Box::pin(scope.around(running)),
            None => running,
        }
    }

    #[cfg(feature = "json")]
    fn encode_json(&self, json: &Value, is_query: bool) -> Result<Bytes, String> {
        fn convert<T: serde::Serialize + serde::de::DeserializeOwned>(json: &Value) -> Result<Bytes, String> {
            layer::encode(&T::deserialize(json).map_err(|error| error.to_string())?, MAX_MESSAGE)
                .map_err(|error| error.to_string())
        }
        if is_query { convert::<D::Query>(json) } else { convert::<D::Message>(json) }
    }

    #[cfg(feature = "json")]
    fn reply_as_json(&self, reply: &[u8]) -> Result<Value, String> {
        serde_json::to_value(layer::decode::<D::Reply>(reply).map_err(|error| error.to_string())?)
            .map_err(|error| error.to_string())
    }
}

async fn run<D: Durable>(node: &Node, id: ChildId, Job { state, published, work, .. }: Job) -> Result<Ran, Refusal> {
    let misfit = |error| {
        Refusal::new(Why::BadMessage, format!("the message does not fit the kind on the child's node: {error}"))
    };
    let version = state.as_ref().map_or(D::VERSION, |state| state.version.max(D::VERSION));
    let mut child = read_state::<D>(state)?;
    let mut turn = Turn::new(id, node.layer.clone(), node.state.names.clone(), published);
    let reply = match work {
        Work::Query(query) => {
            let reply = layer::encode(&child.query(layer::decode(&query).map_err(misfit)?), MAX_MESSAGE);
            let done = |reply| Ran::Done { state: None, orders: Vec::new(), reply };
            return Ok(reply.map_or_else(|error| Ran::Failed(format!("its reply cannot be sent: {error}")), done));
        }
        Work::Handle(message) => {
            let reply = child.handle(layer::decode(&message).map_err(misfit)?, &mut turn).await;
            layer::encode(&reply, MAX_MESSAGE).map_err(|error| format!("its reply cannot be sent: {error}"))
        }
        Work::Alarm(name) => {
            child.alarm(&name, &mut turn).await.map(|()| Bytes::new()).map_err(|error| error.to_string())
        }
    };
    let bytes = layer::encode(&child, MAX_RECORD).map_err(|error| format!("its state cannot be stored: {error}"));
    Ok(match (reply, bytes) {
        (Ok(reply), Ok(bytes)) => Ran::Done { state: Some(State { version, bytes }), orders: turn.orders, reply },
        (Err(text), _) | (_, Err(text)) => Ran::Failed(text),
    })
}

/// Decodes a stored state, or returns the default if there is none. Rule 10: a state that cannot be read is refused,
/// and never replaced by the default.
fn read_state<D: Durable>(state: Option<State>) -> Result<D, Refusal> {
    let Some(State { version, bytes }) = state else { return Ok(D::default()) };
    if version > D::READS {
        let text = format!("its state has version {version}, and its node reads up to {}: upgrade that node", D::READS);
        return Err(Refusal::new(Why::Newer, text));
    }
    let old = OldState { version, bytes: &bytes };
    if version < D::VERSION { D::migrate_state(old) } else { old.read() }.map_err(|error| {
        let text = format!("its state of version {version} does not fit the kind ({error}): raise `VERSION`, and convert it in `migrate_state`");
        Refusal::new(Why::Unreadable, text)
    })
}

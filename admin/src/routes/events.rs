//! A hub's events on this node, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::PathRejection;
use axum::extract::{Extension, Path, State};
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use driver::{HubEvent, NodeHandle};
use futures_util::future::OptionFuture;
use futures_util::{Stream, StreamExt, stream};
use process_hub_core::hook::{HookEvent, StartedChild, TopologyChange};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};

use crate::http::error::ApiError;
use crate::reports::encode;
use crate::router::hub;
use crate::server::disconnect::Client;
use crate::shared::api::KEEP_ALIVE;
use crate::{MAX_CONNECTIONS, stopped};

/// The maximum number of open event streams. Each stream holds a connection, and the remaining connections are needed
/// for probes and commands.
const MAX_STREAMS: usize = MAX_CONNECTIONS / 4;

/// How long a new stream waits when `MAX_STREAMS` are open, since it takes a moment to notice that a client has gone.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// State shared by all event streams of one admin API.
#[derive(Clone)]
pub(crate) struct Streams {
    permits: Arc<Semaphore>,
    stop: watch::Sender<bool>,
}

impl Streams {
    pub(crate) fn new(stop: watch::Sender<bool>) -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_STREAMS)), stop }
    }

    /// For a server that counts its streams itself.
    #[cfg(feature = "gateway")]
    pub(crate) fn unlimited(stop: watch::Sender<bool>) -> Self {
        Self { permits: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)), stop }
    }

    /// Sends each value as an event, until the values end, the client goes or the API stops.
    pub(crate) async fn serve(
        self,
        client: Option<Extension<Arc<Client>>>,
        values: impl Stream<Item = Value> + Send + 'static,
    ) -> Result<Response, ApiError> {
        self.serve_events(client, values.map(|value| Event::default().data(value.to_string()))).await
    }

    pub(crate) async fn serve_events(
        self,
        client: Option<Extension<Arc<Client>>>,
        values: impl Stream<Item = Event> + Send + 'static,
    ) -> Result<Response, ApiError> {
        let permit = tokio::time::timeout(PERMIT_TIMEOUT, self.permits.acquire_owned()).await.map_err(|_| {
            let message = format!("this node already serves {MAX_STREAMS} event streams");
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", message, "close one, or ask another node")
        })?;
        let state = (Box::pin(values), self.stop, permit, client);
        let events = stream::unfold(state, |(mut values, stop, permit, client)| async move {
            let event = tokio::select! {
                // Poll `values` first, so that the last events of a node that is shutting down are sent before the
                // stream ends.
                biased;
                event = values.next() => event?,
                () = stopped(stop.clone()) => return None,
                // When the client stops sending, write an empty comment, because only a write shows whether the client
                // has gone.
                Some(()) = OptionFuture::from(client.as_ref().map(|client| client.input_ended())) => {
                    Event::default().comment("")
                }
            };
            Some((Ok::<_, Infallible>(event), (values, stop, permit, client)))
        });
        let events = Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
        // Without the header, nginx holds events back until its buffer is full.
        Ok(([("x-accel-buffering", "no")], events).into_response())
    }
}

pub(crate) async fn events(
    State(node): State<NodeHandle>,
    Extension(streams): Extension<Streams>,
    client: Option<Extension<Arc<Client>>>,
    path: Result<Path<String>, PathRejection>,
) -> Result<Response, ApiError> {
    let hub = hub(&node, &path?.0)?;
    let later = stream::unfold(hub.events(), |mut events| async { Some((events.next().await?, events)) });
    let all = stream::iter([HubEvent::View(hub.members().to_vec())]).chain(later);
    streams.serve(client, all.map(|event| to_json(&event))).await
}

fn to_json(event: &HubEvent) -> Value {
    let (name, mut object) = match event {
        HubEvent::Hook(event) => (event.key(), fields(event)),
        HubEvent::View(members) => {
            ("view", json!({"nodes": Vec::from_iter(members.iter().map(|member| &member.node))}))
        }
        HubEvent::HandlerFailed { kind, id, why } => {
            ("handler_failed", json!({"hook": kind.key(), "handler": id, "reason": why}))
        }
        HubEvent::Lagged(missed) => ("lagged", json!({"missed": missed})),
        other => ("other", json!({"details": format!("{other:?}")})),
    };
    object["event"] = name.into();
    object
}

fn fields(event: &HookEvent) -> Value {
    use HookEvent as E;
    match event {
        E::PreNodeJoin { node } | E::PostNodeJoin { node } | E::PreNodeLeave { node } | E::PostNodeLeave { node } => {
            json!({"node": node.node, "boot": node.boot.to_string()})
        }
        E::PreRedistribution { event, nodes } | E::PostRedistribution { event, nodes } => {
            json!({"cause": cause(*event), "nodes": nodes})
        }
        E::PreChildrenStart { children } => json!({"children": children}),
        E::PostChildrenStart { children } => json!({"results": Vec::from_iter(children.iter().map(result))}),
        E::ChildRegistered { id, pid } | E::ChildUnregistered { id, pid } | E::ChildPidUpdated { id, pid } => {
            json!({"id": id, "node": pid.node, "pid": pid.to_string()})
        }
        E::PreChildrenRedistribution { event, node, children } => {
            json!({"cause": event.map(cause), "node": node, "children": children})
        }
        E::ChildrenForwarded { node, children }
        | E::MigrationCompleted { node, children }
        | E::HandoverDelivered { node, children } => json!({"node": node, "children": children}),
        E::ChildSuperseded { id, pid, winner } => {
            json!({"id": id, "pid": pid.to_string(), "winner": winner.as_ref().map(ToString::to_string)})
        }
        E::ChildStartFailed { id, reason } => json!({"id": id, "reason": reason.to_string()}),
        E::RestartIntensityReached { id } => json!({"id": id}),
        E::MigrationDeferred { id, node, reason } | E::MigrationFailed { id, node, reason } => {
            json!({"id": id, "node": node, "reason": reason})
        }
        E::ChildRoleChanged { id, pid, role } => json!({"id": id, "pid": pid.to_string(), "role": role}),
        E::ScoreboardUpdated { node, scoreboard } => {
            let scores: Value = scoreboard.iter().map(|(node, score)| (node.as_str(), *score)).collect();
            json!({"node": node, "scores": scores})
        }
        E::CoordinatorShutdown { reason } => json!({"reason": reason}),
        E::ConfigMismatch { node, fields } => json!({"node": node.node, "differs": encode::differences(fields)}),
        E::ChildMetadataChanged { id, metadata, .. } => json!({"id": id, "metadata": encode::metadata_out(metadata)}),
        E::SettingsChanged { fields } => {
            let changed = fields.iter().map(|(name, from, to)| json!({"setting": name, "from": from, "to": to}));
            json!({"changed": changed.collect::<Value>()})
        }
        E::QuorumLost { members, needed } => json!({"members": members, "needed": needed}),
        E::QuorumRegained { members } => json!({"members": members}),
        E::JoinerRefused { node, names } => json!({"node": node.node, "names": names}),
        E::NameForgotten { by } => json!({"by": by}),
        other => json!({"details": format!("{other:?}")}),
    }
}

fn cause(change: TopologyChange) -> &'static str {
    match change {
        TopologyChange::NodeUp => "node_up",
        TopologyChange::NodeDown => "node_down",
    }
}

fn result(child: &StartedChild) -> Value {
    match &child.outcome {
        Ok(pid) => json!({"id": child.id, "pid": pid.to_string()}),
        Err(reason) => json!({"id": child.id, "reason": reason}),
    }
}

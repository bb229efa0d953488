//! A hub's events on this node, as server-sent events.

use axum::extract::rejection::PathRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use process_hub_core::config::Migration;
use process_hub_core::hook::{HookEvent, StartedChild, TopologyChange};
use process_hub_core::id::Member;
use process_hub_typed::{Hub, HubEvent, NodeHandle};
use serde_json::{Value, json};

use crate::http::error::ApiError;
use crate::http::params::hub;
use crate::reports::encode;
use crate::server::streams::Streams;

pub(crate) async fn events(
    State(node): State<NodeHandle>,
    Extension(streams): Extension<Streams>,
    path: Result<Path<String>, PathRejection>,
) -> Result<Response, ApiError> {
    let hub = hub(&node, &path?.0)?;
    let later = stream::unfold(hub.events(), |mut events| async { Some((events.next().await?, events)) });
    let all = stream::iter([HubEvent::View(hub.members().to_vec())]).chain(later);

    let mut losses = StateLosses { hub, view: Vec::new() };
    let describe = move |event: HubEvent| {
        let mut json = to_json(&event);
        if let Some(cause) = losses.cause(&event) {
            json["state_lost"] = cause.into();
        }
        json
    };
    streams.serve(all.map(describe)).await
}

/// Finds the events after which a child starts without its state, so that no client takes them for a move.
struct StateLosses {
    hub: Hub,
    /// The view as of the last event. The hub's present view may already lack a node that has left in order since.
    view: Vec<Member>,
}

impl StateLosses {
    fn cause(&mut self, event: &HubEvent) -> Option<&'static str> {
        match event {
            HubEvent::View(members) => self.view.clone_from(members),
            HubEvent::Lagged(_) => self.view = self.hub.members().to_vec(),
            HubEvent::Hook(event) => return self.cause_of_hook(event),
            _ => {}
        }
        None
    }

    fn cause_of_hook(&self, event: &HookEvent) -> Option<&'static str> {
        match event {
            HookEvent::ChildUnregistered { pid, .. } if !self.view.contains(&pid.member()) => Some("node_lost"),
            HookEvent::ChildUnregistered { .. } if self.hub.is_locked() => Some("locked"),
            HookEvent::ChildUnregistered { .. } if self.lacks_handover() => Some("no_handover"),
            HookEvent::ChildSuperseded { .. } => Some("superseded"),
            // A node names itself as the target if no other could take the state.
            HookEvent::MigrationFailed { node, .. } if *node == self.hub.member().node => Some("dropped"),
            _ => None,
        }
    }

    /// False for a custom strategy, which decides for each child.
    fn lacks_handover(&self) -> bool {
        let settings = self.hub.operator().settings();
        let text = settings.effective.iter().find(|(name, _)| name == "migration");
        let migration = text.and_then(|(_, text)| text.parse::<Migration>().ok());
        migration.is_some_and(|migration| !migration.hands_over())
    }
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
        E::ChildRoleChanged { id, pid, role } => {
            json!({"id": id, "node": pid.node, "pid": pid.to_string(), "role": role})
        }
        E::ScoreboardUpdated { node, scoreboard } => {
            let scores: Value = scoreboard.iter().map(|(node, score)| (node.as_str(), *score)).collect();
            json!({"node": node, "scores": scores})
        }
        E::CoordinatorShutdown { reason } => json!({"reason": reason}),
        E::ConfigMismatch { node, fields } => json!({"node": node.node, "differs": encode::differences(fields)}),
        E::ChildMetadataChanged { id, metadata, .. } => json!({"id": id, "metadata": encode::metadata_out(metadata)}),
        E::SettingsChanged { fields } => {
            let changed = fields
                .iter()
                .map(|(name, from, to)| json!({"setting": name, "from": from, "to": to}));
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

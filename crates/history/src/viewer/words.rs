//! Short descriptions of inputs, effects and messages.

use std::fmt::Write;

use process_hub_core::driver::{
    ChildEvent, Contents, DialFailure, Effect, ExitReason, Input, LinkEvent, Packet, Reply, Request,
};
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::request::{StartOutcome, StopOutcome};
use process_hub_core::spec::Role;
use process_hub_core::steering::Steer;

use crate::viewer::debugged::{describe_debug, lowercase_name};
use crate::viewer::history::{Act, What};

/// The maximum length of a description, in characters.
pub(super) const MAX_DESCRIPTION_CHARS: usize = 400;

pub(crate) fn truncate(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(MAX_DESCRIPTION_CHARS) {
        text.truncate(at);
        text.push('…');
    }
    text
}

pub(crate) fn role(role: Role) -> String {
    match role {
        Role::Active => "active".to_owned(),
        Role::Passive => "passive".to_owned(),
    }
}

/// The kind and the description of an input. [`describe_message`] describes the contents of a message.
pub(crate) fn describe_input(input: &Input) -> (What, String) {
    match input {
        Input::Tick => (What::Tick, "its timer ticks".to_owned()),
        Input::Message { from, message } => {
            (What::Message, format!("receives {} from {}", message_type(message), from.node))
        }
        Input::Frame { from, bytes } => {
            (What::Message, format!("receives a frame of {} bytes from {}", bytes.len(), from.node))
        }
        Input::Link(event) => (What::Link, describe_link_event(event)),
        Input::Request { id, request } => (What::Request, format!("request {}: {}", id.0, describe_request(request))),
        Input::Child { sequence, event, .. } => {
            let description = match event {
                ChildEvent::Started => What::Started,
                ChildEvent::StartFailed { .. } | ChildEvent::Exited { .. } => What::Ended,
                _ => What::Child,
            };
            (description, truncate(format!("instance {sequence} {}", child(event))))
        }
        other => (What::Other, describe_debug(other)),
    }
}

fn describe_link_event(event: &LinkEvent) -> String {
    match event {
        LinkEvent::Up { member, .. } => format!("the link to {} opens", member.node),
        LinkEvent::Down { member } => format!("the link to {} closes", member.node),
        LinkEvent::Congested { member } => format!("the link to {} is congested", member.node),
        LinkEvent::Drained { member } => format!("the link to {} is no longer congested", member.node),
        LinkEvent::Unanswered { addr } => format!("the handshake with {addr} gets no answer"),
        LinkEvent::Failed { addr, reason, .. } => {
            let why = match reason {
                DialFailure::Refused => "the connection was refused",
                DialFailure::Unreachable => "it is unreachable",
                DialFailure::Rejected => "the handshake fails",
                DialFailure::Myself => "that is this node",
                DialFailure::Duplicate => "one is open already",
            };

            format!("opens no link to {addr}: {why}")
        }
        other => describe_debug(other),
    }
}

fn child(event: &ChildEvent) -> String {
    match event {
        ChildEvent::Started => "has started".to_owned(),
        ChildEvent::StartFailed { reason } => format!("fails to start: {reason}"),
        ChildEvent::Exited { reason: ExitReason::Normal } => "is done".to_owned(),
        ChildEvent::Exited { reason: ExitReason::Shutdown } => "has stopped".to_owned(),
        ChildEvent::Exited { reason: ExitReason::Killed } => "did not stop in time and is killed".to_owned(),
        ChildEvent::Exited { reason: ExitReason::Error(error) } => format!("fails: {error}"),
        ChildEvent::Replied { call, reply: Ok(_) } => format!("answers a call from {}", call.caller.node),
        ChildEvent::Replied { reply: Err(error), .. } => format!("cannot answer a call: {error}"),
        ChildEvent::Refused { .. } => "rejects a call, because it is overloaded".to_owned(),
        ChildEvent::Expired { .. } => "drops a call whose caller has gone".to_owned(),
        ChildEvent::Unhandled { queued } => format!("leaves {} messages unhandled", queued.len()),
        ChildEvent::Changed => "is changed by a caller".to_owned(),
        ChildEvent::Working { has_work: true } => "has running work".to_owned(),
        ChildEvent::Working { has_work: false } => "has finished its work".to_owned(),
        ChildEvent::Idle => "is idle".to_owned(),
        ChildEvent::Ending { .. } => "begins to end by itself".to_owned(),
        ChildEvent::State { state: Ok(state), .. } => {
            format!("hands over {} bytes of state", state.len())
        }
        ChildEvent::State { state: Err(error), .. } => {
            format!("cannot hand its state over: {error}")
        }
        ChildEvent::StateTaken { result: Ok(()) } => "has taken the state over".to_owned(),
        ChildEvent::StateTaken { result: Err(error) } => format!("rejects the state: {error}"),
        ChildEvent::ServingBegun { result: Ok(()) } => "has begun to serve".to_owned(),
        ChildEvent::ServingBegun { result: Err(error) } => format!("cannot begin to serve: {error}"),
        other => format!("reports: {}", describe_debug(other)),
    }
}

fn describe_request(request: &Request) -> String {
    match request {
        Request::Start { children, .. } => {
            let ids: Vec<_> = children.iter().map(|spec| spec.id.as_str()).collect();
            truncate(format!("start {}", ids.join(" ")))
        }
        Request::Stop { ids, .. } => {
            let ids: Vec<_> = ids.iter().map(|id| id.as_str()).collect();
            truncate(format!("stop {}", ids.join(" ")))
        }
        Request::ChangeMetadata { id, .. } => format!("change the metadata of {id}"),
        // The page takes these two for chatter by their first words.
        Request::Explain { id, .. } => format!("explain {id}"),
        Request::Plan { change, .. } => format!("plan {}", describe_debug(change)),
        Request::Watch { id, .. } => format!("watch {id}"),
        Request::Monitor { id, pid, .. } => format!("watch {id} ({pid})"),
        Request::GetOrStart { spec, .. } => format!("get or start {}", spec.id),
        Request::Call { to, .. } => format!("call {}", to.id()),
        Request::Send { to, options, .. } if options.is_call => format!("call {}", to.id()),
        Request::Cast { to, .. } | Request::Send { to, .. } => {
            format!("cast to {}", to.id())
        }
        Request::Restore { part, .. } => format!("restore {} children of {}", part.len(), part.by()),
        Request::OpenHub(config, _) => format!("open hub {}", config.id),
        Request::Steer { act: Steer::Set { name, value }, .. } => format!("set {name} to {value} on all nodes"),
        Request::Steer { act: Steer::Migrate { id, to, .. }, .. } => format!("move {id} to {to}"),
        Request::Steer { act, .. } => describe_debug(act),
        Request::Leave { deadline } => format!("leave within {deadline:?}"),
        other => describe_debug(other),
    }
}

fn describe_reply(reply: &Reply) -> String {
    match reply {
        Reply::Start(Ok(StartOutcome::Done(result))) => {
            let started: Vec<_> = result.cids().map(|id| id.as_str()).collect();
            let mut text = format!("started {}", started.join(" "));
            for failure in result.errors() {
                // Writing to a String cannot fail.
                let _ = write!(text, "; {} not: {}", failure.id, failure.reason);
            }

            truncate(text)
        }
        Reply::Opened(Ok(())) | Reply::Restored(Ok(())) | Reply::Reset(Ok(())) => "done".to_owned(),
        Reply::Call(Ok(reply)) => format!("the child's reply of {} bytes", reply.len()),
        Reply::Cast(Ok(())) => "sent".to_owned(),
        Reply::Call(Err(error)) | Reply::Cast(Err(error)) => truncate(error.to_string()),
        Reply::Start(Err(error)) => truncate(error.to_string()),
        Reply::Stop(Err(error)) => truncate(error.to_string()),
        Reply::Steered(Err(error)) => truncate(error.to_string()),
        Reply::MetadataChanged(Err(error)) => truncate(error.to_string()),
        Reply::Ended(Ok(reason)) => describe_debug(reason),
        Reply::Ended(Err(error)) => truncate(error.to_string()),
        Reply::GetOrStart(Err(error)) => truncate(error.to_string()),
        Reply::GetOrStart(Ok(outcome)) => describe_debug(outcome),
        Reply::Steered(Ok(done)) => describe_debug(done),
        Reply::Stop(Ok(StopOutcome::Done(result))) => {
            let stopped: Vec<_> = result.cids().map(|id| id.as_str()).collect();
            truncate(format!("stopped {}", stopped.join(" ")))
        }
        other => describe_debug(other),
    }
}

/// Describes an effect. Returns `None` for effects that are recorded as messages or state changes.
pub(crate) fn describe_effect(effect: &Effect) -> Option<Act> {
    Some(match effect {
        Effect::Send { .. } | Effect::RegistryChanged { .. } | Effect::ViewChanged { .. } => return None,
        Effect::Start { hub, spec, pid, token, role: part, standby } => Act::Start {
            hub: hub.as_str().to_owned(),
            child: spec.id.as_str().to_owned(),
            seq: pid.sequence,
            role: if *standby { "standby".to_owned() } else { role(*part) },
            token: token.to_string(),
        },
        Effect::Stop { hub, id, sequence, why, .. } => Act::Stop {
            hub: hub.as_str().to_owned(),
            child: id.as_str().to_owned(),
            seq: *sequence,
            why: describe_debug(why),
        },
        Effect::SetRole { hub, id, sequence, role: part, token } => {
            describe_role_change(hub, id, *sequence, role(*part), token.to_string())
        }
        // `Serve` ends a handover's `frozen` or `standby` phase. Only children with a single copy have those phases, so
        // the new role is always active.
        Effect::Serve { hub, id, sequence, token } => {
            describe_role_change(hub, id, *sequence, role(Role::Active), token.to_string())
        }
        Effect::TakeState { hub, id, sequence, .. } => {
            describe_role_change(hub, id, *sequence, "frozen".to_owned(), String::new())
        }
        Effect::Reply { id, reply } => Act::Reply { text: format!("request {}: {}", id.0, describe_reply(reply)) },
        Effect::Hook { event, .. } => Act::Hook { text: describe_debug(event) },
        Effect::Deliver { id, sequence, call, .. } => {
            let description = if call.is_some() { "a call" } else { "a cast" };
            Act::Other { text: format!("deliver {description} to {id}, instance {sequence}") }
        }
        Effect::Trace(trace) => {
            let span = trace.context().map_or_else(|| "on this node".to_owned(), ToString::to_string);
            Act::Other { text: format!("the next message continues the span {span}") }
        }
        Effect::Dial { addr } => Act::Other { text: format!("connect to {addr}") },
        Effect::Hangup { member, reason } => {
            Act::Other { text: format!("close the link to {}: {reason}", member.node) }
        }
        Effect::GiveState { id, sequence, state, .. } => Act::Other {
            text: format!("{id} is moved here: give {} bytes of state to instance {sequence}", state.len()),
        },
        other => Act::Other { text: describe_debug(other) },
    })
}

fn describe_role_change(hub: &HubId, id: &ChildId, seq: u64, role: String, token: String) -> Act {
    Act::Role { hub: hub.as_str().to_owned(), child: id.as_str().to_owned(), seq, role, token }
}

/// The type of a message: its variant name in lowercase words.
pub(crate) fn message_type(message: &Packet) -> String {
    match message.contents() {
        Contents::Hub(body) => lowercase_name(&format!("{body:?}")),
        _ => lowercase_name(&format!("{message:?}")),
    }
}

/// Whether a message only keeps links and membership alive.
pub(crate) fn is_liveness_message(message: &Packet) -> bool {
    matches!(message.contents(), Contents::Keepalive | Contents::Datagram(_))
}

/// Describes the contents of a message.
pub(crate) fn describe_message(message: &Packet) -> String {
    match message.contents() {
        Contents::Keepalive => String::new(),
        Contents::Datagram(len) => format!("{len} bytes"),
        Contents::Hub(body) => describe_debug(body),
        Contents::Relay(to, body) => truncate(format!("to {to}: {}", describe_debug(body))),
        Contents::Relayed(origin, body) => truncate(format!("of {origin}: {}", describe_debug(body))),
        _ => describe_debug(message),
    }
}

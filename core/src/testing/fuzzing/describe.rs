//! Formats the acts of a run. Nothing is formatted until a failure is printed.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{self, Display};
use core::time::Duration;

use super::Due;
use super::act::Act;
use crate::Time;
use crate::config::HubConfig;
use crate::driver::{Input, LinkEvent, Packet, Request};
use crate::id::{ChildId, NodeId};
use crate::request::{OnFailure, StartOptions, Target};
use crate::spec::{ChildSpec, Restart};
use crate::steering::Steer;

/// The first line of a run: the number of nodes, and the settings that differ from the defaults.
pub(super) fn setup(nodes: usize, config: HubConfig) -> impl Display {
    fmt::from_fn(move |f| {
        let usual = HubConfig::new(config.id.clone()).fields();
        let changed = config.fields().into_iter().filter(|field| !usual.contains(field));
        let mut settings: Vec<String> = changed.map(|(name, value)| format!("{name} = {value}")).collect();
        if config.first_start {
            settings.push("first_start".into());
        }

        let settings = if settings.is_empty() {
            "the default settings".into()
        } else {
            settings.join(", ")
        };
        match nodes {
            1 => write!(f, "n1 opens the hub with {settings}."),
            _ => write!(f, "{nodes} nodes form a cluster with {settings}."),
        }
    })
}

/// A line that begins with its time.
pub(super) fn timed_line(now: Time, words: impl Fn() -> String) -> impl Display {
    fmt::from_fn(move |f| write!(f, "{now}  {}", words()))
}

pub(super) fn act(now: Time, node: NodeId, act: Act) -> impl Display {
    timed_line(now, move || match &act {
        Act::Nothing => format!("Nothing happens on {node}."),
        Act::Step(input) => step(&node, input),
        Act::Ask(request) => format!("{node} is asked to {}.", describe_request(request)),
        Act::RunTo(until) => format!("{:?} pass.", until.since(now)),
        Act::Answer { due, how, child } => {
            format!("{} on {node} {}.", describe_responder(due, child), answer(due, *how))
        }
        Act::End { reason, child, .. } => format!("{} on {node} exits by itself: {reason:?}.", list(child)),
    })
}

fn step(node: &NodeId, input: &Input) -> String {
    match input {
        Input::Tick => format!("{node} gets a tick."),
        Input::Message { from, message } => format!("{node} gets a forged message from {from}: {message:?}"),
        Input::Frame { from, bytes } => match Packet::decode(bytes) {
            Ok(message) => format!("{node} gets a forged frame from {from}: {message:?}"),
            Err(error) => format!("{node} gets a broken frame from {from}: {error}."),
        },
        Input::Link(LinkEvent::Up { member, known: None, .. }) => format!("{node} gets a link to {member}."),
        Input::Link(LinkEvent::Up { member, known: Some(boot), .. }) => {
            format!("{node} gets a link to {member}, which knows it as {node}/{boot}.")
        }
        Input::Link(LinkEvent::Down { member }) => format!("{node} loses its link to {member}."),
        Input::Link(LinkEvent::Failed { addr, reason, .. }) => format!("{node} fails to dial {addr}: {reason:?}."),
        Input::Link(LinkEvent::Congested { member }) => format!("The link from {node} to {member} is congested."),
        Input::Link(LinkEvent::Drained { member }) => format!("The link from {node} to {member} has drained."),
        Input::Altering { wanted: true, .. } => format!("{node} has handlers that alter specs."),
        Input::Altering { wanted: false, .. } => format!("{node} has no handlers that alter specs."),
        Input::Child { sequence, event, .. } => format!("{node} gets {event:?} for the instance {sequence}."),
        other => format!("{node} gets {other:?}."),
    }
}

fn describe_request(request: &Request) -> String {
    match request {
        Request::Start { children, options, .. } => {
            let StartOptions { wait, timeout, check_existing, on_failure, child_mapping } = options;
            let mapping = child_mapping
                .as_ref()
                .map(|mapping| format!(" on {mapping:?}"))
                .unwrap_or_default();
            let check = if *check_existing { ", unless one exists" } else { "" };
            let rollback = if *on_failure == OnFailure::Rollback { ", all or none" } else { "" };
            format!(
                "start {}{mapping} {}{check}{rollback}",
                list(children.iter().map(child)),
                describe_timeout(*wait, *timeout)
            )
        }
        Request::Stop { ids, options, .. } => {
            format!("stop {} {}", list(ids), describe_timeout(options.wait, options.timeout))
        }
        Request::Call { to: Target::Pid(id, pid), timeout, .. } => format!("call {id} as {pid} within {timeout:?}"),
        Request::Call { to, timeout, .. } => format!("call {} within {timeout:?}", to.id()),
        Request::Send { to, options, .. } => format!("send to {} with {options:?}", to.id()),
        Request::Cast { to, .. } => format!("cast to {}", to.id()),
        Request::GetOrStart { spec, timeout, .. } => format!("get or start {} within {timeout:?}", child(spec)),
        Request::ResetClusterSize { size, .. } => format!("reset the cluster size to {size}"),
        Request::ChangeMetadata { id, change, .. } => format!("change the metadata of {id}: {change:?}"),
        Request::Explain { id, .. } => format!("explain {id}"),
        Request::Plan { change, .. } => format!("plan for {change:?}"),
        Request::Steer { act, .. } => match act {
            Steer::Migrate { id, to, timeout } => format!("move {id} to {to} within {timeout:?}"),
            Steer::Drain { deadline } => format!("drain within {deadline:?}"),
            Steer::Weight(weight) => format!("take the weight {weight}"),
            Steer::Labels(labels) => format!("take the labels {:?}", Vec::from_iter(labels.iter())),
            Steer::Set { name, value } => format!("set {name} to {value}"),
            Steer::Unset { name } => format!("unset {name}"),
            Steer::Forget { node } => format!("forget {node}"),
            other => format!("{other:?}").to_lowercase(),
        },
        Request::Leave { deadline } => format!("leave the cluster within {deadline:?}"),
        Request::LeaveHub { deadline, .. } => format!("leave the hub within {deadline:?}"),
        Request::OpenHub(..) => "open the hub again".into(),
        other => format!("carry out {other:?}"),
    }
}

fn child(spec: &ChildSpec) -> String {
    let restart = (spec.restart != Restart::Permanent).then(|| format!("{:?}", spec.restart).to_lowercase());
    let traits: Vec<String> = restart
        .into_iter()
        .chain(spec.requires.iter().map(|label| format!("needs {label}")))
        .collect();
    if traits.is_empty() {
        spec.id.to_string()
    } else {
        format!("{} ({})", spec.id, list(traits))
    }
}

fn describe_timeout(waits: bool, timeout: Duration) -> String {
    format!("within {timeout:?}{}", if waits { "" } else { ", without waiting" })
}

fn describe_responder(due: &Due, child: &Option<ChildId>) -> String {
    match (due, child) {
        (Due::Load(_), _) => "The driver".into(),
        (_, Some(child)) => child.to_string(),
        (_, None) => "An instance that has ended".into(),
    }
}

fn answer(due: &Due, how: u8) -> &'static str {
    let (success, failure) = match due {
        Due::Start(..) => ("comes up", "fails to start"),
        Due::Stop(..) => ("stops", "is killed"),
        Due::State(..) => ("returns its state", "fails to return its state"),
        Due::Give(..) => ("accepts a state", "refuses a state"),
        Due::Begin(..) => ("begins to serve", "fails to begin serving"),
        Due::Call(..) => ("answers a call", "fails a call"),
        Due::Alter(..) => return "gets its altered spec",
        Due::Load(_) => return "reports its load",
    };

    if due.fails(how) { failure } else { success }
}

fn list(all: impl IntoIterator<Item: ToString>) -> String {
    let all: Vec<String> = all.into_iter().map(|one| one.to_string()).collect();
    if all.is_empty() { "no child".into() } else { all.join(", ") }
}

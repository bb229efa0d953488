//! `process-hub explain`: shows why a child runs where it does, or why it does not run.

use std::cell::LazyCell;

use process_hub_typed::__private::layer::InstanceCheckup;
use serde_json::Value;

use super::http::encode_segment;
use super::{HubClient, durable, print_json, resolve_hub, table};
use crate::api::checkup::Reports;
use crate::api::steering::{ExplanationRow, ObstacleRow, RuleRow};
use crate::api::{FailureRow, NewChild};
use crate::args::ExplainArgs;
use crate::failure::{Failure, Outcome};
use crate::output::{escaped, line};
use crate::programs;

pub(crate) fn explain(args: &ExplainArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let id = encode_segment(&args.id);
    let of_durable = |kind: String| {
        hub.get(&format!("/durable/{}/{id}/explain", encode_segment(&kind)))
            .map(|why| (why, Some(kind)))
    };
    let (why, kind): (ExplanationRow, _) = match args.kind.clone() {
        Some(kind) => of_durable(kind)?,
        None => match hub.get(&format!("/children/{id}/explain")) {
            Err(failure) if failure.code() == "unknown_child" => {
                of_durable(durable_kind(&hub, &args.id)?.ok_or(failure)?)?
            }
            why => (why?, None),
        },
    };

    if args.at.client.json {
        return print_json(&why);
    }

    if let Some(kind) = kind {
        line(format_args!("{} is a durable {kind}, hosted by the shard {}", args.id, why.id));
    }
    if let Some(node) = &why.served_by {
        line(format_args!("for now {node} takes its calls, in place of the shard"));
    }

    let owners = if why.owners.is_empty() {
        "no node".to_owned()
    } else {
        why.owners.join(", ")
    };
    line(format_args!("{} belongs to {owners}: {}", why.id, describe_rule(&why.rule)));

    if !why.requires.is_empty() {
        line(format_args!("it requires a node with these labels: {}", why.requires.join(", ")));
    }
    for avoided in &why.avoided {
        line(format_args!("it avoids {}, which could not run it: {}", avoided.node, avoided.reason));
    }

    let mut rows = table::borderless(["COPY ON", "PID", "ROLE", "SERVES"]);
    for copy in &why.copies {
        let serves = if copy.serves { "yes" } else { "no" };
        rows.add_row([&copy.node, &copy.pid, &table::variant_name(&copy.role), serves]);
    }

    if why.copies.is_empty() {
        line("it runs nowhere");
    } else {
        table::print(&rows);
    }

    for (node, it) in &why.instances {
        line(format_args!("on {node}, {}", describe_instance(it)));
    }
    for node in &why.unchecked {
        line(format_args!("{node} has not reported on the child's callback and mailbox"));
    }

    for obstacle in &why.obstacles {
        line(format_args!("in the way: {}", describe_obstacle(&why, obstacle)));
    }
    if why.obstacles.is_empty() && why.instances.values().all(|it| !it.hangs) {
        line("it is where it belongs");
    }

    Ok(())
}

/// Explains the first few starts that have timed out, in a line each.
pub(super) fn explain_timeouts(hub: &HubClient, children: &[NewChild], errors: &[FailureRow]) -> String {
    let reports = LazyCell::new(|| hub.client.get::<Reports>("/v1/checkup/all").unwrap_or_default().reports);
    let missing = |node: &str, program: &str| {
        let checkup = &reports.iter().find(|report| report.health.node == node)?.checkup;
        checkup
            .hubs
            .get(&hub.name)?
            .symptoms
            .iter()
            .find(|it| it.check == programs::MISSING && it.cause == program)
    };

    let explained = |error: &FailureRow| {
        let child = children.iter().find(|child| child.id == error.id)?;
        let why: ExplanationRow = hub.get(&format!("/children/{}/explain", encode_segment(&child.id))).ok()?;
        let obstacle = why.obstacles.first()?;
        let lacking = why
            .owners
            .iter()
            .find_map(|node| Some((node, missing(node, programs::name_of(child)?)?)));
        let cause = lacking
            .map_or_else(|| describe_obstacle(&why, obstacle), |(node, it)| format!("on {node}, {}", it.message));
        let mut text = format!("{} stays declared, and waits: {cause}", child.id);
        if matches!(obstacle, ObstacleRow::NoOwner) && !child.requires.is_empty() {
            text += &format!(" ({})", child.requires.join(", "));
            if let Some(name) = programs::name_of(child) {
                text += &format!(". A node allows the program with [programs.{name}] in its --config");
            }
        }

        Some(escaped(&text).into_owned())
    };

    errors
        .iter()
        .filter(|error| error.reason == "timeout")
        .take(5)
        .filter_map(explained)
        .collect::<Vec<_>>()
        .join("\n")
}

/// The durable kind that has a record with this id.
fn durable_kind(hub: &HubClient, id: &str) -> Outcome<Option<String>> {
    const HINT: &str = "name the child's kind with --kind";

    let mut found = Vec::new();
    for kind in durable::kinds(hub).unwrap_or_default() {
        match hub.get::<Value>(&format!("/durable/{}/{}", encode_segment(&kind), encode_segment(id))) {
            Err(failure) if failure.code() == "no_record" => {}
            Err(failure) if !["unreadable", "newer"].contains(&failure.code()) => return Err(failure.hint(HINT)),
            _ => found.push(kind),
        }
    }

    if found.len() > 1 {
        return Err(
            Failure::usage(format!("several durable kinds have a child `{id}`: {}", found.join(", "))).hint(HINT)
        );
    }

    Ok(found.pop())
}

fn describe_rule(rule: &RuleRow) -> String {
    match rule {
        RuleRow::ConsistentHashing { hash } => format!("by its hash, {hash}, among the hub's nodes"),
        RuleRow::Mapping { nodes } => format!("its start named {}", nodes.join(", ")),
        RuleRow::LoadBalancer { nodes } => format!("the load balancer chose {}", nodes.join(", ")),
        RuleRow::Assigned { nodes, through } => format!("it was given to {} through {through}", nodes.join(", ")),
        RuleRow::Unassigned => "the load balancer has yet to choose".to_owned(),
        RuleRow::Custom => "a custom strategy chose it".to_owned(),
    }
}

fn describe_instance(instance: &InstanceCheckup) -> String {
    let callback = if instance.starting { "the start" } else { "a callback" };
    let work = match instance.callback_seconds {
        Some(seconds) if instance.hangs => format!("{callback} hangs: it has run for {seconds} s"),
        Some(seconds) => format!("{callback} has run for {seconds} s"),
        None => "no callback runs".to_owned(),
    };
    format!("{work}; messages in the mailbox: {}", instance.mailbox)
}

fn describe_obstacle(why: &ExplanationRow, obstacle: &ObstacleRow) -> String {
    let is_starting = |node| {
        why.instances
            .get(node)
            .is_some_and(|it| it.starting && it.callback_seconds.is_some())
    };

    match obstacle {
        ObstacleRow::NoOwner => "no eligible node is up and has its required labels".to_owned(),
        ObstacleRow::ViewIncomplete { nodes, takeover_ms } => {
            let nodes = if nodes.is_empty() {
                "its members".to_owned()
            } else {
                nodes.join(", ")
            };

            let lease = takeover_ms.map(|ms| {
                let seconds = ms.div_ceil(1_000);
                format!(
                    "; after the loss of a node that takes {seconds} s, until its lease and its children have ended"
                )
            });
            format!("this view awaits the confirmation of {nodes}{}", lease.unwrap_or_default())
        }
        ObstacleRow::Paused => "rebalancing is paused: process-hub resume".to_owned(),
        ObstacleRow::Occupied { node } => format!("its copy on {node} has to end first, or to hand its state over"),
        ObstacleRow::BackOff => "it failed on this node, and waits for its next start".to_owned(),
        ObstacleRow::Deferred => {
            "its copy on this node stays for now: a move was refused or failed, and is tried again".to_owned()
        }
        ObstacleRow::Queued => "it waits until fewer children are moving".to_owned(),
        ObstacleRow::Locked => "the hub is locked on this node: process-hub hubs says why".to_owned(),
        ObstacleRow::Starting { node } if is_starting(node) => format!("its start on {node} has not returned"),
        ObstacleRow::Starting { node } => format!("{node} has yet to start it"),
        ObstacleRow::Failed { node, reason } => format!("it failed on {node}: {reason}"),
        ObstacleRow::HandoverFailed { node, reason } => {
            format!("its handover to {node} has failed, and is tried again: {reason}")
        }
        ObstacleRow::OtherSettings { node, differs } => {
            format!("{node} does not share the hub, and may run a copy of its own: {}", table::differences(differs))
        }
        ObstacleRow::AwaitsNode { node } => {
            format!("it waits for {node} to return, up to the takeover delay of its kind")
        }
        ObstacleRow::Other => "a reason unknown to this release: use the node's release".to_owned(),
    }
}

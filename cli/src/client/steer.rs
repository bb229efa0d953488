//! The commands that control and inspect where children run.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::request::Status;
use serde_json::{Value, json};

use super::http::{Client, encode_segment};
use super::named::{confirm_risk, resolve_hub_on_node};
use super::{HubClient, print_json, print_unless_json, resolve_hub, table, to_json};
use crate::api::quorum::{PlanRow, QuorumRow};
use crate::api::steering::{
    Done, DrainedRow, DropStatesBody, DroppedRow, ForgetBody, LAST_STEP_OF_LEAVE, LabelsBody, MigrateBody, MigratedRow,
    NodeRow, PlanBody, SizeBody, SteeringRow, WeightBody,
};
use crate::api::{Count, Counts, HubRow, MemberRow, RegistryRows};
use crate::args::{
    ClientArgs, DrainArgs, DropStateArgs, ForgetArgs, HubArgs, LabelsArgs, LeaveHubArgs, MigrateArgs, OneNodeArgs,
    PlanArgs, PlanChange, ResetArgs, UnpinArgs, WeightArgs,
};
use crate::failure::{Failure, Outcome};
use crate::output::{escaped, line, warn};

/// The extra time to wait for an operation that the node completes immediately: none beyond the client's usual timeout.
const NO_EXTRA_WAIT: Duration = Duration::ZERO;

/// Runs `process-hub hubs`: lists a node's hubs and the nodes in each.
pub(crate) fn hubs(args: &ClientArgs) -> Outcome {
    let client = Client::from_args(args)?;
    let hubs: Vec<HubRow> = client.get("/v1/hubs")?;
    let mut rows = Vec::new();
    for hub in hubs {
        let steering: SteeringRow = client.get(&format!("/v1/hubs/{}/steering", encode_segment(&hub.name)))?;
        rows.push((hub, steering));
    }

    if args.json {
        let with = |(hub, steering): &(HubRow, SteeringRow)| {
            let mut row = to_json(hub)?;
            row["steering"] = to_json(steering)?;
            Ok(row)
        };
        return print_json(&rows.iter().map(with).collect::<Outcome<Vec<Value>>>()?);
    }

    for (hub, steering) in &rows {
        let locked = if hub.locked { "; locked" } else { "" };
        let paused = if steering.paused { "; paused: nothing is moved" } else { "" };
        let counts = HubClient::new(client.clone(), hub.name.clone()).shard_counts()?;
        let children = match &counts {
            Some(it) => format!("{} ordinary children, {} shards for durable ones", it.children.total, it.shards.total),
            None => format!("{} children", hub.children),
        };
        line(format_args!("hub {}: {children}{locked}{paused}", hub.name));

        if let Some(lock) = &hub.lock {
            line(format_args!("locked because {}", lock.message));
            line(format_args!("remedy: {}", lock.hint));
        }

        if let Some(quorum) = &hub.quorum {
            line(describe_quorum(quorum));
        }
        line(format_args!("at most {} at a time move away from a node", steering.concurrent_moves));
        table::print(&nodes(hub, steering, counts.as_ref()));

        if hub.locked {
            line(format_args!("the table omits nodes that wait to join: `process-hub members` lists them"));
        }
        for (node, differs) in &hub.other_settings {
            line(format_args!("{node} has other settings and does not share it: {}", table::differences(differs)));
        }
    }

    Ok(())
}

fn describe_quorum(quorum: &QuorumRow) -> String {
    let margin = match quorum.margin {
        ..0 => format!("{} lacking", -quorum.margin),
        spare => format!("{spare} more may fail"),
    };
    let mut parts = vec![format!("quorum: {} needed, {} counting, {margin}", quorum.needed, quorum.counting.len())];
    let others = [("leaving", &quorum.leaving), ("not counting yet", &quorum.waiting), ("absent", &quorum.absent)];
    for (state, nodes) in others.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
        parts.push(format!("{state}: {}", nodes.join(", ")));
    }

    parts.join("; ")
}

fn nodes(hub: &HubRow, steering: &SteeringRow, counts: Option<&Counts>) -> comfy_table::Table {
    let mut rows = table::borderless(["NODE", "RUNS", "WEIGHT", "GIVEN", "LABELS"]);
    for (name, node) in &steering.nodes {
        let here = |count: &Count| {
            count
                .nodes
                .iter()
                .flatten()
                .find(|(on, _)| on.as_str() == name)
                .map_or(0, |it| *it.1)
        };

        let runs = match counts {
            Some(counts) => format!("{} + {} shards", here(&counts.children), here(&counts.shards)),
            None => hub.running.get(name).copied().unwrap_or(0).to_string(),
        };
        rows.add_row([name, &runs, &node.weight.to_string(), describe_intake(node), &node.labels.join(" ")]);
    }

    rows
}

fn describe_intake(node: &NodeRow) -> &'static str {
    match (node.draining, node.cordoned) {
        (true, _) => "nothing (draining)",
        (false, true) => "nothing new (cordoned)",
        (false, false) => "its share",
    }
}

/// Runs `process-hub plan`: shows which children would move if a node joined, left or changed its weight.
pub(crate) fn plan(args: &PlanArgs) -> Outcome {
    let (hub_args, body, description) = match &args.change {
        PlanChange::Join { node, weight, label, at } => {
            let body = PlanBody::Join { node: node.clone(), weight: *weight, labels: label.clone() };
            (at, body, format!("{node} joined"))
        }
        PlanChange::Leave { node, at } => (at, PlanBody::Leave { node: node.clone() }, format!("{node} went")),
        PlanChange::Weight { node, weight, at } => {
            let body = PlanBody::Weight { node: node.clone(), weight: *weight };
            (at, body, format!("{node} had weight {weight}"))
        }
    };

    let hub = resolve_hub(hub_args)?;
    let row: PlanRow = hub.post("/plan", &to_json(&body)?, NO_EXTRA_WAIT)?;
    if hub_args.client.json {
        return print_json(&row);
    }

    let PlanRow { plan, margin, quorum } = row;
    let children = children_noun(&hub);
    let mut ways: BTreeMap<[String; 2], usize> = BTreeMap::new();
    for planned in &plan.moves {
        *ways.entry([&planned.from, &planned.to].map(|nodes| joined(nodes))).or_default() += 1;
    }

    if !ways.is_empty() {
        let mut rows = table::borderless(["FROM", "TO", &children.to_uppercase()]);
        for ([from, to], count) in &ways {
            rows.add_row([from, to, &count.to_string()]);
        }
        table::print(&rows);
    }

    let listed = plan.moves.len() as u64;
    let part = if listed < plan.total {
        format!("; the table counts the first {listed}")
    } else {
        String::new()
    };
    line(format_args!("if {description}, {} {children} would belong elsewhere{part}", plan.total));

    if let Some((margin, quorum)) = margin.zip(quorum) {
        line(describe_quorum(&quorum));
        match margin {
            ..0 => line(format_args!("if {description}, the hub would have no quorum")),
            spare => line(format_args!("if {description}, {spare} more could fail")),
        }
    }

    Ok(())
}

/// The word for all that a hub places on its nodes.
fn children_noun(hub: &HubClient) -> &'static str {
    if super::durable::kinds(hub).is_ok() {
        "children and shards"
    } else {
        "children"
    }
}

fn joined(nodes: &[process_hub_core::id::NodeId]) -> String {
    if nodes.is_empty() {
        return "no node".to_owned();
    }
    nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>().join(",")
}

/// Runs `process-hub migrate`: moves a child to the given node.
pub(crate) fn migrate(args: &MigrateArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let body = to_json(&MigrateBody { to: args.node.clone(), timeout_ms: Some(args.timeout) })?;
    let path = format!("/children/{}/migrate", encode_segment(&args.id));
    let moved: MigratedRow = hub.post(&path, &body, Duration::from_millis(args.timeout))?;
    if args.at.client.json {
        return print_json(&moved);
    }

    line(format_args!("{} runs on {} as {}", moved.id, moved.node, moved.pid));
    Ok(())
}

/// Runs `process-hub unpin`: leaves a child's placement to the hub's distribution.
pub(crate) fn unpin(args: &UnpinArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let path = format!("/children/{}/unpin?timeout_ms={}", encode_segment(&args.id), args.timeout);
    let done: Done = hub.post(&path, &json!({}), Duration::from_millis(args.timeout))?;
    if args.at.client.json {
        return print_json(&done);
    }

    line(format_args!("{} has no pin: the hub's distribution places it", args.id));
    Ok(())
}

/// Runs `process-hub drop-state`: drops the state of a child that waits on the asked node.
pub(crate) fn drop_state(args: &DropStateArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let Some(id) = &args.id else { return drop_states(args, &hub) };

    let path = format!("/children/{}/drop-state", encode_segment(id));
    let done: Done = hub.post(&path, &json!({}), NO_EXTRA_WAIT)?;
    if args.at.client.json {
        return print_json(&done);
    }

    line(format_args!("{} has dropped the state of {id}, which starts again without it", done.node));
    Ok(())
}

fn drop_states(args: &DropStateArgs, hub: &HubClient) -> Outcome {
    // The command has an id or a kind.
    let kind = args.kind.clone().unwrap_or_default();
    let body = to_json(&DropStatesBody { kind: kind.clone() })?;
    let row: DroppedRow = hub.post("/drop-states", &body, NO_EXTRA_WAIT)?;
    if args.at.client.json {
        return print_json(&row);
    }

    match row.dropped {
        0 => line(format_args!("no state of kind {kind} waits on {}", row.node)),
        1 => line(format_args!("{} has dropped 1 state of kind {kind}", row.node)),
        count => line(format_args!("{} has dropped {count} states of kind {kind}", row.node)),
    }
    Ok(())
}

/// Runs `process-hub drain`: moves all children off a node, and keeps new ones from being placed on it.
pub(crate) fn drain(args: &DrainArgs) -> Outcome {
    let hub = resolve_hub_on_node(&args.at, args.node.as_deref(), "drain")?;
    let path = format!("/drain?timeout_ms={}", args.timeout);
    let drained: DrainedRow = hub.post(&path, &json!({}), Duration::from_millis(args.timeout))?;
    if args.at.client.json {
        print_json(&drained)?;
    }

    let DrainedRow { status, node, left, remaining } = drained;
    let print = |text: &str| print_unless_json(args.at.client.json, text);
    print(&format!("{node} gets no children of hub {} until it is undrained", hub.name));

    let not_drained = format!("{node} is not drained: {}", remaining.join("; "));
    let other_hubs = "before you switch it off, drain it in each of its hubs with --hub";
    match status {
        Status::Ok if remaining.is_empty() => {
            print("none runs there any more");
            Ok(())
        }
        // A script that names the hubs one by one must get past the first.
        Status::Ok if args.at.hub.is_some() => {
            print(&format!("hub {} has nothing there any more", hub.name));
            warn(format_args!("{not_drained}; {other_hubs}"));
            Ok(())
        }
        Status::Ok => Err(Failure::failed(not_drained).hint(other_hubs)),
        Status::Error => {
            let work = children_noun(&hub).replace(" and shards", ", shards and activities");
            let mut lines = vec![format!("{left} {work} still run on {node}")];
            lines.extend(remaining.iter().map(|reason| escaped(reason).into_owned()));
            Err(Failure::failed(lines.join("\n"))
                .hint("they move once another node can take them; see process-hub explain for the obstacle"))
        }
    }
}

/// Runs `process-hub leave-hub`: moves all children off a node, and removes the node from the hub.
pub(crate) fn leave_hub(args: &LeaveHubArgs) -> Outcome {
    let force = args.force;
    let args = &args.drain;
    let hub = resolve_hub_on_node(&args.at, args.node.as_deref(), "leave-hub")?;
    let children = children_noun(&hub);
    if !force
        && let Some(row) =
            row_of(&hub)?.filter(|row| row.nodes.len() == 1 && row.other_settings.is_empty() && row.children > 0)
    {
        confirm_risk(&format!(
            "no other node is in hub {}, so a leave ends its {} {children}",
            hub.name, row.children
        ))?;
    }

    let path = format!("/leave?timeout_ms={}&force={force}", args.timeout);
    let gone: DrainedRow = hub.post(&path, &json!({}), Duration::from_millis(args.timeout) + LAST_STEP_OF_LEAVE)?;
    if args.at.client.json {
        print_json(&gone)?;
    }
    print_unless_json(args.at.client.json, &format!("{} has left hub {}", gone.node, hub.name));

    match gone.status {
        Status::Ok => Ok(()),
        Status::Error => {
            let text = format!("{} {children} had not moved, and have ended there", gone.left);
            Err(Failure::failed(text).hint("nodes that share the hub start them"))
        }
    }
}

/// Runs `process-hub cordon`: the node keeps its children, but gets no new ones.
pub(crate) fn cordon(args: &OneNodeArgs) -> Outcome {
    let hub = resolve_hub_on_node(&args.at, args.node.as_deref(), "cordon")?;
    post_and_print(&args.at, &hub, "cordon", &json!({}), |node| {
        format!("{node} gets no new children until it is uncordoned")
    })
}

/// Runs `process-hub uncordon`: lets a node get new children again.
pub(crate) fn uncordon(args: &OneNodeArgs) -> Outcome {
    let hub = resolve_hub_on_node(&args.at, args.node.as_deref(), "uncordon")?;
    post_and_print(&args.at, &hub, "uncordon", &json!({}), |node| format!("{node} gets its share again"))
}

/// Runs `process-hub undrain`: lets a drained node run children again.
pub(crate) fn undrain(args: &OneNodeArgs) -> Outcome {
    let hub = resolve_hub_on_node(&args.at, args.node.as_deref(), "undrain")?;
    post_and_print(&args.at, &hub, "undrain", &json!({}), |node| format!("{node} gets children again"))
}

/// Runs `process-hub pause`: suspends the rebalancing of the hub's children.
pub(crate) fn pause(args: &HubArgs) -> Outcome {
    post_and_print(args, &resolve_hub(args)?, "pause", &json!({}), |_| {
        "nothing is moved until rebalancing is resumed".to_owned()
    })
}

/// Runs `process-hub resume`: resumes rebalancing after a pause.
pub(crate) fn resume(args: &HubArgs) -> Outcome {
    post_and_print(args, &resolve_hub(args)?, "resume", &json!({}), |_| "rebalancing resumes".to_owned())
}

/// Runs `process-hub set-weight`: sets a node's share of the children.
pub(crate) fn set_weight(args: &WeightArgs) -> Outcome {
    let hub = resolve_hub_on_node(&args.at, args.node.as_deref(), "set-weight")?;
    let body = to_json(&WeightBody { weight: args.weight })?;
    post_and_print(&args.at, &hub, "weight", &body, |node| format!("{node} has weight {}", args.weight))
}

/// Runs `process-hub set-labels`: replaces a node's labels, which children can require.
pub(crate) fn set_labels(args: &LabelsArgs) -> Outcome {
    let hub = resolve_hub_on_node(&args.at, args.node.as_deref(), "set-labels")?;
    confirm_lost_labels(&hub, &args.labels)?;

    let body = to_json(&LabelsBody { labels: args.labels.clone() })?;
    let has = if args.labels.is_empty() {
        "no labels".to_owned()
    } else {
        args.labels.join(" ")
    };
    post_and_print(&args.at, &hub, "labels", &body, |node| format!("{node} has {has}"))
}

/// Asks before the node drops a label that a child requires, if no other node has all labels of that child.
fn confirm_lost_labels(hub: &HubClient, kept: &[String]) -> Outcome {
    let mut others = hub.get::<SteeringRow>("/steering")?.nodes;
    let mut lost = others
        .remove(&hub.client.health()?.node)
        .map(|row| row.labels)
        .unwrap_or_default();

    // The node offers these labels by itself, and keeps them.
    lost.retain(|label| !kept.contains(label) && !label.starts_with("store:") && !label.starts_with("program:"));
    if lost.is_empty() {
        return Ok(());
    }

    let specs = hub.get::<RegistryRows>("/registry")?.into_values().filter_map(|row| row.spec);
    let mut stranded = specs.filter(|spec| {
        spec.requires.iter().any(|label| lost.contains(label))
            && !others
                .values()
                .any(|node| spec.requires.iter().all(|label| node.labels.contains(label)))
    });

    let Some(first) = stranded.next() else { return Ok(()) };
    let count = 1 + stranded.count();
    let lost = lost.join(" ");
    confirm_risk(&format!(
        "without {lost}, {count} children have no node and lose their states, such as {}",
        first.id
    ))
}

/// Runs `process-hub forget`: removes a node that is gone for good from the hub.
pub(crate) fn forget(args: &ForgetArgs) -> Outcome {
    let body = to_json(&ForgetBody { node: args.node.clone() })?;
    let hub = resolve_hub(&args.at)?;
    post_and_print(&args.at, &hub, "forget", &body, |_| format!("{} is forgotten", args.node))?;

    let members: Vec<MemberRow> = hub.client.get("/v1/members")?;
    if members.iter().any(|member| member.name == args.node) {
        print_unless_json(
            args.at.client.json,
            "it stays among the members until the node's other hubs forget it too: use --hub",
        );
    }

    Ok(())
}

/// Runs `process-hub reset-cluster-size`: sets the cluster size on which the quorum is based.
pub(crate) fn reset_cluster_size(args: &ResetArgs) -> Outcome {
    let body = to_json(&SizeBody { size: args.size })?;
    let hub = resolve_hub(&args.at)?;
    if !args.force
        && let Some(HubRow { locked: true, quorum, .. }) = row_of(&hub)?
    {
        let absent = quorum.map(|it| it.absent.join(", ")).filter(|names| !names.is_empty());
        let absent = absent.as_deref().unwrap_or("the other nodes");
        confirm_risk(&format!("if {absent} still serve out of this node's reach, a reset runs every child twice"))?;
    }

    let path = format!("cluster-size?force={}", args.force);
    post_and_print(&args.at, &hub, &path, &body, |_| format!("the cluster's size is now {}", args.size))
}

fn row_of(hub: &HubClient) -> Outcome<Option<HubRow>> {
    Ok(hub
        .client
        .get::<Vec<HubRow>>("/v1/hubs")?
        .into_iter()
        .find(|row| row.name == hub.name))
}

fn post_and_print(args: &HubArgs, hub: &HubClient, act: &str, body: &Value, words: impl Fn(&str) -> String) -> Outcome {
    let done: Done = hub.post(&format!("/{act}"), body, NO_EXTRA_WAIT)?;
    if args.client.json {
        return print_json(&done);
    }
    line(words(&done.node));
    Ok(())
}

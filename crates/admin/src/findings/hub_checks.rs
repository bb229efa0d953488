//! The checks of one hub, as one node sees it.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::collections::BTreeSet;

use process_hub_core::config::Partition;
use process_hub_core::status::MemberState;

use super::Level::{Error, Note, Warning};
use super::{ScopedFindings, list, work_checks};
use crate::shared::api::checkup::{HubCheckupRow, HubReport, Report};
use crate::shared::api::steering::{SettingsRow, SteeringRow};
use crate::shared::api::{HubRow, differences};

/// How long changes may stay unsaved before that is reported. A save takes a second or two, even with a million
/// children.
const MAX_UNSAVED_MS: u64 = 10_000;

pub(super) fn check(all: &[Report], node: &Report, hub: &HubReport, about: &mut ScopedFindings<'_>) {
    let HubReport { row, settings, steering } = hub;
    let effective = |name| settings.effective.get(name);
    let partition = effective("partition").and_then(|text| text.parse::<Partition>().ok());
    if let Some(name) = effective("partition")
        && partition.is_none()
    {
        let message = format!("the partition strategy `{name}` is not built in, and was not checked");
        // Finding `unchecked_strategy` (note): if the partition strategy is not built in
        about.add(Note, "unchecked_strategy", message, "make sure that only one side of a partition can serve");
    }

    let own = node.checkup.hubs.get(&row.name);
    // Durable children lose nothing in a move, a partition or a stop of all nodes.
    let is_all_durable = own.is_some_and(|own| own.shards > 0 && row.children <= own.shards);
    view(all, node, row, about);

    // A node that backs off is locked by its own choice, which `check_health` reports.
    if why_not_ready(node, row) != Some("backing_off") {
        quorum(row, about);
    }

    let relevant_partition = partition
        .as_ref()
        .filter(|it| !(is_all_durable && matches!(it, Partition::Divergence)));
    if let Some(partition) = relevant_partition {
        partition_strategy(partition, node, row, about);
    }

    shared_settings(settings, about);

    // Nodes announce a failing store with a label, even if they give no report.
    for (name, other) in &steering.nodes {
        if other.labels.iter().any(|label| label == "store-failing") && all.iter().all(|it| it.health.node != *name) {
            let message = format!("{name} cannot use its store");
            about
                .concerning([name])
                .add(Error, "store_failing", message, "its log has the error");
        }
    }

    check_steering(all, steering, about);

    let Some(own) = own else { return };
    if own.first_start && row.nodes.len() > 1 {
        // Finding `first_start` (warning): if a node has `first_start`, and the hub has several nodes
        about.add(
            Warning,
            "first_start",
            "the node has `first_start`: if it restarts while cut off, it may serve beside the others",
            "remove it from the node's flags or file before the next restart",
        );
    }

    if !node.checkup.data_dir {
        let (level, message) = match partition {
            Some(partition) if partition.is_leased() => (
                Warning,
                "no data directory: if most nodes restart together, the hub stays locked until all are back",
            ),
            _ => (Note, "no data directory: if all nodes stop, the children and operators' decisions are lost"),
        };

        if level == Warning || !is_all_durable {
            // Finding `no_data_dir` (warning or note): if a node has no data directory; a warning under a quorum with
            //   leases
            about.add(level, "no_data_dir", message, "give each node a --data-dir");
        }
    }

    check_health(own, about);
    work_checks::check(own, about);
    check_history(own, about);
}

/// The code of the reason why a node is not ready in this hub.
fn why_not_ready<'a>(node: &'a Report, row: &HubRow) -> Option<&'a str> {
    Some(&node.checkup.hubs.get(&row.name)?.not_ready.as_ref()?.code)
}

fn view(all: &[Report], node: &Report, row: &HubRow, about: &mut ScopedFindings<'_>) {
    let in_hub = all.iter().filter(|node| node.hubs.iter().any(|hub| hub.row.name == row.name));
    // A node enters the view once it has joined, which may take a quorum, and quits the view before it stops.
    let is_passing = |node: &Report| {
        matches!(why_not_ready(node, row), Some("joining" | "awaits_disk" | "backing_off" | "leaving"))
            || row
                .quorum
                .as_ref()
                .is_some_and(|quorum| quorum.waiting.contains(&node.health.node))
    };

    let names = in_hub
        .filter(|other| !is_passing(node) && !is_passing(other))
        .map(|other| &other.health.node);
    // The nodes of a locked hub may be linked, and still wait to enter each other's views.
    let waits = |name: &str| row.locked && node.members.iter().any(|it| it.name == name && it.state == MemberState::Up);
    let names = names.filter(|name| !waits(name.as_str()));
    let unseen =
        Vec::from_iter(names.filter(|name| !row.nodes.contains(name) && !row.other_settings.contains_key(*name)));
    if !unseen.is_empty() {
        // Finding `split` (error): while a node runs the hub, but is missing from another node's view
        about.concerning(&unseen).add(
            Error,
            "split",
            format!("nodes run, but are not in this view of the hub: {}", list(&unseen)),
            "unless they have just started, check the network, --join and --advertise, and read their logs",
        );
    }

    for (other, differs) in &row.other_settings {
        let message = format!("{other} does not share the hub: {}", differences(differs));
        // Finding `other_settings` (error): while a node's settings keep the node out of the hub
        about.concerning([other]).add(
            Error,
            "other_settings",
            message,
            "restart it with the strategies and the release of the others",
        );
    }
}

fn quorum(row: &HubRow, about: &mut ScopedFindings<'_>) {
    if row.locked {
        let (message, remedy) = match &row.lock {
            Some(lock) => (lock.message.as_str(), lock.hint.as_str()),
            None => ("it lacks its quorum", "start or reconnect the other nodes"),
        };
        // Finding `locked` (error): while the hub is locked
        return about.add(Error, "locked", format!("the hub is locked: {message}"), remedy);
    }

    let Some(quorum) = &row.quorum else { return };
    if quorum.margin < 1 {
        let message = format!("the next failure locks the hub: it needs {} nodes, and has no more", quorum.needed);
        // Finding `no_margin` (warning): while the next failure would lock the hub
        about.add(Warning, "no_margin", message, "bring absent nodes back, or add nodes, before you restart any");
    }

    if !quorum.absent.is_empty() {
        // Finding `absent_nodes` (warning): while the quorum's size includes absent nodes
        about.concerning(&quorum.absent).add(
            Warning,
            "absent_nodes",
            format!("the quorum's size includes absent nodes: {}", list(&quorum.absent)),
            "start them, or remove those that are gone for good with `process-hub forget NAME`",
        );
    }
}

fn partition_strategy(partition: &Partition, node: &Report, row: &HubRow, about: &mut ScopedFindings<'_>) {
    let nodes = row.nodes.len();
    let has_disk = node.checkup.data_dir;
    // The advised size must still fit when the missing nodes are back.
    let down = node
        .members
        .iter()
        .filter(|member| member.state == MemberState::Down)
        .map(|member| &member.name);

    let absent = row.quorum.iter().flat_map(|quorum| &quorum.absent);
    let size = BTreeSet::from_iter(row.nodes.iter().chain(down).chain(absent)).len().max(3);
    let majority = format!("give all nodes --partition majority:{size}, and restart them node by node");
    let admits_two = |quorum: u32| u64::from(quorum) * 2 <= nodes as u64;
    match *partition {
        Partition::Divergence if nodes > 1 => {
            let message = "in a partition or a long stall, children run twice";
            // Finding `no_quorum` (note): if a hub of several nodes has no quorum, so that children can run twice
            about.add(Note, "no_quorum", message, format!("if they must not: {majority}"));
        }
        Partition::DynamicQuorum { quorum_size: ..=50, .. } => {
            // Finding `weak_quorum` (warning or note): if both sides of a partition could serve; a note for a dynamic
            //   quorum above 50 %
            about.add(Warning, "weak_quorum", "both halves of a split cluster keep this dynamic quorum", majority);
        }
        Partition::DynamicQuorum { .. } => {
            let message = "a dynamic quorum takes a slow loss for a smaller cluster, so children can run twice";
            about.add(Note, "weak_quorum", message, format!("if they must not: {majority}"));
        }
        Partition::StaticQuorum { quorum_size, .. } if admits_two(quorum_size) => {
            about.add(Warning, "weak_quorum", format!("{nodes} nodes can form two quorums of {quorum_size}"), majority);
        }
        Partition::StaticQuorum { quorum_size, startup_confirm: false } => about.add(
            Warning,
            "weak_quorum",
            "a node that starts while cut off serves without a quorum",
            format!("give all nodes --partition static:{quorum_size}:startup-confirm"),
        ),
        Partition::MajorityQuorum { initial_cluster_size: size, track_max_size } if admits_two(size / 2 + 1) => {
            // It takes `size` nodes without saved state to found a cluster. Once founded, it counts all its nodes.
            if !track_max_size || size == 1 || admits_two(size) && !has_disk {
                let message = format!("the majority is set for a size of {size}: nodes that start apart can form two");
                about.add(Warning, "weak_quorum", message, majority);
            } else {
                let message = format!("{size} nodes without saved state that meet only each other found a new cluster");
                let remedy = format!("let all nodes join only the same {size}, as the Helm chart does; or {majority}");
                // Finding `founding_size` (note): if some of the nodes, without saved state, could found a second
                //   cluster
                about.add(Note, "founding_size", message, remedy);
            }
        }
        _ => {}
    }
}

fn shared_settings(settings: &SettingsRow, about: &mut ScopedFindings<'_>) {
    for (node, wishes) in &settings.waiting {
        let wishes = list(wishes.iter().map(|(name, value)| format!("{name}={value}")));
        // Finding `settings_wait` (warning): while a node's configured setting is not in effect
        about.concerning([node]).add(
            Warning,
            "settings_wait",
            format!("{node} is configured with {wishes}, which is not in effect"),
            "configure all nodes alike; `process-hub settings` on that node shows why the change waits",
        );
    }

    if !settings.overridden.is_empty() {
        let names = list(&settings.ordered);
        let nodes = list(settings.overridden.keys());
        // Finding `settings_overridden` (warning): while an operator's order overrides a node's flags
        about.concerning(settings.overridden.keys()).add(
            Warning,
            "settings_overridden",
            format!("an order for {names} overrides the flags of {nodes}, which apply again if it is lost"),
            "put the ordered values into the flags, or withdraw the order with `process-hub settings --unset NAME`",
        );
    }
}

fn check_steering(all: &[Report], steering: &SteeringRow, about: &mut ScopedFindings<'_>) {
    if steering.paused {
        // Finding `paused` (warning): while rebalancing is paused
        about.add(Warning, "paused", "rebalancing is paused", "process-hub resume");
    }

    let cordoned = Vec::from_iter(steering.nodes.iter().filter(|(_, row)| row.cordoned).map(|(name, _)| name));
    if !cordoned.is_empty() {
        let message = format!("nodes are cordoned, and take no new children: {}", list(&cordoned));
        let remedy = "after the maintenance, on each: process-hub uncordon NAME";
        // Finding `cordoned` (warning): while a node is cordoned
        about.concerning(&cordoned).add(Warning, "cordoned", message, remedy);
    }

    for (name, _) in steering.nodes.iter().filter(|(_, row)| row.draining) {
        check_drain(all, name, &mut about.concerning([name]));
    }
}

/// Only the draining node's own report covers all its hubs.
fn check_drain(all: &[Report], name: &str, about: &mut ScopedFindings<'_>) {
    let own = all.iter().find(|report| report.health.node == name);
    let reasons = match own.and_then(|report| report.checkup.remaining.as_ref()) {
        Some(remaining) => remaining.reasons(),
        None => vec!["it has not reported what still runs there".to_owned()],
    };

    if reasons.is_empty() {
        let message = format!("{name} is drained: it is empty in all its hubs, and takes no new children of this one");
        // Finding `drained` (warning): while a node drains and is empty in all its hubs, so that it can be switched off
        about.add(Warning, "drained", message, "after the maintenance, on that node: process-hub undrain NAME");
    } else {
        let message = format!("{name} is not drained yet: {}", reasons.join("; "));
        let remedy = "keep it running; drain it in each of its hubs, and migrate or stop the children that stay";
        // Finding `draining` (warning): while a node drains, and is not known to be empty in all its hubs
        about.add(Warning, "draining", message, remedy);
    }
}

fn check_health(own: &HubCheckupRow, about: &mut ScopedFindings<'_>) {
    // Skip a locked hub and mismatched settings here, because separate checks report them.
    let unreported = own
        .not_ready
        .as_ref()
        .filter(|why| !["locked", "config_mismatch"].contains(&&*why.code));
    if let Some(why) = unreported {
        let level = if ["joining", "comparing", "trying_states", "leaving"].contains(&&*why.code) {
            Warning
        } else {
            Error
        };

        // Finding `not_ready` (error or warning): while a node is not ready, unless `locked` or `other_settings` covers
        //   the reason; a warning while the node joins, compares, tries its first states or leaves
        about.add(level, "not_ready", format!("not ready: {}", why.message), &why.hint);
    }

    // In maintenance, or without a store, no shard runs.
    if own.down_shards > 0 && own.maintenance.is_none() && own.store_failure.is_none() {
        let message = format!("shards, which host durable children, run nowhere: {}", own.down_shards);
        let remedy = "`process-hub ls --shards --not-running` lists them, and `process-hub explain ID` shows why; \
                      if no node has their kind any more, run `process-hub durable retire KIND`";
        // Finding `shards_down` (error): while shards run nowhere, unless maintenance or a failing store is the cause
        about.add(Error, "shards_down", message, remedy);
    }

    if own.down_children > own.down_shards {
        let id = own.down_child.as_deref().unwrap_or_default();
        // Finding `children_down` (error): while ordinary children run nowhere
        about.add(
            Error,
            "children_down",
            format!("children that run nowhere: {}, such as {id}", own.down_children - own.down_shards),
            "`process-hub ls --not-running` lists them, and `process-hub explain ID` shows the obstacle",
        );
    }

    if own.unsaved_ms > MAX_UNSAVED_MS {
        let message = format!("changes have not been saved for {} s", own.unsaved_ms / 1_000);
        // Finding `not_saved` (error): while changes have been unsaved for over 10 s
        about.add(Error, "not_saved", message, "free or repair the disk of the data directory; the log has the error");
    }

    if let Some(crowded) = &own.crowded {
        let (message, remedy) = crowded
            .split_once(": ")
            .unwrap_or((crowded, "`forget` the nodes that are gone"));
        // Finding `many_names` (warning): while the hub remembers many nodes
        about.add(Warning, "many_names", format!("the hub remembers many nodes: {message}"), remedy);
    }
}

fn check_history(own: &HubCheckupRow, about: &mut ScopedFindings<'_>) {
    if let Some(count) = own.many_forgotten {
        let message = format!("a new node may be ready before it knows all {count} forgotten names");
        let remedy = "erase the disks of forgotten nodes, which could bring stopped children back; reuse node names";
        // Finding `many_forgotten` (note): if so many names are forgotten that a new node may be ready before it knows
        //   them all
        about.add(Note, "many_forgotten", message, remedy);
    }

    for (check, count, text, remedy) in [
        // Finding `past_locks`, `lost_states`, `duplicates` (note): if, since a node's start, the hub has lost its
        //   quorum, children have lost states, or children have run twice
        ("past_locks", own.locks, "losses of the quorum", "the log lines `the hub is locked` name the causes"),
        (
            "lost_states",
            own.lost_states,
            "lost states",
            "the log lines `children have lost their states` name the causes",
        ),
        (
            "duplicates",
            own.duplicates,
            "children that ran twice",
            "check their effects; a quorum prevents that",
        ),
    ] {
        if count > 0 {
            about.add(Note, check, format!("{text} since the node started: {count}"), remedy);
        }
    }
}

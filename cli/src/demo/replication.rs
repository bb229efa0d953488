//! Demo scenario: each child has an active and a passive copy. When a node is lost, passive copies are promoted.

use std::collections::BTreeMap;
use std::time::Instant;

use process_hub_core::spec::Role;

use super::WAIT_LIMIT;
use super::crew::{Node, NodeProcesses};
use super::sight::{Copies, agreed_copies, all_see_each_other, node_count_table};
use super::stage::{add_to_counter, all_nodes_leave, all_run, read_counter, start_cluster, start_counters};
use super::story::{Story, format_duration, until};
use crate::api::PlacementRow;
use crate::client::table;
use crate::failure::Outcome;

const CHILD_COUNT: usize = 60;
/// How many of the counters the demo adds to, so that it can check their values later.
const CHECKED_COUNTERS: usize = 30;
const NODE_FLAGS: [&str; 2] = ["--redundancy", "replication:2:active-passive"];

pub(super) fn run(crew: &mut NodeProcesses) -> Outcome {
    let mut story = Story::begin("ProcessHub: two copies of each child, one of them active");
    crew.set_node_flags(&NODE_FLAGS);
    story.step("Three nodes start");
    story.print(&format!("each runs with {}", NODE_FLAGS.join(" ")));

    let nodes = start_cluster(&mut story, crew, &["n1", "n2", "n3"], None)?;
    let before = copies_start(&mut story, &nodes)?;
    calls(&mut story, &nodes, &before)?;

    let (survivors, after) = active_copies_die(&mut story, crew, &nodes, &before)?;
    let nodes = the_node_returns(&mut story, crew, &survivors, &after)?;
    story.step("All nodes leave");
    all_nodes_leave(&mut story, crew, &nodes)?;
    story.end();
    Ok(())
}

fn copies_start(story: &mut Story, nodes: &[Node]) -> Outcome<Copies> {
    story.step(&format!("{CHILD_COUNT} counters are started, by a request to n1"));
    let result = start_counters(&nodes[0], "order", CHILD_COUNT)?;
    let (copies, _) = until("the copies run", WAIT_LIMIT, || settled_copies(nodes))?;
    let rows = nodes.iter().map(|node| {
        let [active, passive] = [Role::Active, Role::Passive].map(|role| count(&copies, &node.name, role).to_string());
        [node.name.clone(), active, passive]
    });
    story.table(&node_count_table(["NODE", "ACTIVE", "PASSIVE"], rows));
    story.check(all_run(&result, CHILD_COUNT), &format!("all {CHILD_COUNT} run"))?;
    story.check(true, "each has two copies, on two nodes: one is active; the three registries are equal")?;
    Ok(copies)
}

fn calls(story: &mut Story, nodes: &[Node], copies: &Copies) -> Outcome {
    story.step("Counters are raised: a message goes to the active copy, through any node");
    let mut rows = table::borderless(["CHILD", "ACTIVE ON", "PASSIVE ON", "ASKED OF", "MESSAGE", "VALUE"]);
    let mut right = true;
    for turn in 1..=CHECKED_COUNTERS {
        let id = order_id(turn);
        let asked = &nodes[turn % nodes.len()];
        let counter_value = add_to_counter(asked, &id, 100 + turn)?;
        right &= is_expected_count(counter_value, turn)
            && is_expected_count(read_counter(&nodes[(turn + 1) % nodes.len()], &id)?, turn);

        if turn <= 5 {
            let [active, passive] =
                [Role::Active, Role::Passive].map(|role| place(&copies[&id], role).map_or("", |place| &place.node));
            let message = format!("{{\"add\":{}}}", 100 + turn);
            rows.add_row([&id, active, passive, &asked.name, &message, &counter_value.to_string()]);
        }
    }

    story.table(&rows);
    story.check(right, &format!("{CHECKED_COUNTERS} counters were raised through one node and read through another"))
}

fn active_copies_die(
    story: &mut Story,
    crew: &mut NodeProcesses,
    nodes: &[Node],
    before: &Copies,
) -> Outcome<(Vec<Node>, Copies)> {
    story.step("n2 is killed with SIGKILL");
    let began = Instant::now();
    crew.kill("n2")?;

    let survivors: Vec<Node> = nodes.iter().filter(|node| node.name != "n2").cloned().collect();
    let orphans: Vec<&String> = before
        .iter()
        .filter(|(_, places)| is_on(places, Role::Active, "n2"))
        .map(|(id, _)| id)
        .collect();

    let (_, promoted_after) =
        until("each child is served again", WAIT_LIMIT, || check_all_served(&survivors, &orphans))?;
    let (after, _) = until("each has two copies again", WAIT_LIMIT, || {
        all_see_each_other(&survivors)?;
        settled_copies(&survivors)
    })?;
    let took = format_duration(began.elapsed());

    let rows = survivors.iter().map(|node| {
        let promoted = orphans
            .iter()
            .filter(|id| is_on(&after[**id], Role::Active, &node.name))
            .count();
        let counts = [
            count(before, &node.name, Role::Active),
            promoted,
            count(&after, &node.name, Role::Active),
            count(&after, &node.name, Role::Passive),
        ];

        let [had, promoted, active, passive] = counts.map(|count| count.to_string());
        [node.name.clone(), had, promoted, active, passive]
    });

    story.table(&node_count_table(["NODE", "WAS ACTIVE", "PROMOTED", "ACTIVE", "PASSIVE"], rows));
    let promoted = orphans.iter().all(|id| {
        let stood_by = place(&before[*id], Role::Passive);
        let serves = place(&after[*id], Role::Active);
        stood_by.map(|place| &place.pid) == serves.map(|place| &place.pid)
    });
    let text = format!(
        "the {} children that were active on n2 are served by the copies that stood by: same pids, {} after the kill",
        orphans.len(),
        format_duration(promoted_after)
    );
    story.check(promoted && !orphans.is_empty(), &text)?;

    let untouched = before.iter().filter(|(id, _)| !orphans.contains(id)).all(|(id, places)| {
        place(places, Role::Active).map(|place| &place.pid) == place(&after[id], Role::Active).map(|place| &place.pid)
    });
    story.check(untouched, &format!("the other {} keep their active copy", CHILD_COUNT - orphans.len()))?;
    story.check(true, &format!("each has two copies again, {took} after the kill; the two registries are equal"))?;
    counts_after_the_kill(story, &survivors, &orphans)?;
    Ok((survivors, after))
}

/// Checks that counters active on a surviving node kept their values, and that promoted passive copies start at 0.
fn counts_after_the_kill(story: &mut Story, survivors: &[Node], orphans: &[&String]) -> Outcome {
    let mut kept = 0;
    let mut restarted = 0;
    let mut right = true;
    for turn in 1..=CHECKED_COUNTERS {
        let id = order_id(turn);
        let counter_value = read_counter(&survivors[turn % survivors.len()], &id)?;
        if orphans.contains(&&id) {
            restarted += 1;
            right &= counter_value == 0;
        } else {
            kept += 1;
            right &= is_expected_count(counter_value, turn);
        }
    }

    let text = format!(
        "of {CHECKED_COUNTERS} raised counters, {kept} kept their values; {restarted} are served by copies that received no message, and start at 0"
    );
    story.check(right, &text)
}

fn the_node_returns(
    story: &mut Story,
    crew: &mut NodeProcesses,
    survivors: &[Node],
    before: &Copies,
) -> Outcome<Vec<Node>> {
    story.step("n2 starts again");
    let began = Instant::now();
    let returned = crew.start("n2", &[survivors[0].advertised_addr.clone()])?;
    let mut nodes: Vec<Node> = survivors.iter().cloned().chain([returned]).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));

    let (after, _) = until("copies move to n2", WAIT_LIMIT, || {
        all_see_each_other(&nodes)?;
        let copies = settled_copies(&nodes)?;
        let own = count(&copies, "n2", Role::Active) + count(&copies, "n2", Role::Passive);
        if own * 6 > CHILD_COUNT {
            Ok(copies)
        } else {
            Err(format!("n2 has {own} copies"))
        }
    })?;

    let took = format_duration(began.elapsed());
    let rows = nodes.iter().map(|node| {
        let [active, passive] = [Role::Active, Role::Passive].map(|role| count(&after, &node.name, role).to_string());
        [node.name.clone(), active, passive]
    });
    story.table(&node_count_table(["NODE", "ACTIVE", "PASSIVE"], rows));

    let sticky = before.iter().all(|(id, places)| {
        place(places, Role::Active).map(|place| &place.pid) == place(&after[id], Role::Active).map(|place| &place.pid)
    });
    story.check(sticky, "the active copies stay active")?;
    story.check(true, &format!("n2 has its part of the copies that stand by, after {took}"))?;
    Ok(nodes)
}

/// Returns the registry if all `nodes` agree on it and each child has two copies, exactly one of them active.
fn settled_copies(nodes: &[Node]) -> Result<Copies, String> {
    let copies = agreed_copies(nodes, CHILD_COUNT, 2)?;
    let without_one_active = copies
        .iter()
        .find(|(_, places)| places.iter().filter(|place| place.role == Role::Active).count() != 1);
    match without_one_active {
        None => Ok(copies),
        Some((id, places)) => Err(format!("{id} has {places:?}")),
    }
}

/// Succeeds if each of `nodes` reports that every child in `ids` has an active copy on one of `nodes`.
fn check_all_served(nodes: &[Node], ids: &[&String]) -> Result<(), String> {
    for node in nodes {
        let copies: BTreeMap<_, _> = super::sight::copies(node)?;
        let serves = |id: &&&String| nodes.iter().any(|node| is_on(&copies[**id], Role::Active, &node.name));
        if let Some(id) = ids.iter().find(|id| !serves(id)) {
            return Err(format!("{} knows of no copy that serves {id}", node.name));
        }
    }

    Ok(())
}

fn place(places: &[PlacementRow], role: Role) -> Option<&PlacementRow> {
    places.iter().find(|place| place.role == role)
}

fn is_on(places: &[PlacementRow], role: Role, node: &str) -> bool {
    places.iter().any(|place| place.role == role && place.node == node)
}

fn count(copies: &Copies, node: &str, role: Role) -> usize {
    copies.values().filter(|places| is_on(places, role, node)).count()
}

fn order_id(turn: usize) -> String {
    format!("order-{turn}")
}

fn is_expected_count(counter_value: i64, turn: usize) -> bool {
    usize::try_from(counter_value) == Ok(100 + turn)
}

//! The default demo scenario: a cluster starts, serves calls, gains a node, loses one and shuts down.

use std::collections::BTreeMap;
use std::time::Instant;

use process_hub_core::request::Status;
use serde_json::json;

use super::crew::{Node, NodeProcesses};
use super::sight::{
    Placements, agreed_placements, all_see_each_other, balanced_placements, count_on, node_count_table,
};
use super::stage::{CHILDREN_PATH, all_nodes_leave, all_run, call, read_counter, start, start_cluster};
use super::story::{Story, format_duration, until};
use super::{WAIT_LIMIT, WAIT_MS};
use crate::api::StopResultRow;
use crate::client::table;
use crate::failure::{Failure, Outcome};
use crate::manifest;

/// The demo's manifest, embedded so that the program needs no file.
const MANIFEST: &str = include_str!("children.toml");

pub(super) fn run(crew: &mut NodeProcesses) -> Outcome {
    let mut story = Story::begin("ProcessHub: a cluster of processes on this machine");
    let mut nodes = three_nodes(&mut story, crew)?;
    let before = children_start(&mut story, &nodes)?;
    let mut watched = calls(&mut story, &nodes, &before)?;
    let after = a_node_joins(&mut story, crew, &mut nodes, &before)?;
    check_counts(&mut story, &nodes, &mut watched, &before)?;

    let healed = a_node_dies(&mut story, crew, &mut nodes, &after)?;
    check_counts(&mut story, &nodes, &mut watched, &after)?;
    everything_stops(&mut story, crew, &nodes, &healed)?;
    story.end();
    Ok(())
}

fn three_nodes(story: &mut Story, crew: &mut NodeProcesses) -> Outcome<Vec<Node>> {
    story.step("Three nodes start, each a process of its own");
    start_cluster(story, crew, &["n1", "n2", "n3"], None)
}

fn children_start(story: &mut Story, nodes: &[Node]) -> Outcome<Placements> {
    let children = manifest::parse(MANIFEST).map_err(Failure::failed)?.children;
    let count = children.len();
    story.step(&format!("{count} children of a manifest are started, by a request to n1"));

    let began = Instant::now();
    let result = start(&nodes[0], children)?;
    let answered = began.elapsed();
    let (places, _) = until("the registries agree", WAIT_LIMIT, || agreed_placements(nodes, count))?;
    let share = |name: &str| format!("{:.0} %", 100.0 * count_on(&places, name) as f64 / count as f64);
    let rows = nodes
        .iter()
        .map(|node| [node.name.clone(), count_on(&places, &node.name).to_string(), share(&node.name)]);
    story.table(&node_count_table(["NODE", "CHILDREN", "SHARE"], rows));

    let all = all_run(&result, count);
    story.check(all, &format!("all {count} run; the answer took {}", format_duration(answered)))?;

    let spread = nodes.iter().all(|node| count_on(&places, &node.name) * 6 > count);
    story.check(spread, "each node has its part of them")?;
    story.check(true, "the three registries are equal, and hold each child once")?;
    Ok(places)
}

fn calls(story: &mut Story, nodes: &[Node], places: &Placements) -> Outcome<ExpectedCounts> {
    story.step("Children are called, each through a node that does not run it");
    let mut rows = table::borderless(["CHILD", "RUNS ON", "ASKED OF", "MESSAGE", "ANSWER"]);
    let mut right = true;
    let samples = pick_sample_counters(places, nodes).into_iter().chain(["mirror-1".to_owned()]);
    for (turn, id) in samples.enumerate() {
        let (message, wanted) = match id.starts_with("mirror") {
            true => (json!({"hello": [1, 2, 3]}), json!({"hello": [1, 2, 3]})),
            false => (json!({"add": turn + 1}), json!({"value": turn + 1})),
        };
        let (at, _) = &places[&id];
        let others: Vec<&Node> = nodes.iter().filter(|node| node.name != *at).collect();
        let asked = others[turn % others.len()];
        let answer = call(asked, &id, &message)?;
        right &= answer == wanted;
        rows.add_row([&id, at, &asked.name, &message.to_string(), &answer.to_string()]);
    }

    story.table(&rows);
    story.check(right, "every answer is right")?;

    let began = Instant::now();
    let mut watched = ExpectedCounts::new();
    for turn in 1..=CHECKED_COUNTERS {
        let id = order_id(turn);
        call(&nodes[turn % nodes.len()], &id, &json!({"add": 1_000 + turn}))?;
        watched.insert(id.clone(), read_counter(&nodes[(turn + 1) % nodes.len()], &id)?);
    }

    let took = format_duration(began.elapsed());
    let sure = (1..=CHECKED_COUNTERS).all(|turn| usize::try_from(watched[&order_id(turn)]) == Ok(1_000 + turn));
    story.check(
        sure,
        &format!("{CHECKED_COUNTERS} counters were raised through one node and read through another, in {took}"),
    )?;
    Ok(watched)
}

fn a_node_joins(
    story: &mut Story,
    crew: &mut NodeProcesses,
    nodes: &mut Vec<Node>,
    before: &Placements,
) -> Outcome<Placements> {
    story.step("A fourth node joins");
    let began = Instant::now();
    let old = nodes.clone();
    let node = crew.start("n4", &[old[0].advertised_addr.clone()])?;
    nodes.push(node);

    let count = before.len();
    let (after, _) = until("four nodes share the children", WAIT_LIMIT, || {
        all_see_each_other(nodes)?;
        let places = balanced_placements(nodes, count)?;
        let owned = count_on(&places, "n4");
        if owned * 8 > count {
            Ok(places)
        } else {
            Err(format!("n4 has {owned} children"))
        }
    })?;

    let took = format_duration(began.elapsed());
    let moved = |id: &&String| after[*id].0 != before[*id].0;
    let rows = nodes.iter().map(|node| {
        let gave = before.keys().filter(moved).filter(|id| before[*id].0 == node.name).count();
        let got = after.keys().filter(moved).filter(|id| after[*id].0 == node.name).count();
        let counts = [count_on(before, &node.name), gave, got, count_on(&after, &node.name)];
        let [had, gave, got, has] = counts.map(|count| count.to_string());
        [node.name.clone(), had, gave, got, has]
    });

    story.table(&node_count_table(["NODE", "BEFORE", "GAVE", "GOT", "AFTER"], rows));
    let movers = before.keys().filter(moved).count();
    story.check(
        after.len() == count,
        &format!("all {count} run, each once; the four registries are equal, after {took}"),
    )?;

    let only = before.keys().filter(moved).all(|id| after[id].0 == "n4");
    story.check(only, &format!("{movers} children moved, all of them to n4: what need not move stays"))?;
    Ok(after)
}

fn a_node_dies(
    story: &mut Story,
    crew: &mut NodeProcesses,
    nodes: &mut Vec<Node>,
    before: &Placements,
) -> Outcome<Placements> {
    story.step("n2 is killed with SIGKILL");
    let began = Instant::now();
    crew.kill("n2")?;
    nodes.retain(|node| node.name != "n2");

    let count = before.len();
    let (after, _) = until("the survivors take over", WAIT_LIMIT, || {
        all_see_each_other(nodes)?;
        agreed_placements(nodes, count)
    })?;
    let took = format_duration(began.elapsed());

    let orphan = |id: &&String| before[*id].0 == "n2";
    let rows = nodes.iter().map(|node| {
        let got = before.keys().filter(orphan).filter(|id| after[*id].0 == node.name).count();
        let counts = [count_on(before, &node.name), got, count_on(&after, &node.name)];
        let [had, got, has] = counts.map(|count| count.to_string());
        [node.name.clone(), had, got, has]
    });

    story.table(&node_count_table(["NODE", "BEFORE", "TOOK OVER", "AFTER"], rows));
    let orphans = before.keys().filter(orphan).count();
    let text = format!("all {orphans} children of n2 run again, {took} after the kill; the three registries are equal");
    story.check(after.len() == count, &text)?;

    let still = before.keys().filter(|id| !orphan(id)).all(|id| before[id] == after[id]);
    story.check(still, &format!("the other {} were not touched: same node, same pid", count - orphans))?;
    Ok(after)
}

fn everything_stops(story: &mut Story, crew: &mut NodeProcesses, nodes: &[Node], places: &Placements) -> Outcome {
    story.step("Everything is stopped");
    let ids: Vec<&String> = places.keys().collect();
    let body = json!({ "ids": ids, "await": true, "timeout_ms": WAIT_MS });
    let result: StopResultRow = nodes[0].client.delete(CHILDREN_PATH, &body, WAIT_LIMIT)?;
    let all = result.status == Status::Ok && result.stopped.len() == places.len();
    story.check(all, &format!("all {} children ended, as their nodes confirm", places.len()))?;
    until("the registries are empty", WAIT_LIMIT, || agreed_placements(nodes, 0))?;
    story.check(true, "the three registries are empty")?;
    all_nodes_leave(story, crew, nodes)
}

/// Checks that each counter has kept its value, unless its node has died. Such a counter must be at 0.
fn check_counts(story: &mut Story, nodes: &[Node], watched: &mut ExpectedCounts, before: &Placements) -> Outcome {
    let mut kept = 0;
    let mut wrong = Vec::new();
    for (turn, (id, count)) in watched.iter_mut().enumerate() {
        let (host, _) = &before[id];
        if nodes.iter().any(|node| node.name == *host) {
            kept += 1;
        } else {
            *count = 0;
        }

        let found = read_counter(&nodes[turn % nodes.len()], id)?;
        if found != *count {
            wrong.push(format!("{id} holds {found}, not {count}"));
        }
    }

    for line in &wrong {
        story.print(line);
    }

    let restarted = watched.len() - kept;
    let text = format!("of {} counters, {kept} kept their counts, {restarted} restarted", watched.len());
    story.check(wrong.is_empty(), &text)
}

/// The expected values of the counters that the demo adds to and checks later, by child id.
type ExpectedCounts = BTreeMap<String, i64>;

/// How many of the counters the demo adds to, so that it can check their values later ("watched" counters).
const CHECKED_COUNTERS: usize = 60;

fn order_id(turn: usize) -> String {
    format!("order-{turn}")
}

/// Picks two counters from each node, skipping the first `CHECKED_COUNTERS` counters, whose values the demo checks
/// later.
fn pick_sample_counters(places: &Placements, nodes: &[Node]) -> Vec<String> {
    let fresh = |id: &&String| id.starts_with("order-") && id[6..].parse().is_ok_and(|n: usize| n > CHECKED_COUNTERS);
    let of = |node: &Node| {
        let here = places.iter().filter(|(_, (at, _))| *at == node.name).map(|(id, _)| id);
        here.filter(fresh).take(2).cloned().collect::<Vec<_>>()
    };
    nodes.iter().flat_map(of).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn example_manifest_matches_the_demo() {
        let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/children.toml");
        assert_eq!(std::fs::read_to_string(example).unwrap(), super::MANIFEST);
        assert_eq!(crate::manifest::parse(super::MANIFEST).unwrap().children.len(), 300);
    }
}

//! Demo scenario: an operator drains a node, pauses rebalancing and migrates a child, using `plan` and `explain`.

use std::collections::BTreeMap;

use process_hub_core::request::Status;
use process_hub_core::steering::Plan;
use serde_json::{Value, json};

use super::WAIT_LIMIT;
use super::crew::{Node, NodeProcesses};
use super::sight::{Placements, agreed_placements, all_see_each_other, count_on, explain, node_count_table};
use super::stage::{CHILDREN_PATH, all_nodes_leave, all_run, read_counter, start_cluster, start_counters};
use super::story::{Story, format_duration, until};
use crate::api::steering::{Done, DrainedRow, MigratedRow, ObstacleRow, RuleRow, SteeringRow};
use crate::failure::Outcome;

const CHILD_COUNT: usize = 90;
const HUB: &str = "/v1/hubs/demo";

pub(super) fn run(crew: &mut NodeProcesses) -> Outcome {
    let mut story = Story::begin("ProcessHub: a node is emptied for maintenance, and filled again");
    story.step("Three nodes start, and 90 counters");

    let nodes = start_cluster(&mut story, crew, &["n1", "n2", "n3"], None)?;
    let started = start_counters(&nodes[0], "order", CHILD_COUNT)?;
    let (before, _) = until("the registries agree", WAIT_LIMIT, || agreed_placements(&nodes, CHILD_COUNT))?;
    story.check(all_run(&started, CHILD_COUNT), &format!("all {CHILD_COUNT} run"))?;

    let plan = a_plan(&mut story, &nodes, &before)?;
    let drained = a_drain(&mut story, &nodes, &before, &plan)?;
    new_children_stay_away(&mut story, &nodes)?;
    a_pause(&mut story, &nodes, &before, &drained)?;
    a_migration(&mut story, &nodes, &before)?;
    story.step("All nodes leave");
    all_nodes_leave(&mut story, crew, &nodes)?;
    story.end();
    Ok(())
}

fn a_plan(story: &mut Story, nodes: &[Node], before: &Placements) -> Outcome<Plan> {
    story.step("What would move if n3 went?");
    let plan: Plan = nodes[0]
        .client
        .post(&format!("{HUB}/plan"), &json!({"leave": {"node": "n3"}}), WAIT_LIMIT)?;
    let mut ways: BTreeMap<&str, usize> = BTreeMap::new();
    for planned in &plan.moves {
        *ways
            .entry(planned.to.first().map_or("no node", |node| node.as_str()))
            .or_default() += 1;
    }

    let rows = ways
        .iter()
        .map(|(to, count)| ["n3".to_owned(), (*to).to_owned(), count.to_string()]);
    story.table(&node_count_table(["FROM", "TO", "CHILDREN"], rows));

    let all = usize::try_from(plan.total) == Ok(count_on(before, "n3"));
    story.check(all, &format!("the {} children of n3, and no others", plan.total))?;
    let same = agreed_placements(nodes, CHILD_COUNT).is_ok_and(|now| now == *before);
    story.check(same, "nothing has moved: it was only asked")?;
    Ok(plan)
}

fn a_drain(story: &mut Story, nodes: &[Node], before: &Placements, plan: &Plan) -> Outcome<Placements> {
    story.step("n3 is drained");
    let began = std::time::Instant::now();
    let drained: DrainedRow = nodes[2].client.post(&format!("{HUB}/drain"), &json!({}), WAIT_LIMIT)?;
    let took = format_duration(began.elapsed());
    let (after, _) = until("the registries agree", WAIT_LIMIT, || {
        all_see_each_other(nodes)?;
        agreed_placements(nodes, CHILD_COUNT)
    })?;
    story.table(&node_count_table(["NODE", "BEFORE", "AFTER"], two_counts(nodes, before, &after)));

    let empty = drained.status == Status::Ok && count_on(&after, "n3") == 0;
    story.check(empty, &format!("none runs on n3 any more, {took} after it was asked for"))?;

    let as_planned = plan.moves.iter().all(|planned| {
        planned
            .to
            .first()
            .is_some_and(|to| after.get(planned.id.as_str()).is_some_and(|(at, _)| at == to.as_str()))
    });
    story.check(as_planned, "each went where the plan had said")?;

    let others = before
        .iter()
        .filter(|(_, (at, _))| at != "n3")
        .all(|(id, place)| after[id] == *place);
    story.check(others, "the others were not touched: same node, same pid")?;

    let answers = read_counter(&nodes[2], "order-1").is_ok();
    story.check(answers, "n3 is a member as before, and takes requests")?;
    Ok(after)
}

fn new_children_stay_away(story: &mut Story, nodes: &[Node]) -> Outcome {
    story.step("n2 is cordoned, too; new children are started, by a request to n3");
    let done: Done = nodes[1].client.post(&format!("{HUB}/cordon"), &json!({}), WAIT_LIMIT)?;
    until("all nodes know of the cordon", WAIT_LIMIT, || {
        let sees_drain = |node: &Node| steering(node).map(|seen| seen.nodes.get("n2").is_some_and(|n2| n2.cordoned));
        let sees_drain = nodes.iter().map(sees_drain).collect::<Result<Vec<_>, _>>()?;
        if sees_drain.iter().all(|sees_drain| *sees_drain) {
            Ok(())
        } else {
            Err(format!("known to {sees_drain:?}"))
        }
    })?;

    let started = start_counters(&nodes[2], "late", 20)?;
    let (places, _) = until("the registries agree", WAIT_LIMIT, || agreed_placements(nodes, CHILD_COUNT + 20))?;
    let on_n1 = places
        .iter()
        .filter(|(id, _)| id.starts_with("late-"))
        .all(|(_, (at, _))| at == "n1");
    let text = "all 20 run on n1: a drained node is given none, and a cordoned one none that are new";
    story.check(done.status == Status::Ok && all_run(&started, 20) && on_n1, text)?;

    let ids: Vec<String> = (1..=20).map(|n| format!("late-{n}")).collect();
    let _: Value = nodes[0].client.delete(CHILDREN_PATH, &json!({ "ids": ids }), WAIT_LIMIT)?;
    let undone: Done = nodes[1].client.post(&format!("{HUB}/uncordon"), &json!({}), WAIT_LIMIT)?;
    until("the registries agree", WAIT_LIMIT, || agreed_placements(nodes, CHILD_COUNT))?;
    story.check(undone.status == Status::Ok, "they are stopped, and n2 takes its share again")
}

fn a_pause(story: &mut Story, nodes: &[Node], before: &Placements, drained: &Placements) -> Outcome {
    story.step("The hub is paused, then n3 is taken back");
    let _: Done = nodes[0].client.post(&format!("{HUB}/pause"), &json!({}), WAIT_LIMIT)?;
    until("all nodes know of the pause", WAIT_LIMIT, || {
        let paused = nodes
            .iter()
            .map(|node| steering(node).map(|seen| seen.paused))
            .collect::<Result<Vec<_>, _>>()?;
        if paused.iter().all(|paused| *paused) {
            Ok(())
        } else {
            Err(format!("known to {paused:?}"))
        }
    })?;

    let _: Done = nodes[2].client.post(&format!("{HUB}/undrain"), &json!({}), WAIT_LIMIT)?;
    let waiting = before
        .iter()
        .find(|(_, (at, _))| at == "n3")
        .map(|(id, _)| id.clone())
        .unwrap_or_default();

    let (why, _) = until("the pause is what keeps a child", WAIT_LIMIT, || {
        let why = explain(&nodes[0], &waiting)?;
        let paused = why.obstacles.iter().any(|obstacle| matches!(obstacle, ObstacleRow::Paused));
        if why.owners == ["n3"] && paused {
            Ok(why)
        } else {
            Err(format!("{waiting}: {why:?}"))
        }
    })?;

    let runs_on: Vec<&str> = why.copies.iter().map(|copy| copy.node.as_str()).collect();
    story.print(&format!(
        "{waiting} belongs to {}, runs on {}: rebalancing is paused",
        why.owners.join(", "),
        runs_on.join(", ")
    ));

    let still = agreed_placements(nodes, CHILD_COUNT).is_ok_and(|now| now == *drained);
    story.check(still, "nothing moves, and `explain` says why")?;

    let _: Done = nodes[1].client.post(&format!("{HUB}/resume"), &json!({}), WAIT_LIMIT)?;
    let (after, took) = until("n3 has its children again", WAIT_LIMIT, || {
        let now = agreed_placements(nodes, CHILD_COUNT)?;
        let moved = now.iter().filter(|(id, (at, _))| *at != before[*id].0).count();
        if moved == 0 {
            Ok(now)
        } else {
            Err(format!("{moved} are not where they were"))
        }
    })?;

    story.table(&node_count_table(["NODE", "DRAINED", "RESUMED"], two_counts(nodes, drained, &after)));
    story.check(true, &format!("resumed, each runs where it ran in the beginning, after {}", format_duration(took)))?;

    let touched = after
        .iter()
        .filter(|(id, (at, _))| at != "n3" && after[*id] != drained[*id])
        .count();
    story.check(touched == 0, "none but those of n3 was touched")
}

fn a_migration(story: &mut Story, nodes: &[Node], before: &Placements) -> Outcome {
    story.step("One child is given to n2");
    let busy = before
        .iter()
        .find(|(_, (at, _))| at == "n1")
        .map(|(id, _)| id.clone())
        .unwrap_or_default();
    let path = format!("{CHILDREN_PATH}/{busy}/migrate");
    let moved: MigratedRow = nodes[2].client.post(&path, &json!({"to": "n2"}), WAIT_LIMIT)?;
    let (after, _) = until("the registries agree", WAIT_LIMIT, || agreed_placements(nodes, CHILD_COUNT))?;
    let there = moved.node == "n2" && after[&busy] == ("n2".to_owned(), moved.pid.clone());
    story.check(there, &format!("{busy} went from n1 to n2, where it runs as {}", moved.pid))?;

    let (why, _) = until("it can be explained", WAIT_LIMIT, || explain(&nodes[0], &busy))?;
    let assigned = matches!(&why.rule, RuleRow::Assigned { nodes, .. } if *nodes == ["n2"]);
    story.check(assigned && why.obstacles.is_empty(), "every node can explain it: it was given to n2, through n3")
}

fn steering(node: &Node) -> Result<SteeringRow, String> {
    node.client
        .get(&format!("{HUB}/steering"))
        .map_err(|failure| failure.to_string())
}

fn two_counts(nodes: &[Node], before: &Placements, after: &Placements) -> Vec<[String; 3]> {
    let row = |node: &Node| {
        let counts = [before, after].map(|places| count_on(places, &node.name).to_string());
        let [before, after] = counts;
        [node.name.clone(), before, after]
    };
    nodes.iter().map(row).collect()
}

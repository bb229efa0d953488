//! Demo scenario: the caller assigns each child to a node. The child runs only there, and returns when its node does.

use std::time::Instant;

use process_hub_core::request::Status;
use serde_json::{Map, Value};

use super::WAIT_LIMIT;
use super::crew::{Node, NodeProcesses};
use super::sight::{Copies, all_see_each_other, copies, explain, node_count_table};
use super::stage::{all_nodes_leave, all_run, read_counter, start_cluster, start_with};
use super::story::{Story, format_duration, until};
use crate::api::steering::{ObstacleRow, RuleRow};
use crate::api::{Mapping, NewChild, StartBody};
use crate::client::table;
use crate::failure::Outcome;

const LAMP_COUNT: usize = 30;
const NODE_FLAGS: [&str; 2] = ["--distribution", "guided"];

pub(super) fn run(crew: &mut NodeProcesses) -> Outcome {
    let mut story = Story::begin("ProcessHub: children run on the nodes that their caller names");
    crew.set_node_flags(&NODE_FLAGS);
    story.step("Three nodes start");
    story.print(&format!("each runs with {}", NODE_FLAGS.join(" ")));

    let mut nodes = start_cluster(&mut story, crew, &["n1", "n2", "n3"], None)?;
    invalid_mappings_are_rejected(&mut story, &nodes)?;
    let before = children_start(&mut story, &nodes)?;
    a_node_joins(&mut story, crew, &mut nodes, &before)?;

    let (survivors, waiting) = assigned_node_dies(&mut story, crew, &nodes, &before)?;
    let nodes = assigned_node_returns(&mut story, crew, &survivors, &waiting)?;
    story.step("All nodes leave");
    all_nodes_leave(&mut story, crew, &nodes)?;
    story.end();
    Ok(())
}

fn lamp(n: usize) -> NewChild {
    NewChild {
        id: format!("lamp-{n}"),
        kind: "counter".to_owned(),
        args: Value::from(n),
        args_hex: None,
        restart: Default::default(),
        metadata: Map::new(),
        requires: Vec::new(),
    }
}

/// The node assigned to the child `lamp-{n}`. Assignment is round-robin: lamp 1 to n1, lamp 2 to n2, and so on.
fn assigned_node(n: usize) -> String {
    format!("n{}", (n - 1) % 3 + 1)
}

fn mapping(lamps: impl Iterator<Item = usize>) -> Mapping {
    lamps.map(|n| (format!("lamp-{n}"), vec![assigned_node(n)])).collect()
}

fn invalid_mappings_are_rejected(story: &mut Story, nodes: &[Node]) -> Outcome {
    story.step("Starts that do not say where are refused, whole");
    let two = || StartBody::of(vec![lamp(1), lamp(2)]);
    let both = |nodes: &[&str]| {
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        Mapping::from([("lamp-1".to_owned(), nodes.clone()), ("lamp-2".to_owned(), nodes)])
    };
    let cases = [
        ("no mapping", None, "none was given"),
        ("lamp-2 is not in it", Some(mapping([1].into_iter())), "`lamp-2` is not in the mapping"),
        ("two nodes for one copy", Some(both(&["n1", "n2"])), "mapped to 2 nodes"),
        ("no nodes", Some(both(&[])), "mapped to 0 nodes"),
    ];

    let mut rows = table::borderless(["THE MAPPING", "THE ANSWER"]);
    let mut right = true;
    for (description, child_mapping, words) in cases {
        let answer = start_with(&nodes[0], &StartBody { child_mapping, ..two() });
        let error_text = answer.err().map(|failure| failure.to_string()).unwrap_or_default();
        right &= error_text.contains(words);
        rows.add_row([description, error_text.lines().next().unwrap_or_default()]);
    }

    story.table(&rows);
    let nothing = until("nothing was started", WAIT_LIMIT, || copies(&nodes[1]))?.0.is_empty();
    story.check(right && nothing, "each error names the problem, and nothing is started")
}

fn children_start(story: &mut Story, nodes: &[Node]) -> Outcome<Copies> {
    story.step(&format!("{LAMP_COUNT} lamps are started by a request to n1, each on a named node"));
    let body = StartBody {
        child_mapping: Some(mapping(1..=LAMP_COUNT)),
        ..StartBody::of((1..=LAMP_COUNT).map(lamp).collect())
    };
    let result = start_with(&nodes[0], &body)?;
    let (places, _) = until("each runs where it hangs", WAIT_LIMIT, || lamps_placed(nodes, &["n1", "n2", "n3"]))?;
    story.table(&counts(nodes, &places));

    let ok = result.status == Status::Ok && all_run(&result, LAMP_COUNT);
    story.check(ok, &format!("all {LAMP_COUNT} run, each on the node that was named for it"))?;
    Ok(places)
}

fn a_node_joins(story: &mut Story, crew: &mut NodeProcesses, nodes: &mut Vec<Node>, before: &Copies) -> Outcome {
    story.step("n4 joins");
    let node = crew.start("n4", &[nodes[0].advertised_addr.clone()])?;
    nodes.push(node);
    until("n4 is known", WAIT_LIMIT, || all_see_each_other(nodes))?;

    let (after, _) = until("each runs where it hangs", WAIT_LIMIT, || lamps_placed(nodes, &["n1", "n2", "n3"]))?;
    story.check(after == *before, "nothing moves: no start named n4")?;
    let (why, _) = until("n4 knows the mapping", WAIT_LIMIT, || explain(&nodes[3], "lamp-2"))?;
    let named = matches!(&why.rule, RuleRow::Mapping { nodes } if *nodes == ["n2"]);
    story.check(named, "n4 knows of lamp-2, which was started before it came, that its start named n2")
}

fn assigned_node_dies(
    story: &mut Story,
    crew: &mut NodeProcesses,
    nodes: &[Node],
    before: &Copies,
) -> Outcome<(Vec<Node>, Copies)> {
    story.step("n2 is killed with SIGKILL");
    let began = Instant::now();
    crew.kill("n2")?;

    let survivors: Vec<Node> = nodes.iter().filter(|node| node.name != "n2").cloned().collect();
    let (after, _) = until("the others know", WAIT_LIMIT, || {
        all_see_each_other(&survivors)?;
        lamps_placed(&survivors, &["n1", "n3"])
    })?;
    let took = format_duration(began.elapsed());
    story.table(&counts(nodes, &after));

    let waiting = after.values().filter(|places| places.is_empty()).count();
    story.check(
        waiting == LAMP_COUNT / 3,
        &format!("its {waiting} lamps are declared and run nowhere, {took} after the kill"),
    )?;

    let still = before
        .iter()
        .filter(|(_, places)| places[0].node != "n2")
        .all(|(id, places)| after[id] == *places);
    story.check(still, "the others were not touched: same node, same pid")?;

    let (why, _) = until("it can be explained", WAIT_LIMIT, || explain(&survivors[0], "lamp-2"))?;
    let no_owner = why.obstacles.iter().any(|obstacle| matches!(obstacle, ObstacleRow::NoOwner));
    story.check(no_owner && why.owners.is_empty(), "`explain lamp-2` says: no eligible node is up")?;
    Ok((survivors, after))
}

fn assigned_node_returns(
    story: &mut Story,
    crew: &mut NodeProcesses,
    survivors: &[Node],
    before: &Copies,
) -> Outcome<Vec<Node>> {
    story.step("n2 starts again, with only the address of another node");
    let began = Instant::now();
    let returned = crew.start("n2", &[survivors[2].advertised_addr.clone()])?;
    let mut nodes: Vec<Node> = survivors.iter().cloned().chain([returned]).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));

    let (after, _) = until("its lamps are back", WAIT_LIMIT, || {
        all_see_each_other(&nodes)?;
        lamps_placed(&nodes, &["n1", "n2", "n3"])
    })?;
    let took = format_duration(began.elapsed());
    story.table(&counts(&nodes, &after));
    story.check(true, &format!("its {} lamps are back with it, {took} after it was started", LAMP_COUNT / 3))?;

    let still = before
        .iter()
        .filter(|(_, places)| !places.is_empty())
        .all(|(id, places)| after[id] == *places);
    story.check(still, "the others were not touched")?;

    let burns = read_counter(&nodes[0], "lamp-2")? == 2;
    story.check(burns, "lamp-2 answers, with the argument of its start")?;
    Ok(nodes)
}

/// Returns the placement if all `nodes` agree on it and each lamp runs on its assigned node. A lamp whose node is not
/// in `up` must run nowhere.
fn lamps_placed(nodes: &[Node], up: &[&str]) -> Result<Copies, String> {
    let mut first: Option<Copies> = None;
    for node in nodes {
        let seen = copies(node)?;
        for n in 1..=LAMP_COUNT {
            let id = format!("lamp-{n}");
            let at = assigned_node(n);
            let wanted: Vec<&str> = up.iter().copied().filter(|name| *name == at).collect();
            let places: Vec<&str> = seen.get(&id).into_iter().flatten().map(|place| place.node.as_str()).collect();
            if places != wanted {
                return Err(format!("{} has {id} on {places:?}, not on {wanted:?}", node.name));
            }
        }

        match &first {
            None => first = Some(seen),
            Some(first) if *first == seen => {}
            Some(_) => return Err(format!("{} and {} differ", nodes[0].name, node.name)),
        }
    }

    first.ok_or_else(|| "no node was asked".to_owned())
}

fn counts(nodes: &[Node], places: &Copies) -> comfy_table::Table {
    let on = |name: &str| places.values().flatten().filter(|place| place.node == name).count().to_string();
    let rows = nodes.iter().map(|node| [node.name.clone(), on(&node.name)]);
    let nowhere = places.values().filter(|places| places.is_empty()).count();
    let rest = (nowhere > 0).then(|| ["(nowhere)".to_owned(), nowhere.to_string()]);
    node_count_table(["NODE", "LAMPS"], rows.chain(rest))
}

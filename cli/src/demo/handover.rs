//! Demo scenario: children move with their state while they are called continuously.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::json;

use super::WAIT_LIMIT;
use super::crew::{Node, NodeProcesses};
use super::sight::{
    Placements, agreed_placements, all_see_each_other, balanced_placements, count_on, node_count_table,
};
use super::stage::{add_to_counter, all_nodes_leave, all_run, read_counter, start_cluster, start_counters};
use super::story::{Story, format_duration, until};
use crate::api::steering::DrainedRow;
use crate::failure::{Failure, Outcome};

const CHILD_COUNT: usize = 60;
const NODE_FLAGS: [&str; 2] = ["--migration", "hot"];

pub(super) fn run(crew: &mut NodeProcesses) -> Outcome {
    let mut story = Story::begin("ProcessHub: children move with their state, while they are called");
    crew.set_node_flags(&NODE_FLAGS);
    story.step(&format!("Three nodes start, and {CHILD_COUNT} counters"));
    story.print(&format!("each runs with {}", NODE_FLAGS.join(" ")));
    let nodes = start_cluster(&mut story, crew, &["n1", "n2", "n3"], None)?;
    let (before, mut ledger) = children_start(&mut story, &nodes)?;

    story.step("n4 joins, while every counter is raised again and again through n1");
    let (nodes, before) = move_under_load(&mut story, &before, &mut ledger, &nodes[0].clone(), || {
        let joined = crew.start("n4", &[nodes[0].advertised_addr.clone()])?;
        let nodes: Vec<Node> = nodes.iter().cloned().chain([joined]).collect();
        let places = until("n4 has its share", WAIT_LIMIT, || placements_with_share(&nodes, "n4", CHILD_COUNT / 8))?.0;
        Ok((nodes, places))
    })?;

    story.step("n2 is drained meanwhile");
    let (nodes, before) = move_under_load(&mut story, &before, &mut ledger, &nodes[0].clone(), || {
        let path = "/v1/hubs/demo/drain";
        let drained: DrainedRow = nodes[1].client.post(path, &json!({}), WAIT_LIMIT)?;
        if drained.left > 0 {
            return Err(Failure::failed(format!("{} children are left on n2", drained.left)));
        }

        let places = until("n2 runs none", WAIT_LIMIT, || placements_with_share(&nodes, "n2", 0))?.0;
        Ok((nodes, places))
    })?;

    story.step("n3 leaves meanwhile, as it does on ctrl-c");
    let (nodes, before) = move_under_load(&mut story, &before, &mut ledger, &nodes[0].clone(), || {
        crew.leave("n3")?;
        let nodes: Vec<Node> = nodes.iter().filter(|node| node.name != "n3").cloned().collect();
        let places = until("the others have its children", WAIT_LIMIT, || placements_with_share(&nodes, "n2", 0))?.0;
        Ok((nodes, places))
    })?;

    a_crash(&mut story, crew, &nodes, &before, &ledger)?;
    story.step("All nodes leave");
    let nodes: Vec<Node> = nodes.into_iter().filter(|node| node.name != "n4").collect();
    all_nodes_leave(&mut story, crew, &nodes)?;
    story.end();
    Ok(())
}

/// The expected value of each counter, by child id.
type ExpectedCounts = BTreeMap<String, i64>;

fn children_start(story: &mut Story, nodes: &[Node]) -> Outcome<(Placements, ExpectedCounts)> {
    let started = start_counters(&nodes[0], "order", CHILD_COUNT)?;
    let (places, _) = until("the registries agree", WAIT_LIMIT, || agreed_placements(nodes, CHILD_COUNT))?;
    let mut ledger = ExpectedCounts::new();
    for turn in 1..=CHILD_COUNT {
        let id = format!("order-{turn}");
        let holds = add_to_counter(&nodes[turn % nodes.len()], &id, 1_000 + turn)?;
        ledger.insert(id, holds);
    }

    story.check(
        all_run(&started, CHILD_COUNT),
        &format!("all {CHILD_COUNT} run, and hold from 1001 to {}", 1_000 + CHILD_COUNT),
    )?;
    Ok((places, ledger))
}

/// Runs `act`, which moves children, while threads increment all counters. Then checks that each counter includes every
/// acknowledged increment, and no more than were attempted.
fn move_under_load(
    story: &mut Story,
    before: &Placements,
    ledger: &mut ExpectedCounts,
    through: &Node,
    act: impl FnOnce() -> Outcome<(Vec<Node>, Placements)>,
) -> Outcome<(Vec<Node>, Placements)> {
    let callers = Callers::begin(through, ledger.keys().cloned().collect());
    let began = Instant::now();
    let acted = act();
    let took = format_duration(began.elapsed());
    let tallies = callers.end()?;
    let (nodes, after) = acted?;

    let names: Vec<&String> = before.values().chain(after.values()).map(|(node, _)| node).collect();
    let names: std::collections::BTreeSet<&String> = names.into_iter().collect();
    let rows = names.into_iter().map(|name| {
        let [had, has] = [before, &after].map(|places| count_on(places, name).to_string());
        [name.clone(), had, has]
    });
    story.table(&node_count_table(["NODE", "BEFORE", "AFTER"], rows));

    let movers = before.iter().filter(|(id, (at, _))| after[*id].0 != *at).count();
    story.check(movers > 0, &format!("{movers} children moved, after {took} all registries agree"))?;
    let mut attempted = 0;
    let mut acknowledged = 0;
    let mut longest = Duration::ZERO;

    let mut wrong = Vec::new();
    for (turn, (id, held)) in ledger.iter_mut().enumerate() {
        let tally = tallies.get(id).copied().unwrap_or_default();
        let holds = read_counter(&nodes[turn % nodes.len()], id)?;
        if holds < *held + tally.acknowledged || holds > *held + tally.attempted {
            wrong.push(format!("{id} held {held}, was raised {tally:?}, and holds {holds}"));
        }

        *held = holds;
        attempted += tally.attempted;
        acknowledged += tally.acknowledged;
        longest = longest.max(tally.longest_call);
    }

    for line in &wrong {
        story.print(line);
    }

    let text = format!(
        "of {attempted} raises meanwhile {acknowledged} were acknowledged, each counted once: no value was lost; the longest took {}",
        format_duration(longest)
    );
    story.check(wrong.is_empty() && acknowledged > 0, &text)?;
    Ok((nodes, after))
}

fn a_crash(
    story: &mut Story,
    crew: &mut NodeProcesses,
    nodes: &[Node],
    before: &Placements,
    ledger: &ExpectedCounts,
) -> Outcome {
    story.step("n4 is killed with SIGKILL: what no handover can save");
    let _: serde_json::Value = nodes[1].client.post("/v1/hubs/demo/undrain", &json!({}), WAIT_LIMIT)?;
    let (before, _) =
        until("n2 has its share again", WAIT_LIMIT, || placements_with_share(nodes, "n2", before.len() / 8))?;
    crew.kill("n4")?;

    let survivors: Vec<Node> = nodes.iter().filter(|node| node.name != "n4").cloned().collect();
    until("the survivors take over", WAIT_LIMIT, || {
        all_see_each_other(&survivors)?;
        agreed_placements(&survivors, CHILD_COUNT)
    })?;

    // Until they forget n4, the survivors may be the side that is cut off, and so their last leave would count as a loss.
    let forget = json!({"node": "n4"});
    let _: serde_json::Value = survivors[0].client.post("/v1/hubs/demo/forget", &forget, WAIT_LIMIT)?;

    let mut kept = 0;
    let mut restarted = 0;
    let mut right = true;
    for (id, held) in ledger {
        let holds = read_counter(&survivors[0], id)?;
        let lost = before[id].0 == "n4";
        right &= holds == if lost { 0 } else { *held };
        (kept, restarted) = if lost { (kept, restarted + 1) } else { (kept + 1, restarted) };
    }

    story.check(right, &format!("{kept} counters keep their values; the {restarted} that ran on n4 restart"))
}

/// Returns the placement if node `name` runs more than `least` children. If `least` is 0, the node must run none.
fn placements_with_share(nodes: &[Node], name: &str, least: usize) -> Result<Placements, String> {
    all_see_each_other(nodes)?;
    let places = balanced_placements(nodes, CHILD_COUNT)?;
    let own = count_on(&places, name);
    if (least == 0 && own == 0) || (least > 0 && own > least) {
        Ok(places)
    } else {
        Err(format!("{name} has {own}"))
    }
}

/// Statistics on the calls that incremented one counter.
#[derive(Clone, Copy, Debug, Default)]
struct CallStats {
    attempted: i64,
    acknowledged: i64,
    longest_call: Duration,
}

/// Threads that increment counters continuously.
struct Callers {
    stop: Arc<AtomicBool>,
    workers: Vec<JoinHandle<BTreeMap<String, CallStats>>>,
}

impl Callers {
    const WORKERS: usize = 3;

    fn begin(through: &Node, ids: Vec<String>) -> Callers {
        let stop = Arc::new(AtomicBool::new(false));
        let workers = (0..Self::WORKERS).map(|worker| {
            let ids: Vec<String> = ids.iter().skip(worker).step_by(Self::WORKERS).cloned().collect();
            let stop = stop.clone();
            let through = through.clone();
            thread::spawn(move || call_all(&through, &ids, &stop))
        });

        Callers { workers: workers.collect(), stop }
    }

    fn end(self) -> Outcome<BTreeMap<String, CallStats>> {
        self.stop.store(true, Ordering::SeqCst);
        let mut all = BTreeMap::new();
        for worker in self.workers {
            all.extend(worker.join().map_err(|_| Failure::failed("a caller panicked"))?);
        }
        Ok(all)
    }
}

fn call_all(through: &Node, ids: &[String], stop: &AtomicBool) -> BTreeMap<String, CallStats> {
    let mut tallies: BTreeMap<String, CallStats> = BTreeMap::new();
    for id in ids.iter().cycle() {
        if stop.load(Ordering::SeqCst) && !tallies.is_empty() {
            break;
        }

        let tally = tallies.entry(id.clone()).or_default();
        let began = Instant::now();
        tally.attempted += 1;
        tally.acknowledged += i64::from(add_to_counter(through, id, 1).is_ok());
        tally.longest_call = tally.longest_call.max(began.elapsed());
    }

    tallies
}

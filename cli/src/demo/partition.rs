//! Demo scenario: five nodes with a majority quorum are split into three and two. Only the majority serves until the
//! partition heals.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::Value;

use super::WAIT_LIMIT;
use super::crew::{Node, NodeProcesses};
use super::network::Network;
use super::sight::{Copies, agreed_copies, all_see_each_other, balanced_placements, copies, hub, node_count_table};
use super::stage::{
    CHILDREN_PATH, add_to_counter, all_nodes_leave, all_run, read_counter, start_cluster, start_counters,
};
use super::story::{Story, format_duration, until};
use crate::api::{ChildRow, StopResultRow};
use crate::failure::Outcome;

const CHILD_COUNT: usize = 60;
/// How many of the counters the demo adds to, so that it can check their values later.
const CHECKED_COUNTERS: usize = 30;
/// Flags for every node. They shorten the time until the majority takes over the minority's children, which is 9 s by
/// default.
const NODE_FLAGS: [&str; 10] = [
    "--partition",
    "majority:5",
    "--set",
    "first_start=true",
    "--set",
    "lease=2s",
    "--set",
    "stop_timeout=1s",
    "--set",
    "pause_bound=500ms",
];
const MAJORITY: [&str; 3] = ["n1", "n2", "n3"];
const MINORITY: [&str; 2] = ["n4", "n5"];

pub(super) fn run(crew: &mut NodeProcesses) -> Outcome {
    let mut story = Story::begin("ProcessHub: a partition, and a quorum that says who goes on");
    crew.set_node_flags(&NODE_FLAGS);
    let network = Network::default();
    story.step("Five nodes start, behind a network that can be cut");
    story.print(&format!("each runs with {}", NODE_FLAGS.join(" ")));

    let nodes = start_cluster(&mut story, crew, &["n1", "n2", "n3", "n4", "n5"], Some(&network))?;
    let before = children_start(&mut story, &nodes)?;
    let (majority, minority) = nodes.split_at(MAJORITY.len());
    let cut_at = the_cut(&mut story, &network, minority)?;
    let after = majority_takes_over(&mut story, majority, minority, &before, cut_at)?;
    majority_keeps_serving(&mut story, majority)?;
    the_heal(&mut story, &network, &nodes, &after)?;

    story.step("All nodes leave");
    all_nodes_leave(&mut story, crew, &nodes)?;
    story.end();
    Ok(())
}

fn children_start(story: &mut Story, nodes: &[Node]) -> Outcome<Copies> {
    story.step(&format!(
        "{CHILD_COUNT} counters are started, by a request to n1, and {CHECKED_COUNTERS} of them raised"
    ));
    let result = start_counters(&nodes[0], "order", CHILD_COUNT)?;
    let (copies, _) = until("the registries agree", WAIT_LIMIT, || agreed_copies(nodes, CHILD_COUNT, 1))?;

    for turn in 1..=CHECKED_COUNTERS {
        add_to_counter(&nodes[turn % nodes.len()], &order_id(turn), 100 + turn)?;
    }

    let rows = nodes
        .iter()
        .map(|node| [node.name.clone(), count_on(&copies, &node.name).to_string()]);
    story.table(&node_count_table(["NODE", "CHILDREN"], rows));
    story.check(
        all_run(&result, CHILD_COUNT),
        &format!("all {CHILD_COUNT} run, once each; the five registries are equal"),
    )?;
    Ok(copies)
}

fn the_cut(story: &mut Story, network: &Network, minority: &[Node]) -> Outcome<Instant> {
    story.step("The network is cut: n1, n2, n3 | n4, n5");
    network.cut(&MAJORITY, &MINORITY);
    let cut_at = Instant::now();
    let (_, took) = until("the minority is locked", WAIT_LIMIT, || minority.iter().try_for_each(is_locked))?;
    story.check(true, &format!("n4 and n5 have no quorum, and are locked, {} after the cut", format_duration(took)))?;

    let runs = |node: &Node| copies(node).map(|copies| count_on(&copies, &node.name));
    let (_, took) = until("the minority runs nothing", WAIT_LIMIT, || {
        let still = minority.iter().map(runs).sum::<Result<usize, String>>()?;
        if still == 0 {
            Ok(())
        } else {
            Err(format!("{still} children run on n4 and n5"))
        }
    })?;

    story.check(true, &format!("not one child runs there any more, {} later", format_duration(took)))?;
    let refused = start_counters(&minority[0], "minority", 1)
        .err()
        .map(|failure| failure.to_string());
    story.print(&format!(
        "n4, asked to start a child: {}",
        refused.as_deref().unwrap_or("it starts").replace("\n  ", "; ")
    ));
    story.check(refused.is_some_and(|words| words.contains("locked")), "a start is refused there, with a reason")?;

    let row: ChildRow = minority[1].client.get(&format!("{CHILDREN_PATH}/order-1"))?;
    story.check(row.spec.is_some() && row.stale, "what n5 knew can still be read there, marked as stale")?;
    Ok(cut_at)
}

fn majority_takes_over(
    story: &mut Story,
    majority: &[Node],
    minority: &[Node],
    before: &Copies,
    cut_at: Instant,
) -> Outcome<Copies> {
    story.step("The majority takes over, once the leases of n4 and n5 must have run out");
    let mut watch = DuplicateDetector::default();
    let (after, _) = until("the majority takes over", WAIT_LIMIT, || {
        watch.sample(&majority[0], minority)?;
        all_see_each_other(majority)?;
        agreed_copies(majority, CHILD_COUNT, 1)
    })?;

    let took = format_duration(cut_at.elapsed());
    let orphan = |id: &&String| before[*id].iter().any(|place| MINORITY.contains(&place.node.as_str()));
    let rows = majority.iter().map(|node| {
        let got = before
            .keys()
            .filter(orphan)
            .filter(|id| after[*id][0].node == node.name)
            .count();
        let counts = [count_on(before, &node.name), got, count_on(&after, &node.name)].map(|count| count.to_string());
        let [had, got, has] = counts;
        [node.name.clone(), had, got, has]
    });

    story.table(&node_count_table(["NODE", "BEFORE", "TOOK OVER", "AFTER"], rows));
    let orphans = before.keys().filter(orphan).count();
    story.check(true, &format!("the {orphans} children of n4 and n5 run here, {took} after the cut"))?;
    for id in &watch.duplicates {
        story.print(&format!("{id} ran on both sides"));
    }

    let text = format!("in {} looks at both sides, no child ran on both", watch.samples);
    story.check(watch.duplicates.is_empty(), &text)?;

    let newer = before
        .keys()
        .filter(orphan)
        .all(|id| token_rank(&after[id][0].token) > token_rank(&before[id][0].token));
    story.check(newer, "each has a newer token than before: a resource that checks it is safe from the old one")?;

    let still = before
        .keys()
        .filter(|id| !orphan(id))
        .all(|id| before[id][0].pid == after[id][0].pid);
    story.check(still, &format!("the other {} were not touched", CHILD_COUNT - orphans))?;
    Ok(after)
}

fn majority_keeps_serving(story: &mut Story, majority: &[Node]) -> Outcome {
    story.step("The majority keeps serving: a child is stopped, another one is started, a counter is raised");
    let stopped: StopResultRow =
        majority[1]
            .client
            .delete(&format!("{CHILDREN_PATH}/{}", order_id(CHILD_COUNT)), &Value::Null, WAIT_LIMIT)?;
    story.check(
        stopped.errors.is_empty() && stopped.stopped.len() == 1,
        &format!("{} is stopped", order_id(CHILD_COUNT)),
    )?;

    let started = start_counters(&majority[2], "late", 1)?;
    story.check(all_run(&started, 1), "late-1 is started")?;
    let raised = add_to_counter(&majority[0], "late-1", 7)?;
    story.check(raised == 7, "late-1 holds 7")?;
    until("the three registries agree", WAIT_LIMIT, || agreed_copies(majority, CHILD_COUNT, 1)).map(drop)
}

fn the_heal(story: &mut Story, network: &Network, nodes: &[Node], before: &Copies) -> Outcome {
    story.step("The network heals");
    network.heal();

    let (after, took) = until("all five agree", WAIT_LIMIT, || {
        all_see_each_other(nodes)?;
        balanced_placements(nodes, CHILD_COUNT)?;

        let copies = agreed_copies(nodes, CHILD_COUNT, 1)?;
        let own = MINORITY.map(|name| count_on(&copies, name));
        if own.iter().all(|own| own * 12 > CHILD_COUNT) {
            Ok(copies)
        } else {
            Err(format!("n4 and n5 have {own:?} children"))
        }
    })?;

    let rows = nodes.iter().map(|node| {
        [node.name.clone(), count_on(before, &node.name).to_string(), count_on(&after, &node.name).to_string()]
    });
    story.table(&node_count_table(["NODE", "BEFORE", "AFTER"], rows));

    let unlocked = nodes
        .iter()
        .map(|node| hub(node).map(|hub| !hub.locked))
        .collect::<Result<Vec<_>, _>>();
    story.check(
        unlocked.is_ok_and(|all| all.iter().all(|open| *open)),
        &format!("all five serve, {} after the heal", format_duration(took)),
    )?;

    story.check(
        !after.contains_key(&order_id(CHILD_COUNT)),
        &format!("{} was stopped, and does not come back", order_id(CHILD_COUNT)),
    )?;
    story.check(after.contains_key("late-1"), "late-1, which n4 and n5 had never seen, is known everywhere")?;

    let back = before.iter().filter(|(id, _)| after.contains_key(*id));
    let strays = back
        .filter(|(id, places)| places[0].pid != after[*id][0].pid && !MINORITY.contains(&after[*id][0].node.as_str()));
    story.check(strays.count() == 0, "children moved to n4 and n5 alone: what need not move stays")?;

    let mut kept = 0;
    let mut right = true;
    for turn in (1..=CHECKED_COUNTERS).filter(|turn| before[&order_id(*turn)][0].pid == after[&order_id(*turn)][0].pid)
    {
        let counter_value = read_counter(&nodes[4], &order_id(turn))?;
        // A counter that was taken over has restarted at 0; one that always ran on the majority side kept its value.
        right &= counter_value == 0 || usize::try_from(counter_value) == Ok(100 + turn);
        kept += usize::from(counter_value != 0);
    }

    story.check(
        right && kept > 0,
        &format!("{kept} raised counters that never moved still hold their values, as n5 reports"),
    )
}

/// Repeatedly samples both sides of the partition, to detect children that run on both.
#[derive(Default)]
struct DuplicateDetector {
    samples: usize,
    /// Children that were seen to run on both sides.
    duplicates: BTreeSet<String>,
}

impl DuplicateDetector {
    /// Takes one sample. Reads the majority first: a child found there, and afterwards still on the minority side, ran
    /// on both at once.
    fn sample(&mut self, witness: &Node, minority: &[Node]) -> Result<(), String> {
        let here = copies(witness)?;
        for node in minority {
            let there = copies(node)?;
            let own = there
                .iter()
                .filter(|(_, places)| places.iter().any(|place| place.node == node.name));
            let taken = |id: &&String| {
                let served = here.get(*id).into_iter().flatten();
                served.into_iter().any(|place| MAJORITY.contains(&place.node.as_str()))
            };
            self.duplicates.extend(own.map(|(id, _)| id).filter(taken).cloned());
        }

        self.samples += 1;
        Ok(())
    }
}

fn is_locked(node: &Node) -> Result<(), String> {
    if hub(node)?.locked {
        Ok(())
    } else {
        Err(format!("{} is not locked", node.name))
    }
}

fn count_on(copies: &Copies, name: &str) -> usize {
    copies
        .values()
        .filter(|places| places.iter().any(|place| place.node == name))
        .count()
}

/// Extracts the first two numbers of a fencing token (`LINEAGE.COUNTER.NODE.BOOT`). They determine the order of tokens,
/// in which a child's later instance ranks above its earlier ones.
fn token_rank(token: &str) -> Option<(u64, u64)> {
    let mut numbers = token.splitn(3, '.').map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

fn order_id(turn: usize) -> String {
    format!("order-{turn}")
}

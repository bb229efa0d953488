//! Checks the quorum rules on every connection graph of up to five nodes.
//!
//! The core's rules decide from a count of nodes whether there is a quorum. Their safety depends on which nodes are
//! counted, so each way of counting is tried on every graph.

use std::time::Duration;

use process_hub_core::config::Partition;
use process_hub_core::quorum::{Count, Verdict, grants, most_names, verdict};

/// A directed graph: bit `to` of `graph[from]` is set for each link. Every node has a link to itself.
type Graph = Vec<u32>;

fn undirected(nodes: usize) -> impl Iterator<Item = Graph> {
    let edges: Vec<(usize, usize)> = (0..nodes).flat_map(|a| (a + 1..nodes).map(move |b| (a, b))).collect();
    (0..1_u32 << edges.len()).map(move |chosen| {
        let mut graph: Graph = (0..nodes).map(|node| 1 << node).collect();
        for (_, (a, b)) in edges.iter().enumerate().filter(|(bit, _)| chosen & (1 << bit) != 0) {
            graph[*a] |= 1 << b;
            graph[*b] |= 1 << a;
        }
        graph
    })
}

fn directed(nodes: usize) -> impl Iterator<Item = Graph> {
    let arcs: Vec<(usize, usize)> = (0..nodes)
        .flat_map(|a| (0..nodes).filter(move |b| *b != a).map(move |b| (a, b)))
        .collect();
    (0..1_u32 << arcs.len()).map(move |chosen| {
        let mut graph: Graph = (0..nodes).map(|node| 1 << node).collect();
        for (bit, (from, to)) in arcs.iter().enumerate() {
            graph[*from] |= u32::from(chosen & (1 << bit) != 0) << to;
        }
        graph
    })
}

/// The nodes that `node` can reach over any path, including itself.
fn component(graph: &Graph, node: usize) -> u32 {
    let mut reached = 1 << node;
    loop {
        let next = (0..graph.len())
            .filter(|at| reached & (1 << at) != 0)
            .fold(reached, |all, at| all | graph[at]);
        if next == reached {
            return reached;
        }

        reached = next;
    }
}

/// An independent implementation of the quorum rules, to compare with the core's.
fn reference(partition: &Partition, connected: u32, lost: u32, size: u32) -> bool {
    match partition {
        Partition::StaticQuorum { quorum_size, .. } => !(0..*quorum_size).contains(&connected),
        Partition::DynamicQuorum { quorum_size, .. } => lost * 100 <= (100 - quorum_size) * (connected + lost),
        Partition::MajorityQuorum { .. } => connected > size - connected,
        _ => true,
    }
}

fn fixed(quorum_size: u32) -> Partition {
    Partition::StaticQuorum { quorum_size, startup_confirm: true }
}

fn rules(nodes: u32) -> Vec<Partition> {
    let majority = Partition::MajorityQuorum { initial_cluster_size: nodes, track_max_size: true };
    let dynamic = [1, 34, 50, 51, 67, 100]
        .map(|share| Partition::DynamicQuorum { quorum_size: share, threshold_time: Duration::from_secs(30) });
    (1..=nodes)
        .map(fixed)
        .chain([Partition::Divergence, majority])
        .chain(dynamic)
        .collect()
}

/// Whether any two quorums under `rule` must share a member, in a cluster of `nodes` nodes.
fn is_safe(rule: &Partition, nodes: u32) -> bool {
    most_names(rule, nodes).is_some_and(|most| nodes <= most)
}

fn holds(rule: &Partition, connected: u32, nodes: u32) -> bool {
    let count = Count { connected, lost: nodes - connected, size: nodes };
    let held = verdict(rule, count) == Verdict::Held;
    assert_eq!(held, reference(rule, connected, nodes - connected, nodes), "{rule:?} {count:?}");
    held
}

/// If each node counts all nodes that it can reach over any path, as a view does, at most one component of the graph
/// has a quorum. This holds for every rule that `is_safe` accepts.
#[test]
fn at_most_one_component_has_quorum() {
    let mut graphs = 0;
    let mut unsafe_seen = false;
    for nodes in 1..=5_u32 {
        for graph in undirected(nodes as usize) {
            graphs += 1;
            let components: std::collections::BTreeSet<u32> =
                (0..nodes as usize).map(|node| component(&graph, node)).collect();
            for rule in rules(nodes) {
                let holding = components.iter().filter(|part| holds(&rule, part.count_ones(), nodes)).count();
                assert!(holding <= 1 || !is_safe(&rule, nodes), "{rule:?} {graph:?}");
                unsafe_seen |= holding > 1;
            }
        }
    }
    assert_eq!(graphs, 1 + 2 + 8 + 64 + 1_024);
    assert!(unsafe_seen, "a rule that is not safe was not seen to fail: the check shows nothing");
}

/// Counting direct neighbours is unsafe: on some graphs two nodes without a link both count a majority. See "Quorum" in
/// `docs/internals/ALGORITHM.md`.
#[test]
fn counting_direct_neighbours_is_unsafe() {
    let majority = |nodes| Partition::MajorityQuorum { initial_cluster_size: nodes, track_max_size: true };
    let fails = |nodes: u32| {
        undirected(nodes as usize)
            .filter(|graph| {
                let held: Vec<usize> = (0..nodes as usize)
                    .filter(|node| holds(&majority(nodes), graph[*node].count_ones(), nodes))
                    .collect();
                held.iter().any(|a| held.iter().any(|b| graph[*a] & (1 << b) == 0))
            })
            .count()
    };

    // With three nodes, the three path graphs fail. With four, the three rings fail, as do the six graphs that lack one
    // link.
    assert_eq!([1, 2, 3, 4, 5].map(fails), [0, 0, 3, 3 + 6, 597]);
}

/// A lease needs a round trip, so it cannot be granted over a one-way link. On every directed graph, if the rule's
/// quorums always overlap, any two leases share a granting node. That node makes one holder wait until the other's
/// lease has expired.
#[test]
fn any_two_leases_share_a_granter() {
    let (most_nodes, fewest_leases) = crate::counts::size((4, 1_000), (5, 1_000_000), (5, 1_000_000));
    let mut leases = 0_u64;
    for nodes in 1..=most_nodes {
        let safe: Vec<u32> = rules(nodes)
            .iter()
            .filter(|rule| is_safe(rule, nodes))
            .filter_map(|rule| grants(rule, nodes))
            .collect();

        for graph in directed(nodes as usize) {
            let both_ways = |node: usize| {
                (0..nodes as usize)
                    .filter(|other| graph[*other] & (1 << node) != 0)
                    .fold(0, |set, at| set | 1 << at)
                    & graph[node]
            };

            let granters: Vec<u32> = (0..nodes as usize).map(both_ways).collect();
            for needed in &safe {
                let held: Vec<u32> = granters.iter().copied().filter(|set| set.count_ones() >= *needed).collect();
                leases += held.len() as u64;
                assert!(held.iter().all(|a| held.iter().all(|b| a & b != 0)), "{needed} of {graph:?}");
            }
        }
    }
    assert!(leases > fewest_leases);
}

//! Clusters that are large enough for their nodes to ping instead of sending keep-alives.

use alloc::vec::Vec;
use core::time::Duration;

use super::cluster::Cluster;
use super::{seeds, std};
use crate::membership::swim::Route;
use crate::membership::swim::keepalive::MAX_KEEPALIVE_LINKS;

const NODES: usize = 24;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Builds a cluster by linking its nodes directly, because a normal join would take time cubic in their number.
fn linked(count: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::joining(count, seed);
    // With all datagrams lost, no node learns of another, so each dials only its seed, the first node.
    cluster.loss = 1_000;

    for from in 1..count {
        for to in 1..from {
            cluster.connect(from, to);
        }
        cluster.run(Duration::from_micros(50));
    }

    cluster.run(Duration::from_millis(5));
    cluster.loss = 0;
    cluster.run(secs(3));
    assert!(cluster.agree());

    cluster
}

/// The average number of frames that a node sends per second in an idle cluster.
fn frames_at_rest(cluster: &mut Cluster) -> usize {
    let sent = |cluster: &Cluster| cluster.machines.iter().map(|machine| machine.frames).sum::<usize>();
    let before = sent(cluster);
    cluster.run(secs(10));
    (sent(cluster) - before) / 10 / cluster.machines.len()
}

/// Runs 40 nodes, or as many as `MEMBERSHIP_NODES` specifies.
#[test]
fn traffic_at_rest_and_detection_time_do_not_grow() {
    let count = std::env::var("MEMBERSHIP_NODES").map_or(40, |count| count.parse().unwrap());
    let mut cluster = linked(count, 1);
    let frames = frames_at_rest(&mut cluster);
    assert_eq!(cluster.deaths(), 0);

    cluster.silence(count / 2);
    let mut took = Duration::ZERO;
    while cluster.deaths() < count - 1 && took < secs(10) {
        cluster.run(secs(1) / 10);
        took += secs(1) / 10;
    }
    std::println!("{count} nodes: {frames} frames a second from each, and all notice a silent one in {took:?}");
    assert!(frames <= 7 && took <= secs(5) && cluster.agree(), "{frames} frames, {took:?}");
}

#[test]
fn partition_is_detected_and_heals() {
    for (seed, first) in (0..seeds()).zip([1, NODES / 2].into_iter().cycle()) {
        let mut cluster = linked(NODES, seed);
        cluster.split(first);
        let sides: [Vec<usize>; 2] = [(0..first).collect(), (first..NODES).collect()];
        let is_split =
            |cluster: &Cluster| sides.iter().all(|side| side.iter().all(|at| cluster.sees_exactly(*at, side)));

        // In a large cluster a probe must fail before the nodes check all links for silence, so detection takes longer
        // than in a small cluster.
        cluster.run_until(secs(6), "both sides to notice", is_split);
        cluster.heal();
        cluster.run_until(secs(8), "the heal", |cluster| cluster.agree());
        cluster.run(secs(10));
        assert!(frames_at_rest(&mut cluster) <= 7, "the new links come to rest too");
    }
}

#[test]
fn short_partition_causes_no_deaths() {
    for seed in 0..seeds() {
        let mut cluster = linked(NODES, seed);
        cluster.split(NODES / 3);
        cluster.run(secs(3) / 2);
        cluster.heal();
        cluster.run(secs(10));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
    }
}

#[test]
fn broken_link_is_bypassed_soon_after_its_first_use() {
    for (from, to) in [(3, 7), (7, 3)] {
        let mut cluster = linked(NODES, 1);
        cluster.cut_one_way(from, to);

        let peer = cluster.member(7);
        cluster.input(3, |detector, now, _| detector.expect_frame(now, &peer));
        cluster.run(secs(2));
        assert!(matches!(cluster.machines[3].detector.route(&peer), Route::Via(_)), "{from} to {to}");
        assert_eq!(cluster.deaths(), 0);
    }
}

/// A cluster whose last node has so few links that it sends keep-alives instead of pings.
fn with_a_small_node() -> Cluster {
    let mut cluster = Cluster::joining(NODES, 1);
    for other in MAX_KEEPALIVE_LINKS..NODES - 1 {
        cluster.cut(other, NODES - 1);
    }
    cluster.run(secs(10));
    cluster
}

/// The node with few links must still get its keep-alives, and answer the other nodes' pings.
#[test]
fn ends_of_a_link_may_disagree_on_the_size() {
    let mut cluster = with_a_small_node();
    let ages = |cluster: &Cluster| {
        let links = cluster.machines[NODES - 1]
            .detector
            .names
            .linked()
            .filter_map(|(_, name)| name.link.as_ref());
        links
            .map(|link| (link.since, link.pinged_at.is_some(), link.peer_pings))
            .collect::<Vec<_>>()
    };

    let before = ages(&cluster);
    cluster.run(secs(20));
    assert!(
        before.len() == MAX_KEEPALIVE_LINKS && before.iter().all(|(_, pings, is_pinged)| !pings && *is_pinged),
        "{before:?}"
    );
    assert_eq!(ages(&cluster), before);
}

/// A node that was cut off returns and reports that all other nodes are down. They must not believe it, although their
/// links are idle.
#[test]
fn members_with_resting_links_dispute_false_deaths() {
    for seed in 0..seeds() {
        let mut cluster = linked(NODES, seed);
        cluster.split(1);
        cluster.run(secs(20));
        cluster.forget_history();
        cluster.heal();
        cluster.run_until(secs(8), "the heal", |cluster| cluster.agree());
        cluster.run(secs(5));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
    }
}

/// The node with few links keeps receiving keep-alives, so only its peer can notice that the direction towards the peer
/// is broken.
#[test]
fn links_from_nodes_that_do_not_ping_are_always_watched() {
    let mut cluster = with_a_small_node();
    cluster.cut_one_way(NODES - 1, 3);
    cluster.run(secs(5) / 2);
    assert!(!cluster.machines[3].detector.has_link(&cluster.member(NODES - 1)));
}

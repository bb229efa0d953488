//! The shards of a durable kind: how even their spread is, how many of them move, and when a hub spreads them.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::hashing::{Ring, Spread, stable_hash};
use process_hub_core::id::NodeId;
use process_hub_core::request::StartOptions;
use process_hub_core::steering::Steer;

use crate::world::build::steer;
use crate::world::{World, id, node, spec};

const LABEL: &str = "store:00000000000000a7:cart";
const NODES: [&str; 8] = ["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8"];

fn shards() -> impl Iterator<Item = String> {
    (0..256).map(|number| format!("cart.shard.{number}"))
}

/// The owner of each shard.
fn owners(ring: &Ring) -> Vec<NodeId> {
    let spread = Spread::new(ring, "cart", |_| true);
    let hashes = shards().map(|shard| stable_hash(shard.as_bytes()));
    hashes
        .map(|hash| spread.diverted_to(hash).or(ring.owner(hash)).unwrap().clone())
        .collect()
}

fn counts(owners: &[NodeId]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for owner in owners {
        *counts.entry(owner.as_str()).or_default() += 1;
    }
    counts
}

fn ring_of(weights: &[u32]) -> Ring {
    Ring::new(NODES.map(node).into_iter().zip(weights.iter().copied()))
}

/// Grows 20 clusters from 1 to 50 nodes. A join must move at least the mean number of shards.
#[test]
fn the_spread_is_even_and_a_join_moves_few_shards() {
    const SETS: usize = 20;

    let mut fullest = 0;
    let mut moved = BTreeMap::<usize, f64>::new();
    for set in 0..SETS {
        let mut ring = Ring::new([(node(&format!("set{set}-node0")), 1)]);
        let mut before = owners(&ring);
        for size in 2..=50 {
            ring = ring.with(&node(&format!("set{set}-node{}", size - 1)), 1);
            let after = owners(&ring);
            fullest = fullest.max(counts(&after).into_values().max().unwrap() * size);
            let moves = before.iter().zip(&after).filter(|(from, to)| from != to).count();
            *moved.entry(size).or_default() += (moves * size) as f64 / (256 * SETS) as f64;
            before = after;
        }
    }

    let fullest = fullest as f64 / 256.0;
    let mean = moved.values().sum::<f64>() / 49.0;
    let costly: Vec<(usize, f64)> = moved.into_iter().filter(|(_, times)| *times > 2.0).collect();

    println!("the fullest node has {fullest:.2} times the mean; a join moves {mean:.2} times the necessary shards");
    println!("the joins that move more than twice the necessary shards: {costly:.1?}");
    assert!(fullest <= 1.25 && mean <= 1.5, "{fullest}, {mean}");
    // At these sizes the capacity of every node falls by one shard.
    assert_eq!(costly.iter().map(|(size, _)| *size).collect::<Vec<_>>(), [33, 36, 41, 46]);
    assert!(costly.iter().all(|(_, times)| *times < 4.6), "{costly:?}");
}

/// All builds of a protocol must agree on these owners.
#[test]
fn the_spread_never_changes() {
    let spread = Spread::new(&ring_of(&[1; 8]), "cart", |_| true);
    let owner = |shard: String| spread.diverted_to(stable_hash(shard.as_bytes())).map(NodeId::as_str);
    let diverted: Vec<_> = shards()
        .enumerate()
        .filter_map(|(number, shard)| Some((number, owner(shard)?)))
        .collect();
    assert_eq!(diverted, [(233, "n6"), (240, "n3"), (245, "n6"), (249, "n8")]);
}

#[test]
fn capacities_follow_weights() {
    for weights in [[1, 20, 0, 3, 1, 1, 1, 2], [64, 1, 1, 1, 1, 1, 1, 1], [0, 0, 0, 0, 0, 0, 0, 5]] {
        let owners = owners(&ring_of(&weights));
        let total = weights.iter().sum::<u32>();
        let counts = counts(&owners);
        for (name, weight) in NODES.into_iter().zip(weights) {
            let count = counts.get(name).copied().unwrap_or(0);
            assert!(count * total as usize <= 320 * weight as usize, "{name} has {count} under {weights:?}");
        }
    }
}

#[test]
fn nodes_that_cannot_host_do_not_affect_the_spread() {
    let others = ring_of(&[1; 8]).with(&node("x"), 9).with(&node("y"), 1);
    let spread = Spread::new(&others, "cart", |node| NODES.contains(&node.as_str()));
    assert_eq!(spread, Spread::new(&ring_of(&[1; 8]), "cart", |_| true));
    assert_eq!(Spread::new(&others, "cart", |_| false), Spread::default());
}

#[test]
fn more_nodes_than_shards_get_at_most_one_each() {
    let ring = Ring::new((0..260).map(|at| (node(&format!("n{at}")), 1)));
    assert_eq!(counts(&owners(&ring)).len(), 256);
}

/// Eight nodes with the shards. The ring alone gives n7 44 of them, and its capacity is 40.
fn hosting(label: &str) -> World {
    let mut world = World::new(&NODES);
    for name in NODES {
        world.request(name, steer(Steer::Offer { labels: [label].into_iter().collect(), on: true }));
    }

    world.run_for(1_000);
    world
        .start("n1", shards().map(|shard| spec(shard).requires([label])).collect(), StartOptions::default())
        .unwrap();
    world
}

/// Checks that the shards rest where all nodes place them. Returns the number on n7, and that of all starts so far.
fn rest(world: &mut World) -> (usize, usize) {
    world.run_for(5_000);
    world.assert_converged(256);
    for (name, hub) in &world.hubs {
        assert!(world.live.keys().all(|(id, host)| hub.owner(id) == Some(host)), "{name} disagrees");
    }
    (world.count("n7"), world.starts)
}

#[test]
fn children_with_a_similar_label_follow_the_ring() {
    assert_eq!(rest(&mut hosting("store:berlin:cart")), (44, 256));
}

#[test]
fn a_cordon_moves_no_shard() {
    let mut world = hosting(LABEL);
    for name in ["n6", "n7"] {
        world.request(name, steer(Steer::Cordon));
        assert_eq!(rest(&mut world), (40, 256));
    }
}

#[test]
fn a_pin_overrides_the_spread() {
    let mut world = hosting(LABEL);
    let act = Steer::Migrate { id: id("cart.shard.233"), to: node("n7"), timeout: Duration::from_secs(5) };
    world.request("n1", steer(act));
    assert_eq!(rest(&mut world), (41, 257));
}

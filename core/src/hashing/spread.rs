//! Spreads the shards of a durable kind evenly. They are too few for the ring alone, which gives the fullest of 30
//! nodes nearly twice its share.
//!
//! Each node has a capacity. In the first round every shard goes to its first node on the ring, in the order of the
//! shards' numbers, unless that node is full. In each further round the remaining shards try their next node. So most
//! shards stay on the ring's owner, and the result depends only on the kind and on the nodes' names and weights.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use smol_str::format_smolstr;

use super::{Ring, stable_hash};
use crate::id::NodeId;
use crate::util::small_map::SmallMap;

/// The number of a kind's shards. They are the children `KIND.shard.0` to `KIND.shard.255`.
const SHARDS: u32 = 256;

/// The shards of one durable kind that belong to another node than the ring's owner, because that owner is full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Spread {
    /// The owners, by the hash of the shard's id.
    diverted: BTreeMap<u64, NodeId>,
}

impl Spread {
    /// Spreads the shards of `kind` over the nodes of `ring` for which `can_host` returns true.
    #[must_use]
    pub fn new(ring: &Ring, kind: &str, can_host: impl Fn(&NodeId) -> bool) -> Self {
        let hosts = ring.nodes().iter().filter(|node| can_host(node));
        let weights: SmallMap<&NodeId, u32> = hosts.map(|node| (node, ring.weight(node).unwrap_or(0))).collect();
        let total: u32 = weights.values().sum();
        let mut diverted = BTreeMap::new();
        if total == 0 || weights.len() == 1 {
            return Self { diverted };
        }

        let mut room: SmallMap<&NodeId, u32> =
            weights.iter().map(|(node, weight)| (*node, capacity(*weight, total))).collect();
        let hashes = (0..SHARDS).map(|number| stable_hash(format_smolstr!("{kind}.shard.{number}").as_bytes()));
        let mut waiting: Vec<_> = hashes.map(|hash| (hash, ring.owners(hash, usize::MAX))).collect();
        for round in 0..weights.len() {
            waiting.retain_mut(|(hash, choices)| {
                let Some(node) = choices.find(|node| weights.contains_key(*node)) else { return true };
                let Some(left) = room.get_mut(node).filter(|left| **left > 0) else { return true };
                *left -= 1;
                if round > 0 {
                    diverted.insert(*hash, node.clone());
                }

                false
            });
        }
        invariant!(waiting.is_empty(), "the nodes have no room for {} shards of {kind}", waiting.len());

        Self { diverted }
    }

    /// The owner of the shard whose id has this [hash](stable_hash). `None` if the owner is the first node on the ring
    /// that can host the shard, or if no shard has the hash.
    #[must_use]
    pub fn diverted_to(&self, hash: u64) -> Option<&NodeId> {
        self.diverted.get(&hash)
    }
}

/// The most shards that a node gets: 1.25 times its share, rounded down, but at least its share, rounded up. A lower
/// capacity would move more shards at each change of the nodes.
fn capacity(weight: u32, total: u32) -> u32 {
    (5 * SHARDS * weight / (4 * total)).max((SHARDS * weight).div_ceil(total))
}

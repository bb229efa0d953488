//! What operators have said about nodes, held against where children run in the end: a part of L2.

use process_hub_core::id::NodeId;
use process_hub_core::spec::ChildSpec;

use super::seen::Census;
use super::truth::{Instance, Truth};

/// Why a child should run elsewhere, or in more places, by what operators have said. A node that could take it is neither cordoned
/// nor drained, has a share and the labels that the child requires, and runs no copy yet. While there is one, no node that
/// drains keeps a copy, and as many run as are wanted. A pause changes neither. Callers and users who choose the nodes
/// themselves are not overruled.
pub(super) fn misplaced(spec: &ChildSpec, places: &[&Instance], census: &Census, truth: &Truth) -> Option<String> {
    if truth.bounds.guided || truth.bounds.by_recipe || census.locked {
        return None;
    }
    let runs_on = |name: &NodeId| places.iter().any(|place| place.pid.node == *name);
    let mut nodes = census.steering.nodes.iter();
    let (taker, _) = nodes.find(|(name, node)| {
        let is_spared = node.cordoned || node.draining || node.weight == 0;
        !is_spared && node.labels.cover(&spec.requires) && !runs_on(name)
    })?;
    let drains = |place: &&&Instance| census.steering.nodes.get(&place.pid.node).is_some_and(|node| node.draining);
    if let Some(place) = places.iter().find(drains) {
        return Some(format!("{} runs on a node that drains, and {taker} could take it", place.pid));
    }
    (places.len() < census.copies)
        .then(|| format!("{} of {} copies run, and {taker} could take one", places.len(), census.copies))
}

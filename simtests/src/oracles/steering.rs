//! Checks the final placement against cordons, drains, weights and labels: a part of invariant PLACED of
//! `simtests/README.md`.

use process_hub_core::id::NodeId;
use process_hub_core::spec::ChildSpec;

use super::seen::Census;
use super::truth::{Instance, Truth};

/// The reason why a child should run elsewhere or on more nodes, if any.
///
/// A node is eligible if it is neither cordoned nor draining, has a positive weight and the required labels, and runs
/// no copy yet. While an eligible node exists, no draining node may keep a copy and all wanted copies must run, even if
/// an operator has paused the hub. Guided and custom distributions are exempt.
pub(super) fn misplacement_reason(
    spec: &ChildSpec,
    places: &[&Instance],
    census: &Census,
    truth: &Truth,
) -> Option<String> {
    if truth.bounds.guided || truth.bounds.by_spec || census.locked {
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

    (places.len() < census.wanted_copies)
        .then(|| format!("{} of {} copies run, and {taker} could take one", places.len(), census.wanted_copies))
}

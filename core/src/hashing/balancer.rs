//! The load balancer's arithmetic: it turns load samples into scores, and scores into each node's share of new
//! children. It uses integers, so that every platform gets the same results.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::config::LoadBalancer;
use crate::driver::LoadSample;
use crate::id::NodeId;
use crate::util::small_map::SmallMap;

/// A score in millionths: 0 is idle, 1,000,000 is full.
pub type Score = u32;

/// The score of a fully loaded node.
const FULL_LOAD: u64 = 1_000_000;
/// The score assumed for a node without samples: half load.
const ASSUMED_LOAD: Score = 500_000;
/// The minimum weight with which a node is chosen for new children, however loaded it is: a tenth of an idle node's
/// weight.
const MIN_WEIGHT: i64 = 100_000;

impl LoadSample {
    /// The sample's load score, a weighted sum: CPU 0.4, run queue 0.3 (full at 100), children 0.2 (full at 10,000),
    /// memory 0.1 (full at 1 GiB).
    #[must_use]
    pub fn score(&self) -> Score {
        let part = |value: u64, full: u64, weight: u64| value.min(full) * weight / full;
        let score = part(u64::from(self.cpu_permille), 1_000, 400_000)
            + part(u64::from(self.run_queue), 100, 300_000)
            + part(u64::from(self.children), 10_000, 200_000)
            + part(self.memory_bytes, 1 << 30, 100_000);
        u32::try_from(score.min(FULL_LOAD)).unwrap_or(ASSUMED_LOAD)
    }
}

/// Each node's recent load, and its credit in the weighted round-robin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Balancer {
    /// Scores of each node, newest first.
    history: SmallMap<NodeId, VecDeque<Score>>,
    /// Each node's credit. The node with the most is chosen next.
    credits: SmallMap<NodeId, i64>,
}

impl Balancer {
    /// Records a load sample of a node.
    pub(crate) fn record_sample(&mut self, node: &NodeId, sample: &LoadSample, options: &LoadBalancer) {
        let history = self.history.entry(node.clone()).or_default();
        history.push_front(sample.score());
        history.truncate(options.max_history_size as usize);
    }

    /// Forgets a node.
    pub(crate) fn forget_node(&mut self, node: &NodeId) {
        self.history.remove(node);
        self.credits.remove(node);
    }

    /// The smoothed score of a node: the mean of its samples, older ones counting less and less.
    pub(crate) fn score(&self, node: &NodeId, options: &LoadBalancer) -> Score {
        let Some(history) = self.history.get(node) else { return ASSUMED_LOAD };
        let mut weight = FULL_LOAD;
        let mut sum = 0_u64;
        let mut weights = 0_u64;
        for score in history {
            sum += u64::from(*score) * weight;
            weights += weight;
            weight = weight * u64::from(options.weight_decay_permille) / 1_000;
        }

        sum.checked_div(weights)
            .and_then(|score| u32::try_from(score).ok())
            .unwrap_or(ASSUMED_LOAD)
    }

    /// The scores of these nodes.
    pub(crate) fn scoreboard(&self, nodes: &[NodeId], options: &LoadBalancer) -> Vec<(NodeId, Score)> {
        nodes.iter().map(|node| (node.clone(), self.score(node, options))).collect()
    }

    /// Chooses one of `nodes`, so that over time each is chosen in proportion to its free capacity. This is smooth
    /// weighted round-robin, which keeps each node within one choice of its exact quota, however the choices are
    /// batched.
    pub(crate) fn choose(&mut self, nodes: &[&NodeId], options: &LoadBalancer) -> Option<NodeId> {
        let full = i64::try_from(FULL_LOAD).unwrap_or(i64::MAX);
        let mut total = 0;
        for node in nodes {
            let share = (full - i64::from(self.score(node, options))).max(MIN_WEIGHT);
            total += share;
            *self.credits.entry((*node).clone()).or_default() += share;
        }

        // Ties go to the first node by name.
        let owed = |node: &NodeId| self.credits.get(node).copied().unwrap_or(0);
        let chosen = nodes
            .iter()
            .copied()
            .reduce(|best, node| if owed(node) > owed(best) { node } else { best })?;
        *self.credits.entry(chosen.clone()).or_default() -= total;

        // Clamp the credits, so that credit earned against a different set of candidates does not persist.
        for owed in self.credits.values_mut() {
            *owed = (*owed).clamp(-total, total);
        }

        Some(chosen.clone())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn sample(cpu_permille: u32) -> LoadSample {
        LoadSample { cpu_permille, ..LoadSample::default() }
    }

    #[test]
    fn score_weights_and_caps_each_metric() {
        let full = LoadSample { cpu_permille: 9_999, run_queue: 500, children: 99_999, memory_bytes: u64::MAX };
        assert_eq!(full.score(), 1_000_000);
        let half = LoadSample { cpu_permille: 500, run_queue: 50, children: 5_000, memory_bytes: 1 << 29 };
        assert_eq!(half.score(), 500_000);
        assert_eq!(LoadSample::default().score(), 0);
        assert_eq!(sample(1_000).score(), 400_000);
    }

    #[test]
    fn older_samples_count_less() {
        let options = LoadBalancer { weight_decay_permille: 500, max_history_size: 2, ..LoadBalancer::default() };
        let mut balancer = Balancer::default();
        assert_eq!(balancer.score(&node("a"), &options), ASSUMED_LOAD);

        balancer.record_sample(&node("a"), &sample(1_000), &options);
        balancer.record_sample(&node("a"), &sample(0), &options);
        // The idle sample has weight 1, and the older one (score 0.4) has weight 0.5, so the mean is 0.4 / 3.
        assert_eq!(balancer.score(&node("a"), &options), 133_333);

        balancer.record_sample(&node("a"), &sample(0), &options);
        assert_eq!(balancer.score(&node("a"), &options), 0, "the history keeps only two samples");
    }

    #[test]
    fn balancer_breaks_ties_by_name() {
        let options = LoadBalancer::default();
        let names = ["a", "b", "c"].map(node);
        let refs: Vec<&NodeId> = names.iter().collect();
        let mut balancer = Balancer::default();
        let chosen: Vec<NodeId> = (0..6).filter_map(|_| balancer.choose(&refs, &options)).collect();
        assert_eq!(chosen, ["a", "b", "c", "a", "b", "c"].map(node));

        balancer.record_sample(&names[0], &sample(0), &options);
        balancer.forget_node(&names[0]);
        assert_eq!(balancer.score(&names[0], &options), ASSUMED_LOAD);
    }

    proptest! {
        /// For any scores and any number of choices, the number of times that each node is chosen is within two of its
        /// proportional share.
        #[test]
        fn every_node_gets_its_share(loads in prop::collection::vec(0..2_600_u32, 1..12), choices in 1..600_i64) {
            let options = LoadBalancer::default();
            let mut balancer = Balancer::default();
            let names: Vec<NodeId> = (0..loads.len()).map(|at| node(&alloc::format!("n{at:02}"))).collect();
            for (name, load) in names.iter().zip(&loads) {
                balancer.record_sample(name, &LoadSample { cpu_permille: *load, run_queue: load / 26, ..sample(0) }, &options);
            }

            let refs: Vec<&NodeId> = names.iter().collect();
            let mut counts: SmallMap<NodeId, i64> = SmallMap::new();
            for _ in 0..choices {
                *counts.entry(balancer.choose(&refs, &options).unwrap()).or_default() += 1;
            }

            let share = |name: &NodeId| (1_000_000 - i64::from(balancer.score(name, &options))).max(MIN_WEIGHT);
            let total: i64 = names.iter().map(share).sum();
            for name in &names {
                let got = counts.get(name).copied().unwrap_or(0);
                let quota = choices * share(name) / total;
                prop_assert!((got - quota).abs() <= 2, "{name}: {got} of {quota}");
            }
        }
    }
}

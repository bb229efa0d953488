//! The `Small` profile: three nodes, six children and twelve steps. Few things happen, so they often happen to the same
//! child and in an unlucky order, and a run is cheap.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};

use super::presets::Preset;
use super::{ClientPlan, Conditions, Family, Options, Plan, strategies};
use crate::base::SECOND;
use crate::base::random::{Random, Stream};
use crate::world::NetFaults;
use crate::world::child::ChildFaults;

pub(crate) const NODES: usize = 3;
pub(super) const CHILDREN: usize = 6;
const STEPS: usize = 12;

/// When all children are started. Every node has booted by then.
pub(super) const START_ALL_AT: u64 = 2_100_000;

/// The faults that a step can begin, with their weights.
const FAULTS: [(Family, usize); 18] = [
    (Family::Crash, 6),
    (Family::Silence, 2),
    (Family::Isolate, 6),
    (Family::Partition, 2),
    (Family::CutOneWay, 2),
    (Family::CutBothWays, 2),
    (Family::Disconnect, 2),
    (Family::Pause, 1),
    (Family::Timed, 3),
    (Family::Leave, 3),
    (Family::Blackout, 1),
    (Family::Successor, 2),
    (Family::Receipts, 2),
    (Family::Forget, 2),
    (Family::Reset, 1),
    (Family::Backup, 1),
    (Family::Lag, 4),
    (Family::Hazard, 8),
];

/// Gives the quorum the cluster's true size, so that all its guarantees apply, and makes its fence short.
pub(super) fn shape_hub(hub: &mut HubConfig, nodes: usize) {
    match &mut hub.partition {
        Partition::MajorityQuorum { initial_cluster_size, .. } => {
            *initial_cluster_size = u32::try_from(nodes).unwrap_or(u32::MAX);
        }
        Partition::StaticQuorum { startup_confirm, .. } => *startup_confirm = true,
        _ => {}
    }
    hub.stop_timeout = hub.stop_timeout.min(Duration::from_millis(500));
    hub.recovery_grace = hub.recovery_grace.min(Duration::from_secs(2));
}

impl Plan {
    pub(super) fn small(options: &Options) -> Plan {
        let mut random = Random::new(options.seed, Stream::Small);
        let mut options =
            Options { nodes: options.nodes.or(Some(NODES)), children: options.children.or(Some(CHILDREN)), ..*options };
        let partition = ["majority-quorum", "majority-quorum", "static-quorum", "divergence"][random.below(4)];
        let mut usual = None;
        if options.fixed_strategies().next().is_none() {
            strategies::require_strategy(&mut options.wanted, partition).unwrap_or_default();
            usual = Preset::draw(&mut options);
        }
        let mut plan = Plan::draw_with(&options, None, usual);
        plan.families.retain(|family, _| *family == Family::Save);
        plan.net = NetFaults { jitter: plan.net.jitter, ..NetFaults::default() };
        if random.coin() {
            plan.child_faults = ChildFaults::default();
        }
        let Conditions { send_window: window, max_slice: slice, starts_per_part: part, two_releases, .. } =
            plan.conditions;
        plan.conditions = Conditions {
            send_window: window,
            max_slice: slice,
            starts_per_part: part,
            two_releases: two_releases && random.coin(),
            ..Conditions::default()
        };
        (plan.is_fault_free, plan.restarts_during_faults, plan.heals_during_faults, plan.has_second_hub) =
            (false, true, true, false);
        (plan.initial_hub, plan.late_nodes, plan.follow_up_share, plan.timed_share) = (None, 0, 0, 300_000);
        (plan.long_quiet, plan.ends_early, plan.children) = (false, true, options.children.unwrap_or(CHILDREN));
        plan.client = ClientPlan {
            start_all_at: Some(START_ALL_AT),
            mean_interval: random.log_between(SECOND / 5, 2 * SECOND),
            max_batch: 3,
            request_weights: [3, 1, 4, 1],
            steering_share: 300_000,
            migration_share: 700_000,
            flurry_share: 100_000,
            burst_share: 0,
            ..plan.client
        };
        plan.draw_steps(&mut random);
        plan
    }

    /// The faults that a step of this run can begin, each as often as its weight.
    pub(super) fn small_faults(&self) -> Vec<Family> {
        let faults = FAULTS.into_iter().filter(|(family, _)| self.allows_family(*family));
        faults.flat_map(|(family, weight)| vec![family; weight]).collect()
    }

    /// Draws the times of the steps, which are milliseconds, seconds or a whole takeover apart. Nearly half of them
    /// begin a fault, and each may end earlier ones.
    fn draw_steps(&mut self, random: &mut Random) {
        let faults = self.small_faults();
        let takeover = self.world.bounds.fence.max(4 * SECOND);
        let mut at = START_ALL_AT;
        for _ in 0..STEPS {
            at += match random.below(6) {
                0..=2 => random.log_between(200, 50_000),
                3 | 4 => random.between(SECOND / 5, 2 * SECOND),
                _ => takeover + random.between(0, SECOND),
            };
            self.steps.push((at, random.pick(&faults).filter(|_| random.chance(450_000))));
        }
        self.faults_until = at + SECOND;
    }
}

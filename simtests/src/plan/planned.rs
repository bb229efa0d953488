//! The profiles `Planned` and `Crashes`: a healthy network, correct children, and default timeouts.

use process_hub_core::config::{HubConfig, Migration};

use super::presets::Preset;
use super::profile::Profile;
use super::{ClientPlan, Conditions, Family, Options, Plan, strategies};
use crate::base::SECOND;
use crate::base::names::hub_id;
use crate::base::random::{Random, Stream};
use crate::world::NetFaults;
use crate::world::child::ChildFaults;
use crate::world::contract::MIN_DRAWN_TIMEOUT;

/// The strategies that a run may have, of the kinds of which some promise less. Repeated names are more likely.
const STRATEGIES: [&[&str]; 3] = [
    &["consistent-hashing", "consistent-hashing", "consistent-hashing", "load-balancer"],
    &["cold-handover", "cold-handover", "cold-handover", "hot-handover", "hot-handover", "cold-swap", "hot-swap"],
    &["majority-quorum", "majority-quorum", "divergence", "divergence", "static-quorum"],
];

/// The planned acts, and the further faults of `Crashes`, each with the mean wait between two in seconds.
const ACTS: [(Family, u64); 2] = [(Family::Restart, 2), (Family::Settings, 15)];
const CRASHES: [(Family, u64); 5] =
    [(Family::Crash, 4), (Family::Silence, 15), (Family::Successor, 4), (Family::Disconnect, 2), (Family::Receipts, 1)];

/// When all children are started. The cluster has formed by then.
const START_ALL_AT: u64 = 4 * SECOND;

/// Gives the hub its default timeouts, and its quorum the cluster's true size.
pub(super) fn shape_hub(hub: &mut HubConfig, nodes: usize) {
    super::small::shape_hub(hub, nodes);
    let migration = match &hub.migration {
        Migration::ColdSwap { .. } => Migration::cold_swap(),
        Migration::HotSwap { .. } => Migration::hot_swap(),
        other => other.clone(),
    };
    hub.migration = if hub.migration.hands_over() { migration.with_handover() } else { migration };
    let usual = HubConfig::new(hub_id());
    (hub.lease, hub.stop_timeout, hub.pause_bound) = (usual.lease, usual.stop_timeout, usual.pause_bound);
    (hub.barrier_timeout, hub.recovery_grace) = (usual.barrier_timeout, usual.recovery_grace);
    hub.concurrent_moves = hub.concurrent_moves.max(8);
}

impl Plan {
    pub(super) fn planned(options: &Options) -> Plan {
        let mut random = Random::new(options.seed, Stream::Planned);
        let (nodes, children) = (random.log_between(3, 5) as usize, random.between(4, 12) as usize);
        let nodes = options.nodes.unwrap_or(nodes);
        let mut options = Options { nodes: Some(nodes), ..*options };
        let is_free = options.fixed_strategies().next().is_none();
        if is_free && random.chance(800_000) {
            strategies::require_strategy(&mut options.wanted, "cold-handover").unwrap_or_default();
        }
        let usual = (is_free && random.chance(700_000)).then(|| Preset::draw(&mut options)).flatten();
        for names in STRATEGIES.iter().filter(|_| is_free && usual.is_none()) {
            strategies::require_strategy(&mut options.wanted, names[random.below(names.len())]).unwrap_or_default();
        }
        let mut plan = Plan::draw_with(&options, None, usual);
        let faults = if options.profile == Profile::Crashes { &CRASHES[..] } else { &[] };
        plan.families.retain(|family, _| *family == Family::Save);
        plan.families.extend(ACTS.iter().chain(faults).map(|(family, seconds)| (*family, seconds * SECOND)));
        plan.net = NetFaults { jitter: plan.net.jitter, ..NetFaults::default() };
        let Conditions { max_slice: slice, starts_per_part: part, .. } = plan.conditions;
        (plan.child_faults, plan.conditions) =
            (ChildFaults::default(), Conditions { max_slice: slice, starts_per_part: part, ..Conditions::default() });
        (plan.is_fault_free, plan.restarts_during_faults, plan.heals_during_faults, plan.has_second_hub) =
            (false, true, true, false);
        (plan.initial_hub, plan.mailbox_capacity, plan.lower_boot_rate, plan.follow_up_share, plan.timed_share) =
            (None, None, 0, 0, 300_000);
        (plan.long_quiet, plan.ends_early, plan.children) = (false, true, options.children.unwrap_or(children));
        plan.late_nodes = random.below(nodes.saturating_sub(3) + 1);
        plan.faults_until = options.seconds.unwrap_or(random.between(10, 25)) * SECOND;
        plan.client = ClientPlan {
            start_all_at: Some(START_ALL_AT),
            mean_interval: random.log_between(SECOND / 50, SECOND / 4),
            max_batch: 3,
            request_weights: [3, 1, 24, 6],
            steering_share: 150_000,
            migration_share: 600_000,
            flurry_share: 30_000,
            burst_share: 0,
            min_timeout: MIN_DRAWN_TIMEOUT,
            max_timeout: 2 * MIN_DRAWN_TIMEOUT,
            ..plan.client
        };
        plan
    }
}

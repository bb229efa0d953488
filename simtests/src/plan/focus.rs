//! The focus of a seed. Ten of sixteen seeds exercise one part of the protocol far more often than usual.
//!
//! A run that mixes all kinds of faults seldom reaches rare cases, such as a handed-over state that is refused twice in
//! a row, the third restart within the restart window, or a child that one side of a partition stops while another
//! starts it again.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};

use super::profile::Profile;
use super::{Family, Options, Plan, strategies};
use crate::base::SECOND;
use crate::base::names::hub_id;
use crate::base::random::{Random, Stream};
use crate::world::NetFaults;
use crate::world::child::ChildFaults;
use crate::world::moment::Moment;

/// The part of the protocol that a seed exercises most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Focus {
    /// Children move back and forth with their state.
    Moves,
    /// The cluster splits, heals, and merges the children's state from each side.
    Sides,
    /// Children that fail, and are restarted.
    Restarts,
    /// A few child ids are started and stopped on all sides at once.
    Names,
    /// All machines go down together and restore from their disks.
    Disks,
    /// Replicas, of which one is active.
    Roles,
    /// Partitions that last for minutes.
    Age,
    /// Nodes are cut off while they hold a lease, and others try to take over.
    Leases,
    /// Nodes that leave under a quorum, and whose children take long to end.
    Leavers,
    /// Two majorities, one after the other, that share one node.
    Majorities,
    /// A rolling upgrade: nodes leave and restart one by one, and nothing may be lost.
    Upgrades,
    /// Operators cordon, drain and weigh nodes while others are lost.
    Operators,
    /// Worst-case pauses, clock drift and stop times as the lease of a cut-off node expires.
    Margins,
    /// A node lacks direct links for a long time, so others relay its messages.
    Relays,
    /// Cuts and stalls around every timeout strike a quorum that is otherwise healthy.
    Outages,
    /// Nodes are lost in the middle of a handover, under a quorum.
    Takeovers,
    /// Views change while many children start slowly, and a step examines few.
    Crowds,
}

impl Focus {
    /// Draws the seed's focus, if it has one. Unless the caller fixed a strategy, also adds the strategies that the
    /// focus needs to `options`.
    pub(crate) fn draw(options: &mut Options) -> Option<(Focus, Random)> {
        if !matches!(options.profile, Profile::Swarm | Profile::Permanent | Profile::Hell) {
            return None;
        }
        let mut random = Random::new(options.seed, Stream::Focus);
        // A second draw decides whether `Outages`, `Takeovers` or `Crowds` replaces the focus drawn below, so these
        // three take an equal share of seeds from every other focus.
        let other = Random::new(options.seed, Stream::OtherFocus).below(24);
        let focus = match random.below(16) {
            _ if options.focus.is_some() => options.focus?,
            0..=9 if other < 3 => [Focus::Outages, Focus::Takeovers, Focus::Crowds][other],
            0 => Focus::Moves,
            1 => [Focus::Moves, Focus::Relays][random.below(2)],
            2 => [Focus::Leases, Focus::Margins][random.below(2)],
            3 => Focus::Sides,
            4 => Focus::Restarts,
            5 => Focus::Names,
            6 => Focus::Disks,
            7 if random.chance(800_000) => Focus::Roles,
            7 => Focus::Age,
            8 => Focus::Operators,
            9 => [Focus::Leavers, Focus::Majorities, Focus::Upgrades][random.below(3)],
            _ => return None,
        };
        let needs = match focus {
            Focus::Moves | Focus::Sides | Focus::Upgrades if random.coin() => &["hot-handover"][..],
            Focus::Moves | Focus::Sides | Focus::Upgrades => &["cold-handover"],
            Focus::Roles => &["active-passive"],
            // Prefer cold swap, in which a child's old copy ends before its new copy starts. The check that two sides
            // of a partition never both serve needs it, because copies then never overlap on purpose.
            Focus::Leases | Focus::Leavers | Focus::Majorities => [
                &["static-quorum", "cold-swap"][..],
                &["majority-quorum", "cold-swap"],
                &["static-quorum"],
                &["majority-quorum"],
            ][random.below(if focus == Focus::Leavers { 2 } else { 4 })],
            // Avoid guided placement: no other node would take over a child that its caller mapped to a node.
            Focus::Margins => [
                &["static-quorum", "cold-swap", "consistent-hashing"][..],
                &["majority-quorum", "cold-swap", "consistent-hashing"],
            ][random.below(2)],
            Focus::Operators => [&["load-balancer"][..], &["active-passive"], &["active-active"], &[]][random.below(4)],
            Focus::Outages | Focus::Takeovers => [
                &["majority-quorum", "hot-handover"][..],
                &["majority-quorum", "cold-handover"],
                &["static-quorum", "hot-handover"],
                &["static-quorum", "cold-handover"],
                &["majority-quorum"],
            ][random.below(if focus == Focus::Outages { 5 } else { 4 })],
            Focus::Restarts | Focus::Names | Focus::Disks | Focus::Age | Focus::Relays | Focus::Crowds => &[],
        };
        if options.fixed_strategies().next().is_none() {
            let divergence = (focus == Focus::Sides).then_some("divergence");
            for strategy in needs.iter().copied().chain(divergence) {
                strategies::require_strategy(&mut options.wanted, strategy).unwrap_or_default();
            }
        }
        Some((focus, random))
    }

    /// Whether runs with this focus get no further kinds of faults, because those would keep them from reaching the
    /// cases that the focus is about.
    pub(crate) fn excludes_other_faults(self) -> bool {
        use Focus::{Age, Leavers, Majorities, Margins, Outages, Relays, Upgrades};
        matches!(self, Age | Leavers | Majorities | Margins | Outages | Relays | Upgrades)
    }

    /// Whether this focus misses its cases under the default timeouts.
    pub(super) fn needs_custom_timeouts(self) -> bool {
        matches!(self, Focus::Leases | Focus::Margins)
    }

    /// Adjusts the hub settings that matter for this focus.
    pub(crate) fn shape_hub(self, hub: &mut HubConfig, nodes: usize, random: &mut Random) {
        if self == Focus::Restarts {
            hub.max_restarts = u32::try_from(random.between(1, 6)).unwrap_or(3);
        }
        if self == Focus::Leases && hub.partition.is_leased() {
            // Make the lease longer than the time that it takes to detect a lost node.
            hub.lease = Duration::from_millis(random.between(3_000, 8_000));
        }
        if self == Focus::Margins && hub.partition.is_leased() {
            // Make the lease so short that it expires before a cut-off node detects that its peers are gone. The three
            // durations add up to the wait before a takeover. Each is long enough for the checks to notice if a node
            // leaves it out.
            let mut span = |low, high| Duration::from_millis(random.between(low, high));
            (hub.lease, hub.stop_timeout, hub.pause_bound) =
                (span(1_000, 2_000), span(1_000, 3_000), span(1_000, 2_000));
            hub.clock_drift_ppm = [200, 1_000, 10_000][random.below(3)];
        }
        if self == Focus::Outages && random.coin() {
            let usual = HubConfig::new(hub_id());
            (hub.lease, hub.stop_timeout, hub.pause_bound) = (usual.lease, usual.stop_timeout, usual.pause_bound);
            hub.barrier_timeout = usual.barrier_timeout;
        }
        if matches!(self, Focus::Margins | Focus::Outages | Focus::Takeovers) {
            // The quorum must know the cluster size from the start. Otherwise it guarantees less.
            match &mut hub.partition {
                Partition::MajorityQuorum { initial_cluster_size, .. } => {
                    *initial_cluster_size = u32::try_from(nodes).unwrap_or(u32::MAX);
                }
                Partition::StaticQuorum { startup_confirm, .. } => *startup_confirm = true,
                _ => {}
            }
        }
        if self == Focus::Leavers {
            hub.stop_timeout = Duration::from_millis(random.between(3_000, 6_000));
        }
    }

    /// Adjusts the mix of requests and the fault rates for this focus.
    pub(crate) fn shape_plan(self, plan: &mut Plan, options: &Options, random: &mut Random) {
        // Drop most other faults: they would keep the run from reaching the cases of interest.
        plan.families.retain(|_, _| random.chance(400_000));
        let mut often = |most: u64| {
            if random.coin() { u32::try_from(random.log_between(30_000, most)).unwrap_or(0) } else { 0 }
        };
        let (client, faults) = (&mut plan.client, &mut plan.child_faults);
        match self {
            Focus::Moves => {
                client.steering_share = 300_000 + often(600_000);
                client.migration_share = 800_000;
                client.flurry_share = often(400_000);
                client.request_weights = [2, 1, 10, 3];
                for rate in [
                    &mut faults.state_refused,
                    &mut faults.state_hangs,
                    &mut faults.state_slow,
                    &mut faults.adopt_refused,
                    &mut faults.adopt_hangs,
                    &mut faults.adopt_slow,
                    &mut faults.start_fails,
                    &mut faults.ends_in_error,
                ] {
                    *rate = often(400_000);
                }
                (faults.slow_states, faults.state_stale) = (often(500_000), 500_000);
                if random.chance(400_000) {
                    plan.families.insert(Family::Successor, 3 * SECOND);
                }
            }
            Focus::Sides => {
                client.request_weights = [2, 1, 10, 1];
                plan.families.insert(Family::Partition, 3 * SECOND);
                for rate in [&mut faults.adopt_refused, &mut faults.adopt_hangs, &mut faults.adopt_slow] {
                    *rate = often(400_000);
                }
            }
            Focus::Restarts => {
                client.request_weights = [4, 1, 2, 0];
                (faults.crash_looping, faults.ends_in_error) = (300_000 + often(600_000), often(800_000));
                (faults.start_fails, faults.ends_normally) = (often(500_000), often(300_000));
            }
            Focus::Names => client.request_weights = [5, 5, 1, 0],
            Focus::Disks => {
                client.request_weights = [3, 3, 1, 0];
                (plan.has_disks, plan.disks_lag) = (true, random.coin());
                plan.families.insert(Family::Save, random.log_between(SECOND / 10, 2 * SECOND));
                plan.families.insert(Family::Blackout, random.log_between(2 * SECOND, 10 * SECOND));
            }
            Focus::Roles => {
                (client.request_weights, client.steering_share) = ([4, 1, 1, 0], often(400_000));
                faults.hangs_on_stop = often(800_000);
            }
            Focus::Leases => {
                client.request_weights = [4, 1, 1, 0];
                plan.families.retain(|family, _| *family != Family::Crash);
                if random.coin() {
                    plan.families.insert(Family::CutBothWays, SECOND);
                    plan.families.insert(Family::Partition, 4 * SECOND);
                } else {
                    plan.families.insert(Family::Rotate, 4 * SECOND);
                }
            }
            Focus::Leavers => {
                (client.request_weights, faults.hangs_on_stop) = ([4, 1, 1, 0], 600_000);
                // Drop the other faults and space the leaves out: nodes must leave one at a time, or the quorum is
                // lost.
                plan.families.retain(|family, _| *family == Family::Save);
                plan.families.insert(Family::Leave, 8 * SECOND);
            }
            Focus::Upgrades => {
                client.request_weights = [3, 1, 6, 1];
                plan.families.clear();
                // The new version's encoding may be incompatible with the old one.
                let apart = random.chance(300_000);
                plan.families.insert(if apart { Family::Version } else { Family::Rolling }, 4 * SECOND);
                plan.conditions.seed_nodes = random.below(3);
                if random.coin() {
                    // Without child faults, any failure comes from the upgrade itself.
                    *faults = ChildFaults::default();
                }
            }
            Focus::Majorities => {
                client.request_weights = [4, 1, 1, 0];
                plan.families.retain(|family, _| *family == Family::Save);
                plan.families.insert(Family::Hinge, 4 * SECOND);
            }
            Focus::Operators => {
                (client.request_weights, client.steering_share, client.steers_nodes) =
                    ([3, 1, 2, 0], 300_000 + often(600_000), true);
                plan.families.insert(Family::Crash, random.log_between(SECOND, 10 * SECOND));
            }
            Focus::Margins => {
                client.request_weights = [4, 1, 1, 0];
                *faults = ChildFaults { hangs_on_stop: 900_000, ..ChildFaults::default() };
                plan.families = [(Family::Lease, 2 * SECOND)].into();
                (plan.world.delay, plan.conditions.frame_gap) = (random.log_between(100, 1_000), 0);
                // One clock runs as slow as the drift bound allows, and all others run as fast as it allows.
                let drift = i64::from(plan.world.hub.clock_drift_ppm);
                let slow = random.below(plan.world.clocks.len());
                for (host, clock) in plan.world.clocks.iter_mut().enumerate() {
                    clock.ppm = if host == slow { -drift } else { drift };
                }
            }
            Focus::Relays => {
                (client.request_weights, client.migration_share) = ([4, 3, 6, 1], 800_000);
                client.steering_share = 100_000 + often(400_000);
                plan.families = [(Family::Detour, 2 * SECOND)].into();
                if random.chance(300_000) {
                    let loss = if random.coin() { Family::Crash } else { Family::Silence };
                    plan.families.insert(loss, 15 * SECOND);
                }
                (plan.net.relayed_late, plan.conditions.seed_nodes, plan.conditions.has_timely_relays) = (0, 0, true);
            }
            Focus::Outages => {
                (client.request_weights, client.steering_share, client.flurry_share) = ([3, 1, 6, 1], 0, 0);
                *faults = ChildFaults::default();
                plan.net =
                    NetFaults { jitter: plan.net.jitter, uses_codec: plan.net.uses_codec, ..NetFaults::default() };
                (plan.families, plan.timed_share, plan.late_nodes) = ([(Family::Timed, 2 * SECOND)].into(), 0, 0);
            }
            Focus::Takeovers => {
                (client.request_weights, client.steering_share, client.migration_share) =
                    ([2, 1, 10, 3], 300_000 + often(600_000), 800_000);
                (faults.adopt_slow, faults.state_slow, faults.start_slow) =
                    (often(400_000), often(400_000), often(400_000));
                // Keep the other faults rare, so that the quorum lasts until the next move.
                plan.families.values_mut().for_each(|every| *every = (*every).max(10 * SECOND));
                plan.families.extend([(Family::Timed, 8 * SECOND), (Family::Successor, 2 * SECOND)]);
                plan.target_moment = Some(Moment::Move);
            }
            Focus::Crowds => {
                // Use operator commands: they change the view without waiting for a node's loss to be detected.
                (client.request_weights, client.max_batch) = ([5, 3, 1, 0], 30);
                (client.steering_share, client.steers_nodes) = (often(300_000), true);
                (faults.start_slow, faults.start_hangs) = (400_000 + often(500_000), often(100_000));
                plan.conditions.max_slice = Some(random.between(1, 3) as usize);
                for family in [Family::Crash, Family::Leave, Family::Timed] {
                    plan.families.insert(family, random.log_between(2 * SECOND, 10 * SECOND));
                }
                plan.target_moment = Some(Moment::Start);
            }
            Focus::Age => {
                (plan.heals_during_faults, plan.conditions.seed_nodes) = (false, random.below(3));
                plan.families.retain(|family, _| *family == Family::Crash);
                plan.families.insert(Family::Partition, 20 * SECOND);
            }
        }
        plan.focus = Some(self);
        if self == Focus::Age {
            if options.seconds.is_none() {
                plan.faults_until = random.between(60, 240) * SECOND;
            }
            plan.client.mean_interval = random.log_between(SECOND, 10 * SECOND);
            return;
        }
        // Focused runs are short and have many requests.
        plan.client.mean_interval = random.log_between(SECOND / 50, SECOND / 4);
        let longest = match self {
            Focus::Majorities | Focus::Upgrades | Focus::Margins | Focus::Relays => 80,
            Focus::Outages => 60,
            Focus::Leases | Focus::Leavers | Focus::Takeovers => 25,
            _ => 12,
        };
        let seconds = random.between(if self == Focus::Outages { 25 } else { 5 }, longest);
        if longest > 25 || self == Focus::Crowds {
            plan.client.mean_interval *= 4;
        }
        let most = match self {
            // Enough children for a save to need several parts.
            Focus::Disks if random.coin() => 30,
            Focus::Names | Focus::Disks => 3,
            Focus::Sides if random.coin() => 60,
            Focus::Crowds => 40,
            _ => 12,
        };
        let children = random.between(if self == Focus::Crowds { 10 } else { 1 }, most);
        if options.seconds.is_none() {
            plan.faults_until = seconds * SECOND;
        }
        if options.children.is_none() {
            plan.children = children as usize;
        }
    }
}

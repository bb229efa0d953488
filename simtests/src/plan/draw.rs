//! Turns a seed's point into the setup of a run, and turns off the features that the cluster cannot have.

use std::time::Duration;

use process_hub_core::config::{Distribution, HubConfig, MembershipConfig, Migration, Partition};

use super::decisions::{ClockSetup, Setup, hub_settings};
use super::space::Feature::*;
use super::space::{Group, Point, STRATEGIES};
use super::strategies::{self, Names, RunFacts, Wanted};
use super::{Options, Plan, presets};
use crate::base::names::hub_without_handover;
use crate::base::random::{Random, Stream};
use crate::base::{SECOND, micros, percent};
use crate::oracles::bounds::{Bounds, bounds};
use crate::world::World;
use crate::world::child::ChildFaults;
use crate::world::contract::{Contract, Faults};

/// Under these strategies even planned acts may lock a hub or lose a call.
const LOSSY_STRATEGIES: [&str; 4] = ["dynamic-quorum", "own-rule", "autonomous", "own-migration"];

impl Plan {
    pub(crate) fn draw(options: &Options) -> Plan {
        let seed = options.seed;
        let preset = presets::words(options);
        let mut point = Point::draw(seed, &preset);
        let nodes = [ManyNodes, TwoNodes, Nodes]
            .into_iter()
            .find_map(|it| point.size(it))
            .unwrap_or(1)
            .min(64);
        let children = point.size(ManyChildren).or(point.size(Children)).unwrap_or(1);
        let (hub, strategies) = draw_hub(options, &preset, &mut point, nodes);
        let bounds = bounds(&hub, &MembershipConfig::default(), nodes, 2 * point.get(Delay), SECOND);
        fit(&mut point, &hub, &bounds, nodes);

        let mut random = Random::new(seed, Stream::Cluster);
        let before = point
            .has(Reconfigure)
            .then(|| earlier_hub(&hub, strategies[0], nodes, &mut random))
            .flatten();
        let leased = before
            .iter()
            .chain([&hub])
            .filter(|hub| hub.partition.is_leased() && !point.has(LongStalls));
        let pause_bound = leased.map(|hub| micros(hub.pause_bound)).min();
        // A slow host's delay has no limit.
        point.require(pause_bound.is_none(), &[SlowNode]);
        let keeps_quorum = point.has(KeepsQuorum) || point.faults() <= Faults::Crashes;
        let contract = Contract {
            faults: point.faults(),
            quorum: keeps_quorum && before.is_none() && bounds.quorum > 0,
        };
        let links = (0..nodes).flat_map(|host| (0..nodes).map(move |other| (host, other)));
        let setup = Setup {
            hub: hub_settings(&hub),
            hub_before: before.as_ref().map(hub_settings),
            clocks: (0..nodes).map(|_| draw_clock(&point, &mut random)).collect(),
            delay: point.get(Delay),
            jitter: random.between(0, 1_000_000),
            codec: point.has(Codec),
            aliases: links
                .filter(|(host, other)| point.has(Aliases) && host != other && random.coin())
                .collect(),
            seeds: nodes.min(point.get(SeedNodes) as usize),
            altering: point.has(Altered),
            disks: point.has(Disks),
            disks_lag: point.has(StaleDisks),
            disks_fail: point.has(DiskFails),
            clocks_jump: point.has(ClocksJump),
            overlong: point.has(LongStalls),
            steered: point.has(LastingOrders),
            relays: point.has(Relays),
            two_releases: point.has(TwoReleases),
            mailbox: point.size(Mailbox),
            mail: super::mail::draw_setup(&point, &mut random),
            neighbour: point.has(SecondHub),
            window: point.size(SmallWindow),
            // As with the real limits, one slice of a listing must fit into the window.
            slice: point
                .size(SmallSlice)
                .or(point.size(SmallWindow).map(|it| it / 64).filter(|it| *it < children)),
            part: point.size(SlowDisks),
            apart: point.get(FrameGap),
            insider: point.has(Insider).then(|| random.below(nodes)),
            prompt: false,
            calm: point.has(Calm),
            faults_until: point.get(Seconds).max(1) * SECOND,
            long_quiet: point.has(LongRest),
            calm_span: point.has(CalmSpan),
            brief: !point.has(LongRest),
            drill: options.drill.or_else(|| super::drill::draw(&point, &hub, &bounds, &mut random)),
            // Without a signature, the quorum's checks stay on until an act breaks their conditions.
            contract: (contract.faults < Faults::Any || contract.quorum).then_some(contract),
            #[cfg(feature = "sabotage")]
            sabotage: options.sabotage.map(|defect| format!("{defect:?}")),
            ..Setup::plain(seed, nodes)
        };
        // The numbers below 2,000 are left to the children of trials.
        let first_child = if point.has(Names) {
            2 * random.log_between(1_000, 1 << 30) as usize
        } else {
            0
        };
        let mapped = if bounds.guided { hub.redundancy.copies(nodes) } else { 0 };
        Plan {
            point,
            setup,
            strategies,
            bounds,
            pause_bound,
            children,
            first_child,
            mapped,
            branch: options.branch,
        }
    }

    /// Gives the world the rates of the mishaps.
    pub(crate) fn set_rates(&self, world: &mut World) {
        let rate = |feature| self.point.rate(feature);
        let net = &mut world.net_faults;
        net.relayed_twice = rate(RelayedTwice);
        net.relayed_late = rate(RelayedLate);
        net.corrupted = rate(Corrupted);
        net.misdelivered = rate(Misdelivered);
        net.acknowledged_late = rate(AckLate);

        net.timer_twice = rate(TimerTwice);
        world.disk_failure_rate = rate(DiskFails);
        world.child_faults = ChildFaults {
            start_fails: rate(StartFails),
            start_slow: rate(StartSlow),
            start_hangs: rate(StartHangs),
            serving_fails: rate(ServingFails),
            ends_in_error: rate(Fails),
            crash_looping: rate(KeepsFailing),
            ends_normally: rate(Finishes),
            hangs_on_stop: rate(StopHangs),
            call_fails: rate(CallFails),
            altered: rate(Altered),
            altered_badly: rate(Altered),
            alter_lost: rate(Altered) / 16,
            state_refused: rate(StateRefused),
            state_hangs: rate(StateHangs),
            state_slow: rate(StateSlow),
            state_big: rate(StateBig),
            slow_states: rate(StateSlow) / 2,
            state_stale: if self.point.has(StateSlow) { percent(50) } else { 0 },
            serving_time: 0,
            lacks_merge: false,
            state_len: 0,
            adopt_refused: rate(StateRefused),
            adopt_hangs: rate(StateHangs),
            adopt_slow: rate(StateSlow),
            hook_requests: rate(HookAsks),
            event_delayed: rate(ToldLate),
            watched: rate(Watched),
            idles: rate(Idles),
        };
    }
}

/// The dependencies between features.
fn fit(point: &mut Point, hub: &HubConfig, bounds: &Bounds, nodes: usize) {
    point.require(!point.has(Calm), &[Chain, Relapse, Reconfigure, SmallWindow, FrameGap, ClocksJump]);
    point.require(point.has(Disks), &[StaleDisks, SlowDisks, Reconfigure, Backup, StallDisk, DiskFails]);
    point.require(bounds.hands_over, &[Handover, StateBig, StateSlow, StateRefused, StateHangs]);
    point.require(bounds.lease > 0, &[Lease, Reset]);
    point.require(bounds.mutex, &[LongStalls]);
    point.require(matches!(hub.distribution, Distribution::CentralizedLoadBalancer(_)), &[Leader]);

    // Callers name as many nodes as a guided child has copies.
    point.require(!bounds.guided, &[Reconfigure]);
    point.require(!point.has(Reconfigure) && !point.has(SecondHub), &[Settings]);
    point.require(!point.has(Relays), &[RelayedLate, SeedNodes]);

    // A forgotten node is found again only through join addresses, and only a forget in every hub frees a name.
    point.require(!point.has(SeedNodes) && !point.has(SecondHub), &[Forget, Shrinks]);
    point.require(point.has(Chain) && !point.has(Numbered) && bounds.lease > 0, &[Shrinks]);

    // A drill needs one release and one hub, and restarts any node.
    let hinders_drills = [SecondHub, TwoReleases, SeedNodes, Reconfigure, Relays, Permanent];
    point.require(!hinders_drills.into_iter().any(|it| point.has(it)), &[Drilled, CallbackOutage]);
    point.require(bounds.hands_over, &[ServingFails]);

    let spare = if point.faults() <= Faults::Crashes {
        nodes.saturating_sub(3)
    } else {
        nodes / 2
    };
    point.set(LateNodes, point.get(LateNodes).min(spare as u64));

    // A contract or a condition brings the fault that it is about.
    let is_idle = point.has(Variety) && !point.rows().any(|row| row.group == Group::Fault);
    for (cause, fault) in [(Planned, Restart), (Crashes, Crash), (LongStalls, Stall), (Relays, Mesh)] {
        if (point.has(cause) || is_idle && fault == Crash) && !point.has(Calm) {
            point.set(fault, point.get(fault).max(6));
        }
    }
}

fn draw_clock(point: &Point, random: &mut Random) -> ClockSetup {
    let drift = point
        .get(WorstDrift)
        .max(point.get(Drift) * random.between(0, 200))
        .cast_signed();
    ClockSetup {
        offset: random.log_between(1, 1 << 40),
        ppm: if random.coin() { drift } else { -drift },
    }
}

/// The strategies that the caller has chosen, and as many of the preset's as go with those.
fn wanted_strategies(options: &Options, preset: &str, point: &mut Point) -> Wanted {
    let add = |options: Options, name: &str| {
        let keeps_all = |new: &Options| options.fixed_strategies().all(|old| new.wanted.contains(&Some(old)));
        options.with(name).ok().filter(keeps_all).unwrap_or(options)
    };
    let mut options = preset.split_whitespace().fold(*options, add);
    point.require(!point.has(Defaults) && options.wanted == Wanted::default(), &[Chart]);

    if point.has(Chart) {
        options = ["majority-quorum", "cold-handover"].into_iter().fold(options, add);
        point.set(Disks, 1_000);
    }

    if point.has(Chart) || point.has(Defaults) {
        options = STRATEGIES.iter().map(|kind| kind[0].0).fold(options, add);
        point.set(UsualTimeouts, 1);
    }

    options.wanted
}

fn draw_hub(options: &Options, preset: &str, point: &mut Point, nodes: usize) -> (HubConfig, Names) {
    let usual = hub_without_handover();
    let is_healthy = point.faults() <= Faults::Crashes;
    let mut hub = usual.clone();
    let wanted = wanted_strategies(options, preset, point);

    let mut random = Random::new(options.seed, Stream::Hub);
    let mut sync_interval = random.millis(300, 5_000).max(Duration::from_millis(point.get(RareRepair)));
    if point.has(UsualTimeouts) {
        sync_interval = usual.synchronization.sync_interval();
    }

    let facts = RunFacts { nodes, sync_interval, excluded: if is_healthy { &LOSSY_STRATEGIES } else { &[] } };
    let names = strategies::draw(&mut hub, options.seed, &wanted, facts)
        .unwrap_or_else(|error| unreachable!("`Options::with` has checked the strategies: {error}"));

    if is_healthy || point.has(UsualTimeouts) {
        hub.lease = usual.lease;
        hub.pause_bound = usual.pause_bound;
        hub.concurrent_moves = usual.concurrent_moves;

        let migration = match &hub.migration {
            Migration::ColdSwap { .. } => Migration::cold_swap(),
            Migration::HotSwap { .. } => Migration::hot_swap(),
            other => other.clone(),
        };
        hub.migration = if hub.migration.hands_over() {
            migration
        } else {
            migration.without_handover()
        };

        match &mut hub.partition {
            Partition::MajorityQuorum { initial_cluster_size, track_max_size } => {
                *initial_cluster_size = nodes as u32;
                *track_max_size = true;
            }
            Partition::StaticQuorum { startup_confirm, .. } => *startup_confirm = true,
            _ => {}
        }
    } else {
        hub.stop_timeout = random.millis(100, 2_000);
        hub.barrier_timeout = random.millis(500, 5_000);
        hub.restart_window = random.millis(500, 4_000);
        hub.restart_backoff = random.millis(1, 200);
        hub.max_restarts = random.log_between(1, 100) as u32;
        hub.past_lives = random.log_between(1, 7) as u32;
        hub.recovery_grace = random.millis(100, 5_000);
    }

    hub.clock_drift_ppm = point.size(WorstDrift).map_or(hub.clock_drift_ppm, |ppm| ppm as u32);
    (hub, names)
}

/// Other strategies for the time before all nodes restart. The callers depend on the distribution, so that one stays.
fn earlier_hub(hub: &HubConfig, distribution: &'static str, nodes: usize, random: &mut Random) -> Option<HubConfig> {
    let mut before = hub.clone();
    let wanted = [Some(distribution), None, None, None, None];
    strategies::draw(&mut before, random.next_u64(), &wanted, RunFacts::of(hub, nodes))
        .ok()
        .map(|_| before)
}

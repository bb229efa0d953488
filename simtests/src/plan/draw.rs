//! Draws the plan of a simulated run from a random seed. Keep the order of the draws from each random stream: changing
//! it changes every seed's run.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::config::{Distribution, HubConfig, MembershipConfig, Synchronization};

use super::focus::Focus;
use super::presets::Preset;
use super::profile::Profile;
use super::strategies::{self, Names, RunFacts, Wanted};
use super::{ClientPlan, Conditions, Family, Options, Plan, node_configs};
use crate::base::SECOND;
use crate::base::names::hub_id;
use crate::base::random::{Random, Stream};
use crate::oracles::bounds::{Bounds, bounds};
use crate::world::child::ChildFaults;
use crate::world::contract::{Contract, Faults};
use crate::world::host::Clock;
use crate::world::{NetFaults, WorldConfig};

/// The share of faults that are timed to hit a protocol step, such as a handover, in millionths.
const TIMED_SHARE: u32 = 200_000;

/// In profiles that save time by sampling, only one seed in this many waits for the whole time allowed for convergence
/// and then checks that the cluster stays idle. The others move on once the nodes have agreed for an eighth of that
/// time.
const QUIET_ONE_IN: u64 = 20;

/// The upper limit on the anti-entropy interval (the time between registry comparisons) in seeds that lengthen it.
const MAX_SYNC_INTERVAL: Duration = Duration::from_secs(30);

/// The probability, in millionths, that a cluster with disks restarts with other hub settings. `RECONFIGURED_DISKS`
/// applies instead under `Focus::Disks`.
const RECONFIGURED_SHARE: u32 = 60_000;
const RECONFIGURED_DISKS: u32 = 300_000;

impl Plan {
    /// Draws the plan of a seed.
    pub(crate) fn draw(options: &Options) -> Plan {
        let mut plan = match options.profile {
            Profile::Production => Plan::production(options),
            Profile::Small => Plan::small(options),
            Profile::Planned | Profile::Crashes => Plan::planned(options),
            Profile::Chain => return Plan::short_chain(options),
            Profile::LongChain => return Plan::long_chain(options),
            Profile::Script => return Plan::script(options),
            _ => Plan::swarm(options),
        };
        plan.draw_contract(options.profile);
        plan.draw_mail();
        plan
    }

    fn swarm(options: &Options) -> Plan {
        let mut options = *options;
        if options.profile == Profile::Insider {
            // Use no quorum with a malicious member: it could inflate the cluster size, and so lock the hub until an
            // operator resets the size.
            strategies::require_strategy(&mut options.wanted, "divergence").unwrap_or_default();
        }
        let is_fixed = options.fixed_strategies().next().is_some();
        let focus = Focus::draw(&mut options);
        let is_free = !is_fixed && focus.as_ref().is_none_or(|(focus, _)| !focus.needs_custom_timeouts());
        let usual = is_free.then(|| Preset::draw(&mut options)).flatten();
        let mut plan = Plan::draw_with(&options, focus, usual);
        if options.profile.draws_strategies() && !is_fixed {
            plan.draw_settings();
        }
        plan.draw_drill(&options);
        plan.draw_operations();
        plan.draw_hazards();
        plan
    }

    pub(super) fn draw_with(options: &Options, mut focus: Option<(Focus, Random)>, usual: Option<Preset>) -> Plan {
        let mut random = Random::new(options.seed, Stream::Cluster);
        let nodes = random.between(3, 7) as usize;
        let children = random.log_between(1, 60) as usize;
        let seconds = random.log_between(5, 40);
        let nodes = options.nodes.unwrap_or(nodes).clamp(1, 64);
        let children = options.children.unwrap_or(children).max(1);
        let seconds = options.seconds.unwrap_or(seconds).max(1);
        let (mut hub, strategies) = draw_hub(&mut random, options, nodes);
        if let Some((focus, random)) = &mut focus {
            focus.shape_hub(&mut hub, nodes, random);
        }
        match options.profile {
            Profile::Small => super::small::shape_hub(&mut hub, nodes),
            Profile::Planned | Profile::Crashes => super::planned::shape_hub(&mut hub, nodes),
            _ => {}
        }
        hub = usual.map_or(hub, |usual| usual.hub(nodes));
        #[cfg(feature = "sabotage")]
        {
            hub.sabotage = options.sabotage;
        }
        let membership = MembershipConfig::default();
        let delay = random.log_between(100, 10_000);
        let jitter = random.between(0, 1_000_000);
        let dial_timeout = 1_000_000;
        let bounds = bounds(&hub, &membership, nodes, delay + delay * jitter / SECOND, dial_timeout);
        let drifts = random.coin();
        let clocks = (0..nodes).map(|_| Clock {
            offset: random.log_between(1, 1 << 40),
            ppm: if drifts { i64::try_from(random.between(0, 400)).unwrap_or(0) - 200 } else { 0 },
        });
        let clocks = clocks.collect();
        let nodes = node_configs(nodes, &membership);
        let calm = random.chance(80_000) || options.profile == Profile::Calm;
        let world =
            WorldConfig { seed: options.seed, nodes, clocks, hub, delay, dial_timeout, bounds, reconfigured: None };
        let mut plan = Plan {
            world,
            strategies,
            focus: None,
            contract: Contract { faults: Faults::Any, quorum: false },
            quiet_phases: Vec::new(),
            children,
            faults_until: seconds * SECOND,
            net: NetFaults { jitter, uses_codec: random.chance(300_000), ..NetFaults::default() },
            child_faults: ChildFaults::default(),
            families: BTreeMap::new(),
            steps: Vec::new(),
            script: Vec::new(),
            lost_hosts: Vec::new(),
            branch: options.branch,
            timed_share: 0,
            target_moment: None,
            follow_up_share: 0,
            drill: None,
            restarts_during_faults: true,
            heals_during_faults: true,
            is_fault_free: calm,
            has_permanent_losses: options.profile == Profile::Permanent,
            converges: options.profile != Profile::Hell,
            long_quiet: !options.profile.samples_quiet() || options.seed.is_multiple_of(QUIET_ONE_IN),
            ends_early: options.profile.samples_quiet() && !options.seed.is_multiple_of(QUIET_ONE_IN),
            aliases: Vec::new(),
            lower_boot_rate: 0,
            has_disks: false,
            disks_lag: false,
            mailbox_capacity: None,
            mail: Default::default(),
            has_second_hub: false,
            insider: None,
            late_nodes: 0,
            conditions: Conditions::default(),
            initial_hub: None,
            client: draw_client(&mut random, &bounds),
        };
        let mut steering = Random::new(options.seed, Stream::Steering);
        if steering.chance(333_333) {
            plan.client.steering_share = u32::try_from(steering.log_between(20_000, 300_000)).unwrap_or(0);
        }
        if options.profile == Profile::Insider {
            plan.insider = Some(Random::new(options.seed, Stream::Insider).below(plan.world.nodes.len()));
        }
        if !calm {
            plan.draw_faults(&mut random, options.profile);
        }
        plan.draw_aliases(&mut random);
        if let Some((focus, random)) = focus.as_mut().filter(|_| !calm) {
            focus.shape_plan(&mut plan, options, random);
        }
        match usual {
            Some(Preset::Chart) => {
                plan.has_disks = true;
                plan.families.entry(Family::Save).or_insert(SECOND);
            }
            Some(Preset::Defaults) => {}
            None => plan.draw_initial_hub(options.profile),
        }
        if options.profile.draws_strategies() {
            plan.draw_overlong_stalls(options.seconds);
            plan.draw_lasting_steering();
        }
        plan.draw_releases();
        plan.draw_lost_acks();
        plan.draw_outages();
        plan
    }

    /// Draws the plan of the `Production` profile: five nodes with default settings, a hundred children, and a typical
    /// month's faults compressed into one minute.
    fn production(options: &Options) -> Plan {
        let (nodes, children) = (options.nodes.or(Some(5)), options.children.or(Some(100)));
        let fixed = Options { nodes, children, seconds: options.seconds.or(Some(60)), ..*options };
        let wanted = strategies::with_defaults(&options.wanted);
        let mut plan = Plan::draw_with(&Options { profile: Profile::Swarm, wanted, ..fixed }, None, None);
        plan.is_fault_free = false;
        let usual = HubConfig::new(hub_id());
        let hub = &mut plan.world.hub;
        (hub.stop_timeout, hub.barrier_timeout) = (usual.stop_timeout, usual.barrier_timeout);
        (hub.restart_window, hub.max_restarts) = (usual.restart_window, usual.max_restarts);
        (hub.restart_backoff, hub.recovery_grace) = (usual.restart_backoff, usual.recovery_grace);
        (hub.concurrent_moves, hub.past_lives) = (usual.concurrent_moves, usual.past_lives);
        if matches!(hub.synchronization, Synchronization::PubSub { .. }) {
            hub.synchronization = usual.synchronization;
        }
        (plan.mailbox_capacity, plan.late_nodes, plan.has_second_hub, plan.has_disks, plan.disks_lag) =
            (None, 0, false, false, false);
        (plan.world.delay, plan.net) = (1_000, NetFaults { jitter: 500_000, ..NetFaults::default() });
        plan.child_faults = ChildFaults { ends_in_error: 10_000, start_slow: 10_000, ..ChildFaults::default() };
        let monthly = [
            (Family::Crash, 30),
            (Family::Leave, 15),
            (Family::Pause, 20),
            (Family::Partition, 40),
            (Family::Rolling, 40),
        ];
        plan.families = monthly.into_iter().map(|(family, seconds)| (family, seconds * SECOND)).collect();
        (plan.restarts_during_faults, plan.heals_during_faults, plan.lower_boot_rate, plan.timed_share) =
            (true, true, 0, TIMED_SHARE);
        plan.follow_up_share = 0;
        plan.client = ClientPlan {
            mean_interval: SECOND / 10,
            max_batch: 10,
            request_weights: [4, 2, 10, 2],
            steering_share: 0,
            flurry_share: 0,
            burst_share: 0,
            ..plan.client
        };
        plan.aliases.clear();
        (plan.conditions, plan.initial_hub) = (Conditions::default(), None);
        (plan.long_quiet, plan.ends_early) = (true, false);
        plan
    }

    fn draw_faults(&mut self, random: &mut Random, profile: Profile) {
        let hell = profile == Profile::Hell;
        // Vary how much more often faults strike under `Hell`, so that some seeds leave time for a cluster to form. If
        // nodes are always down, nothing is tested.
        let hotter = if hell { 1 << random.between(0, 3) } else { 1 };
        for family in Family::ALL {
            let (on, every) = (random.coin(), random.log_between(SECOND / 2, 30 * SECOND));
            if hell {
                self.families.insert(family, every / hotter);
            } else if on {
                self.families.insert(family, every);
            }
        }
        // In some seeds, crashes and cuts last until the faults are over.
        (self.restarts_during_faults, self.heals_during_faults) = (!random.chance(100_000), !random.chance(100_000));
        self.timed_share = TIMED_SHARE;
        let mut rate = |most: u32| {
            let (on, rate) = (random.coin(), random.log_between(1_000, u64::from(most)));
            if on || hell { u32::try_from(rate).unwrap_or(most) } else { 0 }
        };
        self.net.relayed_twice = rate(300_000);
        self.net.relayed_late = rate(300_000);
        self.child_faults.start_fails = rate(300_000);
        self.child_faults.start_slow = rate(300_000);
        self.child_faults.ends_in_error = rate(300_000);
        self.child_faults.ends_normally = rate(100_000);
        self.child_faults.hangs_on_stop = rate(300_000);
        self.child_faults.call_fails = rate(100_000);
        self.lower_boot_rate = rate(500_000);
        if self.world.bounds.hands_over {
            self.child_faults.state_refused = rate(200_000);
            self.child_faults.state_hangs = rate(50_000);
            self.child_faults.state_slow = rate(200_000);
            self.child_faults.state_big = rate(200_000);
            self.child_faults.adopt_refused = rate(100_000);
            self.child_faults.adopt_hangs = rate(50_000);
        }
        let (altered, lost) = (rate(500_000), rate(20_000));
        if altered > 0 {
            self.child_faults.altered = altered;
            self.child_faults.alter_lost = lost;
        }
        let mut random = Random::new(self.world.seed, Stream::Corruption);
        let mut rate = |most: u32| {
            let (on, rate) = (random.coin(), random.log_between(100, u64::from(most)));
            if on || hell { u32::try_from(rate).unwrap_or(most) } else { 0 }
        };
        self.net.corrupted = rate(5_000);
        self.net.timer_twice = rate(100_000);
        self.has_disks = random.coin();
        let mut random = Random::new(self.world.seed, Stream::Hosts);
        self.disks_lag = random.coin() && self.has_disks;
        self.mailbox_capacity = random.chance(300_000).then(|| random.log_between(1, 64) as usize);
        if self.world.bounds.hands_over && random.coin() {
            self.child_faults.adopt_slow = u32::try_from(random.log_between(30_000, 500_000)).unwrap_or(0);
        }
        // Some nodes join for the first time in the middle of the run.
        let late = if random.chance(250_000) { self.world.nodes.len() / 2 } else { 0 };
        self.late_nodes = random.between(0, late as u64) as usize;
        self.has_second_hub = random.chance(100_000) && self.insider.is_none();
        for family in Family::COMPOUND {
            let (on, every) = (random.chance(200_000), random.log_between(SECOND, 30 * SECOND));
            if on || hell {
                self.families.insert(family, every);
            }
        }
        if self.has_disks {
            self.families.insert(Family::Save, random.log_between(SECOND / 10, 5 * SECOND));
        }
        if random.chance(200_000) {
            self.child_faults.crash_looping = u32::try_from(random.log_between(30_000, 500_000)).unwrap_or(0);
        }
        self.draw_conditions(hell);
        self.draw_part_sizes(hell);
    }

    /// In some seeds, nodes dial others at an alias instead of their advertised address.
    fn draw_aliases(&mut self, random: &mut Random) {
        let share = if random.chance(300_000) { 500_000 } else { 0 };
        let nodes = self.world.nodes.len();
        let pairs = (0..nodes).flat_map(|host| (0..nodes).map(move |other| (host, other)));
        self.aliases = pairs.filter(|(host, other)| host != other && random.chance(share)).collect();
    }

    /// Draws slow and misdirected deliveries, failing disks and clocks, incompatible encodings, and a small limit on
    /// the children that one step examines.
    fn draw_conditions(&mut self, hell: bool) {
        let mut random = Random::new(self.world.seed, Stream::Monitors);
        if random.chance(400_000) || hell {
            let mut rate = |low, high| u32::try_from(random.log_between(low, high)).unwrap_or(0);
            (self.child_faults.watched, self.child_faults.idles) = (rate(30_000, 500_000), rate(3_000, 200_000));
        }
        let mut random = Random::new(self.world.seed, Stream::Delivery);
        let mut rate = |share: u32, low: u64, high: u64| {
            let (on, rate) = (random.chance(share), random.log_between(low, high));
            if on || hell { rate } else { 0 }
        };
        let small = |rate| u32::try_from(rate).unwrap_or(0);
        self.net.misdelivered = small(rate(300_000, 1_000, 20_000));
        self.net.acknowledged_late = small(rate(200_000, 10_000, 900_000));
        self.child_faults.hook_requests = small(rate(300_000, 1_000, 30_000));
        self.conditions.frame_gap = rate(200_000, 10, 2_000);
        self.child_faults.event_delayed = small(rate(300_000, 3_000, 300_000));
        self.child_faults.state_stale = small(rate(500_000, 100_000, 1_000_000));
        self.child_faults.slow_states = small(rate(200_000, 30_000, 500_000));
        self.client.flurry_share = small(rate(500_000, 5_000, 300_000));
        self.conditions.send_window = random.chance(200_000).then(|| random.log_between(4 << 10, 64 << 10) as usize);
        if random.chance(250_000) && self.insider.is_none() {
            self.conditions.seed_nodes = random.between(1, 2) as usize;
        }
        let mut random = Random::new(self.world.seed, Stream::Failures);
        let mut rate = |share: u32, low: u64, high: u64| {
            let (on, rate) = (random.chance(share), random.log_between(low, high));
            u32::try_from(if on || hell { rate } else { 0 }).unwrap_or(0)
        };
        self.conditions.disk_failure_rate = rate(300_000, 100_000, 1_000_000);
        self.child_faults.altered_badly = rate(500_000, 100_000, 500_000);
        self.child_faults.start_hangs = rate(300_000, 1_000, 100_000);
        self.conditions.clocks_jump = random.chance(200_000);
        if random.chance(60_000) {
            // Multiply the corruption rate in only a few seeds, because at the higher rate most links soon break.
            self.net.corrupted *= 10;
        }
        // In some seeds, nodes restart with incompatible wire encodings.
        let mut random = Random::new(self.world.seed, Stream::Versions);
        let (on, every) = (random.chance(200_000), random.log_between(SECOND, 30 * SECOND));
        if on || hell {
            self.families.insert(Family::Version, every);
        }
        // In some seeds, a node examines only a few children in each step.
        let mut random = Random::new(self.world.seed, Stream::Slices);
        self.conditions.max_slice = random.chance(200_000).then(|| random.log_between(1, 16) as usize);
        if self.conditions.max_slice.is_some() && random.chance(100_000) {
            // Use many children, so that the limit per step is small in comparison.
            self.children = self.children.max(random.log_between(300, 600) as usize);
            self.client.max_batch = self.children / 2;
        }
    }

    /// In some seeds, processes stall for so long that other nodes take over their children.
    fn draw_overlong_stalls(&mut self, seconds: Option<u64>) {
        let mut random = Random::new(self.world.seed, Stream::OverlongStalls);
        if self.world.bounds.mutex && !self.is_fault_free && random.chance(100_000) {
            self.conditions.has_overlong_stalls = true;
            // Drop all other faults: with them there would seldom be a quorum.
            self.families = [(Family::Pause, random.log_between(5 * SECOND, 15 * SECOND))].into();
            if seconds.is_none() {
                self.faults_until = random.log_between(20 * SECOND, 60 * SECOND);
            }
        }
    }

    /// Draws whether operators' commands (cordon, drain, pause) stay in effect after the faults end, which is likelier
    /// in seeds with operator requests. Also draws whether the load balancer's leader crashes occasionally.
    fn draw_lasting_steering(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::LastingSteering);
        let share = if self.client.steering_share > 0 { 300_000 } else { 60_000 };
        self.conditions.has_lasting_steering = self.converges && self.insider.is_none() && random.chance(share);
        let is_balanced = matches!(self.world.hub.distribution, Distribution::CentralizedLoadBalancer(_));
        if is_balanced && !self.is_fault_free && !self.conditions.has_overlong_stalls && random.coin() {
            self.families.insert(Family::Leader, random.log_between(2 * SECOND, 20 * SECOND));
        }
    }

    /// Draws whether the run mixes two releases, and whether some nodes temporarily have other child types. Each
    /// happens in half of all seeds. Seeds that deliberately have few faults never change child types, so the
    /// probability for the remaining seeds is above one half.
    fn draw_releases(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::Releases);
        self.conditions.two_releases = random.coin() && self.focus != Some(Focus::Outages);
        let keeps_to_few = self.is_fault_free || self.conditions.has_overlong_stalls || self.families.len() < 3;
        if !keeps_to_few && random.chance(700_000) {
            self.families.insert(Family::Types, random.log_between(3 * SECOND, 20 * SECOND));
        }
    }

    /// In half of the seeds the shared settings change while the hub runs.
    fn draw_settings(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::SettingChanges);
        let is_free = self.initial_hub.is_none() && !self.has_second_hub && !self.is_fault_free;
        let is_free = is_free && self.focus != Some(Focus::Outages);
        if is_free && random.chance(640_000) {
            self.families.insert(Family::Settings, random.log_between(SECOND, 15 * SECOND));
        }
    }

    /// In a few seeds, all nodes restart with other strategies and read disks that were written under the old
    /// strategies. The distribution strategy never changes, because it determines whether callers must name the nodes
    /// for each child.
    fn draw_initial_hub(&mut self, profile: Profile) {
        let mut random = Random::new(self.world.seed, Stream::InitialHub);
        let share = if self.focus == Some(Focus::Disks) { RECONFIGURED_DISKS } else { RECONFIGURED_SHARE };
        if !self.has_disks || !profile.draws_strategies() || !random.chance(share) {
            return;
        }
        let (hub, mut wanted) = (&self.world.hub, Wanted::default());
        let frame = RunFacts { nodes: self.world.nodes.len(), sync_interval: hub.synchronization.sync_interval() };
        let mut before = hub.clone();
        let placed = strategies::require_strategy(&mut wanted, self.strategies[0]);
        if placed.and_then(|()| strategies::draw(&mut before, random.next_u64(), &wanted, frame)).is_ok() {
            self.initial_hub = Some(before).filter(|_| hub.distribution != Distribution::Guided);
        }
    }

    /// Enables lost handover answers in a third of the seeds with handover, unless the seed focuses on other faults.
    fn draw_lost_acks(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::HandoverAcks);
        let fits = matches!(self.focus, None | Some(Focus::Moves | Focus::Sides | Focus::Takeovers))
            && !self.is_fault_free
            && !self.conditions.has_overlong_stalls;
        // Under `Focus::Sides`, arm the fault very often. States are merged in one short burst after a partition heals,
        // and the fault must already be armed by then.
        if fits && self.focus == Some(Focus::Sides) && random.chance(700_000) {
            self.families.insert(Family::Receipts, SECOND / 10);
        } else if fits && self.world.bounds.hands_over && random.chance(333_333) {
            self.families.insert(Family::Receipts, random.log_between(SECOND / 5, 3 * SECOND));
        }
    }

    /// Draws outages that last about as long as a timeout, follow-up faults, and failing name servers. Does
    /// nothing in seeds that deliberately have few faults.
    fn draw_outages(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::Outages);
        if self.is_fault_free
            || self.conditions.has_overlong_stalls
            || self.focus.is_some_and(Focus::excludes_other_faults)
        {
            return;
        }
        if random.chance(250_000) {
            self.families.entry(Family::Timed).or_insert(random.log_between(2 * SECOND, 20 * SECOND));
        }
        if random.chance(333_333) {
            self.follow_up_share = u32::try_from(random.between(100_000, 400_000)).unwrap_or(0);
        }
        if random.chance(120_000) {
            self.families.insert(Family::LookUps, random.log_between(3 * SECOND, 20 * SECOND));
        }
    }

    /// Draws the sizes of the parts in which large transfers and saves are split, and how often a node is lost between
    /// two parts.
    fn draw_part_sizes(&mut self, hell: bool) {
        let mut random = Random::new(self.world.seed, Stream::Parts);
        self.conditions.starts_per_part = random.chance(800_000).then(|| random.log_between(1, 4) as usize);
        let (on, every) = (random.chance(250_000), random.log_between(SECOND / 2, 5 * SECOND));
        if !on && !hell {
            return;
        }
        self.families.insert(Family::Midway, every);
        // Work is split into parts only if it exceeds the send window or the limit per step, so make those small.
        let (window, slice) = (random.log_between(4 << 10, 16 << 10), random.log_between(1, 16));
        let which = random.below(3);
        if which != 0 {
            self.conditions.send_window.get_or_insert(window as usize);
        }
        if which != 1 {
            self.conditions.max_slice.get_or_insert(slice as usize);
        }
    }
}

/// Draws the hub's configuration: one strategy of each kind (distribution, migration and so on), chosen independently,
/// and the general timeouts and limits.
fn draw_hub(random: &mut Random, options: &Options, nodes: usize) -> (HubConfig, Names) {
    let mut span = |low: u64, high: u64| Duration::from_millis(random.log_between(low, high));
    let mut hub = HubConfig::new(hub_id());
    let frame = RunFacts { nodes, sync_interval: sync_interval(options.seed, options.profile, span(300, 5_000)) };
    let names = match strategies::draw(&mut hub, options.seed, &options.wanted, frame) {
        Ok(names) => names,
        Err(error) => unreachable!("what is wanted was checked when it was asked for: {error}"),
    };
    hub.stop_timeout = span(100, 2_000);
    hub.barrier_timeout = span(500, 5_000);
    hub.restart_window = span(500, 4_000);
    hub.max_restarts = u32::try_from(random.log_between(2, 100)).unwrap_or(100);
    let mut random = Random::new(options.seed, Stream::Recovery);
    hub.past_lives = u32::try_from(random.log_between(1, 9)).unwrap_or(8);
    hub.recovery_grace = Duration::from_millis(random.log_between(100, 5_000));
    hub.restart_backoff = Duration::from_millis(random.log_between(1, 200));
    (hub, names)
}

fn draw_client(random: &mut Random, bounds: &Bounds) -> ClientPlan {
    ClientPlan {
        start_all_at: None,
        mean_interval: random.log_between(SECOND / 100, 2 * SECOND),
        max_batch: random.log_between(1, 20) as usize,
        request_weights: [random.between(1, 10), random.between(0, 10), random.between(0, 10), random.between(0, 3)],
        burst_share: u32::try_from(random.log_between(1, 20_000)).unwrap_or(0),
        steering_share: 0,
        migration_share: 0,
        steers_nodes: false,
        flurry_share: 0,
        min_timeout: 50_000,
        max_timeout: (bounds.convergence_time(0) / 2).min(20 * SECOND),
    }
}

/// Returns the interval of anti-entropy, the periodic repair of registries. In a few seeds it is up to a hundred times
/// `usual`, so that the repairs cannot mask lost updates.
fn sync_interval(seed: u64, profile: Profile, usual: Duration) -> Duration {
    let mut random = Random::new(seed, Stream::SyncInterval);
    if profile.draws_strategies() && profile != Profile::Calm && random.chance(40_000) {
        (usual * 100).min(MAX_SYNC_INTERVAL)
    } else {
        usual
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_do_not_shift_other_draws() {
        // Fix the partition strategy to `divergence`. A quorum strategy might be drawn otherwise, and its options
        // depend on the number of nodes, so the two hubs compared below would differ.
        fn plan(nodes: Option<usize>) -> Plan {
            let mut options = Options::default().with("divergence").unwrap();
            (options.seed, options.nodes) = (11, nodes);
            Plan::draw(&options)
        }
        assert_eq!(plan(None).describe(), plan(None).describe());
        let (three, nine) = (plan(Some(3)), plan(Some(9)));
        assert_eq!(three.world.hub, nine.world.hub);
        assert_eq!((three.world.nodes.len(), nine.world.nodes.len()), (3, 9));
    }

    #[test]
    fn half_of_seeds_vary_releases_types_settings() {
        let plans = || (0..2_000).map(|seed| Plan::draw(&Options { seed, ..Options::default() }));
        let releases = plans().filter(|plan| plan.conditions.two_releases).count();
        let with = |family| plans().filter(|plan| plan.families.contains_key(&family)).count();
        let counts = [releases, with(Family::Types), with(Family::Settings)];
        assert!(counts.iter().all(|on| (900..1_100).contains(on)), "{counts:?} of 2000");
    }

    #[test]
    fn lasting_steering_occurs_with_fast_disks() {
        let mut plans = (0..2_000).map(|seed| Plan::draw(&Options { seed, ..Options::default() }));
        assert!(plans.any(|plan| !plan.is_fault_free
            && plan.conditions.has_lasting_steering
            && plan.conditions.starts_per_part.is_none()));
    }

    #[test]
    fn every_family_is_often_on_and_off() {
        for family in Family::ALL {
            let on = (0..4_000).filter(|seed| {
                let options = Options { seed: *seed, ..Options::default() };
                Plan::draw(&options).families.contains_key(&family)
            });
            let on = on.count();
            assert!((800..2_600).contains(&on), "{family:?} is on in {on} of 4000");
        }
    }
}

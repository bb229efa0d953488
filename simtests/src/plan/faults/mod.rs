//! Fault injection. Faults are drawn at random, and some wait for a protocol step. A final action, the *heal*, ends
//! them all.

use std::collections::BTreeMap;

use process_hub_core::config::Partition;

use super::requests::Requests;
use super::{Family, Plan};
use crate::base::HostId;
use crate::base::random::{Purpose, Random, Stream};
use crate::world::World;
use crate::world::act::{Act, Decision};
use crate::world::contract::Faults;
use crate::world::moment::Moment;

mod follow_ups;
mod hazards;
mod interruptions;
mod leases_and_detours;
mod operations;
mod outages;
mod rolling_restarts;
mod serving;
mod settings;
mod uneven;

pub(crate) use hazards::{all_overlaps, overlaps};
pub(crate) use outages::{Outage, around_a_timeout, draw_tolerated_duration};
pub(crate) use serving::serving_part;
pub(crate) use settings::other_settings;

/// Something to do at a planned time.
#[derive(Clone, Debug)]
enum Planned {
    Fire {
        family: Family,
        aimed: Option<HostId>,
    },
    Do(Act),
    /// Stalls a host from `lead_time` microseconds before its lease expires.
    StallAtLeaseExpiry {
        host: HostId,
        lead_time: u64,
    },
}

/// Draws and schedules the faults of a run.
#[derive(Debug)]
pub(crate) struct Chaos {
    seed: u64,
    plan: BTreeMap<(u64, u64), (u32, Planned)>,
    sequence: u64,
    /// The number of the fault that is being drawn. `random` is that fault's random stream.
    fault_number: u32,
    random: Random,
    moments: Random,
    /// How often each family was drawn.
    draws_by_family: BTreeMap<Family, u64>,
    families: BTreeMap<Family, u64>,
    /// Faults that are waiting to fire, each with the protocol step (`Moment`) that triggers it.
    armed_faults: Vec<(Family, Moment)>,
    timed_share: u32,
    target_moment: Option<Moment>,
    follow_up_share: u32,
    /// Whether the run ends with a drill, which needs all hosts to be present after the faults.
    has_drill: bool,
    restarts_during_faults: bool,
    heals_during_faults: bool,
    has_permanent_losses: bool,
    lower_boot_rate: u32,
    delay: u64,
    /// How many nodes are seed nodes, which the others join through; 0 means all.
    seed_nodes: usize,
    /// When the current long fault, such as a rolling restart, ends. Most other long faults are skipped until then.
    busy_until: u64,
    /// The encoding of all hosts except those that are being upgraded.
    encoding: i8,
    /// The longest that a host may stall without breaking the quorum's guarantees.
    pause_bound: Option<u64>,
    /// Whether hosts stall for longer than the hub's `pause_bound`.
    has_overlong_stalls: bool,
    /// The times of a small run's steps, at which its faults also end.
    step_times: Vec<u64>,
    /// Makes the requests that accompany a hazard.
    requests: Requests,
    /// The hosts that stay down after the faults.
    lost_hosts: Vec<HostId>,
}

impl Chaos {
    /// Schedules the hosts' first boots and the first fault of each family in the plan.
    pub(crate) fn new(plan: &Plan) -> Self {
        let seed = plan.world.seed;
        let mut chaos = Self {
            seed,
            plan: BTreeMap::new(),
            sequence: 0,
            fault_number: 0,
            random: Random::new(seed, Stream::Faults),
            moments: Random::new(seed, Stream::Moments),
            draws_by_family: BTreeMap::new(),
            families: plan.families.clone(),
            armed_faults: Vec::new(),
            timed_share: plan.timed_share,
            target_moment: plan.target_moment,
            follow_up_share: plan.follow_up_share,
            has_drill: plan.drill.is_some(),
            restarts_during_faults: plan.restarts_during_faults,
            heals_during_faults: plan.heals_during_faults,
            has_permanent_losses: plan.has_permanent_losses,
            lower_boot_rate: plan.lower_boot_rate,
            delay: plan.world.delay,
            seed_nodes: plan.conditions.seed_nodes,
            busy_until: 0,
            encoding: 0,
            pause_bound: plan.pause_bound(),
            has_overlong_stalls: plan.conditions.has_overlong_stalls,
            step_times: plan.steps.iter().map(|(at, _)| *at).collect(),
            requests: Requests::new(plan, Requests::FIRST_HAZARD_NUMBER),
            lost_hosts: plan.lost_hosts.clone(),
        };
        for (at, fault, act) in plan.script.iter().cloned() {
            chaos.fault_number = fault;
            chaos.at(at, act);
        }
        // A script boots its hosts itself.
        for host in (0..plan.world.nodes.len()).filter(|_| plan.script.is_empty()) {
            chaos.fault_number += 1;
            let mut at = chaos.random.log_between(1, 2_000_000);
            if host + plan.late_nodes >= plan.world.nodes.len() {
                at = chaos.random.between(1, plan.faults_until);
            }
            chaos.at(at, Act::Boot { host, lower: false });
        }
        for (family, every) in plan.families.clone() {
            let at = 500_000 + chaos.random.draw_wait(every);
            chaos.plan(at, Planned::Fire { family, aimed: None });
        }
        plan.quiet_phases.iter().for_each(|at| chaos.at(*at, Act::Quiet));
        if plan.initial_hub.is_some() {
            chaos.reconfigure(plan);
        }
        for (at, family) in plan.steps.iter().filter_map(|(at, family)| Some((*at, (*family)?))) {
            chaos.plan(at, Planned::Fire { family, aimed: None });
        }
        if let Some(branch) = plan.branch.filter(|branch| branch.host < plan.world.nodes.len()) {
            chaos.plan(branch.at, Planned::Fire { family: branch.fault.family(), aimed: Some(branch.host) });
        }
        chaos
    }

    /// Schedules one shutdown of all nodes, after which they restart with other settings.
    fn reconfigure(&mut self, plan: &Plan) {
        self.random = Random::new(self.seed, Stream::Reconfigure);
        self.fault_number += 1;
        let at = self.random.between(plan.faults_until / 4, plan.faults_until);
        self.at(at, Act::Reconfigure);
        for host in 0..plan.world.nodes.len() {
            let back = at + self.random.log_between(1_000, 3_000_000);
            self.at(back, Act::Boot { host, lower: false });
        }
    }

    fn plan(&mut self, time: u64, planned: Planned) {
        self.sequence += 1;
        self.plan.insert((time, self.sequence), (self.fault_number, planned));
    }

    fn at(&mut self, time: u64, act: Act) {
        self.plan(time, Planned::Do(act));
    }

    /// Delays all further faults by `span` microseconds.
    pub(crate) fn postpone(&mut self, span: u64) {
        let planned = std::mem::take(&mut self.plan).into_iter();
        self.plan = planned.map(|((time, sequence), planned)| ((time + span, sequence), planned)).collect();
        self.busy_until += span;
    }

    /// The time of the next fault.
    pub(crate) fn next_time(&self) -> Option<u64> {
        self.plan.first_key_value().map(|((time, _), _)| *time)
    }

    /// Schedules each waiting fault whose protocol step is among `moments`, the steps that have just occurred. The
    /// fault strikes the host on which the step occurred.
    pub(crate) fn on_moments(&mut self, now: u64, moments: &[(HostId, Moment)]) {
        for (host, moment) in moments {
            let Some(at) = self.armed_faults.iter().position(|(_, awaited)| awaited == moment) else { continue };
            let (family, _) = self.armed_faults.swap_remove(at);
            let after = self.moments.log_between(1, moment.fault_window());
            self.plan(now + after, Planned::Fire { family, aimed: Some(*host) });
        }
    }

    /// Whether a fault is waiting for a protocol step to occur.
    pub(crate) fn awaits_moment(&self) -> bool {
        !self.armed_faults.is_empty()
    }

    /// Removes and processes the next planned item. An action is returned as a `Decision` for the caller to carry out.
    /// Any other item only schedules further items, and gives `None`.
    pub(crate) fn run_one(&mut self, world: &mut World) -> Option<Decision> {
        let ((time, _), (fault, planned)) = self.plan.pop_first()?;
        match planned {
            Planned::Do(act) => {
                if matches!(act, Act::Boot { .. }) {
                    self.plan_early_leave(fault);
                }
                Some(Decision { at: time, fault, act })
            }
            Planned::StallAtLeaseExpiry { host, lead_time } => {
                self.fault_number = fault;
                self.stall_at_lease_expiry(world, time, host, lead_time);
                None
            }
            Planned::Fire { family, aimed } => {
                let nth = self.draws_by_family.entry(family).or_default();
                *nth += 1;
                self.random = Random::keyed(self.seed, Purpose::Faults, [family as u64 + 1, *nth]);
                if aimed.is_some() {
                    world.count("aimed");
                } else if let Some(every) = self.families.get(&family) {
                    let at = time + self.random.draw_wait(*every);
                    self.plan(at, Planned::Fire { family, aimed: None });
                }
                if aimed.is_none() && family == Family::Leader {
                    self.armed_faults.push((family, Moment::Declaration));
                } else if aimed.is_none() && family == Family::Midway {
                    self.await_moment(family, Moment::Part);
                } else if aimed.is_none() && family == Family::Receipts {
                    self.await_moment(family, Moment::Receipt);
                } else if aimed.is_none() && family == Family::Successor {
                    self.await_moment(family, Moment::Commit);
                } else if let Some(moment) = self.target_moment.filter(|_| aimed.is_none() && family != Family::Save) {
                    self.await_moment(family, moment);
                } else if aimed.is_none() && self.random.chance(self.timed_share) {
                    let moment = self.moments.pick(&Moment::ALL).unwrap_or(Moment::View);
                    self.armed_faults.push((family, moment));
                } else {
                    self.fault_number += 1;
                    self.fire(world, time, family, aimed);
                }
                None
            }
        }
    }

    /// Schedules a host's restart, unless this run has no restarts.
    fn restart(&mut self, at: u64, host: HostId) {
        if self.restarts_during_faults {
            let lower = self.random.chance(self.lower_boot_rate);
            self.at(at, Act::Boot { host, lower });
        }
    }

    /// Draws the end of a fault that begins now. In a small run that is one of the next steps.
    fn draw_fault_end(&mut self, now: u64) -> u64 {
        let next: Vec<u64> = self.step_times.iter().copied().filter(|at| *at > now).take(3).collect();
        if next.is_empty() {
            now + self.random.log_between(20_000, 15_000_000)
        } else {
            next[self.random.below(next.len())]
        }
    }

    fn fire(&mut self, world: &mut World, now: u64, family: Family, aimed: Option<HostId>) {
        let up = world.running_hosts();
        let Some(host) = aimed.filter(|host| world.is_up(*host)).or_else(|| self.random.pick(&up)) else { return };
        let others: Vec<_> = (0..world.hosts.len()).filter(|other| *other != host).collect();
        let Some(peer) = self.random.pick(&others) else { return };
        let until = self.draw_fault_end(now);
        if !matches!(family, Family::Save | Family::Relapse) {
            self.plan_follow_up(world, (now, until), [host, peer]);
        }
        match family {
            Family::Timed if now < self.busy_until && aimed.is_none() => {}
            Family::Successor => self.lose_successor(world, now, host, until),
            Family::LookUps => self.restart_without_dns(world, now, host, until),
            Family::Isolate => self.isolate(world, now, host, until),
            Family::Forget => self.forget(world, now, [host, peer]),
            Family::Reset => self.at(now, Act::ResetSize { host, size: u32::try_from(others.len() + 1).unwrap_or(1) }),
            Family::Uneven => self.slow_links_unevenly(world, now, host, until),
            Family::Relapse => self.interrupt_recovery(world, now, host, until),
            Family::Lag => self.lag_then_cut(world, now, [host, peer], until),
            Family::Hazard => self.hazard(world, now, [host, peer], until),
            Family::Backup => self.restore_backup(now, host, until),
            Family::Timed => self.timed_outage(world, now, host),
            Family::Crash | Family::Silence => {
                let silent = family == Family::Silence;
                world.count(if silent { "silent_crash" } else { "crash" });
                self.at(now, Act::Crash { host, silent });
                // Sometimes restart at once, as a process supervisor may do before any peer notices the crash.
                let at_once = self.random.chance(100_000);
                self.restart(if at_once { now } else { until }, host);
            }
            Family::Pause => {
                world.count(if self.has_overlong_stalls { "pause_too_long" } else { "pause" });
                // Use at most a third of the bound, because two pauses may follow each other.
                let span = match self.pause_bound {
                    Some(bound) => (until - now).min(bound / 3),
                    None if self.has_overlong_stalls => self.random.log_between(5_000_000, 30_000_000),
                    None => until - now,
                };
                self.at(now, Act::Pause { host, span });
            }
            Family::CutOneWay => {
                world.count("cut_one_way");
                self.cut_until(now, host, peer, until);
            }
            Family::CutBothWays => {
                world.count("cut_both_ways");
                self.cut_both(now, host, peer, until);
            }
            Family::Partition => self.partition(world, now, until),
            Family::Graph => self.cut_to_topology(world, now, until),
            Family::Flap => self.flap(world, now, host, peer),
            Family::Swizzle => self.stagger_cuts(world, now, until),
            Family::SlowLink => {
                world.count("slow_link");
                let factor = self.random.log_between(2, 500_000 / self.delay.max(1));
                self.at(now, Act::SlowLink { from: host, to: peer, factor });
                self.at(until, Act::SlowLink { from: host, to: peer, factor: 1 });
            }
            Family::Disconnect => self.at(now, Act::Disconnect { from: host, to: peer }),
            Family::Leave => self.leave(world, now, host, until),
            // Skip this fault if stalls must stay within the quorum's `pause_bound`, because a slow host's delay has no
            // limit.
            Family::SlowNode if self.pause_bound.is_some() => {}
            Family::SlowNode => {
                world.count("slow_node");
                let service = self.random.log_between(20, 2_000);
                self.at(now, Act::SlowNode { host, service });
                self.at(until, Act::SlowNode { host, service: 0 });
            }
            Family::Save => self.at(now, Act::Save { host }),
            Family::Skew | Family::Types => {
                self.at(now, if family == Family::Skew { Act::Skew { host } } else { Act::Retype { host } });
                self.at(until, Act::Crash { host, silent: false });
                self.restart(until + 1, host);
            }
            Family::Settings => self.change_settings(world, now, host, until),
            Family::Blackout => {
                world.count("blackout");
                for host in up {
                    let (down, back) =
                        (self.random.log_between(1, 100_000), self.random.log_between(150_000, 4_000_000));
                    self.at(now + down, Act::Crash { host, silent: false });
                    self.restart(now + back, host);
                }
            }
            Family::Midway => self.interrupt_transfer(world, now, host, until),
            Family::Receipts => self.lose_handover_ack(world, now, host, until),
            Family::Rotate => self.rotate_partitions(world, now),
            Family::Leader => self.lose_leader(world, now, until),
            Family::Lease | Family::Detour if now < self.busy_until => {}
            Family::Lease => self.isolate_lease_holder(world, now),
            Family::Detour => self.force_relaying(world, now),
            Family::Restart => self.restart_gracefully(world, now, host),
            Family::Rolling if now < self.busy_until => {}
            Family::Rolling => self.restart_all(world, now),
            Family::Version if now < self.busy_until => self.other_version(now, host, until),
            Family::Version => self.upgrade(world, now, host, until),
            Family::Hinge if now < self.busy_until => {}
            Family::Hinge => self.overlap_majorities(world, now),
            Family::Congest => {
                let span = self.random.log_between(1_000, 3_000_000);
                self.at(now, Act::Congest { from: host, to: peer, span });
            }
        }
    }

    fn cut_until(&mut self, now: u64, from: HostId, to: HostId, until: u64) {
        self.at(now, Act::Cut { from, to });
        if self.heals_during_faults {
            self.at(until, Act::Uncut { from, to });
        }
    }

    fn cut_both(&mut self, now: u64, one: HostId, other: HostId, until: u64) {
        self.cut_until(now, one, other, until);
        self.cut_until(now, other, one, until);
    }

    /// Cuts a host off from all others.
    fn isolate(&mut self, world: &World, now: u64, host: HostId, until: u64) {
        self.cut_pairs(world, now, until, |one, other| (one == host) != (other == host));
    }

    /// Splits the hosts into two or three groups that cannot reach each other.
    fn partition(&mut self, world: &mut World, now: u64, until: u64) {
        world.count("partition");
        let groups = self.random.between(2, 3) as usize;
        let group: Vec<_> = (0..world.hosts.len()).map(|_| self.random.below(groups)).collect();
        self.cut_pairs(world, now, until, |one, other| group[one] != group[other]);
    }

    /// Splits the hosts into three groups and cuts off each in turn, just as the previous group returns. During such a
    /// swap only the third group knows the decisions of the last majority, and it may restart at that very moment.
    fn rotate_partitions(&mut self, world: &mut World, now: u64) {
        world.count("rotation");
        let mut parts = [0, 1, 2];
        self.random.shuffle(&mut parts);
        let part: Vec<_> = (0..world.hosts.len()).map(|_| self.random.below(3)).collect();
        let mut at = now;
        for turn in 0..3 {
            let (away, next) = (parts[turn], parts[(turn + 1) % 3]);
            let until = at + self.random.log_between(300_000, 8_000_000);
            self.cut_pairs(world, at, until, |one, other| (part[one] == away) != (part[other] == away));
            let restarts = self.restarts_during_faults && self.random.coin();
            for host in (0..part.len()).filter(|host| restarts && part[*host] != away && part[*host] != next) {
                let silent = self.random.coin();
                self.at(until, Act::Crash { host, silent });
                let back = until + self.random.log_between(1_000, 500_000);
                self.restart(back, host);
            }
            at = until;
        }
    }

    /// Forms two successive majorities that share exactly one host, the hinge. First one side is cut off, while the
    /// hinge and the other side continue and occasionally lose contact. Then the hinge restarts and joins the stale
    /// side, which missed all of that.
    fn overlap_majorities(&mut self, world: &mut World, now: u64) {
        world.count("hinge");
        let mut order: Vec<_> = (0..world.hosts.len()).collect();
        self.random.shuffle(&mut order);
        let hinge = order[0];
        let stale: Vec<_> = order[1..].iter().copied().step_by(2).collect();
        let turns = now + self.random.between(3_000_000, 20_000_000);
        self.cut_pairs(world, now, turns, |one, other| stale.contains(&one) != stale.contains(&other));
        let mut at = now;
        for _ in 0..self.random.below(4) {
            at += self.random.between(2_000_000, 6_000_000);
            let found = at + self.random.between(1_000_000, 5_000_000);
            if found < turns {
                let apart = |one, other| !stale.contains(&one) && !stale.contains(&other);
                self.cut_pairs(world, at, found, |one, other| apart(one, other) && (one == hinge || other == hinge));
                at = found;
            }
        }
        let (back, until) = (self.random.log_between(1_000, 500_000), self.random.between(3_000_000, 20_000_000));
        if self.restarts_during_faults {
            let silent = self.random.coin();
            self.at(turns, Act::Crash { host: hinge, silent });
            self.restart(turns + back, hinge);
        }
        self.busy_until = turns + until;
        let fresh = |host| host != hinge && !stale.contains(&host);
        self.cut_pairs(world, turns, turns + until, |one, other| fresh(one) != fresh(other));
    }

    /// Cuts links to form a bridge, a ring or a star. The network stays connected, but some pairs have no direct link.
    fn cut_to_topology(&mut self, world: &mut World, now: u64, until: u64) {
        let hosts = world.hosts.len();
        let mut order: Vec<_> = (0..hosts).collect();
        self.random.shuffle(&mut order);
        let mut place = vec![0; hosts];
        order.iter().enumerate().for_each(|(at, host)| place[*host] = at);
        match self.random.below(3) {
            0 => {
                world.count("bridge");
                // The host at place 0 connects the two halves.
                let side = |host: HostId| place[host] > hosts / 2;
                self.cut_pairs(world, now, until, |one, other| {
                    side(one) != side(other) && place[one] != 0 && place[other] != 0
                });
            }
            1 => {
                world.count("ring");
                self.cut_pairs(world, now, until, |one, other| {
                    let apart = place[one].abs_diff(place[other]);
                    apart != 1 && apart != hosts - 1
                });
            }
            _ => {
                world.count("star");
                self.cut_pairs(world, now, until, |one, other| place[one] != 0 && place[other] != 0);
            }
        }
    }

    fn cut_pairs(&mut self, world: &World, now: u64, until: u64, cut: impl Fn(HostId, HostId) -> bool) {
        for one in 0..world.hosts.len() {
            for other in one + 1..world.hosts.len() {
                if cut(one, other) {
                    self.cut_both(now, one, other, until);
                }
            }
        }
    }

    /// Cuts and restores one link several times.
    fn flap(&mut self, world: &mut World, now: u64, one: HostId, other: HostId) {
        world.count("flap");
        let period = self.random.log_between(100_000, 4_000_000);
        let mut at = now;
        for _ in 0..self.random.between(2, 10) {
            for (from, to) in [(one, other), (other, one)] {
                self.at(at, Act::Cut { from, to });
                self.at(at + period, Act::Uncut { from, to });
            }
            at += 2 * period;
        }
    }

    /// Cuts about half of all link directions, each at a random time, and restores them in another random order.
    fn stagger_cuts(&mut self, world: &mut World, now: u64, until: u64) {
        world.count("swizzle");
        for from in 0..world.hosts.len() {
            for to in 0..world.hosts.len() {
                if from != to && self.random.chance(500_000) {
                    let (cut, uncut) = (self.random.between(now, until), self.random.between(until, until + 3_000_000));
                    self.at(cut, Act::Cut { from, to });
                    self.at(uncut, Act::Uncut { from, to });
                }
            }
        }
    }

    fn leave(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        if world.hosts[host].process.as_ref().is_none_or(|process| process.leaving.is_some()) {
            return;
        }
        let deadline = if self.random.coin() {
            self.random.log_between(100_000, 5_000_000)
        } else {
            self.random.between(5_000_000, 12_000_000)
        };
        // Sometimes the process leaves only the hub, and then exits without notifying its peers. The cluster must
        // detect that exit too.
        let hub_only = self.random.chance(300_000);
        let waits = !hub_only && self.random.chance(400_000);
        self.at(now, if waits { Act::TryLeave { host, deadline } } else { Act::Leave { host, deadline, hub_only } });
        if self.random.chance(300_000) {
            let at = now + self.random.log_between(1, 2_000_000);
            self.at(at, Act::KillLeaver { host });
        } else if self.random.coin() {
            // Cut the host off, so that its peers miss the rest of the leave.
            let at = now + self.random.log_between(100, 2_000_000);
            self.isolate(world, at, host, until.max(at));
        }
        self.restart(until.max(now + deadline + 500_000), host);
    }

    /// Ends all faults. A random set of hosts, the core, is up and connected from then on. The other hosts stay dead or
    /// cut off for good.
    pub(crate) fn heal(&mut self, world: &World) -> Act {
        let mut random = Random::new(self.seed, Stream::Heal);
        self.plan.clear();
        self.armed_faults.clear();
        let hosts = world.hosts.len();
        // Two cases need all hosts in the core. Under leases, a node that lost its quorum state is readmitted only if
        // all nodes are present. The custom partition rule never forgets a lost node.
        let needs_all = world.config.bounds.lease > 0 || matches!(world.config.hub.partition, Partition::Custom(_));
        let loses_none = self.has_drill || world.contract_state.contract.faults <= Faults::Remembered;
        let whole = random.coin() || needs_all || loses_none;
        let mut survivors: Vec<_> = (0..hosts).filter(|_| random.chance(800_000) || whole).collect();
        if self.has_permanent_losses && survivors.len() == hosts && hosts > 1 && !needs_all {
            survivors.remove(random.below(hosts));
        }
        let may_lose = |_: &_| !loses_none && (self.has_permanent_losses || random.coin());
        if let Some((mut part, needed)) = serving_part(world).filter(may_lose) {
            let stay = random.between(needed as u64, part.len() as u64);
            while part.len() as u64 > stay {
                part.remove(random.below(part.len()));
            }
            survivors = part;
        }
        // The malicious member is not among the hosts that must converge.
        survivors.retain(|host| Some(*host) != world.insider && !self.lost_hosts.contains(host));
        if survivors.is_empty() {
            let one = random.below(hosts);
            survivors = vec![if Some(one) == world.insider { (one + 1) % hosts } else { one }];
        }
        self.keep_seed_nodes(world, &mut survivors, needs_all || loses_none, &mut random);
        let (mut crashed, mut silenced) = (Vec::new(), Vec::new());
        for host in (0..hosts).filter(|host| !survivors.contains(host)) {
            if random.coin() {
                if random.coin() { silenced.push(host) } else { crashed.push(host) }
            }
        }
        Act::Heal { core: survivors, crashed, silenced }
    }

    /// Adjusts `survivors` so that its hosts can find each other. A starting host needs a seed node, but hosts that
    /// already know each other do not.
    fn keep_seed_nodes(&self, world: &World, survivors: &mut Vec<HostId>, needs_all: bool, random: &mut Random) {
        if self.seed_nodes == 0 {
            return;
        }
        let others: Vec<_> = survivors.iter().copied().filter(|host| *host >= self.seed_nodes).collect();
        if others.len() > 1 && !needs_all && random.coin() && world.can_meet(&others) {
            *survivors = others;
        } else if !world.can_meet(survivors) {
            survivors.insert(0, 0);
        }
    }
}

//! Cuts and stalls that end just before or just after one of the cluster's timeouts.

use process_hub_core::config::Migration;

use super::Generator;
use super::network::links;
use crate::base::random::Random;
use crate::base::{HostId, MILLISECOND, SECOND, custom, micros, percent};
use crate::world::World;
use crate::world::act::Act;

/// The longest outage, in microseconds. This cap keeps runs short even if a handover timeout such as `state_ttl` is
/// minutes long.
const MAX_OUTAGE: u64 = 30 * SECOND;

/// A cut or a stall, to be turned into timed actions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    /// The host that is cut off or stalls, unless the outage affects all hosts.
    pub(crate) host: HostId,
    /// The time at which the first link is cut. `until` is the time at which the last link is restored.
    pub(crate) from: u64,
    pub(crate) until: u64,
    /// The longest stall that the run allows. A longer outage is always a cut.
    pub(crate) longest_stall: u64,
}

impl Outage {
    /// Returns the timed actions of this outage. It affects a randomly chosen target: one node, one direction of a
    /// node's links, a part of the cluster, or the whole network.
    pub(crate) fn draw_acts(self, world: &mut World, random: &mut Random) -> Vec<(u64, Act)> {
        let Self { host, from, until, .. } = self;
        let span = until - from;
        match random.below(8) {
            0 | 1 if span <= self.longest_stall => {
                world.count("timed_stall");
                let stalled = if random.chance(percent(25)) {
                    world.running_hosts()
                } else {
                    vec![host]
                };
                stalled.into_iter().map(|host| (from, Act::Pause { host, span })).collect()
            }
            0..=2 => {
                world.count("timed_cut");
                self.cut(world, |one, other| (one == host) != (other == host))
            }
            3 => {
                let is_deaf = random.coin();
                self.cut(world, |from, to| host == if is_deaf { to } else { from })
            }
            4 => {
                let side: Vec<bool> = world.hosts.iter().map(|_| random.coin()).collect();
                self.cut(world, |one, other| side[one] != side[other])
            }
            _ => self.cut_all_links(world, random),
        }
    }

    /// Cuts all links. In half of the cases they return one by one.
    pub(crate) fn cut_all_links(self, world: &mut World, random: &mut Random) -> Vec<(u64, Act)> {
        let spread = if random.coin() {
            random.log_between(MILLISECOND, (self.until - self.from) / 2)
        } else {
            0
        };
        world.count(if spread > 0 { "outage_ends_link_by_link" } else { "outage" });

        let mut acts = Vec::new();
        for (one, other) in links(world.hosts.len()).filter(|(one, other)| one < other) {
            let back = self.until.saturating_sub(random.between(0, spread)).max(self.from);
            for (from, to) in [(one, other), (other, one)] {
                acts.extend([(self.from, Act::Cut { from, to }), (back, Act::Uncut { from, to })]);
            }
        }

        acts
    }

    pub(crate) fn cut_all_links_at_once(self, world: &World) -> Vec<(u64, Act)> {
        self.cut(world, |_, _| true)
    }

    fn cut(self, world: &World, is_cut: impl Fn(HostId, HostId) -> bool) -> Vec<(u64, Act)> {
        let cut = links(world.hosts.len()).filter(|(from, to)| is_cut(*from, *to));
        cut.flat_map(|(from, to)| [(self.from, Act::Cut { from, to }), (self.until, Act::Uncut { from, to })])
            .collect()
    }
}

/// Draws a duration close to one of the timeouts in effect, in microseconds.
pub(crate) fn around_a_timeout(world: &World, random: &mut Random) -> u64 {
    let hub = world.hub_in_effect();
    let membership = &world.hosts[0].config.membership;
    let silence = 3 * membership.keepalive;
    let mut timeouts = vec![silence, membership.suspicion, silence + membership.suspicion, hub.barrier_timeout];

    if hub.partition.is_leased() {
        let fence = hub.lease + hub.stop_timeout + hub.pause_bound;
        timeouts.extend([hub.lease / 3, hub.lease * 2 / 3, hub.lease, hub.lease + hub.stop_timeout]);
        timeouts.extend([fence, fence + hub.barrier_timeout]);
    }

    for way in custom::migration_modes(hub) {
        match way {
            Migration::ColdSwap { handover: true, state_ttl, .. } => timeouts.push(state_ttl),
            Migration::HotSwap { handover: true, child_migration_timeout, retention, .. } => {
                timeouts.extend([child_migration_timeout, retention]);
            }
            _ => {}
        }
    }

    let timeout = random.pick(&timeouts).map_or(SECOND, micros).clamp(2 * MILLISECOND, MAX_OUTAGE);
    let off = random.log_between(timeout / 200, timeout / 4);
    if random.coin() { timeout + off } else { timeout - off }
}

/// Draws the duration of an outage that a quorum must tolerate without stopping children, usually close to the longest
/// such duration. Returns `None` if the timeouts tolerate no outage.
pub(crate) fn draw_tolerated_duration(world: &World, random: &mut Random) -> Option<u64> {
    let most = world.config.bounds.rides_out;
    (most > 2 * MILLISECOND).then(|| most - random.log_between(most / 200, most / 2))
}

impl Generator {
    /// Schedules a cut or stall that lasts about as long as a timeout.
    pub(super) fn timed_outage(&mut self, world: &mut World, now: u64, host: HostId) {
        let until = if let Some(short) = draw_tolerated_duration(world, &mut self.random)
            && self.random.chance(percent(40))
        {
            now + short
        } else {
            now + around_a_timeout(world, &mut self.random)
        };
        // Use at most a third of the bound, because another pause may follow this one.
        let longest_stall = self.plan.pause_bound.map_or(u64::MAX, |bound| bound / 3);
        let outage = Outage { host, from: now, until, longest_stall };
        for (at, act) in outage.draw_acts(world, &mut self.random) {
            self.at(at, act);
        }
    }
}

//! Long faults: worst-case timing around a lease's expiry, and missing links that force other nodes to relay.

use process_hub_core::Hub;

use super::{Chaos, Planned};
use crate::base::{HostId, SECOND, micros};
use crate::plan::Family;
use crate::world::World;
use crate::world::act::Act;

impl Chaos {
    /// Cuts off a host that holds a lease, and stalls it for the longest allowed time just as the lease expires. Its
    /// children may then use their whole stop timeout, so no other node may take over early.
    pub(super) fn isolate_lease_holder(&mut self, world: &mut World, now: u64) {
        let serves = |host: &HostId| {
            let runs = world.hosts[*host].children.count() > 0;
            runs && world.hub(*host).and_then(Hub::leased_until).is_some()
        };
        let serving: Vec<_> = (0..world.hosts.len()).filter(serves).collect();
        // Prefer the host with the slowest clock: its lease expires last, so it keeps serving the longest.
        let slowest = serving.iter().copied().min_by_key(|host| world.hosts[*host].clock.ppm());
        let any = self.random.pick(&serving);
        let Some(host) = (if self.random.chance(700_000) { slowest } else { any }) else { return };
        world.count("lease_used_up");
        let hub = &world.config.hub;
        let until =
            now + micros(hub.lease + hub.stop_timeout + hub.pause_bound) + self.random.between(SECOND, 4 * SECOND);
        self.busy_until = until + self.random.between(2 * SECOND, 6 * SECOND);
        self.cut_pairs(world, now, until, |one, other| (one == host) != (other == host));
        let lead_time = self.random.log_between(1, 20_000);
        self.plan(now + 1, Planned::StallAtLeaseExpiry { host, lead_time });
        if self.families.contains_key(&Family::Settings) && self.random.coin() {
            self.shorten_lease(world, now, host, until);
        }
    }

    /// Shortens the lease setting on the other hosts while the cut-off host still holds its long lease.
    fn shorten_lease(&mut self, world: &mut World, now: u64, away: HostId, until: u64) {
        let others: Vec<_> = world.running_hosts().into_iter().filter(|host| *host != away).collect();
        let Some(host) = self.random.pick(&others) else { return };
        world.count("lease_shortened");
        let (lease, soon) = (micros(world.config.hub.lease), now + self.random.log_between(1_000, SECOND));
        for (at, lease) in [(soon, lease / 3), (until + SECOND, lease)] {
            self.at(at, Act::Set { host, field: "lease".to_owned(), value: format!("{lease}us") });
        }
    }

    /// Stalls a host from `lead_time` microseconds before its lease expires.
    pub(super) fn stall_at_lease_expiry(&mut self, world: &World, now: u64, host: HostId, lead_time: u64) {
        let until =
            world.hub(host).and_then(Hub::leased_until).map(|until| world.hosts[host].clock.true_time_of(until));
        if let (Some(until), Some(span)) = (until, self.pause_bound) {
            self.at(until.saturating_sub(lead_time).max(now), Act::Pause { host, span });
        }
    }

    /// Cuts some of one host's links, sometimes all but one, for a long time. Its peers must relay its messages.
    pub(super) fn force_relaying(&mut self, world: &mut World, now: u64) {
        let order = self.shuffled_hosts(world);
        let [host, _, others @ ..] = &order[..] else { return };
        if others.is_empty() {
            return;
        }
        world.count("detour");
        let until = now + self.random.between(10 * SECOND, 40 * SECOND);
        self.busy_until = until + self.random.between(SECOND, 4 * SECOND);
        let all = self.random.coin();
        for (at, other) in others.iter().enumerate() {
            if at > 0 && !all && self.random.coin() {
                continue;
            }
            match self.random.below(3) {
                0 => self.cut_until(now, *host, *other, until),
                1 => self.cut_until(now, *other, *host, until),
                _ => self.cut_both(now, *host, *other, until),
            }
        }
    }

    /// Crashes the load balancer's leader, possibly while children wait for it to assign their nodes.
    pub(super) fn lose_leader(&mut self, world: &mut World, now: u64, until: u64) {
        let leaders = world.running_hosts().into_iter().filter_map(|host| world.host_named(world.hub(host)?.leader()?));
        let leaders: Vec<_> = leaders.filter(|host| world.is_up(*host)).collect();
        let Some(host) = self.random.pick(&leaders) else { return };
        world.count("leader_lost");
        let silent = self.random.coin();
        self.at(now, Act::Crash { host, silent });
        self.restart(until, host);
    }
}

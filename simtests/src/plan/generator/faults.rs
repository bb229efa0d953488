//! Turns a family of faults into timed acts.

use process_hub_core::Hub;

use super::Generator;
use crate::base::{HostId, MILLISECOND, SECOND, micros, percent};
use crate::plan::space::Feature;
use crate::world::World;
use crate::world::act::{Act, Operation};

impl Generator {
    /// Begins a fault on `host`. Independent draws seldom put a request within milliseconds of a fault, so some faults
    /// bring requests along.
    pub(super) fn fault(&mut self, world: &mut World, now: u64, family: Feature, host: HostId) {
        self.begin_fault(family);

        // A fault goes unnoticed, lasts about as long as its detection, or outlasts a takeover.
        let span = match self.random.below(3) {
            0 => self.random.log_between(MILLISECOND, SECOND / 2),
            1 => self.random.between(SECOND / 2, 4 * SECOND),
            _ => world.config.bounds.fence.max(4 * SECOND) + self.random.log_between(SECOND / 4, 4 * SECOND),
        };
        self.plan_fault(world, now, family, host, now + span);

        let acts = self.queue.iter().filter(|(_, (origin, _))| *origin == self.origin);
        let times: Vec<u64> = acts.map(|((at, _), _)| *at).collect();
        if let Some(at) = self.random.pick(&times)
            && self.occurs(Feature::Company)
        {
            let lead = self.random.log_between(10, 20 * MILLISECOND);
            let aimed = self.child_in_transition(world, host);
            let child = aimed.unwrap_or_else(|| self.random.below(self.plan.children));
            self.flurry(at.saturating_sub(lead).max(now), host, child);
        }
    }

    fn plan_fault(&mut self, world: &mut World, now: u64, family: Feature, host: HostId, until: u64) {
        let nodes = self.plan.setup.nodes;
        let span = until - now;
        let peer = (host + 1 + self.random.below(nodes - 1)) % nodes;
        match family {
            Feature::Reconfigure | Feature::Blackout => {
                if family == Feature::Reconfigure {
                    self.at(now, Act::Reconfigure);
                }

                for host in self.hosts() {
                    let down = self.random.log_between(1, 100 * MILLISECOND);
                    let back = self.random.log_between(150 * MILLISECOND, 4 * SECOND);
                    self.crash(now + down, host, false, now + back);
                }
            }
            _ if nodes == 1 => {}
            Feature::Crash | Feature::PowerOff => self.crash(now, host, family == Feature::PowerOff, until),
            Feature::Relapse | Feature::Midway | Feature::Handover => self.interrupt(now, host, until),
            Feature::Leader => {
                let leader = world.hub(host).and_then(|hub| world.host_named(hub.leader()?));
                let silent = self.random.coin();
                self.crash(now, leader.unwrap_or(host), silent, until);
            }
            Feature::Stall => {
                // Use at most a third of the bound, because stalls may follow each other.
                let span = self.plan.pause_bound.map_or(span, |bound| span.min(bound / 3));
                self.at(now, Act::Pause { host, span });
            }
            Feature::SlowNode => {
                let service = self.random.log_between(20, 2 * MILLISECOND);
                self.at(now, Act::SlowNode { host, service });
                self.at(until, Act::SlowNode { host, service: 0 });
            }
            Feature::Disconnect => self.at(now, Act::Disconnect { from: host, to: peer }),
            Feature::Congest => self.at(now, Act::Congest { from: host, to: peer, span }),
            Feature::Isolate => self.isolate(now, host, until),
            Feature::Partition => {
                let sides = self.draw_sides();
                self.cut(now, until, |from, to| sides[from] != sides[to]);
            }
            Feature::CutLink => self.cut_link(now, [host, peer], until),
            Feature::Mesh => self.cut_to_mesh(now, until + span),
            Feature::Outage => self.timed_outage(world, now, host),
            Feature::Lease => self.isolate_lease_holder(world, now, [host, peer]),
            Feature::Lag => self.lag_then_cut(world, now, [host, peer], span),
            Feature::Uneven => self.slow_links_unevenly(now, until),
            Feature::Leave => self.leave(now, host, until),
            Feature::Restart => self.restart_gracefully(now, host),
            Feature::Rolling if now < self.busy_until => {}
            Feature::Rolling => self.restart_all(now),
            Feature::Encoding => self.upgrade(now, host, until),
            Feature::LookUps => self.restart_without_dns(now, host, until),
            Feature::Skew | Feature::Types => {
                self.at(
                    now,
                    if family == Feature::Skew {
                        Act::Skew { host }
                    } else {
                        Act::Retype { host }
                    },
                );
                self.crash(until, host, false, until + 1);
            }
            Feature::Settings => self.change_settings(world, now, host, until),
            Feature::Forget => {
                let back = until + self.random.log_between(10 * MILLISECOND, 8 * SECOND);
                match self.random.below(5) {
                    0 => {}
                    1 | 2 => self.isolate(now, host, back),
                    _ => self.crash(now, host, false, back),
                }
                self.at(until, Act::Forget { host: peer, gone: host });
            }
            Feature::Reset => self.at(now, Act::ResetSize { host, size: nodes as u32 }),
            Feature::Backup => {
                self.at(now, Act::BackUp { host });
                if self.random.chance(percent(70)) {
                    self.crash(now, host, false, now);
                }
                self.at(until, Act::RestoreBackup { host });
            }
            Feature::StallDisk => self.at(now, Act::StallDisk { host, span }),
            Feature::Defer => {
                let [limit, deadline] = [(); 2].map(|()| self.random.log_between(SECOND / 10, 10 * SECOND));
                self.at(now, Act::DeferMoves { host, limit });
                self.at(now, Act::Drain { host, deadline });
                self.at(until, Act::DeferMoves { host, limit: 0 });
                self.at(until, Act::Operate { host, what: Operation::Undrain });
            }
            _ => unreachable!("{family:?} is no fault"),
        }
    }

    pub(super) fn crash(&mut self, now: u64, host: HostId, silent: bool, back: u64) {
        self.at(now, Act::Crash { host, silent });
        self.restart(back, host);
    }

    pub(super) fn restart(&mut self, at: u64, host: HostId) {
        if !self.has(Feature::NoRestarts) {
            let lower = self.occurs(Feature::LowerBoots);
            self.at(at, Act::Boot { host, lower });
        }
    }

    /// Strikes one end of an exchange. Its last message is lost, or held back until a cut ends.
    fn interrupt(&mut self, now: u64, host: HostId, until: u64) {
        let way = self.random.below(if self.is_healthy() { 5 } else { 9 });
        for to in self.hosts().filter(|to| *to != host && (3..6).contains(&way)) {
            self.at(now, Act::Disconnect { from: host, to });
        }

        match way {
            0..3 => self.crash(now, host, way == 0, until),
            3..5 => {}
            5..8 => self.isolate(now, host, until),
            _ => self.leave(now, host, until),
        }
    }

    fn leave(&mut self, now: u64, host: HostId, until: u64) {
        let deadline = self.random.log_between(SECOND / 8, 12 * SECOND);
        // A process that leaves only the hub then exits without notifying its peers.
        let hub_only = self.random.chance(percent(30));
        let waits = self.random.chance(percent(40));
        let guards = self.random.coin();
        self.at(
            now,
            if waits {
                Act::TryLeave { host, deadline, hub_only, guards }
            } else {
                Act::Leave { host, deadline, hub_only }
            },
        );

        let midway = now + self.random.log_between(16, 2 * SECOND);
        match self.random.below(4) {
            0 => self.at(midway, Act::KillLeaver { host }),
            1 => self.isolate(midway, host, until.max(midway)),
            _ => {}
        }

        // A host ignores a boot while its process runs.
        self.restart(until, host);
        self.restart(until.max(now + deadline + SECOND / 2), host);
    }

    /// Cuts a host off, and stalls it for the longest allowed time just as its lease expires. Its children may then use
    /// their whole stop timeout, so no other node may take over early.
    fn isolate_lease_holder(&mut self, world: &World, now: u64, [host, peer]: [HostId; 2]) {
        let Some(expires) = world.hub(host).and_then(Hub::leased_until) else { return };
        let until = now + world.config.bounds.fence + self.random.between(SECOND, 4 * SECOND);
        self.isolate(now, host, until);

        if let Some(span) = self.plan.pause_bound {
            let at = world.hosts[host]
                .clock
                .true_time_of(expires)
                .saturating_sub(self.random.log_between(1, 20 * MILLISECOND));
            self.at(at.max(now), Act::Pause { host, span });
        }

        if self.has(Feature::Settings) && self.random.coin() {
            // The others shorten the lease while the host still holds its long one.
            let lease = micros(world.config.hub.lease);
            let soon = now + self.random.log_between(MILLISECOND, SECOND);
            for (at, lease) in [(soon, (lease / 3).max(SECOND / 3)), (until + SECOND, lease)] {
                self.at(at, Act::Set { host: peer, field: "lease".to_owned(), value: format!("{lease}us") });
            }
        }
    }
}

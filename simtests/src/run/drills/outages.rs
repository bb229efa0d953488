//! Drills in which the network fails or nodes stall, and no process dies.

use crate::base::random::Random;
use crate::base::{HostId, SECOND, micros};
use crate::oracles::outage::HEALTHY_AFTER;
use crate::plan::generator::{Outage, around_a_timeout, draw_tolerated_duration};
use crate::run::{PROBE_INTERVAL, Run};
use crate::world::act::Act;

impl Run {
    pub(super) fn cut_briefly(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        for _ in 0..3 {
            let Some(span) = draw_tolerated_duration(&self.world, random) else { break };
            self.await_healthy(hosts, random)?;
            // It is safe for this stall to exceed `pause_bound`, because the stall is shorter than the lease.
            let outage = Outage { longest_stall: span, ..self.outage(random.pick(hosts)?, span) };
            let acts = outage.draw_acts(&mut self.world, random);
            self.play_acts(acts)?;
        }

        self.ok_so_far()
    }

    pub(super) fn lose_network(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        for _ in 0..random.between(1, 2) {
            self.await_healthy(hosts, random)?;
            let long = random.between(5 * SECOND, 40 * SECOND);
            let span = if random.chance(300_000) {
                long
            } else {
                around_a_timeout(&self.world, random)
            };
            let acts = self.outage(hosts[0], span).cut_all_links(&mut self.world, random);
            self.play_acts(acts)?;
            self.advance(self.bounds().slack)?;
        }

        self.ok_so_far()
    }

    /// Causes a random cut or stall that lasts about as long as a timeout.
    pub(super) fn cause_random_outage(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        let outage = self.outage(random.pick(hosts)?, around_a_timeout(&self.world, random));
        let acts = outage.draw_acts(&mut self.world, random);
        self.play_acts(acts)
    }

    /// Waits until the oracles consider the cluster healthy. Then waits a random time, so that the next outage begins
    /// at a random point between two lease renewals.
    fn await_healthy(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        self.await_ready(hosts, "the end of an outage")?;
        self.advance(HEALTHY_AFTER + PROBE_INTERVAL + random.between(0, SECOND))
    }

    fn outage(&self, host: HostId, span: u64) -> Outage {
        let hub = self.world.hub_in_effect();
        let longest_stall = if hub.partition.is_leased() {
            micros(hub.pause_bound)
        } else {
            u64::MAX
        };
        Outage { host, from: self.world.now, until: self.world.now + span, longest_stall }
    }

    /// Carries out timed actions, and waits until the last stall has ended.
    pub(super) fn play_acts(&mut self, mut acts: Vec<(u64, Act)>) -> Option<()> {
        acts.sort_by_key(|(at, _)| *at);
        let mut ends = 0;
        for (at, act) in acts {
            self.advance(at.saturating_sub(self.world.now))?;
            match act {
                // Cut directly: after the faults, `Act::Cut` would cut the link for good.
                Act::Cut { from, to } => self.world.cut(from, to),
                _ => act.carry_out(&mut self.world),
            }

            if let Act::Pause { span, .. } = act {
                ends = at + span;
            }
        }

        self.advance(ends.saturating_sub(self.world.now))
    }
}

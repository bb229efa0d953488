//! Drills in which nodes stop and restart under the same names.

use process_hub_core::driver::StopReason;
use process_hub_core::steering::Steer;

use crate::base::names::node_name;
use crate::base::random::Random;
use crate::base::{HostId, SECOND, micros};
use crate::oracles::seen::Seen;
use crate::plan::drill::Drill;
use crate::plan::generator::other_settings;
use crate::run::Run;
use crate::run::trial::TRIAL_TIMEOUT;
use crate::world::act::Act;

impl Run {
    /// Evicts one node more than the quorum can spare. The last node must delay its leave until another is back.
    pub(super) fn evict(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        let began = self.world.now;
        let (spared, needed) = hosts.split_at(hosts.len() - self.quorum_for(hosts.len()));
        for host in spared {
            self.leave(*host, TRIAL_TIMEOUT)?;
            self.advance(random.log_between(1_000, 2 * SECOND))?;
        }

        let deadline = 2 * self.converges_within(hosts);
        Act::TryLeave { host: needed[0], deadline, hub_only: false, guards: false }.carry_out(&mut self.world);
        self.advance(random.log_between(SECOND / 10, 5 * SECOND))?;

        for host in spared {
            self.world.boot(*host, false);
        }
        self.await_exit(needed[0], deadline)?;
        self.world.boot(needed[0], false);

        let mut instances = self.world.observer.truth.instances.iter();
        let ended = instances
            .find(|(_, it)| it.stop_reason == Some(StopReason::Locked) && it.gone_at.is_none_or(|at| at > began));
        let problem = ended.map(|(_, instance)| format!("a lock has ended {} of child {}", instance.pid, instance.id));
        self.report_check(needed[0], "evictions in a row", problem)
    }

    pub(super) fn kill_and_restart(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        let (stay, killed) = hosts.split_at(self.quorum_for(hosts.len()));
        for host in killed {
            self.world.crash(*host, random.coin());
        }
        self.advance(random.log_between(1_000, 10 * SECOND))?;

        if random.chance(300_000) {
            for host in &stay[1..] {
                self.world.crash(*host, false);
            }
        }

        self.leave_or_crash(stay[0], random)?;
        for host in stay {
            self.advance(random.log_between(1_000, 2 * SECOND))?;
            self.world.boot(*host, false);
        }

        self.await_ready(stay, "a majority with its disks")?;
        for host in killed {
            self.world.boot(*host, false);
        }

        self.ok_so_far()
    }

    /// Restarts the first node with a different cookie (the cluster's secret). The node must not become ready, so the
    /// rolling restart stops there, and the operator restores the old cookie.
    pub(super) fn roll_with_other_cookie(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        let host = hosts[0];
        let before = self.world.hosts[hosts[0]].encoding;
        self.leave(host, TRIAL_TIMEOUT)?;

        // Simulate the wrong cookie by giving the node an incompatible encoding: the handshake rejects both in the same
        // way.
        self.world.set_encoding(host, before.wrapping_add(1));
        self.world.boot(host, false);

        let is_ready = |run: &Run| run.world.hub(host).is_some_and(|hub| hub.readiness().is_ok());
        self.advance_until(random.between(4 * SECOND, 15 * SECOND), is_ready)?;
        self.report_check(host, "a roll with another cookie", is_ready(self).then(|| "the node is ready".to_owned()))?;
        self.world.set_encoding(host, before);
        self.world.boot(host, false);
        self.ok_so_far()
    }

    pub(super) fn set_and_restart(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        let before = self.world.hub_in_effect().shared_fields();
        let mut changes = [(); 3].map(|()| other_settings(&self.world, random)).concat();
        changes.retain(|(field, value)| !before.contains(&(field.into(), value.into())));
        random.shuffle(&mut changes);
        let Some((field, value)) = changes.pop() else { return self.ok_so_far() };

        // If settings have changed earlier in the run, the nodes restart with new command-line flags, and those replace
        // the value that the operator sets here.
        let keeps_flags = !self.world.may_have_other_settings();
        self.world.set_shared_setting(hosts[0], &field, &value);
        self.agree(hosts);
        self.ok_so_far()?;
        self.world.notify_oracles(&Seen::Healed { survivors: hosts });
        let ordered = self.world.hub_in_effect().shared_fields();

        // Skip the restart if the new partition strategy does not fit this drill: the hub might then need a reset.
        if !Drill::Setting.fits(self.world.hub_in_effect(), &self.bounds(), self.setup.disks) {
            return Some(());
        }

        if self.setup.disks && random.coin() {
            for host in hosts {
                self.world.crash(*host, false);
            }
            for host in hosts {
                self.advance(random.log_between(1_000, SECOND))?;
                self.world.boot(*host, false);
            }
        } else {
            self.world.roll_out(hosts, micros(TRIAL_TIMEOUT), None);
            let within = (self.bounds().leaves + self.converges_within(hosts)) * hosts.len() as u64;
            self.advance_until(within, |run| !run.world.operator.is_rolling_out())?;
        }

        self.await_ready(hosts, "restarts after a change of settings")?;
        // If the nodes' flags wrongly replaced the operator's setting, that would show within a few round trips.
        self.advance(SECOND)?;

        let now = self.world.hub_in_effect().shared_fields();
        let problem =
            (keeps_flags && now != ordered).then(|| format!("{field} = {value} was ordered, and {now:?} is in effect"));
        self.report_check(hosts[0], "restarts after a change of settings", problem)
    }

    pub(super) fn drain_and_reboot(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        let host = hosts[0];
        self.world.steer(host, Steer::Drain { deadline: TRIAL_TIMEOUT });
        self.advance(random.log_between(SECOND / 10, 5 * SECOND))?;
        self.restart_one(hosts, random)?;

        let steering = self.world.hub(hosts[1]).map(process_hub_core::Hub::steering)?;
        let drains = steering.nodes.get(&node_name(host)).is_some_and(|node| node.draining);
        self.report_check(host, "a reboot after a drain", (!drains).then(|| "the node no longer drains".to_owned()))?;

        // The convergence checks detect whether the drained node takes children anyway.
        self.world.has_lasting_steering = true;
        self.agree(hosts);
        self.ok_so_far()?;
        self.world.notify_oracles(&Seen::Healed { survivors: hosts });
        self.world.has_lasting_steering = false;
        self.world.steer(host, Steer::Undrain);
        self.ok_so_far()
    }
}

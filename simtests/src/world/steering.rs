//! Carries out operators' commands. They may come at any moment, also a wrong one.

use process_hub_core::driver::Request;
use process_hub_core::steering::Steer;

use super::World;
use super::context::context;
use super::operator::Command;
use crate::base::HostId;
use crate::base::names::node_name;

impl World {
    /// Sends an operator's command to a node.
    pub(crate) fn steer(&mut self, host: HostId, act: Steer) {
        let hub = self.hub_id().clone();
        self.request(host, Request::Steer { hub, act });
    }

    /// Undoes all drains, cordons, weights and pauses on these hosts, so that the strategy alone places children.
    pub(crate) fn undo_steering(&mut self, hosts: &[HostId]) {
        for host in hosts {
            self.prepare_leave(*host, false);
            for act in [Steer::Undrain, Steer::Uncordon, Steer::Weight(1)] {
                self.steer(*host, act);
            }
        }

        if let Some(host) = hosts.first() {
            // A pause applies to the whole hub, so one resume is enough.
            self.steer(*host, Steer::Resume);
        }
    }

    /// Ends all processes, and switches to the `reconfigured` hub settings for all future incarnations.
    pub(crate) fn reconfigure(&mut self) {
        let Some(later) = self.config.reconfigured.take() else { return };
        self.count("reconfigured");
        for host in self.running_hosts() {
            self.crash(host, false);
        }

        (self.config.hub, self.config.bounds) = *later;
        self.observer.truth.bounds = self.config.bounds;
        self.observer.truth.settings_generation += 1;
        self.settings = super::settings::Settings::default();
        self.observer.truth.has_mixed_settings = false;
    }

    /// Begins to restart these hosts one after the other.
    pub(crate) fn roll_out(&mut self, order: &[HostId], deadline: u64, setting: Option<u8>) {
        self.count("roll_out");
        self.operator.roll_out(self.now, order, deadline, setting);
        self.advance_rollout();
    }

    /// Advances the rolling restart as far as it can go now.
    pub(super) fn advance_rollout(&mut self) {
        loop {
            let hub = |host: HostId| Some(self.hosts[host].process.as_ref()?.node.hub(&self.config.hub.id));
            let is_ready = |host| Some(hub(host)?.is_some_and(|hub| hub.readiness().is_ok()));
            match self.operator.next_command(context!(self), is_ready) {
                Some(Command::Leave(host, deadline)) => _ = self.request(host, Request::Leave { deadline }),
                Some(Command::Boot(host)) => self.boot(host, false),
                None => return,
            }
        }
    }

    /// Asks `host` to forget `gone`, which may be down, cut off, or in its view.
    pub(super) fn forget(&mut self, host: HostId, gone: HostId) {
        if !self.is_up(host) {
            return;
        }

        self.count("request_forget");
        let names = self.hosts.len() - self.operator.forget((gone, self.hosts[gone].incarnation));
        if self.config.bounds.majority {
            self.lower_quorum(names / 2 + 1);
        }
        self.steer(host, Steer::Forget { node: node_name(gone) });
    }

    /// Whether an operator has tried to forget the host's running incarnation, which may then need a restart to rejoin.
    pub(super) fn is_forgotten(&self, host: HostId) -> bool {
        self.operator.has_forgotten((host, self.hosts[host].incarnation))
    }

    /// Asks `host` to reset the cluster's size.
    pub(super) fn reset_size(&mut self, host: HostId, size: u32) {
        if !self.is_up(host) {
            return;
        }

        self.count("reset_size");
        if self.config.bounds.majority {
            self.lower_quorum(size as usize / 2 + 1);
        }
        self.request(host, Request::ResetClusterSize { hub: self.hub_id().clone(), size });
    }
}

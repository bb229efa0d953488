//! Sends operators' commands, such as drain, cordon and pause, and undoes them.

use process_hub_core::driver::Request;
use process_hub_core::steering::Steer;

use super::World;
use crate::base::HostId;

impl World {
    /// Sends an operator's command to a node.
    pub(crate) fn steer(&mut self, host: HostId, act: Steer) {
        let hub = self.hub_id().clone();
        self.request(host, Request::Steer { hub, act });
    }

    /// Undoes all drains, cordons, weights and pauses on these hosts, so that the strategy alone places children.
    pub(crate) fn undo_steering(&mut self, hosts: &[HostId]) {
        for host in hosts {
            [Steer::Undrain, Steer::Uncordon, Steer::Weight(1)].into_iter().for_each(|act| self.steer(*host, act));
        }
        if let Some(host) = hosts.first() {
            // A pause applies to the whole hub, so one resume is enough.
            self.steer(*host, Steer::Resume);
        }
    }
}

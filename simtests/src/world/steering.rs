//! What operators have said about nodes, and how it is undone.

use process_hub_core::driver::Request;
use process_hub_core::steering::Steer;

use super::World;
use crate::base::HostId;

impl World {
    /// An operator asks a node for something.
    pub(crate) fn steer(&mut self, host: HostId, act: Steer) {
        let hub = self.hub_id().clone();
        self.request(host, Request::Steer { hub, act });
    }

    /// Operators undo all that they did about these nodes, so that children are where their strategy wants them.
    pub(crate) fn undo_steering(&mut self, hosts: &[HostId]) {
        for host in hosts {
            [Steer::Undrain, Steer::Uncordon, Steer::Weight(1)].into_iter().for_each(|act| self.steer(*host, act));
        }
        if let Some(host) = hosts.first() {
            // This is said once, and for all.
            self.steer(*host, Steer::Resume);
        }
    }
}

//! Operators' commands that change which nodes count: forgetting a node, and resetting the cluster's size. They may come
//! at any moment, also a wrong one.

use process_hub_core::driver::Request;
use process_hub_core::steering::Steer;

use super::World;
use crate::base::HostId;
use crate::base::names::node_name;

impl World {
    /// Asks `host` to forget `gone`, which may be down, cut off, or in its view.
    pub(super) fn forget(&mut self, host: HostId, gone: HostId) {
        if !self.is_up(host) {
            return;
        }
        self.count("request_forget");
        self.hosts[gone].forgotten_incarnation = Some(self.hosts[gone].incarnation);
        if self.config.bounds.majority {
            let names = self.hosts.iter().filter(|host| host.forgotten_incarnation.is_none()).count();
            self.lower_quorum(names / 2 + 1);
        }
        self.steer(host, Steer::Forget { node: node_name(gone) });
    }

    /// Whether an operator has tried to forget the host's running incarnation, which may then need a restart to rejoin.
    pub(super) fn is_forgotten(&self, host: HostId) -> bool {
        self.hosts[host].forgotten_incarnation == Some(self.hosts[host].incarnation)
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

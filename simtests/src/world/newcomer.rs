//! Adds new hosts, and predicts which hosts can discover each other.

use process_hub_core::config::NodeConfig;
use process_hub_core::status::{MemberInfo, MemberState};

use super::World;
use super::host::{Clock, Host, Process};
use crate::base::HostId;
use crate::base::names::{address, alias, node_name};

impl World {
    /// Adds a host that joins through the `survivors` and is cut off from all others.
    pub(crate) fn add_host(&mut self, survivors: &[HostId]) -> HostId {
        let host = self.hosts.len();
        let mut config = NodeConfig::new(node_name(host), address(host));
        config.join = survivors.iter().map(|other| address(*other).into()).collect();
        config.membership = self.hosts[0].config.membership.clone();
        self.hosts.push(Host::new(host, config, Clock { offset: 1, ppm: 0 }));
        self.net.add_host(self.config.delay);
        self.sent.push(0);
        self.observer.truth.add_host();
        self.set_encoding(host, self.hosts[0].encoding);

        if let Some(history) = &mut self.history {
            history.join(node_name(host).as_str());
        }
        for other in (0..host).filter(|other| !survivors.contains(other)) {
            self.cut(host, other);
            self.cut(other, host);
        }

        host
    }

    /// Whether any of these hosts still considers a departed member alive, that is, sees more live members than there
    /// are hosts in `hosts`.
    pub(crate) fn counts_departed_member(&self, hosts: &[HostId]) -> bool {
        let is_up = |info: &MemberInfo| matches!(info.state, MemberState::Up | MemberState::Suspect);
        let processes = hosts.iter().filter_map(|host| self.hosts[*host].process.as_ref());
        processes
            .into_iter()
            .any(|process| process.node.members().iter().filter(|info| is_up(info)).count() > hosts.len())
    }

    /// Whether each of these hosts, if restarted alone, can rejoin the others. A node that has left is dialled only
    /// through a join address, so each host must have another as a join address, or be a join address of another.
    pub(crate) fn can_rejoin(&self, hosts: &[HostId]) -> bool {
        let is_join_address = |one: HostId, other: HostId| {
            let addr = address(other);
            let join = &self.hosts[one].config.join;
            join.iter().any(|join| join.as_str() == addr || join.as_str() == alias(&addr))
        };
        let others = |one: HostId| hosts.iter().copied().filter(move |other| *other != one);
        hosts
            .iter()
            .all(|one| others(*one).any(|other| is_join_address(*one, other) || is_join_address(other, *one)))
    }

    /// Whether these hosts can all discover each other on a healthy network. Each dials its join addresses and the
    /// members that its incarnation has met, except those that announced a leave. A host that meets a member learns of
    /// all nodes which that member knows.
    pub(crate) fn can_meet(&self, hosts: &[HostId]) -> bool {
        // A member counts as having left as soon as one host knows that it has, because that host informs the hosts
        // that only consider it lost.
        let has_left = |host: HostId| {
            let processes = hosts.iter().filter_map(|one| self.hosts[*one].process.as_ref());
            let mut infos = processes.flat_map(|process| process.node.members());
            infos.any(|info| info.state == MemberState::Left && info.member.node == node_name(host))
        };
        let looks_for = |one: HostId, other: HostId| {
            let this = &self.hosts[one];
            let addr = address(other);
            let is_join_address = this
                .config
                .join
                .iter()
                .any(|join| join.as_str() == addr || join.as_str() == alias(&addr));

            let stays = |process: &&Process| process.leaving.is_none() && !self.needs_restart(one);
            let that = &self.hosts[other];
            let leaves = that.process.as_ref().map_or(that.has_left, |process| process.leaving.is_some());
            is_join_address
                || !leaves
                    && !has_left(other)
                    && this.process.as_ref().filter(stays).is_some_and(|process| {
                        let name = node_name(other);
                        let is_known = |info: &MemberInfo| {
                            info.state != MemberState::Left
                                && (!that.left_before || that.clock.is_latest(info.member.boot))
                        };
                        process
                            .node
                            .members()
                            .iter()
                            .any(|info| info.member.node == name && is_known(info))
                    })
        };

        let mut found: Vec<HostId> = hosts.iter().copied().take(1).collect();
        let mut at = 0;
        while let Some(one) = found.get(at).copied() {
            at += 1;
            let new = |other: &HostId| !found.contains(other) && (looks_for(one, *other) || looks_for(*other, one));
            let new: Vec<_> = hosts.iter().copied().filter(new).collect();
            found.extend(new);
        }

        found.len() == hosts.len()
    }
}

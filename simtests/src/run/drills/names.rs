//! Drills that change the set of node names in the cluster.

use process_hub_core::driver::{Reply, Request};
use process_hub_core::steering::Steer;

use crate::base::names::node_name;
use crate::base::random::Random;
use crate::base::{HostId, SECOND};
use crate::run::Run;

impl Run {
    pub(super) fn receive_visitor(&mut self, hosts: &mut Vec<HostId>, random: &mut Random) -> Option<()> {
        if !self.quorum_admits_newcomer() {
            return self.rename(hosts, random);
        }

        self.add_node(hosts)?;
        let visitor = hosts.pop()?;
        self.retire(visitor, hosts, random)?;
        self.await_size(hosts)?;
        self.restart_one(hosts, random)
    }

    /// Follows "Rename a node" in `docs/operate/upgrading.md`.
    pub(super) fn rename(&mut self, hosts: &mut Vec<HostId>, random: &mut Random) -> Option<()> {
        let has_room = self.quorum_admits_newcomer();
        if has_room {
            self.add_node(hosts)?;
        }

        let old = hosts.remove(0);
        self.retire(old, hosts, random)?;
        if !has_room {
            self.add_node(hosts)?;
        }

        self.await_size(hosts)?;
        random.shuffle(hosts);
        self.restart_one(hosts, random)
    }

    /// Retires up to three nodes, as long as enough remain for the quorum to survive a restart.
    pub(super) fn retire_nodes(&mut self, hosts: &mut Vec<HostId>, random: &mut Random) -> Option<()> {
        for _ in 0..random.between(1, 3) {
            if hosts.len() - 1 <= self.quorum_for(hosts.len() - 1) {
                break;
            }

            let old = hosts.pop()?;
            self.retire(old, hosts, random)?;
            self.cause_random_outage(hosts, random)?;
            self.await_ready(hosts, "an outage after a node was forgotten")?;
            self.await_size(hosts)?;
        }

        self.restart_one(hosts, random)
    }

    pub(super) fn reset_to_survivors(&mut self, hosts: &mut Vec<HostId>, random: &mut Random) -> Option<()> {
        let survivors = random.between(1, self.quorum_for(hosts.len()) as u64 - 1) as usize;
        let lost = hosts.split_off(survivors);
        for host in &lost {
            self.world.crash(*host, random.coin());
        }

        // The operator acts once the survivors are locked and no longer count the lost nodes as members.
        let has_noticed = |run: &Run| {
            let is_locked = |host: &HostId| run.world.hub(*host).is_some_and(|hub| hub.is_locked());
            hosts.iter().all(is_locked) && !run.world.counts_departed_member(hosts)
        };
        self.advance_until(self.converges_within(hosts), has_noticed)?;
        self.advance(random.log_between(SECOND, 10 * SECOND))?;
        self.world.lower_quorum(survivors / 2 + 1);

        let reset =
            Request::ResetClusterSize { hub: self.world.hub_id().clone(), size: u32::try_from(survivors).ok()? };
        self.expect_reply(hosts[0], "a reset", reset, |reply| matches!(reply, Reply::Reset(Ok(()))));
        self.await_ready(hosts, "a reset to the survivors")?;

        if self.tracks_size() && random.coin() {
            // Sometimes one of the lost machines is repaired and rejoins.
            hosts.push(lost[0]);
            self.world.boot(lost[0], false);
            self.await_ready(hosts, "the return of a lost node")?;
        }

        if hosts.len() > 2 {
            self.restart_one(hosts, random)
        } else {
            self.ok_so_far()
        }
    }

    fn add_node(&mut self, hosts: &mut Vec<HostId>) -> Option<()> {
        let newcomer = self.world.add_host(hosts);
        hosts.push(newcomer);
        self.world.boot(newcomer, false);
        self.await_ready(hosts, "a new node")
    }

    /// Waits until the forgotten nodes no longer count towards the cluster size, which the `process-hub hubs` command
    /// shows to an operator.
    fn await_size(&mut self, hosts: &[HostId]) -> Option<()> {
        let other_size = |run: &Run| {
            let mut sizes = hosts
                .iter()
                .filter_map(|host| run.world.hub(*host))
                .map(|hub| hub.cluster_size() as usize);
            sizes.find(|size| run.tracks_size() && *size != hosts.len())
        };

        self.advance_until(self.bounds().unlocks, |run| other_size(run).is_none())?;
        let problem = other_size(self).map(|size| format!("{} nodes count as {size}", hosts.len()));
        self.report_check(hosts[0], "a forget", problem)?;

        // Wait a little longer: the last step of forgetting a node must reach the disks. Also, if the cluster size is
        // fixed, the check above cannot show that the node has been forgotten.
        self.advance(SECOND)
    }

    /// Ends the node `old` for good, and has one of the `others` forget it.
    fn retire(&mut self, old: HostId, others: &[HostId], random: &mut Random) -> Option<()> {
        self.leave_or_crash(old, random)?;
        self.await_ready(others, "the end of a node")?;
        self.world.lower_quorum(self.quorum_for(others.len()));
        self.world.count("forgotten");

        let forget = Request::Steer { hub: self.world.hub_id().clone(), act: Steer::Forget { node: node_name(old) } };
        self.expect_reply(random.pick(others)?, "a forget", forget, |reply| matches!(reply, Reply::Steered(Ok(_))));
        self.advance(random.log_between(1_000, 3 * SECOND))
    }
}

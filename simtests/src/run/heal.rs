//! Ends the faults, and chooses the core: the hosts that must converge afterwards.

use process_hub_core::config::Partition;
use process_hub_core::quorum::{grants, most_names};
use process_hub_core::status::Phase;

use super::quiet::MAX_ONGOING_FAULT;
use super::{DecisionSource, PROBE_INTERVAL, Run, Stage};
use crate::base::HostId;
use crate::plan::generator::serving_part;
use crate::world::act::{Act, Decision, Operation};
use crate::world::contract::Faults;

/// In one seed in this many, two nodes stay cut off from each other after the faults end.
const PERMANENT_CUT_ONE_IN: u64 = 17;

impl Run {
    /// Ends the faults. Returns the hosts that must converge, or `None` if they cannot.
    pub(super) fn heal(&mut self) -> Option<Vec<HostId>> {
        let end = self.setup.faults_until;
        match &mut self.source {
            DecisionSource::Drawn(generator) => {
                self.world.run_until(end);

                // A part that serves under another partition rule than the rest may have to adopt their rule, under
                // which it has no quorum.
                let serves = serving_part(&self.world).is_some() && self.world.has_one_partition_rule();
                let act = generator.heal(&self.world);
                self.apply_unplanned_act(end, act);
                self.restart_nodes();

                if self.world.contract_state.contract.faults > Faults::Crashes {
                    self.reset_size(self.world.now, serves);
                    self.cut_links_permanently();
                }

                // Also process the events due at this very instant, as a replay does.
                self.world.run_until(self.world.now);
            }
            // In a replay, first carry out the remaining recorded decisions. If the next one then resets the cluster
            // size, the time allowed for convergence starts after that reset.
            DecisionSource::Recorded(_) => {
                self.run_until(end);
                self.restart_nodes();
                if let DecisionSource::Recorded(decisions) = &self.source
                    && let Some(Decision { at, act: Act::ResetSize { .. }, .. }) = decisions.front()
                {
                    self.run_until(*at);
                }
            }
        }

        self.survivors().filter(|_| self.can_meet && !self.is_over()).cloned()
    }

    /// Starts each leaver again once it has left by itself. Then restarts the nodes with a wrong configuration or a
    /// forgotten name, but only after a quiet phase has shown that none is stuck.
    fn restart_nodes(&mut self) -> Option<()> {
        let survivors = self.survivors()?.clone();
        if !survivors
            .iter()
            .any(|host| self.world.is_leaving(*host) || self.world.needs_restart(*host))
        {
            return Some(());
        }

        self.advance_until(MAX_ONGOING_FAULT, |run| !survivors.iter().any(|host| run.world.is_leaving(*host)))?;
        for host in &survivors {
            self.world.boot(*host, false);
        }

        if survivors.iter().any(|host| self.world.needs_restart(*host)) && self.world.insider.is_none() {
            self.quiet_phase();
            self.ok_so_far()?;
        }

        for host in &survivors {
            if self.world.needs_restart(*host) {
                self.world.crash(*host, false);
                self.world.boot(*host, false);
            }
        }

        self.world.resume_work(&survivors);
        Some(())
    }

    /// Whether the hosts in `survivors` can regain a quorum. In a shrunk run they may be unable to, because shrinking
    /// has removed nodes or an operator's reset of the cluster size.
    pub(super) fn can_recover(&self, survivors: &[HostId]) -> bool {
        let DecisionSource::Recorded(next) = &self.source else { return true };
        if let Some((part, needed)) = serving_part(&self.world)
            && part.iter().filter(|host| survivors.contains(host)).count() >= needed
        {
            return true;
        }
        if self.world.may_have_other_settings() && self.bounds().lease > 0 && survivors.len() < self.world.hosts.len() {
            return false;
        }

        let nodes = self.world.hosts.len();
        let partition = &self.world.config.hub.partition;
        let size = match partition {
            Partition::MajorityQuorum { initial_cluster_size, .. } => nodes.max(*initial_cluster_size as usize),
            _ => nodes,
        };
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let (Some(needed), Some(most)) = (grants(partition, size), most_names(partition, size)) else { return true };
        let needed = needed as usize;
        let most = most as usize;

        // Recovery needs all possible nodes, or a quorum of nodes that never restarted, or an operator's size reset.
        // The end of the faults restarts the nodes that are leaving.
        let stays = |host: HostId| {
            self.world.hosts[host]
                .process
                .as_ref()
                .is_some_and(|process| process.leaving.is_none())
        };

        let remembers = |host: &&HostId| stays(**host) && self.world.hosts[**host].incarnation == 1;
        let boots = |act: &Act| matches!(act, Act::Boot { .. });
        let resets = |act: &Act| matches!(act, Act::ResetSize { .. });
        let since = self
            .applied_decisions
            .iter()
            .rev()
            .map(|done| &done.act)
            .take_while(|act| !boots(act));

        let has_size_reset = || since.chain(next.front().map(|next| &next.act)).any(resets);
        let has_no_leases = self.world.insider.is_some() || self.bounds().lease == 0;
        survivors.len() >= needed
            && (has_no_leases
                || survivors.len() >= most
                || survivors.iter().filter(remembers).count() >= needed
                || has_size_reset())
    }

    /// The hosts that must converge, once the faults have ended.
    fn survivors(&self) -> Option<&Vec<HostId>> {
        self.applied_decisions.iter().rev().find_map(|decision| match &decision.act {
            Act::Heal { core: survivors, .. } => Some(survivors),
            _ => None,
        })
    }

    /// In some runs, cuts links of one surviving node for good, so that other nodes must relay its messages. It cuts
    /// one link, or all but one if the run has `Relays`. Runs that end by checking the traffic of an idle cluster
    /// are exempt.
    fn cut_links_permanently(&mut self) {
        let Some(survivors) = self
            .survivors()
            .filter(|survivors| survivors.len() > 2 && self.last_stage != Stage::Quiet)
            .filter(|_| self.setup.relays || self.setup.seed.is_multiple_of(PERMANENT_CUT_ONE_IN))
            // Do not cut if only some nodes are seed nodes: the cut could separate a node from its only seed node.
            .filter(|_| self.setup.seeds == 0 && self.setup.drill.is_none())
        else {
            return;
        };

        let at = usize::try_from(self.setup.seed / PERMANENT_CUT_ONE_IN).unwrap_or(0) % survivors.len();
        let cuts = if self.setup.relays { survivors.len() - 2 } else { 1 };
        let pairs: Vec<_> = (1..=cuts)
            .map(|after| (survivors[at], survivors[(at + after) % survivors.len()]))
            .collect();
        for (from, to) in pairs.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]) {
            self.apply_unplanned_act(self.world.now, Act::Cut { from, to });
        }
    }

    /// Resets the cluster size. An operator must do that if all nodes have lost their quorum state, and the cluster has
    /// fewer nodes than its quorum would admit (for example four nodes, where a quorum of three admits five). Some
    /// seeds also reset it when there is no need.
    fn reset_size(&mut self, healed: u64, serves: bool) {
        let nodes = self.setup.nodes;
        let needless = serves || !nodes.is_multiple_of(2);
        if self.bounds().lease == 0 || needless && !self.setup.seed.is_multiple_of(4) {
            return;
        }

        let Some(Decision { act: Act::Heal { core: survivors, .. }, .. }) = self.applied_decisions.last() else {
            return;
        };
        if survivors.len() < nodes {
            return;
        }

        let Some(host) = survivors.first().copied() else { return };
        let size = u32::try_from(nodes).unwrap_or(u32::MAX);
        self.apply_unplanned_act(healed + self.bounds().converge / 4, Act::ResetSize { host, size });
    }

    /// Resumes rebalancing again at time `at` if all of `survivors` is still paused. A concurrent pause on another node
    /// may have overridden the operator's first resume.
    pub(super) fn resume_rebalancing(&mut self, survivors: &[HostId], at: u64) {
        let due = (at..at + PROBE_INTERVAL).contains(&self.world.now) && !self.world.has_lasting_steering;
        let paused = |host: &HostId| self.world.hub(*host).is_some_and(|hub| hub.steering().paused);
        // A node that is still joining refuses the command.
        let is_ready = |host: &HostId| self.world.hub(*host).is_some_and(|hub| hub.phase() == Phase::Ready);
        if let Some(host) = survivors
            .iter()
            .copied()
            .find(|host| due && is_ready(host) && survivors.iter().all(paused))
        {
            // Not recorded as a decision, so that a shrunk run resumes in the same way.
            Act::Operate { host, what: Operation::Resume }.carry_out(&mut self.world);
        }
    }
}

//! The end of the faults: who is to converge, and what is done about it.

use process_hub_core::config::Partition;
use process_hub_core::quorum::{grants, most_names};

use super::{PROBE, Run, Source, Stage};
use crate::base::HostId;
use crate::plan::faults::serving_part;
use crate::world::act::{Act, Decision, Operation};

/// In one seed of so many two nodes stay cut off from each other.
const PARTED: u64 = 17;

impl Run {
    /// The faults end; who is to converge from then on.
    pub(super) fn heal(&mut self) -> Option<Vec<HostId>> {
        let end = self.setup.faults_until;
        match &mut self.source {
            Source::Drawn { chaos, .. } => {
                self.world.run_until(end);
                let (act, serves) = (chaos.heal(&self.world), serving_part(&self.world).is_some());
                self.decide(end, act);
                self.reset_size(end, serves);
                self.part_two();
                // What follows at this very moment counts where it is noted, too.
                self.world.run_until(self.world.now);
            }
            // What else was to be done at the very end comes first. The time to converge begins once the size is reset, if it is.
            Source::Noted(_) => {
                self.run_until(end);
                if let Source::Noted(decisions) = &self.source
                    && let Some(Decision { at, act: Act::ResetSize { .. }, .. }) = decisions.front()
                {
                    self.run_until(*at);
                }
            }
        }
        self.core().filter(|_| self.can_meet).cloned()
    }

    /// Whether those that are to converge can have a quorum: of what the shrinker leaves of a run, without some nodes or an operator's
    /// word, not all can.
    pub(super) fn can_recover(&self, core: &[HostId]) -> bool {
        let Source::Noted(next) = &self.source else { return true };
        if let Some((part, needed)) = serving_part(&self.world)
            && part.iter().filter(|host| core.contains(host)).count() >= needed
        {
            return true;
        }
        if self.world.may_have_other_settings() && self.bounds().lease > 0 && core.len() < self.world.hosts.len() {
            return false;
        }
        let (nodes, partition) = (self.world.hosts.len(), &self.world.config.hub.partition);
        let size = match partition {
            Partition::MajorityQuorum { initial_cluster_size, .. } => nodes.max(*initial_cluster_size as usize),
            _ => nodes,
        };
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let (Some(needed), Some(most)) = (grants(partition, size), most_names(partition, size)) else { return true };
        let (needed, most) = (needed as usize, most as usize);
        // All there can be are there; or those that never restarted remember; or an operator says how many there are.
        let remembers = |host: &&HostId| self.world.is_up(**host) && self.world.hosts[**host].boots.len() == 1;
        let boots = |act: &Act| matches!(act, Act::Boot { .. });
        let resets = |act: &Act| matches!(act, Act::ResetSize { .. });
        let since = self.done.iter().rev().map(|done| &done.act).take_while(|act| !boots(act));
        let is_told = || since.chain(next.front().map(|next| &next.act)).any(resets);
        let has_no_leases = self.world.insider.is_some() || self.bounds().lease == 0;
        core.len() >= needed
            && (has_no_leases || core.len() >= most || core.iter().filter(remembers).count() >= needed || is_told())
    }

    /// Who is to converge, once the faults have ended.
    fn core(&self) -> Option<&Vec<HostId>> {
        self.done.iter().rev().find_map(|decision| match &decision.act {
            Act::Heal { core, .. } => Some(core),
            _ => None,
        })
    }

    /// In some runs two nodes of the core never hear each other again: the others pass on what they say. How much is said in
    /// peace is not asked there.
    fn part_two(&mut self) {
        let Some(core) = self
            .core()
            .filter(|core| core.len() > 2 && self.until != Stage::Quiet)
            .filter(|_| self.setup.relays || self.setup.seed.is_multiple_of(PARTED))
            // Whoever looks for one other only has to reach that.
            .filter(|_| self.setup.seeds == 0)
        else {
            return;
        };
        let at = usize::try_from(self.setup.seed / PARTED).unwrap_or(0) % core.len();
        let (one, other) = (core[at], core[(at + 1) % core.len()]);
        for (from, to) in [(one, other), (other, one)] {
            self.decide(self.world.now, Act::Cut { from, to });
        }
    }

    /// Where all have forgotten what a quorum knew and there are fewer of them than there could be, an operator has to
    /// say how many there are. Now and then one does so without need.
    fn reset_size(&mut self, healed: u64, serves: bool) {
        let nodes = self.setup.nodes;
        let needless = serves || !nodes.is_multiple_of(2);
        if self.bounds().lease == 0 || needless && !self.setup.seed.is_multiple_of(4) {
            return;
        }
        let Some(Decision { act: Act::Heal { core, .. }, .. }) = self.done.last() else { return };
        if core.len() < nodes {
            return;
        }
        let Some(host) = core.first().copied() else { return };
        let size = u32::try_from(nodes).unwrap_or(u32::MAX);
        self.decide(healed + self.bounds().converge / 4, Act::ResetSize { host, size });
    }

    /// An operator who has resumed what was paused finds that it was paused elsewhere at the same time, and resumes it once
    /// more, when all have heard of that.
    pub(super) fn resume(&mut self, core: &[HostId], at: u64) {
        let due = (at..at + PROBE).contains(&self.world.now) && !self.world.steered;
        let paused = |host: &HostId| self.world.hub(*host).is_some_and(|hub| hub.steering().paused);
        if let Some(host) = core.first().copied().filter(|_| due && core.iter().all(paused)) {
            // It is no decision: what is left of a run when others are left out ends so, too.
            Act::Operate { host, what: Operation::Resume }.carry_out(&mut self.world);
        }
    }
}

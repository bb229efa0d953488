//! The calm span after the heal. Whatever faults a run has had, the guarantees of planned moves hold again once the
//! cluster is at rest, so the checks of messages judge the move of a busy child.

use super::Run;
use crate::base::HostId;
use crate::base::names::child_number;
use crate::base::random::{Purpose, Random};
use crate::oracles::seen::Seen;
use crate::plan::mail::bursts;
use crate::world::act::{Act, Decision, PERMANENT_CUT_COUNTER};
use crate::world::contract::MIN_DRAWN_TIMEOUT;

/// The most casts that fill the mailbox.
const BURST: usize = 12;

impl Run {
    pub(super) fn calm_span(&mut self, survivors: &[HostId]) {
        if !self.setup.calm_span || !self.is_calm(survivors) {
            return;
        }
        let Some(decisions) = self.busy_move(survivors) else { return };

        self.world.notify_oracles(&Seen::Healed { survivors });
        self.world.begin_calm_span();
        for decision in decisions {
            decision.act.carry_out(&mut self.world);
        }

        self.agree(survivors);
        self.world.end_calm_span();
    }

    /// Whether all running nodes are ready and linked, and may take children.
    fn is_calm(&self, survivors: &[HostId]) -> bool {
        let is_ready = |host: &HostId| self.world.hub(*host).is_some_and(|hub| hub.readiness().is_ok());
        let has_lasting_fault = self.world.counts.contains_key(PERMANENT_CUT_COUNTER)
            || self.world.has_lasting_steering
            || self.setup.insider.is_some();
        !has_lasting_fault && !self.is_over() && survivors.iter().all(is_ready)
    }

    /// The bursts to one child, and its move to a node that has no copy if there is such a node.
    fn busy_move(&self, survivors: &[HostId]) -> Option<Vec<Decision>> {
        let mut random = Random::keyed(self.setup.seed, Purpose::Mail, [u64::MAX]);
        let host = random.pick(survivors)?;
        let hub = self.world.hub(host)?;
        let running = hub.registry().iter().filter(|(_, row)| !row.placements.is_empty());
        let id = random.pick(&Vec::from_iter(running.map(|(id, _)| id)))?;

        let owners = hub.owners(id);
        let is_free = |other: &HostId| !owners.contains(&&self.world.hosts[*other].config.name);
        let free = Vec::from_iter(survivors.iter().copied().filter(is_free));
        let to = random.pick(&free).unwrap_or(host);

        let act = Act::Migrate { host, child: child_number(id)?, to, timeout: MIN_DRAWN_TIMEOUT };
        let migration = Decision { at: self.world.now, fault: 0, act };
        let most = self.world.mailbox_capacity.min(BURST) as u64;
        let mut decisions = bursts(&migration, self.applied_decisions.len(), &self.world, most)?;

        // A node outside the part would reach another copy of the child.
        decisions.retain(|decision| matches!(decision.act, Act::Burst { host, .. } if survivors.contains(&host)));
        decisions.push(migration);
        Some(decisions)
    }
}

//! Draws the contract of a run, and its quiet phases.

use super::profile::Profile;
use super::{Family, Focus, Plan};
use crate::base::random::{Random, Stream};
use crate::world::contract::{Contract, Faults};

impl Plan {
    /// Draws a contract that leaves room for the faults of the plan.
    pub(super) fn draw_contract(&mut self, profile: Profile) {
        let mut random = Random::new(self.world.seed, Stream::Contract);
        let has = |family| self.families.contains_key(&family) || self.steps.iter().any(|step| step.1 == Some(family));
        // These runs are about the loss of several nodes' memory.
        let loses_memory =
            self.has_permanent_losses || self.initial_hub.is_some() || self.focus == Some(Focus::Majorities);
        let faults = match profile {
            Profile::Planned => Faults::Planned,
            Profile::Crashes => Faults::Crashes,
            Profile::Insider => Faults::Any,
            _ if has(Family::Forget) && random.chance(700_000) => Faults::Any,
            _ if loses_memory || random.chance(400_000) => Faults::Unforgotten,
            _ => Faults::Remembered,
        };
        let quorum = self.world.bounds.quorum > 0 && self.initial_hub.is_none();
        self.contract = Contract { faults, quorum: quorum && (faults <= Faults::Crashes || random.chance(850_000)) };

        // A branch repeats a small run up to a certain time, so a small run is quiet only at its end.
        let (midway, at_end) = (random.chance(400_000) && self.steps.is_empty(), random.chance(400_000));
        if self.converges && self.insider.is_none() {
            let times = [midway.then(|| random.between(0, self.faults_until)), at_end.then_some(self.faults_until)];
            self.quiet_phases = times.into_iter().flatten().collect();
        }
    }
}

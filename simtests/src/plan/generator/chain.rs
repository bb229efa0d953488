//! Chains of phases. A phase is one partition of the nodes, held until it has settled, with an act in it. At its end
//! each node calls some children, so that a stale token or state shows.

use super::network::links;
use super::numbering::{self, RENAMINGS};
use super::{BOOTED_AT, Generator};
use crate::base::{HostId, SECOND, percent};
use crate::plan::presets::CHAIN_SETTINGS;
use crate::plan::space::Feature::{self, Forget, Leave, Move, Restart, Start, Stop};
use crate::world::act::Act;

/// The acts that a phase can have.
pub(super) const ACTS: [Feature; 6] = [Start, Stop, Move, Restart, Leave, Forget];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Phase {
    /// The side that each node is on.
    pub(super) sides: Vec<usize>,
    pub(super) act: Option<(Feature, HostId)>,
}

/// The time in which nodes notice a partition, in microseconds.
const DETECTION_TIME: u64 = 3 * SECOND;

/// How many seeds the profile `chain` needs to run every short chain under every setting.
#[must_use]
pub fn short_chains() -> u64 {
    numbering::chain_count() * CHAIN_SETTINGS.len() as u64
}

impl Generator {
    fn draw_phases(&mut self) -> Vec<Phase> {
        if self.has(Feature::Numbered) {
            // The order of the members tells the nodes apart, so each chain gets other names.
            let names = RENAMINGS[self.random.below(RENAMINGS.len())];
            let chain = numbering::sample(self.plan.setup.seed / CHAIN_SETTINGS.len() as u64);
            return chain.iter().map(|phase| phase.renamed(names)).collect();
        }

        let may_forget = !self.has(Feature::SeedNodes) && !self.has(Feature::SecondHub);
        // A drawn phase seldom leaves a quorum that can drop a name.
        let first = self
            .has(Feature::Shrinks)
            .then(|| Phase { sides: vec![0; self.plan.setup.nodes], act: Some((Forget, self.any_host())) });
        let phases = (0..self.plan.point.get(Feature::Chain)).map(|_| {
            let act = self
                .random
                .pick(&ACTS)
                .filter(|act| (may_forget || *act != Forget) && self.random.chance(percent(80)));
            Phase { sides: self.draw_sides(), act: act.map(|act| (act, self.any_host())) }
        });
        first.into_iter().chain(phases).collect()
    }

    pub(super) fn plan_chain(&mut self) {
        let nodes = self.plan.setup.nodes;
        let children = self.plan.children.min(6);
        let mut now = BOOTED_AT + 3 * SECOND / 2;
        let mut before = Phase { sides: vec![0; nodes], act: None };
        for phase in self.draw_phases() {
            self.begin_fault(Feature::Chain);
            for (from, to) in links(nodes) {
                match (before.sides[from] == before.sides[to], phase.sides[from] == phase.sides[to]) {
                    (true, false) => self.at(now, Act::Cut { from, to }),
                    (false, true) => self.at(now, Act::Uncut { from, to }),
                    _ => {}
                }
            }

            self.begin_fault(Feature::Chain);
            if let Some((Leave | Forget, host)) = before.act {
                self.restart(now, host);
            }

            let mut settled = now + DETECTION_TIME;
            if self.has(Feature::Numbered) || self.random.chance(percent(60)) {
                self.at(settled, Act::Quiet);
            } else {
                settled = now + self.random.log_between(SECOND / 4, 8 * SECOND);
            }

            self.begin_fault(Feature::Chain);
            match phase.act {
                Some((Start, host)) => self.start(settled, host, children / 2..children + 2, true),
                Some((Stop, host)) => self.stop(settled, host, children / 2..children + 2),
                Some((Move, host)) => {
                    for child in 0..children {
                        self.request(settled, Move, host, child);
                    }
                }
                // The node restarts just as the partition changes.
                Some((Restart, host)) => self.crash(now, host, false, now),
                Some((Leave, host)) => self.at(settled, Act::Leave { host, deadline: SECOND, hub_only: false }),
                Some((_, gone)) => {
                    let others = self.hosts().filter(|host| *host != gone);
                    if others.clone().any(|host| phase.sides[host] == phase.sides[gone]) {
                        self.at(now, Act::Crash { host: gone, silent: false });
                    }
                    for host in others {
                        self.at(settled, Act::Forget { host, gone });
                    }
                }
                None => {}
            }

            let ends = settled + 3 * SECOND / 2;
            for call in 0..nodes * children {
                self.request(ends, Feature::Call, call % nodes, call / nodes);
            }

            now = ends + SECOND / 5;
            before = phase;
            self.plan.setup.faults_until = now;
        }
    }
}

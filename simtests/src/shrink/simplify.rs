//! Simplifies the remaining run: fewer nodes, default settings, shorter waits, merged requests.

use std::collections::BTreeSet;

use process_hub_core::__private::spell_out_stored;
use process_hub_core::config::{HubConfig, Partition};

use super::{Shrinker, pieces};
use crate::base::HostId;
use crate::base::names::hub_id;
use crate::plan::decisions::{ClockSetup, Decisions};
use crate::run::Stage;
use crate::world::act::Act;

/// The maximum number of decisions that a pass handles if it tries each decision separately.
const MAX_DECISIONS: usize = 60;

impl Shrinker {
    /// If the violation occurs after the faults have ended, tries to remove that fault-free phase of the run, or else
    /// to shorten it.
    pub(super) fn without_heal(&mut self) {
        if self.stage > Stage::Faults {
            let time = self.violation.time;
            self.change(|run| {
                run.decisions.retain(|decision| !pieces::is_heal(&decision.act));
                run.setup.faults_until = time;
            });
        }

        if self.stage > Stage::Faults {
            self.change(|run| run.setup.long_quiet = false);
            self.change(|run| run.setup.brief = true);
        }
    }

    /// Turns off features that slow the simulation down and seldom matter.
    pub(super) fn without_slow_features(&mut self) {
        self.change(|run| run.setup.drill = None);
        self.change(|run| run.setup.neighbour = false);
        self.change(|run| run.setup.seeds = 0);
        self.change(|run| run.setup.codec = false);
        self.change(|run| run.setup.two_releases = false);
    }

    pub(super) fn plainer_setup(&mut self) {
        self.change(|run| run.setup.altering = false);
        self.change(|run| run.setup.hub_before = None);
        self.change(|run| run.setup.disks = false);
        self.change(|run| run.setup.disks_lag = false);
        self.change(|run| run.setup.mailbox = None);
        self.change(|run| run.setup.mail = Default::default());
        self.change(|run| run.setup.calm_span = false);
        self.change(|run| run.setup.window = None);

        self.change(|run| run.setup.slice = None);
        self.change(|run| run.setup.part = None);
        self.change(|run| run.setup.apart = 0);
        self.change(|run| run.setup.aliases.clear());
        self.change(|run| run.setup.jitter = 0);
        self.change(|run| run.setup.prompt = true);
        self.change(|run| run.setup.delay = 500);

        let plain = ClockSetup { offset: 1, ppm: 0 };
        self.change(|run| run.setup.clocks.iter_mut().for_each(|clock| *clock = plain));

        let fields: Vec<String> = self.best.setup.hub.keys().cloned().collect();
        for field in fields {
            self.change(|run| drop(run.setup.hub.remove(&field)));
        }
    }

    /// Removes the nodes that no decision mentions: all of them, or else only the highest-numbered ones.
    pub(super) fn fewer_nodes(&mut self) {
        let named: BTreeSet<HostId> = self.best.decisions.iter().flat_map(|decision| decision.act.hosts()).collect();
        if named.is_empty() || named.len() == self.best.setup.nodes || self.change(pieces::remove_unused_hosts) {
            return;
        }

        let nodes = named.last().map_or(1, |host| host + 1);
        self.change(|run| {
            run.setup.nodes = nodes;
            run.setup.clocks.truncate(nodes);
            run.setup.aliases.retain(|(one, other)| *one.max(other) < nodes);
            run.setup.insider = run.setup.insider.filter(|host| *host < nodes);
            run.setup.seeds = run.setup.seeds.min(nodes);
        });
    }

    /// Tries to reduce the run to each possible set of three nodes, with a quorum of two. A larger quorum would prevent
    /// removing nodes one by one.
    pub(super) fn smaller_quorum(&mut self) {
        let nodes = self.best.setup.nodes;
        let mut hub = HubConfig::new(hub_id());
        let rule = self
            .best
            .setup
            .hub
            .get("partition")
            .filter(|_| nodes > 3 && self.best.len() <= MAX_DECISIONS);

        if rule.is_none_or(|rule| hub.set("partition", &spell_out_stored(rule)).is_err()) {
            return;
        }

        match &mut hub.partition {
            Partition::StaticQuorum { quorum_size, .. } => *quorum_size = 2,
            Partition::MajorityQuorum { initial_cluster_size, .. } => {
                *initial_cluster_size = 3.min(*initial_cluster_size)
            }
            _ => return,
        }

        for three in (0_u32..1 << nodes.min(7)).filter(|set| set.count_ones() == 3) {
            let smaller = |run: &mut Decisions| {
                let (stay, go): (Vec<HostId>, Vec<HostId>) =
                    (0..nodes).partition(|host| *host < 7 && three >> host & 1 == 1);
                for host in go {
                    pieces::redirect_requests(run, host, stay[0]);
                    pieces::without_host(run, host);
                }
                pieces::remove_unused_hosts(run);
                run.setup.hub.insert("partition".to_owned(), hub.partition.to_string());
            };

            if self.change(smaller) {
                return;
            }
        }
    }

    /// Tries to move each quirk to the first occasion on which it can occur, and to drop earlier requests. Otherwise a
    /// quirk that hits a child's third stop would force the run to keep the two earlier stops.
    pub(super) fn earlier_quirks(&mut self) {
        for quirk in 0..self.best.quirks.len().min(MAX_DECISIONS) {
            for from in (1..self.best.decisions.len().min(MAX_DECISIONS)).rev() {
                if self.best.quirks.get(quirk).is_none_or(|quirk| quirk.nth == 0) {
                    break;
                }

                self.change(|run| {
                    let mut at = 0..;
                    run.decisions
                        .retain(|decision| at.next() >= Some(from) || pieces::children(&decision.act).is_empty());
                    run.quirks[quirk].nth = 0;
                    run.quirks.sort();
                });
            }
        }
    }

    /// Tries to send all requests about children to the same host.
    pub(super) fn at_one_host(&mut self) {
        let asked = self
            .best
            .decisions
            .iter()
            .filter(|decision| !pieces::children(&decision.act).is_empty());
        let asked: BTreeSet<HostId> = asked.filter_map(|decision| decision.act.hosts().first().copied()).collect();
        let Some(first) = asked.first().copied() else { return };
        for other in asked.into_iter().skip(1) {
            self.change(|run| pieces::redirect_requests(run, other, first));
        }
    }

    /// Tries to merge two pauses, starts or stops on the same host.
    pub(super) fn merge_decisions(&mut self) {
        let mut at = 0;
        while at < self.best.decisions.len() && self.best.decisions.len() <= MAX_DECISIONS && !self.is_budget_spent() {
            let decisions = &self.best.decisions;
            let (Act::Pause { host, .. } | Act::Start { host, .. } | Act::Stop { host, .. }) = decisions[at].act else {
                at += 1;
                continue;
            };

            let alike = |other: &usize| {
                std::mem::discriminant(&decisions[*other].act) == std::mem::discriminant(&decisions[at].act)
                    && decisions[*other].act.hosts() == [host]
            };
            let next = (at + 1..decisions.len()).find(alike);
            if !next.is_some_and(|other| self.change(|run| pieces::join(run, at, other))) {
                at += 1;
            }
        }
    }

    /// Tries to cap all waits between decisions at once, smallest cap first.
    pub(super) fn cap_all_waits(&mut self) {
        for most in [1_000, 100_000, 1_000_000, 3_000_000] {
            let sooner = |run: &mut Decisions| {
                let mut before = 0;
                let mut by = 0;
                for decision in &mut run.decisions {
                    by += (decision.at - before).saturating_sub(most);
                    before = decision.at;
                    decision.at -= by;
                }
                end_sooner(run, by);
            };

            if self.change(sooner) {
                break;
            }
        }
    }

    /// Tries to shorten each wait between two decisions, to a whole number of milliseconds.
    pub(super) fn shorten_waits(&mut self) {
        for at in 0..self.best.decisions.len().min(MAX_DECISIONS) {
            let Some(decision) = self.best.decisions.get(at) else { return };
            let before = at.checked_sub(1).map_or(0, |before| self.best.decisions[before].at);
            let wait = decision.at - before;
            for shorter in [0, 1_000, wait / 10 / 1_000 * 1_000, wait / 2 / 1_000 * 1_000] {
                let sooner = |run: &mut Decisions| {
                    let by = wait - shorter;
                    for decision in &mut run.decisions[at..] {
                        decision.at -= by;
                    }
                    end_sooner(run, by);
                };

                if shorter < wait && self.change(sooner) {
                    break;
                }
            }
        }
    }
}

/// Moves the end of the fault stage to the time of the run's `Act::Heal` or, without one, `by` microseconds earlier.
fn end_sooner(run: &mut Decisions, by: u64) {
    let heal = run.decisions.iter().find(|decision| pieces::is_heal(&decision.act));
    run.setup.faults_until = heal.map_or(run.setup.faults_until.saturating_sub(by), |heal| heal.at);
}

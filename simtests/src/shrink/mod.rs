//! Shrinks a failing run by removing groups of events (pieces) for as long as the same oracle still fails. Large pieces
//! that are unlikely to matter are removed first, so that later tries run faster.

mod pieces;
mod search;
mod simplify;

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::hashing::stable_hash;

use crate::base::HostId;
use crate::base::names::child_id;
use crate::oracles::seen::Violation;
use crate::plan::decisions::Decisions;
use crate::run::panics::is_same;
use crate::run::{Stage, replay_until};
use crate::world::act::{Act, Decision};
use pieces::Grouping;
use search::UndecidedPieces;

/// The total number of node inputs that all tries may use: about a minute on one core. Counting inputs instead of time
/// makes the result the same on every machine.
const INPUT_BUDGET: u64 = 8_000_000;

/// The fixed cost of each try, in inputs: even a run that fails at once takes some time to set up.
const SETUP_COST: u64 = 200;

/// How much later than in the current run the violation may occur in a smaller run, in microseconds.
const MAX_VIOLATION_DELAY: u64 = 1_000_000;

/// If more than `RESEED_THRESHOLD` events remain, the shrinker retries with other random message delays, at most
/// `MAX_RESEEDS` times.
const RESEED_THRESHOLD: usize = 12;
const MAX_RESEEDS: u64 = 12;

/// With at most this many decisions left, the shrinker also tries to remove them in pairs.
const MAX_PAIRWISE_DECISIONS: usize = 30;

/// The result of shrinking a run.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest run that was found.
    pub decisions: Decisions,
    /// The violation that the smallest run causes.
    pub violation: Violation,
    /// The number of events before and after shrinking.
    pub events: (usize, usize),
    /// How many smaller runs were tried.
    pub tries: u64,
}

/// Shrinks a failing run.
///
/// # Errors
/// If the run has no violation, or its decisions cannot be simulated.
pub fn shrink(decisions: &Decisions) -> Result<Shrunk, String> {
    let (stage, violation, _) = replay_until(decisions, Stage::Join)?;
    let violation = violation.ok_or("the run violates nothing: there is nothing to shrink")?;
    let mut best = decisions.clone();
    best.violates = Some(violation.oracle.to_owned());

    let before = best.len();
    let failed = BTreeSet::new();
    let seed = best.setup.seed;
    let mut shrinker = Shrinker {
        best,
        violation,
        stage,
        tried_hashes: failed,
        tries: 0,
        inputs: 0,
        seed,
        reseeds: 0,
    };

    shrinker.truncate();
    loop {
        let size = shrinker.size();
        shrinker.round();
        if shrinker.is_budget_spent() || shrinker.size() == size && !shrinker.with_other_delays() {
            break;
        }
    }

    let Shrinker { mut best, violation, stage, tries, .. } = shrinker;
    if stage == Stage::Faults {
        best.setup.faults_until = violation.time;
    }

    // Renumber the remaining decisions.
    for (number, decision) in best.decisions.iter_mut().enumerate() {
        decision.fault = u32::try_from(number).unwrap_or(u32::MAX);
    }

    let events = (before, best.len());
    Ok(Shrunk { decisions: best, violation, events, tries })
}

struct Shrinker {
    best: Decisions,
    violation: Violation,
    /// How far a run has to go to show the violation.
    stage: Stage,
    /// Hashes of the runs that were already tried.
    tried_hashes: BTreeSet<u64>,
    tries: u64,
    inputs: u64,
    /// The original seed. `reseeds` counts the alternative seeds tried.
    seed: u64,
    reseeds: u64,
}

impl Shrinker {
    fn is_budget_spent(&self) -> bool {
        self.inputs >= INPUT_BUDGET
    }

    /// The size that each round must reduce: events, references to children, nodes, and seconds of faults.
    fn size(&self) -> (usize, usize, usize, u64) {
        let named = |decision: &Decision| match &decision.act {
            Act::Heal { core: survivors, .. } => survivors.len(),
            act => pieces::children(act).len(),
        };
        let named = self.best.decisions.iter().map(named).sum();
        (self.best.len(), named, self.best.setup.nodes, self.best.setup.faults_until / 1_000_000)
    }

    /// Runs `smaller` and keeps it as the best run if it causes the same violation. Returns whether it was kept.
    fn try_candidate(&mut self, smaller: Decisions) -> bool {
        // Skip runs that fail `check`: they could not be loaded from a file again.
        if self.is_budget_spent() || smaller == self.best || smaller.check().is_err() {
            return false;
        }

        let print = stable_hash(format!("{smaller:?}").as_bytes());
        if !self.tried_hashes.insert(print) {
            return false;
        }

        self.tries += 1;
        let Ok((stage, violation, inputs)) = replay_until(&smaller, self.stage) else { return false };
        self.inputs += inputs + SETUP_COST;

        match violation.filter(|violation| is_same(violation, &self.violation)) {
            Some(violation) => {
                self.best = smaller;
                self.violation = violation;
                self.stage = stage;
                self.truncate();
                true
            }
            None => false,
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Decisions)) -> bool {
        let mut smaller = self.best.clone();
        change(&mut smaller);
        self.try_candidate(smaller)
    }

    /// Drops the decisions after the violation, which cannot have caused it.
    fn truncate(&mut self) {
        if self.stage == Stage::Faults {
            end_at(&mut self.best, self.violation.time);
        }
    }

    fn round(&mut self) {
        self.keep_one_child();
        self.without_heal();
        self.without_slow_features();
        self.without_events(Grouping::ByType);
        self.without_events(Grouping::ByTime);
        self.without_hosts();
        self.without_children();
        self.without_events(Grouping::ByTypeAndHosts);

        self.plainer_setup();
        self.fewer_nodes();
        self.cap_all_waits();
        self.without_events(Grouping::ByFault);
        self.without_events(Grouping::Ungrouped);
        self.trim_request_children();
        self.merge_decisions();
        self.at_one_host();

        self.without_hosts();
        self.fewer_nodes();
        self.smaller_quorum();
        self.earlier_quirks();
        self.plainer_setup();
        self.without_decision_pairs();
        self.shorten_waits();
    }

    /// Looks for another seed, and so other delays, with which the same events still fail. Removing an event shifts
    /// later messages and can hide the violation, so other delays may allow further shrinking.
    fn with_other_delays(&mut self) -> bool {
        while self.best.len() > RESEED_THRESHOLD && self.reseeds < MAX_RESEEDS && !self.is_budget_spent() {
            self.reseeds += 1;

            // Keep the seed's low bits, because some choices in a run are made directly from them, such as whether it
            // ends with a trial.
            let seed = self.seed.wrapping_add(self.reseeds << 20);
            if self.change(|run| run.setup.seed = seed) {
                return true;
            }
        }

        false
    }

    /// Tries to remove all children except the one in the violation. Most violations involve only one child.
    fn keep_one_child(&mut self) {
        let Some(child) = self.violation.child.clone() else { return };
        self.change(|run| {
            let named = run.decisions.iter().flat_map(|decision| pieces::children(&decision.act));
            let others = named.filter(|other| child_id(*other).as_str() != child).collect();
            pieces::without_children(run, &others);
        });
    }

    /// Whether the violation names the host or a child of `act`.
    fn is_named_in_violation(&self, act: &Act) -> bool {
        let child = self.violation.child.as_deref();
        pieces::children(act)
            .into_iter()
            .any(|named| child == Some(child_id(named).as_str()))
            || self.violation.host.is_some_and(|host| act.hosts().first() == Some(&host))
    }

    /// Removes as many of the `pieces` as possible. Each call of `leave_out` gets a copy of the same original run, so
    /// piece indices stay valid.
    fn remove_pieces(
        &mut self,
        pieces: usize,
        stands_out: impl Fn(usize) -> bool,
        leave_out: impl Fn(&mut Decisions, &BTreeSet<usize>),
    ) {
        let whole = self.best.clone();
        let mut gone = BTreeSet::new();
        let mut likely = UndecidedPieces::new(pieces, stands_out);
        while !self.is_budget_spent() {
            let next = likely.next();
            if next.is_empty() {
                return;
            }

            let out = gone.iter().copied().chain(next.iter().copied()).collect();
            let mut smaller = whole.clone();
            leave_out(&mut smaller, &out);
            if self.stage == Stage::Faults {
                end_at(&mut smaller, self.violation.time);
            }

            if smaller == self.best || self.try_candidate(smaller) {
                gone = out;
                likely.record_removable(next.len());
            } else {
                likely.record_needed(next.len());
            }
        }
    }

    /// Tries to remove decisions (planned faults and requests) and quirks, in the groups that `together` defines.
    fn without_events(&mut self, together: Grouping) {
        let mut pieces: BTreeMap<_, (BTreeSet<usize>, bool)> = BTreeMap::new();
        let run = &self.best;
        let decisions = run.decisions.len();

        for (at, decision) in run.decisions.iter().enumerate() {
            let Some(key) = together.decision_key(run, at) else { continue };
            let piece = pieces.entry(key).or_default();
            piece.0.insert(at);
            piece.1 |= self.is_named_in_violation(&decision.act);
        }

        for at in 0..run.quirks.len() {
            pieces.entry(together.quirk_key(run, at)).or_default().0.insert(decisions + at);
        }

        let pieces: Vec<_> = pieces.into_values().collect();
        self.remove_pieces(
            pieces.len(),
            |piece| pieces[piece].1,
            |run, out| {
                let out: BTreeSet<usize> = out.iter().flat_map(|piece| pieces[*piece].0.iter().copied()).collect();
                let mut at = 0..;
                run.decisions.retain(|_| at.next().is_some_and(|at| !out.contains(&at)));
                let mut at = decisions..;
                run.quirks.retain(|_| at.next().is_some_and(|at| !out.contains(&at)));
            },
        );
    }

    fn without_hosts(&mut self) {
        let named: BTreeSet<HostId> = self.best.decisions.iter().flat_map(|decision| decision.act.hosts()).collect();
        let named: Vec<HostId> = named.into_iter().collect();
        let host = self.violation.host;
        self.remove_pieces(
            named.len(),
            |piece| Some(named[piece]) == host,
            |run, out| {
                for piece in out {
                    pieces::without_host(run, named[*piece]);
                }
            },
        );
    }

    fn without_children(&mut self) {
        let named: BTreeSet<usize> = self
            .best
            .decisions
            .iter()
            .flat_map(|decision| pieces::children(&decision.act))
            .collect();

        let named: Vec<usize> = named.into_iter().collect();
        let child = self.violation.child.clone();
        self.remove_pieces(
            named.len(),
            |piece| child.as_deref() == Some(child_id(named[piece]).as_str()),
            |run, out| {
                pieces::without_children(run, &out.iter().map(|piece| named[*piece]).collect());
            },
        );
    }

    /// Removes individual children from requests.
    fn trim_request_children(&mut self) {
        let named = |(at, decision): (usize, &Decision)| {
            pieces::children(&decision.act).into_iter().map(move |child| (at, child))
        };
        let named: Vec<(usize, usize)> = self.best.decisions.iter().enumerate().flat_map(named).collect();
        self.remove_pieces(
            named.len(),
            |_| false,
            |run, out| {
                let out: BTreeSet<(usize, usize)> = out.iter().map(|piece| named[*piece]).collect();
                let mut at = 0..;
                run.decisions.retain_mut(|decision| {
                    let at = at.next().unwrap_or(0);
                    pieces::keep_children(&mut decision.act, |child| !out.contains(&(at, child)))
                });
            },
        );
    }

    /// Tries to remove pairs of decisions that can only be removed together: a cut and its end, a crash and the
    /// restart, a start and its stop.
    fn without_decision_pairs(&mut self) {
        let mut one = 0;
        while one < self.best.decisions.len() && self.best.decisions.len() <= MAX_PAIRWISE_DECISIONS {
            let mut other = one + 1;
            while other < self.best.decisions.len() {
                let belong = pieces::may_cancel_out(&self.best.decisions[one].act, &self.best.decisions[other].act);
                let neither = |run: &mut Decisions| {
                    run.decisions.remove(other);
                    run.decisions.remove(one);
                };
                if !belong || !self.change(neither) {
                    other += 1;
                }
            }
            one += 1;
        }
    }
}

/// Drops the decisions after `time`, and ends the fault phase at most [`MAX_VIOLATION_DELAY`] after it.
fn end_at(run: &mut Decisions, time: u64) {
    run.decisions.retain(|decision| decision.at <= time);
    run.setup.faults_until = run.setup.faults_until.min(time + MAX_VIOLATION_DELAY);
}

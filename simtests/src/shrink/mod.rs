//! A failing run is made smaller: whatever the failure does not need is left out, piece by piece, as long as the same
//! oracle still fails. What is likely to be needed least goes first, in large pieces, so that what follows is quick to try.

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
use crate::run::{Stage, try_out};
use crate::world::act::{Act, Decision};
use pieces::Together;
use search::Likely;

/// How many inputs of nodes all tries together may take: about a minute on one core. It does not depend on the machine,
/// so that neither does the outcome.
const BUDGET: u64 = 8_000_000;

/// What each try costs besides, in inputs: even a run that fails at once takes some time to set up.
const SETUP: u64 = 200;

/// How much later than before a violation may come in a smaller run, in microseconds.
const LATER: u64 = 1_000_000;

/// Of more events than so many it is tried whether fewer do with other delays, so many times at the most.
const MANY: usize = 12;
const OTHER_DELAYS: u64 = 12;

/// Of so few events it is tried to do without any two.
const FEW: usize = 30;

/// What is left of a run.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest run that was found.
    pub decisions: Decisions,
    /// What it violates.
    pub violation: Violation,
    /// How many events the run had, and has.
    pub events: (usize, usize),
    /// How many smaller runs were tried.
    pub tries: u64,
}

/// Makes a run smaller that violates something.
///
/// # Errors
/// When it violates nothing, or nothing can be simulated that way.
pub fn shrink(decisions: &Decisions) -> Result<Shrunk, String> {
    let (stage, violation, _) = try_out(decisions, Stage::Join)?;
    let violation = violation.ok_or("the run violates nothing: there is nothing to shrink")?;
    let mut best = decisions.clone();
    best.violates = Some(violation.oracle.to_owned());
    let before = best.len();
    let (failed, seed) = (BTreeSet::new(), best.setup.seed);
    let mut shrinker = Shrinker { best, violation, stage, failed, tries: 0, inputs: 0, seed, others: 0 };
    shrinker.truncate();
    loop {
        let size = shrinker.size();
        shrinker.round();
        if shrinker.is_spent() || shrinker.size() == size && !shrinker.with_other_delays() {
            break;
        }
    }
    let Shrinker { mut best, violation, stage, tries, .. } = shrinker;
    if stage == Stage::Faults {
        best.setup.faults_until = violation.time;
    }
    // What is left is numbered anew.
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
    /// What was tried in vain.
    failed: BTreeSet<u64>,
    tries: u64,
    inputs: u64,
    /// The seed of the run at first, and how many others were tried.
    seed: u64,
    others: u64,
}

impl Shrinker {
    fn is_spent(&self) -> bool {
        self.inputs >= BUDGET
    }

    /// What every round must make smaller: events, then children named, then nodes and settings.
    fn size(&self) -> (usize, usize, usize, u64) {
        let named = |decision: &Decision| match &decision.act {
            Act::Heal { core, .. } => core.len(),
            act => pieces::children(act).len(),
        };
        let named = self.best.decisions.iter().map(named).sum();
        (self.best.len(), named, self.best.setup.nodes, self.best.setup.faults_until / 1_000_000)
    }

    /// Takes a smaller run if it still violates the same.
    fn take(&mut self, smaller: Decisions) -> bool {
        // What cannot be read again is of no use to anybody.
        if self.is_spent() || smaller == self.best || smaller.check().is_err() {
            return false;
        }
        let print = stable_hash(format!("{smaller:?}").as_bytes());
        if !self.failed.insert(print) {
            return false;
        }
        self.tries += 1;
        let Ok((stage, violation, inputs)) = try_out(&smaller, self.stage) else { return false };
        self.inputs += inputs + SETUP;
        match violation.filter(|violation| is_same(violation, &self.violation)) {
            Some(violation) => {
                (self.best, self.violation, self.stage) = (smaller, violation, stage);
                self.truncate();
                true
            }
            None => false,
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Decisions)) -> bool {
        let mut smaller = self.best.clone();
        change(&mut smaller);
        self.take(smaller)
    }

    /// What was to happen after the violation was not its cause: up to there the run is the same without.
    fn truncate(&mut self) {
        if self.stage == Stage::Faults {
            end_at(&mut self.best, self.violation.time);
        }
    }

    fn round(&mut self) {
        self.alone();
        self.without_heal();
        self.cheaper();
        self.without_events(Together::OfASort);
        self.without_events(Together::OfATime);
        self.without_hosts();
        self.without_children();
        self.without_events(Together::OfASortThere);
        self.plainer_setup();
        self.fewer_nodes();
        self.sooner_in_all();
        self.without_events(Together::OfAFault);
        self.without_events(Together::Nothing);
        self.without_names();
        self.joined();
        self.at_one_host();
        self.without_hosts();
        self.fewer_nodes();
        self.smaller_quorum();
        self.earlier_quirks();
        self.plainer_setup();
        self.without_two();
        self.sooner();
    }

    /// All that is left out changes when later messages arrive, and with that whether the same is violated. Where nothing more can be left out
    /// the same events may still do it with other delays, and then fewer of them.
    fn with_other_delays(&mut self) -> bool {
        while self.best.len() > MANY && self.others < OTHER_DELAYS && !self.is_spent() {
            self.others += 1;
            // What depends on the last bits of a seed stays as it is.
            let seed = self.seed.wrapping_add(self.others << 20);
            if self.change(|run| run.setup.seed = seed) {
                return true;
            }
        }
        false
    }

    /// Most violations are about one child, and all others only take time.
    fn alone(&mut self) {
        let Some(child) = self.violation.child.clone() else { return };
        self.change(|run| {
            let named = run.decisions.iter().flat_map(|decision| pieces::children(&decision.act));
            let others = named.filter(|other| child_id(*other).as_str() != child).collect();
            pieces::without_children(run, &others);
        });
    }

    /// Whether the violation speaks of the host or the child of a decision.
    fn is_spoken_of(&self, act: &Act) -> bool {
        let child = self.violation.child.as_deref();
        pieces::children(act).into_iter().any(|named| child == Some(child_id(named).as_str()))
            || self.violation.host.is_some_and(|host| act.hosts().first() == Some(&host))
    }

    /// Leaves out what it can of so many pieces. What leaves out some of them begins with the same run each time.
    fn without(
        &mut self,
        pieces: usize,
        stands_out: impl Fn(usize) -> bool,
        leave_out: impl Fn(&mut Decisions, &BTreeSet<usize>),
    ) {
        let (whole, mut gone) = (self.best.clone(), BTreeSet::new());
        let mut likely = Likely::new(pieces, stands_out);
        while !self.is_spent() {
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
            if smaller == self.best || self.take(smaller) {
                gone = out;
                likely.are_not_needed(next.len());
            } else {
                likely.are_needed(next.len());
            }
        }
    }

    /// Leaves out decisions and what was out of the ordinary, at first together what is alike.
    fn without_events(&mut self, together: Together) {
        let mut pieces: BTreeMap<_, (BTreeSet<usize>, bool)> = BTreeMap::new();
        let run = &self.best;
        let decisions = run.decisions.len();
        for (at, decision) in run.decisions.iter().enumerate() {
            let Some(key) = together.decision(run, at) else { continue };
            let piece = pieces.entry(key).or_default();
            piece.0.insert(at);
            piece.1 |= self.is_spoken_of(&decision.act);
        }
        for at in 0..run.quirks.len() {
            pieces.entry(together.quirk(run, at)).or_default().0.insert(decisions + at);
        }
        let pieces: Vec<_> = pieces.into_values().collect();
        self.without(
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
        self.without(
            named.len(),
            |piece| Some(named[piece]) == host,
            |run, out| {
                out.iter().for_each(|piece| pieces::without_host(run, named[*piece]));
            },
        );
    }

    fn without_children(&mut self) {
        let named: BTreeSet<usize> =
            self.best.decisions.iter().flat_map(|decision| pieces::children(&decision.act)).collect();
        let named: Vec<usize> = named.into_iter().collect();
        let child = self.violation.child.clone();
        self.without(
            named.len(),
            |piece| child.as_deref() == Some(child_id(named[piece]).as_str()),
            |run, out| {
                pieces::without_children(run, &out.iter().map(|piece| named[*piece]).collect());
            },
        );
    }

    /// Starts and stops of many children are made starts and stops of fewer.
    fn without_names(&mut self) {
        let named = |(at, decision): (usize, &Decision)| {
            pieces::children(&decision.act).into_iter().map(move |child| (at, child))
        };
        let named: Vec<(usize, usize)> = self.best.decisions.iter().enumerate().flat_map(named).collect();
        self.without(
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

    /// A cut and its end, a crash and the start after it, a start and its stop: neither can be left out alone.
    fn without_two(&mut self) {
        let mut one = 0;
        while one < self.best.decisions.len() && self.best.decisions.len() <= FEW {
            let mut other = one + 1;
            while other < self.best.decisions.len() {
                let belong = pieces::belong(&self.best.decisions[one].act, &self.best.decisions[other].act);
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

/// Nothing is done in a run after a time before its faults are over, and it ends soon after that.
fn end_at(run: &mut Decisions, time: u64) {
    run.decisions.retain(|decision| decision.at <= time);
    run.setup.faults_until = run.setup.faults_until.min(time + LATER);
}

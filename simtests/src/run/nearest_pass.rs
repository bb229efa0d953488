//! The nearest run that violates nothing: one in which as little as possible was left out, and that as late as possible.
//! Next to the run that fails, it shows where things take their bad turn.

use std::collections::BTreeMap;

use process_hub_viewer::{About, Beside, History};

use super::{PROBE, Run, Stage};
use crate::plan::decisions::Decisions;
use crate::world::act::Act;

/// How many inputs of nodes the tries may take, of one thing left out and of several: half a minute on one core each.
const BUDGET: u64 = 4_000_000;

/// Looks for the run that is nearest to a failing one and violates nothing. `history` is that of the failing run; of the
/// other, the last `most_steps` steps are kept. Nothing where the run violates nothing, or no such run was found.
///
/// # Errors
/// When nothing can be simulated that way; the text says why.
pub fn beside(decisions: &Decisions, history: &History, most_steps: usize) -> Result<Option<Beside>, String> {
    let mut failing = Run::repeat(decisions)?;
    let log = failing.log();
    let Some(time) = failing.world.watch.violations.first().map(|violation| violation.time) else { return Ok(None) };
    let mut run = decisions.clone();
    if failing.stage == Stage::Faults {
        // What came after the violation did not lead to it. It must not just come later: for as long as everything that is
        // under way may take, nothing more is done, and nothing may be violated.
        run.decisions.retain(|decision| decision.at <= time && !is_heal(&decision.act));
        run.setup.faults_until = time + failing.bounds().converge;
    }
    let mut search = Search { run, log, left: 0 };
    let Some((same, out)) = search.nearest() else { return Ok(None) };
    let (without, rest) = (search.words(&out), search.without(&out));
    let parted = search.log.get(same).map_or(time, |(at, _)| *at);
    let mut run = Run::repeat(&rest)?;
    // As long after the violation as it took to come about.
    run.ends = time + PROBE.max(time.saturating_sub(parted));
    let about = run.about(format!("without {}", without.join(", ")), format!("{}-beside", history.key), String::new());
    let other = run.watched(About { most_steps, ..about });
    Ok(Some(Beside { without, parts: history.parts_from(&other), history: other }))
}

fn is_heal(act: &Act) -> bool {
    matches!(act, Act::Heal { .. })
}

impl Run {
    /// As [`Run::through`], and gives when each thing happened, and the hash of the trace as of then.
    fn log(&mut self) -> Vec<(u64, u64)> {
        self.world.trace.log = Some(Vec::new());
        self.through();
        self.world.trace.log.take().unwrap_or_default()
    }
}

/// Events have numbers: first the decisions, then the quirks. Those that are left out together are a piece.
type Piece = Vec<usize>;

struct Search {
    /// The failing run.
    run: Decisions,
    log: Vec<(u64, u64)>,
    /// How many inputs may still be handled.
    left: u64,
}

impl Search {
    /// What is to be left out, and how many things happen as before then.
    fn nearest(&mut self) -> Option<(usize, Piece)> {
        let pieces = self.pieces();
        self.left = BUDGET;
        let mut best: Option<(usize, Piece)> = None;
        for piece in pieces.iter().rev() {
            let same = self.try_without(piece);
            if same.is_some_and(|same| best.as_ref().is_none_or(|(most, _)| same > *most)) {
                best = same.map(|same| (same, piece.clone()));
            }
        }
        best.or_else(|| self.several(&pieces))
    }

    /// Where no single piece is enough: the last few, and then ever more of them; of these, what need not be left out comes back.
    fn several(&mut self, pieces: &[Piece]) -> Option<(usize, Piece)> {
        self.left = BUDGET;
        let mut count = 1;
        let (mut same, mut out) = loop {
            if count >= pieces.len() {
                return None;
            }
            count = (2 * count).min(pieces.len());
            let last = &pieces[pieces.len() - count..];
            if let Some(same) = self.try_without(&last.concat()) {
                break (same, last.to_vec());
            }
        };
        let mut at = 0;
        while at < out.len() {
            let piece = out.remove(at);
            match self.try_without(&out.concat()) {
                Some(fewer) => same = fewer,
                None => {
                    out.insert(at, piece);
                    at += 1;
                }
            }
        }
        Some((same, out.concat()))
    }

    /// The decisions of one fault go together. Quirks have no times: they are taken to be spread evenly.
    fn pieces(&self) -> Vec<Piece> {
        let (decisions, quirks) = (self.run.decisions.len(), self.run.quirks.len());
        let mut pieces: Vec<(usize, Piece)> = (0..quirks).map(|at| (at * decisions, vec![decisions + at])).collect();
        let mut faults: BTreeMap<u32, Piece> = BTreeMap::new();
        for (at, decision) in self.run.decisions.iter().enumerate().filter(|(_, decision)| !is_heal(&decision.act)) {
            // Zero is the number of all that belongs to no fault.
            if decision.fault == 0 {
                pieces.push((at * quirks.max(1), vec![at]));
            } else {
                faults.entry(decision.fault).or_default().push(at);
            }
        }
        pieces.extend(faults.into_values().map(|piece| (piece[0] * quirks.max(1), piece)));
        pieces.sort();
        pieces.into_iter().map(|(_, piece)| piece).collect()
    }

    /// The run without some events.
    fn without(&self, out: &[usize]) -> Decisions {
        let mut rest = self.run.clone();
        let mut number = 0;
        let mut keep = || {
            number += 1;
            !out.contains(&(number - 1))
        };
        rest.decisions.retain(|_| keep());
        rest.quirks.retain(|_| keep());
        rest
    }

    /// How many things happen as in the failing run before something else does, if nothing is violated without these events.
    fn try_without(&mut self, out: &[usize]) -> Option<usize> {
        if self.left == 0 {
            return None;
        }
        let mut run = Run::repeat(&self.without(out)).ok()?;
        let log = run.log();
        // Even a run that fails at once takes some time to set up.
        self.left = self.left.saturating_sub(run.world.inputs + 200);
        let same = || log.iter().zip(&self.log).take_while(|(one, other)| one == other).count();
        run.world.watch.violations.is_empty().then(same)
    }

    fn words(&self, out: &[usize]) -> Vec<String> {
        let word = |at: &usize| match self.run.decisions.get(*at) {
            Some(decision) => {
                format!("{} ({}.{:06} s)", decision.act, decision.at / 1_000_000, decision.at % 1_000_000)
            }
            None => self.run.quirks[*at - self.run.decisions.len()].to_string(),
        };
        out.iter().map(word).collect()
    }
}

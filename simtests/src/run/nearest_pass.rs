//! Finds the passing run that is closest to a failing one: it omits as few events as possible, as late as possible.
//! Comparing the two shows where the failing run goes wrong.

use std::collections::BTreeMap;

use process_hub_history::viewer::{About, Beside, History};

use super::{PROBE_INTERVAL, Run, Stage};
use crate::plan::decisions::Decisions;
use crate::world::act::Act;

/// Limits how many inputs the simulated nodes may handle in one search: about 30 s of work on one core. There are two
/// searches, one that omits a single group of events and one that omits several.
const INPUT_BUDGET: u64 = 4_000_000;

/// Searches for the passing run that is closest to a failing one. `history` belongs to the failing run; the passing run
/// keeps its last `most_steps` steps. Returns `None` if the given run passes, or no passing run was found.
///
/// # Errors
/// If the setup cannot be simulated. The error gives the reason.
pub fn beside(decisions: &Decisions, history: &History, most_steps: usize) -> Result<Option<Beside>, String> {
    let mut failing = Run::repeat(decisions)?;
    let log = failing.execute_with_log();
    let Some(time) = failing.world.observer.violations.first().map(|violation| violation.time) else { return Ok(None) };

    let mut run = decisions.clone();
    if failing.stage == Stage::Faults {
        // Drop the decisions after the violation, which cannot have caused it. Then run for the whole time allowed for
        // convergence, so that a violation that is merely delayed does not count as a pass.
        run.decisions.retain(|decision| decision.at <= time && !is_heal(&decision.act));
        run.setup.faults_until = time + failing.bounds().converge;
    }

    let mut search = Search { run, log, inputs_left: 0 };
    let Some((same, out)) = search.nearest() else { return Ok(None) };
    let without = search.describe(&out);
    let rest = search.without(&out);
    let parted = search.log.get(same).map_or(time, |(at, _)| *at);
    let mut run = Run::repeat(&rest)?;

    // Let the passing run continue past the time of the violation, by as much time as passed between the divergence of
    // the two runs and the violation.
    run.ends_at = time + PROBE_INTERVAL.max(time.saturating_sub(parted));

    let about = run.history_metadata(
        format!("without {}", without.join(", ")),
        format!("{}-beside", history.key),
        String::new(),
    );
    let other = run.execute_with_history(About { most_steps, ..about });
    Ok(Some(Beside { without, parts: history.parts_from(&other), history: other }))
}

fn is_heal(act: &Act) -> bool {
    matches!(act, Act::Heal { .. })
}

impl Run {
    /// Like [`Run::execute`], but returns the time of each trace entry and the trace hash up to it.
    fn execute_with_log(&mut self) -> Vec<(u64, u64)> {
        self.world.trace.log = Some(Vec::new());
        self.execute();
        self.world.trace.log.take().unwrap_or_default()
    }
}

/// The indices of events that are omitted together. The decisions (planned faults and requests) are numbered first,
/// then the quirks.
type Piece = Vec<usize>;

struct Search {
    /// The failing run.
    run: Decisions,
    log: Vec<(u64, u64)>,
    /// How many more inputs the simulated nodes may handle before the search gives up.
    inputs_left: u64,
}

impl Search {
    /// Returns how many trace entries the closest passing run shares with the failing one, and the events that it
    /// omits.
    fn nearest(&mut self) -> Option<(usize, Piece)> {
        let pieces = self.pieces();
        self.inputs_left = INPUT_BUDGET;

        let mut best: Option<(usize, Piece)> = None;
        for piece in pieces.iter().rev() {
            let same = self.try_without(piece);
            if same.is_some_and(|same| best.as_ref().is_none_or(|(most, _)| same > *most)) {
                best = same.map(|same| (same, piece.clone()));
            }
        }

        best.or_else(|| self.omit_several(&pieces))
    }

    /// The fallback if omitting one piece is not enough. Omits ever more of the last pieces until the run passes, then
    /// restores those that make no difference.
    fn omit_several(&mut self, pieces: &[Piece]) -> Option<(usize, Piece)> {
        self.inputs_left = INPUT_BUDGET;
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

    /// Groups the events into pieces, ordered by time. The decisions of one fault form one piece. Quirks (single random
    /// mishaps) have no recorded time, so they are assumed to be spread evenly over the run.
    fn pieces(&self) -> Vec<Piece> {
        let decisions = self.run.decisions.len();
        let quirks = self.run.quirks.len();
        let mut pieces: Vec<(usize, Piece)> = (0..quirks).map(|at| (at * decisions, vec![decisions + at])).collect();

        let mut faults: BTreeMap<u32, Piece> = BTreeMap::new();
        for (at, decision) in self
            .run
            .decisions
            .iter()
            .enumerate()
            .filter(|(_, decision)| !is_heal(&decision.act))
        {
            // Fault number 0 marks decisions that belong to no fault.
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

    /// Returns the failing run without the events whose indices are in `out`.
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

    /// Replays the run without the events in `out`. If it passes, returns how many leading trace entries it shares with
    /// the failing run.
    fn try_without(&mut self, out: &[usize]) -> Option<usize> {
        if self.inputs_left == 0 {
            return None;
        }

        let mut run = Run::repeat(&self.without(out)).ok()?;
        let log = run.execute_with_log();
        // Charge a fixed 200 inputs on top, because even a run that fails at once takes some time to set up.
        self.inputs_left = self.inputs_left.saturating_sub(run.world.input_count + 200);

        let same = || log.iter().zip(&self.log).take_while(|(one, other)| one == other).count();
        run.world.observer.violations.is_empty().then(same)
    }

    fn describe(&self, out: &[usize]) -> Vec<String> {
        let word = |at: &usize| match self.run.decisions.get(*at) {
            Some(decision) => {
                format!("{} ({}.{:06} s)", decision.act, decision.at / 1_000_000, decision.at % 1_000_000)
            }
            None => self.run.quirks[*at - self.run.decisions.len()].to_string(),
        };

        out.iter().map(word).collect()
    }
}

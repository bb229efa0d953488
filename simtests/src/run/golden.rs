//! The trace hashes (hashes of all inputs and effects) of a fixed set of runs. They must be equal on all machines,
//! compilers and optimisation levels, and a refactoring must not change them.

use std::fmt::Write as _;

use super::run;
use crate::plan::Options;
use crate::plan::presets::Profile;

/// How many seeds of each profile the command `golden` runs.
pub const GOLDEN_SEEDS: u64 = 8;

/// How long the faults of each run last, in simulated seconds.
const SECONDS: u64 = 8;

/// Runs the first `seeds` seeds of each profile, and returns one line per run: the command that repeats the run, the
/// number of inputs that nodes handled, and the hash of every input and effect.
#[must_use]
pub fn golden_traces(seeds: u64) -> String {
    let mut lines = String::new();
    for profile in Profile::ALL {
        for seed in 0..seeds {
            let report = run(&Options { seed, profile, seconds: Some(SECONDS), ..Options::default() }, false);
            // Writing to a `String` cannot fail.
            let _ = writeln!(lines, "{}  # {} inputs: {}", report.repeat, report.inputs, report.trace_hash);
        }
    }

    lines
}

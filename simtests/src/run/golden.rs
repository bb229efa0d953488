//! The traces of a fixed set of runs. Two machines, compilers or levels of optimisation must give the same ones, and so must a
//! change that is to leave behaviour as it is.

use std::fmt::Write as _;

use super::run;
use crate::plan::Options;
use crate::plan::profile::Profile;

/// How many seeds of each profile the command `golden` runs.
pub const GOLDEN_SEEDS: u64 = 8;

/// How long the faults of each last, in simulated seconds.
const SECONDS: u64 = 8;

/// The trace hashes of the first `seeds` seeds of each profile, a line each: the command that repeats it, the inputs that nodes
/// handled, and the hash of every input and effect.
#[must_use]
pub fn golden_traces(seeds: u64) -> String {
    let mut lines = String::new();
    for profile in Profile::ALL {
        for seed in 0..seeds {
            let report = run(&Options { seed, profile, seconds: Some(SECONDS), ..Options::default() }, false);
            // A string takes everything.
            let _ = writeln!(lines, "{}  # {} inputs: {}", report.repeat, report.inputs, report.trace_hash);
        }
    }
    lines
}

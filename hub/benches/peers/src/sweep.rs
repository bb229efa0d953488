//! Measures the simulator, which `hub/benches/run` puts beside this program.

use std::process::Command;
use std::time::Instant;

use crate::{Result, report};

const SEEDS: u32 = 100;

/// Reports inputs as well as seeds, because a seed stands for a different run in each commit.
pub fn seeds() -> Result<()> {
    let mut simulator = Command::new(std::env::current_exe()?.with_extension("sim"));
    let began = Instant::now();
    let output = simulator.args(["sweep", "--seeds", &format!("0..{SEEDS}")]).output()?;
    let took = began.elapsed().as_secs_f64();
    let summary = String::from_utf8(output.stdout)?;
    let inputs = summary
        .split(", ")
        .find_map(|part| part.strip_suffix(" inputs")?.parse::<f64>().ok());
    let inputs = inputs
        .filter(|_| output.status.success())
        .ok_or(format!("the sweep has failed: {summary}"))?;
    report("sweep-seeds", f64::from(SEEDS) / took);
    report("sweep-inputs", inputs / took / 1e3);
    Ok(())
}

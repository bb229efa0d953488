//! Runs the chosen benchmarks and collects their figures. The builds under comparison take turns, so that a busy
//! machine slows them equally.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::{Result, plot, survey, table};

/// The build that a figure comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Now,
    Before,
}

/// The measured values of each figure, by build and figure name, with one value for each repeated run.
pub type Figures = BTreeMap<(Side, String), Vec<f64>>;

/// The benchmarks that `hub/benches/run` starts with `cargo bench`. They print their own tables.
const ALONE: &str = "handover subscribers topology durable";

pub const BOTH: &[Side] = &[Side::Now, Side::Before];
pub const NOW: &[Side] = &[Side::Now];

/// Each benchmark's name, one of its measurements, and the builds that run it.
const MEASUREMENTS: &[(&str, &str, &[Side])] = &[
    ("starts", "starts", BOTH),
    ("takeover", "takeover", BOTH),
    ("million", "starts 100000", NOW),
    ("million", "starts 1000000", NOW),
    ("visible", "visible", BOTH),
    ("visible", "floor-cold", NOW),
    ("local", "local", BOTH),
    ("remote", "floor", NOW),
    ("remote", "remote", BOTH),
    ("serial", "serial", BOTH),
    ("events", "one-thread events 1", BOTH),
    ("events", "one-thread events 2", BOTH),
    ("events", "one-thread kameo-events", NOW),
    ("quiet", "one-thread quiet", BOTH),
    ("rest", "rest 4", NOW),
    ("rest", "rest 40", BOTH),
    ("sweep", "sweep", BOTH),
    ("hundred", "rest 100", BOTH),
];

/// [`MEASUREMENTS`], and those of the surveys.
fn all_measurements() -> Vec<(&'static str, String, &'static [Side])> {
    let mut all = Vec::new();
    for &(name, measurement, sides) in MEASUREMENTS {
        all.push((name, measurement.to_owned(), sides));
    }

    for shape in survey::SHAPES {
        for (measurement, sides) in shape.measurements() {
            all.push((shape.name, measurement, sides));
        }
    }
    all
}

pub fn run(mut options: &[&str]) -> Result<()> {
    let measurements = all_measurements();
    let mut before = None;
    let mut pairs = 5;
    let mut picture = None;

    let mut chosen = Vec::new();
    loop {
        options = match options {
            [] => break,
            ["--before", commit, program, rest @ ..] => (before = Some((*commit, Path::new(*program))), rest).1,
            ["--pairs", count, rest @ ..] => (pairs = count.parse().map_err(|_| usage())?, rest).1,
            ["--plot", file, rest @ ..] => (picture = Some(*file), rest).1,
            [name, rest @ ..] if measurements.iter().any(|(known, ..)| known == name) => (chosen.push(*name), rest).1,
            _ => return Err(usage().into()),
        };
    }

    let now = std::env::current_exe()?;
    let mut figures = Figures::new();
    for turn in 0..pairs {
        for (_, measurement, sides) in measurements.iter().filter(|(name, ..)| chosen.contains(name)) {
            // Alternate the order, so that neither build always runs on a machine that the other has warmed.
            for side in sides.iter().cycle().skip(turn).take(sides.len()) {
                let program = if *side == Side::Now {
                    Some(&*now)
                } else {
                    before.map(|(_, program)| program)
                };
                let Some(program) = program else { continue };

                for (name, value) in measure(program, *side, measurement)? {
                    figures.entry((*side, name)).or_default().push(value);
                }
            }
        }
        eprintln!("turn {} of {pairs} is done", turn + 1);
    }

    let rows = table::rows(&figures, before.map_or("", |(commit, _)| commit));
    if !rows.is_empty() {
        table::print(&rows);
    }

    for shape in survey::SHAPES.iter().filter(|shape| chosen.contains(&shape.name)) {
        survey::table::print(shape, &figures, before.map(|(commit, _)| commit));
    }

    picture.map_or(Ok(()), |file| plot::draw(&rows, file))
}

fn measure(program: &Path, side: Side, measurement: &str) -> Result<Vec<(String, f64)>> {
    let mut command = Command::new(program);
    if side == Side::Before {
        survey::use_earlier_program(&mut command);
    }

    let output = command
        .arg("measure")
        .args(measurement.split(' '))
        .stderr(Stdio::inherit())
        .output()?;

    if !output.status.success() {
        return Err(format!("`{} measure {measurement}` has failed", program.display()).into());
    }

    let figure = |line: &str| {
        line.split_once(' ')
            .and_then(|(name, value)| Some((name.to_owned(), value.parse().ok()?)))
    };
    Ok(String::from_utf8(output.stdout)?.lines().filter_map(figure).collect())
}

fn usage() -> String {
    let mut names: Vec<&str> = all_measurements().iter().map(|(name, ..)| *name).collect();
    names.dedup();
    format!(
        "usage: hub/benches/run [--before COMMIT] [--pairs N] [--plot FILE] [BENCHMARK...]\nbenchmarks: {} {ALONE}",
        names.join(" ")
    )
}

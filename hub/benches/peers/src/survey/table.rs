//! Prints the figures of a survey as a Markdown table.

use super::run::Run;
use super::{GROUPS, Shape};
use crate::median;
use crate::table::rounded;
use crate::turns::{Figures, Side};

/// How a figure is shown. Every figure is a cost, in seconds or bytes, so that a lower ratio is always better.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    Time,
    /// A time, shown as operations a second.
    Rate,
    Bytes,
}

/// The peer or floor of a row.
#[derive(Clone, Copy)]
pub(super) enum Beside {
    /// Another figure of this build at the larger size: its name and its label.
    Figure(&'static str, &'static str),
    /// The row's own figure at the smaller size.
    Smaller,
}

/// A row's label, figure, unit and comparison.
pub(super) type Row = (&'static str, &'static str, Unit, Beside);

impl Unit {
    fn show(self, value: f64) -> String {
        let (scaled, unit) = match self {
            Unit::Time if value < 1e-6 => (value * 1e9, "ns"),
            Unit::Time if value < 1e-3 => (value * 1e6, "µs"),
            Unit::Time => (value * 1e3, "ms"),
            Unit::Rate => (1e-3 / value, "k/s"),
            Unit::Bytes => (value, "bytes"),
        };
        format!("{} {unit}", rounded(scaled))
    }
}

/// Prints the rows whose figures were measured. `before` names the earlier commit.
pub fn print(shape: &'static Shape, figures: &Figures, before: Option<&str>) {
    let before = before.unwrap_or("before");
    println!("\n{}\n", shape.name);
    println!("| operation | n / 10 n | at n | at 10 n | growth | {before} | ratio | peer or floor | ratio |");
    println!("|---|---|--:|--:|--:|--:|--:|---|--:|");

    for group in GROUPS {
        let runs = shape.sizes(group).map(|size| Run { shape, size });
        for line in group.rows.iter().filter_map(|row| line(row, runs, figures)) {
            println!("{line}");
        }
    }
}

fn line(&(label, figure, unit, beside): &Row, [small, large]: [Run; 2], figures: &Figures) -> Option<String> {
    let find = |side, run: Run, figure| Some(median(figures.get(&(side, run.key(figure)))?.iter().copied()));
    let at_small = find(Side::Now, small, figure)?;
    let at_large = find(Side::Now, large, figure)?;

    let earlier = find(Side::Before, large, figure);
    let (peer_label, peer) = match beside {
        Beside::Figure(name, label) => (label, find(Side::Now, large, name)?),
        Beside::Smaller => ("itself at n", at_small),
    };

    let ratio = |other: f64| rounded(at_large / other);
    let cells = [
        label.to_owned(),
        format!("{} / {}", small.size, large.size),
        unit.show(at_small),
        unit.show(at_large),
        ratio(at_small),
        earlier.map(|value| unit.show(value)).unwrap_or_default(),
        earlier.map(ratio).unwrap_or_default(),
        format!("{peer_label}: {}", unit.show(peer)),
        ratio(peer),
    ];
    Some(format!("| {} |", cells.join(" | ")))
}

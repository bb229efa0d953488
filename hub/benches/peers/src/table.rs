//! Pairs each figure with the one that it is compared with, and prints the ratios as a Markdown table.

use crate::median;
use crate::turns::{Figures, Side};

/// The figure that a row is compared with.
#[derive(Clone, Copy)]
enum Beside {
    /// The same figure of the earlier commit.
    Before,
    /// Another figure of this build: its name and its label.
    Figure(&'static str, &'static str),
}

/// The units in which more is better. In all others, less is.
const RATES: [&str; 2] = ["k/s", "/s"];

/// Each row's label, figure, unit and comparison.
const ROWS: &[(&str, &str, &str, Beside)] = &[
    ("start 100,000 children", "starts", "s", Beside::Before),
    ("start a million", "starts-1000000", "s", Beside::Figure("starts-100000", "100,000")),
    ("a fourth node joins", "join", "s", Beside::Before),
    ("one of four is killed", "kill", "s", Beside::Before),
    ("one of three is killed, with 10,000 children", "kill-few", "s", Beside::Before),
    ("memory a child, on each node", "memory", "bytes", Beside::Before),
    ("a start is visible on another node", "visible", "µs", Beside::Before),
    (
        "a start is visible on another node",
        "visible",
        "µs",
        Beside::Figure("floor-cold", "a cold round trip"),
    ),
    ("the same, 99th percentile", "visible-p99", "µs", Beside::Before),
    ("local calls, one caller", "local-1", "k/s", Beside::Before),
    ("local calls, one caller", "local-1", "k/s", Beside::Figure("kameo-1", "kameo")),
    ("local calls, one caller", "local-1", "k/s", Beside::Figure("ractor-1", "ractor")),
    ("local calls, 64 callers", "local-64", "k/s", Beside::Before),
    ("local calls, 64 callers", "local-64", "k/s", Beside::Figure("kameo-64", "kameo")),
    ("local calls, 64 callers", "local-64", "k/s", Beside::Figure("ractor-64", "ractor")),
    ("a remote call, one caller", "remote-1", "µs", Beside::Before),
    ("a remote call, one caller", "remote-1", "µs", Beside::Figure("floor", "bare tokio")),
    ("remote calls, 64 callers", "remote-64", "k/s", Beside::Before),
    ("remote calls, 64 callers", "remote-64", "k/s", Beside::Figure("floor-64", "bare tokio")),
    ("a remote call beside large ones", "beside-large", "µs", Beside::Before),
    (
        "a remote call beside large ones",
        "beside-large",
        "µs",
        Beside::Figure("floor-beside-large", "bare tokio"),
    ),
    ("those large calls", "large", "/s", Beside::Before),
    ("those large calls", "large", "/s", Beside::Figure("floor-large", "bare tokio")),
    ("a remote call in the caller's driver", "caller-driver", "µs", Beside::Before),
    ("a remote call in the host's driver", "host-driver", "µs", Beside::Before),
    ("a remote call in the caller's busier link task", "caller-link", "µs", Beside::Before),
    ("a remote call in the host's busier link task", "host-link", "µs", Beside::Before),
    ("ceiling of calls to one peer", "caller-link-ceiling", "k/s", Beside::Before),
    ("ceiling of calls from one peer", "host-link-ceiling", "k/s", Beside::Before),
    ("ceiling of calls to all peers", "caller-ceiling", "k/s", Beside::Before),
    ("ceiling of calls from all peers", "host-ceiling", "k/s", Beside::Before),
    ("an event to a subscribing child", "event-1", "µs", Beside::Before),
    ("an event to a subscribing child", "event-1", "µs", Beside::Figure("kameo-event", "kameo")),
    ("the same on two nodes", "event-2", "µs", Beside::Before),
    ("the same on two nodes", "event-2", "µs", Beside::Figure("kameo-event", "kameo")),
    ("memory of a child's subscription", "subscriber-1", "bytes", Beside::Before),
    ("a core, with 100,000 quiet subscriptions", "quiet", "%", Beside::Before),
    ("40 new processes agree", "agree-40", "s", Beside::Before),
    ("100 new processes agree", "agree-100", "s", Beside::Before),
    ("a core, at rest among 40 nodes", "rest-40", "%", Beside::Before),
    ("a core, at rest among 40 nodes", "rest-40", "%", Beside::Figure("rest-4", "4 nodes")),
    ("a core, at rest among 100 nodes", "rest-100", "%", Beside::Figure("rest-40", "40 nodes")),
    ("a sweep of the simulator, in seeds", "sweep-seeds", "/s", Beside::Before),
    ("a sweep of the simulator, in inputs of nodes", "sweep-inputs", "k/s", Beside::Before),
];

pub struct Row {
    pub label: &'static str,
    unit: &'static str,
    value: f64,
    pub comparison: Option<Comparison>,
}

pub struct Comparison {
    pub label: String,
    value: f64,
    /// The lowest ratio of any turn, the ratio of the two medians, and the highest ratio of any turn.
    pub ratios: [f64; 3],
    /// Whether the comparison is with another library, bare tokio or an earlier commit, rather than with a different
    /// number of children or nodes.
    pub is_peer: bool,
}

impl Row {
    pub fn is_rate(&self) -> bool {
        RATES.contains(&self.unit)
    }
}

/// The rows whose figures were measured. `before` names the earlier commit.
pub fn rows(figures: &Figures, before: &str) -> Vec<Row> {
    let of = |side, name: &str| figures.get(&(side, name.to_owned()));
    let row = |&(label, name, unit, beside): &(_, &str, _, Beside)| {
        let ours = of(Side::Now, name)?;
        let value = median(ours.iter().copied());
        let (other, theirs) = match beside {
            Beside::Before => (before, of(Side::Before, name)),
            Beside::Figure(name, label) => (label, of(Side::Now, name)),
        };
        let comparison = theirs.map(|theirs| {
            let ratios = || ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs);
            let baseline = median(theirs.iter().copied());
            let ratios = [ratios().fold(f64::MAX, f64::min), value / baseline, ratios().fold(0.0, f64::max)];
            let is_peer =
                !matches!(beside, Beside::Figure(of, _) if of.starts_with("starts") || of.starts_with("rest"));
            Comparison { label: other.to_owned(), value: baseline, ratios, is_peer }
        });

        Some(Row { label, unit, value, comparison })
    };

    ROWS.iter().filter_map(row).collect()
}

pub fn print(rows: &[Row]) {
    // BBR paces each connection, which halves the rate of large calls.
    if let Ok(name) = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_congestion_control") {
        println!("TCP's congestion control is {}.\n", name.trim());
    }
    println!("| what | figure | beside | ratio | spread |\n|---|---|---|---|---|");

    // A figure that has a comparison needs no row without one.
    let is_compared = |label: &str| rows.iter().any(|row| row.label == label && row.comparison.is_some());
    let shown = rows.iter().filter(|row| row.comparison.is_some() || !is_compared(row.label));
    for Row { label, unit, value, comparison } in shown {
        let beside = comparison
            .as_ref()
            .map_or("| |".to_owned(), |Comparison { label, value, ratios, .. }| {
                format!("{label}: {} {unit} | {:.2} | {:.2} to {:.2}", rounded(*value), ratios[1], ratios[0], ratios[2])
            });
        println!("| {label} | {} {unit} | {beside} |", rounded(*value));
    }
}

/// Keeps at least three digits, so that a reader can check a ratio.
pub fn rounded(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0, 0.1].iter().filter(|limit| value < **limit).count();
    format!("{value:.decimals$}")
}

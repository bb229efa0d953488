//! The survey: each operation at a size and at ten times that size, beside a peer or a floor.
//!
//! Each file with a `GROUP` has some rows of the table, and the measurements behind them. A measurement has a fresh
//! process, in which all nodes share one thread.

mod cluster;
mod commands;
mod embedded;
mod leaves;
mod lifecycle;
mod messages;
mod queries;
mod requests;
mod run;
mod saves;
pub mod table;
mod tally;
mod timers;

use std::time::Duration;

pub use commands::use_earlier_program;
use run::Run;
use table::Row;

use crate::Result;
use crate::turns::{BOTH, NOW, Side};

/// The larger size, divided by the smaller one.
const FACTOR: usize = 10;
/// A measurement that takes this long is taken to hang.
const LIMIT: Duration = Duration::from_secs(120);

/// The data that a survey works with. A second shape shows whether a gain depends on the first.
pub struct Shape {
    /// The name of the benchmark.
    pub name: &'static str,
    size_of: fn(&Group) -> usize,
    id_prefix: &'static str,
    /// Whether each child has several keys of metadata, beside any that a measurement needs.
    has_metadata: bool,
    message_bytes: usize,
    state_bytes: usize,
    large_state_bytes: usize,
}

pub const SHAPES: &[Shape] = &[
    Shape {
        name: "survey",
        size_of: |group| group.size,
        id_prefix: "c",
        has_metadata: false,
        message_bytes: 8,
        state_bytes: 100,
        large_state_bytes: 1 << 20,
    },
    Shape {
        name: "survey-odd",
        size_of: |group| group.odd_size,
        id_prefix: "session-of-a-customer-in-the-northern-region-with-the-number-",
        has_metadata: true,
        message_bytes: 1_500,
        state_bytes: 5_000,
        large_state_bytes: 3_000_000,
    },
];

/// Rows with the same sizes, and their measurements.
struct Group {
    /// The smaller size in `survey`.
    size: usize,
    /// The smaller size in `survey-odd`.
    odd_size: usize,
    /// The measurements that both builds run, at both sizes.
    ours: &'static [&'static str],
    /// The measurements of peers and floors, which only this build runs, at the larger size.
    peers: &'static [&'static str],
    rows: &'static [Row],
}

const GROUPS: &[Group] = &[
    queries::GROUP,
    lifecycle::GROUP,
    requests::GROUP,
    leaves::GROUP,
    leaves::LARGE_GROUP,
    saves::GROUP,
    messages::GROUP,
    timers::GROUP,
    embedded::GROUP,
    commands::GROUP,
];

impl Shape {
    fn sizes(&self, group: &Group) -> [usize; 2] {
        let size = (self.size_of)(group);
        [size, FACTOR * size]
    }

    /// The arguments of each measurement, and the builds that run it.
    pub fn measurements(&self) -> Vec<(String, &'static [Side])> {
        let arguments = |name, size| format!("survey {} {name} {size}", self.name);

        let mut measurements = Vec::new();
        for group in GROUPS {
            let [small, large] = self.sizes(group);
            for name in group.ours {
                measurements.push((arguments(name, small), BOTH));
                measurements.push((arguments(name, large), BOTH));
            }
            for name in group.peers {
                measurements.push((arguments(name, large), NOW));
            }
        }
        measurements
    }
}

/// Runs one measurement, and ends the process if it succeeds.
#[tokio::main(flavor = "local")]
pub async fn measure(shape: &str, name: &str, size: &str) -> Result<()> {
    let shape = SHAPES
        .iter()
        .find(|known| known.name == shape)
        .ok_or("there is no such shape")?;
    let run = Run { shape, size: size.parse()? };

    // The measurement is a task, because each wake of the main future would cost system calls.
    let task = tokio::task::spawn_local(dispatch(run, name.to_owned()));
    tokio::time::timeout(LIMIT, task).await???;

    // Exit directly, because returning would first drop every child.
    std::process::exit(0)
}

async fn dispatch(run: Run, name: String) -> Result<()> {
    match name.as_str() {
        "queries" => queries::ours(run).await,
        "peer-queries" => queries::peers(run).await,
        "lifecycle" => lifecycle::ours(run).await,
        "kameo-lifecycle" => lifecycle::kameo(run).await,
        "watches" => lifecycle::watches(run).await,
        "kameo-links" => lifecycle::kameo_links(run).await,
        "idle-ends" => lifecycle::idle_ends(run).await,
        "changes" => requests::changes(run).await,
        "get-or-start" => requests::get_or_start(run).await,
        "hook" => requests::hook(run).await,
        "replicas" => requests::replicas(run).await,
        "gossip" => requests::gossip(run).await,
        "pubsub" => requests::pubsub(run).await,
        "leave" => leaves::small(run).await,
        "leave-large" => leaves::large(run).await,
        "tcp-states" => leaves::bare_tcp(run).await,
        "saves" => saves::ours(run).await,
        "local-messages" => messages::local(run).await,
        "remote-casts" => messages::remote(run).await,
        "kameo-messages" => messages::kameo(run).await,
        "intervals" => timers::ours(run).await,
        "tokio-intervals" => timers::bare_tokio(run).await,
        "embedded" => embedded::ours(run).await,
        "kameo-calls" => embedded::kameo(run).await,
        "commands" => commands::ours(run),
        _ => Err(format!("the survey has no measurement `{name}`").into()),
    }
}

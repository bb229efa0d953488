//! ProcessHub's discrete-event simulator. It runs many core nodes on virtual time, injects faults, and tracks the
//! cluster's real state (the ground truth). Scenario tests, random runs and model checks share one set of oracles, each
//! of which checks an invariant.
//!
//! ```no_run
//! let mut cluster = process_hub_simtests::scenario::Cluster::new(3);
//! cluster.start("n1", &["a", "b"]);
//! cluster.cut("n1", "n2");
//! cluster.run_for_secs(5);
//! cluster.heal();
//! cluster.settle();
//! cluster.assert_converged();
//! ```
//!
//! Each folder imports only from those above it in this table:
//!
//! | folder | job |
//! |---|---|
//! | `base` | names, units, random streams, custom strategies |
//! | `oracles`, `proofs` | the ground truth, the invariants and their time bounds; the steps of the proofs |
//! | `world` | hosts, network, disks and children around real core nodes |
//! | `plan` | the space of runs, its presets, the generator of faults and requests, scripts |
//! | `run` | runs a plan in a world: single seeds, sweeps, scenarios |
//! | `shrink` | reduces a failing run |

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types)]

mod base;
mod oracles;
mod plan;
mod proofs;
mod run;
mod shrink;
mod world;

pub use base::HostId;
pub use oracles::seen::Violation;
pub use plan::branch::Branch;
pub use plan::drill::Drill;
pub use plan::generator::short_chains;
pub use plan::presets::{Focus, Profile};
pub use plan::{Options, decisions, repeat};
pub use process_hub_history::viewer::History;
pub use proofs::STEPS;
pub use run::golden::{GOLDEN_SEEDS, golden_traces};
pub use run::panics::remember_panics;
pub use run::partition_table::partition_table;
pub use run::sweep::{Summary, oracles, sweep};
pub use run::{Report, beside, record, replay, replay_with_history, run, run_with_history, scenario, story};
pub use shrink::{Shrunk, shrink};
pub use world::moment::Reached;

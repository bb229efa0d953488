//! ProcessHub on turmoil: simulated clusters in which children can use `tokio::time`, `tokio::spawn` and
//! `turmoil::net`.
//!
//! This crate needs no compiler flag, but tokio's `select!` and `watch` repeat only with `--cfg tokio_unstable`.
//!
//! [`Simulation`] is the same harness as in `process-hub-madsim`, and its guide is
//! `docs/core/simulate-your-cluster.md`, in the project's source. To run nodes in your own `turmoil::Sim`, pass [`Turmoil`]
//! and [`TurmoilTcp`] to `process_hub::start`. Without durable children, turn off the default feature `durable`.
//!
//! ```
//! use process_hub_testkit::turmoil::{Faults, Simulation};
//!
//! Simulation::of(|hub| hub).faults(Faults::any()).seeds(0..2).run(|cluster| async move {
//!     cluster.quiet().await;
//!     assert_eq!(cluster.hub(0).members().len(), 3);
//! });
//! ```

mod platform;
mod runtime;
mod transport;

pub use crate::{Cluster, Database, Failure, Fault, Faults, Host, Machine, Promise, Ran, Reached, note, seeds};
pub use runtime::Turmoil;
pub use transport::{TurmoilListener, TurmoilTcp};
/// The simulator, in the version that this crate uses, and its sockets.
pub use turmoil::{self, net};

/// Simulates a cluster on turmoil under many seeds.
pub type Simulation = crate::Simulation<Turmoil>;

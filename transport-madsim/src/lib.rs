//! ProcessHub on madsim: the hub's own driver, links and children under a deterministic executor, clock and network.
//!
//! The simulator is available only when this crate is compiled with `--cfg madsim`. Run its tests with `cargo sim`, and
//! set `MADSIM_TEST_SEED` to choose another seed.
//!
//! Use `Simulation` to test your own children; its guide is `docs/core/simulate-your-cluster.md`, in the project's source.
//! The same seed gives the same run. `cluster` starts a cluster within a simulation:
//!
//! ```
//! # #[cfg(madsim)]
//! # fn main() {
//! use process_hub_madsim::{cluster, simulate};
//!
//! let members = simulate(7, || async {
//!     let cluster = cluster(3, |hub| hub).await;
//!     cluster.hub(0).members().len()
//! });
//! assert_eq!(members, 3);
//! # }
//! # #[cfg(not(madsim))]
//! # fn main() {}
//! ```

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(madsim)]
mod cluster;
#[cfg(madsim)]
mod executor;
#[cfg(madsim)]
mod platform;
#[cfg(madsim)]
mod runtime;
#[cfg(madsim)]
mod transport;

#[cfg(madsim)]
pub use cluster::{cluster, simulate, until};
/// The simulator, in the version that this crate uses, and its sockets.
#[cfg(madsim)]
pub use madsim::{self, net};
#[cfg(madsim)]
pub use process_hub_testkit::{
    Cluster, Database, Failure, Fault, Faults, Host, Machine, Promise, Ran, Reached, note, platform::LONGEST, seed,
    seeds,
};
#[cfg(madsim)]
pub use runtime::Madsim;
#[cfg(madsim)]
pub use transport::{MadsimListener, MadsimTcp};

/// Simulates a cluster on madsim under many seeds.
#[cfg(madsim)]
pub type Simulation = process_hub_testkit::Simulation<Madsim>;

/// Put this once into each file of simulated tests. Without `--cfg madsim`, such a file has no tests and passes
/// silently. This macro adds a test that fails in that case, if `PROCESS_HUB_SIM=1` or `CI` is set. Set
/// `PROCESS_HUB_SIM=0` to run a command without simulations on purpose, even in CI.
///
/// ```
/// process_hub_madsim::must_simulate!();
/// ```
#[macro_export]
macro_rules! must_simulate {
    () => {
        #[cfg(not(madsim))]
        #[test]
        fn simulations_are_compiled_in() {
            let simulate = ::std::env::var("PROCESS_HUB_SIM").ok();
            let wanted = match simulate.as_deref() {
                Some("0") => None,
                Some(_) => Some("PROCESS_HUB_SIM"),
                None => ::std::env::var_os("CI").map(|_| "CI"),
            };
            if let Some(name) = wanted {
                panic!(
                    "{name} is set, and the simulated tests of this file are not compiled in: run them with \
                     RUSTFLAGS='--cfg madsim --cfg tokio_unstable', or say with PROCESS_HUB_SIM=0 that this command is to run without them"
                );
            }
        }
    };
}

//! A model of a driver, a simulated network, and inputs drawn from a fuzzer's bytes. Needs the feature `testing`.
//!
//! A [`Host`] runs one node, and panics when the node breaks an invariant. A [`Draw`] turns bytes into messages, forged
//! or true, and into requests, link events and timers. A panic prints the acts that led to it, and [`shrink`] finds a
//! smaller input that fails likewise. This is the whole body of a fuzz target:
//!
//! ```
//! use process_hub_core::driver::testing::{Draw, Host};
//!
//! fn target(bytes: &[u8]) {
//!     let mut draw = Draw::new(bytes);
//!     let config = draw.config(); // or your own
//!     let mut host = Host::in_hub(config, &mut draw);
//!     while draw.act(&mut host) {
//!         assert!(host.running().count() <= 4); // your own checks
//!     }
//!     host.finish();
//! }
//! target(&(0..=255).cycle().step_by(7).take(2_000).collect::<Vec<u8>>());
//! ```
//!
//! A lone node seldom reaches a quorum or a handover, so a target can also begin in a formed [`Cluster`].
//!
//! A [`Network`] links several hosts, and can cut, pause and kill them:
//!
//! ```
//! use core::time::Duration;
//! use process_hub_core::config::NodeConfig;
//! use process_hub_core::driver::testing::{Host, Network, name};
//!
//! let mut network = Network::new(1);
//! for (seed, node) in (0..).zip(["n1", "n2"]) {
//!     let mut config = NodeConfig::new(name(node), node);
//!     config.join = vec!["n1".into()];
//!     network.add(node.into(), Host::new(config, seed));
//! }
//! network.run(Duration::from_secs(5));
//! assert_eq!(network.machines[0].node.members().len(), 2);
//! ```

#![expect(clippy::expect_used, reason = "constant names pass their checks, and a test fails by panicking")]

mod act;
mod cluster;
mod draw;
// A program without `std` cannot unwind, and can still use the rest.
mod describe;
#[cfg(panic = "unwind")]
mod failure;
mod host;
#[cfg(feature = "internals")]
mod hub_step;
mod instances;
mod messages;
mod network;
mod newest;
mod reached;
mod requests;

pub use cluster::Cluster;
pub use draw::{Draw, hub, name};
#[cfg(panic = "unwind")]
pub use failure::{Failure, shrink};
pub use host::{Due, Host};
#[cfg(feature = "internals")]
pub use hub_step::Output;
#[cfg(feature = "internals")]
pub use instances::{Instance, Instances};
pub use network::{Machine, Network, Power, Traffic};
pub use newest::Newest;
pub use reached::Reached;

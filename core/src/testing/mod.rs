//! A model of a driver, and inputs drawn from a fuzzer's bytes. Needs the feature `testing`.
//!
//! A [`Host`] runs one node, and panics when the node breaks an invariant. A [`Draw`] turns bytes into messages, forged or
//! true, and into requests, link events and timers. This is the whole body of a fuzz target:
//!
//! ```
//! use process_hub_core::testing::{Draw, Host};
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

#![expect(clippy::expect_used, reason = "constant names pass their checks, and a test fails by panicking")]

mod act;
mod asked;
mod draw;
mod host;
mod newest;
mod said;

pub use draw::{Draw, hub, name};
pub use host::{Due, Host};
pub use newest::Newest;

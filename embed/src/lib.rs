//! Runs a ProcessHub node in your own event loop, without async: in a game server, for example.
//!
//! [`Embedded`] is a complete driver of the core. Call [`Embedded::pump`] in each turn of your loop, and lend it your
//! [`Sockets`] and your [`Children`]. It does no I/O by itself, and never blocks.
//!
//! ```no_run
//! use std::time::{Duration, Instant};
//!
//! use process_hub_core::Time;
//! use process_hub_core::config::{HubConfig, NodeConfig};
//! use process_hub_core::id::{HubId, NodeId};
//! use process_hub_core::wire::Cookie;
//! use process_hub_embed::{BoxError, Children, Dir, Embedded, Setup, Tcp};
//!
//! fn run(mut rooms: impl Children, secret: String) -> Result<(), BoxError> {
//!     let config = NodeConfig::new(NodeId::new("n1")?, "127.0.0.1:7401");
//!     let setup = Setup::new(config, HubConfig::new(HubId::new("game")?), Cookie::new(secret)?)?;
//!     let (mut node, mut tcp) = (Embedded::new(setup, Dir::open("data")?)?, Tcp::bind("127.0.0.1:7401")?);
//!     let began = Instant::now();
//!     loop {
//!         for effect in node.pump(Time::ZERO + began.elapsed(), &mut tcp, &mut rooms)? {
//!             println!("{effect:?}"); // replies to your requests, and hooks
//!         }
//!         std::thread::sleep(Duration::from_millis(16));
//!     }
//! }
//! ```
//!
//! The manual in the project's source has a whole game loop, in `docs/core/embedding.md`.
//!
//! | trait | you supply | or take, with the feature `std` |
//! |---|---|---|
//! | [`Children`] | how to start, call, save and load your structs | |
//! | [`Sockets`] | connections that do not block | `Tcp` |
//! | [`Files`] | files that are replaced in the background | `Dir` |
//!
//! A custom driver uses the parts of `Embedded`: [`Instances`], [`Disk`], and the core's
//! [`Links`](process_hub_core::links::Links). Each has a method `apply`, which carries out its own effects and returns
//! the others, and a method `next_input`. The module `conformance`, behind the feature of that name, tests a driver.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

mod children;
#[cfg(feature = "conformance")]
pub mod conformance;
mod disk;
mod embedded;
mod error;
mod files;
mod instances;
#[cfg(feature = "std")]
mod os;
mod setup;
mod sockets;

pub use children::{Children, Instance};
pub use disk::Disk;
pub use embedded::Embedded;
pub use error::{BoxError, EmbedError};
pub use files::Files;
pub use instances::Instances;
#[cfg(feature = "std")]
pub use os::{Dir, Tcp};
pub use setup::Setup;
pub use sockets::{SocketEvent, Sockets};

/// The manual's page, so that its examples are compiled as tests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/core/embedding.md")]
mod guide {}

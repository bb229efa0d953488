//! Runs ProcessHub's nodes on tokio and TCP. A cluster of such nodes keeps named, supervised tasks running, which are
//! called *children*. Start a node with [`Node::builder`], and write the children with the crate [`process_hub_typed`]:
//!
//! ```no_run
//! use process_hub::prelude::*;
//! use process_hub_tcp::Node;
//!
//! struct Game {
//!     score: u32,
//! }
//!
//! impl Child for Game {
//!     const KIND: &'static str = "game";
//!     type Args = ();
//!     type Message = u32;
//!     type Reply = u32;
//!
//!     async fn start(_: (), _: &mut Context<Self>) -> Result<Self, ChildError> {
//!         Ok(Game { score: 0 })
//!     }
//!
//!     async fn handle(&mut self, points: u32, _: &mut Context<Self>) -> u32 {
//!         self.score += points;
//!         self.score
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let builder = Node::builder("n1").listen("127.0.0.1:7401").join(["127.0.0.1:7402"]);
//!     builder.run(async |node| {
//!         let hub = node.hub(HubConfig::new(HubId::new("games")?)).child::<Game>().start().await?;
//!         let game = hub.get_or_start::<Game>("chess-1", ()).await?;
//!         assert_eq!(game.call(5).await?, 5);
//!         Ok(())
//!     }).await
//! }
//! ```
//!
//! A second node has its own name, and swaps the two addresses. By default, only nodes of the same user can join.
//! Beyond loopback, a node needs the cluster's [secret](NodeBuilder::cookie) and TLS. With a
//! [data directory](NodeBuilder::data_dir), the children start again after all nodes were down.
//!
//! `run` moves the children away on SIGTERM, or when its closure returns. [`NodeBuilder::start`] installs no signal handler:
//! it is for tests, and for programs that leave by themselves.
//!
//! | default feature | adds |
//! |---|---|
//! | `tls` | `NodeBuilder::tls`: mutual TLS between nodes |
//! | `metrics` | the metrics of nodes and hubs, for the program's recorder |
//! | `leave-on-signal` | `NodeBuilder::run` and `leave_on_signal`, which move the children away on SIGTERM or ctrl-c |
//! | `signals` | `leave-on-signal` and `metrics` |
//!
//! The manual is the directory `docs` of the project's source. `docs/operate/running.md` has a whole service.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// Only `node` imports from the other folders.
//
// | folder | holds |
// |---|---|
// | `node` | the builder, which checks the settings and starts the driver with the next three |
// | `transport` | the links between nodes: TCP and TLS |
// | `runtime` | tasks, clocks and timers on tokio, and the load of the process |
// | `disk` | the data directory, and the files of the flight recorder |
// | `kinds` | the counter that the examples run |
mod disk;
pub mod kinds;
mod node;
mod runtime;
mod transport;

use process_hub_core::__private::log;

pub use disk::data::{DataDir, DataDirError};
pub use disk::record::RecordFiles;
pub use node::error::StartError;
pub use node::{Node, NodeBuilder};
#[cfg(feature = "leave-on-signal")]
pub use process_hub_typed::leaving::{LeaveOnSignal, SignalLeaveError, Signals, leave_on_signal};
pub use runtime::Tokio;
pub use transport::tcp::{Tcp, TcpIncoming};
#[cfg(feature = "tls")]
pub use transport::tls::{Identity, IdentityError, Tls, TlsError, TlsFiles};

/// The example of this page needs the core with its feature `testing`. The package `manual` tests the other pages.
#[cfg(doctest)]
#[doc = include_str!("../../docs/core/fuzzing.md")]
mod guide {}

//! The protocol of ProcessHub as a state machine, without clock, sockets, threads or `std`.
//!
//! Services use the crate `process-hub`. Use the core to run a node in your own event loop. That loop, the *driver*,
//! repeats three steps:
//!
//! 1. Pass an [`Input`](driver::Input) and the time to [`Node::step`]: a request, a peer's message, or a tick when
//!    [`Node::next_timeout`] is due.
//! 2. Carry out each [`Effect`](driver::Effect) in order: send a message, start an instance, reply to a caller.
//! 3. Report the results as further inputs.
//!
//! ```
//! use process_hub_core::config::{HubConfig, NodeConfig};
//! use process_hub_core::driver::{ChildEvent, Effect, Effects, Input, Request};
//! use process_hub_core::id::{Boot, ChildId, HubId, Kind, NodeId, RequestId};
//! use process_hub_core::request::StartOptions;
//! use process_hub_core::spec::ChildSpec;
//! use process_hub_core::{Node, Time};
//! use std::collections::VecDeque;
//!
//! // The boot must grow with each restart of the node. 7 seeds its random choices.
//! let mut node = Node::new(NodeConfig::new(NodeId::new("n1")?, "127.0.0.1:7401"), Boot(1), 7)?;
//! let hub = HubId::new("jobs")?;
//! let child = ChildId::new("c1")?;
//! let children = vec![ChildSpec::new(child.clone(), Kind::new("counter")?, Vec::new())];
//! let start = Request::Start { hub: hub.clone(), children, options: StartOptions::default() };
//! let mut inputs = VecDeque::from([
//!     Input::Request { id: RequestId(1), request: Request::open_hub(HubConfig::new(hub.clone())) },
//!     Input::Request { id: RequestId(2), request: start },
//! ]);
//!
//! let mut now = Time::ZERO;
//! let mut effects = Effects::new();
//! let mut answered = false;
//! while !answered {
//!     // A real driver waits for an input or the timeout. This one skips ahead.
//!     let input = inputs.pop_front().unwrap_or_else(|| {
//!         now = now.max(node.next_timeout().unwrap_or(now));
//!         Input::Tick
//!     });
//!     node.step(now, input, &mut effects);
//!     for effect in effects.drain() {
//!         match effect {
//!             Effect::Start { hub, pid, .. } => {
//!                 inputs.push_back(Input::Child { hub, sequence: pid.sequence, event: ChildEvent::Started });
//!             }
//!             Effect::Reply { id: RequestId(2), .. } => answered = true,
//!             _ => {}
//!         }
//!     }
//! }
//! let found = node.hub(&hub).and_then(|hub| hub.registry().lookup(&child));
//! assert_eq!(found.map(|found| found.placements.len()), Some(1));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Any input is valid in any state, and each call does bounded work. Equal inputs give equal effects, so a log of
//! inputs replays a node exactly. Each effect documents the answer that it expects, and [`Node::overdue`] and
//! [`Node::breaches`] name a driver's mistakes. [`links::Links`] carries out the network effects. The crate
//! `process-hub-embed` carries out the others, as `examples/embed.rs` shows.

#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![deny(clippy::disallowed_types)]

extern crate alloc;

// The rooms, from top to bottom. A room imports from its own row and those below. `.ci/house-rules` counts the
// exceptions, and their number may only fall.
//
// | room | holds |
// |---|---|
// | `status`, `__private` | re-exports only: the reports, and the items for the other crates |
// | `testing` | aids for fuzzers and simulators |
// | `node` | one step of a node, its leave and its links |
// | `coordinator` | one step of a hub |
// | `children` | requests, calls and monitors |
// | `migration` | moves of children and their states |
// | `placement` | homes and grants |
// | `site` | this node's instances |
// | `sync` | replication of the registry |
// | `quorum`, `membership` | which side may serve, and who is a member |
// | `step` | the output of one step |
// | `registry` | the declared and the running children |
// | `hashing` | rings and balancers |
// | `wire` | messages and their bytes |
// | `api` | the values that users and drivers share |
// | `util` | maps, logs and macros |

// Declared before the rooms, so that they can use its macros.
#[macro_use]
mod util;

// The five topics of the design. The blank lines keep rustfmt from sorting them.
mod coordinator;

pub mod registry;

pub mod hashing;

pub mod quorum;

mod migration;

// The rooms that serve them.
mod api;
mod children;
mod membership;
mod node;
mod placement;
mod site;
mod step;
mod sync;
mod testing;
pub mod wire;

#[doc(hidden)]
pub mod __private;
pub mod status;

use api::time;
pub use api::{config, driver, hook, id, metadata, monitor, request, saved, spec, steering, strategy};
pub use coordinator::Hub;
// Users' tests of their children name it here.
pub use driver::ExitReason;
pub use node::{Node, links};
#[cfg(feature = "internals")]
pub use testing::internals;
pub use time::Time;

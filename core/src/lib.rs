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
#![deny(clippy::disallowed_types)]

extern crate alloc;

// Declared first, so that all later modules can use its macros.
#[macro_use]
mod util;

// The five topics of the design.
mod coordinator;
pub mod hashing;
mod migration;
pub mod quorum;
pub mod registry;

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
pub use api::host;
use api::time;
pub use api::{config, driver, hook, id, metadata, monitor, request, saved, spec, steering, strategy};
#[doc(hidden)]
pub use children::calls::shortcut;
pub use coordinator::Hub;
pub use driver::{CallKey, DialFailure, ExitReason, Lane, LoadSample, Queued, StateUse, StopReason};
pub use membership::peers::departure::{NeededForQuorum, Stayed};
pub use membership::peers::forget::Crowded;
pub use membership::peers::readiness::NotReady;
pub use membership::peers::takeover::{LastCopies, Mismatch, NotTaking};
pub use membership::settings::Difference;
#[doc(hidden)]
pub use migration::WaitingState;
#[doc(hidden)]
pub use migration::trials::RefusedState;
#[doc(hidden)]
pub use node::leave;
#[doc(inline)]
pub use node::leave::LeaveAccount;
pub use node::links;
pub use node::overdue::{Awaited, Overdue, OverdueStop};
pub use node::{Breach, BreachKind, MemberInfo, MemberState, Node};
#[cfg(any(test, feature = "buggify"))]
pub use placement::Grant;
pub use quorum::margin::{Lock, Margin};
#[cfg(feature = "internals")]
pub use testing::internals;
pub use time::Time;
#[doc(hidden)]
pub use util::invariant::CHECKS_INVARIANTS;
#[doc(hidden)]
pub use util::{causes, content, log, log_backoff};
pub use wire::protocol::{Attributes, Phase};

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

// Declared first, so that all later modules can use their macros.
#[macro_use]
mod invariant;
#[macro_use]
mod rare;

mod api;
mod calls;
#[doc(hidden)]
pub mod causes;
pub mod config;
#[doc(hidden)]
pub mod content;
mod coordinator;
mod disk;
pub mod driver;
mod few;
mod founding;
pub mod hashing;
#[doc(hidden)]
pub mod host;
#[cfg(feature = "internals")]
pub mod internals;
#[doc(hidden)]
pub mod leave;
pub mod links;
#[doc(hidden)]
pub mod log;
#[doc(hidden)]
pub mod log_backoff;
mod membership;
mod migration;
mod monitors;
mod node;
mod ordered;
mod overdue;
mod peers;
mod placement;
mod protocol;
pub mod quorum;
pub mod registry;
mod requests;
mod sabotage;
mod settings;
mod site;
mod small_map;
mod step;
mod supervision;
mod swim;
mod sync;
mod trials;
mod view;
pub mod wire;
mod work;

use api::time;
pub use api::{hook, id, metadata, monitor, request, saved, spec, steering, strategy};
#[doc(hidden)]
pub use calls::shortcut;
pub use coordinator::Hub;
pub use driver::{CallKey, DialFailure, ExitReason, Lane, LoadSample, Queued, StateUse, StopReason};
#[doc(hidden)]
pub use invariant::CHECKS_INVARIANTS;
#[doc(inline)]
pub use leave::LeaveAccount;
#[doc(hidden)]
pub use migration::WaitingState;
pub use node::{Breach, BreachKind, MemberInfo, MemberState, Node};
pub use overdue::{Awaited, Overdue, OverdueStop};
pub use peers::departure::{NeededForQuorum, Stayed};
pub use peers::forget::Crowded;
pub use peers::readiness::NotReady;
pub use peers::takeover::{LastCopies, Mismatch, NotTaking};
#[cfg(any(test, feature = "buggify"))]
pub use placement::Grant;
pub use protocol::{Attributes, Phase};
pub use quorum::margin::{Lock, Margin};
pub use settings::Difference;
pub use time::Time;
#[doc(hidden)]
pub use trials::RefusedState;

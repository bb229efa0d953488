//! The protocol of ProcessHub as a state machine, without clock, sockets, threads or `std`.
//!
//! Services use the crates `process-hub` and `process-hub-tcp`. Use this one to run a node in your own event loop. That
//! loop, the *driver*, repeats three steps:
//!
//! 1. Pass an [`Input`] and the time to [`Node::handle`]: a request, a peer's message, or [`Input::Tick`] when
//!    [`Node::next_timeout`] is due.
//! 2. Carry out each [`Effect`] in order: send a message, start an instance, reply to a caller.
//! 3. Report the results as further inputs.
//!
//! ```
//! use process_hub_core::config::{HubConfig, NodeConfig};
//! use process_hub_core::id::{Boot, ChildId, HubId, Kind, NodeId, RequestId};
//! use process_hub_core::request::{Request, StartOptions};
//! use process_hub_core::spec::ChildSpec;
//! use process_hub_core::{ChildEvent, Effect, Effects, Input, Node, Time};
//! use std::collections::VecDeque;
//!
//! // The boot must grow with each restart of the node. 7 seeds its random choices.
//! let mut node = Node::new(NodeConfig::new(NodeId::new("n1")?, "127.0.0.1:7401"), Boot(1), 7)?;
//! let (hub, child) = (HubId::new("jobs")?, ChildId::new("c1")?);
//! let children = vec![ChildSpec::new(child.clone(), Kind::new("counter")?, Vec::new())];
//! let start = Request::Start { hub: hub.clone(), children, options: StartOptions::default() };
//! let mut inputs = VecDeque::from([
//!     Input::Request { id: RequestId(1), request: Request::OpenHub(HubConfig::new(hub.clone())) },
//!     Input::Request { id: RequestId(2), request: start },
//! ]);
//!
//! let (mut now, mut effects, mut answered) = (Time::ZERO, Effects::new(), false);
//! while !answered {
//!     // A real driver waits for an input or the timeout. This one skips ahead.
//!     let input = inputs.pop_front().unwrap_or_else(|| {
//!         now = now.max(node.next_timeout().unwrap_or(now));
//!         Input::Tick
//!     });
//!     node.handle(now, input, &mut effects);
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
//! Any input is valid in any state, and each call does bounded work. Equal inputs give equal effects, so a log of inputs
//! replays a node exactly. Each [`Effect`] documents the answer that it expects. [`links::Links`] carries out those
//! that concern the network, and `examples/embed.rs` drives three nodes over TCP with it.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod api;
pub mod config;
mod handover;
pub mod hashing;
mod hub;
pub mod links;
mod node;
mod overdue;
mod peers;
mod placement;
pub mod quorum;
pub mod registry;
mod replication;
mod requests;
mod settings;
mod supervision;
mod swim;
#[cfg(feature = "testing")]
pub mod testing;
mod view;
pub mod wire;

pub use api::{effect, hook, id, request, saved, spec, steering, strategy};
use api::{input, time};
pub use wire::message;

pub use effect::{Effect, Effects, Lane, StopReason};
pub use hub::{Hub, HubInput};
pub use input::{CallKey, ChildEvent, DialFailure, ExitReason, Input, LinkEvent, LoadSample, Queued};
pub use message::{Message, StateUse};
pub use node::{MemberInfo, MemberState, Node};
pub use overdue::OverdueStop;
pub use peers::apart::{LastCopies, Mismatch, NotTaking};
pub use peers::readiness::NotReady;

#[cfg(any(test, feature = "buggify"))]
pub use placement::Grant;
pub use settings::Difference;
pub use time::Time;

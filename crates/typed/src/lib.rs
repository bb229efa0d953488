//! Runs named, supervised tasks, called *children*, on a cluster: game sessions, chat rooms, devices, pollers. Any node
//! can start, find, call or stop a child by its name. When a node joins, leaves or crashes, the children concerned move
//! to other nodes or start again there.
//!
//! A *node* is one process, and a *hub* is a named group of nodes with their children. This crate has the children and
//! the hubs. The crate `process-hub-tcp` starts the node that this example takes:
//!
//! ```no_run
//! use process_hub::NodeHandle;
//! use process_hub::prelude::*;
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
//! async fn play(node: NodeHandle) -> Result<(), Box<dyn std::error::Error>> {
//!     let hub = node.hub(HubConfig::new(HubId::new("games")?)).child::<Game>().start().await?;
//!     let game = hub.get_or_start::<Game>("chess-1", ()).await?;
//!     assert_eq!(game.call(5).await?, 5);
//!     Ok(())
//! }
//! ```
//!
//! | to | see |
//! |---|---|
//! | write a child | [`Child`], and its [`Context`] |
//! | open a hub, and register kinds of children | [`NodeHandle::hub`], [`HubConfig`], [`HubBuilder`] |
//! | start, find and stop children | [`Hub`] |
//! | call a child | [`ChildRef`] |
//! | drain a node, or move a child | [`Operator`] |
//! | keep a child's state through a crash | the crate `process-hub-durable` |
//! | test your children under crashes and partitions | `process_hub::madsim` and `process_hub::turmoil` |
//! | use another runtime or network | [`Runtime`], [`Transport`], [`start`] |
//!
//! The manual is the directory `docs` of the project's source. Begin with `docs/start/tutorial.md`.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(all(panic = "abort", not(feature = "panic-abort")))]
compile_error!(
    "ProcessHub restarts a child that panics, but with `panic = \"abort\"` one child's panic ends the whole node, with \
     the states of all its children. Remove `panic = \"abort\"` from the profile in Cargo.toml. To accept that loss, \
     turn on the feature `panic-abort` of `process-hub`."
);

#[cfg(test)]
extern crate self as process_hub_typed;

// The rooms, from top to bottom. A room imports from its own row and from the rows below it.
//
// | rooms | job |
// |---|---|
// | `__private`, `layer` | the items for the crates that build on a hub |
// | `test_aids` | aids for the tests of users: of one child, of a release, and of a runtime |
// | `handle` | what a program holds of a node, a hub or a child, and the operations on them |
// | `event_loop` | the one task that owns the core: it passes inputs in, and applies the effects |
// | `links`, `streams` | connections to other nodes; subscriptions and streamed replies |
// | `shared` | the state, commands and errors that the handles and the loop have in common |
// | `child`, `instance` | the trait that users implement; the task and mailbox of one running child |
// | `observe` | the ways to watch a node: checkups, statistics, spans and flight records |
// | `runtime` | the interface to an async runtime: tasks, clocks and randomness |

#[doc(hidden)]
pub mod __private;

// The files in `examples/` are parts of doc comments. They need the macros and TCP, so the package `manual` runs them.
mod child;
mod event_loop;
mod handle;
mod instance;
mod layer;
mod links;
mod observe;
mod runtime;
mod shared;
#[cfg(feature = "streams")]
mod streams;
mod test_aids;

#[cfg_attr(not(feature = "signals"), doc(hidden))]
pub use handle::leaving;
pub use observe::record;
pub use shared::saved;
#[cfg(feature = "conformance")]
pub use test_aids::conformance;
#[cfg(feature = "json")]
pub use test_aids::release;
pub use test_aids::testing;

use process_hub_core::__private::log;

pub use child::clock::Clock;
pub use child::codec::{CodecError, Encoding, OldArgs};
pub use child::context::Context;
pub use child::marks::mark;
pub use child::messages::MessageFor;
pub use child::moment::Moment;
pub use child::resources::{MissingResource, Needs};
pub use child::spec::SpecExt;
pub use child::state::State;
pub use child::{Child, ChildError, ServeCause, StartCause, StopCause};
#[cfg(feature = "json")]
pub use handle::JsonCodec;
pub use handle::events::Events;
pub use handle::group::{Gathered, Group, GroupError};
pub use handle::start_node::start;
pub use handle::{
    ChildAddress, ChildEntry, ChildQuery, ChildRef, ChildWatch, HookHandlers, HubBuilder, MetadataError, Monitor,
    NodeHandle, Operator, Pending, RawChildRef, StartChildren, StopChildren, WatchMembers,
};
pub use instance::background::{InstanceEnded, SelfSender};
pub use instance::reply::Responder;
pub use instance::sources::TaskKey;
pub use instance::timers::TimerKey;
pub use links::transport::{Channel, ConnectError, Connection, Listener, Peer, Transport};
pub use observe::checkup::{Checkup, HubCheckup};
pub use observe::log_backoff::Trouble;
pub use observe::stats::StatsSnapshot;
pub use runtime::Runtime;
pub use shared::distributor::Distributor;
#[cfg(feature = "json")]
pub use shared::error::JsonError;
pub use shared::error::{
    CallError, Closed, GetOrStartError, LeaveError, LeaveHubError, NodeFailure, OpenHubError, ResetError, SaveError,
    SelfWait, SpecError, StartError, StartNodeError, SteerError, StopError,
};
pub use shared::hooks::{HandlerInfo, HookError, HookHandler};
pub use shared::hub_event::HubEvent;
pub use shared::options::{LinkLimits, NodeOptions};
pub use shared::view::{ChildList, ChildLookup};
pub use shared::{Hub, OnBlocked};
#[cfg(all(fuzzing, feature = "streams"))]
pub use streams::fuzz::fuzz_datagrams;
#[cfg(feature = "streams")]
pub use streams::{
    EventId, EventIdError, Presence, Publisher, ReplyStream, StreamError, Streamed, SubscriberId, Subscription, Update,
};

/// The version of the `metrics` crate that nodes report to. A recorder built on another version receives nothing.
#[cfg(feature = "metrics")]
pub use metrics;

/// The versions of these crates that nodes work with. If a program's tracing layer uses another version, traces do not
/// continue across nodes.
#[cfg(feature = "opentelemetry")]
pub use {opentelemetry, tracing_opentelemetry};

/// The pure core, which defines the ids, specs, results, hook events and configuration used by this crate.
pub use process_hub_core as core;
pub use process_hub_core::status::{LeaveAccount, Lock, Margin, NotReady};
pub use process_hub_core::wire::{Cookie, CookieError};

pub use process_hub_core::config::{Distribution, HubConfig, Migration, Partition, Redundancy, Synchronization};
pub use process_hub_core::driver::StopReason;
pub use process_hub_core::id::{ChildId, HubId, IdError, NodeId, Pid, Token, TokenError};
pub use process_hub_core::metadata::MetadataChange;
pub use process_hub_core::monitor::{EndReason, MonitorError};
pub use process_hub_core::request::{ChildFailure, Failure, Target};
pub use process_hub_core::spec::{ChildSpec, MetaValue, Metadata, Restart, Role};

// The payloads of the `Refused` variants of this crate's errors, renamed so that they do not clash with those errors.
pub use process_hub_core::metadata::MetadataError as MetadataRefusal;
pub use process_hub_core::request::{
    CallError as CallRefusal, LeaveHubError as LeaveHubRefusal, ResetError as ResetRefusal, StartError as StartRefusal,
    StopError as StopRefusal,
};
pub use process_hub_core::steering::SteerError as SteerRefusal;

/// The items that most programs need, for `use process_hub::prelude::*`. Unlike a glob of the crate's root, it does not
/// hide Rust's `core`.
pub mod prelude {
    pub use crate::{
        CallError, CallRefusal, Child, ChildError, ChildId, ChildRef, ChildSpec, Context, Hub, HubBuilder, HubConfig,
        HubId, Migration, Needs, Responder, ServeCause, SpecExt, StartCause, State, StopCause, TaskKey,
    };
    #[cfg(feature = "streams")]
    pub use crate::{Presence, Publisher, ReplyStream, Streamed, SubscriberId, Update};
}

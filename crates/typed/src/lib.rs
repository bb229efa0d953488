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

#[cfg(all(panic = "abort", not(feature = "panic-abort")))]
compile_error!(
    "ProcessHub restarts a child that panics, but with `panic = \"abort\"` one child's panic ends the whole node, with \
     the states of all its children. Remove `panic = \"abort\"` from the profile in Cargo.toml. To accept that loss, \
     turn on the feature `panic-abort` of `process-hub`."
);

#[cfg(test)]
extern crate self as process_hub_typed;

// The files in `examples/` are parts of doc comments. They need the macros and TCP, so the package `manual` runs them.
mod blocks;
mod checkup;
mod child;
mod clock;
mod codec;
#[cfg(feature = "conformance")]
pub mod conformance;
mod context;
mod direct;
mod distributor;
mod error;
mod event_loop;
mod events;
mod group;
mod handle;
mod health_rules;
mod hooks;
mod instance;
mod kinds;
pub mod layer;
#[cfg_attr(not(feature = "signals"), doc(hidden))]
pub mod leaving;
mod local_only;
mod log_backoff;
mod marks;
mod messages;
mod moment;
mod options;
pub mod record;
mod reflect;
#[cfg(feature = "json")]
pub mod release;
mod resources;
mod runtime;
pub mod saved;
mod services;
mod session;
mod shared;
mod spans;
mod spec;
mod start;
mod state;
mod stats;
mod strategy_guard;
#[cfg(feature = "streams")]
mod streams;
pub mod testing;
mod timing;
mod transport;
mod unread;
mod view;
mod vitals;
mod wait;
mod wakeups;
mod watch;
mod witness;

use process_hub_core::log;

#[doc(hidden)]
pub use crate::instance::progress::advance_coarse_clock;

pub use checkup::{Checkup, HubCheckup};
pub use child::{Child, ChildError, ServeCause, StartCause, StopCause};
pub use clock::Clock;
pub use codec::{CodecError, Encoding, OldArgs};
pub use context::Context;
pub use distributor::Distributor;
#[cfg(feature = "json")]
pub use error::JsonError;
pub use error::{
    CallError, Closed, GetOrStartError, LeaveError, LeaveHubError, NodeFailure, OpenHubError, ResetError, SaveError,
    SelfWait, SpecError, StartError, StartNodeError, SteerError, StopError,
};
pub use events::{Events, HubEvent};
pub use group::{Gathered, Group, GroupError};
#[cfg(feature = "json")]
pub use handle::JsonCodec;
pub use handle::{
    ChildAddress, ChildEntry, ChildQuery, ChildRef, ChildWatch, HookHandlers, HubBuilder, MetadataError, Monitor,
    NodeHandle, Operator, Pending, RawChildRef, StartChildren, StopChildren, WatchMembers,
};
pub use hooks::{HandlerInfo, HookError, HookHandler};
pub use instance::background::{InstanceEnded, SelfSender};
pub use instance::reply::Responder;
pub use instance::sources::TaskKey;
pub use instance::timers::TimerKey;
pub use log_backoff::Trouble;
pub use marks::mark;
pub use messages::MessageFor;
pub use moment::Moment;
pub use options::{LinkLimits, NodeOptions};
pub use resources::{MissingResource, Needs};
pub use runtime::Runtime;
pub use shared::{Hub, OnBlocked};
pub use spec::SpecExt;
pub use start::start;
pub use state::State;
pub use stats::StatsSnapshot;
#[cfg(all(fuzzing, feature = "streams"))]
pub use streams::fuzz::fuzz_datagrams;
#[cfg(feature = "streams")]
pub use streams::{EventId, EventIdError, Publisher, ReplyStream, StreamError, Streamed, Subscription, Update};
pub use transport::{Channel, ConnectError, Connection, Listener, Peer, Transport};
pub use view::{ChildList, ChildLookup};

/// The version of the `metrics` crate that nodes report to. A recorder built on another version receives nothing.
#[cfg(feature = "metrics")]
pub use metrics;

/// The versions of these crates that nodes work with. If a program's tracing layer uses another version, traces do not
/// continue across nodes.
#[cfg(feature = "opentelemetry")]
pub use {opentelemetry, tracing_opentelemetry};

/// The pure core, which defines the ids, specs, results, hook events and configuration used by this crate.
pub use process_hub_core as core;
pub use process_hub_core::wire::{Cookie, CookieError};
pub use process_hub_core::{LeaveAccount, Lock, Margin, NotReady};

pub use process_hub_core::StopReason;
pub use process_hub_core::config::{Distribution, HubConfig, Migration, Partition, Redundancy, Synchronization};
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
        CallError, CallRefusal, Child, ChildError, ChildId, ChildRef, ChildSpec, Context, Hub, HubConfig, HubId,
        Migration, Needs, Responder, ServeCause, SpecExt, StartCause, State, StopCause,
    };
    #[cfg(feature = "streams")]
    pub use crate::{Publisher, Streamed, Update};
}

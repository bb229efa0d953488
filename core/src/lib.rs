//! The pure core of ProcessHub: a cluster of supervised children as one state machine, inputs in, effects out.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod api;
pub mod config;
mod handover;
pub mod hashing;
mod hub;
mod members;
mod membership;
mod node;
mod placement;
pub mod quorum;
pub mod registry;
mod replication;
mod requests;
mod supervision;
mod view;
pub mod wire;

pub use api::{effect, hook, id, request, saved, spec, steering, strategy};
use api::{input, time};
pub use wire::message;

pub use effect::{Effect, Effects, Lane, StopReason};
pub use hub::{Hub, HubInput};
pub use input::{CallKey, ChildEvent, DialFailure, ExitReason, Input, LinkEvent, LoadSample, Queued};
pub use members::apart::{LastCopies, Mismatch, NotTaking};
pub use members::readiness::NotReady;
pub use message::{Message, StateUse};
pub use node::{MemberInfo, MemberState, Node};

pub use members::terms::Difference;
#[cfg(any(test, feature = "buggify"))]
pub use placement::Grant;
pub use time::Time;

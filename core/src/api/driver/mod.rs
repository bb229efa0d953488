//! The interface between a [`Node`](crate::Node) and its driver, the event loop that does the node's I/O. The driver
//! passes inputs to the node, and carries out the effects that the node returns.
//!
//! This interface can grow without breaking a driver. Its enums are non-exhaustive, messages are opaque [`Packet`]s,
//! and new settings go into [`HubOptions`](crate::config::HubOptions). The [crate's page](crate) shows the loop.

mod effect;
pub(crate) mod held;
mod input;
mod mail;
mod packet;
mod request;
mod trace;

pub use effect::{Effect, Effects, Fingerprint, Lane, StateUse, StopReason};
pub use input::{CallKey, ChildEvent, DialFailure, ExitReason, Input, LinkEvent, LoadSample, Queued, SearchEvent};
pub use mail::{Belongings, DropCause, SendOptions};
pub use packet::{Contents, Packet};
pub use request::{Reply, Request};
pub use trace::{Trace, TraceContext};

#[cfg(feature = "testing")]
pub use crate::testing::fuzzing as testing;

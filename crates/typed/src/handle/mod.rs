//! The handles that a program holds for a node and its hubs, and the operations on them.

mod address;
mod builder;
pub(crate) mod call;
mod child_ref;
mod credit;
mod departure;
pub(crate) mod events;
mod get_or_start;
pub(crate) mod group;
mod hooks;
mod hub;
#[cfg(feature = "json")]
mod json;
mod leave;
pub mod leaving;
mod lookup;
mod members;
mod metadata;
mod monitor;
mod node;
mod operator;
mod pending;
mod raw_ref;
mod readiness;
pub(crate) mod resend;
mod save;
mod start;
pub(crate) mod start_node;
mod static_children;
mod stop;
mod watch;
mod weak_quorum;

pub use address::ChildAddress;
pub use builder::HubBuilder;
pub use child_ref::ChildRef;
pub use hooks::HookHandlers;
#[cfg(feature = "json")]
pub use json::JsonCodec;
pub use lookup::{ChildEntry, ChildQuery};
pub use members::WatchMembers;
pub use metadata::MetadataError;
pub use monitor::Monitor;
pub use node::NodeHandle;
pub use operator::Operator;
pub use pending::Pending;
pub use raw_ref::RawChildRef;
pub use start::StartChildren;
pub use stop::StopChildren;
pub use watch::ChildWatch;

pub(crate) use call::CALL_TIMEOUT;

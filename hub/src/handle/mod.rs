//! What a program holds: a node, its hubs, and the operations on them.

mod builder;
mod call;
mod child_ref;
mod get_or_start;
mod hub;
mod members;
mod node;
mod pending;
mod readiness;
mod save;
mod start;
mod steer;
mod stop;

pub use builder::HubBuilder;
pub use child_ref::ChildRef;
pub use hub::ListScope;
pub use members::WatchMembers;
pub use node::NodeHandle;
pub use pending::Pending;
pub use start::StartChildren;
pub use stop::StopChildren;

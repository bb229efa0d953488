//! The configuration of nodes and hubs.

mod hub;
pub(crate) mod node;
mod options;
mod shared;
pub(crate) mod stored;
mod strategy;
pub(crate) mod text;

use alloc::format;
use alloc::string::ToString;
use core::time::Duration;

use smol_str::SmolStr;

#[cfg(feature = "sabotage")]
pub use crate::util::sabotage::Sabotage;
pub use hub::HubConfig;
pub use node::{MembershipConfig, NodeConfig};
pub use options::HubOptions;
pub(crate) use shared::SharedValues;
pub(crate) use strategy::MoveSettings;
pub use strategy::{
    Distribution, Factor, LoadBalancer, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};

/// Fixed size limits. They bound the memory that a peer can make a node use.
///
/// The limits of frames, specs, metadata, messages and lists must be equal at both ends of a link.
pub mod limits {
    /// The maximum size of a frame's payload, in bytes.
    pub const FRAME: usize = 1 << 20;
    /// The maximum size of a child's arguments, kind, id and metadata together, in bytes.
    pub const SPEC: usize = 64 << 10;
    /// The maximum size of a child's metadata, in bytes.
    pub const METADATA: usize = 16 << 10;
    /// The maximum number of keys in a child's metadata after a change, and of the removed keys that it remembers.
    pub const METADATA_KEYS: usize = 256;
    /// The maximum size of a message to a child, and of a child's reply, in bytes.
    pub const PAYLOAD: usize = 512 << 10;
    /// The maximum size of a child's state in a handover, in bytes.
    pub const STATE: usize = 64 << 20;
    /// The maximum size of one chunk of a handed-over state, in bytes.
    pub const CHUNK: usize = 256 << 10;
    /// The maximum number of entries in one list of a wire message. Requests may be larger: they are split.
    pub const BATCH: usize = 4_096;
    /// The most children that one step processes for start and stop requests, or includes when it sends the list of
    /// this node's instances to a member. Further children wait for the next step.
    pub const SLICE: usize = 4_096;
    /// The most children whose placement one step rechecks after a change of members: about two milliseconds of work.
    pub const PASS: usize = 1_024;
    /// Up to this many children, a change of members checks each child's placement, which is cheaper than comparing the
    /// old and new hash rings.
    pub const FEW: usize = 256;
    /// The maximum number of labels on a node.
    pub const LABELS: usize = 64;
    /// The maximum length of a node's label, in bytes.
    pub const LABEL: usize = 128;
    /// The maximum number of members in a cluster.
    pub const MEMBERS: usize = 1_024;
    /// The maximum number of children of one hub on one node, including those that are starting or stopping. Further
    /// ones fail to start there, and further instances that a member reports are ignored.
    pub const ROWS: usize = 1 << 20;
    /// The maximum number of hubs on one node.
    pub const HUBS: usize = 256;
    /// The maximum number of open requests and calls from this node's callers, per hub.
    pub const OPEN_REQUESTS: usize = 65_536;
    /// The most monitors that one node has in a hub, and the most watches.
    pub const MONITORS: usize = 1 << 20;
    /// The maximum number of messages that wait for one child to come up.
    pub const WAITING_MESSAGES: usize = 1_024;
    /// The most bytes of messages that a hub keeps for its children on one node, outside their mailboxes. New messages
    /// have a limit of their own: a quarter of that, and a sixteenth for one child.
    pub const BACKLOG_BYTES: usize = 1 << 30;
    /// How long a node keeps the casts of a child that does not serve. Casts whose child's state waits have no limit.
    pub const BACKLOG_TIME: core::time::Duration = core::time::Duration::from_secs(300);
    /// The budget for unacknowledged bytes sent to one member, per hub. New work waits once half of it is used. At
    /// twice the budget, the node stops queuing changes for that member, and later sends it the full list of this
    /// node's instances instead.
    pub const WINDOW: usize = 4 << 20;
}

/// A value is out of its range or contradicts another. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[error("configuration: {field} = {value}: {problem}")]
pub struct ConfigError {
    /// The field.
    pub field: &'static str,
    /// Its value.
    pub value: SmolStr,
    /// A description of the problem and how to fix it.
    pub problem: SmolStr,
}

crate::debug_as_sentence!(ConfigError);

impl ConfigError {
    pub(crate) fn new(field: &'static str, value: impl ToString, problem: &str) -> Self {
        Self { field, value: SmolStr::new(value.to_string()), problem: SmolStr::new(problem) }
    }
}

fn check_duration(field: &'static str, span: Duration) -> Result<(), ConfigError> {
    const MAX_DURATION: Duration = Duration::from_secs(365 * 24 * 3_600);
    if span.is_zero() || span > MAX_DURATION {
        return Err(ConfigError::new(field, format!("{span:?}"), "must be more than zero and at most a year"));
    }
    Ok(())
}

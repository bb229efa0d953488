//! The names and addresses of hosts.

use std::sync::LazyLock;

use process_hub_core::id::NodeId;

use super::event::HostId;

/// The name of a host.
pub(crate) fn node_name(host: HostId) -> NodeId {
    static NAMES: LazyLock<Vec<NodeId>> = LazyLock::new(|| (0..64).map(named).collect());
    NAMES.get(host).cloned().unwrap_or_else(|| named(host))
}

fn named(host: HostId) -> NodeId {
    match NodeId::new(format!("n{}", host + 1)) {
        Ok(name) => name,
        Err(error) => unreachable!("a short name: {error}"),
    }
}

/// The address of a host.
pub(crate) fn address(host: HostId) -> String {
    format!("n{}:1", host + 1)
}

/// An alias of `address`. The node that answers there advertises `address` itself.
pub(crate) fn alias(address: &str) -> String {
    format!("alias-of-{address}")
}

//! The names and addresses of hosts, and the names of the hub and its children.

use std::sync::LazyLock;

use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::id::{ChildId, HubId, Kind, NodeId};

use super::HostId;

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

/// A second address that reaches the node at `address`. The node still advertises `address` as its own.
pub(crate) fn alias(address: &str) -> String {
    format!("alias-of-{address}")
}

/// The configuration that runs and scenarios begin with. Each of them turns handover on if it wants that.
pub(crate) fn hub_without_handover() -> HubConfig {
    HubConfig { migration: Migration::cold_swap().without_handover(), ..HubConfig::new(hub_id()) }
}

/// The name of the hub under test.
pub(crate) fn hub_id() -> HubId {
    match HubId::new("hub") {
        Ok(id) => id,
        Err(error) => unreachable!("a short name: {error}"),
    }
}

/// The name of a child.
pub(crate) fn child_id(number: usize) -> ChildId {
    match ChildId::new(format!("c{number}")) {
        Ok(id) => id,
        Err(error) => unreachable!("a short name: {error}"),
    }
}

/// The child kind that some get-or-start requests ask for instead of [`counter_kind`]. Both kinds behave the
/// same.
pub(crate) fn other_kind() -> Kind {
    match Kind::new("other") {
        Ok(kind) => kind,
        Err(error) => unreachable!("a short name: {error}"),
    }
}

/// The usual kind of simulated children.
pub(crate) fn counter_kind() -> Kind {
    match Kind::new("counter") {
        Ok(kind) => kind,
        Err(error) => unreachable!("a short name: {error}"),
    }
}

/// The number in a [`child_id`].
pub(crate) fn child_number(id: &ChildId) -> Option<usize> {
    id.as_str().strip_prefix('c')?.parse().ok()
}

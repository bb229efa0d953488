//! Starting a node: the one place that connects a driver to a handle.

use crate::event_loop;
use crate::handle::NodeHandle;
use crate::links::transport::Transport;
use crate::runtime::Runtime;
use crate::shared::error::StartNodeError;
use crate::shared::options::NodeOptions;

/// Starts a node: binds its address, starts looking for the cluster, and returns. The node runs as tasks of `runtime`
/// until it leaves, is shut down, or the runtime ends.
///
/// # Errors
/// When the configuration is invalid or the address cannot be bound; nothing is left running.
pub async fn start<R: Runtime, T: Transport>(
    options: NodeOptions,
    runtime: R,
    transport: T,
) -> Result<NodeHandle, StartNodeError> {
    event_loop::spawn(options, runtime, transport)
        .await
        .map(NodeHandle::from_shared)
}

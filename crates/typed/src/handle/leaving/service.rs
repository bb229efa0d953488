//! How a service learns that `run` stops its process.

use crate::NodeHandle;
use crate::runtime::wait::unless;
use crate::shared::ServiceStage;

impl NodeHandle {
    /// Whether `NodeBuilder::run` has begun to stop this process. The probes of the admin API and of the gateway fail
    /// from then on. Let a readiness route of your own fail too, so that load balancers switch to other nodes.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        *self.shared().service_stage.borrow() != ServiceStage::Serving
    }

    /// Completes when the service of `NodeBuilder::run` should stop accepting requests: after a signal and the delay
    /// for load balancers. Pass it to your server's graceful shutdown. The service then has the builder's
    /// `service_grace` to return.
    ///
    /// It also completes when the node has ended. Without `run`, that is the only case.
    pub fn stop_signal(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stage = self.shared().service_stage.subscribe();
        let node = self.clone();
        async move {
            let closes = stage.wait_for(|stage| *stage == ServiceStage::Closing);
            let _ = unless(node.shared().commands.closed(), closes).await;
        }
    }
}

/// Makes [`NodeHandle::is_stopping`] true. Only for `process-hub-tcp`.
pub fn fail_probes(node: &NodeHandle) {
    node.shared().service_stage.send_replace(ServiceStage::Unready);
}

/// Completes [`NodeHandle::stop_signal`], and returns whether the program has such a future. Only for `process-hub-tcp`.
pub fn close_service(node: &NodeHandle) -> bool {
    let stage = &node.shared().service_stage;
    let is_awaited = stage.has_receivers();
    stage.send_replace(ServiceStage::Closing);
    is_awaited
}

//! Services: named handlers through which a crate's parts on different nodes call each other.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use litemap::LiteMap;
use process_hub_core::driver::{CallKey, ChildEvent, Trace};
use process_hub_core::id::{ChildId, NodeId, Pid};
use process_hub_core::request::Target;

use crate::layer::{Layer, Scope};
use crate::shared::Report;
use crate::{CallError, ChildError, CodecError, Responder, Runtime};

type Handler = dyn Fn(Layer, Bytes, Responder<Bytes>) + Send + Sync;

#[derive(Default)]
pub(crate) struct Services(RwLock<LiteMap<&'static str, Arc<Handler>>>);

impl Layer {
    /// Sets the handler of this node's service `name`. Each call runs it in a new task. The hub owns the handler, so the
    /// handler must not hold the hub.
    pub fn serve(&self, name: &'static str, handler: impl Fn(Layer, Bytes, Responder<Bytes>) + Send + Sync + 'static) {
        let services = &self.hub().shared().services;
        let mut handlers = services.0.write().unwrap_or_else(PoisonError::into_inner);
        handlers.insert(name, Arc::new(handler));
    }

    /// Calls a service of a node, which may be this one. The call is handled at most once, even if the hub is locked.
    ///
    /// # Errors
    /// As for a call to a child: `NotFound` if the node is down or does not run the hub, and `Failed` if the
    /// node has no such service.
    pub async fn call_node(
        &self,
        node: &NodeId,
        name: &'static str,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let name = ChildId::new(name).map_err(|error| CodecError::Encode(error.to_string()))?;
        let to = Target::Pid(name, Pid::services(node.clone()));
        self.hub().call_service(to, payload, timeout).await
    }

    pub(crate) fn service_called(&self, name: &ChildId, call: CallKey, payload: Bytes, trace: Option<Trace>) {
        let layer = self.clone();
        let hub = self.hub().shared().clone();
        let handler = hub
            .services
            .0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(name.as_str())
            .cloned();

        let responder = Responder::new(move |reply| {
            hub.report(Pid::SERVICES, Report::ServiceReply(ChildEvent::Replied { call, reply }))
        });
        match handler {
            Some(handler) => {
                self.spawn(async move { Scope::forwarding(trace).run(|| handler(layer, payload, responder)) })
            }
            None => {
                responder.fail(ChildError::new("the node has no such service: check that it runs the same program"))
            }
        }
    }
}

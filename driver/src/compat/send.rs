//! Sending methods that [`ChildRef`](crate::ChildRef) and [`RawChildRef`](crate::RawChildRef) replace.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::id::{ChildId, Pid};
use process_hub_core::request::Target;

use crate::child::Child;
use crate::error::CallError;
use crate::handle::CALL_TIMEOUT;
use crate::shared::Hub;

impl Hub {
    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).typed::<C>().call(message)`")]
    pub async fn call<C: Child>(&self, id: &ChildId, message: C::Message) -> Result<C::Reply, CallError> {
        self.call_child::<C>(id, None, message, CALL_TIMEOUT, None).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).typed::<C>().with_pid(pid).call(message)`")]
    pub async fn call_pid<C: Child>(
        &self,
        id: &ChildId,
        pid: &Pid,
        message: C::Message,
    ) -> Result<C::Reply, CallError> {
        self.call_child::<C>(id, Some(pid), message, CALL_TIMEOUT, None).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).typed::<C>().with_timeout(timeout).call(message)`")]
    pub async fn call_within<C: Child>(
        &self,
        to: Target,
        message: C::Message,
        timeout: Duration,
    ) -> Result<C::Reply, CallError> {
        let (id, pid) = match &to {
            Target::Child(id) => (id, None),
            Target::Pid(id, pid) => (id, Some(pid)),
        };
        self.call_child::<C>(id, pid, message, timeout, None).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).raw().with_timeout(timeout).call(payload)`")]
    pub async fn call_raw(&self, to: Target, payload: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        self.call_bytes(to, payload, timeout).await
    }

    // This is not an `async fn`, because that would wrap one more future around each cast to a local child.
    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).typed::<C>().cast(message)`")]
    pub fn cast<C: Child>(&self, id: &ChildId, message: C::Message) -> impl Future<Output = Result<(), CallError>> {
        self.cast_child::<C>(id, None, message, None)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).typed::<C>().with_pid(pid).cast(message)`")]
    pub async fn cast_pid<C: Child>(&self, id: &ChildId, pid: &Pid, message: C::Message) -> Result<(), CallError> {
        self.cast_child::<C>(id, Some(pid), message, None).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.child(id).raw().cast(payload)`")]
    pub async fn cast_raw(&self, to: Target, payload: Bytes) -> Result<(), CallError> {
        self.cast_bytes(to, payload).await
    }
}

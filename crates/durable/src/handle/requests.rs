//! An operator's ways to end an activity or ask that cannot end by itself, and to run scheduled work now.

use super::Durables;
use super::calling::{Ask, TIMEOUT};
use crate::error::{DurableError, ErrorKind};
use crate::record::spill::{names_from, request_name};
use crate::record::{RequestId, Scheduled};

impl Durables {
    /// Removes a pending activity or ask, given its [id](crate::PendingInfo::id). **The child gets no result.** Returns
    /// whether the child had that request. The message of an ask is still delivered.
    ///
    /// # Errors
    /// When an attempt keeps running until the timeout. Otherwise the same as for
    /// [`DurableRef::call`](crate::DurableRef::call).
    pub async fn drop_request(&self, kind: &str, id: &str, request: &str) -> Result<bool, DurableError> {
        self.dismiss(kind, id, request, false).await
    }

    /// Like [`Durables::drop_request`], but the child gets a [`Failure`](crate::Failure) that may have taken effect. It
    /// replaces a result that the child has not handled.
    ///
    /// # Errors
    /// When this node cannot read the request, and the kind lacks [`Results::unreadable`](crate::Results::unreadable).
    /// Otherwise the same as for `drop_request`.
    pub async fn fail_request(&self, kind: &str, id: &str, request: &str) -> Result<bool, DurableError> {
        self.dismiss(kind, id, request, true).await
    }

    /// Ends the back-off of a pending request, given its [id](crate::PendingInfo::id): that of an activity before its
    /// next attempt, or that of a handler that has failed. Returns whether the request was in a back-off.
    ///
    /// # Errors
    /// The same as for [`DurableRef::call`](crate::DurableRef::call).
    pub async fn retry_request(&self, kind: &str, id: &str, request: &str) -> Result<bool, DurableError> {
        let request = request_id(request).map_err(|error| error.about(kind, id))?;
        self.expedite(kind, id, Scheduled::Request(request)).await
    }

    /// Makes an alarm fire now, instead of at its time or after its back-off. Returns whether the child had that alarm.
    ///
    /// # Errors
    /// The same as for [`Durables::retry_request`].
    pub async fn fire_alarm(&self, kind: &str, id: &str, alarm: &str) -> Result<bool, DurableError> {
        self.expedite(kind, id, Scheduled::Alarm(alarm.into())).await
    }

    async fn expedite(&self, kind: &str, id: &str, work: Scheduled) -> Result<bool, DurableError> {
        let (node, address) = self.address(kind, id)?;
        // A mistyped id must not leave a record behind.
        if self.record(kind, id).await?.is_none() {
            return Ok(false);
        }

        Ok(!node.request(&address, Ask::Expedite(work), TIMEOUT).await?.is_empty())
    }

    async fn dismiss(&self, kind: &str, id: &str, request: &str, fails: bool) -> Result<bool, DurableError> {
        let (node, address) = self.address(kind, id)?;
        let about = |error: DurableError| error.about(kind, id);
        let request = request_id(request).map_err(about)?;
        let record = self.record_with(kind, id, &[names_from(request_name(request))], 1).await?;
        let Some(mut pending) = record.and_then(|mut it| it.pending.remove(&request)) else {
            return Ok(false);
        };

        pending.fail_by_operator(0);

        let can_handle = async { node.state.kinds[address.kind].can_handle(&pending) };
        if fails && !node.layer.guard(TIMEOUT, can_handle).await.unwrap_or(false) {
            let text = "this release cannot pass the request's failure to `handle`: add `on.unreadable(…)` to `results`, or drop the request";
            return Err(about(DurableError::new(ErrorKind::Invalid, text)));
        }

        let is_found = !node
            .request(&address, Ask::Dismiss { request, fails }, TIMEOUT)
            .await?
            .is_empty();
        if is_found {
            let hub = node.layer.hub().id();
            let request = pending.name.as_str();
            crate::log::warn!(%hub, kind, id, request, fails, "an operator has ended a request");
        }

        Ok(is_found)
    }
}

fn request_id(text: &str) -> Result<RequestId, DurableError> {
    let problem = "that is no request: give the id that `process-hub durable show` prints";
    RequestId::from_str_radix(text, 16).map_err(|_| DurableError::new(ErrorKind::Invalid, problem))
}

//! An untyped handle of one child.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::id::{ChildId, Pid};
use process_hub_core::request::Target;

use crate::handle::call::{CALL_TIMEOUT, CastTerms, WhenFull};
use crate::shared::Hub;
use crate::shared::error::CallError;

/// A [`ChildRef`](crate::ChildRef) whose messages and replies are bytes in the encoding of the child's kind. Returned
/// by [`ChildEntry::raw`](crate::ChildEntry::raw).
#[derive(Clone, Debug)]
pub struct RawChildRef {
    hub: Hub,
    id: ChildId,
    /// The only instance that may receive the messages.
    pid: Option<Pid>,
    timeout: Duration,
}

impl RawChildRef {
    pub(crate) fn new(hub: Hub, id: ChildId) -> Self {
        Self { hub, id, pid: None, timeout: CALL_TIMEOUT }
    }

    /// Sets how long a call waits for its reply, and a cast for room, moves and retries included. Default 5 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sends to this instance only. Messages fail once it is gone, even if another instance has replaced it.
    #[must_use]
    pub fn with_pid(self, pid: Pid) -> Self {
        Self { pid: Some(pid), ..self }
    }

    /// Sends a message and waits for the reply. The message is handled at most once.
    ///
    /// # Errors
    /// See [`CallError`]; each variant documents whether the message may have been handled.
    pub async fn call(&self, payload: Bytes) -> Result<Bytes, CallError> {
        self.hub.call_bytes(self.target(), payload, self.timeout).await
    }

    /// [`ChildRef::cast`](crate::ChildRef::cast) for an encoded message: waits for room in the mailbox.
    ///
    /// # Errors
    /// As `ChildRef::cast`.
    pub async fn cast(&self, payload: Bytes) -> Result<(), CallError> {
        self.hub
            .cast_bytes(self.target(), payload, self.cast_terms(WhenFull::Wait))
            .await
    }

    /// [`ChildRef::cast_or_drop`](crate::ChildRef::cast_or_drop) for an encoded message: a full mailbox drops it.
    ///
    /// # Errors
    /// As `ChildRef::cast_or_drop`.
    pub async fn cast_or_drop(&self, payload: Bytes) -> Result<(), CallError> {
        self.hub
            .cast_bytes(self.target(), payload, self.cast_terms(WhenFull::Drop))
            .await
    }

    /// [`ChildRef::subscribe`](crate::ChildRef::subscribe) with any type that can read the child's events, such as a
    /// JSON value.
    ///
    /// # Errors
    /// As `ChildRef::subscribe`.
    #[cfg(feature = "streams")]
    pub async fn subscribe<E>(&self) -> Result<crate::Subscription<E>, CallError>
    where
        E: serde::de::DeserializeOwned + Send + Sync + 'static,
    {
        crate::Subscription::begin(&self.hub, &self.id, None, self.timeout).await
    }

    fn cast_terms(&self, when_full: WhenFull) -> CastTerms<'static> {
        CastTerms { when_full, takes_credit: false, timeout: self.timeout, spec: None }
    }

    fn target(&self) -> Target {
        match &self.pid {
            Some(pid) => Target::Pid(self.id.clone(), pid.clone()),
            None => Target::Child(self.id.clone()),
        }
    }
}

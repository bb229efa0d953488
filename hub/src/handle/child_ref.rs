//! A typed handle of one child.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use process_hub_core::id::{ChildId, IdError, Pid};

use crate::child::Child;
use crate::codec::CodecError;
use crate::error::CallError;
use crate::handle::call::CALL_TIMEOUT;
use crate::messages::MessageFor;
use crate::shared::Hub;

/// A child's name and kind. It stays valid when the child restarts or moves. Cheap to clone.
pub struct ChildRef<C> {
    hub: Hub,
    id: ChildId,
    timeout: Duration,
    kind: PhantomData<fn() -> C>,
}

impl Hub {
    /// A handle of the child with this name, which need not exist yet.
    ///
    /// # Errors
    /// When the text is not a valid name.
    pub fn child_ref<C: Child>(&self, id: impl AsRef<str>) -> Result<ChildRef<C>, IdError> {
        Ok(ChildRef::new(self.clone(), ChildId::new(id)?))
    }
}

impl<C: Child> ChildRef<C> {
    pub(crate) fn new(hub: Hub, id: ChildId) -> Self {
        Self { hub, id, timeout: CALL_TIMEOUT, kind: PhantomData }
    }

    /// The child's name.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.id
    }

    /// The instance that serves, as far as this node knows.
    #[must_use]
    pub fn pid(&self) -> Option<Pid> {
        self.hub.get_pid(&self.id)
    }

    /// Sets how long its calls wait for a reply. Default 5 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sends a message and waits for the reply.
    ///
    /// # Errors
    /// As [`Hub::call`].
    pub fn call(&self, message: C::Message) -> impl Future<Output = Result<C::Reply, CallError>> + Send {
        self.hub.call_child::<C>(&self.id, message, self.timeout)
    }

    /// Sends a message and waits for no reply.
    ///
    /// # Errors
    /// As [`Hub::cast`].
    pub async fn cast(&self, message: C::Message) -> Result<(), CallError> {
        self.hub.cast::<C>(&self.id, message).await
    }

    /// [`ChildRef::call`] for a message with its own reply type.
    ///
    /// # Errors
    /// As [`Hub::call`]. A reply of another type is a [`CallError::Codec`].
    pub async fn ask<M: MessageFor<C>>(&self, message: M) -> Result<M::Reply, CallError> {
        M::from_reply(self.call(message.into_message()).await?).ok_or_else(|| {
            let text = format!("child `{}` answered `{}` with the reply to another message", self.id, type_name::<M>());
            CodecError::Decode(text).into()
        })
    }

    /// [`ChildRef::cast`] for a message with its own reply type.
    ///
    /// # Errors
    /// As [`Hub::cast`].
    pub async fn tell<M: MessageFor<C>>(&self, message: M) -> Result<(), CallError> {
        self.cast(message.into_message()).await
    }
}

impl<C> Clone for ChildRef<C> {
    fn clone(&self) -> Self {
        Self { hub: self.hub.clone(), id: self.id.clone(), ..*self }
    }
}

impl<C> fmt::Debug for ChildRef<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChildRef").field("hub", self.hub.id()).field("id", &self.id).finish_non_exhaustive()
    }
}

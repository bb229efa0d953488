//! A typed handle of one child.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::id::{ChildId, IdError, Pid};

use crate::child::Child;
use crate::child::codec::CodecError;
use crate::child::messages::MessageFor;
use crate::handle::call::{CALL_TIMEOUT, CastTerms, WhenFull};
use crate::handle::resend::ResendPolicy;
use crate::shared::Hub;
use crate::shared::error::CallError;

/// Sends messages to one child, on any node. It stays valid when the child restarts or moves. Cheap to clone.
///
/// If this node knows the child as another kind than `C`, messages fail with [`CallError::OtherKind`].
#[cfg_attr(not(doctest), doc = include_str!("../examples/child_ref.md"))]
pub struct ChildRef<C> {
    pub(crate) hub: Hub,
    id: ChildId,
    /// The only instance that may receive the messages.
    pub(super) pid: Option<Arc<Pid>>,
    pub(super) resend: Option<Arc<ResendPolicy>>,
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
        Self { hub, id, pid: None, resend: None, timeout: CALL_TIMEOUT, kind: PhantomData }
    }

    /// The child's name.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.id
    }

    /// The instance that serves, as far as this node knows.
    #[must_use]
    pub fn pid(&self) -> Option<Pid> {
        self.hub.child(&self.id).pid()
    }

    /// Sets how long a call waits for its reply, and a cast for room, moves and retries included. Default 5 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sends to this instance only. Messages fail once it is gone, even if another instance has replaced it.
    #[must_use]
    pub fn with_pid(self, pid: Pid) -> Self {
        Self { pid: Some(Arc::new(pid)), ..self }
    }

    /// Makes calls wait for room in the child's mailbox, as [casts](ChildRef::cast) do. A cast through this handle
    /// returns only once it is in the mailbox, or kept for an instance that does not serve yet.
    ///
    /// Write `ChildRef::with_backpressure(child)`. A method would hide a kind's own call of this name.
    #[must_use]
    pub fn with_backpressure(mut child: Self) -> Self {
        let resend = Arc::make_mut(child.resend.get_or_insert_default());
        resend.waits_for_room = true;
        child
    }

    /// Sends a message and waits for the reply. The message is handled at most once.
    ///
    /// # Errors
    /// See [`CallError`]; each variant documents whether the message may have been handled.
    pub fn call(&self, message: C::Message) -> impl Future<Output = Result<C::Reply, CallError>> + Send {
        self.hub
            .call_child::<C>(&self.id, self.pid.as_deref(), message, self.timeout, self.resend.as_deref())
    }

    /// Sends a message without waiting for a reply. At a full mailbox, waits for room within the timeout. The message is
    /// handled at most once, and one sender's awaited messages keep their order.
    ///
    /// In a burst to another node, casts go on credit: they return at once, and this node delivers them or counts them
    /// as dropped. [`ChildRef::with_backpressure`] awaits each confirmation.
    ///
    /// A callback's cast to its own instance never waits. Once a callback's child must move or stop, each of its waits
    /// ends after 250 ms.
    ///
    /// # Errors
    /// `Overloaded` if no room has appeared, and [`CallError::SelfCall`] if the sender's own mailbox is full. The message
    /// is then not handled. After `Timeout` or `Gone` it may be. See [`CallError`] for the others.
    pub async fn cast(&self, message: C::Message) -> Result<(), CallError> {
        let terms = self.cast_terms(WhenFull::Wait);
        self.hub.cast_child::<C>(&self.id, self.pid.as_deref(), message, terms).await
    }

    /// Like [`ChildRef::cast`], but waits only until the message is sent. A full mailbox or a congested link drops the
    /// message, and its node counts the loss. Use it for a message that the next one replaces, such as a position.
    ///
    /// # Errors
    /// When the message was certainly not sent. Success means that it was sent, not that it arrived.
    pub async fn cast_or_drop(&self, message: C::Message) -> Result<(), CallError> {
        let terms = self.cast_terms(WhenFull::Drop);
        self.hub.cast_child::<C>(&self.id, self.pid.as_deref(), message, terms).await
    }

    fn cast_terms(&self, when_full: WhenFull) -> CastTerms<'_> {
        let spec = self.resend.as_ref().and_then(|resend| resend.spec.as_ref());
        let has_backpressure = self.resend.as_ref().is_some_and(|resend| resend.waits_for_room);
        let takes_credit = when_full == WhenFull::Wait && self.pid.is_none() && !has_backpressure;
        CastTerms { when_full, takes_credit, timeout: self.timeout, spec }
    }

    /// [`ChildRef::call`] for a message with its own reply type.
    ///
    /// # Errors
    /// As [`ChildRef::call`]. A reply of another type is a [`CallError::Codec`].
    pub async fn ask<M: MessageFor<C>>(&self, message: M) -> Result<M::Reply, CallError> {
        M::from_reply(self.call(message.into_message()).await?).ok_or_else(|| {
            let text = format!("child `{}` answered `{}` with the reply to another message", self.id, type_name::<M>());
            CodecError::Decode(text).into()
        })
    }

    /// [`ChildRef::cast`] for a message with its own reply type.
    ///
    /// # Errors
    /// As [`ChildRef::cast`].
    pub async fn tell<M: MessageFor<C>>(&self, message: M) -> Result<(), CallError> {
        self.cast(message.into_message()).await
    }
}

#[cfg(feature = "streams")]
impl<C: Child> ChildRef<C> {
    /// Subscribes to the child's events. The subscription receives each event that is published after this returns, or
    /// a gap (a notice of missed events) in its place. The child need not exist yet, and [`ChildRef::with_pid`] has no
    /// effect.
    ///
    /// # Errors
    /// When the child's node does not answer within the timeout, or this node has left the hub.
    #[cfg_attr(not(doctest), doc = include_str!("../examples/subscribe.md"))]
    pub async fn subscribe(&self) -> Result<crate::Subscription<C::Event>, CallError>
    where
        C: crate::Publisher,
    {
        crate::Subscription::begin(&self.hub, &self.id, None, self.timeout).await
    }

    /// Like [`ChildRef::subscribe`], for a subscriber that the child [knows](crate::Presence) by `value`. Returns once
    /// the subscriber has arrived, so the child handles a later call after that callback. Dropping the subscription
    /// makes it depart.
    ///
    /// # Errors
    /// When the value cannot be encoded, when no instance takes the subscriber within the timeout, or when this node has
    /// left the hub.
    pub async fn subscribe_as(&self, value: C::Subscriber) -> Result<crate::Subscription<C::Event>, CallError>
    where
        C: crate::Presence,
    {
        use process_hub_core::request::CallError as Refusal;

        /// How often a waiting subscriber checks that its idle child has not been removed meanwhile.
        const RESTART_PERIOD: Duration = Duration::from_millis(500);

        let value = crate::child::codec::encode_named(&value, crate::streams::presence::MAX_VALUE)?;
        let runtime = self.hub.runtime();
        let deadline = runtime.now() + self.timeout;
        let mut subscription = self.subscribe().await?;
        subscription.connect(&self.hub, value);

        let spec = self.resend.as_ref().and_then(|resend| resend.spec.as_ref());
        loop {
            if let Some(spec) = spec {
                let start = self.hub.get_or_start_spec::<C>(spec.clone(), deadline.since(runtime.now()));
                match Box::pin(start).await {
                    // The child may only be moving, so its start has not failed.
                    Err(crate::GetOrStartError::Timeout(id)) => return Err(Refusal::Timeout(id).into()),
                    started => _ = super::resend::has_restarted(started)?,
                }
            }

            let left = deadline.since(runtime.now());
            match subscription.arrival(&self.hub, left.min(RESTART_PERIOD)).await {
                Err(CallError::Refused(_)) if left > RESTART_PERIOD => {}
                arrival => return arrival.map(|()| subscription),
            }
        }
    }

    /// [`ChildRef::ask`] for a message whose reply is [streamed](crate::Context::stream). The timeout does not limit
    /// the stream.
    ///
    /// # Errors
    /// As [`ChildRef::ask`].
    pub async fn stream<M, T>(&self, message: M) -> Result<crate::ReplyStream<T>, CallError>
    where
        M: MessageFor<C, Reply = crate::Streamed<T>>,
        T: serde::de::DeserializeOwned,
    {
        Ok(self.ask(message).await?.open(&self.hub))
    }
}

impl<C> Clone for ChildRef<C> {
    fn clone(&self) -> Self {
        Self {
            hub: self.hub.clone(),
            id: self.id.clone(),
            pid: self.pid.clone(),
            resend: self.resend.clone(),
            ..*self
        }
    }
}

impl<C> fmt::Debug for ChildRef<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChildRef")
            .field("hub", self.hub.id())
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

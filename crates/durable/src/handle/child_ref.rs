//! A typed handle of one durable child.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer;
use process_hub_typed::{ChildId, EventId, Publisher, Runtime, Subscription};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::calling::{Ask, Extras, TIMEOUT};
use super::subscribing::subscribe;
use crate::error::{DurableError, ErrorKind};
use crate::kind::Durable;
use crate::machine::Address;
use crate::messages::{MessageTo, QueryTo};
use crate::record::request_digest;
use crate::rewrite::encode_request;
use crate::tasks::DurableLayer;
use crate::wire::MAX_PRINCIPAL;

/// Calls one durable child, on any node, and wakes it if it sleeps. Cheap to clone.
///
/// Each method retries its request until the timeout, even if the child moves, a node crashes or the store is down.
/// Concurrent calls may be handled in any order.
pub struct DurableRef<D> {
    node: DurableLayer,
    address: Address,
    timeout: Duration,
    /// The digest from [`DurableRef::for_request`].
    request: Option<u64>,
    extras: Extras,
    kind: PhantomData<fn() -> D>,
}

impl<D: Durable> DurableRef<D> {
    pub(super) fn new(node: DurableLayer, address: Address) -> Self {
        Self {
            node,
            address,
            timeout: TIMEOUT,
            request: None,
            extras: Extras::default(),
            kind: PhantomData,
        }
    }

    /// The child's id.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.address.id
    }

    /// Sets how long this handle retries a request, at most half of [`Durable::KEEP_KEYS`]. The default of 15 s is long
    /// enough for another node to take over the child in a hub with a quorum.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Names the outside request from which the next messages are built, such as an HTTP route and its parsed body.
    /// Calls under one key are then the same call if their requests are equal, even if their messages differ.
    #[must_use]
    pub fn for_request(self, route: &str, body: &impl Serialize) -> Self {
        Self {
            request: layer::encode(body, usize::MAX).ok().map(|body| request_digest(route, &body)),
            ..self
        }
    }

    /// Names the user for whom this handle calls, whom the handler gets from [`Turn::principal`](crate::Turn::principal).
    /// The gateway does so with its token's principal. Unlike there, all principals share the child's idempotency keys:
    /// a call under a key that another principal has used fails with [`ErrorKind::KeyReused`], and has no effect.
    ///
    /// # Errors
    /// When the principal has more than 1,024 bytes.
    pub fn on_behalf_of(mut self, principal: &str) -> Result<Self, DurableError> {
        if principal.len() > MAX_PRINCIPAL {
            let bytes = principal.len();
            return Err(self.invalid(format!("the principal has {bytes} bytes: give one of up to {MAX_PRINCIPAL}")));
        }
        self.extras.principal = Some(principal.into());
        Ok(self)
    }

    /// Makes this handle's calls, queries and deletions fail with [`ErrorKind::NotFound`] unless the child has a state.
    /// A child has one from its first turn that is not rolled back, until its deletion.
    ///
    /// The child decides in place of the turn, and stores nothing for a refusal. A repeat of a handled call still gets
    /// the first reply, also after a deletion.
    #[must_use]
    pub fn existing(mut self) -> Self {
        self.extras.must_exist = true;
        self
    }

    /// Sends a message, and returns the reply once its effects are stored. It takes effect at most once.
    ///
    /// # Errors
    /// When the call fails or times out. It may have taken effect anyway: see [`DurableError::may_have_taken_effect`].
    pub async fn call(&self, message: D::Message) -> Result<D::Reply, DurableError> {
        self.request(self.ask_call(None, message)?).await
    }

    /// Like [`DurableRef::call`], under a key of 1 to 256 bytes that the caller chooses. For the duration of
    /// [`Durable::KEEP_KEYS`], a repeat of the call under that key gets the first call's reply, and a call with another
    /// message fails. A call that ends with [`ErrorKind::Failed`] does not use up its key.
    ///
    /// Messages count as equal if they differ only in the order within their maps, sets, lists and tuples. If a release
    /// has changed the message type since the first call, the two cannot be compared, and the call gets the first reply.
    ///
    /// # Errors
    /// [`ErrorKind::KeyReused`], and the same as for [`DurableRef::call`]. It is safe to repeat the call after any
    /// error, even from another process.
    pub async fn call_once(&self, key: &str, message: D::Message) -> Result<D::Reply, DurableError> {
        self.request(self.ask_call(Some(key), message)?).await
    }

    /// Reads the state. The reply reflects every call that was answered before the query began. That guarantee costs a
    /// read of the store.
    ///
    /// # Errors
    /// When the child or the store does not answer in time, or the state cannot be read.
    pub async fn query(&self, query: D::Query) -> Result<D::Reply, DurableError> {
        self.request(Ask::Query { query: self.encode(query, D::__QUERIES)?, is_cached: false })
            .await
    }

    /// Like [`DurableRef::query`], but an awake child answers from the last state that it has seen in the store. That
    /// may be stale if another node has had the child since, as during a partition. For a kind with
    /// [`Durable::ROWS`] this is the same as `query`.
    ///
    /// # Errors
    /// The same as for [`DurableRef::query`].
    pub async fn query_cached(&self, query: D::Query) -> Result<D::Reply, DurableError> {
        self.request(Ask::Query { query: self.encode(query, D::__QUERIES)?, is_cached: true })
            .await
    }

    /// Discards the child's state, maps, logs and alarms, as [`Turn::delete`](crate::Turn::delete) does. No callback runs.
    ///
    /// # Errors
    /// The same as for [`DurableRef::call`].
    pub async fn delete(&self) -> Result<(), DurableError> {
        self.send_request(Ask::Delete).await.map(drop)
    }

    /// Subscribes to the child's events. Each event that is stored after this returns is either delivered or reported
    /// as a gap. Subscribing neither wakes the child nor keeps it awake.
    ///
    /// # Errors
    /// When the store does not answer in time, or the record cannot be read.
    pub async fn subscribe(&self) -> Result<Subscription<D::Event>, DurableError>
    where
        D: Publisher,
    {
        subscribe(&self.node, &self.address, None, self.timeout).await
    }

    /// Like [`DurableRef::subscribe`], but begins after an earlier event: the result of
    /// [`Subscription::last_event_id`], or a number, where 0 asks for all events. The subscription begins with a gap if
    /// some of the events since are not stored: see [`Durable::KEEP_EVENTS`].
    ///
    /// # Errors
    /// The same as for [`DurableRef::subscribe`].
    pub async fn subscribe_after(&self, event: impl Into<EventId>) -> Result<Subscription<D::Event>, DurableError>
    where
        D: Publisher,
    {
        subscribe(&self.node, &self.address, Some(event.into()), self.timeout).await
    }

    /// Waits for an outcome: repeats a query after each of the child's events, until `is_done` accepts the reply. So the
    /// turn that brings the outcome must publish an event.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] after this handle's [timeout](DurableRef::with_timeout), and the same as for `query`.
    pub async fn wait_for(
        &self,
        query: D::Query,
        mut is_done: impl FnMut(&D::Reply) -> bool,
    ) -> Result<D::Reply, DurableError>
    where
        D: Publisher,
    {
        let query = self.encode(query, D::__QUERIES)?;
        let began = self.node.layer.now();
        let fails = |kind, text: &str| DurableError::new(kind, text).about(D::KIND, self.address.id.as_str());
        // Subscribing comes first, so that no change falls between the query and the subscription.
        let mut updates = self.subscribe().await?;
        loop {
            let reply = self.request(Ask::Query { query: query.clone(), is_cached: false }).await?;
            if is_done(&reply) {
                return Ok(reply);
            }

            let left = self.timeout.saturating_sub(self.node.layer.now().since(began));
            let update = self.node.layer.within(left, updates.next()).await.filter(|_| !left.is_zero());
            let late =
                || fails(ErrorKind::Timeout, "it has not reached the outcome yet: wait longer with `with_timeout`");
            update
                .ok_or_else(late)?
                .ok_or_else(|| fails(ErrorKind::Closed, "this node has left the hub"))?;
        }
    }

    /// [`DurableRef::call`] for a message with its own reply type.
    ///
    /// # Errors
    /// The same as for [`DurableRef::call`].
    pub async fn ask<M: MessageTo<D>>(&self, message: M) -> Result<M::Reply, DurableError> {
        M::from_reply(self.call(message.into_message()).await?).ok_or_else(|| self.other_reply::<M>())
    }

    /// [`DurableRef::call_once`] for a message with its own reply type.
    ///
    /// # Errors
    /// The same as for [`DurableRef::call_once`].
    pub async fn ask_once<M: MessageTo<D>>(&self, key: &str, message: M) -> Result<M::Reply, DurableError> {
        M::from_reply(self.call_once(key, message.into_message()).await?).ok_or_else(|| self.other_reply::<M>())
    }

    /// [`DurableRef::query`] for a query with its own reply type.
    ///
    /// # Errors
    /// The same as for [`DurableRef::query`].
    pub async fn read<Q: QueryTo<D>>(&self, query: Q) -> Result<Q::Reply, DurableError> {
        Q::from_reply(self.query(query.into_query()).await?).ok_or_else(|| self.other_reply::<Q>().perhaps(false))
    }

    fn ask_call<'a>(&self, name: Option<&'a str>, message: D::Message) -> Result<Ask<'a>, DurableError> {
        Ok(Ask::Call { name, message: self.encode(message, D::__MESSAGES)?, request: self.request })
    }

    fn encode(
        &self,
        value: impl Serialize + DeserializeOwned,
        signatures: &[layer::Signature],
    ) -> Result<Bytes, DurableError> {
        encode_request::<D, _>(&value, signatures).map_err(|error| self.invalid(error))
    }

    async fn send_request(&self, ask: Ask<'_>) -> Result<Bytes, DurableError> {
        self.node
            .request_with(&self.address, ask, self.timeout, self.extras.clone())
            .await
    }

    async fn request(&self, ask: Ask<'_>) -> Result<D::Reply, DurableError> {
        let is_call = !matches!(ask, Ask::Query { .. });
        let reply = self.send_request(ask).await?;
        layer::decode(&reply).map_err(|error| {
            let problem = format!("its reply does not fit: {error}");
            self.node.unreadable_reply(&self.address, &reply, &problem).perhaps(is_call)
        })
    }

    fn other_reply<M>(&self) -> DurableError {
        let text =
            format!("it answered `{}` with the reply to another message: use each key for one call", type_name::<M>());
        self.invalid(text).perhaps(true)
    }

    fn invalid(&self, text: impl ToString) -> DurableError {
        DurableError::new(ErrorKind::Invalid, text).about(D::KIND, self.address.id.as_str())
    }
}

impl<D> Clone for DurableRef<D> {
    fn clone(&self) -> Self {
        Self {
            node: self.node.clone(),
            address: self.address.clone(),
            extras: self.extras.clone(),
            ..*self
        }
    }
}

impl<D> fmt::Debug for DurableRef<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableRef")
            .field("hub", self.node.layer.hub().id())
            .field("id", &self.address.id)
            .finish_non_exhaustive()
    }
}

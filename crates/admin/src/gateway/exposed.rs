//! The parts of a kind that applications may use.

use std::fmt;
use std::marker::PhantomData;

use axum::response::sse::Event;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use process_hub_durable::{Durable, DurableError, Durables, MessageTo, QueryTo};
use process_hub_typed::{ChildId, EventId, Publisher};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Verb;
use super::calling::Operation;
use super::endpoint::{Endpoint, Signature};
use super::schema::Schema;
use crate::durable::events::durable_events;

pub(super) type Follow =
    fn(Durables, ChildId, Option<EventId>) -> BoxFuture<'static, Result<BoxStream<'static, Event>, DurableError>>;

pub(super) struct Route {
    pub(super) kind: &'static str,
    pub(super) verb: Verb,
    pub(super) work: Work,
}

pub(super) enum Work {
    Request(Box<Operation>),
    /// A search by these values of the index.
    Search(Vec<String>),
    Events(Follow),
}

impl Route {
    pub(super) fn signature(&self) -> Option<&Signature> {
        if let Work::Request(operation) = &self.work {
            Some(&operation.signature)
        } else {
            None
        }
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.signature().map(|signature| signature.name.as_str())
    }

    pub(super) fn path(&self) -> String {
        let kind = self.kind;
        match &self.work {
            Work::Request(operation) => format!("/v1/{kind}/{{id}}/{}/{}", self.verb.name(), operation.signature.name),
            Work::Search(_) => format!("/v1/{kind}/search"),
            Work::Events(_) => format!("/v1/{kind}/{{id}}/events"),
        }
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path())
    }
}

/// The routes of the kind `D`. A client never supplies a `D::Message`: your function builds one from the request's body.
/// So the kind's other messages, such as the result of a payment, cannot be forged.
#[derive(Debug, Default)]
#[must_use]
pub struct Exposed<D> {
    pub(super) routes: Vec<Route>,
    kind: PhantomData<fn() -> D>,
}

/// A kind that names its own routes, for [`Exposed::public`].
pub trait Public: Durable {
    /// Adds the kind's public calls and queries.
    fn endpoints(exposed: Exposed<Self>) -> Exposed<Self>;
}

impl<D: Durable> Exposed<D> {
    /// Exposes nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Exposes the calls and queries that the kind has marked as public.
    pub fn public() -> Self
    where
        D: Public,
    {
        D::endpoints(Self::new())
    }

    /// Adds a call or a query. Unlike the shorter methods below, an [`Endpoint`] can have statuses and derived schemas,
    /// and demand a child that exists.
    pub fn endpoint<B, R: Serialize + 'static, E: Serialize + 'static>(self, endpoint: Endpoint<D, B, R, E>) -> Self {
        self.with(endpoint.verb, Work::Request(Box::new(Operation::new(endpoint))))
    }

    /// Adds `POST /v1/KIND/{id}/call/NAME`, whose body is a `T`. An empty body counts as `null`, which fits `()`. Equal
    /// bodies under one key count as one call, even if they give different messages.
    pub fn call<T: DeserializeOwned>(
        self,
        name: &str,
        message: impl Fn(T) -> D::Message + Send + Sync + 'static,
    ) -> Self {
        self.endpoint(Endpoint::<D, T, D::Reply>::call(name, message, Some))
    }

    /// Adds `POST /v1/KIND/{id}/query/NAME`, whose body is a `T`.
    pub fn query<T: DeserializeOwned>(
        self,
        name: &str,
        question: impl Fn(T) -> D::Query + Send + Sync + 'static,
    ) -> Self {
        self.endpoint(Endpoint::<D, T, D::Reply>::query(name, question, Some))
    }

    /// Like [`Exposed::call`], for a message that has its own reply type.
    pub fn ask<M: MessageTo<D, Reply: Serialize> + DeserializeOwned + 'static>(self, name: &str) -> Self {
        self.endpoint(Endpoint::<D, M, M::Reply>::call(name, M::into_message, M::from_reply))
    }

    /// Like [`Exposed::query`], for a query that has its own reply type.
    pub fn read<Q: QueryTo<D, Reply: Serialize> + DeserializeOwned + 'static>(self, name: &str) -> Self {
        self.endpoint(Endpoint::<D, Q, Q::Reply>::query(name, Q::into_query, Q::from_reply))
    }

    /// Gives the latest call or query the JSON schemas of its body and its reply, for the OpenAPI document. Without them
    /// the document allows any JSON.
    pub fn schemas(mut self, body: Value, reply: Value) -> Self {
        let latest = self.routes.iter_mut().rfind(|route| route.name().is_some());
        if let Some(Route { work: Work::Request(operation), .. }) = latest {
            let signature = &mut operation.signature;
            signature.body = Schema::given(body);
            signature.fields = Vec::new();
            signature.reply = Schema::given(reply);
        }

        self
    }

    /// Adds `POST /v1/KIND/search`. Clients can search by these values of the index, and see no others.
    pub fn search(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.with(Verb::Search, Work::Search(names.into_iter().map(Into::into).collect()))
    }

    /// Adds `GET /v1/KIND/{id}/events`, which streams all events that the child publishes.
    pub fn events(self) -> Self
    where
        D: Publisher,
    {
        let follow: Follow = |durables, id, after| {
            Box::pin(async move {
                durable_events::<D::Event>(&durables, D::KIND, id.as_str(), after)
                    .await
                    .map(StreamExt::boxed)
            })
        };

        self.with(Verb::Subscribe, Work::Events(follow))
    }

    fn with(mut self, verb: Verb, work: Work) -> Self {
        self.routes.push(Route { kind: D::KIND, verb, work });
        self
    }
}

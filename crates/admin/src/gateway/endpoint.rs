//! One call or query with its types: how a body becomes a message, and a reply an answer.

use std::fmt;
use std::marker::PhantomData;

use process_hub_durable::{Durable, HttpStatus};
#[cfg(feature = "schemas")]
use schemars::{JsonSchema, generate::Contract};
use serde::de::{DeserializeOwned, Deserializer, Error, Visitor};

use super::Verb;
use super::body::parse;
use super::schema::Schema;
use crate::http::error::ApiError;

pub(super) enum Input<D: Durable> {
    Message(D::Message),
    Query(D::Query),
}

/// Builds the input from the principal and the request's body.
type BuildInput<D> = Box<dyn Fn(&str, &[u8]) -> Result<Input<D>, ApiError> + Send + Sync>;
/// Takes the body of a 200, or a status and its error, from a reply. `None` for the reply to another message.
type SplitReply<A, R, E> = Box<dyn Fn(A) -> Option<Result<R, (u16, E)>> + Send + Sync>;

/// The facts about a call or query that do not depend on its Rust types.
#[derive(Debug, Default)]
pub(super) struct Signature {
    pub(super) name: String,
    pub(super) description: Option<String>,
    pub(super) must_exist: bool,
    pub(super) needs_body: bool,
    /// The statuses of the application's errors. `None` if a reply is sent whole, with 200.
    pub(super) error_statuses: Option<&'static [u16]>,
    pub(super) body: Schema,
    /// The members of the body, and whether each is required. If there are any, they replace `body`. A member without
    /// a name is flattened.
    pub(super) fields: Vec<(Option<String>, bool, Schema)>,
    pub(super) reply: Schema,
    pub(super) error: Schema,
}

/// A call or a query of the kind `D`, for [`Exposed::endpoint`](super::Exposed::endpoint). Its body is a `B`, and its
/// answer of status 200 an `R`. An `E` is an error with [another status](Endpoint::statuses).
#[must_use]
pub struct Endpoint<D: Durable, B, R, E = ()> {
    pub(super) verb: Verb,
    pub(super) signature: Signature,
    pub(super) build: BuildInput<D>,
    pub(super) split: SplitReply<D::Reply, R, E>,
    body: PhantomData<fn(B)>,
}

impl<D: Durable, B: DeserializeOwned, R: 'static> Endpoint<D, B, R> {
    /// `POST /v1/KIND/{id}/call/NAME`. `reply` takes this call's part from the kind's reply; `Some` takes all of it.
    pub fn call(
        name: &str,
        message: impl Fn(B) -> D::Message + Send + Sync + 'static,
        reply: fn(D::Reply) -> Option<R>,
    ) -> Self {
        Self::new(Verb::Call, name, move |_, body| Input::Message(message(body)), reply)
    }

    /// `POST /v1/KIND/{id}/query/NAME`.
    pub fn query(
        name: &str,
        query: impl Fn(B) -> D::Query + Send + Sync + 'static,
        reply: fn(D::Reply) -> Option<R>,
    ) -> Self {
        Self::query_as(name, move |_, body| query(body), reply)
    }

    /// Like [`Endpoint::query`], but `query` also gets the token's principal, since a query has no
    /// [`Turn`](process_hub_durable::Turn) to get it from.
    pub fn query_as(
        name: &str,
        query: impl Fn(&str, B) -> D::Query + Send + Sync + 'static,
        reply: fn(D::Reply) -> Option<R>,
    ) -> Self {
        Self::new(Verb::Query, name, move |principal, body| Input::Query(query(principal, body)), reply)
    }

    fn new(
        verb: Verb,
        name: &str,
        input: impl Fn(&str, B) -> Input<D> + Send + Sync + 'static,
        unwrap: fn(D::Reply) -> Option<R>,
    ) -> Self {
        let signature = Signature {
            name: name.to_owned(),
            needs_body: parse::<B>(b"").is_err(),
            ..Default::default()
        };
        let build: BuildInput<D> = Box::new(move |principal, body| Ok(input(principal, parse(body)?)));
        let split: SplitReply<D::Reply, R, ()> = Box::new(move |reply| unwrap(reply).map(Ok));
        Self { verb, signature, build, split, body: PhantomData }
    }
}

impl<D: Durable, B, T: 'static, E: HttpStatus + 'static> Endpoint<D, B, Result<T, E>> {
    /// Answers an `Ok` with 200 and its bare value. Answers an `Err` with its [status](HttpStatus) and the code
    /// `rejected`, and puts its value into the error's `detail`.
    pub fn statuses(self) -> Endpoint<D, B, T, E> {
        let Self { verb, signature, build, split: whole, body } = self;
        let split: SplitReply<D::Reply, T, E> =
            Box::new(move |reply| Some(whole(reply)?.ok()?.map_err(|error| (error.status(), error))));
        // An earlier schema of the reply describes the whole `Result`.
        let signature = Signature { error_statuses: Some(E::STATUSES), reply: Schema::default(), ..signature };
        Endpoint { verb, signature, build, split, body }
    }
}

impl<D: Durable, B, R, E> Endpoint<D, B, R, E> {
    /// Answers 404 `unknown_child` unless the child [exists](process_hub_durable::DurableRef::existing).
    pub fn existing(mut self) -> Self {
        self.signature.must_exist = true;
        self
    }

    /// Explains the route in the OpenAPI document.
    pub fn description(mut self, text: &str) -> Self {
        self.signature.description = Some(text.to_owned());
        self
    }

    /// Describes the body in the OpenAPI document as an object, and adds this member to that object.
    pub fn field<T>(mut self, field: Field<T>) -> Self {
        self.signature.fields.push((field.name, field.is_required, field.schema));
        self
    }
}

// The bounds are on the blocks, and not on the methods. Only then does a call go on to `Fallback` if they fail.
#[cfg(feature = "schemas")]
impl<D: Durable, B: JsonSchema, R, E> Endpoint<D, B, R, E> {
    /// Describes the body in the OpenAPI document.
    pub fn body_schema(mut self) -> Self {
        self.signature.body = Schema::of::<B>(Contract::Deserialize);
        self
    }
}

#[cfg(feature = "schemas")]
impl<D: Durable, B, R: JsonSchema, E> Endpoint<D, B, R, E> {
    /// Describes the answer of status 200 in the OpenAPI document. Call this after [`Endpoint::statuses`].
    pub fn reply_schema(mut self) -> Self {
        self.signature.reply = Schema::of::<R>(Contract::Serialize);
        self
    }
}

#[cfg(feature = "schemas")]
impl<D: Durable, B, R, E: JsonSchema> Endpoint<D, B, R, E> {
    /// Describes an error's `detail` in the OpenAPI document. Call this after [`Endpoint::statuses`].
    pub fn error_schema(mut self) -> Self {
        self.signature.error = Schema::of::<E>(Contract::Serialize);
        self
    }
}

#[cfg(feature = "schemas")]
impl<D: Durable, B: JsonSchema, R: JsonSchema, E: JsonSchema> Endpoint<D, B, R, E> {
    /// Describes the body, the answer and the error in the OpenAPI document. Call this after [`Endpoint::statuses`].
    pub fn schemas(self) -> Self {
        self.body_schema().reply_schema().error_schema()
    }
}

impl<D: Durable, B, R, E> fmt::Debug for Endpoint<D, B, R, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint")
            .field("kind", &D::KIND)
            .field("name", &self.signature.name)
            .finish_non_exhaustive()
    }
}

/// A member of a body, whose value is a `T`: see [`Endpoint::field`].
#[derive(Debug)]
#[must_use]
pub struct Field<T> {
    name: Option<String>,
    is_required: bool,
    schema: Schema,
    value: PhantomData<fn(T)>,
}

impl<T> Field<T> {
    /// A member that each body has.
    pub fn required(name: &str) -> Self {
        Self {
            name: Some(name.to_owned()),
            is_required: true,
            schema: Schema::default(),
            value: PhantomData,
        }
    }

    /// A member that a body may omit.
    pub fn optional(name: &str) -> Self {
        Self { is_required: false, ..Self::required(name) }
    }

    /// A member that a body may omit if serde allows that for the type, under whichever alias.
    #[doc(hidden)]
    pub fn by_type(name: &str) -> Self
    where
        T: DeserializeOwned,
    {
        Self { is_required: T::deserialize(OmittedField).is_err(), ..Self::required(name) }
    }

    /// A value whose own members stand in the body.
    #[doc(hidden)]
    pub fn flattened() -> Self {
        Self { name: None, ..Self::optional("") }
    }
}

/// The input of a member that the body lacks.
struct OmittedField;

impl<'de> Deserializer<'de> for OmittedField {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> serde_json::Result<V::Value> {
        Err(Error::custom("the member is required"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        visitor.visit_none()
    }

    serde::forward_to_deserialize_any! {
        bool u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        newtype_struct tuple_struct map struct enum identifier ignored_any
    }
}

#[cfg(feature = "schemas")]
impl<T: JsonSchema> Field<T> {
    /// Describes the value. Otherwise the document allows any JSON.
    pub fn schema(self) -> Self {
        Self { schema: Schema::of::<T>(Contract::Deserialize), ..self }
    }
}

/// Lets generated code call these methods on any types. A method of the same name takes precedence if the types have
/// its traits, and the build has its feature.
#[allow(missing_docs, reason = "each method stands in for the one of its name")]
pub trait Fallback: Sized {
    fn statuses(self) -> Self {
        self
    }

    fn body_schema(self) -> Self {
        self
    }

    fn reply_schema(self) -> Self {
        self
    }

    fn error_schema(self) -> Self {
        self
    }

    fn schema(self) -> Self {
        self
    }
}

impl<D: Durable, B, R, E> Fallback for Endpoint<D, B, R, E> {
    fn body_schema(mut self) -> Self {
        self.signature.body = Schema::lacking::<B>();
        self
    }

    fn reply_schema(mut self) -> Self {
        self.signature.reply = Schema::lacking::<R>();
        self
    }

    fn error_schema(mut self) -> Self {
        self.signature.error = Schema::lacking::<E>();
        self
    }
}

impl<T> Fallback for Field<T> {
    fn schema(self) -> Self {
        Self { schema: Schema::lacking::<T>(), ..self }
    }
}

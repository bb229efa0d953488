//! Calls and queries whose kind, body and reply the compiler checks.

use std::fmt;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sending::Expects;
use crate::{Child, Client, Error, checked_key, random_key};

/// A kind of durable children behind a gateway.
///
/// ```no_run
/// use process_hub_client::{Call, Client, Error, Kind, Query};
///
/// struct Order;
///
/// impl Kind for Order {
///     const NAME: &'static str = "order";
/// }
///
/// const ADD: Call<Order, String, Result<usize, String>> = Call::new("add");
/// const IS_PAID: Query<Order, (), bool> = Query::new("is_paid");
///
/// async fn add_tea(client: &Client) -> Result<bool, Error> {
///     let order = client.remote::<Order>("ann:17");
///     if let Err(reason) = order.call(ADD, &"tea".to_owned()).await? {
///         println!("no tea: {reason}");
///     }
///     order.query(IS_PAID, &()).await
/// }
/// ```
pub trait Kind {
    /// The kind's name in the gateway's routes.
    const NAME: &'static str;
}

/// A call of the kind `K`, whose body is a `B`. `R` is the child's whole reply, so a `Result` stays one even if the
/// gateway sends its errors with statuses.
#[derive(Debug)]
pub struct Call<K, B, R>(&'static str, PhantomData<fn(K, B) -> R>);

/// A query of the kind `K`. Its types are those of a [`Call`].
#[derive(Debug)]
pub struct Query<K, B, R>(&'static str, PhantomData<fn(K, B) -> R>);

impl<K, B, R> Call<K, B, R> {
    /// The call that the gateway exposes as `name`.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self(name, PhantomData)
    }
}

impl<K, B, R> Query<K, B, R> {
    /// The query that the gateway exposes as `name`.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self(name, PhantomData)
    }
}

/// A durable child of the kind `K` behind a gateway. Returned by [`Client::remote`].
pub struct Remote<K>(Child, PhantomData<fn() -> K>);

impl Client {
    /// A typed handle of one durable child.
    #[must_use]
    pub fn remote<K: Kind>(&self, id: impl Into<String>) -> Remote<K> {
        Remote(self.child(K::NAME, id), PhantomData)
    }
}

impl<K> Remote<K> {
    /// [`Child::call`] with types.
    ///
    /// # Errors
    /// The same as for `Child::call`. The child's own error is part of the reply.
    pub async fn call<B: Serialize, R: DeserializeOwned>(&self, call: Call<K, B, R>, body: &B) -> Result<R, Error> {
        self.call_once(&random_key()?, call, body).await
    }

    /// [`Child::call_once`] with types.
    ///
    /// # Errors
    /// The same as for `Child::call_once`. The child's own error is part of the reply.
    pub async fn call_once<B: Serialize, R: DeserializeOwned>(
        &self,
        key: &str,
        call: Call<K, B, R>,
        body: &B,
    ) -> Result<R, Error> {
        let Child { client, kind, id } = &self.0;
        let key = checked_key(key)?;
        client
            .post(&[kind.as_str(), id.as_str(), "call", call.0], Some(key), body, Expects::Reply)
            .await
    }

    /// [`Child::query`] with types.
    ///
    /// # Errors
    /// The same as for `Child::query`. The child's own error is part of the reply.
    pub async fn query<B: Serialize, R: DeserializeOwned>(&self, query: Query<K, B, R>, body: &B) -> Result<R, Error> {
        let Child { client, kind, id } = &self.0;
        client
            .post(&[kind.as_str(), id.as_str(), "query", query.0], None, body, Expects::Reply)
            .await
    }

    /// The handle without types, which can also [subscribe](Child::subscribe).
    #[must_use]
    pub fn untyped(&self) -> &Child {
        &self.0
    }
}

impl<K> Clone for Remote<K> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<K> fmt::Debug for Remote<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Remote").field(&self.0).finish()
    }
}

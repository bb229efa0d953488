//! Calls between two nodes, of which only one has a new method.

use std::marker::PhantomData;

use process_hub_durable::ErrorKind;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_typed::Hub;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::start;
use crate::support::{assert_error, node, shop, until};

#[derive(Default, Serialize, Deserialize)]
enum Old {
    #[default]
    Lend,
}

#[derive(Default, Serialize, Deserialize)]
enum New {
    Lend,
    #[default]
    Renew,
}

/// Replies with the default of its release.
#[derive(Default, Serialize, Deserialize)]
struct Desk<M>(u32, PhantomData<fn() -> M>);

impl<M: Default + Serialize + DeserializeOwned + Send + Sync + 'static> Durable for Desk<M> {
    const KIND: &'static str = "desk";
    type Message = M;
    type Query = M;
    type Reply = M;

    async fn handle(&mut self, _: M, _: &mut Turn<Self>) -> M {
        M::default()
    }

    fn query(&self, _: M) -> M {
        M::default()
    }
}

/// Asks one child after another, until a child is on the other node and the request fails.
async fn misfit<D: Durable>(hub: &Hub, is_query: bool) -> DurableError
where
    D::Message: Default,
    D::Query: Default,
{
    let mut number = 0;
    let mut error = None;
    until("a child is on the other node", async || {
        number += 1;
        let desk = hub.durable_ref::<D>(format!("d{number}")).unwrap();
        let reply = if is_query {
            desk.query(D::Query::default()).await
        } else {
            desk.call(D::Message::default()).await
        };
        error = reply.err().filter(|error| error.kind() != ErrorKind::Timeout);
        error.is_some()
    })
    .await;

    error.unwrap()
}

#[tokio::test]
async fn a_misfit_between_releases_is_no_mistake_of_the_caller() {
    let store = Memory::default();
    let (first, old, _) = start::<Desk<Old>>(store.clone()).await;
    let second = node("n2", Some(&first)).await;
    let new = shop(&second, store).durable::<Desk<New>>().start().await.unwrap();
    let words = "probably runs another release";

    assert_error(Err::<(), _>(misfit::<Desk<New>>(&new, false).await), ErrorKind::Newer, words);
    assert_error(Err::<(), _>(misfit::<Desk<New>>(&new, true).await), ErrorKind::Newer, "unknown variant `Renew`");

    let unreadable_reply = misfit::<Desk<Old>>(&old, false).await;
    assert!(unreadable_reply.may_have_taken_effect());
    assert_error(Err::<(), _>(unreadable_reply), ErrorKind::Newer, words);
}

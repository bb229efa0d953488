//! An operator ends requests that a release cannot read.

use std::marker::PhantomData;
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_durable::{Activity, ActivityError, Attempt, ErrorKind, PendingInfo, Results};
use process_hub_typed::Hub;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::start;
use crate::support::{assert_error, until};

#[derive(Serialize, Deserialize)]
struct Mail<T>(T);

impl<T: Serialize + DeserializeOwned + Send + 'static> Activity for Mail<T> {
    const NAME: &'static str = "mail";
    const BACKOFF: Duration = Duration::from_secs(300);
    type Output = ();

    async fn run(self, _: &Attempt) -> Result<(), ActivityError> {
        Err(ActivityError::unavailable("down"))
    }
}

/// Sends mails of the type `T`, and keeps their failures.
#[derive(Default, Serialize, Deserialize)]
struct Desk<T, const TAKES_UNREADABLE: bool>(Vec<String>, PhantomData<fn() -> T>);

impl<T: Default + Serialize + DeserializeOwned + Send + 'static, const TAKES_UNREADABLE: bool> Durable
    for Desk<T, TAKES_UNREADABLE>
{
    const KIND: &'static str = "desk";
    type Message = Option<String>;
    type Query = ();
    type Reply = Vec<String>;

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Mail<T>, result| result.err().map(|failure| failure.to_string()));
        if TAKES_UNREADABLE {
            on.unreadable(|name, key, failure| {
                Some(format!("{name} {} {}", key.is_some(), failure.may_have_taken_effect()))
            });
        }
    }

    async fn handle(&mut self, failure: Option<String>, ctx: &mut Turn<Self>) -> Vec<String> {
        match failure {
            Some(failure) => self.0.push(failure),
            None => {
                for _ in 0..3 {
                    _ = ctx.run(Mail(T::default())).unwrap();
                }
            }
        }

        Vec::new()
    }

    fn query(&self, (): ()) -> Vec<String> {
        self.0.clone()
    }
}

async fn pending(hub: &Hub) -> Vec<PendingInfo> {
    hub.durables().info("desk", "a").await.unwrap().unwrap().pending
}

#[tokio::test]
async fn an_operator_fails_or_drops_a_request() {
    let store = Memory::default();
    let (node, hub, desk) = start::<Desk<u8, false>>(store.clone()).await;
    desk.call(None).await.unwrap();
    until("the attempts have failed", async || pending(&hub).await.iter().all(|it| it.error.is_some())).await;
    let ids: Vec<_> = pending(&hub).await.into_iter().map(|it| it.id).collect();
    assert_eq!(hub.durables().fail_request("desk", "a", &ids[0]).await, Ok(true));
    until("the failure is handled", async || pending(&hub).await.len() == 2).await;
    node.shutdown().await;

    let (node, hub, desk) = start::<Desk<String, false>>(store.clone()).await;
    desk.query(()).await.unwrap();
    let durables = hub.durables();
    assert_error(durables.fail_request("desk", "a", &ids[1]).await, ErrorKind::Invalid, "`on.unreadable(…)`");
    assert_error(durables.drop_request("desk", "a", "mail").await, ErrorKind::Invalid, "that is no request");
    assert_eq!(durables.drop_request("desk", "a", &ids[1]).await, Ok(true));
    assert_eq!(durables.drop_request("desk", "a", &ids[1]).await, Ok(false));
    node.shutdown().await;

    let (_node, hub, desk) = start::<Desk<String, true>>(store).await;
    assert_eq!(hub.durables().fail_request("desk", "a", &ids[2]).await, Ok(true));
    until("the failure is handled", async || pending(&hub).await.is_empty()).await;
    let failure = "it has failed, and may have taken effect: an operator has ended it";
    assert_eq!(desk.query(()).await.unwrap(), [failure, "mail true true"]);
}

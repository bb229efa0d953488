//! A call is repeated after a release has added a field to its message.

use std::marker::PhantomData;

use process_hub_durable::ErrorKind;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::start;
use crate::support::assert_error;

#[derive(Default, Serialize, Deserialize)]
struct Pay {
    cents: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct PayWithNote {
    cents: u64,
    #[serde(default)]
    note: String,
}

/// Counts its payments.
#[derive(Default, Serialize, Deserialize)]
struct Till<M>(u32, PhantomData<fn() -> M>);

impl<M: Default + Serialize + DeserializeOwned + Send + 'static> Durable for Till<M> {
    const KIND: &'static str = "till";
    type Message = Vec<M>;
    type Query = ();
    type Reply = u32;

    async fn handle(&mut self, _: Vec<M>, _: &mut Turn<Self>) -> u32 {
        self.0 += 1;
        self.0
    }

    fn query(&self, (): ()) -> u32 {
        self.0
    }
}

#[tokio::test]
async fn a_repeat_stays_a_repeat_through_a_release_and_its_rollback() {
    let store = Memory::default();
    let noted = |cents| vec![PayWithNote { cents, note: String::new() }];
    let (node, _, old) = start::<Till<Pay>>(store.clone()).await;
    assert_eq!(
        old.clone()
            .for_request("pay", &5)
            .call_once("posted", vec![Pay { cents: 5 }])
            .await,
        Ok(1)
    );
    // The first keys move to rows.
    for call in 2..=30 {
        assert_eq!(old.call_once(&format!("k{call}"), vec![Pay { cents: 5 }]).await, Ok(call));
    }
    node.shutdown().await;

    let (node, _, new) = start::<Till<PayWithNote>>(store.clone()).await;
    assert_eq!((new.call_once("k2", noted(5)).await, new.call_once("k30", noted(5)).await), (Ok(2), Ok(30)));
    assert_eq!(new.clone().for_request("pay", &5).call_once("posted", noted(5)).await, Ok(1));
    for (route, body) in [("pay", 6), ("refund", 5)] {
        let other = new.clone().for_request(route, &body);
        assert_error(other.call_once("posted", noted(body)).await, ErrorKind::KeyReused, "has been handled");
    }
    assert_eq!(new.call_once("later", noted(5)).await, Ok(31));
    let reused = new.call_once("later", noted(6)).await.unwrap_err();
    assert_eq!((reused.kind(), reused.may_have_taken_effect()), (ErrorKind::KeyReused, true));
    node.shutdown().await;

    let (_node, _, old) = start::<Till<Pay>>(store).await;
    assert_eq!((old.call_once("later", vec![Pay { cents: 5 }]).await, old.query(()).await), (Ok(31), Ok(31)));
}

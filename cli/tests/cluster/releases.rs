//! A release changes a kind's messages and activities, as HTTP clients and operators see that.

use std::marker::PhantomData;
use std::time::Duration;

use process_hub_admin::Admin;
use process_hub_admin::gateway::{Exposed, Gateway, Grant, Tokens, Verb};
use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_durable::{Activity, ActivityError, Attempt, Results};
use process_hub_tcp::Node;
use process_hub_typed::{HubConfig, NodeHandle};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::net::TcpListener;

use crate::support::http::{ask, raw, refused, with_token};
use crate::support::process::run;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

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

#[derive(Serialize, Deserialize)]
struct Mail;

impl Activity for Mail {
    const NAME: &'static str = "mail";
    const BACKOFF: Duration = Duration::from_secs(300);
    type Output = ();

    async fn run(self, _: &Attempt) -> Result<(), ActivityError> {
        Err(ActivityError::unavailable("down"))
    }
}

/// Counts its payments. Each starts a mail that never succeeds.
#[derive(Default, Serialize, Deserialize)]
struct Till<M>(u32, PhantomData<fn() -> M>);

impl<M: Default + Serialize + DeserializeOwned + Send + 'static> Durable for Till<M> {
    const KIND: &'static str = "till";
    type Message = Option<M>;
    type Query = ();
    type Reply = u32;

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Mail, _| None);
    }

    async fn handle(&mut self, payment: Option<M>, ctx: &mut Turn<Self>) -> u32 {
        self.0 += u32::from(payment.is_some() && ctx.run(Mail).is_ok());
        self.0
    }

    fn query(&self, (): ()) -> u32 {
        self.0
    }
}

/// A node, and the URLs of its admin API and its gateway.
async fn start<M: Default + Serialize + DeserializeOwned + Send + 'static>(
    store: &Memory,
) -> (NodeHandle, [String; 2]) {
    let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
    let mut config = HubConfig::new("shop".parse().unwrap());
    let tokens = Tokens::default();
    config.first_start = true;

    let hub = node
        .hub(config)
        .state_store(store.clone())
        .durable::<Till<M>>()
        .start()
        .await
        .unwrap();

    tokens
        .replace([(TOKEN.to_owned(), Grant::new("ann").allow("till", "", Verb::ALL))])
        .unwrap();

    let admin = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gateway = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [&admin, &gateway].map(|listener| format!("http://{}", listener.local_addr().unwrap()));

    Admin::new(node.clone()).serve(admin).unwrap();
    Gateway::new(hub)
        .expose(Exposed::<Till<M>>::new().call::<M>("pay", Some))
        .tokens(tokens)
        .serve(gateway)
        .unwrap();

    (node, urls)
}

#[tokio::test(flavor = "multi_thread")]
async fn repeats_survive_a_release_and_an_operator_ends_requests() {
    let store = Memory::default();
    let bearer = format!("Bearer {TOKEN}");
    let pay = |[admin, gateway]: &[String; 2], body| {
        let headers = [("idempotency-key", "k"), ("content-type", "application/json"), ("authorization", &bearer)];
        let by_admin =
            with_token("POST", &format!("{admin}/v1/hubs/shop/durable/till/t/call"), &headers[..2], Some(body));
        [by_admin, raw("POST", &format!("{gateway}/v1/till/t/call/pay"), &headers, Some(body))]
    };
    let (node, urls) = start::<Pay>(&store).await;
    assert_eq!(pay(&urls, r#"{"cents":5}"#), [(200, json!(1)), (200, json!(2))]);
    let shown = |admin: &str| ask("GET", &format!("{admin}/v1/hubs/shop/durable/till/t"), &json!(null)).1;
    crate::support::until("both attempts have failed", || {
        shown(&urls[0])["pending"]
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["error"] == "down")
            .then_some(())
            .ok_or(())
    });
    node.shutdown().await;

    let (_node, urls) = start::<PayWithNote>(&store).await;
    assert_eq!(pay(&urls, r#"{ "cents": 5 }"#), [(200, json!(1)), (200, json!(2))]);
    pay(&urls, r#"{"cents":6}"#)
        .iter()
        .for_each(|answer| refused(answer, 422, "key_reused"));

    let durable = |command: &str| {
        let output = run(&Vec::from_iter(format!("durable {command} --admin {}", urls[0]).split(' ')));
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let text = durable("show till t");
    let ids = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("  id: ")));
    assert_eq!(durable("retry till t"), "2 retried\n");
    assert!(durable("retry till t 0").contains("that waits for a retry"));
    assert!(durable("fire till t never").contains("has no alarm `never`"));
    assert_eq!(durable(&format!("fail-request till t {}", ids[0])), format!("request {} has failed\n", ids[0]));
    assert_eq!(durable(&format!("drop-request till t {}", ids[1])), format!("request {} is dropped\n", ids[1]));
    assert!(durable(&format!("drop-request till t {}", ids[1])).contains("has no pending request"));
    assert!(durable("drop-request till t mail").contains("hint: give the id that"));
    crate::support::until("the failure is handled", || shown(&urls[0])["pending"].is_null().then_some(()).ok_or(()));
}

//! A method gets the values that its caller has sent, and the document describes the body that the route reads.

use std::collections::BTreeMap;

use process_hub::client::Client;
use process_hub::durable::testing::TestChild;
use process_hub::gateway::{Exposed, Grant, Tokens, Verb};
use process_hub::prelude::*;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::gateway::{TOKEN, document};
use super::{TIMEOUT, start};

type Note = Option<String>;

#[derive(Serialize, Deserialize, JsonSchema)]
struct Changes {
    city: String,
}

fn cents<'de, D: Deserializer<'de>>(euros: D) -> Result<u64, D::Error> {
    f64::deserialize(euros).map(|euros| (euros * 100.0).round() as u64)
}

fn euros<S: Serializer>(cents: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(*cents as f64 / 100.0)
}

fn trimmed<'de, D: Deserializer<'de>>(text: D) -> Result<String, D::Error> {
    String::deserialize(text).map(|text| text.trim().to_owned())
}

#[derive(Default, Serialize, Deserialize)]
struct Till(u64);

#[process_hub::durable(kind = "till")]
impl Till {
    #[call(public, untagged)]
    fn post(&mut self, _event: Value) {}

    #[call]
    #[deprecated = "use `pay`"]
    fn refund(&mut self, cents: u64) {
        self.0 += cents;
    }

    #[call(public, fields)]
    fn pay(&mut self, #[serde(deserialize_with = "cents", serialize_with = "euros")] amount: u64) -> u64 {
        amount
    }

    #[call(public, fields)]
    #[allow(deprecated)]
    fn tip(&mut self, #[serde(deserialize_with = "cents")] amount: u64) {
        self.0 += amount;
    }

    #[call(public)]
    #[allow(deprecated)]
    fn edit(
        &mut self,
        #[serde(deserialize_with = "trimmed")] reason: String,
        #[serde(rename(deserialize = "floor"), alias = "level")] level: u32,
        #[serde(flatten)] changes: Changes,
        #[serde(flatten)] _others: BTreeMap<String, bool>,
        #[serde(skip)] _cache: u8,
        _note: Note,
    ) -> String {
        format!("{reason}, {level}, {}", changes.city)
    }

    #[query(public)]
    fn total(&self) -> u64 {
        self.0
    }

    #[query(public, fields)]
    fn ping(&self) {}
}

#[test]
fn a_deprecated_method_warns_its_callers() {
    let mut till = TestChild::<Till>::new("t");
    #[expect(deprecated)]
    till.refund(1);
    assert_eq!(till.total(), 1);
}

#[tokio::test]
async fn a_route_runs_its_own_method_on_the_body_that_the_document_describes() {
    let (_node, hub) = start(|hub| hub.durable::<Till>()).await;
    let tokens = Tokens::default();
    tokens.insert(TOKEN, Grant::new("ann").allow("till", "", Verb::ALL)).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let _server = Gateway::new(hub.clone())
        .expose(Exposed::<Till>::public())
        .tokens(tokens)
        .serve(listener)
        .unwrap();
    let till = Client::new([&url], TOKEN).unwrap().child("till", "t");

    for (route, body, answer) in [
        ("post", json!({"refund": 500}), Err("bad_message")),
        ("post", json!({"click": 500}), Ok(Value::Null)),
        ("pay", json!({"amount": 2.5}), Ok(json!(250))),
        ("tip", json!({"amount": 2.5}), Err("failed")),
        ("edit", json!({"reason": " 1.0 ", "floor": 7150.0, "city": "Oslo"}), Ok(json!("1.0, 7150, Oslo"))),
        ("edit", json!({"reason": "", "floor": 0.5, "city": "Oslo"}), Err("malformed_request")),
    ] {
        let reply = till.call::<Value>(route, &body).await;
        assert_eq!(reply.as_ref().cloned().map_err(|error| error.code()), answer, "{body}");
    }
    let direct = hub.durable_ref::<Till>("t").unwrap().with_timeout(TIMEOUT);
    assert!(
        direct
            .post(json!({"refund": 500}))
            .await
            .unwrap_err()
            .to_string()
            .contains("another method")
    );
    assert_eq!(direct.pay(250).await.unwrap(), 250);
    assert_eq!((till.query("total", &json!({})).await, till.query("ping", &()).await), (Ok(0), Ok(())));
    assert_eq!(till.query::<u64>("total", &json!({"of": 1})).await.unwrap_err().code(), "malformed_request");

    let edit = &document(&url).await["paths"]["/v1/till/{id}/call/edit"]["post"]["requestBody"];
    let body = &edit["content"]["application/json"]["schema"];
    let floor = json!({"type": "integer", "format": "uint32", "minimum": 0, "maximum": u32::MAX});
    assert_eq!(body["properties"], json!({"reason": {}, "floor": floor, "note": {"type": ["string", "null"]}}));
    assert_eq!([&body["required"], &body["allOf"][0]["required"]], [&json!(["reason", "floor"]), &json!(["city"])]);
    assert_eq!(body["unevaluatedProperties"], json!({"type": "boolean"}));
}

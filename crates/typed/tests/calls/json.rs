//! Tests of passing arguments, messages and replies as JSON, with the child's kind given by name.

use std::time::Duration;

use process_hub_typed::JsonError;
use process_hub_typed::core::id::Kind;
use process_hub_typed::core::spec::ChildSpec;
use serde_json::json;

use crate::support::{Network, hub, id, node};

#[tokio::test(start_paused = true)]
async fn json_alone_starts_and_calls_children() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    let kind = Kind::new("counter").unwrap();
    let args = hub.json().encode_args(&kind, &json!(40)).unwrap();
    assert_eq!(hub.json().decode_args(&kind, &args).unwrap(), json!(40));

    hub.start_child(ChildSpec::new(id("c"), kind.clone(), args))
        .await
        .unwrap()
        .unwrap();

    let child = hub.child(&id("c")).raw().with_timeout(Duration::from_secs(1));
    let call = |message| {
        let payload = hub.json().encode_message(&kind, &message).unwrap();
        child.call(payload)
    };
    call(json!({"add": 2})).await.unwrap();

    let reply = call(json!({"get": null})).await.unwrap();
    let pid = hub.child(&id("c")).pid().unwrap().to_string();
    assert_eq!(hub.json().decode_reply(&kind, &reply).unwrap(), json!([42, pid]));
}

#[tokio::test(start_paused = true)]
async fn mismatched_json_gives_clear_errors() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub(&node).await;
    let unknown = hub.json().encode_args(&Kind::new("clock").unwrap(), &json!(1)).unwrap_err();
    assert_eq!(unknown.to_string(), "unknown kind `clock`: this node knows `counter`");

    let kind = Kind::new("counter").unwrap();
    let misfit = hub.json().encode_message(&kind, &json!({"multiply": 3})).unwrap_err();
    assert!(matches!(&misfit, JsonError::Mismatch { what: "message", problem, .. } if problem.contains("multiply")));
    assert!(matches!(hub.json().decode_reply(&kind, &[255]), Err(JsonError::Codec { .. })));
}

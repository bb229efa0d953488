//! The gateway as a proxy or a balancer uses it. `hub/tests/browser` has the tests with nginx.

use std::sync::Arc;

use process_hub_admin::Probes;
use process_hub_admin::gateway::Limits;
use serde_json::json;

use super::*;

async fn with_limits(shop: &Shop, limits: serde_json::Value) -> String {
    serve(shop.gateway().limits(serde_json::from_value(limits).unwrap())).await
}

#[tokio::test]
async fn idle_connections_count_for_no_principal_and_give_way() {
    let shop = Shop::open().await;
    let url = with_limits(&shop, json!({"connections": 4, "per_principal": 1, "idle_seconds": u32::MAX})).await;
    let (_, mut stream) = send(&url, "GET /v1/order/bob:1/events", "bob", "\n").await;

    let mut idle = Vec::new();
    for _ in 0..10 {
        let (head, connection) = send(&url, "POST /v1/order/ann:1/query/total", "ann", "\n").await;
        assert!(head.starts_with("200") && !head.contains("connection: close"), "{head}");
        idle.push(connection);
    }

    for connection in idle.drain(..7) {
        assert_eq!(body(connection).await, "0");
    }
    assert_eq!(client(&url, "bob").child("order", "bob:1").call("add", &5).await, Ok(5));

    let mut text = String::new();
    while !text.contains(r#""number":1"#) {
        text.push(stream.read_u8().await.unwrap().into());
    }
}

#[tokio::test]
async fn the_idle_time_can_be_set() {
    let shop = Shop::open().await;
    let mut limits = Limits::default();
    let url = with_limits(&shop, json!({"idle_seconds": 650})).await;
    let (_, connection) = send(&url, "POST /v1/order/ann:1/query/total", "ann", "\n").await;
    shop._kept.0.shutdown().await;
    tokio::time::pause();

    let began = tokio::time::Instant::now();
    assert_eq!(body(connection).await, "0");
    assert!(began.elapsed() > 2 * limits.idle, "{:?}", began.elapsed());

    limits.idle = Duration::ZERO;
    assert!(shop.gateway().limits(limits).serve(listen().await.0).is_err());
}

#[tokio::test]
async fn the_probe_needs_no_token_and_fails_before_the_node_leaves() {
    let shop = Shop::open().await;
    let probes = Arc::new(Probes::default());
    let url = serve(shop.gateway().probes(probes.clone())).await;
    assert_eq!(client(&url, "ann").child("order", "ann:1").call("add", &1).await, Ok(1));

    let ready = async {
        while status(&url, "GET /v1/ready", "").await != 200 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::support::WAIT_TIMEOUT, ready).await.unwrap();

    // A user's server may have that route already, and axum panics at a second one.
    let _ = shop
        .gateway()
        .router::<()>()
        .unwrap()
        .route("/v1/ready", axum::routing::get("mine"));
    assert!(probes.leave(), "the node waits for a balancer that has polled");
    assert_eq!(status(&url, "HEAD /v1/ready", "").await, 503);

    probes.stay();
    shop._kept.0.shutdown().await;
    assert_eq!(status(&url, "GET /v1/ready", "").await, 503);
}

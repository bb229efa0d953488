//! Requests past a limit are refused, and do not wait for room.

use process_hub_admin::gateway::Limits;

use super::*;

#[tokio::test]
async fn each_limit_refuses_until_there_is_room() {
    let shop = Shop::open().await;
    // Each request keeps its connection. The call also waits for its body, once the gateway has asked for it.
    let requests = [
        ("connections", "GET /v1/order/NAME:1/events", "\n", "200"),
        ("streams", "GET /v1/order/NAME:1/events", "\n", "200"),
        ("requests", "POST /v1/order/NAME:1/call/add", "content-length: 1\nexpect: 100-continue\n\n", "100"),
        ("requests", "POST /v1/order/search", "content-length: 1\nexpect: 100-continue\n\n", "100"),
    ];

    let shares = [("per_principal", 2), ("per_principal", 2), ("per_principal", 2), ("searches_per_principal", 2)];
    for ((limit, line, rest, admitted), (share, most)) in requests.into_iter().zip(shares) {
        let limits: Limits = serde_json::from_value(serde_json::json!({limit: 3, share: most})).unwrap();
        let url = serve(shop.gateway().limits(limits)).await;
        let open = async |name| send(&url, &line.replace("NAME", name), name, rest).await;

        let mut held = Vec::new();
        for (name, begins) in [("ann", admitted), ("ann", admitted), ("ann", "429"), ("bob", admitted), ("bob", "503")]
        {
            let (head, stream) = open(name).await;
            assert!(head.starts_with(begins), "{limit}: {head}");
            held.push(stream);
        }

        drop(held);
        let retry = async {
            while !open("ann").await.0.starts_with(admitted) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(crate::support::WAIT_TIMEOUT, retry).await.unwrap();
    }
}

#[tokio::test]
async fn large_and_malformed_bodies_are_refused() {
    let shop = Shop::open().await;
    let mut limits = Limits::default();
    limits.body_bytes = 4;

    let url = serve(shop.gateway().limits(limits)).await;
    for (rest, begins) in [
        ("content-length: 4\n\n1234", "200"),
        ("content-length: 5\n\n", "413"),
        ("transfer-encoding: chunked\n\n5\n12345\n", "413"),
        ("content-length: 3\n\n1 2", "400"),
        ("idempotency-key: a\nidempotency-key: b\n\n", "400"),
        ("\n", "400"),
    ] {
        let (head, _) = send(&url, "POST /v1/order/ann:1/call/add", "ann", rest).await;
        assert!(head.starts_with(begins), "{rest}: {head}");
    }
}

#[tokio::test]
async fn requests_without_a_token_keep_no_connection_open() {
    let shop = Shop::open().await;
    let url = serve(shop.gateway()).await;
    for (path, answered) in [("/openapi.json", 1), ("/other", 2)] {
        let mut stream = send(&url, "GET /openapi.json", "ann", "\n").await.1;
        let mut text = String::new();
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: shop\r\n\r\n").repeat(3).as_bytes())
            .await
            .unwrap();
        stream.read_to_string(&mut text).await.unwrap();
        assert_eq!(text.matches("HTTP/1.1 4").count(), answered);
    }
}

//! The gateway as a browser uses it. `hub/tests/browser` has the tests with a real one.

use process_hub_admin::gateway::Limits;

use super::*;

#[tokio::test]
async fn browsers_are_admitted_for_the_named_origins() {
    let shop = Shop::open().await;
    let named = ["https://Shop.example:443", "http://shop.example:443", "http://[0:0::1]:80", "capacitor://localhost"];
    let url = serve(shop.gateway().origins(named)).await;
    let allowed = ["https://shop.example", "http://shop.example:443", "http://[::1]", "capacitor://localhost"];
    for origin in allowed.into_iter().chain(["https://other.example", "http://shop.example"]) {
        for (method, name, begins) in
            [("OPTIONS", "add", "200"), ("POST", "add", "401"), ("OPTIONS", "other", "200"), ("POST", "other", "404")]
        {
            let headers = format!("origin: {origin}\naccess-control-request-method: POST\n\n");
            let (head, _) = send(&url, &format!("{method} /v1/order/ann:1/call/{name}"), "", &headers).await;
            assert!(head.starts_with(begins) && head.contains("allow-origin") == allowed.contains(&origin), "{head}");
            assert_eq!(head.contains("idempotency-key"), method == "OPTIONS");
        }
    }

    for never in
        ["https://bücher.example", "https://a:b", "https://a:70000", "https://me@a", "https://a?", " https://a"]
    {
        assert!(shop.gateway().origins([never]).router::<()>().is_err(), "{never}");
    }
}

#[tokio::test]
async fn a_token_in_the_url_keeps_its_plus() {
    let shop = Shop::open().await;
    let secret = token("a+b/c=");
    shop.tokens.insert(&secret, customer("ann")).unwrap();

    let url = serve(shop.gateway()).await;
    for spelling in [secret.clone(), secret.replace('+', "%2B")] {
        assert_eq!(status(&url, &format!("GET /v1/order/ann:1/events?access_token={spelling}"), "").await, 200);
    }
}

#[tokio::test]
async fn only_an_event_source_receives_transient_errors_as_a_stream() {
    let shop = Shop::open().await;
    let mut limits = Limits::default();
    limits.per_principal = 0;

    let check = |shown: String| std::future::ready(if shown == token("joe") { Err("down".into()) } else { Ok(None) });
    let url = serve(shop.gateway().limits(limits).authorize(check)).await;
    let line = "GET /v1/order/ann:1/events";
    let rest = "accept: text/event-stream\nlast-event-id: 7\nconnection: close\n\n";
    for (name, refusal, code) in [("ann", 429, "too_many"), ("joe", 503, "overloaded")] {
        let (head, stream) = send(&url, line, name, rest).await;
        assert!(head.starts_with("200") && head.contains("text/event-stream"), "{head}");

        let text = body(stream).await;
        assert!(
            ["retry: ", "event: unavailable\n", "id: 7\n", code]
                .iter()
                .all(|part| text.contains(part)),
            "{text}"
        );
        assert_eq!(status(&url, line, name).await, refusal);
    }

    for (name, begins) in [("eve", "401"), ("bob", "403")] {
        assert!(send(&url, line, name, rest).await.0.starts_with(begins));
    }

    // The client gives up with the refusal, or, on a starved machine, before any answer.
    let order = client(&url, "ann").with_timeout(Duration::from_secs(1)).child("order", "ann:1");
    assert!(["too_many", "unreachable"].contains(&code(order.subscribe::<Totals>().await).as_str()));
}

//! Tokens, and the routes that they reach.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use process_hub_admin::gateway::Limits;
use process_hub_client::{Search, Update};
use serde_json::json;

use super::*;

#[tokio::test]
async fn a_customer_reads_finds_calls_and_follows_nothing_of_another() {
    let shop = Shop::open().await;
    let url = serve(shop.gateway()).await;
    let ann = client(&url, "ann");
    let bob = client(&url, "bob");
    for (owner, id) in [(&ann, "ann:1"), (&bob, "bob:1"), (&ann, "ann:/../bob:1")] {
        assert_eq!(owner.child("order", id).call("add", &5).await, Ok(5));
    }
    for id in ["bob:1", "bob:unused", "ann", "anna:1", "Ann:1"] {
        let order = ann.child("order", id);
        assert_eq!(code(order.query::<i64>("total", &()).await), "forbidden");
        assert_eq!(code(order.call::<i64>("add", &1).await), "forbidden");
        assert_eq!(code(order.subscribe::<i64>().await), "forbidden");
        assert_eq!(code(ann.search("order", &Search::equal("total", 5).id_prefix(id)).await), "forbidden");
    }
    assert_eq!(bob.child("order", "bob:1").query("total", &()).await, Ok(5));
    for search in [Search::equal("total", 5), Search::range("total", 0..9)] {
        let first = ann.search("order", &search.clone().limit(1)).await.unwrap();
        let second = ann.search("order", &search.clone().after(first.next.clone())).await.unwrap();
        assert_eq!(
            Vec::from_iter(first.hits.iter().chain(&second.hits).map(|hit| &hit.id)),
            ["ann:/../bob:1", "ann:1"]
        );

        // Another customer's cursor leads to none of that customer's orders.
        let page = bob.search("order", &search.clone().after(first.next)).await.unwrap();
        assert_eq!(
            json!(Vec::from_iter(page.hits.iter().map(|hit| (&hit.id, &hit.values)))),
            json!([["bob:1", {"total": 5}]])
        );
        assert_eq!(bob.search("order", &search.descending().limit(1)).await.unwrap().next, None);
    }

    let reader = Grant::new("eve")
        .allow("order", "", &[Verb::Query])
        .allow("stock", "", Verb::ALL);
    shop.tokens.insert(token("eve"), reader).unwrap();
    let eve = client(&url, "eve");
    let order = client(&url, "eve").child("order", "bob:1");
    assert_eq!(order.query("total", &()).await, Ok(5));
    assert_eq!(code(order.call::<i64>("add", &1).await), "forbidden");
    assert_eq!(code(order.subscribe::<i64>().await), "forbidden");
    assert_eq!(code(eve.search("order", &Search::equal("total", 5)).await), "forbidden");
    shop.tokens
        .insert(token("eve"), customer("eve").allow("order", "ann:", Verb::ALL))
        .unwrap();
    assert_eq!(code(eve.search("order", &Search::equal("total", 5)).await), "forbidden");
}

#[tokio::test]
async fn a_grant_of_named_routes_reaches_no_others() {
    let shop = Shop::open().await;
    let orders = Exposed::<Order>::new()
        .ask::<Add>("add")
        .ask::<Charged>("clear")
        .read::<Total>("add");
    let gateway = Gateway::new(shop.hub.clone()).expose(orders.read::<Total>("total").events());
    let url = serve(gateway.tokens(shop.tokens.clone())).await;
    let grant = Grant::new("eve")
        .allow_calls("order", "eve:", &["add"])
        .allow_queries("order", "", &["total"]);
    shop.tokens.insert(token("eve"), grant).unwrap();

    let eve = client(&url, "eve");
    let own = eve.child("order", "eve:1");
    let other = eve.child("order", "bob:1");
    assert_eq!(own.call("add", &5).await, Ok(5));
    assert_eq!(code(own.call::<()>("clear", &()).await), "forbidden");
    assert_eq!(code(own.query::<i64>("add", &()).await), "forbidden");
    assert_eq!(code(own.subscribe::<i64>().await), "forbidden");
    assert_eq!(code(other.call::<i64>("add", &1).await), "forbidden");
    assert_eq!((own.query("total", &()).await, other.query("total", &()).await), (Ok(5), Ok(0)));
}

#[tokio::test]
async fn only_the_named_parts_of_a_kind_are_exposed() {
    let shop = Shop::open().await;
    let url = serve(shop.gateway()).await;
    let bare = serve(Gateway::new(shop.hub.clone())).await;
    let ann = client(&url, "ann");
    let order = client(&url, "ann").child("order", "ann:1");
    assert_eq!(code(order.call::<()>("Charged", &()).await), "unknown_route");
    assert_eq!(code(order.call::<()>("add", &Step::Charged(Charged)).await), "malformed_request");
    assert_eq!(code(ann.search("order", &Search::equal("margin", 1)).await), "bad_search");
    let error = order.call::<i64>("add", &0).await.unwrap_err();
    assert!(error.code() == "child_failed" && !error.to_string().contains("internal detail"), "{error}");
    let with_token = |line| format!("{line}?access_token={}", token("ann"));
    for (url, line, name, expected) in [
        (&url, "GET /v1/members", "ann", 404),
        (&url, "GET /v1/hubs/shop/durable/order/ann:1", "ann", 404),
        (&url, "GET /v1/order/ann:1/call/add", "ann", 405),
        (&url, "GET /v1/order/ann:%00/events", "ann", 400),
        (&url, "GET /v1/order/ann:1/events?after=x", "ann", 400),
        (&url, "POST /v1/order/ann:1/query/total", "ann", 200),
        (&url, "POST /v1/order/ann:1/query/total", "eve", 401),
        (&url, &with_token("POST /v1/order/ann:1/query/total"), "", 401),
        (&url, &with_token("GET /v1/order/ann:1/events"), "", 200),
        (&url, &with_token("GET /v1/order/bob:1/events"), "", 403),
        (&url, "GET /openapi.json", "", 401),
        (&bare, "GET /openapi.json", "ann", 401),
        (&bare, "POST /v1/order/ann:1/query/total", "ann", 404),
    ] {
        assert_eq!(status(url, line, name).await, expected, "{line}");
    }
    let mut text = String::new();
    send(&url, "GET /openapi.json", "ann", "connection: close\n\n")
        .await
        .1
        .read_to_string(&mut text)
        .await
        .unwrap();
    let document: serde_json::Value = serde_json::from_str(&text).unwrap();
    let paths = ["search", "{id}/call/add", "{id}/events", "{id}/query/total"].map(|path| format!("/v1/order/{path}"));
    assert!(document["paths"].as_object().unwrap().keys().eq(&paths), "{text}");

    for (gateway, words) in [
        (shop.gateway().expose(Exposed::<Order>::new().events()), "exists already"),
        (shop.gateway().expose(Exposed::<Order>::new().ask::<Add>("{x}")), "its name is invalid"),
        (shop.gateway().origins(["*"]), "is no origin"),
    ] {
        assert!(gateway.router::<()>().unwrap_err().to_string().contains(words), "{words}");
    }
}

#[tokio::test]
async fn keys_belong_to_a_principal_and_outlast_its_token() {
    let shop = Shop::open().await;
    let url = serve(shop.gateway()).await;
    let mut replies = Vec::new();
    for (name, principal, key) in [("1", "a", "bc"), ("2", "b", "bc"), ("3", "ab", "c"), ("4", "a", "bc")] {
        shop.tokens
            .replace([(token(name), Grant::new(principal).allow("order", "", Verb::ALL))])
            .unwrap();
        replies.push(
            client(&url, name)
                .child("order", "shared")
                .call_once::<i64>(key, "add", &1)
                .await
                .unwrap(),
        );
    }

    assert_eq!(replies, [1, 2, 3, 1]);
    assert_eq!(
        code(
            client(&url, "4")
                .child("order", "shared")
                .call_once::<i64>("bc", "add", &2)
                .await
        ),
        "key_reused"
    );

    // A later release must find the keys that this one has stored.
    let order = shop.hub.durable_ref::<Order>("shared").unwrap();
    assert_eq!(order.ask_once("gateway:-sTXUoLj3jWOikLy4RZr_oeS", Add(1)).await, Ok(1));
}

#[tokio::test]
async fn revoking_a_token_ends_its_streams_in_a_users_router() {
    let shop = Shop::open().await;
    let is_valid = Arc::new(AtomicBool::new(true));
    let mut limits = Limits::default();
    limits.recheck = Duration::from_millis(20);

    let session = is_valid.clone();
    let check = move |shown: String| {
        let grant = (shown == token("eve") && session.load(Ordering::SeqCst)).then(|| customer("eve"));
        std::future::ready(if shown == token("joe") {
            Err("the sessions are down".into())
        } else {
            Ok(grant)
        })
    };

    let router =
        axum::Router::new().nest("/{tenant}", shop.gateway().authorize(check).limits(limits).router().unwrap());
    let (listener, url) = listen().await;
    tokio::spawn(axum::serve(listener, router).into_future());

    let order = |name| client(&format!("{url}/eu"), name).child("order", format!("{name}:1"));
    assert_eq!(status(&url, "GET /eu/openapi.json", "joe").await, 503);

    let mut streams = Vec::new();
    for name in ["ann", "eve", "bob"] {
        let mut updates = order(name).subscribe::<Totals>().await.unwrap();
        assert_eq!(updates.next().await, Ok(Update::Gap));
        streams.push(updates);
    }

    shop.tokens.revoke(token("ann"));
    is_valid.store(false, Ordering::SeqCst);
    for id in ["ann:1", "bob:1"] {
        shop.hub.durable_ref::<Order>(id).unwrap().ask(Add(7)).await.unwrap();
    }
    assert_eq!([code(streams[0].next().await), code(streams[1].next().await)], ["unauthorized"; 2]);
    assert_eq!(streams[2].next().await, Ok(Update::Event(1, [(7, 7)].into())));
}

#[tokio::test]
async fn the_spellings_of_a_key_name_one_key() {
    let shop = Shop::open().await;
    let url = serve(shop.gateway()).await;
    let order = client(&url, "ann").child("order", "ann:1");
    let keys: [(&str, &[&str]); 6] = [
        ("k", &["k", r#""k""#, r#""k";p=1"#, r#""k"; p="x""#]),
        (r#"a"b"#, &[r#"a"b"#, r#""a\"b""#, r#""a"b""#]),
        (r"a\b", &[r"a\b", r#""a\\b""#, r#""a\b""#]),
        (r"a\\b", &[r"a\\b", r#""a\\\\b""#]),
        ("k;p=1", &["k;p=1", r#""k;p=1""#]),
        (r#"";p="k"#, &[r#""\";p=\"k""#]),
    ];

    for (total, (key, spellings)) in (1..).zip(keys) {
        assert_eq!(order.call_once(key, "add", &1).await, Ok(total), "{key}");
        for spelling in spellings {
            let rest = format!("idempotency-key: {spelling}\ncontent-length: 1\nconnection: close\n\n1");
            let (_, stream) = send(&url, "POST /v1/order/ann:1/call/add", "ann", &rest).await;
            assert_eq!(body(stream).await, total.to_string(), "{spelling}");
        }
    }
}

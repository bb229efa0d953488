//! The client goes on at another gateway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::StatusCode;
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use process_hub_client::Update;

use super::*;

#[tokio::test]
async fn a_call_whose_answer_is_lost_takes_effect_once() {
    let shop = Shop::open().await;
    let has_lost = Arc::new(AtomicBool::new(false));
    let mut urls = Vec::new();

    // Like a broken proxy, the gateway that is asked first loses all of its answers.
    for _ in 0..2 {
        let has_lost = has_lost.clone();
        let is_broken = Arc::new(std::sync::OnceLock::new());
        let proxy = move |answer: Response| {
            let is_broken = *is_broken.get_or_init(|| !has_lost.swap(true, Ordering::SeqCst));
            std::future::ready(if is_broken { StatusCode::BAD_GATEWAY.into_response() } else { answer })
        };
        let (listener, url) = listen().await;
        tokio::spawn(axum::serve(listener, shop.gateway().router().unwrap().layer(map_response(proxy))).into_future());
        urls.push(url);
    }

    let order = Client::new(&urls, token("ann")).unwrap().child("order", "ann:1");
    let calls = tokio::spawn(async move { (order.call("add", &1).await, order.call("add", &1).await) });
    assert_eq!(calls.await.unwrap(), (Ok(1), Ok(2)));
}

#[tokio::test]
async fn a_silent_gateway_leaves_the_outcome_of_a_call_open() {
    let (_listener, url) = listen().await;
    let client = client(&url, "ann").with_timeout(Duration::from_millis(50));
    let outcome = |result: Result<(), Error>| result.map_err(|it| (it.code().to_owned(), it.may_have_taken_effect()));
    assert_eq!(outcome(client.child("order", "1").call("add", &1).await), Err(("unreachable".into(), true)));
    assert_eq!(outcome(client.child("order", "1").query("total", &()).await), Err(("unreachable".into(), false)));
    assert_eq!(outcome(client.child("order", "..").call("add", &1).await), Err(("invalid".into(), false)));
    assert!(!format!("{client:?}").contains(&token("ann")));
}

#[tokio::test]
async fn a_subscription_resumes_without_a_gap() {
    let shop = Shop::open().await;
    let (listener, url) = listen().await;
    let listener = listener.into_std().unwrap();
    let order = shop.hub.durable_ref::<Order>("ann:1").unwrap();
    let start = || {
        shop.gateway()
            .serve(TcpListener::from_std(listener.try_clone().unwrap()).unwrap())
            .unwrap()
    };
    let mut server = start();
    let mut updates = client(&url, "ann").child("order", "ann:1").subscribe::<Totals>().await.unwrap();
    assert_eq!(updates.next().await, Ok(Update::Gap));

    for number in 1..=2 {
        server.stop().await;
        order.ask(Add(1)).await.unwrap();
        server = start();
        assert_eq!(updates.next().await, Ok(Update::Event(number, [(1, number as i64)].into())));
    }
}

#[tokio::test]
async fn a_gateway_is_not_asked_before_its_retry_after() {
    let shop = Shop::open().await;
    let working = serve(shop.gateway()).await;
    let date = "Sun, 06 Nov 1994 08:49:37 GMT";
    for (retry_after, times) in
        [("3600", 1), ("18446744073709551615", 1), ("Sun, 06 Nov 1994 09:00:00 GMT", 1), ("1", 2)]
    {
        let (listener, busy) = listen().await;
        let asked = Arc::new(std::sync::Mutex::new(Vec::new()));
        let log = asked.clone();
        let answer = move || {
            let mut log = log.lock().unwrap();
            log.push(std::time::Instant::now());
            let retry_after = if log.len() == 1 { retry_after } else { "3600" };
            std::future::ready((StatusCode::TOO_MANY_REQUESTS, [("retry-after", retry_after), ("date", date)]))
        };

        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        assert_eq!(code(client(&busy, "ann").child("order", "ann:1").query::<i64>("total", &()).await), "unreachable");
        let asked = asked.lock().unwrap().clone();
        assert!(
            asked.len() == times && asked.windows(2).all(|two| (two[1] - two[0]).as_secs() >= 1),
            "{retry_after}"
        );

        // One gateway's pause does not hold for another.
        let order = Client::new([&busy, &working], token("ann")).unwrap().child("order", "ann:1");
        assert_eq!(order.query("total", &()).await, Ok(0));
    }
}

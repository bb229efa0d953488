//! An order's ask and its charge show in spans and metrics. Both are global, so this test has its own process.

use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use process_hub::durable::store::Memory;
use process_hub::prelude::*;
use shop::bank::DECLINED;
use shop::kinds::{self, Basket, Item, ItemCalls, Order, OrderCalls, Payments};
use shop::provider;
use tracing_subscriber::fmt::format::FmtSpan;

#[tokio::test]
async fn asks_and_activities_have_spans_and_metrics() -> anyhow::Result<()> {
    let log = tempfile::NamedTempFile::new()?;
    let metrics = PrometheusBuilder::new().install_recorder()?;
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_span_events(FmtSpan::NEW)
        .with_writer(log.reopen()?)
        .init();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let payments: Payments = Arc::new(provider::Client::new(format!("http://{}", listener.local_addr()?))?);
    tokio::spawn(axum::serve(listener, provider::server(Arc::default(), Duration::ZERO)).into_future());
    let node = Node::builder("n1").listen("127.0.0.1:0").start().await?;
    let mut config = HubConfig::new("shop".parse()?);
    config.first_start = true;
    let hub = kinds::register(node.hub(config))
        .state_store(Memory::default())
        .resource(payments)
        .start()
        .await?;

    let timeout = Duration::from_secs(600);
    hub.durable_ref::<Item>("tea")?
        .with_timeout(timeout)
        .add(Item { stock: 1, cents: 1 })
        .await?
        .unwrap();
    let order = hub.durable_ref::<Order>("o1")?.with_timeout(timeout);
    order
        .place(Basket { item: "tea".into(), count: 1, card: DECLINED.into() })
        .await?
        .unwrap();
    order
        .wait_for((), |order| order.as_ref().is_ok_and(|order| !order.is_open()))
        .await?
        .unwrap();

    let text = std::fs::read_to_string(log)? + &metrics.render();
    let count = |words: &[&str]| text.lines().filter(|line| words.iter().all(|word| line.contains(word))).count();
    assert!(count(&["kind=item id=tea"]) >= 2, "{text}");
    for words in [
        ["activity{hub=shop kind=order id=o1", "attempt{activity=\"charge\" number=1}"],
        ["process_hub_durable_attempt_duration_seconds_count", "activity=\"charge\""],
        ["process_hub_durable_attempt_failures_total", "activity=\"charge\""],
    ] {
        assert_eq!(count(&words), 1, "{words:?} in {text}");
    }
    Ok(())
}

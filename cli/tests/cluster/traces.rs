//! Tests that the admin API continues the trace in a client's `traceparent` header.

use opentelemetry_sdk::trace::SdkTracerProvider;
use process_hub_admin::Admin;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_tcp::Node;
use process_hub_typed::__private::layer::current_trace;
use process_hub_typed::opentelemetry::trace::TracerProvider;
use process_hub_typed::prelude::*;
use process_hub_typed::tracing_opentelemetry;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, registry};

use crate::support::http::with_token;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// A child that replies with the name of its current span, and with the trace headers that its outgoing calls would
/// carry.
#[derive(Default, Serialize, Deserialize)]
struct Mirror {}

fn headers() -> String {
    let name = tracing::Span::current().metadata().unwrap().name();
    let trace = current_trace().unwrap();
    format!("{name} {} {}", trace.context().unwrap(), trace.context().unwrap().state())
}

impl Child for Mirror {
    const KIND: &'static str = "mirror";
    type Args = ();
    type Message = u8;
    type Reply = String;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self {})
    }

    async fn handle(&mut self, _: u8, _: &mut Context<Self>) -> String {
        headers()
    }
}

impl Durable for Mirror {
    const KIND: &'static str = "kept";
    type Message = u8;
    type Query = u8;
    type Reply = String;

    async fn handle(&mut self, _: u8, _: &mut Turn<Self>) -> String {
        headers()
    }

    fn query(&self, _: u8) -> String {
        headers()
    }
}

#[tokio::test]
async fn call_routes_honour_traceparent() {
    // Register a second subscriber that records nothing. With only one, `tracing` would disable any call site that
    // another test's thread reaches first.
    let _second = tracing::Dispatch::new(registry().with(EnvFilter::new("off")));
    let provider = SdkTracerProvider::builder().build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let _subscribed = tracing::subscriber::set_default(registry().with(EnvFilter::new("info")).with(layer));
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
    let hub = node
        .hub(HubConfig::new("h".parse().unwrap()))
        .state_store(Sqlite::open(dir.path().join("store.db")));
    let hub = hub.child::<Mirror>().durable::<Mirror>().start().await.unwrap();
    hub.get_or_start::<Mirror>("m", ()).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v1/hubs/h", listener.local_addr().unwrap());
    let _server = Admin::new(node.clone()).serve(listener).unwrap();

    let requests = move || {
        let ask = |path: &str, traceparent: &str| {
            let headers = [("content-type", "application/json"), ("traceparent", traceparent), ("tracestate", "a=b")];
            let (status, body) = with_token("POST", &format!("{url}/{path}"), &headers, Some("1"));
            assert_eq!(status, 200, "{path}: {body}");
            body.as_str().unwrap().to_owned()
        };

        for (path, span) in
            [("children/m/call", "handle"), ("durable/kept/k/call", "handle"), ("durable/kept/k/query", "query")]
        {
            // The client does not sample this trace, so the node must not either.
            let seen = ask(path, &format!("00-{TRACE}-b7ad6b7169203331-00"));
            assert!(seen.starts_with(&format!("{span} 00-{TRACE}-")) && seen.ends_with("-00 a=b"), "{path}: {seen}");
            let seen = ask(path, &format!("00-{TRACE}-nonsense-01"));
            assert!(!seen.contains(TRACE) && !seen.contains("a=b"), "{path}: {seen}");
        }
    };
    tokio::task::spawn_blocking(requests).await.unwrap();
    node.shutdown().await;
}

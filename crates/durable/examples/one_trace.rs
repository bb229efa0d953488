//! Follows one request across two processes as a single OpenTelemetry trace. Each process prints its spans.
//!
//! `cargo run -p process-hub-durable --example one_trace` starts the node `back`, and prints the command that starts
//! the node `front`. `front` sends a request to an ordinary child on `back`, which calls a durable child.
//!
//! A program needs the feature `opentelemetry` of `process-hub`, and the crates `opentelemetry_sdk`, `tracing`,
//! `tracing-subscriber` and an exporter: here `opentelemetry-stdout`, in production `opentelemetry-otlp`.

use std::error::Error;

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_tcp::Node;
use process_hub_typed::opentelemetry::trace::TracerProvider;
use process_hub_typed::prelude::*;
use process_hub_typed::tracing_opentelemetry;
use serde::{Deserialize, Serialize};
use tracing::Instrument;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::prelude::*;

/// Takes an order for an item, and replies with the number sold so far.
struct Checkout;

impl Child for Checkout {
    const KIND: &'static str = "checkout";
    type Args = ();
    type Message = String;
    type Reply = Result<u64, String>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, item: String, ctx: &mut Context<Self>) -> Self::Reply {
        let sales = ctx.hub().durable_ref::<Sales>(&item).map_err(|error| error.to_string())?;
        sales.call(1).await.map_err(|error| error.to_string())
    }
}

/// How many of one item were sold.
#[derive(Default, Serialize, Deserialize)]
struct Sales(u64);

impl Durable for Sales {
    const KIND: &'static str = "sales";
    type Message = u64;
    type Query = ();
    type Reply = u64;

    async fn handle(&mut self, count: u64, _: &mut Turn<Self>) -> u64 {
        self.0 += count;
        tracing::info!(total = self.0, "sold");
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    run(std::env::args().nth(1)).await
}

/// Runs `front` if the address of `back` is given, and otherwise `back`.
pub(crate) async fn run(address: Option<String>) -> Result<(), Box<dyn Error>> {
    // This is all the setup. Neither the children nor the calls mention tracing.
    let provider = SdkTracerProvider::builder()
        .with_resource(Resource::builder().with_service_name("shop").build())
        .with_batch_exporter(opentelemetry_stdout::SpanExporter::default())
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
    tracing_subscriber::registry().with(LevelFilter::INFO).with(layer).try_init()?;

    match address {
        Some(address) => front(address).await?,
        None => back().await?,
    }

    // Exports the last spans.
    Ok(provider.shutdown()?)
}

async fn front(address: String) -> Result<(), Box<dyn Error>> {
    let node = Node::builder("front").join([address]).start().await?;
    let hub = node.hub(HubConfig::new("shop".parse()?)).start().await?;
    hub.ready().await?;

    let checkout = hub.child_ref::<Checkout>("till")?;
    let sold = checkout
        .call("tea".to_owned())
        .instrument(tracing::info_span!("request"))
        .await??;
    println!("sold so far: {sold}");
    node.shutdown().await;
    Ok(())
}

async fn back() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let node = Node::builder("back").labels(["back"]).start().await?;
    let hub = node
        .hub(HubConfig::new("shop".parse()?))
        .state_store(Sqlite::open(dir.path().join("shop.db")))
        .child::<Checkout>()
        .durable::<Sales>()
        .start()
        .await?;

    let till = ChildSpec::of::<Checkout>("till", ())?.requires(["back"]);
    hub.start_child(till).await?.map_err(|failure| failure.reason.to_string())?;

    println!(
        "Press Enter to end. In another terminal: cargo run -p process-hub-durable --example one_trace {}",
        node.listens_at()
    );
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;
    node.shutdown().await;
    Ok(())
}

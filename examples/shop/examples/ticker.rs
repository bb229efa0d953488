//! A gateway whose streams a page can resume: `cargo run -p shop --example ticker -- PORT STORE ORIGIN`, with a token in
//! TICKER_TOKEN. `POST /v1/ticker/ID/call/post` stores its text as an event of `GET /v1/ticker/ID/events`.
//! `docs/durable/gateway-proxies.md` has the page's side.

use std::time::Duration;

use anyhow::{Context as _, Result};
use process_hub::NodeHandle;
use process_hub::durable::store::AnyStore;
use process_hub::gateway::{Exposed, Grant, Tokens, Verb};
use process_hub::prelude::*;
use tokio::net::TcpListener;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Ticker {}

#[process_hub::durable(kind = "ticker", reply = Option<u64>)]
impl Ticker {
    const KEEP_EVENTS: Duration = Duration::from_secs(3_600);
    type Event = String;

    /// Returns the event's number.
    #[call(public, untagged)]
    fn post(&mut self, text: String, ctx: &mut Turn<Self>) -> Option<u64> {
        ctx.publish(&text).ok()
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    Node::builder("n1").run(serve).await
}

async fn serve(node: NodeHandle) -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter("warn")
        .with_writer(std::io::stderr)
        .init();

    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [port, store, origin] = arguments.as_slice() else { anyhow::bail!("give PORT STORE ORIGIN") };

    let tokens = Tokens::default();
    let token = std::env::var("TICKER_TOKEN").context("set TICKER_TOKEN")?;
    tokens.insert(token, Grant::new("reader").allow(Ticker::KIND, "", Verb::ALL))?;

    let mut config = HubConfig::new("news".parse()?);
    config.first_start = true;
    let hub = node
        .hub(config)
        .state_store(AnyStore::from_url(store)?)
        .durable::<Ticker>()
        .start()
        .await?;

    let gateway = Gateway::new(hub).expose(Exposed::<Ticker>::public().events());
    let listener = TcpListener::bind(("127.0.0.1", port.parse::<u16>()?)).await?;
    let server = gateway.tokens(tokens).origins([origin]).serve(listener)?;

    node.stop_signal().await;
    server.stop().await;
    Ok(())
}

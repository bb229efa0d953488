//! A program that serves the node's metrics and its own at `/metrics`, and leaves the cluster on Ctrl-C or SIGTERM.
//!
//! `cargo run -p process-hub-tcp --example metrics` scrapes itself once and ends. With `-- --serve` it keeps running,
//! and a scraper needs the user's token. Under `cargo run` in this repository, that is `target/secrets/token`.

use std::error::Error;
use std::time::Duration;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
// Use this re-export of the `metrics` crate, to which nodes report. Another version of that crate would have a separate
// global recorder.
use process_hub::admin::Admin;
use process_hub::metrics;
use process_hub::prelude::*;
use process_hub_tcp::Node;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

struct Till;

impl Child for Till {
    const KIND: &'static str = "till";
    type Args = ();
    type Message = u64;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Till)
    }

    async fn handle(&mut self, cents: u64, _: &mut Context<Self>) {
        metrics::counter!("shop_cents_total").increment(cents);
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Install the recorder before the node starts. Set buckets, because otherwise durations are exported as summaries,
    // which cannot be aggregated across nodes.
    let recorder = PrometheusBuilder::new()
        .set_buckets(&[1e-4, 1e-3, 0.01, 0.1, 1.0, 5.0])?
        .install_recorder()?;

    let upkeep = recorder.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            // Without regular upkeep, samples pile up between scrapes.
            upkeep.run_upkeep();
        }
    });

    Node::builder("n1").run(async |node| serve(node, recorder).await).await
}

async fn serve(node: process_hub::NodeHandle, recorder: PrometheusHandle) -> Result<(), Box<dyn Error>> {
    let hub = node.hub(HubConfig::new("shop".parse()?)).child::<Till>().start().await?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let admin = Admin::new(node.clone()).metrics(move || recorder.render());

    hub.get_or_start::<Till>("front", ()).await?.call(250).await?;

    if std::env::args().any(|arg| arg == "--serve") {
        admin.serve(listener)?;
        println!("serving http://{address}/metrics");
        return std::future::pending().await;
    }

    // Only this process scrapes, so it makes a token of its own.
    let token = format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?);
    admin.token(&token).serve(listener)?;

    let mut scraper = TcpStream::connect(address).await?;
    let mut page = String::new();
    let head = format!("host: localhost\r\nauthorization: Bearer {token}\r\nconnection: close");
    scraper
        .write_all(format!("GET /metrics HTTP/1.1\r\n{head}\r\n\r\n").as_bytes())
        .await?;
    scraper.read_to_string(&mut page).await?;

    for name in ["shop_cents_total", "process_hub_declared_children"] {
        let line = page
            .lines()
            .find(|line| line.starts_with(name))
            .ok_or(format!("{name} is missing"))?;
        println!("{line}");
    }

    Ok(())
}

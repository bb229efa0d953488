//! A service as it runs in production. `examples/shop/README.md` lists its files and variables.

use std::time::Duration;

use anyhow::{Context as _, Result};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use process_hub::NodeHandle;
use process_hub::admin::Admin;
use process_hub::durable::store::AnyStore;
use process_hub::gateway::{Exposed, Grant, Tls, Tokens, Verb};
use process_hub::prelude::*;
use process_hub::tcp::TlsFiles;
use shop::kinds::Item; // a durable kind
use tokio::net::TcpListener;

fn variable(name: &str) -> Result<String> {
    std::env::var(name).with_context(|| format!("set {name}"))
}

fn file(path: &str) -> Result<String> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
    Ok(text.trim().to_owned())
}

#[tokio::main]
async fn main() -> Result<()> {
    // Install both before the node starts. The dashboard needs the buckets.
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.log_internal_errors(false).init();
    let recorder = PrometheusBuilder::new()
        .set_buckets(&[1e-4, 1e-3, 0.01, 0.1, 1.0, 5.0])?
        .install_recorder()?;

    // Without regular upkeep, samples pile up between scrapes.
    let upkeep = recorder.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            upkeep.run_upkeep();
        }
    });

    let name = variable("NAME")?;
    let mut builder = Node::builder(&name).listen(variable("LISTEN")?).join(variable("JOIN").ok());
    if let Ok(version) = variable("MAX_PROTOCOL") {
        builder = builder.max_protocol(version.parse::<u16>().context("set MAX_PROTOCOL to a number")?);
    }
    if let Ok(cluster) = variable("CLUSTER") {
        builder = builder.cluster(cluster);
    }
    // During a rotation, the file has two cookies.
    for cookie in file("cookie")?.split('\n') {
        builder = builder.cookie(cookie.trim());
    }

    builder
        .tls(TlsFiles::in_dir(&name))
        .data_dir("data")
        .leave_delay(Duration::from_secs(2))
        .service_grace(Duration::from_secs(10))
        .leave_timeout(Duration::from_secs(60))
        .run(async |node| serve(node, recorder).await)
        .await
}

async fn serve(node: NodeHandle, recorder: PrometheusHandle) -> Result<()> {
    let hub = node
        .hub(HubConfig::new("shop".parse()?))
        .state_store(AnyStore::from_url(&file("store")?)?)
        .durable::<Item>()
        .start()
        .await?;

    // Listen only now: a node without hubs counts as ready.
    let operators = TcpListener::bind(variable("ADMIN")?).await.context("cannot listen at ADMIN")?;
    let clients = TcpListener::bind(variable("GATEWAY")?)
        .await
        .context("cannot listen at GATEWAY")?;
    println!("admin={} gateway={}", operators.local_addr()?, clients.local_addr()?);

    let admin = Admin::new(node.clone())
        .token(file("token")?)
        .metrics(move || recorder.render());
    admin.serve(operators)?;

    let tokens = Tokens::default();
    tokens.insert(file("gateway-token")?, Grant::new("web").allow(Item::KIND, "", Verb::ALL))?;

    let items = Exposed::<Item>::public();
    let tls = Tls::new(file("gateway.pem")?.as_bytes(), file("gateway.key")?.as_bytes())?;
    let gateway = Gateway::new(hub).expose(items).tokens(tokens).tls(tls).serve(clients)?;

    // The probes have failed for the delay by now. The node leaves once this function returns.
    node.stop_signal().await;
    gateway.stop().await;
    Ok(())
}

#[cfg(all(test, unix))]
mod tests;
